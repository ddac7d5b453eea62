//! Reads and replaces parts of binary strings, and converts values to their binary format.
//!
//! SUBSTRING, POSITION and OVERLAY are planned before the types of their arguments are known. So `OverloadPlanner` gives
//! them placeholders, which `choose_overload` replaces with DataFusion's function of texts or with ours of bytes.

use crate::errors::to_datafusion_error;
use crate::functions::bytes::bytes_of;
use crate::functions::{Function, is_text, nullable, range_error, wrong_types_error};
use crate::limits::value_size::check_allocation;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, Int32Array};
use datafusion::arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as DfResult;
use datafusion::functions::{core, unicode};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult};
use datafusion::logical_expr::{Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit};
use model::{Error, sqlstate};
use std::ops::RangeInclusive;
use std::sync::Arc;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let mut functions = vec![
        Function::new("get_byte", |types| coerce(types, 1, 1..=1), integer, get_byte).udf(),
        Function::new("set_byte", |types| coerce(types, 1, 2..=2), bytes, set_byte).udf(),
        Function::new("int2send", |types| coerce(types, 0, 1..=1), bytes, send_integer::<2>).udf(),
        Function::new("int4send", |types| coerce(types, 0, 1..=1), bytes, send_integer::<4>).udf(),
        Function::new("int8send", |types| coerce(types, 0, 1..=1), bytes, send_integer::<8>).udf(),
    ];
    functions.extend(["substr", "strpos", "overlay"].into_iter().filter_map(|name| overload(name, true)));
    functions
}

fn overload(name: &str, is_binary: bool) -> Option<Arc<ScalarUDF>> {
    Some(match (name, is_binary) {
        ("substr", false) => unicode::substr(),
        ("strpos", false) => unicode::strpos(),
        ("overlay", false) => core::overlay(),
        ("substr", true) => Function::new("bytes_substring", |types| coerce(types, 1, 1..=2), bytes, substring).udf(),
        ("strpos", true) => Function::new("bytes_position", |types| coerce(types, 2, 0..=0), integer, position).udf(),
        ("overlay", true) => Function::new("bytes_overlay", |types| coerce(types, 2, 1..=2), bytes, overlay).udf(),
        _ => return None,
    })
}

/// Plans the functions that take texts or bytes.
#[derive(Debug)]
pub struct OverloadPlanner;

type Planned = DfResult<PlannerResult<Vec<Expr>>>;

impl ExprPlanner for OverloadPlanner {
    fn plan_substring(&self, args: Vec<Expr>) -> Planned {
        placeholder("substr", |args| result_of_overload("substr", args), args)
    }

    fn plan_position(&self, args: Vec<Expr>) -> Planned {
        placeholder("strpos", |args| result_of_overload("strpos", args), args)
    }

    fn plan_overlay(&self, args: Vec<Expr>) -> Planned {
        placeholder("overlay", |args| result_of_overload("overlay", args), args)
    }
}

fn placeholder(name: &'static str, returns: fn(&ReturnFieldArgs<'_>) -> DfResult<Field>, args: Vec<Expr>) -> Planned {
    let run =
        |_: &[ArrayRef], _: &ScalarFunctionArgs| Err(to_datafusion_error(Error::internal("no overload was chosen")));
    Ok(PlannerResult::Planned(Function::new(name, |types| Ok(types.to_vec()), returns, run).udf().call(args)))
}

fn result_of_overload(name: &str, args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let types = args.arg_fields.iter().map(|field| field.data_type());
    let Some(function) = overload(name, types.clone().any(DataType::is_binary)) else { return wrong_types_error(name) };
    let nulls = types.map(|ty| ScalarValue::try_new_null(ty).map(lit)).collect::<DfResult<Vec<Expr>>>()?;
    function.call(nulls).get_type(&DFSchema::empty()).map(nullable)
}

/// Returns the function that a placeholder stands for with these arguments; None for any other function.
pub fn choose_overload(function: &ScalarUDF, args: &[Expr], schema: &DFSchema) -> Option<Arc<ScalarUDF>> {
    overload(function.name(), false).filter(|_| function.inner().is::<Function>())?;
    overload(function.name(), args.iter().any(|arg| arg.get_type(schema).is_ok_and(|ty| ty.is_binary())))
}

