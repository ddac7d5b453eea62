//! The casts among the types of numbers, and those of integers from and to booleans and OIDs.

use super::floats::to_real;
use super::integers::Integer;
use crate::call::{Call, IntoValue, body, from_value};
use crate::errors::out_of_range;
use crate::numeric::narrow;
use crate::table::CastContext::{Assignment, Explicit, Implicit};
use crate::table::Table;
use crate::{Base, Modifier, Numeric};
use model::{Result, Value};

pub(super) fn register(table: &mut Table) {
    add_integer_casts::<i16>(table, &["int4", "int8"]);
    add_integer_casts::<i32>(table, &["int8"]);
    add_integer_casts::<i64>(table, &[]);

    table.cast(Implicit, "float4", "float8", body!(|it: f64| it));
    table.cast(Assignment, "float8", "float4", body!(|it| to_real(it)?));
    table.cast(Assignment, "float4", "numeric", body!(|it| Numeric::from_float(it, f32::DIGITS)?));
    table.cast(Assignment, "float8", "numeric", body!(|it| Numeric::from_float(it, f64::DIGITS)?));
    table.cast(Implicit, "numeric", "float4", body!(|it: Numeric| it.to_f32()?));
    table.cast(Implicit, "numeric", "float8", body!(|it: Numeric| it.to_f64()?));
    table.modifier("numeric", body!(|it, call: &Call| apply_modifier(it, call.result_type().modifier())?));

    table.cast(Explicit, "bool", "int4", body!(|it: bool| i32::from(it)));
    table.cast(Explicit, "int4", "bool", body!(|it: i32| it != 0));

    // An OID and an `integer` are two readings of the same 32 bits.
    for ty in ["int2", "int4"] {
        table.cast(Implicit, ty, "oid", body!(|it: i32| i64::from(it.cast_unsigned())));
    }
    table.cast(Assignment, "oid", "int4", body!(|it: i64| it as i32));
    table.cast(Implicit, "int8", "oid", body!(|it| bigint_to_oid(it)?));
    table.cast(Assignment, "oid", "int8", body!(|it: i64| it));
}

fn add_integer_casts<T: Integer>(table: &mut Table, wider_types: &[&str]) {
    for wider in wider_types {
        table.cast(Implicit, T::NAME, wider, body!(|it: i64| it));
        table.cast(Assignment, wider, T::NAME, body!(|it| T::fit(Some(it))?));
    }
    table.cast(Implicit, T::NAME, "float4", body!(|it: i64| it as f32));
    table.cast(Implicit, T::NAME, "float8", body!(|it: i64| it as f64));
    table.cast(Implicit, T::NAME, "numeric", body!(|it: i64| Value::Decimal(it.into())));
    for float in ["float4", "float8"] {
        table.cast(Assignment, float, T::NAME, body!(|it| T::fit(nearest_integer(it))?));
    }
    table.cast(Assignment, "numeric", T::NAME, body!(|it: Numeric| it.to_integer::<T>(T::TYPE)?));
}

fn nearest_integer(float: f64) -> Option<i64> {
    // Unlike the maximum, the minimum is exact as a float.
    let min = i64::MIN as f64;
    (min..-min).contains(&float).then(|| float.round_ties_even() as i64)
}

fn bigint_to_oid(integer: i64) -> Result<i64> {
    u32::try_from(integer).map(i64::from).map_err(|_| out_of_range(&Base::OID.into()))
}

fn apply_modifier(value: &Value, modifier: Modifier) -> Result<Value> {
    let Modifier::Decimal { precision, scale } = modifier else { return Ok(value.clone()) };
    if let Value::Decimal(decimal) = value
        && let Some(rounded) = narrow::fit(*decimal, precision, scale)
    {
        return Ok(Value::Decimal(rounded));
    }
    Ok(from_value::<Numeric>(value)?.fit(precision, scale)?.into_value())
}
