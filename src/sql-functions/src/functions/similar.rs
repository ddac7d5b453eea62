//! Converts a pattern of SIMILAR TO to a regular expression of PostgreSQL's dialect.
//!
//! The escape character before `"` divides a pattern into up to three parts. SUBSTRING returns what the second one
//! matches, while the first matches as little as it can.

use crate::errors::to_datafusion_error;
use crate::functions::strings::two_texts;
use crate::functions::{Function, each_row, text};
use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use model::{Code, Error, Result};
use std::sync::Arc;

pub const NAME: &str = "similar_regex";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Function::new(NAME, two_texts, text, run).udf()]
}

fn run(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (patterns, escapes) = (args[0].as_string_view(), args[1].as_string_view());
    each_row(args, |row, texts| {
        let regex = regex_of(patterns.value(row), escapes.value(row)).map_err(to_datafusion_error)?;
        texts.reserve(regex.len())?;
        texts.builder.append_value(regex);
        Ok(())
    })
}

fn regex_of(pattern: &str, escape: &str) -> Result<String> {
    let invalid = |message: &str| Error::new(Code::InvalidStatement, message);
    if escape.chars().count() > 1 {
        return Err(invalid("the escape of a pattern must be empty or one character"));
    }
    let (mut out, mut chars) = (String::from("^(?:"), pattern.chars());
    let mut separators = ["){1,1}?(", "){1,1}(?:"].into_iter();
    let (mut bracket_depth, mut bracket_start) = (0, 0);
    while let Some(c) = chars.next() {
        model::budget::checkpoint();
        match c {
            _ if escape.starts_with(c) => match chars.next() {
                Some('"') if bracket_depth == 0 => {
                    out.push_str(separators.next().ok_or_else(|| invalid("the pattern has more than two separators"))?);
                }
                Some(next) => out.extend(['\\', next]),
                None => {}
            },
            '\\' => out.push_str(r"\\"),
            '[' if bracket_depth == 0 || chars.as_str().starts_with([':', '.', '=']) => {
                out.push(c);
                (bracket_depth, bracket_start) = (bracket_depth + 1, out.len());
            }
            _ if bracket_depth > 0 => {
                bracket_depth -= usize::from(c == ']' && !matches!(&out[bracket_start..], "" | "^"));
                out.push(c);
            }
            '%' => out.push_str(".*"),
            '_' => out.push('.'),
            '(' => out.push_str("(?:"),
            '.' | '^' | '$' => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    Ok(out + ")$")
}
