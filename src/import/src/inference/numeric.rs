//! Decides whether a column holds numbers, and which type keeps them.
//!
//! Many codes can be read as numbers: `12E3`, `(1)`, `612 345 678`, `192.168.100.200`. Such a spelling counts only in a
//! column that also has an evident quantity, such as `1,234.5`. Versions show themselves by their zeros: a program
//! writes numbers with a fixed number of digits after the point or with as few as possible, but not `1.9` and `1.10`.

use super::Decision;
use crate::conventions::Sample;
use crate::options::ReadOptions;
use crate::rows::CellKind;
use model::ColumnType;
use model::types::DECIMAL_PRECISION_MAX;
use std::net::Ipv4Addr;

/// A decimal column gets at least this precision, so that later rows can have larger values.
const PRECISION_MIN: usize = 18;
/// Numbers with more digits after the point are taken for floating-point numbers, if a double has all their digits.
const SCALE_MAX: usize = 9;
/// A double keeps any number with the first count of significant digits, and some with up to the second.
const DOUBLE_DIGITS: (usize, usize) = (15, 17);
/// From this exponent on, a spreadsheet shortens an integer to a form such as `1.23457E+11`.
const SHORTENED_EXPONENT_MIN: i32 = 11;

/// The values of a column, as they are read with one decimal mark.
#[derive(Clone, Default)]
pub struct Numbers {
    /// The largest numbers of digits before and after the point.
    whole: usize,
    fraction: usize,
    exceeds_bigint: bool,
    is_floating: bool,
    has_quantity: bool,
    /// Whether a value has a sign, an exponent or groups of digits, or is a number of JSON.
    excludes_versions: bool,
    /// The value with the fewest digits after a point, with their number.
    shortest_fraction: Option<(usize, Sample)>,
    /// The first values of their kinds.
    integer: Option<Sample>,
    trailing_zero: Option<Sample>,
    beyond_double: Option<Sample>,
    possible_code: Option<Sample>,
    respelled: Option<String>,
}

fn significant_digits(number: &str) -> impl Iterator<Item = u8> {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit)
}

/// Whether the double that is nearest to a number has all its digits.
fn fits_double(number: &str) -> bool {
    let Ok(double) = number.parse::<f64>() else { return false };
    let is_same = |written: String| significant_digits(&written).eq(significant_digits(number));
    match significant_digits(number).count() {
        0 => true,
        count if count <= DOUBLE_DIGITS.0 && double.is_normal() => true,
        count if count > DOUBLE_DIGITS.1 => false,
        // Programs write either the shortest form, or a fixed number of digits.
        count => is_same(format!("{double:e}")) || is_same(format!("{double:.*e}", count - 1)),
    }
}

/// Whether a value has separators of thousands that the user has announced by naming the decimal mark.
fn has_announced_groups(text: &str, options: &ReadOptions) -> bool {
    options.decimal.is_some()
        && text.contains(['.', ','])
        && text.ends_with(|c: char| c.is_ascii_digit())
        && text.parse::<Ipv4Addr>().is_err()
}

impl Numbers {
    /// Adds NaN or an infinity.
    pub fn add_special(&mut self) {
        self.is_floating = true;
    }

    /// Adds a value, which is `number` in SQL's spelling. Returns false if it has leading zeros, as only a code does.
    pub fn add(&mut self, number: &str, text: &str, kind: CellKind, line: u64, options: &ReadOptions) -> bool {
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, ""));
        let unsigned = mantissa.trim_start_matches('-');
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let is_quantity = match exponent.parse::<i32>() {
            _ if kind == CellKind::Json => true,
            Ok(power) => power < SHORTENED_EXPONENT_MIN && (!fraction.is_empty() || exponent.starts_with(['+', '-'])),
            Err(_) => !fraction.is_empty(),
        };
        let is_respelled = number != text || whole.is_empty();
        let is_plain = exponent.is_empty() && number != "-0" && (!is_respelled || has_announced_groups(text, options));
        for (first, is_of_kind) in [
            (&mut self.integer, fraction.is_empty()),
            (&mut self.trailing_zero, fraction.len() > 1 && fraction.ends_with('0')),
            (&mut self.beyond_double, !fits_double(number)),
            (&mut self.possible_code, !is_quantity && !is_plain),
        ] {
            if is_of_kind && first.is_none() {
                *first = Some(Sample::new(line, text));
            }
        }
        if is_respelled && self.respelled.is_none() {
            self.respelled = Some(format!("{} is read as {number}", Sample::new(line, text)));
        }
        if !fraction.is_empty() && self.shortest_fraction.as_ref().is_none_or(|(len, _)| fraction.len() < *len) {
            self.shortest_fraction = Some((fraction.len(), Sample::new(line, text)));
        }
        (self.whole, self.fraction) = (self.whole.max(whole.len()), self.fraction.max(fraction.len()));
        self.exceeds_bigint |= whole.len() > 18 && number.parse::<i64>().is_err();
        self.is_floating |= !exponent.is_empty();
        self.has_quantity |= is_quantity;
        self.excludes_versions |= kind == CellKind::Json || unsigned.len() != text.len();
        whole.len() < 2 || !whole.starts_with('0')
    }

    pub fn decide(&self) -> Decision {
        let precision = self.whole + self.fraction;
        let shorter = self.shortest_fraction.as_ref().filter(|(len, _)| *len < self.fraction).map(|(_, it)| it);
        if let Some(value) = self.possible_code.as_ref().filter(|_| !self.has_quantity) {
            return Decision::text(format!("{value} may be a code and not a number"));
        }
        if let Some((shorter, zero)) = shorter.zip(self.trailing_zero.as_ref()).filter(|_| !self.excludes_versions) {
            return Decision::text(format!("{zero} may need its last zero, as a version does; compare {shorter}"));
        }
        if self.is_floating || self.fraction > SCALE_MAX && self.beyond_double.is_none() {
            return match &self.beyond_double {
                Some(value) => Decision::text(format!("a double cannot hold {value}")),
                // Without any digit, "Nan" is more likely a name.
                None if precision == 0 => Decision::of(ColumnType::Text, None),
                None => {
                    let notation = || "its values are kept, but not their notation".to_owned();
                    Decision::of(ColumnType::Double, Some(self.respelled.clone().unwrap_or_else(notation)))
                }
            };
        }
        if self.fraction == 0 && !self.exceeds_bigint {
            return Decision::of(ColumnType::BigInt, self.respelled.clone());
        }
        if precision > DECIMAL_PRECISION_MAX.into() {
            return Decision::text(format!("its numbers need more than {DECIMAL_PRECISION_MAX} digits"));
        }
        let padded = shorter.or(self.integer.as_ref()).filter(|_| self.fraction > 0);
        let change = self.respelled.clone().or(padded.map(|value| format!("{value} gets zeros after the point")));
        let ty = ColumnType::Decimal { precision: precision.max(PRECISION_MIN) as u8, scale: self.fraction as u8 };
        Decision::of(ty, change)
    }
}
