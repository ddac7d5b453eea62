//! Reads JSON text, with PostgreSQL's rules for `jsonb`: exact numbers, paired surrogates and no NUL character.

use super::{DEPTH_MAX, Error, Jsonb, PARTS_MAX, Result, TOO_MANY_PARTS, check_size};
use std::borrow::Cow;

/// The limits of PostgreSQL's NUMERIC.
const WHOLE_DIGITS_MAX: i64 = 131_072;
const FRACTION_DIGITS_MAX: i64 = 16_383;

/// Exponents may add this many zeros to a text, and `ZEROS_PER_BYTE` more for each of its bytes. Without a limit, eight
/// bytes could take 128 KiB.
const ZEROS_MAX: usize = 4_096;
const ZEROS_PER_BYTE: usize = 64;
/// The limit on the added zeros, however long the text is.
const ZEROS_TOTAL_MAX: usize = 64 << 20;

impl<'a> Jsonb<'a> {
    /// Parses JSON text. Errors: `Syntax`, `NulCharacter`, `NumberOutOfRange`, `TooDeep`; `Limit` for a very large
    /// value, or too many large exponents.
    pub fn parse(text: &'a str) -> Result<Self> {
        let mut parser = Parser::new(text)?;
        let value = parser.value(0)?;
        parser.expect_end().map(|()| value)
    }
}

pub(super) struct Parser<'a> {
    rest: &'a str,
    zeros_left: usize,
    pub parts_left: usize,
}

impl<'a> Parser<'a> {
    pub fn new(text: &'a str) -> Result<Self> {
        check_size(text.len())?;
        let zeros_left = text.len().saturating_mul(ZEROS_PER_BYTE).saturating_add(ZEROS_MAX).min(ZEROS_TOTAL_MAX);
        Ok(Self { rest: text, zeros_left, parts_left: PARTS_MAX })
    }

    pub fn expect_end(&mut self) -> Result<()> {
        self.skip_space();
        if self.rest.is_empty() { Ok(()) } else { Err(Error::Syntax) }
    }

