//! Functions of the time between two points: OVERLAPS and `generate_series`.

use super::arithmetic::Point;
use super::values::{Time, Timestamp, TimestampTz};
use crate::call::{Body, body, from_value};
use crate::errors::{check_allocation, invalid_parameter};
use crate::table::Table;
use model::interval::Interval;
use model::{Result, Value};
use std::cmp::Ordering;
use zones::TimeZone;

pub(super) fn register(table: &mut Table) {
    add_overlaps::<Time>(table);
    add_overlaps::<Timestamp>(table);
    add_overlaps::<TimestampTz>(table);
    add_series::<Timestamp>(table);
    add_series::<TimestampTz>(table);
}

fn add_overlaps<P: Point<Sum = P>>(table: &mut Table) {
    let ty = P::NAME;
    let body: Body = body!(|a, a_end, b, b_end, zone| overlaps::<P>(period(a, a_end, zone)?, period(b, b_end, zone)?));
    table.function(&format!("overlaps({ty}, {ty}, {ty}, {ty}) -> bool"), body).called_on_null();
    for (first, second) in [(ty, "interval"), ("interval", ty), ("interval", "interval")] {
        let entry = table.function(&format!("overlaps({ty}, {first}, {ty}, {second}) -> bool"), body);
        entry.called_on_null().volatility = P::VOLATILITY;
    }
}

fn add_series<P: Point<Sum = P>>(table: &mut Table) {
    let signature = format!("generate_series({0}, {0}, interval) -> SETOF {0}", P::NAME);
    let body: Body = body!(|start: P, stop, step, zone| series(start, stop, step, zone)?);
    table.function(&signature, body).volatility = P::VOLATILITY;
}

struct Period<P> {
    start: P,
    end: Option<P>,
}

/// Orders two bounds, of which the second may be given as an interval. None if both are NULL.
fn period<P: Point<Sum = P>>(first: Option<P>, second: &Value, zone: TimeZone) -> Result<Option<Period<P>>> {
    let second = match second {
        Value::Text(_) => first.map(|first| first.plus(from_value(second)?, zone)).transpose()?,
        _ => from_value(second)?,
    };
    Ok(match (first, second) {
        (Some(first), Some(second)) => Some(Period { start: first.min(second), end: Some(first.max(second)) }),
        _ => first.or(second).map(|start| Period { start, end: None }),
    })
}

/// A period has its start even if it is empty, and does not have its end.
fn overlaps<P: Point>(first: Option<Period<P>>, second: Option<Period<P>>) -> Option<bool> {
    let (first, second) = (first?, second?);
    let (earlier, later) = match first.start.cmp(&second.start) {
        Ordering::Equal => return first.end.and(second.end).map(|_| true),
        Ordering::Less => (first, second),
        Ordering::Greater => (second, first),
    };
    // An unknown bound of the later period could lie before its known one.
    if later.start < earlier.end? { Some(true) } else { later.end.map(|_| false) }
}

/// A step such as `1 month -29 days` may never reach the stop. The limit on the result's size ends that series.
fn series<P: Point<Sum = P>>(start: P, stop: P, step: Interval, zone: TimeZone) -> Result<Vec<Value>> {
    let direction = step.length_us().cmp(&0);
    if direction.is_eq() {
        return Err(invalid_parameter("step size cannot equal zero"));
    }
    let (mut rows, mut next) = (Vec::new(), start);
    while next.cmp(&stop) != direction {
        if rows.len() == rows.capacity() {
            check_allocation(2 * rows.len() * size_of::<Value>())?;
        }
        rows.push(next.into_value());
        next = next.plus(step, zone)?;
    }
    Ok(rows)
}
