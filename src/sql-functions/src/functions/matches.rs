//! Functions that search strings with regular expressions: `substring(text FROM pattern)`, `regexp_matches`,
//! `regexp_split_to_array`, `regexp_count`, `regexp_instr`, `regexp_substr`, and the tests for a match.

use crate::errors::to_datafusion_error;
use crate::functions::regex::{Captures, Pattern, PatternCache};
use crate::functions::{Function, each_row, is_text, nullable, text, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int64Array, ListArray, ListBuilder, StringViewArray, StringViewBuilder,
};
use datafusion::arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::functions::expr_fn::replace;
use datafusion::logical_expr::{
    BinaryExpr, Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, binary_expr, lit,
};
use model::{Code, Error, sqlstate};
pub use sql_syntax::patterns::SUBSTRING;
use sql_syntax::set_functions::MATCHES_ARRAY;
use std::sync::{Arc, LazyLock};

/// `~` and `regexp_like` with a marked pattern. They differ in that the operator sees the padding of a CHAR(n).
pub const OPERATOR: &str = "regex_operator";
pub const TEST: &str = "regex_test";
/// `regexp_match`. DataFusion's own omits groups that did not participate in the match.
pub const FIRST_MATCH_FUNCTION: &str = "first_match";

/// DataFusion may search for a constant pattern of up to this size, with its repetitions written out.
const SHORT_PATTERN_BYTES: usize = 256;

static TEST_FUNCTION: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let returns = |args: &ReturnFieldArgs<'_>| {
        Ok(Field::new("", DataType::Boolean, args.arg_fields.iter().any(|field| field.is_nullable())))
    };
    Function::new(TEST, test_types, returns, is_match).udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let parts = |_: &ReturnFieldArgs<'_>| Ok(nullable(array_of_texts()));
    let lists = |_: &ReturnFieldArgs<'_>| Ok(nullable(DataType::new_list(array_of_texts(), true)));
    let boolean = |_: &ReturnFieldArgs<'_>| Ok(nullable(DataType::Boolean));
    vec![
        Function::new(OPERATOR, |types| texts(types, OPERATOR, 3), boolean, is_match).udf(),
        TEST_FUNCTION.clone(),
        Function::new("regexp_substr", |types| coerce_prefix(types, &SUBSTR_TYPES, "regexp_substr"), text, substr)
            .udf(),
        Function::new(SUBSTRING, |types| texts(types, "substring", 2), text, substring).udf(),
        Function::new(MATCHES_ARRAY, |types| texts(types, "regexp_matches", 3), lists, all_matches).udf(),
        Function::new(FIRST_MATCH_FUNCTION, |types| texts(types, "regexp_match", 3), parts, first_match).udf(),
        Function::new("regexp_count", |types| coerce_prefix(types, &COUNT_TYPES, "regexp_count"), integer, count).udf(),
        Function::new("regexp_instr", instr_types, integer, regexp_instr).udf(),
        Function::new("regexp_split_to_array", |types| texts(types, "regexp_split_to_array", 3), parts, split).udf(),
    ]
}

