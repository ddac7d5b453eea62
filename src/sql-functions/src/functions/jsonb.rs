//! The functions and operators of `jsonb`, over batches. `model::jsonb` computes each value.
//!
//! A value is a string with a type mark, and marks are lost when a plan is optimised or sent to another instance. So
//! these functions read any JSON text, and `plan::semantics::marked_types` decides beforehand where they apply.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::build_list_array;
use crate::functions::json::path_type;
use crate::functions::jsonpath::{self, Form};
use crate::functions::{Function, is_text, nullable, text, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use crate::types::{column_type_from_metadata, with_type_mark};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, StringViewArray};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::planner::RawBinaryExpr;
use datafusion::logical_expr::{Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::jsonb::{Jsonb, PathChange};
use model::{Code, ColumnType, Error, Result, json, sqlstate};
use sql_syntax::array_assignment::several_subscripts_error;
use sql_syntax::jsonb::ASSIGN_PART;
use sql_syntax::jsonpath::{PATH_QUERY_ARRAY, PATH_TEXT};
use sqlparser::ast::BinaryOperator;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// The string by which a value is compared; for an array of values, an array of those.
    SortKey,
    /// `(values, is_ascending, has_nulls_first, is_for_json)`: the different values of an array, in order.
    DistinctValues,
    Greatest,
    Least,
    NullIf,
    /// `(value, 'number' or 'boolean')`: the text of a value, which must be of this kind.
    ScalarText,
    Element,
    ElementText,
    Concatenate,
    Delete,
    DeletePath,
    Contains,
    Exists,
    ExistsAny,
    ExistsAll,
    Set,
    Insert,
    StripNulls,
    Pretty,
    SetLax,
    /// `(value, new part, subscript, ...)`: the value after an assignment to these subscripts.
    AssignPart,
    /// The cast to `jsonpath`.
    PathText,
    PathExists,
    PathExistsOperator,
    PathMatch,
    PathMatchOperator,
    PathQueryArray,
    PathQueryFirst,
}

const OPERATIONS: [Operation; 28] = {
    use Operation::*;
    [
        SortKey,
        DistinctValues,
        Greatest,
        Least,
        NullIf,
        ScalarText,
        Element,
        ElementText,
        Concatenate,
        Delete,
        DeletePath,
        Contains,
        Exists,
        ExistsAny,
        ExistsAll,
        Set,
        Insert,
        StripNulls,
        Pretty,
        SetLax,
        AssignPart,
        PathText,
        PathExists,
        PathExistsOperator,
        PathMatch,
        PathMatchOperator,
        PathQueryArray,
        PathQueryFirst,
    ]
};

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    OPERATIONS.iter().map(|operation| operation.function().udf()).collect()
}

impl Operation {
    pub fn named(name: &str) -> Option<Self> {
        OPERATIONS.into_iter().find(|operation| name.starts_with("jsonb_") && operation.function().name == name)
    }

    pub fn call(self, args: Vec<Expr>) -> Expr {
        self.function().udf().call(args)
    }

