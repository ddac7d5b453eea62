//! Computes the offsets of window frames, as in `ROWS $1::integer PRECEDING`. The planner takes only literals.

use crate::rewrite::typed::cast;
use crate::rewrite::{Evaluate, text};
use model::{Code, Decimal, Error, Result, sqlstate};
use sql_syntax::parts;
use sqlparser::ast::{
    DataType, Expr, Function, Interval, SelectItem, Value, ValueWithSpan, WindowFrameBound, WindowFrameUnits,
    WindowSpec, WindowType,
};

/// Replaces the offsets of a call of a window function. `is_cached` says that parameters have no values yet.
///
/// Errors: `InvalidStatement` for an offset that reads a column; `ValueOutOfRange` for a negative one or NULL.
pub(super) fn replace_with_literals(expr: &mut Expr, evaluate: Evaluate<'_>, is_cached: bool) -> Result<()> {
    let Expr::Function(Function { over: Some(WindowType::WindowSpec(window)), .. }) = expr else { return Ok(()) };
    let WindowSpec { window_frame: Some(frame), .. } = window else { return Ok(()) };
    for bound in std::iter::once(&mut frame.start_bound).chain(&mut frame.end_bound) {
        let (WindowFrameBound::Preceding(Some(offset)) | WindowFrameBound::Following(Some(offset))) = bound else {
            continue;
        };
        if matches!(**offset, Expr::Interval(_) | Expr::Value(ValueWithSpan { value: Value::Number(..), .. })) {
            continue;
        }
        if is_cached {
            return Err(light::planner::unsupported("it calls a window function"));
        }
        let item = SelectItem::UnnamedExpr(cast((**offset).clone(), DataType::Text));
        let value = evaluate(&parts::select(vec![item], Vec::new(), None)).map_err(|error| match error.code {
            Code::NoSuchColumn | Code::NoSuchTable => {
                let message = "the offset of a window frame must not read a column";
                Error::precise(Code::InvalidStatement, sqlstate::INVALID_COLUMN_REFERENCE, message)
            }
            _ => error,
        })?;
        **offset = literal_of(value, frame.units)?;
    }
    Ok(())
}

fn literal_of(value: Option<String>, units: WindowFrameUnits) -> Result<Expr> {
    let Some(value) = value else {
        let message = "the offset of a window frame must not be NULL";
        return Err(Error::precise(Code::ValueOutOfRange, sqlstate::NULL_VALUE_NOT_ALLOWED, message));
    };
    if value.starts_with('-') {
        return Err(Error::new(Code::ValueOutOfRange, "the offset of a window frame must not be negative"));
    }
    if let Ok(number) = value.parse::<Decimal>() {
        return Ok(Expr::value(Value::Number(number.to_string(), false)));
    }
    if units != WindowFrameUnits::Range {
        return Err(Error::new(Code::WrongType, format!("the offset of a frame in {units} must be an integer")));
    }
    Ok(Expr::Interval(Interval {
        value: Box::new(text(&value)),
        leading_field: None,
        leading_precision: None,
        last_field: None,
        fractional_seconds_precision: None,
    }))
}
