//! Converts between strings and Arrow's intervals as PostgreSQL does. DataFusion's parser reads a number without a
//! unit as months.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, call, is_text, nullable, wrong_types_error};
use datafusion::arrow::array::{ArrayRef, AsArray, IntervalMonthDayNanoArray, StringViewArray};
use datafusion::arrow::datatypes::{DataType, IntervalMonthDayNano, IntervalUnit};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ScalarFunctionArgs, ScalarUDF};
use model::interval::Interval;
pub use model::interval::IntervalUnitName;
use std::sync::{Arc, LazyLock};

const NANOS_PER_MICRO: i64 = 1_000;

static READ: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| match types {
        [ty] if is_text(ty) => Ok(vec![DataType::Utf8View]),
        _ => wrong_types_error("read_interval"),
    };
    Function::new("read_interval", coerce, |_| Ok(nullable(DataType::Interval(IntervalUnit::MonthDayNano))), read_all)
        .udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![READ.clone()]
}

/// Builds an expression that parses a string as an interval.
pub fn parse_interval_expr(text: Expr) -> Expr {
    call(READ.clone(), vec![text])
}

fn read_all(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    parse_intervals(args[0].as_string_view())
}

/// Parses a column of strings as intervals.
///
/// Errors: `WrongType` for a string that is not an interval.
pub fn parse_intervals(texts: &StringViewArray) -> DfResult<ArrayRef> {
    let read = |text: &str| parse(text, IntervalUnitName::Second).map_err(to_datafusion_error);
    let intervals = texts.iter().map(|text| text.map(read).transpose());
    Ok(Arc::new(intervals.collect::<DfResult<IntervalMonthDayNanoArray>>()?))
}

/// Parses an interval. A number without a unit is in `unit`.
///
/// Errors: `WrongType`.
pub fn parse(text: &str, unit: IntervalUnitName) -> model::Result<IntervalMonthDayNano> {
    let Interval { months, days, micros } = model::interval::parse(text, unit)?;
    Ok(IntervalMonthDayNano::new(months, days, micros * NANOS_PER_MICRO))
}

/// Formats an interval as PostgreSQL prints it: `1 year 2 mons 3 days 04:05:06.5`.
pub fn interval_text(by: IntervalMonthDayNano) -> String {
    Interval { months: by.months, days: by.days, micros: by.nanoseconds / NANOS_PER_MICRO }.to_string()
}