    fn function(self) -> Function {
        use Kind::{Flag, Index, Key, Text, Texts};
        let new = Function::new;
        match self {
            Self::SortKey => new("jsonb_sort_key", |it| coerce(it, &[Texts]), key_field, |args, _| sort_keys(&args[0])),
            Self::DistinctValues => {
                new("jsonb_distinct_values", |it| coerce(it, &[Texts, Flag, Flag, Flag]), list, distinct_values)
            }
            Self::Greatest => new("jsonb_greatest", coerce_values, jsonb, |args, _| extreme(args, Ordering::Greater)),
            Self::Least => new("jsonb_least", coerce_values, jsonb, |args, _| extreme(args, Ordering::Less)),
            Self::NullIf => new("jsonb_nullif", |it| coerce(it, &[Text, Text]), jsonb, null_if),
            Self::ScalarText => new("jsonb_scalar_text", |it| coerce(it, &[Text, Text]), text, scalar_text),
            Self::Element => new("jsonb_element", |it| coerce(it, &[Text, Index]), jsonb, element),
            Self::ElementText => new("jsonb_element_text", |it| coerce(it, &[Text, Index]), text, element_text),
            Self::Concatenate => new("jsonb_concat", |it| coerce(it, &[Text, Text]), jsonb, concatenate),
            Self::Delete => new("jsonb_delete", |it| coerce(it, &[Text, Key]), jsonb, delete),
            Self::DeletePath => new("jsonb_delete_path", |it| coerce(it, &[Text, Texts]), jsonb, delete_path),
            Self::Contains => new("jsonb_contains", |it| coerce(it, &[Text, Text]), boolean, contains),
            Self::Exists => new("jsonb_exists", |it| coerce(it, &[Text, Text]), boolean, exists_any),
            Self::ExistsAny => new("jsonb_exists_any", |it| coerce(it, &[Text, Texts]), boolean, exists_any),
            Self::ExistsAll => new("jsonb_exists_all", |it| coerce(it, &[Text, Texts]), boolean, exists_all),
            Self::Set => new("jsonb_set", coerce_change, jsonb, set),
            Self::Insert => new("jsonb_insert", coerce_change, jsonb, insert),
            Self::StripNulls => new("jsonb_strip_nulls", |it| coerce(it, &[Text]), jsonb, strip_nulls),
            Self::Pretty => new("jsonb_pretty", |it| coerce(it, &[Text]), text, pretty),
            Self::SetLax => new("jsonb_set_lax", coerce_lax_change, jsonb, set_lax),
            Self::AssignPart => new(ASSIGN_PART, coerce_assignment, assigned_field, assign_part),
            Self::PathText => new(PATH_TEXT, |it| coerce(it, &[Text]), text, jsonpath::normalize),
            Self::PathExists => {
                new("jsonb_path_exists", coerce_path, boolean, |args, _| jsonpath::exists(args, Form::Function))
            }
            Self::PathExistsOperator => {
                new("jsonb_path_exists_opr", coerce_path, boolean, |args, _| jsonpath::exists(args, Form::Operator))
            }
            Self::PathMatch => {
                new("jsonb_path_match", coerce_path, boolean, |args, _| jsonpath::matches(args, Form::Function))
            }
            Self::PathMatchOperator => {
                new("jsonb_path_match_opr", coerce_path, boolean, |args, _| jsonpath::matches(args, Form::Operator))
            }
            Self::PathQueryArray => new(PATH_QUERY_ARRAY, coerce_path, jsonb, jsonpath::query_array),
            Self::PathQueryFirst => new("jsonb_path_query_first", coerce_path, jsonb, jsonpath::query_first),
        }
    }
}

pub fn is_jsonb_field(field: &Field) -> bool {
    // Check the Arrow type too, because a CAST of `jsonb` to another type keeps the type mark.
    field.data_type().is_string() && column_type_from_metadata(field) == Some(ColumnType::Jsonb)
}

pub fn is_jsonb(expr: &Expr, schema: &DFSchema) -> bool {
    expr.to_field(schema).is_ok_and(|(_, field)| is_jsonb_field(&field))
}

/// Plans the operators that only `jsonb` has among the string types. Whether an operand is `jsonb` is checked later.
pub fn plan_operator(expr: &RawBinaryExpr, left: &DataType, right: &DataType) -> Option<Expr> {
    use BinaryOperator as O;
    let are_texts = is_text(left) && is_text(right) && (left.is_string() || right.is_string());
    let is_constant = matches!(expr.left, Expr::Literal(..) | Expr::Placeholder(_));
    let operation = match expr.op {
        O::ArrowAt if are_texts => return Some(Operation::Contains.call(vec![expr.right.clone(), expr.left.clone()])),
        O::AtArrow if are_texts => Operation::Contains,
        O::Minus if left.is_string() && !is_constant && Kind::Key.coerce(right).is_some() => Operation::Delete,
        O::HashMinus => Operation::DeletePath,
        O::Question => Operation::Exists,
        O::QuestionPipe => Operation::ExistsAny,
        O::QuestionAnd => Operation::ExistsAll,
        O::AtQuestion => Operation::PathExistsOperator,
        O::AtAt => Operation::PathMatchOperator,
        _ => return None,
    };
    Some(operation.call(vec![expr.left.clone(), expr.right.clone()]))
}

/// The kind of argument that a parameter accepts.
#[derive(Clone, Copy)]
enum Kind {
    Text,
    /// A string, or an array of strings.
    Texts,
    Index,
    /// A string, an array of strings, or an integer index.
    Key,
    Flag,
}

impl Kind {
    fn coerce(self, given: &DataType) -> Option<DataType> {
        match (self, given) {
            (Self::Text | Self::Texts | Self::Key, _) if is_text(given) => Some(DataType::Utf8View),
            (Self::Texts | Self::Key, DataType::List(item)) if is_text(item.data_type()) => Some(path_type()),
            (Self::Index | Self::Key, _) if given.is_integer() => Some(DataType::Int64),
            (Self::Flag, _) if is_text(given) || *given == DataType::Boolean => Some(DataType::Boolean),
            _ => None,
        }
    }
}

