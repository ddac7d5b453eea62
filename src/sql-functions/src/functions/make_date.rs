//! `make_date(year, month, day)`. DataFusion's own accepts the year 0, which does not exist.

use crate::functions::{Function, nullable, range_error, wrong_types_error};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Date32Array};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use model::sqlstate::DATETIME_FIELD_OVERFLOW;
use model::temporal::{civil_from_days, days_from_civil};
use std::sync::Arc;

const NAME: &str = "make_date";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let coerce = |types: &[DataType]| match types {
        [_, _, _] if types.iter().all(|ty| ty.is_integer() || ty.is_null()) => Ok(vec![DataType::Int64; 3]),
        _ => wrong_types_error(NAME),
    };
    vec![Function::new(NAME, coerce, |_| Ok(nullable(DataType::Date32)), run).udf()]
}

fn run(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let [years, months, days] = [0, 1, 2].map(|at| args[at].as_primitive::<Int64Type>());
    let dates = (0..years.len()).map(|row| {
        if [years, months, days].iter().any(|column| column.is_null(row)) {
            return Ok(None);
        }
        let (year, month, day) = (years.value(row), months.value(row), days.value(row));
        let error = || range_error(DATETIME_FIELD_OVERFLOW, format!("there is no date {year:04}-{month:02}-{day:02}"));
        date(year, month, day).map(Some).ok_or_else(error)
    });
    Ok(Arc::new(dates.collect::<DfResult<Date32Array>>()?))
}

/// Returns the days since 1970 of a valid date. Negative years are BC.
fn date(year: i64, month: i64, day: i64) -> Option<i32> {
    let counted = if year < 0 { year + 1 } else { year };
    if !(-4_713..=9_999).contains(&counted) || year == 0 || !(1..=12).contains(&month) || !(1..=31).contains(&day) {
        return None;
    }
    let days = days_from_civil(counted, month, day);
    (civil_from_days(days) == (counted, month, day)).then(|| i32::try_from(days).ok()).flatten()
}