/// Returns our call for one of DataFusion's tests for a match, which cannot be interrupted, unless its pattern is short.
pub fn as_checked_call(expr: &Expr) -> Option<Expr> {
    let (text, pattern, flags, is_negated) = match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::RegexMatch => (&**left, &**right, "", false),
            Operator::RegexIMatch => (&**left, &**right, "i", false),
            Operator::RegexNotMatch => (&**left, &**right, "", true),
            Operator::RegexNotIMatch => (&**left, &**right, "i", true),
            _ => return None,
        },
        Expr::ScalarFunction(call) if call.name() == "regexp_like" => match &call.args[..] {
            [text, pattern] => (text, pattern, "", false),
            [text, pattern, flags] if flags.as_literal().is_none() => {
                // The flag `u` is the default. It keeps the group valid if there is no other.
                let parts = [replace(flags.clone(), lit("u"), lit("")), lit(")"), pattern.clone()].into_iter();
                let marked = parts.fold(lit("(?-s)(?u"), |all, part| binary_expr(all, Operator::StringConcat, part));
                return Some(TEST_FUNCTION.call(vec![text.clone(), marked]));
            }
            [text, pattern, flags] => (text, pattern, flags.as_literal()?.try_as_str()??, false),
            _ => return None,
        },
        _ => return None,
    };
    if pattern.as_literal().is_some_and(|value| value.try_as_str().flatten().is_none_or(is_short)) {
        return None;
    }
    // In DataFusion, `.` matches a newline only if the pattern says so.
    let prefix = if flags.is_empty() { "(?-s)".to_owned() } else { format!("(?-s)(?{flags})") };
    let call =
        TEST_FUNCTION.call(vec![text.clone(), binary_expr(lit(prefix), Operator::StringConcat, pattern.clone())]);
    Some(if is_negated { !call } else { call })
}

fn is_short(pattern: &str) -> bool {
    let bounds = pattern.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    let counts = bounds.filter_map(|it| it.split(',').filter_map(|count| count.trim().parse::<usize>().ok()).max());
    counts.fold(pattern.len(), |bytes, count| bytes.saturating_mul(count.max(1))) <= SHORT_PATTERN_BYTES
}

fn array_of_texts() -> DataType {
    DataType::List(Arc::new(Field::new_list_field(DataType::Utf8View, true)))
}

/// Returns the argument types of a regex function: a string, a pattern and, if `most` is 3, optional flags.
fn texts(types: &[DataType], name: &str, most: usize) -> DfResult<Vec<DataType>> {
    match (2..=most).contains(&types.len()) && types.iter().all(is_text) {
        true => Ok(vec![DataType::Utf8View; types.len()]),
        false => wrong_types_error(name),
    }
}

fn integer(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(nullable(DataType::Int64))
}

pub(super) const TEXT: DataType = DataType::Utf8View;
pub(super) const NUMBER: DataType = DataType::Int64;
/// The arguments of `regexp_count`: a string, a pattern, the start position, and flags.
const COUNT_TYPES: [DataType; 4] = [TEXT, TEXT, NUMBER, TEXT];

/// The arguments of `regexp_substr`: a string, a pattern, the start position, the match number, flags, and the group.
const SUBSTR_TYPES: [DataType; 6] = [TEXT, TEXT, NUMBER, NUMBER, TEXT, NUMBER];

/// Like DataFusion's `regexp_like`, ours takes any scalar as a string.
fn test_types(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let as_text = |ty: &DataType| if ty.is_nested() { ty.clone() } else { TEXT };
    texts(&types.iter().map(as_text).collect::<Vec<_>>(), TEST, 3)
}

/// Coerces the given arguments to a prefix of `wanted`.
pub(super) fn coerce_prefix(types: &[DataType], wanted: &[DataType], name: &str) -> DfResult<Vec<DataType>> {
    let fits = |(ty, wanted): (&DataType, &DataType)| match wanted {
        &TEXT => is_text(ty),
        _ => ty.is_integer() || ty.is_null(),
    };
    match (2..=wanted.len()).contains(&types.len()) && types.iter().zip(wanted).all(fits) {
        true => Ok(wanted[..types.len()].to_vec()),
        false => wrong_types_error(name),
    }
}

/// Coerces the arguments of `regexp_instr`. After the pattern come the start position, the match number, the end option
/// (1 for the position after the match; it may be omitted), flags, and the group.
fn instr_types(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let wanted: &[DataType] = match types.get(4) {
        Some(ty) if is_text(ty) && !ty.is_null() => &[TEXT, TEXT, NUMBER, NUMBER, TEXT, NUMBER],
        _ => &[TEXT, TEXT, NUMBER, NUMBER, NUMBER, TEXT, NUMBER],
    };
    coerce_prefix(types, wanted, "regexp_instr")
}