fn coerce(given: &[DataType], kinds: &[Kind]) -> DfResult<Vec<DataType>> {
    let types: Option<Vec<DataType>> = given.iter().zip(kinds).map(|(ty, kind)| kind.coerce(ty)).collect();
    types.filter(|_| given.len() == kinds.len()).map_or_else(|| wrong_types_error("jsonb"), Ok)
}

fn coerce_values(given: &[DataType]) -> DfResult<Vec<DataType>> {
    coerce(given, &vec![Kind::Text; given.len().max(1)])
}

fn coerce_change(given: &[DataType]) -> DfResult<Vec<DataType>> {
    coerce(given, &[Kind::Text, Kind::Texts, Kind::Text, Kind::Flag][..given.len().clamp(3, 4)])
}

fn coerce_lax_change(given: &[DataType]) -> DfResult<Vec<DataType>> {
    coerce(given, &[Kind::Text, Kind::Texts, Kind::Text, Kind::Flag, Kind::Text][..given.len().clamp(3, 5)])
}

fn coerce_assignment(given: &[DataType]) -> DfResult<Vec<DataType>> {
    // `assigned_field` reports an array.
    if given.first().is_some_and(DataType::is_nested) {
        return Ok(given.to_vec());
    }
    let kind = |(at, ty): (usize, &DataType)| if at > 1 && ty.is_integer() { Kind::Index } else { Kind::Text };
    let kinds: Vec<Kind> = given.iter().enumerate().map(kind).collect();
    if kinds.len() > 2 { coerce(given, &kinds) } else { wrong_types_error(ASSIGN_PART) }
}

fn coerce_path(given: &[DataType]) -> DfResult<Vec<DataType>> {
    coerce(given, &[Kind::Text, Kind::Text, Kind::Text, Kind::Flag][..given.len().clamp(2, 4)])
}

fn jsonb(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(with_type_mark(nullable(DataType::Utf8View), ColumnType::Jsonb))
}

fn assigned_field(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let is_array = args.arg_fields.first().is_some_and(|whole| whole.data_type().is_nested());
    if is_array { Err(to_datafusion_error(several_subscripts_error())) } else { jsonb(args) }
}

fn boolean(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(nullable(DataType::Boolean))
}

fn list(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(nullable(path_type()))
}

fn key_field(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    if args.arg_fields.iter().any(|field| field.data_type().is_nested()) { list(args) } else { text(args) }
}

/// The arguments of one row.
#[derive(Clone, Copy)]
struct Row<'a> {
    args: &'a [ArrayRef],
    at: usize,
}

impl<'a> Row<'a> {
    fn text(self, arg: usize) -> &'a str {
        self.args[arg].as_string_view().value(self.at)
    }

    fn value(self, arg: usize) -> Result<Jsonb<'a>> {
        Ok(Jsonb::parse(self.text(arg))?)
    }

    /// Returns the elements of an array, or a string as the only element.
    fn texts(self, arg: usize) -> Vec<Option<&'a str>> {
        let Some(list) = self.args[arg].as_list_opt::<i32>() else { return vec![Some(self.text(arg))] };
        let (values, offsets) = (list.values().as_string_view(), list.value_offsets());
        let positions = offsets[self.at] as usize..offsets[self.at + 1] as usize;
        positions.map(|at| values.is_valid(at).then(|| values.value(at))).collect()
    }

    fn index(self, arg: usize) -> Option<i64> {
        self.args[arg].as_primitive_opt::<Int64Type>().map(|indexes| indexes.value(self.at))
    }

    /// Returns None if the argument is left out.
    fn flag(self, arg: usize) -> Option<bool> {
        self.args.get(arg).map(|flags| flags.as_boolean().value(self.at))
    }
}

/// Returns each row; None for one with a NULL argument.
fn rows(args: &[ArrayRef]) -> impl Iterator<Item = Option<Row<'_>>> {
    (0..args[0].len()).map(move |at| args.iter().all(|arg| arg.is_valid(at)).then_some(Row { args, at }))
}

fn strings<'a>(args: &'a [ArrayRef], compute: impl Fn(Row<'a>) -> Result<Option<String>>) -> DfResult<ArrayRef> {
    collect_strings(args[0].len(), rows(args).map(|row| row.map_or(Ok(None), &compute)))
}

fn collect_strings(row_count: usize, computed: impl Iterator<Item = Result<Option<String>>>) -> DfResult<ArrayRef> {
    let mut results = LimitedStringBuilder::new(row_count);
    for result in computed {
        let result = result.map_err(to_datafusion_error)?;
        results.reserve(result.as_ref().map_or(0, String::len))?;
        results.builder.append_option(result);
    }
    Ok(results.finish())
}

