//! Formats numbers by a template, for `to_char`.

use crate::templates::Rules;
use crate::templates::fields::ordinal_suffix;
use crate::templates::numbers::{NumberTemplate, NumberTemplatePart, SignPosition};
use model::{Code, Error, Result};

const ROMAN_WIDTH: usize = 15;

/// Formats the exact number `unscaled / 10^scale`.
pub fn format_decimal(template: &NumberTemplate, unscaled: i128, scale: u32) -> Result<String> {
    let digits = unscaled.unsigned_abs().to_string();
    if template.is_scientific {
        return Ok(scientific(unscaled < 0, &digits, scale, template.fraction));
    }
    let digits = rounded(&digits, scale as usize, template.shift, template.fraction);
    let (whole, fraction) = digits.split_at(digits.len() - template.fraction);
    let is_negative = unscaled < 0 && digits.bytes().any(|digit| digit != b'0');
    Ok(template.format(is_negative, whole, fraction))
}

/// Formats a float with `precision` significant digits.
pub fn format_float(template: &NumberTemplate, value: f64, precision: usize) -> Result<String> {
    if !value.is_finite() {
        let message = format!("{value} cannot be formatted with a number template");
        return Err(Error::new(Code::ValueOutOfRange, message));
    }
    if template.is_scientific {
        let shown = format!("{:.*e}", template.fraction, value);
        let (mantissa, exponent) = shown.split_once('e').unwrap_or((&shown, "0"));
        let exponent: i32 = exponent.parse().unwrap_or_default();
        let space = if value.is_sign_negative() { "" } else { " " };
        return Ok(format!("{space}{mantissa}e{}", signed(exponent)));
    }
    let value = value * 10_f64.powi(template.shift as i32);
    // Digits beyond the type's precision would be noise.
    let whole = format!("{:.0}", value.abs()).len();
    let kept = if template.is_roman { 0 } else { template.fraction.min(precision.saturating_sub(whole)) };
    let shown = format!("{:.*}", kept, value.abs());
    let (whole, fraction) = shown.split_once('.').unwrap_or((&shown, ""));
    Ok(template.format(value.is_sign_negative(), whole, fraction))
}

pub(crate) fn signed(exponent: i32) -> String {
    format!("{}{:02}", if exponent < 0 { '-' } else { '+' }, exponent.unsigned_abs())
}

/// Moves the point right by `shift` and rounds to `fraction` fractional digits, keeping at least one digit before the
/// point.
pub(crate) fn rounded(digits: &str, scale: usize, shift: usize, fraction: usize) -> String {
    let (dropped, missing) = (scale.saturating_sub(shift + fraction), (shift + fraction).saturating_sub(scale));
    // `format!` panics at a width above 65,535.
    let width = dropped + fraction + 1;
    let digits = ["0".repeat(width.saturating_sub(digits.len())).as_str(), digits, &"0".repeat(missing)].concat();
    let (kept, dropped) = digits.split_at(digits.len() - dropped);
    let kept = match dropped.starts_with(|digit| digit >= '5') {
        true => increment(kept),
        false => kept.to_owned(),
    };
    let zeros = kept.bytes().take(kept.len() - fraction - 1).take_while(|digit| *digit == b'0').count();
    kept[zeros..].to_owned()
}

fn increment(digits: &str) -> String {
    let nines = digits.len() - digits.trim_end_matches('9').len();
    let (start, _) = digits.split_at(digits.len() - nines);
    let start = match start.char_indices().next_back() {
        Some((at, last)) => format!("{}{}", &start[..at], char::from(last as u8 + 1)),
        None => "1".to_owned(),
    };
    start + &"0".repeat(nines)
}

