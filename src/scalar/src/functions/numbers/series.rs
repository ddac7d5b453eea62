//! `generate_series` of numbers.

use crate::Numeric;
use crate::call::{Body, IntoValue, body};
use crate::errors::{check_allocation, invalid_parameter};
use crate::table::Table;
use model::{Error, Result, Value};

pub(super) fn register(table: &mut Table) {
    let integers: Body = body!(|start, stop, step: Option<i64>| of_integers(start, stop, step.unwrap_or(1))?);
    let numerics: Body = body!(|start, stop, step: Option<_>| of_numerics(start, &stop, &step.unwrap_or(1.into()))?);
    for (ty, body) in [("int4", integers), ("int8", integers), ("numeric", numerics)] {
        table.function(&format!("generate_series({ty}, {ty}) -> SETOF {ty}"), body);
        table.function(&format!("generate_series({ty}, {ty}, {ty}) -> SETOF {ty}"), body);
    }
}

fn zero_step() -> Error {
    invalid_parameter("step size cannot equal zero")
}

fn of_integers(start: i64, stop: i64, step: i64) -> Result<Vec<Value>> {
    let [start, stop, step] = [start, stop, step].map(i128::from);
    let count = (stop - start + step).checked_div(step).ok_or_else(zero_step)?;
    let count = usize::try_from(count.max(0)).unwrap_or(usize::MAX);
    check_allocation(count.saturating_mul(size_of::<Value>()))?;
    Ok((0..count).map(|position| Value::Integer((start + position as i128 * step) as i64)).collect())
}

fn of_numerics(mut next: Numeric, stop: &Numeric, step: &Numeric) -> Result<Vec<Value>> {
    if ![&next, stop, step].into_iter().all(Numeric::is_finite) {
        return Err(invalid_parameter("the bounds and the step of a series must be finite"));
    }
    if step.is_zero() {
        return Err(zero_step());
    }
    let count = stop.subtract(&next)?.add(step)?.divide_whole(step)?.clamp(0.into(), i64::MAX.into());
    let count: usize = count.to_integer(crate::Base::INT8)?;
    let mut bytes = count.saturating_mul(size_of::<Value>());
    check_allocation(bytes)?;
    let (mut items, mut meter) = (Vec::with_capacity(count), model::budget::Meter::default());
    for _ in 0..count {
        meter.add(1)?;
        let following = next.add(step)?;
        let item = std::mem::replace(&mut next, following).into_value();
        if let Value::Text(digits) = &item {
            bytes += digits.len();
            check_allocation(bytes)?;
        }
        items.push(item);
    }
    Ok(items)
}