/// Applies a change to the `jsonb` value in the first argument of each row.
fn changed<'a>(args: &'a [ArrayRef], change: impl Fn(&mut Jsonb<'a>, Row<'a>) -> Result<()>) -> DfResult<ArrayRef> {
    strings(args, |row| {
        let mut value = row.value(0)?;
        change(&mut value, row)?;
        Ok(Some(value.to_text()?))
    })
}

fn booleans<'a>(args: &'a [ArrayRef], test: impl Fn(Row<'a>) -> Result<bool>) -> DfResult<ArrayRef> {
    let results: Result<BooleanArray> = rows(args).map(|row| row.map(&test).transpose()).collect();
    Ok(Arc::new(results.map_err(to_datafusion_error)?))
}

fn sort_keys(values: &ArrayRef) -> DfResult<ArrayRef> {
    match values.as_list_opt::<i32>() {
        Some(list) => {
            Ok(Arc::new(build_list_array(sort_keys(list.values())?, list.offsets().clone(), list.nulls().cloned())?))
        }
        None => strings(std::slice::from_ref(values), |row| Ok(Some(row.value(0)?.sort_key()))),
    }
}

fn distinct_values(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (mut elements, mut lengths) = (LimitedStringBuilder::new(args[0].len()), Vec::new());
    for row in rows(args) {
        let values = row.map(distinct_values_of).transpose().map_err(to_datafusion_error)?.unwrap_or_default();
        lengths.push(values.len());
        values.into_iter().for_each(|value| elements.builder.append_option(value));
    }
    Ok(Arc::new(build_list_array(elements.finish(), OffsetBuffer::from_lengths(lengths), args[0].nulls().cloned())?))
}

fn distinct_values_of(row: Row<'_>) -> Result<Vec<Option<&str>>> {
    let (given, mut by_key) = (row.texts(0), BTreeMap::new());
    for value in given.iter().flatten() {
        by_key.insert(Jsonb::parse(value)?.sort_key(), Some(*value));
    }
    let mut values: Vec<Option<&str>> = by_key.into_values().collect();
    if row.flag(1) == Some(false) {
        values.reverse();
    }
    if given.contains(&None) {
        let at = if row.flag(2) == Some(true) { 0 } else { values.len() };
        values.insert(at, (row.flag(3) == Some(true)).then_some("null"));
    }
    Ok(values)
}

/// Implements `greatest` and `least`, which skip NULLs.
fn extreme(args: &[ArrayRef], wanted: Ordering) -> DfResult<ArrayRef> {
    let results = (0..args[0].len()).map(|at| extreme_of(Row { args, at }, wanted));
    Ok(Arc::new(results.collect::<Result<StringViewArray>>().map_err(to_datafusion_error)?))
}

