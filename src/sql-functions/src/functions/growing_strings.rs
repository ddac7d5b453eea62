//! String functions whose results may be far longer than their arguments: `repeat`, `replace`, `lpad`, `rpad`. They
//! check the size before allocating.

use crate::functions::{Function, each_row, is_text, text, wrong_types_error};
use datafusion::arrow::array::{ArrayRef, AsArray, StringViewArray};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use std::sync::Arc;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        Function::new("repeat", |types| coerce(types, "repeat", &[Kind::Text, Kind::Number], 2), text, repeat).udf(),
        Function::new("replace", |types| coerce(types, "replace", &[Kind::Text; 3], 3), text, replace).udf(),
        Function::new("lpad", |types| coerce(types, "lpad", &PAD, 2), text, |args, _| pad(args, Side::Left)).udf(),
        Function::new("rpad", |types| coerce(types, "rpad", &PAD, 2), text, |args, _| pad(args, Side::Right)).udf(),
    ]
}

#[derive(Clone, Copy)]
enum Kind {
    Text,
    Number,
}

#[derive(Clone, Copy)]
enum Side {
    Left,
    Right,
}

const PAD: [Kind; 3] = [Kind::Text, Kind::Number, Kind::Text];

/// Coerces the arguments to `kinds`, of which the first `required` must be given.
fn coerce(types: &[DataType], name: &str, kinds: &[Kind], required: usize) -> DfResult<Vec<DataType>> {
    let is_taken = |(ty, kind): (&DataType, &Kind)| match kind {
        Kind::Text => is_text(ty),
        Kind::Number => ty.is_integer() || *ty == DataType::Null,
    };
    if types.len() < required || types.len() > kinds.len() || !types.iter().zip(kinds).all(is_taken) {
        return wrong_types_error(name);
    }
    let wanted = |kind: &Kind| match kind {
        Kind::Text => DataType::Utf8View,
        Kind::Number => DataType::Int64,
    };
    Ok(kinds[..types.len()].iter().map(wanted).collect())
}

/// Reads a count of characters or of copies. A negative count is 0.
fn count(arg: &ArrayRef, row: usize) -> usize {
    usize::try_from(arg.as_primitive::<Int64Type>().value(row)).unwrap_or(0)
}

fn repeat(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let repeated = args[0].as_string_view();
    each_row(args, |row, texts| {
        let (text, times) = (repeated.value(row), count(&args[1], row));
        if text.is_empty() {
            texts.builder.append_value("");
            return Ok(());
        }
        texts.reserve(text.len().saturating_mul(times))?;
        texts.builder.append_value(text.repeat(times));
        Ok(())
    })
}

fn replace(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let [whole, from, to] = [0, 1, 2].map(|at| args[at].as_string_view());
    each_row(args, |row, texts| {
        let (text, from, to) = (whole.value(row), from.value(row), to.value(row));
        if from.is_empty() {
            texts.builder.append_value(text);
            return Ok(());
        }
        let grown = to.len().saturating_sub(from.len());
        let found = if grown == 0 { 0 } else { text.matches(from).count() };
        texts.reserve(text.len().saturating_add(found.saturating_mul(grown)))?;
        texts.builder.append_value(text.replace(from, to));
        Ok(())
    })
}

/// Truncates strings to exactly the given number of characters, or pads them on one side.
fn pad(args: &[ArrayRef], side: Side) -> DfResult<ArrayRef> {
    let (padded, fills) = (args[0].as_string_view(), args.get(2).map(|fills| fills.as_string_view()));
    each_row(args, |row, texts| {
        let (text, wanted) = (padded.value(row), count(&args[1], row));
        let fill = fills.map_or(" ", |fills: &StringViewArray| fills.value(row));
        let missing = wanted.saturating_sub(text.chars().count());
        if missing == 0 || fill.is_empty() {
            let kept = prefix(text, wanted);
            texts.reserve(kept.len())?;
            texts.builder.append_value(kept);
            return Ok(());
        }
        // Whole copies of the fill are far faster to make than one character at a time.
        let fill_chars = fill.chars().count();
        let (copies, rest) = (missing / fill_chars, prefix(fill, missing % fill_chars));
        texts.reserve(fill.len().saturating_mul(copies).saturating_add(rest.len() + text.len()))?;
        let (before, after) = match side {
            Side::Left => ("", text),
            Side::Right => (text, ""),
        };
        let result = [before, &fill.repeat(copies), rest, after].concat();
        texts.builder.append_value(result);
        Ok(())
    })
}

/// Returns the first `chars_max` characters of a string.
fn prefix(text: &str, chars_max: usize) -> &str {
    let Some(last) = chars_max.checked_sub(1) else { return "" };
    let mut rest = text.chars();
    rest.nth(last).map_or(text, |_| &text[..text.len() - rest.as_str().len()])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::value_size::BYTES_MAX;
    use datafusion::arrow::array::Int64Array;

    fn texts(values: &[&str]) -> ArrayRef {
        Arc::new(values.iter().map(Some).collect::<StringViewArray>())
    }

    fn padded(text: &str, wanted: i64, fill: &str, side: Side) -> DfResult<String> {
        let args = [texts(&[text]), Arc::new(Int64Array::from(vec![wanted])) as ArrayRef, texts(&[fill])];
        pad(&args, side).map(|result| result.as_string_view().value(0).to_owned())
    }

    #[test]
    fn strings_are_padded_and_truncated_by_characters() {
        assert_eq!(padded("é", 4, "xy", Side::Left).unwrap(), "xyxé");
        assert_eq!(padded("é", 4, "xÿ", Side::Right).unwrap(), "éxÿx");
        assert_eq!(padded("añb", 2, "x", Side::Left).unwrap(), "añ");
        assert_eq!(padded("ab", 5, "", Side::Right).unwrap(), "ab");
        assert_eq!(padded("ab", 0, "x", Side::Right).unwrap(), "");
        assert_eq!(padded("ab", i64::MIN, "x", Side::Right).unwrap(), "");
    }

    #[test]
    fn the_last_copy_of_the_fill_is_cut_at_a_character() {
        for wanted in 2..12 {
            let filling: String = "é€x".chars().cycle().take(wanted - 2).collect();
            let wanted = i64::try_from(wanted).unwrap();
            assert_eq!(padded("añ", wanted, "é€x", Side::Left).unwrap(), format!("{filling}añ"));
            assert_eq!(padded("añ", wanted, "é€x", Side::Right).unwrap(), format!("añ{filling}"));
        }
    }

    #[test]
    fn the_total_size_of_results_is_limited() {
        let half = i64::try_from(BYTES_MAX / 2).unwrap();
        assert!(padded("a", half, "x", Side::Left).is_ok());
        for wanted in [half * 2 + 1, i64::MAX] {
            assert!(padded("a", wanted, "x", Side::Left).is_err());
            assert!(padded("a", wanted, "é", Side::Right).is_err());
        }
    }
}