/// Returns the groups of a match, or the whole match for a pattern without groups.
fn groups<'a>(captures: &Captures<'a>) -> impl Iterator<Item = Option<&'a str>> {
    let count = captures.groups.len();
    (usize::from(count > 1)..count).map(|group| captures.text_of(group))
}

fn is_match(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (texts, mut patterns) = (args[0].as_string_view(), PatternCache::new(args, 1));
    let test = |row: usize| -> DfResult<Option<bool>> {
        if args.iter().any(|arg| arg.is_null(row)) {
            return Ok(None);
        }
        patterns.for_row(row)?.is_match(texts.value(row)).map(Some).map_err(to_datafusion_error)
    };
    Ok(Arc::new((0..texts.len()).map(test).collect::<DfResult<BooleanArray>>()?))
}

fn substr(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (subjects, mut patterns) = (args[0].as_string_view(), PatternCache::with_flags(args, 1, 4));
    each_row(args, |row, texts| {
        let (from, number) = (start_offset(args, 2, row)?, number_at_least(1, args.get(3), row, "the match number")?);
        let group = number_at_least(0, args.get(5), row, "the group number")?;
        let found = patterns.for_row(row)?.numbered(subjects.value(row), from, number).next().transpose()?;
        texts.builder.append_option(found.and_then(|found| match group {
            0 => found.text_of(0),
            _ => groups(&found).nth(group - 1).flatten(),
        }));
        Ok(())
    })
}

fn substring(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let texts_of = args[0].as_string_view();
    let mut patterns = PatternCache::new(args, 1);
    each_row(args, |row, texts| {
        let captures = patterns.for_row(row)?.matches(texts_of.value(row), 0).next().transpose()?;
        texts.builder.append_option(captures.and_then(|captures| groups(&captures).next().flatten()));
        Ok(())
    })
}

/// Builds one list of strings per row; NULL where `fill` returns false.
fn lists(
    args: &[ArrayRef],
    mut fill: impl FnMut(usize, &mut StringViewBuilder) -> DfResult<bool>,
) -> DfResult<ListArray> {
    let item = Field::new_list_field(DataType::Utf8View, true);
    let mut lists = ListBuilder::new(StringViewBuilder::new()).with_field(item);
    for row in 0..args[0].len() {
        let is_valid = args.iter().all(|arg| arg.is_valid(row)) && fill(row, lists.values())?;
        lists.append(is_valid);
    }
    Ok(lists.finish())
}

/// Calls `of` for each row with its pattern, string and start offset in bytes. A start past the end gives 0.
fn each_number(
    args: &[ArrayRef],
    flags_at: usize,
    mut of: impl FnMut(usize, &Pattern, &str, usize) -> DfResult<usize>,
) -> DfResult<ArrayRef> {
    let (texts, mut patterns) = (args[0].as_string_view(), PatternCache::with_flags(args, 1, flags_at));
    let number = |row| -> DfResult<Option<i64>> {
        if args.iter().any(|arg| arg.is_null(row)) {
            return Ok(None);
        }
        let from = start_offset(args, 2, row)?;
        Ok(Some(of(row, patterns.for_row(row)?, texts.value(row), from)? as i64))
    };
    let numbers: Vec<Option<i64>> = (0..texts.len()).map(number).collect::<DfResult<_>>()?;
    Ok(Arc::new(Int64Array::from(numbers)))
}

/// Reads an argument whose default is also its minimum.
///
/// Errors: `ValueOutOfRange`.
pub(super) fn number_at_least(min: usize, arg: Option<&ArrayRef>, row: usize, what: &str) -> DfResult<usize> {
    let Some(value) = arg.map(|arg| arg.as_primitive::<Int64Type>().value(row)) else { return Ok(min) };
    usize::try_from(value).ok().filter(|value| *value >= min).ok_or_else(|| {
        let message = format!("{what} must be {min} or more, not {value}");
        to_datafusion_error(Error::precise(Code::ValueOutOfRange, sqlstate::INVALID_PARAMETER_VALUE, message))
    })
}