fn extreme_of(row: Row<'_>, wanted: Ordering) -> Result<Option<String>> {
    let mut best: Option<(String, Jsonb<'_>)> = None;
    for arg in (0..row.args.len()).filter(|arg| row.args[*arg].is_valid(row.at)) {
        let value = row.value(arg)?;
        let key = value.sort_key();
        if best.as_ref().is_none_or(|(best_key, _)| key.cmp(best_key) == wanted) {
            best = Some((key, value));
        }
    }
    Ok(best.map(|(_, value)| value.to_text()).transpose()?)
}

fn null_if(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let results = (0..args[0].len()).map(|at| unless_equal(Row { args, at }));
    Ok(Arc::new(results.collect::<Result<StringViewArray>>().map_err(to_datafusion_error)?))
}

fn unless_equal(row: Row<'_>) -> Result<Option<String>> {
    if row.args[0].is_null(row.at) {
        return Ok(None);
    }
    let value = row.value(0)?;
    let is_equal = row.args[1].is_valid(row.at) && row.value(1)?.sort_key() == value.sort_key();
    Ok(if is_equal { None } else { Some(value.to_text()?) })
}

fn scalar_text(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    strings(args, |row| {
        let (value, wanted) = (row.value(0)?, row.text(1));
        if value.type_name() != wanted {
            let message = format!("a jsonb {} cannot be cast to a {wanted}", value.type_name());
            let error = Error::precise(Code::WrongType, sqlstate::INVALID_PARAMETER_VALUE, message);
            return Err(error.with_hint("read it as text with ->>, and cast that"));
        }
        Ok(Some(value.to_text()?))
    })
}

/// Implements `->` with an integer. As in PostgreSQL, a scalar is its own only element.
fn element_of(row: Row<'_>) -> Option<&str> {
    let (whole, index) = (row.text(0), row.index(1)?);
    let is_scalar = !whole.trim_ascii_start().starts_with(['[', '{']);
    if is_scalar { matches!(index, 0 | -1).then_some(whole) } else { json::item(whole, index) }
}

fn element(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    strings(args, |row| Ok(element_of(row).map(str::to_owned)))
}

fn element_text(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    strings(args, |row| Ok(element_of(row).and_then(json::unquote)))
}

fn concatenate(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    strings(args, |row| Ok(Some(model::jsonb::concatenate(row.text(0), row.text(1))?)))
}

fn delete(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    changed(args, |value, row| match row.index(1) {
        Some(index) => Ok(value.delete_element(index)?),
        None => Ok(value.delete_keys(&keys_of(row))?),
    })
}

fn delete_path(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    changed(args, |value, row| Ok(value.change_path(&row.texts(1), PathChange::Delete)?))
}

fn set(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    changed(args, |value, row| Ok(value.change_path(&row.texts(1), setting(row, row.value(2)?))?))
}

fn setting<'a>(row: Row<'a>, new: Jsonb<'a>) -> PathChange<'a> {
    if row.flag(3).unwrap_or(true) { PathChange::Set(new) } else { PathChange::Replace(new) }
}

fn set_lax(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let results = (0..args[0].len()).map(|at| set_lax_of(Row { args, at }));
    collect_strings(args[0].len(), results)
}

/// The fifth argument says what a new value that is NULL means.
fn set_lax_of(row: Row<'_>) -> Result<Option<String>> {
    let is_null = |arg: usize| row.args.get(arg).is_some_and(|values| values.is_null(row.at));
    if [0, 1, 3].into_iter().any(is_null) {
        return Ok(None);
    }
    let mut value = row.value(0)?;
    let treatment = (!is_null(4)).then(|| if row.args.len() > 4 { row.text(4) } else { "use_json_null" });
    let change = match treatment {
        Some(_) if !is_null(2) => setting(row, row.value(2)?),
        Some("use_json_null") => setting(row, Jsonb::Null),
        Some("delete_key") => PathChange::Delete,
        Some("return_target") => return Ok(Some(value.to_text()?)),
        Some("raise_exception") => {
            let message = "the new value of jsonb_set_lax is NULL";
            return Err(Error::precise(Code::WrongType, sqlstate::NULL_VALUE_NOT_ALLOWED, message));
        }
        _ => {
            let message = "null_value_treatment must be use_json_null, delete_key, return_target or raise_exception";
            return Err(Error::precise(Code::WrongType, sqlstate::INVALID_PARAMETER_VALUE, message));
        }
    };
    value.change_path(&row.texts(1), change)?;
    Ok(Some(value.to_text()?))
}

fn assign_part(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    collect_strings(args[0].len(), (0..args[0].len()).map(|at| assign_part_of(Row { args, at }).map(Some)))
}

fn assign_part_of(row: Row<'_>) -> Result<String> {
    let is_valid = |arg: usize| row.args[arg].is_valid(row.at);
    let subscript = |arg: usize| row.index(arg).map_or_else(|| row.text(arg).to_owned(), |index| index.to_string());
    let subscripts: Vec<Option<String>> =
        (2..row.args.len()).map(|arg| is_valid(arg).then(|| subscript(arg))).collect();
    let mut whole = if is_valid(0) { row.value(0)? } else { Jsonb::empty_for_subscript(row.index(2).is_some()) };
    whole.assign(&subscripts, if is_valid(1) { row.value(1)? } else { Jsonb::Null })?;
    Ok(whole.to_text()?)
}

fn insert(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    changed(args, |value, row| {
        let change = PathChange::Insert { value: row.value(2)?, is_after: row.flag(3).unwrap_or(false) };
        Ok(value.change_path(&row.texts(1), change)?)
    })
}

fn strip_nulls(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    changed(args, |value, _| {
        value.strip_nulls();
        Ok(())
    })
}

fn pretty(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    strings(args, |row| Ok(Some(row.value(0)?.to_indented_text()?)))
}

fn contains(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    booleans(args, |row| Ok(row.value(0)?.contains(&row.value(1)?)?))
}

/// The strings of the second argument, without NULLs.
fn keys_of(row: Row<'_>) -> BTreeSet<&str> {
    row.texts(1).into_iter().flatten().collect()
}

fn exists_any(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    booleans(args, |row| {
        let value = row.value(0)?;
        Ok(!keys_of(row).is_disjoint(&value.outermost_strings()))
    })
}

fn exists_all(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    booleans(args, |row| {
        let value = row.value(0)?;
        Ok(keys_of(row).is_subset(&value.outermost_strings()))
    })
}
