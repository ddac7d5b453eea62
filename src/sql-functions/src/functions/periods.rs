//! `overlaps(start, end, start, end)`, as which the operator OVERLAPS is parsed.

use crate::functions::{Function, is_text, nullable, wrong_types_error};
use crate::types::arrow_type;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use model::ColumnType;
use std::sync::Arc;

/// The internal operator between the two values of a period. It gives the second, or their sum if that is an interval.
pub const END_OPERATOR: &str = "period_end";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Function::new("overlaps", coerce, |_| Ok(nullable(DataType::Boolean)), run).udf()]
}

fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let known = || types.iter().filter(|ty| !is_text(ty));
    let are_dates = known().all(|ty| matches!(ty, DataType::Date32 | DataType::Timestamp(..)));
    let is_local = known().any(|ty| matches!(ty, DataType::Timestamp(_, None)))
        && !known().any(|ty| matches!(ty, DataType::Timestamp(_, Some(_))));
    let common = match types.len() {
        4 if are_dates && is_local => ColumnType::Timestamp,
        4 if are_dates => ColumnType::TimestampTz,
        4 if known().all(|ty| matches!(ty, DataType::Time32(_) | DataType::Time64(_))) => ColumnType::Time,
        _ => return wrong_types_error("overlaps"),
    };
    Ok(vec![arrow_type(common); 4])
}

fn run(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let columns = args.iter().map(|arg| cast(arg, &DataType::Int64)).collect::<Result<Vec<_>, _>>()?;
    let columns = [0, 1, 2, 3].map(|at| columns[at].as_primitive::<Int64Type>());
    let rows = (0..args[0].len()).map(|row| columns.map(|column| column.is_valid(row).then(|| column.value(row))));
    Ok(Arc::new(rows.map(overlaps).collect::<BooleanArray>()))
}

/// A period includes its start but not its end. Its bounds may be in either order, and one of them may be unknown.
fn overlaps([a, b, c, d]: [Option<i64>; 4]) -> Option<bool> {
    let period = |a: Option<i64>, b: Option<i64>| match a.zip(b) {
        Some((a, b)) => Some((a.min(b), Some(a.max(b)))),
        None => Some((a.or(b)?, None)),
    };
    let (first, second) = (period(a, b)?, period(c, d)?);
    let ((start, end), (later_start, later_end)) = (first.min(second), first.max(second));
    if later_start < end? && start < later_start { Some(true) } else { later_end.map(|_| start == later_start) }
}
