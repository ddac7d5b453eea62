//! Parses numbers by a template, for `to_number`.

use model::{Code, Decimal, Error, Result};
use scalar::templates::numbers::{NumberTemplate, NumberTemplatePart, SignPosition};

struct Reader<'a> {
    rest: &'a str,
    digits: String,
    /// The number of digits after the point.
    scale: usize,
    /// Whether the point has been read.
    is_after_point: bool,
    is_negative: bool,
}

/// Whether a character may be part of a number.
fn is_number_char(c: char) -> bool {
    c.is_ascii_digit() || matches!(c, '.' | ',' | '+' | '-')
}

/// Parses a number, with the scale that it has in the string.
///
/// Errors: `ValueOutOfRange`; `Unsupported` for output-only templates.
pub fn read(text: &str, template: &NumberTemplate) -> Result<Decimal> {
    if template.is_roman || template.is_scientific {
        return Err(Error::new(Code::Unsupported, "RN and EEEE are not supported for input"));
    }
    let mut reader = Reader { rest: text, digits: String::new(), scale: 0, is_after_point: false, is_negative: false };
    for part in &template.parts {
        match part {
            NumberTemplatePart::Digit(_) | NumberTemplatePart::Point => {
                reader.next(template, *part != NumberTemplatePart::Point)
            }
            NumberTemplatePart::Group => reader.skip_if(|c| c == ','),
            NumberTemplatePart::Minus | NumberTemplatePart::Plus | NumberTemplatePart::Sign => reader.sign(),
            NumberTemplatePart::Currency | NumberTemplatePart::Text(_) => reader.skip_if(|c| !is_number_char(c)),
            NumberTemplatePart::Ordinal(_) => (0..2).for_each(|_| reader.skip_if(|c| !is_number_char(c))),
            NumberTemplatePart::Roman(_) => {}
        }
    }
    if template.sign_position == SignPosition::After {
        reader.sign();
    }
    let unscaled = reader.digits.parse::<i128>().map_err(|_| {
        let message = format!("\"{text}\" does not match the number template, or has more than 38 digits");
        Error::new(Code::ValueOutOfRange, message)
    })?;
    let scale = u8::try_from(reader.scale + template.shift).unwrap_or(u8::MAX);
    Ok(Decimal { unscaled: if reader.is_negative { -unscaled } else { unscaled }, scale })
}

impl Reader<'_> {
    fn skip_if(&mut self, is_skipped: impl Fn(char) -> bool) {
        let next = self.rest.chars().next().filter(|c| is_skipped(*c));
        self.rest = &self.rest[next.map_or(0, char::len_utf8)..];
    }

    fn sign(&mut self) {
        self.is_negative |= self.rest.starts_with('-');
        self.skip_if(|c| matches!(c, '+' | '-') || !is_number_char(c));
    }

    /// Reads the next digit or the point; either pattern accepts both. Other characters are skipped.
    fn next(&mut self, template: &NumberTemplate, is_digit: bool) {
        self.skip_if(|c| c == ' ');
        if is_digit && self.digits.is_empty() && !self.is_after_point {
            while let Some(sign) = self.rest.chars().next().filter(|c| matches!(c, '+' | '-' | '<')) {
                self.is_negative |= sign != '+';
                self.rest = self.rest[1..].trim_start();
            }
        }
        match self.rest.chars().next() {
            Some(digit) if digit.is_ascii_digit() => {
                if !self.is_after_point || self.scale < template.fraction {
                    self.digits.push(digit);
                    self.scale += usize::from(self.is_after_point);
                }
                self.rest = &self.rest[1..];
            }
            Some('.') if template.has_point && !self.is_after_point => {
                self.is_after_point = true;
                self.rest = &self.rest[1..];
            }
            // A trailing sign is read at its place in the template.
            Some('+' | '-') => {}
            _ => self.skip_if(|_| true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_parsed_according_to_a_template() {
        for (text, template, value) in [
            ("12,454.8-", "99G999D9S", Some("-12454.8")),
            ("-34,338,492.654,878", "99G999G999D999G999", Some("-34338492.654878")),
            ("<564646.65>", "999999.99PR", Some("-564646.65")),
            ("0.00001-", "9.999999S", Some("-0.00001")),
            ("$1,234.56", "$9,999.99", Some("1234.56")),
            ("1 234", "9 999", Some("1234")),
            ("12.345", "99.9", Some("12.3")),
            ("4 4 4", "9 9 9", Some("444")),
            ("12.5", "99V9", Some("1.2")),
            ("abc", "999", None),
            ("12th", "99th", Some("12")),
            ("+5", "SG9", Some("5")),
        ] {
            let read = read(text, &NumberTemplate::parse(template).unwrap());
            assert_eq!(read.ok(), value.map(|value| value.parse::<Decimal>().unwrap()), "{text} by {template}");
        }
    }
}
