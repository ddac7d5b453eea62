//! Rewrites `CAST(a AS TIMESTAMP(3))` as `round_time(CAST(a AS TIMESTAMP), 3)`, and likewise for the other times. The
//! planner's types have no precision.

use crate::rewrite::call;
use model::Value;
use sql_functions::functions::time_precision::NAME;
use sql_syntax::literal;
use sql_syntax::types::{time_rounding, without_time_precision};
use sqlparser::ast::{Expr, TypedString};

/// Removes the precision from a cast or a typed literal that rounds, and returns it.
pub fn take_precision(expr: &mut Expr) -> Option<u8> {
    let (Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. })) = expr else { return None };
    let digits = time_rounding(data_type)?;
    *data_type = without_time_precision(data_type);
    Some(digits)
}

pub fn round_to_precision(value: Expr, digits: u8) -> Expr {
    call(NAME, vec![value, literal::expression(&Value::Integer(digits.into()))])
}
