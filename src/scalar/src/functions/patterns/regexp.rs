//! The functions `regexp_*`, and SUBSTRING with a regular expression.

use super::search::{Match, compile, compile_global, in_either_dialect, in_rust_dialect, is_match, matches, nth_match};
use crate::call::{Body, body};
use crate::errors::invalid_parameter;
use crate::functions::strings::output::{ListSize, append};
use crate::functions::strings::positions::Sequence;
use crate::table::Table;
use model::budget::Meter;
use model::{Result, Value};
use std::ops::Range;

pub(super) fn register(table: &mut Table) {
    let with_flags: [(&str, &str, Body); 5] = [
        ("regexp_like", "bool", body!(|text, pattern, flags: Flags| is_match(text, pattern, flags.unwrap_or(""))?)),
        ("regexp_match", "text[]", body!(|text, pattern, flags| first_captures(text, pattern, flags)?)),
        ("regexp_matches", "SETOF text[]", body!(|text, pattern, flags| all_captures(text, pattern, flags)?)),
        ("regexp_split_to_array", "text[]", body!(|text, pattern, flags| split(text, pattern, flags)?)),
        ("regexp_split_to_table", "SETOF text", body!(|text, pattern, flags| split(text, pattern, flags)?)),
    ];
    for (name, result, body) in with_flags {
        add_overloads(table, name, &["text"], result, body);
    }

    let count: Body = body!(|text, pattern, start, flags| count(text, &Query { pattern, flags, start, number: None })?);
    add_overloads(table, "regexp_count", &["int4", "text"], "int4", count);
    let instr: Body = body!(|text, pattern, start, number, end, flags, group| {
        position(text, &Query { pattern, flags, start, number }, group, end)?
    });
    add_overloads(table, "regexp_instr", &["int4", "int4", "int4", "text", "int4"], "int4", instr);
    let substr: Body = body!(|text: &str, pattern, start, number, flags, group| {
        find(text, &Query { pattern, flags, start, number }, group)?.map(|range| &text[range])
    });
    add_overloads(table, "regexp_substr", &["int4", "int4", "text", "int4"], "text", substr);

    let replace_from: Body =
        body!(|text, pattern, new, start, number, flags| replace(text, &Query { pattern, flags, start, number }, new)?);
    for optional in ["", ", int4", ", int4, int4", ", int4, int4, text"] {
        table.function(&format!("regexp_replace(text, text, text{optional}) -> text"), replace_from);
    }
    table.function(
        "regexp_replace(text, text, text, text) -> text",
        body!(|text, pattern, new, flags| replace(text, &Query { pattern, flags, start: None, number: None }, new)?),
    );
    table.function("substring(text, text) -> text", body!(|text, pattern| substring(text, pattern)?));
    table.syntax("in_either_dialect(text, text) -> text", body!(|pattern, flags| in_either_dialect(pattern, flags)));
    table.syntax("in_rust_dialect(text) -> text", body!(|pattern| in_rust_dialect(pattern)));
}

/// Adds a function of a text, a pattern, and each prefix of the optional parameters.
fn add_overloads(table: &mut Table, name: &str, optional: &[&str], result: &str, body: Body) {
    for count in 0..=optional.len() {
        let parameters = [&["text", "text"], &optional[..count]].concat().join(", ");
        table.function(&format!("{name}({parameters}) -> {result}"), body);
    }
}

type Flags<'a> = Option<&'a str>;

/// The arguments that select matches.
struct Query<'a> {
    pattern: &'a str,
    flags: Flags<'a>,
    /// The position at which the search begins.
    start: Option<i32>,
    /// Which of the matches is wanted.
    number: Option<i32>,
}

impl Query<'_> {
    fn skipped(&self) -> Result<usize> {
        Ok(at_least(1, self.start, "start")? - 1)
    }
}

/// Checks an argument whose default is its minimum.
fn at_least(minimum: i32, argument: Option<i32>, name: &str) -> Result<usize> {
    match argument.unwrap_or(minimum) {
        number if number >= minimum => Ok(number as usize),
        _ => Err(invalid_parameter(format!("the argument \"{name}\" must be at least {minimum}"))),
    }
}

fn count(text: &str, query: &Query<'_>) -> Result<usize> {
    let skipped = query.skipped()?;
    let regex = compile(query.pattern, query.flags.unwrap_or(""))?;
    matches(&regex, text, skipped)?.map(|found| found.map(|_| 1)).sum()
}

