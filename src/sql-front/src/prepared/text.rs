//! Takes the literals and comments out of a statement's text, in one pass and without parsing.
//!
//! Two texts with the same key must consist of the same tokens, apart from the values of those literals. So only plain
//! numbers and strings are taken. From the first token whose end is not obvious, such as `E'...'` or `$$`, the text is
//! kept as it is.

use crate::cache::TEXT_BYTES_MAX;
use light::planner::unsupported;
use light::value::to_expression_value;
use model::{Result, Value};
use postgres::session::ClientSession;
use postgres::words::Words;
use std::borrow::Cow;

/// The number of arguments after the literals: the values of `statement_timestamp()` and of `now()`.
pub(super) const TIME_ARGUMENTS: usize = 2;

/// The characters that stand for a literal in a key.
const NUMBER_MARK: char = '\u{1}';
const STRING_MARK: char = '\u{2}';
/// The longest number that is taken out. It fits 64 bits.
const NUMBER_BYTES_MAX: usize = 18;

#[derive(Debug)]
pub struct NormalizedText<'t> {
    pub(super) text: &'t str,
    /// The text with a mark in place of each literal.
    pub(super) key: Cow<'t, str>,
    /// The offset of each literal's token in the text, and its value.
    pub(super) literals: Vec<(usize, Value)>,
}

/// Returns None unless the text begins like a query, an INSERT, an UPDATE, a DELETE or a MERGE. Otherwise returns
/// whether it is one of the last four.
pub fn is_dml_or_query(text: &str) -> Option<bool> {
    let mut words = Words::new(text);
    while words.take_symbol('(') {}
    let word = words.peek();
    let is_one_of = |words: &[&str]| words.iter().any(|known| word.eq_ignore_ascii_case(known));
    let is_dml = is_one_of(&["insert", "update", "delete", "merge"]);
    (is_dml || is_one_of(&["select", "with", "values"])).then_some(is_dml)
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

/// The token that begins at some offset.
enum Token {
    /// The offset of its end.
    Kept(usize),
    Comment(usize),
    Literal(usize, Value),
    /// A token whose end is not obvious.
    Unknown,
}

impl<'t> NormalizedText<'t> {
    /// Errors: `Unsupported` for a text that is too long to cache, or that contains a mark.
    pub fn new(text: &'t str) -> Result<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(unsupported(format!("its text has more than {TEXT_BYTES_MAX} bytes")));
        }
        if text.bytes().fold(false, |found, byte| found | (byte <= STRING_MARK as u8)) {
            return Err(unsupported("its text has control characters"));
        }
        let (mut key, mut literals) = (String::new(), Vec::new());
        let (mut copied, mut at) = (0, 0);
        while at < text.len() {
            let (start, end, replacement) = match token_at(text, at) {
                Token::Unknown => break,
                Token::Kept(end) => {
                    at = end;
                    continue;
                }
                Token::Comment(end) => (at, end, ' '),
                Token::Literal(end, value @ Value::Text(_)) => {
                    literals.push((at, value));
                    (at, end, STRING_MARK)
                }
                Token::Literal(end, number) => {
                    let is_negative = has_sign(&text[copied..at], &text[end..]);
                    literals.push((at, if is_negative { negated(number) } else { number }));
                    (at - usize::from(is_negative), end, NUMBER_MARK)
                }
            };
            key.reserve(text.len() - copied);
            key.push_str(&text[copied..start]);
            key.push(replacement);
            (copied, at) = (end, end);
        }
        let key = if copied == 0 { Cow::Borrowed(text) } else { Cow::Owned(key + &text[copied..]) };
        Ok(Self { text, key, literals })
    }

    /// Stands for a statement that has a key of its own, and whose only arguments are its parameters.
    pub(crate) fn of_key(key: &'t str) -> Self {
        Self { text: "", key: Cow::Borrowed(key), literals: Vec::new() }
    }

    /// Returns the text with a key that is particular to a search path. No other key begins with two marks, and `path`
    /// must have no control characters and be no prefix of another.
    pub fn in_search_path(&self, path: &str) -> Self {
        let key = Cow::Owned(format!("{NUMBER_MARK}{NUMBER_MARK}{path}{}", self.key));
        Self { text: self.text, key, literals: self.literals.clone() }
    }

    pub fn as_str(&self) -> &str {
        self.text
    }

    /// The text without its comments and plain literals. It can still contain other literals.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// A letter for each literal, which is the same for those that have the same type in PostgreSQL.
    pub fn literal_types(&self) -> impl Iterator<Item = char> {
        self.literals.iter().map(|(_, value)| match value {
            Value::Integer(integer) if i32::try_from(*integer).is_ok() => 'i',
            // 2147483648 is an INTEGER if a minus precedes it in the key, and so needs a letter of its own.
            Value::Integer(0x8000_0000) => 'm',
            Value::Integer(_) => 'b',
            _ => 'o',
        })
    }

    /// The parameters among the arguments.
    pub fn params_of<'a>(&self, arguments: &'a [Value]) -> &'a [Value] {
        &arguments[..arguments.len().saturating_sub(self.literals.len() + TIME_ARGUMENTS)]
    }

    /// Returns the arguments of an execution: the parameters, the literals and the current times.
    pub fn arguments(&self, params: Vec<Value>, now_us: i64, client: Option<&ClientSession>) -> Vec<Value> {
        let mut arguments: Vec<Value> = params.into_iter().map(to_expression_value).collect();
        arguments.reserve_exact(self.literals.len() + TIME_ARGUMENTS);
        arguments.extend(self.literals.iter().map(|(_, value)| value.clone()));
        arguments.push(Value::TimestampTz(client.map_or(now_us, |client| client.activity.statement_start_us())));
        arguments.push(Value::TimestampTz(now_us));
        arguments
    }
}