fn scientific(is_negative: bool, digits: &str, scale: u32, fraction: usize) -> String {
    let mut exponent = if digits == "0" { 0 } else { digits.len() as i32 - 1 - scale as i32 };
    let mut kept = rounded(digits, digits.len() - 1, 0, fraction);
    if kept.len() > fraction + 1 {
        kept.pop();
        exponent += 1;
    }
    let (whole, fraction) = kept.split_at(1);
    let point = if fraction.is_empty() { "" } else { "." };
    format!("{}{whole}{point}{fraction}e{}", if is_negative { '-' } else { ' ' }, signed(exponent))
}

impl NumberTemplate {
    /// Formats a number from its sign and its digits before and after the point. `fraction` has the template's length.
    pub(crate) fn format(&self, is_negative: bool, whole: &str, fraction: &str) -> String {
        let is_too_long = whole.len() > self.whole && !self.is_roman;
        let hashes = "#".repeat(self.whole.max(self.fraction));
        let (whole, fraction) = match is_too_long {
            true => (&hashes[..self.whole], &hashes[..fraction.len().min(hashes.len())]),
            false => (whole, fraction),
        };
        let kept = match self.is_fill_mode && !is_too_long {
            true => {
                fraction.trim_end_matches('0').len().max(self.zeros_to.saturating_sub(self.whole)).min(fraction.len())
            }
            false => fraction.len(),
        };
        let mut writer = Writer {
            template: self,
            out: String::new(),
            is_negative,
            has_sign: false,
            has_begun: false,
            has_fraction: !fraction.is_empty(),
            blanks: self.whole.saturating_sub(whole.len()),
            whole,
            fraction: &fraction[..kept],
            at: 0,
            last_digit: match self.rules {
                Rules::Kernel => Some(self.whole + self.fraction),
                Rules::Postgres if self.has_point && fraction.is_empty() => None,
                Rules::Postgres => Some(self.whole + fraction.len()),
            },
        };
        for part in &self.parts {
            // PostgreSQL's output ends at the first pattern for which the number has no character left.
            let is_exhausted = match part {
                NumberTemplatePart::Point => fraction.is_empty() && !is_too_long,
                NumberTemplatePart::Digit(is_zero) => {
                    writer.at >= self.whole + fraction.len() && (*is_zero || !self.is_fill_mode)
                }
                _ => false,
            };
            if is_exhausted && self.rules == Rules::Postgres && !self.is_roman {
                break;
            }
            writer.part(*part, is_too_long);
        }
        writer.out
    }
}

struct Writer<'a> {
    template: &'a NumberTemplate,
    out: String,
    is_negative: bool,
    has_sign: bool,
    /// Whether a digit has been written.
    has_begun: bool,
    /// Whether the number has fractional digits for the template, even if none is shown.
    has_fraction: bool,
    blanks: usize,
    whole: &'a str,
    fraction: &'a str,
    /// The number of the template's digits processed so far.
    at: usize,
    /// The number of digits that a trailing sign follows; None if it follows the point.
    last_digit: Option<usize>,
}

