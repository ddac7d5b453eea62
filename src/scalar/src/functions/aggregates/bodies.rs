//! Aggregates as functions of all `Rows` of a group. The direct arguments of an ordered-set aggregate follow the rows.

use super::rows::{Rows, key_of};
use crate::call::{Body, Call, IntoValue, Typed, body, from_value};
use crate::errors::{check_allocation, data_error, type_mismatch};
use crate::{Base, Expr, Numeric, Operation, Type, array, builtins, order};
use model::{Result, Value, sqlstate};
use std::borrow::Cow;
use std::cmp::Ordering;

pub fn body_of(name: &str) -> Option<Body> {
    Some(match name {
        "min" => body!(|rows| extreme(rows, Ordering::Less)?),
        "max" => body!(|rows| extreme(rows, Ordering::Greater)?),
        "sum" => body!(|rows| reduce(&rows, "+")?),
        "avg" => body!(|rows| average(rows)?),
        "bit_and" => body!(|rows| reduce(&rows, "&")?),
        "bit_or" => body!(|rows| reduce(&rows, "|")?),
        "bit_xor" => body!(|rows| reduce(&rows, "#")?),
        "var_pop" => body!(|rows| Moments::of(rows)?.variance(0)?),
        "var_samp" | "variance" => body!(|rows| Moments::of(rows)?.variance(1)?),
        "stddev_pop" => body!(|rows| Moments::of(rows)?.deviation(0)?),
        "stddev_samp" | "stddev" => body!(|rows| Moments::of(rows)?.deviation(1)?),
        "array_agg" => body!(|rows| array_agg(rows)?),
        "string_agg" => body!(|rows| string_agg(rows)?),
        "json_agg" => body!(|rows| json_agg(rows)?),
        "jsonb_agg" => body!(|rows: Rows| build(&rows, "jsonb_build_array(any)", rows.column(0))?),
        "json_object_agg" => body!(|rows| json_object_agg(rows)?),
        "jsonb_object_agg" => body!(|rows| build(&rows, "jsonb_build_object(any)", members(&rows))?),
        "mode" => body!(|rows| mode(rows)?),
        "percentile_cont" => body!(|rows, fractions| percentiles(rows, fractions, interpolated)?),
        "percentile_disc" => body!(|rows, fractions| percentiles(rows, fractions, discrete)?),
        _ => return None,
    })
}

/// Calls another entry, whose result has the type of the aggregate's.
fn invoke<'a>(call: &Call<'_>, id: &str, arguments: impl IntoIterator<Item = Typed<'a>>) -> Result<Value> {
    let entry = builtins().by_id(id).ok_or_else(type_mismatch)?;
    let operand = |it: Typed<'a>| (Cow::Borrowed(it.value), Expr::new(Operation::Subject, [], it.ty.clone()));
    let (values, operands): (Vec<_>, Vec<_>) = arguments.into_iter().map(operand).unzip();
    let node = Expr::new(Operation::Call(entry), operands, call.result_type().clone());
    entry.body.ok_or_else(type_mismatch)?(&Call { values: &values, node: &node, style: call.style })
}

/// Applies an operator whose left operand has the type `ty`. The right one has it too, unless it is a float.
fn operate(call: &Call<'_>, name: &str, ty: &Type, operands: [&Value; 2]) -> Result<Value> {
    let ty = ty.without_modifier();
    let is_factor = ty.base() == Base::INTERVAL && matches!(operands[1], Value::Double(_));
    let id = if is_factor { format!("{name}(interval,float8)") } else { format!("{name}({ty:#},{ty:#})") };
    invoke(call, &id, operands.map(|value| Typed { value, ty: &ty }))
}

fn build<'a>(rows: &Rows<'_>, id: &str, arguments: impl Iterator<Item = Typed<'a>>) -> Result<Value> {
    if rows.is_empty() { Ok(Value::Null) } else { invoke(rows.call, id, arguments) }
}

/// Of equal values the last wins, as in PostgreSQL.
fn extreme(rows: Rows<'_>, wanted: Ordering) -> Result<&Value> {
    rows.values().try_fold(&Value::Null, |best, next| {
        Ok(if !best.is_null() && order::compare(best, next.value, next.ty)? == wanted { best } else { next.value })
    })
}

fn reduce(rows: &Rows<'_>, operator: &str) -> Result<Value> {
    rows.values().try_fold(Value::Null, |result, next| match result {
        Value::Null => Ok(next.value.clone()),
        _ => operate(rows.call, operator, next.ty, [&result, next.value]),
    })
}

fn average(rows: Rows<'_>) -> Result<Value> {
    let (sum, ty) = (reduce(&rows, "+")?, rows.call.result_type());
    match rows.values().count() as i64 {
        0 => Ok(Value::Null),
        count if *ty == Type::NUMERIC => mean(&sum, count),
        count => operate(rows.call, "/", ty, [&sum, &Value::Double(count as f64)]),
    }
}

pub fn mean(sum: &Value, count: i64) -> Result<Value> {
    if let Value::Decimal(sum) = sum
        && let Some(mean) = crate::numeric::narrow::divide(*sum, count.into())
    {
        return Ok(Value::Decimal(mean));
    }
    Ok(from_value::<Numeric>(sum)?.divide(&count.into())?.into_value())
}

/// All that the variance of exact numbers depends on.
pub struct Moments {
    pub count: i64,
    pub sum: Numeric,
    pub squares: Numeric,
}

impl Moments {
    fn of(rows: Rows<'_>) -> Result<Self> {
        let (mut count, mut sum, mut squares) = (0, Numeric::from(0), Numeric::from(0));
        for item in rows.values() {
            let number: Numeric = from_value(item.value)?;
            (count, sum, squares) = (count + 1, sum.add(&number)?, squares.add(&number.multiply(&number)?)?);
        }
        Ok(Self { count, sum, squares })
    }