/// The value of `statement_timestamp()` among the arguments of an execution.
pub(super) fn statement_time_us(arguments: &[Value]) -> i64 {
    if let [.., Value::TimestampTz(start_us), _] = arguments { *start_us } else { 0 }
}

/// The value of `now()` among the arguments of an execution.
pub(super) fn transaction_time_us(arguments: &[Value]) -> i64 {
    if let Some(Value::TimestampTz(now_us)) = arguments.last() { *now_us } else { 0 }
}

fn token_at(text: &str, at: usize) -> Token {
    let bytes = text.as_bytes();
    let end_of =
        |from: usize, belongs: fn(u8) -> bool| from + bytes[from..].iter().take_while(|byte| belongs(**byte)).count();
    let previous = at.checked_sub(1).map_or(b' ', |previous| bytes[previous]);
    let follows_operator = || b"+-*/<>=~!@#%^&|`?".contains(&previous);
    match &bytes[at..] {
        [b'\'', ..] if is_word_byte(previous) || previous == b'&' => Token::Unknown,
        [b'\'', ..] => string_at(text, at),
        [b'"', ..] if previous != b'&' => {
            text[at + 1..].find('"').map_or(Token::Unknown, |end| Token::Kept(at + end + 2))
        }
        [b'-', b'-', ..] => {
            let end = end_of(at, |byte| byte != b'\n');
            let is_plain = !follows_operator() && !text[at..end].trim_end_matches('\r').contains('\r');
            if is_plain { Token::Comment(end) } else { Token::Unknown }
        }
        [b'/', b'*', ..] => match text[at + 2..].find("*/") {
            Some(length) if !follows_operator() && !text[at + 2..at + length + 3].contains("/*") => {
                Token::Comment(at + length + 4)
            }
            _ => Token::Unknown,
        },
        [b'$', b'0'..=b'9', ..] => match end_of(at + 1, |byte| byte.is_ascii_digit()) {
            end if bytes.get(end).copied().is_some_and(is_word_byte) => Token::Unknown,
            end => Token::Kept(end),
        },
        [b'$' | b'`' | b'"', ..] => Token::Unknown,
        [b'0'..=b'9', ..] => {
            let end = end_of(at, |byte| is_word_byte(byte) || byte == b'.');
            let value = number(&text[at..end]).filter(|_| !matches!(previous, b'.' | b'?'));
            // The sign of an exponent, as in `1e-5`, does not end the token.
            value.map_or(Token::Unknown, |value| Token::Literal(end, value))
        }
        [byte, ..] if is_word_byte(*byte) => Token::Kept(end_of(at, is_word_byte)),
        _ => Token::Kept(at + 1),
    }
}

