//! The casts, operators and functions of bit strings.
//!
//! Every bit string has the mark of BIT VARYING, so values of different lengths can meet in one column or comparison. A
//! length matters only in the CAST that names it, and in an assignment.

use super::jsonb::is_untyped;
use super::mark_of;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{Cast, ScalarFunction};
use datafusion::logical_expr::{Expr, ExprSchemable, cast, lit};
use model::bits::VARBIT;
use model::{Code, ColumnType, Error, sqlstate};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::arrays::dimensions_and_element_type;
use sql_functions::functions::convert::convert_to;
use sql_functions::functions::{bits, byte_length};
use sql_functions::types::parse_type;
use sql_syntax::call::CAST_TO_MARKED;

/// The functions that return a bit string if their first argument is one.
const KEEPING_TYPE: [&str; 4] = ["overlay", "set_bit", "substr", "substring"];

fn is_bit_string(value: &Expr, schema: &DFSchema) -> bool {
    mark_of(value, schema) == Some(VARBIT)
}

/// Whether `||` returns a bit string.
pub(super) fn are_bit_strings(left: &Expr, right: &Expr, schema: &DFSchema) -> bool {
    let may_be = |value: &Expr| {
        is_bit_string(value, schema) || is_untyped(value) && value.get_type(schema).is_ok_and(|ty| ty.is_string())
    };
    is_bit_string(left, schema) && may_be(right) || is_bit_string(right, schema) && may_be(left)
}

/// Rewrites the CAST of a bit string to INTEGER or BIGINT; None for any other type.
pub(super) fn cast_to_integer(written: &Cast) -> Option<Expr> {
    let value = written.expr.as_ref().clone();
    match written.field.data_type() {
        DataType::Int32 => Some(cast(bits::cast_to_integer(value, ColumnType::Integer), DataType::Int32)),
        DataType::Int64 => Some(bits::cast_to_integer(value, ColumnType::BigInt)),
        _ => None,
    }
}

/// Returns the replacement of a call; None if it stays.
pub(super) fn rewrite_call(call: &mut ScalarFunction, schema: &DFSchema) -> DfResult<Option<Expr>> {
    let Some(first) = call.args.first() else { return Ok(None) };
    let name = call.name();
    Ok(match name {
        CAST_TO_MARKED => match call.args.get(1).and_then(|ty| parse_type(ty.as_literal()?.try_as_str()??)) {
            Some(to) if to.scalar().is_bit_string() => cast_from_number(first, to, schema)?,
            _ => None,
        },
        "bit_length" if is_bit_string(first, schema) => Some(byte_length(first.clone())),
        "octet_length" if is_bit_string(first, schema) => Some((byte_length(first.clone()) + lit(7_i32)) / lit(8_i32)),
        _ if bits::OPERATORS.contains(&name) || KEEPING_TYPE.contains(&name) && is_bit_string(first, schema) => {
            Some(convert_to(call.func.call(call.args.clone()), VARBIT))
        }
        _ => None,
    })
}

/// Rewrites a CAST to a bit string type if its operand is a number.
///
/// Errors: `WrongType` unless it is an integer and the type is BIT.
fn cast_from_number(value: &Expr, to: ColumnType, schema: &DFSchema) -> DfResult<Option<Expr>> {
    let from = value.get_type(schema)?;
    match to {
        _ if !dimensions_and_element_type(&from).1.is_numeric() => Ok(None),
        ColumnType::Bit { length, is_varying: false } if from.is_integer() => {
            Ok(Some(convert_to(bits::cast_from_integer(value.clone(), length.unwrap_or(1)), VARBIT)))
        }
        _ => {
            let error =
                Error::precise(Code::WrongType, sqlstate::CANNOT_COERCE, format!("a number cannot be cast to {to}"));
            Err(to_datafusion_error(error.with_hint("cast an integer to BIT(n)")))
        }
    }
}