    /// A sample has one degree of freedom less than a population.
    pub fn variance(&self, lost_degrees: i64) -> Result<Option<Numeric>> {
        let Self { count, sum, squares } = self;
        if *count <= lost_degrees {
            return Ok(None);
        }
        let spread = squares.multiply(&(*count).into())?.subtract(&sum.multiply(sum)?)?;
        let pairs = Numeric::from(*count).multiply(&(count - lost_degrees).into())?;
        Ok(Some(if spread.is_zero() { 0.into() } else { spread.divide(&pairs)? }))
    }

    pub fn deviation(&self, lost_degrees: i64) -> Result<Option<Numeric>> {
        self.variance(lost_degrees)?.map(|it| it.sqrt_at_own_scale()).transpose()
    }
}

fn array_agg(rows: Rows<'_>) -> Result<Value> {
    for array in rows.column(0).filter(|it| it.ty.element().is_some()) {
        match from_value::<Option<&[Value]>>(array.value)? {
            None => return Err(data_error(sqlstate::NULL_VALUE_NOT_ALLOWED, "cannot accumulate null arrays")),
            Some([]) => return Err(data_error(sqlstate::ARRAY_SUBSCRIPT_ERROR, "cannot accumulate empty arrays")),
            Some(_) => {}
        }
    }
    build(&rows, "array(any)", rows.column(0))
}

/// Each row but the first gives the separator before its value.
fn string_agg(rows: Rows<'_>) -> Result<Value> {
    let pairs = rows.column(1).zip(rows.column(0)).filter(|(_, item)| !item.value.is_null());
    let mut parts = pairs.flat_map(|(separator, item)| [separator.value, item.value]).skip(1);
    let mut result = parts.next().into_value();
    for part in parts {
        match (&mut result, part) {
            (Value::Text(text), Value::Text(more)) => {
                check_allocation(text.len() + more.len()).map(|()| *text += more)?
            }
            (Value::Bytes(bytes), Value::Bytes(more)) => {
                check_allocation(bytes.len() + more.len()).map(|()| bytes.extend(more))?
            }
            _ => {}
        }
    }
    Ok(result)
}

/// An array or a record begins a new line.
fn json_agg(rows: Rows<'_>) -> Result<Option<String>> {
    let mut text = String::from("[");
    for (position, item) in rows.column(0).enumerate() {
        text += match item.value {
            _ if position == 0 => "",
            Value::Array(_) => ", \n ",
            _ => ", ",
        };
        match item.value {
            Value::Null => text += "null",
            _ => text += from_value(&invoke(rows.call, "to_json(anyelement)", [item])?)?,
        }
        check_allocation(text.len())?;
    }
    Ok((!rows.is_empty()).then(|| text + "]"))
}

fn members<'a>(rows: &Rows<'a>) -> impl Iterator<Item = Typed<'a>> {
    rows.column(0).zip(rows.column(1)).flat_map(<[Typed<'a>; 2]>::from)
}

/// It has spaces inside the braces.
fn json_object_agg(rows: Rows<'_>) -> Result<Option<String>> {
    let object = build(&rows, "json_build_object(any)", members(&rows))?;
    let members = from_value::<Option<&str>>(&object)?.and_then(|text| text.strip_prefix('{')?.strip_suffix('}'));
    Ok(members.map(|members| format!("{{ {members} }}")))
}

/// Of equally frequent values the first wins.
fn mode(rows: Rows<'_>) -> Result<Option<&Value>> {
    let keyed = rows.values().map(|item| Ok((key_of(item)?, item.value))).collect::<Result<Vec<_>>>()?;
    Ok(keyed.chunk_by(|a, b| a.0 == b.0).rev().max_by_key(|run| run.len()).map(|run| run[0].1))
}

/// Picks from sorted values, of which there is at least one.
type Percentile = fn(&Call<'_>, &[Typed<'_>], f64) -> Result<Value>;

fn percentiles(rows: Rows<'_>, fractions: Typed<'_>, pick: Percentile) -> Result<Value> {
    let values: Vec<_> = rows.values().collect();
    let one = |fraction: &Value| match from_value::<Option<f64>>(fraction)? {
        Some(fraction) if !(0.0..=1.0).contains(&fraction) => Err(data_error(
            sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
            format!("the percentile {fraction} is not from 0 to 1"),
        )),
        Some(fraction) if !values.is_empty() => pick(rows.call, &values, fraction),
        _ => Ok(Value::Null),
    };
    match fractions.value {
        Value::Array(_) if values.is_empty() => Ok(Value::Null),
        Value::Array(items) => array::map(items, fractions.ty, &one),
        fraction => one(fraction),
    }
}

fn discrete(_: &Call<'_>, values: &[Typed<'_>], fraction: f64) -> Result<Value> {
    Ok(values[((fraction * values.len() as f64).ceil() as usize).saturating_sub(1)].value.clone())
}

fn interpolated(call: &Call<'_>, values: &[Typed<'_>], fraction: f64) -> Result<Value> {
    let position = fraction * (values.len() - 1) as f64;
    let (low, high) = (values[position.floor() as usize], values[position.ceil() as usize]);
    match (low.value, high.value) {
        _ if position.fract() == 0.0 => Ok(low.value.clone()),
        (Value::Double(low), Value::Double(high)) => Ok(Value::Double(low + position.fract() * (high - low))),
        _ => {
            let distance = operate(call, "-", low.ty, [high.value, low.value])?;
            let part = operate(call, "*", low.ty, [&distance, &Value::Double(position.fract())])?;
            operate(call, "+", low.ty, [low.value, &part])
        }
    }
}
