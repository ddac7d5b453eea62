//! Keeps infinite dates and timestamps from the functions that would take them for very late and very early ones.
//!
//! Only the binder's functions compute with them. The engine's own plans can store, compare and return them.

use crate::errors::to_datafusion_error;
use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::datatypes::{Date32Type, TimestampMicrosecondType};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, lit};
use model::temporal::{is_infinite, widen_date};
use model::{Code, Error, sqlstate};

fn has_infinity(values: &dyn Array) -> bool {
    let in_dates =
        || Some(values.as_primitive_opt::<Date32Type>()?.iter().flatten().any(|it| is_infinite(widen_date(it))));
    let in_timestamps =
        || Some(values.as_primitive_opt::<TimestampMicrosecondType>()?.iter().flatten().any(is_infinite));
    let in_lists = || Some(has_infinity(values.as_list_opt::<i32>()?.values()));
    let in_rows = || Some(values.as_struct_opt()?.columns().iter().any(|field| has_infinity(field)));
    in_dates().or_else(in_timestamps).or_else(in_lists).or_else(in_rows).unwrap_or(false)
}

/// Builds an expression that returns a timestamp unchanged, and fails if it is infinite.
///
/// It calls a function that instances of earlier builds have too.
pub fn only_finite(timestamp: Expr) -> Expr {
    super::date_trunc::function().call(vec![lit("microsecond"), timestamp])
}

/// Errors: `ValueOutOfRange`.
pub(super) fn check_arguments(arguments: &[ArrayRef]) -> DfResult<()> {
    if !arguments.iter().any(|values| has_infinity(values)) {
        return Ok(());
    }
    let message = "an infinite date or timestamp can only be stored, compared and returned here";
    let error = Error::precise(Code::ValueOutOfRange, sqlstate::DATETIME_FIELD_OVERFLOW, message);
    Err(to_datafusion_error(error.with_hint("leave it out with WHERE, or compute with it on the PostgreSQL port")))
}