impl Writer<'_> {
    /// Writes the sign before the first digit.
    fn sign(&mut self) {
        if std::mem::replace(&mut self.has_sign, true) {
            return;
        }
        let filled = |sign| if self.template.is_fill_mode { None } else { Some(sign) };
        let sign = match (self.template.sign_position, self.is_negative) {
            (SignPosition::Default, true) => Some('-'),
            (SignPosition::Default, false) => filled(' '),
            (SignPosition::Before, is_negative) => Some(if is_negative { '-' } else { '+' }),
            (SignPosition::Around, true) => Some('<'),
            (SignPosition::Around, false) => filled(' '),
            (SignPosition::After | SignPosition::Separate, _) => None,
        };
        self.out.extend(sign);
    }

    /// Writes the sign after the last digit.
    fn end(&mut self) {
        match (self.template.sign_position, self.is_negative) {
            (SignPosition::After, is_negative) => self.out.push(if is_negative { '-' } else { '+' }),
            (SignPosition::Around, true) => self.out.push('>'),
            (SignPosition::Around, false) if !self.template.is_fill_mode => self.out.push(' '),
            _ => {}
        }
    }

    fn fill(&mut self) {
        if !self.template.is_fill_mode {
            self.out.push(' ');
        }
    }

    fn digit(&mut self) {
        let (at, template) = (self.at, self.template);
        self.at += 1;
        if at >= template.whole {
            let digit = self.fraction.as_bytes().get(at - template.whole);
            if let Some(digit) = digit {
                self.sign();
                self.out.push(char::from(*digit));
                self.has_begun = true;
            } else if template.rules == Rules::Postgres {
                // No group separator follows a trimmed zero.
                self.has_begun = false;
            }
        } else if at < self.blanks {
            match template.zeros_from.is_some_and(|from| from <= at) {
                true => {
                    self.sign();
                    self.out.push('0');
                    self.has_begun = true;
                }
                false => self.fill(),
            }
        } else if self.whole == "0" && template.zeros_from.is_none() && template.fraction > 0 {
            // A lone 0 before the point is shown only if no other digit is.
            match template.is_fill_mode && self.fraction.is_empty() {
                true => {
                    self.sign();
                    self.out.push('0');
                }
                false => self.fill(),
            }
        } else {
            self.sign();
            self.out.push(char::from(self.whole.as_bytes()[at - self.blanks]));
            self.has_begun = true;
        }
        if Some(self.at) == self.last_digit {
            self.end();
        }
    }

    fn part(&mut self, part: NumberTemplatePart, is_too_long: bool) {
        let template = self.template;
        match part {
            NumberTemplatePart::Digit(_) => self.digit(),
            // A point without following digits is omitted.
            NumberTemplatePart::Point if self.has_fraction || is_too_long => {
                self.sign();
                self.out.push('.');
                if self.last_digit.is_none() {
                    self.end();
                }
            }
            NumberTemplatePart::Point => {}
            NumberTemplatePart::Group if self.has_begun => self.out.push(','),
            NumberTemplatePart::Group => self.fill(),
            NumberTemplatePart::Currency => self.out.push(' '),
            NumberTemplatePart::Minus if self.is_negative => self.out.push('-'),
            NumberTemplatePart::Plus if !self.is_negative => self.out.push('+'),
            NumberTemplatePart::Minus | NumberTemplatePart::Plus => self.fill(),
            NumberTemplatePart::Sign => self.out.push(if self.is_negative { '-' } else { '+' }),
            NumberTemplatePart::Ordinal(case)
                if !self.is_negative && !is_too_long && !template.has_point && !template.is_roman =>
            {
                self.out.push_str(ordinal_suffix(self.whole, case));
            }
            NumberTemplatePart::Ordinal(_) => {}
            NumberTemplatePart::Roman(case) => {
                let width = if template.is_fill_mode { 0 } else { ROMAN_WIDTH };
                let roman = roman(if self.is_negative { "" } else { self.whole });
                self.out.push_str(&format!("{:>width$}", case.apply(&roman)));
            }
            NumberTemplatePart::Text(c) => self.out.push(c),
        }
    }
}

/// Formats a number from 1 to 3999 in Roman numerals; others become `#` signs.
fn roman(digits: &str) -> String {
    const SIGNS: [(u32, &str); 13] = [
        (1000, "M"),
        (900, "CM"),
        (500, "D"),
        (400, "CD"),
        (100, "C"),
        (90, "XC"),
        (50, "L"),
        (40, "XL"),
        (10, "X"),
        (9, "IX"),
        (5, "V"),
        (4, "IV"),
        (1, "I"),
    ];
    let Some(mut number) = digits.parse::<u32>().ok().filter(|number| (1..4000).contains(number)) else {
        return "#".repeat(ROMAN_WIDTH);
    };
    let mut out = String::new();
    for (value, sign) in SIGNS {
        while number >= value {
            out.push_str(sign);
            number -= value;
        }
    }
    out
}
