//! Prints values: as their normal text, and indented as by `jsonb_pretty`.

use super::{DEPTH_MAX, Error, Jsonb, PARTS_MAX, Result, TOO_MANY_PARTS, check_size};
use crate::json::write_string;

/// The maximum size of an indented text, which may be hundreds of times that of the normal text.
const INDENTED_BYTES_MAX: usize = 64 << 20;
const INDENT: &str = "    ";

impl Jsonb<'_> {
    /// Returns the normal text.
    ///
    /// Errors: `TooDeep` if changes have nested the value so deeply that the text could not be read again; `Limit`.
    pub fn to_text(&self) -> Result<String> {
        let mut printer = Printer { out: String::new(), is_indented: false, parts_left: PARTS_MAX };
        printer.value(self, 0)?;
        check_size(printer.out.len()).map(|()| printer.out)
    }

    /// Returns the text with a line for each element and member.
    ///
    /// Errors: `TooDeep`, `Limit`.
    pub fn to_indented_text(&self) -> Result<String> {
        let mut printer = Printer { out: String::new(), is_indented: true, parts_left: PARTS_MAX };
        printer.value(self, 0).map(|()| printer.out)
    }

    /// Appends the text of a value that is neither an array nor an object.
    pub(super) fn write_scalar(&self, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Boolean(truth) => out.push_str(if *truth { "true" } else { "false" }),
            Self::Number(digits) => out.push_str(digits),
            Self::String(text) => write_string(text, out),
            Self::Array(_) | Self::Object(_) => {}
        }
    }
}

struct Printer {
    out: String,
    is_indented: bool,
    parts_left: usize,
}

impl Printer {
    fn value(&mut self, value: &Jsonb<'_>, depth: usize) -> Result<()> {
        if depth > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        self.parts_left = self.parts_left.checked_sub(1).ok_or(TOO_MANY_PARTS)?;
        match value {
            Jsonb::Null | Jsonb::Boolean(_) | Jsonb::Number(_) | Jsonb::String(_) => value.write_scalar(&mut self.out),
            Jsonb::Array(items) => {
                self.out.push('[');
                for (at, item) in items.iter().enumerate() {
                    self.begin_entry(at, depth + 1)?;
                    self.value(item, depth + 1)?;
                }
                self.break_line(depth)?;
                self.out.push(']');
            }
            Jsonb::Object(members) => {
                self.out.push('{');
                for (at, (key, member)) in members.iter().enumerate() {
                    self.begin_entry(at, depth + 1)?;
                    write_string(key, &mut self.out);
                    self.out.push_str(": ");
                    self.value(member, depth + 1)?;
                }
                self.break_line(depth)?;
                self.out.push('}');
            }
        }
        Ok(())
    }

    fn begin_entry(&mut self, at: usize, depth: usize) -> Result<()> {
        if at > 0 {
            self.out.push_str(if self.is_indented { "," } else { ", " });
        }
        self.break_line(depth)
    }

    fn break_line(&mut self, depth: usize) -> Result<()> {
        if !self.is_indented {
            return Ok(());
        }
        if self.out.len() > INDENTED_BYTES_MAX {
            return Err(Error::Limit("the result of jsonb_pretty takes more than 64 MiB"));
        }
        self.out.push('\n');
        self.out.extend(std::iter::repeat_n(INDENT, depth));
        Ok(())
    }
}
