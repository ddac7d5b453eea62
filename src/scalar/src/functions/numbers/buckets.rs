//! `width_bucket`: the number of the bucket of a histogram in which a value falls.

use super::integers::Integer;
use crate::call::{Typed, body, from_value};
use crate::errors::data_error;
use crate::numeric::Rounding;
use crate::order::{check_comparable, compare};
use crate::table::Table;
use crate::{Base, Numeric, array};
use model::{Error, Result, Value, sqlstate};

const INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION: &str = "2201G";

pub(super) fn register(table: &mut Table) {
    table.function(
        "width_bucket(float8, float8, float8, int4) -> int4",
        body!(|x, start, end, count| of_float(x, start, end, count)?),
    );
    table.function(
        "width_bucket(numeric, numeric, numeric, int4) -> int4",
        body!(|x, start, end, count| of_numeric(&x, &start, &end, count)?),
    );
    table.function(
        "width_bucket(anycompatible, anycompatiblearray) -> int4",
        body!(|x, thresholds| by_thresholds(x, thresholds)?),
    );
}

fn invalid_argument(message: &str) -> Error {
    data_error(INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION, message)
}

fn not_finite() -> Error {
    invalid_argument("the bounds must be finite, and the operand cannot be NaN")
}

/// The bucket before or after the histogram; None for a value within it.
fn outer_bucket<T: PartialOrd>(x: T, start: T, end: T, count: i32) -> Result<Option<i32>> {
    if count <= 0 {
        return Err(invalid_argument("count must be greater than zero"));
    }
    if start == end {
        return Err(invalid_argument("lower bound cannot equal upper bound"));
    }
    let (is_before, is_after) = if start < end { (x < start, x >= end) } else { (x > start, x <= end) };
    if is_after { i32::fit(Some(i64::from(count) + 1)).map(Some) } else { Ok(is_before.then_some(0)) }
}

fn of_float(x: f64, start: f64, end: f64, count: i32) -> Result<i32> {
    if x.is_nan() || !start.is_finite() || !end.is_finite() {
        return Err(not_finite());
    }
    if let Some(bucket) = outer_bucket(x, start, end, count)? {
        return Ok(bucket);
    }
    // If this overflows, PostgreSQL 15 returns a meaningless number that depends on the processor.
    let bucket = f64::from(count) * (x - start) / (end - start) + 1.0;
    i32::fit(bucket.is_finite().then_some(bucket as i64))
}

fn of_numeric(x: &Numeric, start: &Numeric, end: &Numeric, count: i32) -> Result<i32> {
    if x.is_nan() || !start.is_finite() || !end.is_finite() {
        return Err(not_finite());
    }
    if let Some(bucket) = outer_bucket(x, start, end, count)? {
        return Ok(bucket);
    }
    let position = x.subtract(start)?.multiply(&i64::from(count).into())?.divide(&end.subtract(start)?)?;
    position.round(0, Rounding::Floor)?.add(&1.into())?.to_integer(Base::INT4)
}

fn by_thresholds(x: Typed<'_>, thresholds: Typed<'_>) -> Result<usize> {
    let items: &[Value] = from_value(thresholds.value)?;
    if items.first().and_then(|first| array::subarray(first, thresholds.ty)).is_some() {
        return Err(data_error(sqlstate::ARRAY_SUBSCRIPT_ERROR, "the thresholds must have one dimension"));
    }
    if items.iter().any(Value::is_null) {
        return Err(data_error(sqlstate::NULL_VALUE_NOT_ALLOWED, "a threshold cannot be NULL"));
    }
    check_comparable(x.ty)?;
    let mut candidates = 0..items.len();
    while !candidates.is_empty() {
        let middle = candidates.start.midpoint(candidates.end);
        if compare(x.value, &items[middle], x.ty)?.is_lt() {
            candidates.end = middle;
        } else {
            candidates.start = middle + 1;
        }
    }
    Ok(candidates.start)
}