fn string_at(text: &str, start: usize) -> Token {
    let mut end = start;
    while text[end..].starts_with('\'') {
        let Some(length) = text[end + 1..].find('\'') else { return Token::Unknown };
        end += length + 2;
    }
    let content = &text[start + 1..end - 1];
    Token::Literal(
        end,
        Value::Text(if content.contains('\'') { content.replace("''", "'") } else { content.to_owned() }),
    )
}

/// Parses digits with an optional fraction.
fn number(token: &str) -> Option<Value> {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    match token.split_once('.') {
        _ if token.len() > NUMBER_BYTES_MAX => None,
        None if is_digits(token) => token.parse().ok().map(Value::Integer),
        Some((whole, fraction)) if is_digits(whole) && is_digits(fraction) => token.parse().ok().map(Value::Decimal),
        _ => None,
    }
}

pub(super) fn negated(number: Value) -> Value {
    match number {
        Value::Integer(integer) => Value::Integer(integer.wrapping_neg()),
        Value::Decimal(decimal) => Value::Decimal(model::Decimal { unscaled: -decimal.unscaled, ..decimal }),
        other => other,
    }
}

/// Whether a minus before a number is its sign: it follows no operand, and no operator binds the number more tightly.
fn has_sign(before: &str, after: &str) -> bool {
    let Some(before) = before.strip_suffix('-').map(str::trim_end) else { return false };
    let word = &before[before.len() - before.bytes().rev().take_while(|byte| is_word_byte(*byte)).count()..];
    let is_after_keyword = ["and", "between"].iter().any(|keyword| word.eq_ignore_ascii_case(keyword));
    (is_after_keyword || before.ends_with(['=', '<', '>', '(', ',', '*', '+']))
        && !after.trim_start().starts_with([':', '^', '[', '!', '/', '-'])
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn normalized(text: &str) -> (String, Vec<String>) {
        let text = NormalizedText::new(text).unwrap();
        let key = text.key.replace(NUMBER_MARK, "#").replace(STRING_MARK, "@");
        (key, text.literals.iter().map(|(_, value)| value.to_string()).collect())
    }

    #[test]
    fn plain_literals_and_comments_are_taken_out() {
        let (key, values) =
            normalized("SELECT t1.a2, \"it's 5\" /* 'x' */ FROM t1 WHERE a = -5 AND b - 1.50 > 'o''k' -- 7");
        assert_eq!(key, "SELECT t1.a2, \"it's 5\"   FROM t1 WHERE a = # AND b - # > @  ");
        assert_eq!(values, ["-5", "1.50", "'o''k'"]);
        assert_eq!(
            normalized("SELECT a -5, -5::text, $12, ?"),
            ("SELECT a -#, -#::text, $12, ?".into(), vec!["5".into(); 2])
        );
    }

    #[test]
    fn the_text_is_kept_from_the_first_unusual_token() {
        for rest in ["E'a\\' 1'", "$$ 1 $$", "1e-5", ".5", "0x1F", "U&'1'", "/* /* 1 */ 2 */", "'open", "a <--1"] {
            assert_eq!(normalized(&format!("SELECT 7, {rest}, 8")), (format!("SELECT #, {rest}, 8"), vec!["7".into()]));
        }
    }

    #[test]
    fn the_first_keyword_is_found_after_comments_and_parentheses() {
        assert_eq!(is_dml_or_query("/* a */ -- b\n ((select 1))"), Some(false));
        assert_eq!(is_dml_or_query("Delete FROM t"), Some(true));
        assert_eq!(is_dml_or_query("CREATE USER a PASSWORD 'select'"), None);
        assert_eq!(is_dml_or_query("/* /* */ select */ --\rDELETE FROM t"), Some(true));
        assert_eq!(is_dml_or_query("selection"), None);
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in "[a-z0-9'\"$.*/\\-=é \n]{0,24}") {
            let _ = (NormalizedText::new(&text), is_dml_or_query(&text));
        }
    }
}