    /// Consumes the bytes that pass a test. It must give the same result for all bytes outside ASCII.
    fn take_while(&mut self, test: impl Fn(u8) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.bytes().take_while(|byte| test(*byte)).count());
        self.rest = rest;
        taken
    }

    fn skip_space(&mut self) {
        self.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
    }

    #[inline]
    pub fn take(&mut self, word: &str) -> bool {
        let rest = self.rest.strip_prefix(word);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    #[inline]
    pub fn take_sign(&mut self, sign: &str) -> bool {
        self.skip_space();
        self.take(sign)
    }

    #[inline]
    pub fn expect_sign(&mut self, sign: &str) -> Result<()> {
        if self.take_sign(sign) { Ok(()) } else { Err(Error::Syntax) }
    }

    /// Checks the limits for a value that begins here.
    pub fn count_value(&mut self, depth: usize) -> Result<()> {
        if depth > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        self.parts_left = self.parts_left.checked_sub(1).ok_or(TOO_MANY_PARTS)?;
        if self.parts_left.is_multiple_of(256) {
            budget::checkpoint();
        }
        Ok(())
    }

    fn value(&mut self, depth: usize) -> Result<Jsonb<'a>> {
        self.count_value(depth)?;
        if self.take_sign("{") {
            self.object(depth)
        } else if self.take("[") {
            self.array(depth)
        } else {
            self.scalar()
        }
    }

    fn array(&mut self, depth: usize) -> Result<Jsonb<'a>> {
        let mut items = Vec::new();
        while !self.take_sign("]") {
            if !items.is_empty() {
                self.expect_sign(",")?;
            }
            items.push(self.value(depth + 1)?);
        }
        Ok(Jsonb::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Jsonb<'a>> {
        let mut members = Vec::new();
        while !self.take_sign("}") {
            if !members.is_empty() {
                self.expect_sign(",")?;
            }
            let key = self.key()?;
            members.push((key, self.value(depth + 1)?));
        }
        Ok(Jsonb::object(members))
    }

    /// Reads the key of a member, and the colon after it.
    pub fn key(&mut self) -> Result<Cow<'a, str>> {
        self.expect_sign("\"")?;
        let key = self.string()?;
        self.expect_sign(":").map(|()| key)
    }

    pub fn scalar(&mut self) -> Result<Jsonb<'a>> {
        Ok(if self.take("\"") {
            Jsonb::String(self.string()?)
        } else if self.take("null") {
            Jsonb::Null
        } else if self.take("true") {
            Jsonb::Boolean(true)
        } else if self.take("false") {
            Jsonb::Boolean(false)
        } else {
            Jsonb::Number(self.number()?)
        })
    }

    /// Reads the rest of a string, after its opening quote.
    fn string(&mut self) -> Result<Cow<'a, str>> {
        let is_plain = |byte: u8| !matches!(byte, b'"' | b'\\' | ..b' ');
        let mut text = Cow::Borrowed(self.take_while(is_plain));
        while self.take("\\") {
            let text = text.to_mut();
            text.push(self.escape()?);
            text.push_str(self.take_while(is_plain));
        }
        if self.take("\"") { Ok(text) } else { Err(Error::Syntax) }
    }

    fn escape(&mut self) -> Result<char> {
        let (letter, rest) = self.rest.split_at_checked(1).ok_or(Error::Syntax)?;
        self.rest = rest;
        Ok(match letter {
            "\"" => '"',
            "\\" => '\\',
            "/" => '/',
            "b" => '\u{8}',
            "f" => '\u{c}',
            "n" => '\n',
            "r" => '\r',
            "t" => '\t',
            "u" => return self.code_point(),
            _ => return Err(Error::Syntax),
        })
    }

    fn code_point(&mut self) -> Result<char> {
        let point = match self.code_unit()? {
            0 => return Err(Error::NulCharacter),
            high @ 0xd800..=0xdbff if self.take("\\u") => match self.code_unit()? {
                low @ 0xdc00..=0xdfff => 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00),
                _ => return Err(Error::Syntax),
            },
            unit => unit,
        };
        char::from_u32(point).ok_or(Error::Syntax)
    }

    fn code_unit(&mut self) -> Result<u32> {
        let (digits, rest) = self.rest.split_at_checked(4).ok_or(Error::Syntax)?;
        self.rest = rest;
        digits.chars().try_fold(0, |unit, digit| Some(unit * 16 + digit.to_digit(16)?)).ok_or(Error::Syntax)
    }

    fn digits(&mut self) -> Result<&'a str> {
        Some(self.take_while(|byte| byte.is_ascii_digit())).filter(|digits| !digits.is_empty()).ok_or(Error::Syntax)
    }

    fn number(&mut self) -> Result<Cow<'a, str>> {
        let start = self.rest;
        let has_minus = self.take("-");
        let whole = self.digits()?;
        if whole.len() > 1 && whole.starts_with('0') {
            return Err(Error::Syntax);
        }
        let fraction = if self.take(".") { self.digits()? } else { "" };
        let written = &start[..start.len() - self.rest.len()];
        let exponent = if self.take("e") || self.take("E") { self.exponent()? } else { 0 };
        let zeros = whole.bytes().chain(fraction.bytes()).take_while(|digit| *digit == b'0').count();
        let is_zero = zeros == whole.len() + fraction.len();
        let (point, scale) = (whole.len() as i64 + exponent, fraction.len() as i64 - exponent);
        if scale > FRACTION_DIGITS_MAX || !is_zero && point - zeros as i64 > WHOLE_DIGITS_MAX {
            return Err(Error::NumberOutOfRange);
        }
        if is_zero && scale <= 0 {
            return Ok(Cow::Borrowed("0"));
        }
        if exponent == 0 {
            return Ok(Cow::Borrowed(if is_zero { written.trim_start_matches('-') } else { written }));
        }
        let sign = if has_minus && !is_zero { "-" } else { "" };
        self.without_exponent(sign, &[whole, fraction].concat(), point).map(Cow::Owned)
    }

    fn exponent(&mut self) -> Result<i64> {
        let is_negative = !self.take("+") && self.take("-");
        let magnitude: i32 = self.digits()?.parse().map_err(|_| Error::NumberOutOfRange)?;
        Ok(i64::from(if is_negative { -magnitude } else { magnitude }))
    }

    /// Writes digits with the decimal point after the first `point` of them, which may lie beyond either end.
    fn without_exponent(&mut self, sign: &str, digits: &str, point: i64) -> Result<String> {
        let (before, after) = ((-point).max(0) as usize, (point - digits.len() as i64).max(0) as usize);
        let too_long =
            Error::Limit("the exponents of a jsonb value add more than 4096 digits and 64 for each byte, or 64 MiB");
        self.zeros_left = self.zeros_left.checked_sub(before + after).ok_or(too_long)?;
        let padded = ["0".repeat(before).as_str(), digits, "0".repeat(after).as_str()].concat();
        let (whole, fraction) = padded.split_at(point.max(0) as usize);
        let whole = Some(whole.trim_start_matches('0')).filter(|whole| !whole.is_empty()).unwrap_or("0");
        Ok([sign, whole, if fraction.is_empty() { "" } else { "." }, fraction].concat())
    }
}
