//! Aggregates, and the window functions that skip NULLs.

use crate::call::{Body, IntoValue, body, from_value};
use crate::errors::data_error;
use crate::functions::aggregates::{Rows, body_of};
use crate::table::{Kind, Table};
use crate::{Numeric, Type};
use model::{Result, Value, sqlstate};

/// The engine's aggregate of the same name computes each of these.
const AGGREGATES: [&str; 3] =
    ["median(float8) -> float8", "approx_median(float8) -> float8", "approx_distinct(text) -> int8"];

/// The binder adds the suffix for IGNORE NULLS.
const WINDOW_FUNCTIONS: [&str; 9] = [
    "lag_ignoring_nulls(anyelement) -> anyelement",
    "lag_ignoring_nulls(anyelement, int4) -> anyelement",
    "lag_ignoring_nulls(anycompatible, int4, anycompatible) -> anycompatible",
    "lead_ignoring_nulls(anyelement) -> anyelement",
    "lead_ignoring_nulls(anyelement, int4) -> anyelement",
    "lead_ignoring_nulls(anycompatible, int4, anycompatible) -> anycompatible",
    "first_value_ignoring_nulls(anyelement) -> anyelement",
    "last_value_ignoring_nulls(anyelement) -> anyelement",
    "nth_value_ignoring_nulls(anyelement, int4) -> anyelement",
];

pub(super) fn register(table: &mut Table) {
    AGGREGATES.iter().for_each(|signature| _ = table.declare(Kind::Aggregate, signature));
    for ty in ["bool", "uuid", "bytea", "jsonb", "varbit"] {
        for name in ["min", "max"] {
            table.declare(Kind::Aggregate, &format!("{name}({ty}) -> {ty}")).body = body_of(name);
        }
    }
    let bodies: [(&str, Body); 8] = [
        // The binder adds `_agg` to the name of a window function that is called without OVER.
        ("first_value_agg(anyelement) -> anyelement", body!(|rows: Rows| rows.column(0).next().map(|it| it.value))),
        ("last_value_agg(anyelement) -> anyelement", body!(|rows: Rows| rows.column(0).last().map(|it| it.value))),
        ("nth_value_agg(anyelement, int4) -> anyelement", body!(|rows| nth_value(&rows)?)),
        (
            "first_value_ignoring_nulls_agg(anyelement) -> anyelement",
            body!(|rows: Rows| rows.values().next().map(|it| it.value)),
        ),
        (
            "last_value_ignoring_nulls_agg(anyelement) -> anyelement",
            body!(|rows: Rows| rows.values().last().map(|it| it.value)),
        ),
        (
            "array_agg_ignoring_nulls(anynonarray) -> anyarray",
            body!(|rows: Rows| (!rows.is_empty()).then(|| rows.values().map(|it| it.value.clone()).collect::<Vec<_>>())),
        ),
        ("any_value(anyelement) -> anyelement", body!(|rows: Rows| rows.values().next().map(|it| it.value))),
        ("median(numeric) -> numeric", body!(|rows| median(&rows)?)),
    ];
    for (signature, body) in bodies {
        table.declare(Kind::Aggregate, signature).body = Some(body);
    }
    // The exact percentile needs no centroids.
    for parameters in ["float8, float8", "float8, int8, float8"] {
        let signature = format!("approx_percentile_cont({parameters}) -> float8");
        table.declare(Kind::OrderedSetAggregate, &signature).body = body_of("percentile_cont");
    }
    table.declare(Kind::OrderedSetAggregate, "approx_percentile_cont_with_weight(float8, float8[]) -> float8").body =
        Some(body!(|rows, fraction| weighted_percentile(&rows, fraction)?));
    WINDOW_FUNCTIONS.iter().for_each(|signature| _ = table.declare(Kind::Window, signature));
}

/// Each row has an array of its value and its weight. Returns the first value at which the weights reach the fraction.
fn weighted_percentile(rows: &Rows<'_>, fraction: f64) -> Result<Option<f64>> {
    if !(0.0..=1.0).contains(&fraction) {
        let message = format!("the percentile {fraction} is not from 0 to 1");
        return Err(data_error(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    let (mut total, mut sums) = (0.0, Vec::new());
    for pair in rows.values() {
        if let [Value::Double(value), Value::Double(weight)] = from_value::<&[Value]>(pair.value)?
            && *weight > 0.0
        {
            total += weight;
            sums.push((total, *value));
        }
    }
    Ok(sums.into_iter().find(|(sum, _)| *sum >= fraction * total).map(|(_, value)| value))
}

/// A negative position counts from the end.
fn nth_value(rows: &Rows<'_>) -> Result<Value> {
    let values: Vec<&Value> = rows.column(0).map(|it| it.value).collect();
    let position = rows.column(1).next().map(|it| from_value::<Option<i64>>(it.value)).transpose()?.flatten();
    let index = position.map(|at| if at < 0 { values.len() as i64 + at } else { at - 1 });
    Ok(index.and_then(|at| values.get(usize::try_from(at).ok()?)).map_or(Value::Null, |it| (*it).clone()))
}

fn median(rows: &Rows<'_>) -> Result<Value> {
    let values: Vec<_> = rows.values().map(|it| it.value).collect();
    let sorted = super::arrays::sorted(values.into_iter(), &Type::NUMERIC)?;
    let Some(high) = sorted.get(sorted.len() / 2) else { return Ok(Value::Null) };
    if sorted.len() % 2 == 1 {
        return Ok((*high).clone());
    }
    let sum = from_value::<Numeric>(sorted[sorted.len() / 2 - 1])?.add(&from_value(high)?)?;
    Ok(sum.multiply(&Numeric::new(5, 1))?.into_value())
}
