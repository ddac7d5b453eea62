//! Tells the `jsonb` operators `?`, `?|` and `?&` from the parameter `?`.
//!
//! Parameters are numbered before the statement is parsed, so the neighbouring tokens decide. An operator stands
//! between two operands, where a parameter would be a syntax error.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The words after which a value may begin.
const BEFORE_VALUE: &str = "
    all and asymmetric between both by case default distinct div else escape for from having ilike in interval leading
    like limit not offset on or password placing regexp return returning rlike select symmetric then to trailing when
    where xor zone
";
/// The words that may follow a value, and do not begin one.
const AFTER_VALUE: &str = "
    and as asc at between collate desc else end except fetch following for from group having ilike in intersect into is
    isnull join like limit not notnull nulls offset on or order percent preceding returning row rows similar then union
    when where
";

/// Turns each `?` that is an operator, or begins one, into `Token::Question`.
pub fn mark_operators(tokens: &mut [TokenWithSpan]) {
    // For each open parenthesis, whether it ends an operand when it is closed.
    let mut open = Vec::new();
    let mut follows_operand = false;
    for at in 0..tokens.len() {
        let before = |count: usize| at.checked_sub(count).map(|at| &tokens[at]);
        follows_operand = match &tokens[at].token {
            Token::Placeholder(name) if name == "?" && follows_operand && begins_operand(&tokens[at + 1..]) => {
                tokens[at].token = Token::Question;
                false
            }
            Token::LParen => {
                let is_distinct_on = word_is(before(1), "on") && word_is(before(2), "distinct");
                open.push(!is_distinct_on && !word_is(before(1), "operator"));
                false
            }
            Token::RParen => open.pop().unwrap_or(false),
            // A word is looked up only where it matters, because most statements have no such operator.
            Token::Word(_) if matches!(tokens.get(at + 1).map(|next| &next.token), Some(Token::Placeholder(_))) => {
                before(1).is_some_and(|token| token.token == Token::Period) || !is_among(&tokens[at], BEFORE_VALUE)
            }
            other => is_value(other) || matches!(other, Token::RBracket | Token::Number(..)),
        };
    }
}

fn is_among(token: &TokenWithSpan, words: &str) -> bool {
    words.split_ascii_whitespace().any(|word| word_is(Some(token), word))
}

fn is_value(token: &Token) -> bool {
    use Token as T;
    matches!(
        token,
        T::Placeholder(_) | T::SingleQuotedString(_) | T::EscapedStringLiteral(_) | T::DollarQuotedString(_)
    )
}

/// Whether the tokens begin with an operand, possibly after the second character of `?|` or `?&`.
fn begins_operand(tokens: &[TokenWithSpan]) -> bool {
    let has_sign = tokens.first().is_some_and(|first| matches!(first.token, Token::Pipe | Token::Ampersand));
    tokens.get(usize::from(has_sign)).is_some_and(|first| match &first.token {
        Token::Word(_) => !is_among(first, AFTER_VALUE),
        other => is_value(other) || *other == Token::LParen,
    })
}

#[cfg(test)]
mod tests {
    use crate::parse;

    #[test]
    fn a_question_mark_between_operands_is_an_operator() {
        for (text, params_count) in [
            ("SELECT data ? 'a', t.zone ? name, (d -> 0) ? lower(k), d -> 0 ? 'a', d['a'] ? 'b' FROM t", 0),
            ("SELECT d ?| ARRAY['a'], d ?& '{a}', d ? $1 FROM t WHERE d::jsonb ?| $2", 2),
            ("SELECT d ? ?, ? ? ? FROM t", 3),
        ] {
            assert_eq!(parse(text).unwrap().params_count, params_count, "{text}");
        }
    }

    #[test]
    fn any_other_question_mark_is_a_parameter() {
        for text in [
            "SELECT ? a, ? | b, ? & 1, ?||'x' FROM t WHERE a LIKE ? ESCAPE ? AND ? BETWEEN ? AND ? LIMIT ? OFFSET ?",
            "SELECT DISTINCT ON (a) ? b, CASE ? WHEN ? THEN ? ELSE ? END, a OPERATOR(+) ? c FROM t",
            "SELECT sum(a) OVER (ROWS ? PRECEDING), trim(BOTH ? FROM a), a AT TIME ZONE ? b FROM t",
            "SELECT a FROM t OFFSET ? ROWS FETCH FIRST ? ROWS ONLY",
        ] {
            assert_eq!(parse(text).unwrap().params_count, text.matches('?').count(), "{text}");
        }
    }
}
