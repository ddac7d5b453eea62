//! Splits the text of a path into tokens.

use super::numbers;
use model::jsonb::{self, Jsonb};
use model::{Code, Error, Result};

/// The maximum size of a path, with its numbers written without exponents.
const BYTES_MAX: usize = 256 << 10;

/// The longer signs come first.
const SIGNS: &str = "&& || ** <= >= == != <> ? % $ . [ ] { } ( ) ! < > @ , * - + /";
const PUNCTUATION: &str = "?%$.[]{}()|&!=<>@#,*:-+/";

#[derive(Clone, PartialEq, Eq)]
pub enum Token {
    Sign(&'static str),
    /// A keyword, or a key without quotes.
    Word(String),
    String(String),
    Variable(String),
    /// In the normal form of `jsonb`.
    Number(String),
    End,
}

pub fn syntax_error(problem: &str) -> Error {
    Error::new(Code::Syntax, format!("syntax error in a JSON path: {problem}"))
}

/// Returns the tokens, without `End`.
///
/// Errors: `Syntax`; `LimitExceeded`; those of a string or a number that `jsonb` cannot hold.
pub fn tokenize(text: &str) -> Result<Vec<Token>> {
    let too_long = || Error::new(Code::LimitExceeded, format!("a JSON path has more than {} KiB", BYTES_MAX >> 10));
    let mut bytes_left = BYTES_MAX.checked_sub(text.len()).ok_or_else(too_long)?;
    let (mut reader, mut tokens) = (Reader { rest: text }, Vec::new());
    loop {
        reader.skip_space()?;
        let before = reader.rest.len();
        if before == 0 {
            return Ok(tokens);
        }
        let token = reader.token()?;
        if let Token::Number(digits) = &token {
            let added = digits.len().saturating_sub(before - reader.rest.len());
            bytes_left = bytes_left.checked_sub(added).ok_or_else(too_long)?;
        }
        tokens.push(token);
    }
}

fn is_in_word(c: char) -> bool {
    !c.is_ascii_whitespace() && c != '"' && c != '\\' && !PUNCTUATION.contains(c)
}

fn is_digit(c: char) -> bool {
    c.is_ascii_digit()
}

struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn take(&mut self, start: &str) -> bool {
        let rest = self.rest.strip_prefix(start);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take_while(&mut self, test: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|c: char| !test(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn skip_space(&mut self) -> Result<()> {
        self.rest = self.rest.trim_ascii_start();
        while self.take("/*") {
            let (_, rest) = self.rest.split_once("*/").ok_or_else(|| syntax_error("a comment does not end"))?;
            self.rest = rest.trim_ascii_start();
        }
        Ok(())
    }

    fn token(&mut self) -> Result<Token> {
        if self.rest.strip_prefix('.').unwrap_or(self.rest).starts_with(is_digit) {
            return self.number().map(Token::Number);
        }
        if self.take("\"") {
            return self.string().map(Token::String);
        }
        if self.take("$\"") {
            return self.string().map(Token::Variable);
        }
        if self.take("$") {
            let name = self.take_while(is_in_word);
            return Ok(if name.is_empty() { Token::Sign("$") } else { Token::Variable(name.to_owned()) });
        }
        if let Some(sign) = SIGNS.split(' ').find(|sign| self.take(sign)) {
            return Ok(Token::Sign(if sign == "<>" { "!=" } else { sign }));
        }
        let word = self.unescaped(is_in_word)?;
        if word.is_empty() {
            return Err(syntax_error(&format!("unexpected \"{}\"", self.rest.chars().next().unwrap_or(' '))));
        }
        Ok(Token::Word(word))
    }

    /// Unlike in JSON, the digits on one side of the point may be missing.
    fn number(&mut self) -> Result<String> {
        let whole = self.take_while(is_digit);
        let fraction = if self.take(".") { self.take_while(is_digit) } else { "" };
        let mut written = if whole.is_empty() { "0" } else { whole }.to_owned();
        if !fraction.is_empty() {
            written.extend([".", fraction]);
        }
        if self.take("e") || self.take("E") {
            written.push_str(if !self.take("+") && self.take("-") { "e-" } else { "e" });
            written.push_str(self.take_while(is_digit));
        }
        if self.rest.starts_with(is_in_word) || matches!(Jsonb::parse(&written), Err(jsonb::Error::Syntax)) {
            return Err(syntax_error("a number is malformed"));
        }
        numbers::normalize(&written)
    }

    /// Reads the rest of a string, after its opening quote.
    fn string(&mut self) -> Result<String> {
        let text = self.unescaped(|c| c != '"' && c != '\\')?;
        if self.take("\"") { Ok(text) } else { Err(syntax_error("a string does not end")) }
    }

    fn unescaped(&mut self, is_plain: fn(char) -> bool) -> Result<String> {
        let mut text = self.take_while(is_plain).to_owned();
        while self.take("\\") {
            text.push(self.escape()?);
            text.push_str(self.take_while(is_plain));
        }
        if text.contains('\0') { Err(jsonb::Error::NulCharacter.into()) } else { Ok(text) }
    }

    fn escape(&mut self) -> Result<char> {
        let invalid = || syntax_error("an escape is malformed");
        let letter = self.rest.chars().next().ok_or_else(invalid)?;
        self.rest = &self.rest[letter.len_utf8()..];
        Ok(match letter {
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            'x' => self.hexadecimal(2).and_then(char::from_u32).ok_or_else(invalid)?,
            'u' => self.code_point().and_then(char::from_u32).ok_or_else(invalid)?,
            other => other,
        })
    }

    fn code_point(&mut self) -> Option<u32> {
        let high = self.code_unit()?;
        if !(0xd800..=0xdbff).contains(&high) || !self.take("\\u") {
            return Some(high);
        }
        let low = self.code_unit().filter(|low| (0xdc00..=0xdfff).contains(low))?;
        Some(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00))
    }

    fn code_unit(&mut self) -> Option<u32> {
        if !self.take("{") {
            return self.hexadecimal(4);
        }
        let length = self.rest.find('}').filter(|length| (1..=6).contains(length))?;
        self.hexadecimal(length).filter(|_| self.take("}"))
    }

    fn hexadecimal(&mut self, length: usize) -> Option<u32> {
        let (digits, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        digits.chars().try_fold(0, |unit, digit| Some(unit * 16 + digit.to_digit(16)?))
    }
}
