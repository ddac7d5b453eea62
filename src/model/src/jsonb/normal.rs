//! Writes the normal text of a value while it is read. A tree of small numbers would take ten times their text.

use super::parse::Parser;
use super::{Jsonb, Result, check_size, compare_keys};
use crate::json::write_string;
use std::borrow::Cow;
use std::ops::Range;

/// Returns the normal text of a JSON text.
///
/// Errors: those of `Jsonb::parse`.
pub fn normalize(text: &str) -> Result<String> {
    let mut parser = Parser::new(text)?;
    let mut out = String::with_capacity(text.len());
    parser.write_value(0, &mut out)?;
    parser.expect_end()?;
    check_size(out.len()).map(|()| out)
}

/// Returns the normal text of `first || second`.
///
/// Errors: those of `Jsonb::parse` and `Jsonb::to_text`.
pub fn concatenate(first: &str, second: &str) -> Result<String> {
    if ![first, second].iter().all(|text| text.starts_with('[')) {
        return Jsonb::parse(first)?.concatenate(Jsonb::parse(second)?).to_text();
    }
    let (mut left, mut right) = (Parser::new(first)?, Parser::new(second)?);
    let mut out = String::with_capacity(first.len() + second.len());
    left.write_value(0, &mut out)?;
    left.expect_end()?;
    let middle = out.len();
    // The two arrays count as one part.
    right.parts_left = left.parts_left + 1;
    right.write_value(0, &mut out)?;
    right.expect_end()?;
    let has_empty = &out[..middle] == "[]" || &out[middle..] == "[]";
    out.replace_range(middle - 1..=middle, if has_empty { "" } else { ", " });
    check_size(out.len()).map(|()| out)
}

/// A member of an object, and its place in the text of the members.
struct WrittenMember<'a> {
    key: Cow<'a, str>,
    place: Range<usize>,
}

impl Parser<'_> {
    fn write_value(&mut self, depth: usize, out: &mut String) -> Result<()> {
        self.count_value(depth)?;
        if self.take_sign("{") {
            return self.write_object(depth, out);
        }
        if self.take("[") {
            return self.write_array(depth, out);
        }
        self.scalar().map(|scalar| scalar.write_scalar(out))
    }

    fn write_array(&mut self, depth: usize, out: &mut String) -> Result<()> {
        out.push('[');
        let start = out.len();
        while !self.take_sign("]") {
            if out.len() > start {
                self.expect_sign(",")?;
                out.push_str(", ");
            }
            self.write_value(depth + 1, out)?;
        }
        out.push(']');
        Ok(())
    }

    fn write_object(&mut self, depth: usize, out: &mut String) -> Result<()> {
        out.push('{');
        let (start, mut members) = (out.len(), Vec::new());
        while !self.take_sign("}") {
            if !members.is_empty() {
                self.expect_sign(",")?;
                out.push_str(", ");
            }
            let (key, from) = (self.key()?, out.len() - start);
            write_string(&key, out);
            out.push_str(": ");
            self.write_value(depth + 1, out)?;
            members.push(WrittenMember { key, place: from..out.len() - start });
        }
        if !members.is_sorted_by(|a, b| compare_keys(&a.key, &b.key).is_lt()) {
            let written = out.split_off(start);
            write_sorted(members, &written, out);
        }
        out.push('}');
        Ok(())
    }
}

/// Of members with the same key, the last one stays.
fn write_sorted(mut members: Vec<WrittenMember<'_>>, written: &str, out: &mut String) {
    members.reverse();
    members.sort_by(|a, b| compare_keys(&a.key, &b.key));
    members.dedup_by(|later, first| later.key == first.key);
    for (at, member) in members.into_iter().enumerate() {
        out.push_str(if at > 0 { ", " } else { "" });
        out.push_str(&written[member.place]);
    }
}