/// Coerces a number of binary strings, which may be written as texts, and the integers that follow them.
fn coerce(types: &[DataType], strings: usize, integers: RangeInclusive<usize>) -> DfResult<Vec<DataType>> {
    let coerced = types.iter().enumerate().map(|(at, ty)| match at < strings {
        true if ty.is_binary() => Some(DataType::BinaryView),
        true => is_text(ty).then_some(DataType::Utf8View),
        false => (ty.is_integer() || ty.is_null()).then_some(DataType::Int64),
    });
    let has_count = types.len().checked_sub(strings).is_some_and(|count| integers.contains(&count));
    coerced.collect::<Option<Vec<_>>>().filter(|_| has_count).map_or_else(|| wrong_types_error("of bytes"), Ok)
}

fn bytes(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(nullable(DataType::BinaryView))
}

fn integer(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(nullable(DataType::Int32))
}

/// Calls `compute` with the strings and the integers of each row that has no NULL.
fn map_rows<A: Array + FromIterator<Option<T>> + 'static, T>(
    args: &[ArrayRef],
    compute: impl Fn(&[&[u8]], &[i64]) -> DfResult<T>,
) -> DfResult<ArrayRef> {
    let strings =
        args.iter().filter(|arg| !arg.data_type().is_integer()).map(bytes_of).collect::<DfResult<Vec<_>>>()?;
    let integers: Vec<_> = args.iter().filter_map(|arg| arg.as_primitive_opt::<Int64Type>()).collect();
    let results = (0..args[0].len()).map(|row| {
        if args.iter().any(|arg| arg.is_null(row)) {
            return Ok(None);
        }
        let strings: Vec<&[u8]> = strings.iter().map(|column| column.as_binary_view().value(row)).collect();
        compute(&strings, &integers.iter().map(|column| column.value(row)).collect::<Vec<_>>()).map(Some)
    });
    Ok(Arc::new(results.collect::<DfResult<A>>()?))
}

/// Like `map_rows`, for results that are bytes and so count as memory.
fn map_to_bytes(args: &[ArrayRef], compute: impl Fn(&[&[u8]], &[i64]) -> DfResult<Vec<u8>>) -> DfResult<ArrayRef> {
    let results = map_rows::<BinaryViewArray, _>(args, compute)?;
    check_allocation(results.as_binary_view().iter().flatten().map(<[u8]>::len).sum())?;
    Ok(results)
}

fn checked_index(value: &[u8], index: i64) -> DfResult<usize> {
    usize::try_from(index).ok().filter(|at| *at < value.len()).ok_or_else(|| {
        range_error(sqlstate::ARRAY_SUBSCRIPT_ERROR, format!("a value of {} bytes has no index {index}", value.len()))
    })
}

fn get_byte(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    map_rows::<Int32Array, i32>(
        args,
        |strings, integers| Ok(strings[0][checked_index(strings[0], integers[0])?].into()),
    )
}

fn set_byte(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    map_to_bytes(args, |strings, integers| {
        let mut changed = strings[0].to_vec();
        changed[checked_index(strings[0], integers[0])?] = integers[1] as u8;
        Ok(changed)
    })
}

fn send_integer<const BYTES: usize>(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    map_to_bytes(args, |_, integers| match integers[0] >> (8 * BYTES - 1) {
        0 | -1 => Ok(integers[0].to_be_bytes()[8 - BYTES..].to_vec()),
        _ => Err(super::out_of_range()),
    })
}

/// Returns the bytes from a position that is counted from 1, and may be outside the value.
fn part(value: &[u8], start: i64, length: Option<i64>) -> DfResult<&[u8]> {
    if length.is_some_and(i64::is_negative) {
        return Err(range_error(sqlstate::SUBSTRING_ERROR, "the length of a substring cannot be negative"));
    }
    let offset = |position: i64| position.saturating_sub(1).clamp(0, value.len() as i64) as usize;
    Ok(&value[offset(start)..length.map_or(value.len(), |length| offset(start.saturating_add(length)))])
}

fn substring(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    map_to_bytes(args, |strings, integers| part(strings[0], integers[0], integers.get(1).copied()).map(<[u8]>::to_vec))
}

fn overlay(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    map_to_bytes(args, |strings, integers| {
        let (start, length) = (integers[0], integers.get(1).copied().unwrap_or(strings[1].len() as i64));
        let head = part(strings[0], 1, Some(start.saturating_sub(1)))?;
        Ok([head, strings[1], part(strings[0], start.saturating_add(length), None)?].concat())
    })
}

fn position(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    // The standard library searches in linear time only in strings, so each byte becomes a character.
    let as_text = |bytes: &[u8]| bytes.iter().copied().map(char::from).collect::<String>();
    map_rows::<Int32Array, i32>(args, |strings, _| {
        let text = as_text(strings[0]);
        Ok(text.find(&as_text(strings[1])).map_or(0, |at| text[..at].chars().count() as i32 + 1))
    })
}
