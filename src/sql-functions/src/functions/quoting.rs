//! `format` and the functions that quote values for SQL text: `format('%s of %I', 3, 'my table')`.

use crate::functions::{Function, each_row, text, wrong_types_error, wrong_value};
use crate::limits::value_size::LimitedStringBuilder;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringViewArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use scalar::quoting::{quote_identifier, quote_literal};
use std::sync::Arc;

/// The maximum width that a value may be padded to.
const WIDTH_MAX: usize = 1 << 20;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        Function::new("format", |types| values(types, "format", 1..=usize::MAX), text, format).udf(),
        Function::new(
            "quote_ident",
            |types| values(types, "quote_ident", 1..=1),
            text,
            |args, _| each(args, quote_identifier),
        )
        .udf(),
        Function::new(
            "quote_literal",
            |types| values(types, "quote_literal", 1..=1),
            text,
            |args, _| each(args, quote_literal),
        )
        .udf(),
        Function::new("quote_nullable", |types| values(types, "quote_nullable", 1..=1), text, quote_nullable).udf(),
    ]
}

/// Accepts arguments of any types.
fn values(types: &[DataType], name: &str, count: std::ops::RangeInclusive<usize>) -> DfResult<Vec<DataType>> {
    let plain = |ty: &DataType| if ty.is_string() || ty.is_null() { DataType::Utf8View } else { ty.clone() };
    if count.contains(&types.len()) { Ok(types.iter().map(plain).collect()) } else { wrong_types_error(name) }
}

/// Converts values to strings as PostgreSQL's output functions do: booleans become `t` and `f`.
fn to_strings(array: &ArrayRef) -> DfResult<ArrayRef> {
    if let Some(booleans) = array.as_boolean_opt() {
        let letter = |boolean: Option<bool>| boolean.map(|boolean| if boolean { "t" } else { "f" });
        return Ok(Arc::new(booleans.iter().map(letter).collect::<StringViewArray>()));
    }
    Ok(cast(&crate::functions::convert::to_text(array)?, &DataType::Utf8View)?)
}

fn each(args: &[ArrayRef], write: fn(&str) -> String) -> DfResult<ArrayRef> {
    let values = to_strings(&args[0])?;
    each_row(args, |row, texts| {
        let text = write(values.as_string_view().value(row));
        texts.reserve(text.len())?;
        texts.builder.append_value(text);
        Ok(())
    })
}

fn quote_nullable(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (values, mut texts) = (to_strings(&args[0])?, LimitedStringBuilder::new(args[0].len()));
    for value in values.as_string_view() {
        let text = value.map_or_else(|| "NULL".to_owned(), quote_literal);
        texts.reserve(text.len())?;
        texts.builder.append_value(text);
    }
    Ok(texts.finish())
}

/// A format specifier: `%[position$][-][width]` and the type, `s`, `I` or `L`.
struct FormatSpecifier<'a> {
    /// The argument's number, from 1; None for the next argument.
    argument: Option<usize>,
    is_left: bool,
    width: Width,
    kind: char,
    rest: &'a str,
}

enum Width {
    Fixed(usize),
    /// The width is given by the next argument, or by the one at a position.
    Argument(Option<usize>),
}

fn number(text: &mut &str) -> Option<usize> {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (digits, rest) = text.split_at(end);
    let number = digits.parse().ok()?;
    *text = rest;
    Some(number)
}

fn take(text: &mut &str, sign: char) -> bool {
    let found = text.strip_prefix(sign);
    *text = found.unwrap_or(text);
    found.is_some()
}

impl<'a> FormatSpecifier<'a> {
    /// Parses the specifier after a percent sign.
    fn read(mut text: &'a str) -> Option<Self> {
        let (mut ahead, mut argument) = (text, None);
        if let Some(position) = number(&mut ahead).filter(|_| ahead.starts_with('$')) {
            (argument, text) = (Some(position), &ahead[1..]);
        }
        let is_left = take(&mut text, '-');
        let width = match take(&mut text, '*') {
            true => Width::Argument(number(&mut text).filter(|_| take(&mut text, '$'))),
            false => Width::Fixed(number(&mut text).unwrap_or_default()),
        };
        let kind = text.chars().next().filter(|kind| matches!(kind, 's' | 'I' | 'L'))?;
        Some(Self { argument, is_left, width, kind, rest: &text[1..] })
    }
}

fn format(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let columns = args.iter().map(to_strings).collect::<DfResult<Vec<_>>>()?;
    let columns: Vec<&StringViewArray> = columns.iter().map(|column| column.as_string_view()).collect();
    each_row(&args[..1], |row, texts| {
        let (mut template, mut out, mut last) = (columns[0].value(row), String::new(), 0);
        let mut argument = |position: Option<usize>| {
            last = position.unwrap_or(last + 1);
            let column = columns.get(last).filter(|_| last > 0);
            let column = column.ok_or_else(|| wrong_value("too few arguments for format"))?;
            Ok::<_, datafusion::error::DataFusionError>(column.is_valid(row).then(|| column.value(row)))
        };
        while let Some((before, tail)) = template.split_once('%') {
            out.push_str(before);
            if let Some(rest) = tail.strip_prefix('%') {
                out.push('%');
                template = rest;
                continue;
            }
            let specifier = FormatSpecifier::read(tail)
                .ok_or_else(|| wrong_value("a format specifier must be %s, %I, %L or %%"))?;
            template = specifier.rest;
            let mut is_left = specifier.is_left;
            let width = match specifier.width {
                Width::Fixed(width) => width,
                Width::Argument(at) => {
                    let width: i64 = argument(at)?
                        .map_or(Ok(0), str::parse)
                        .map_err(|_| wrong_value("a format width must be an integer"))?;
                    is_left |= width < 0;
                    usize::try_from(width.unsigned_abs()).unwrap_or(usize::MAX)
                }
            };
            let value = match (argument(specifier.argument)?, specifier.kind) {
                (None, 'I') => return Err(wrong_value("NULL cannot be formatted as an identifier")),
                (None, 'L') => "NULL".to_owned(),
                (value, 'I') => quote_identifier(value.unwrap_or_default()),
                (value, 'L') => quote_literal(value.unwrap_or_default()),
                (value, _) => value.unwrap_or_default().to_owned(),
            };
            if width > WIDTH_MAX {
                return Err(wrong_value(format!("a format width must be at most {WIDTH_MAX}")));
            }
            let spaces = " ".repeat(width.saturating_sub(value.chars().count()));
            texts.reserve(value.len() + spaces.len())?;
            let [first, second] = if is_left { [&value, &spaces] } else { [&spaces, &value] };
            out.push_str(first);
            out.push_str(second);
        }
        out.push_str(template);
        texts.builder.append_value(out);
        Ok(())
    })
}
