//! The order of values, as strings that compare bytewise.
//!
//! As in PostgreSQL: null, strings, numbers, booleans, arrays, objects. Arrays and objects compare by their size first,
//! and then entry by entry. An empty array that is the whole value comes before everything else.

use super::{Jsonb, without_trailing_zeros};
use std::fmt::Write;

/// The length of a number's whole part is written with six digits.
const WHOLE_LENGTH_MAX: usize = 999_999;

impl Jsonb<'_> {
    /// Returns a string that is equal for equal values, and less for a lesser one.
    pub fn sort_key(&self) -> String {
        let mut key = String::new();
        if !matches!(self, Self::Array(items) if items.is_empty()) {
            self.write_key(&mut key);
        }
        key
    }

    /// The first letter orders the kinds of values. No key is the beginning of another, so keys can be concatenated.
    fn write_key(&self, key: &mut String) {
        match self {
            Self::Null => key.push('a'),
            Self::String(text) => key.extend(["b", text, "\0"]),
            Self::Number(number) => write_number(number, key),
            Self::Boolean(truth) => key.push(if *truth { 'f' } else { 'e' }),
            Self::Array(items) => {
                // Writing to a String cannot fail.
                let _ = write!(key, "g{:010}", items.len());
                items.iter().for_each(|item| item.write_key(key));
            }
            Self::Object(members) => {
                let _ = write!(key, "h{:010}", members.len());
                for (name, value) in members {
                    key.extend([name, "\0"]);
                    value.write_key(key);
                }
            }
        }
    }
}

/// Writes the length of the whole part, and then the digits. For a negative number both are inverted, and the last
/// character is greater than any digit instead of less.
fn write_number(number: &str, key: &mut String) {
    let magnitude = without_trailing_zeros(number.trim_start_matches('-'));
    let whole_length = magnitude.find('.').unwrap_or(magnitude.len());
    let digits = magnitude.bytes().filter(u8::is_ascii_digit);
    if number.starts_with('-') {
        let _ = write!(key, "c{:06}", WHOLE_LENGTH_MAX.saturating_sub(whole_length));
        key.extend(digits.map(|digit| char::from(b'9' - digit + b'0')));
        key.push(':');
    } else {
        let _ = write!(key, "d{whole_length:06}");
        key.extend(digits.map(char::from));
        key.push('.');
    }
}