/// Reads a start position as a byte offset in the first argument, which may be past its end.
pub(super) fn start_offset(args: &[ArrayRef], at: usize, row: usize) -> DfResult<usize> {
    let (text, first) =
        (args[0].as_string_view().value(row), number_at_least(1, args.get(at), row, "the start position")?);
    Ok(text.char_indices().map(|(at, _)| at).chain([text.len()]).nth(first - 1).unwrap_or(usize::MAX))
}

fn count(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    each_number(args, 3, |_, pattern, text, from| pattern.matches(text, from).map(|found| found.map(|_| 1_usize)).sum())
}

fn regexp_instr(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let flags_at = if args.get(4).is_some_and(|arg| *arg.data_type() == TEXT) { 4 } else { 5 };
    let number = |at: usize, row: usize| args.get(at).map_or(0, |arg| arg.as_primitive::<Int64Type>().value(row));
    each_number(args, flags_at, |row, pattern, text, from| {
        let which = number_at_least(1, args.get(3), row, "the match number")?;
        let is_end = flags_at == 5 && number(4, row) != 0;
        let Some(captures) = pattern.numbered(text, from, which).next().transpose()? else { return Ok(0) };
        let Some(found) = usize::try_from(number(flags_at + 1, row)).ok().and_then(|group| captures.range_of(group))
        else {
            return Ok(0);
        };
        Ok(text[..if is_end { found.end } else { found.start }].chars().count() + 1)
    })
}

fn first_match(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (texts, mut patterns) = (args[0].as_string_view(), PatternCache::new(args, 1));
    let mut size = LimitedStringBuilder::new(0);
    Ok(Arc::new(lists(args, |row, parts| {
        let Some(captures) = patterns.for_row(row)?.matches(texts.value(row), 0).next().transpose()? else {
            return Ok(false);
        };
        groups(&captures).for_each(|group| parts.append_option(group));
        size.reserve(captures.whole().len() * captures.groups.len())?;
        Ok(true)
    })?))
}

fn split(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (texts, mut patterns) = (args[0].as_string_view(), PatternCache::new(args, 1));
    let mut size = LimitedStringBuilder::new(0);
    Ok(Arc::new(lists(args, |row, parts| {
        let text = texts.value(row);
        let (mut begin, mut count) = (0, 0);
        // An empty match at the start, at the end, or directly after another match does not split.
        for found in patterns.for_row(row)?.matches(text, 0) {
            let found = found?.whole();
            if found.is_empty() && (found.start == begin || found.start == text.len()) {
                continue;
            }
            parts.append_value(&text[begin..found.start]);
            (begin, count) = (found.end, count + 1);
        }
        parts.append_value(&text[begin..]);
        size.reserve(text.len() + count * size_of::<u128>())?;
        Ok(true)
    })?))
}

/// Returns only the first match, or all with the flag `g`.
fn all_matches(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (texts, mut patterns): (&StringViewArray, _) = (args[0].as_string_view(), PatternCache::new(args, 1));
    let mut size = LimitedStringBuilder::new(0);
    let groups_of =
        ListBuilder::new(StringViewBuilder::new()).with_field(Field::new_list_field(DataType::Utf8View, true));
    let mut rows = ListBuilder::new(groups_of).with_field(Field::new_list_field(array_of_texts(), true));
    for row in 0..texts.len() {
        let is_valid = args.iter().all(|arg| arg.is_valid(row));
        if is_valid {
            let pattern = patterns.for_row(row)?;
            let most = if pattern.is_global { usize::MAX } else { 1 };
            for captures in pattern.matches(texts.value(row), 0).take(most) {
                for group in groups(&captures?) {
                    size.reserve(group.map_or(0, str::len) + size_of::<u128>())?;
                    rows.values().values().append_option(group);
                }
                rows.values().append(true);
            }
        }
        rows.append(is_valid);
    }
    Ok(Arc::new(rows.finish()))
}
