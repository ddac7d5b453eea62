//! Widens the ORDER BY key of a window frame with a RANGE offset: `ORDER BY price RANGE 0.005 PRECEDING`.
//!
//! DataFusion converts the offset to the type of the key. It rounds the offset, treats one that is too large as
//! UNBOUNDED, and ignores it for a string key. So the key is cast to a type that holds both the offset and their sum.
//! An infinite timestamp is refused, because DataFusion would give the rows after it wrong frames.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::WindowFunctionParams;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, WindowFrameBound, WindowFrameUnits, cast};
use datafusion::scalar::ScalarValue;
use generics::{Plan, Tree};
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, Decimal, Error};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::infinite_times::only_finite;

/// Widens the sort keys of a window node if a frame needs it. All its windows are changed, since they share one order.
///
/// Errors: `WrongType` for an offset that cannot be added to its key.
pub fn widen_sort_key_types(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    let LogicalPlan::Window(window) = &node else { return Ok(Transformed::no(node)) };
    let mut keys: Vec<(Expr, DataType)> = Vec::new();
    node.apply_exprs(&mut |expr| {
        expr.apply(&mut |part| {
            let Expr::WindowFunction(call) = part else { return Ok(TreeNodeRecursion::Continue) };
            let Some(key) = call.params.order_by.first().map(|sort| &sort.expr) else {
                return Ok(TreeNodeRecursion::Continue);
            };
            for offset in offsets(&call.params) {
                let ty = match keys.iter().rfind(|(known, _)| known == key) {
                    Some((_, ty)) => ty.clone(),
                    None => key.get_type(window.input.schema())?,
                };
                let changes = |wider: &DataType| *wider != ty || matches!(ty, DataType::Timestamp(..));
                keys.extend(wider_type(&ty, offset)?.filter(changes).map(|wider| (key.clone(), wider)));
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    if keys.is_empty() {
        return Ok(Transformed::no(node));
    }
    let names = NamePreserver::new(&node);
    let widened = node.map_exprs(&mut |expr| {
        let name = names.save(&expr);
        let expr = expr.transform_up(&mut |part| {
            let Expr::WindowFunction(mut call) = part else { return Ok(Transformed::no(part)) };
            for sort in &mut call.params.order_by {
                if let Some((key, ty)) = keys.iter().rfind(|(key, _)| *key == sort.expr) {
                    let widened = cast(key.clone(), ty.clone());
                    sort.expr = if ty.is_temporal() { only_finite(widened) } else { widened };
                }
            }
            Ok(Transformed::yes(Expr::WindowFunction(call)))
        })?;
        Ok(expr.update_data(|expr| name.restore(expr)))
    })?;
    widened.map_data(LogicalPlan::recompute_schema)
}

/// Returns the offsets of a RANGE frame. They are strings until DataFusion coerces types.
fn offsets(call: &WindowFunctionParams) -> impl Iterator<Item = &str> {
    let frame = &call.window_frame;
    [&frame.start_bound, &frame.end_bound].into_iter().filter_map(move |bound| match bound {
        WindowFrameBound::Preceding(ScalarValue::Utf8(offset))
        | WindowFrameBound::Following(ScalarValue::Utf8(offset))
            if frame.units == WindowFrameUnits::Range =>
        {
            offset.as_deref()
        }
        _ => None,
    })
}

/// Returns the type in which a key and an offset are added; None if the key's own type is enough.
fn wider_type(key: &DataType, offset: &str) -> DfResult<Option<DataType>> {
    let number = offset.trim().parse::<Decimal>().ok();
    let refuse =
        |message: &str, hint: &str| Err(to_datafusion_error(Error::new(Code::WrongType, message).with_hint(hint)));
    Ok(match key {
        DataType::Int16 if offset.parse::<i16>().is_err() => Some(DataType::Int64),
        DataType::Int32 if offset.parse::<i32>().is_err() => Some(DataType::Int64),
        DataType::Float32 => Some(DataType::Float64),
        DataType::Decimal128(_, scale) => {
            let digits = number.and_then(|number| i8::try_from(number.scale).ok()).unwrap_or(0);
            Some(DataType::Decimal128(DECIMAL_PRECISION_MAX, digits.max(*scale)))
        }
        DataType::Date32 | DataType::Timestamp(..) if number.is_some() => {
            return refuse(
                "the offset of RANGE must be an interval when ordering by a date or a timestamp",
                "write RANGE INTERVAL '1 day' PRECEDING",
            );
        }
        DataType::Date32 => Some(DataType::Timestamp(TimeUnit::Microsecond, None)),
        DataType::Timestamp(_, zone) => Some(DataType::Timestamp(TimeUnit::Microsecond, zone.clone())),
        _ if key.is_numeric() || key.is_temporal() || key.is_null() => None,
        _ => {
            return refuse(
                "RANGE with an offset needs an ORDER BY of a number, a date or a timestamp",
                "give the frame in ROWS or GROUPS",
            );
        }
    })
}
