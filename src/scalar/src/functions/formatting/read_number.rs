//! `to_number`. It is lenient: each pattern takes about one character of the input, and ignores what it cannot use.
//!
//! As in PostgreSQL, the pattern of a digit skips one byte, even within a character.

use super::number_template;
use crate::Numeric;
use crate::errors::unsupported;
use crate::templates::numbers::{NumberTemplate, NumberTemplatePart as Part, SignPosition};
use model::Result;

struct Reader<'a> {
    template: &'a NumberTemplate,
    /// Whether the template has MI, PL or SG.
    has_separate_sign: bool,
    rest: &'a [u8],
    sign: Option<u8>,
    digits: String,
    /// The number of digits after the point; None before it.
    scale: Option<usize>,
}

/// An empty template gives NULL.
pub(super) fn read(text: &str, template: &str) -> Result<Option<Numeric>> {
    if template.is_empty() {
        return Ok(None);
    }
    let template = &number_template(template)?;
    if template.is_roman || template.is_scientific {
        return Err(unsupported("input with RN or EEEE"));
    }
    let has_separate_sign = template.parts.iter().any(|part| matches!(part, Part::Minus | Part::Plus | Part::Sign));
    let mut reader =
        Reader { template, has_separate_sign, rest: text.as_bytes(), sign: None, digits: String::new(), scale: None };
    template.parts.iter().for_each(|part| reader.part(*part));
    reader.finish().map(Some)
}

impl Reader<'_> {
    fn part(&mut self, part: Part) {
        match part {
            Part::Digit(_) | Part::Point => {
                self.take(b" ");
                if part != Part::Point && self.sign.is_none() && self.digits.is_empty() {
                    let has_brackets = self.template.sign_position == SignPosition::Around;
                    self.sign = self.take(if has_brackets { b"+-<" } else { b"+-" });
                }
                self.digit_or_point();
            }
            Part::Group if !self.template.is_fill_mode => _ = self.take(b","),
            Part::Currency => self.skip_decoration(),
            Part::Ordinal(_) if !self.template.has_point => (0..2).for_each(|_| self.skip_decoration()),
            Part::Minus => self.separate_sign(b"-"),
            Part::Plus => self.separate_sign(b"+"),
            Part::Sign => self.separate_sign(b"+-"),
            Part::Text(_) => self.skip_character(),
            Part::Group | Part::Ordinal(_) | Part::Roman(_) => {}
        }
    }

    /// Also takes a sign after the digits, because the input may be shorter than the template.
    fn digit_or_point(&mut self) {
        let Some(&byte) = self.rest.split_off_first() else { return };
        match byte {
            b'0'..=b'9' if self.scale != Some(self.template.fraction) => {
                self.digits.push(byte.into());
                self.scale = self.scale.map(|scale| scale + 1);
            }
            b'.' if self.template.has_point && self.scale.is_none() => self.scale = Some(0),
            b'+' | b'-' if self.has_separate_sign && self.awaits_trailing_sign() => self.sign = Some(byte),
            _ => return,
        }
        let is_anchored = matches!(self.template.sign_position, SignPosition::Before | SignPosition::After);
        if is_anchored && self.awaits_trailing_sign() {
            self.sign = self.take(b"+-");
        }
    }

    fn awaits_trailing_sign(&self) -> bool {
        self.sign.is_none() && !self.digits.is_empty()
    }

    fn separate_sign(&mut self, signs: &[u8]) {
        match self.take(signs) {
            None => self.skip_decoration(),
            sign => self.sign = sign,
        }
    }

    /// Takes the next byte if it is one of these.
    fn take(&mut self, bytes: &[u8]) -> Option<u8> {
        if bytes.contains(self.rest.first()?) { self.rest.split_off_first().copied() } else { None }
    }

    /// Skips a character, unless it can be part of a number.
    fn skip_decoration(&mut self) {
        if !matches!(self.rest.first(), Some(b'0'..=b'9' | b'.' | b',' | b'+' | b'-')) {
            self.skip_character();
        }
    }

    fn skip_character(&mut self) {
        let utf8_length = self.rest.first().map_or(0, |first| first.leading_ones().max(1));
        self.rest = self.rest.get(utf8_length as usize..).unwrap_or_default();
    }

    fn finish(mut self) -> Result<Numeric> {
        let scale = self.scale.unwrap_or(0);
        if scale > 0 {
            self.digits.insert(self.digits.len() - scale, '.');
        }
        // A template has at most 1,000 digits.
        let magnitude = self.digits.parse::<Numeric>()?.fit((self.template.whole + scale) as u16, scale as i16)?;
        let number = if matches!(self.sign, Some(b'-' | b'<')) { magnitude.negate() } else { magnitude };
        if !self.template.is_shifted {
            return Ok(number);
        }
        number.multiply(&Numeric::from(10).power(&Numeric::from(self.template.shift as i64).negate())?)
    }
}