fn find(text: &str, query: &Query<'_>, group: Option<i32>) -> Result<Option<Range<usize>>> {
    let (skipped, number, group) = (query.skipped()?, at_least(1, query.number, "n")?, at_least(0, group, "subexpr")?);
    let regex = compile(query.pattern, query.flags.unwrap_or(""))?;
    let found = nth_match(&regex, text, skipped, number - 1)?;
    Ok(found.and_then(|found| if group == 0 { Some(found.whole()) } else { found.captures().get(group - 1)?.clone() }))
}

pub fn substring<'a>(text: &'a str, pattern: &str) -> Result<Option<&'a str>> {
    Ok(find(text, &Query { pattern, flags: None, start: None, number: None }, Some(1))?.map(|range| &text[range]))
}

fn position(text: &str, query: &Query<'_>, group: Option<i32>, end_option: Option<i32>) -> Result<usize> {
    if !matches!(end_option, None | Some(0 | 1)) {
        return Err(invalid_parameter("the argument \"endoption\" must be 0 or 1"));
    }
    let offset = find(text, query, group)?.map(|range| if end_option == Some(1) { range.end } else { range.start });
    Ok(offset.map_or(0, |offset| text[..offset].length() + 1))
}

fn captured(text: &str, found: &Match, size: &mut ListSize) -> Result<Value> {
    let items = found.captures().iter().map(|range| size.item(range.clone().map(|range| &text[range])));
    items.collect::<Result<_>>().map(Value::Array)
}

fn first_captures(text: &str, pattern: &str, flags: Flags<'_>) -> Result<Value> {
    let regex = compile(pattern, flags.unwrap_or(""))?;
    nth_match(&regex, text, 0, 0)?.map_or(Ok(Value::Null), |found| captured(text, &found, &mut ListSize::default()))
}

fn all_captures(text: &str, pattern: &str, flags: Flags<'_>) -> Result<Vec<Value>> {
    let (regex, is_global) = compile_global(pattern, flags.unwrap_or(""))?;
    let (count, mut size) = (if is_global { usize::MAX } else { 1 }, ListSize::default());
    matches(&regex, text, 0)?.take(count).map(|found| captured(text, &found?, &mut size)).collect()
}

/// An empty match does not split at either end of the text, or directly after another match.
fn split(text: &str, pattern: &str, flags: Flags<'_>) -> Result<Vec<Value>> {
    let regex = compile(pattern, flags.unwrap_or(""))?;
    let (mut fields, mut size, mut start) = (Vec::new(), ListSize::default(), 0);
    for found in matches(&regex, text, 0)? {
        let delimiter = found?.whole();
        if delimiter.end > start && delimiter.start < text.len() {
            fields.push(size.item(Some(&text[start..delimiter.start]))?);
            start = delimiter.end;
        }
    }
    fields.push(size.item(Some(&text[start..]))?);
    Ok(fields)
}

/// The number 0 replaces all matches. The flag `g` does so only if there is no number.
fn replace(text: &str, query: &Query<'_>, replacement: &str) -> Result<String> {
    let (skipped, number) = (query.skipped()?, at_least(0, query.number, "n")?);
    let (regex, is_global) = compile_global(query.pattern, query.flags.unwrap_or(""))?;
    let (mut out, mut copied, mut meter) = (String::with_capacity(text.len()), 0, Meter::default());
    let mut substitute = |found: Match| {
        meter.add(replacement.len())?;
        append(&mut out, &text[copied..found.whole().start])?;
        copied = found.whole().end;
        expand(replacement, text, &found, &mut out)
    };
    if query.number.map_or(is_global, |number| number == 0) {
        matches(&regex, text, skipped)?.try_for_each(|found| substitute(found?))?;
    } else if let Some(found) = nth_match(&regex, text, skipped, number.saturating_sub(1))? {
        substitute(found)?;
    }
    append(&mut out, &text[copied..])?;
    Ok(out)
}

/// In a replacement, `\1` to `\9` are groups, `\&` is the whole match, and `\\` a backslash.
fn expand(mut replacement: &str, text: &str, found: &Match, out: &mut String) -> Result<()> {
    let group = |number: u8| found.group(number.into()).map_or("", |range| &text[range]);
    while let Some((before, after)) = replacement.split_once('\\') {
        let (inserted, rest) = match after.bytes().next() {
            Some(digit @ b'1'..=b'9') => (group(digit - b'0'), &after[1..]),
            Some(b'&') => (group(0), &after[1..]),
            Some(b'\\') => after.split_at(1),
            _ => ("\\", after),
        };
        append(out, before)?;
        append(out, inserted)?;
        replacement = rest;
    }
    append(out, replacement)
}
