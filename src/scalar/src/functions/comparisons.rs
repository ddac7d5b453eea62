//! Comparisons, GREATEST and LEAST, the counts of NULLs, and the functions of enums.

use crate::Type;
use crate::call::{Argument, Body, Call, IntoValue, Typed, body};
use crate::errors::{data_error, type_mismatch};
use crate::functions::spread::Spread;
use crate::order::compare;
use crate::table::{Table, Volatility};
use model::{Result, Value, sqlstate};
use std::cmp::Ordering;

/// Each type can be compared with those on its line without a cast.
const FAMILIES: [&[&str]; 3] = [&["int2", "int4", "int8"], &["float4", "float8"], &["text", "name"]];
const OTHER_TYPES: &str = "bool numeric oid bpchar \"char\" bytea uuid date time timestamp timestamptz interval jsonb inet bit varbit \
     anyenum anyarray record";

/// An order of the two arguments of a call.
pub(super) trait Order {
    fn of(call: &Call<'_>) -> Result<Ordering>;
}

struct ByType;

impl Order for ByType {
    fn of(call: &Call<'_>) -> Result<Ordering> {
        let left: Typed = Argument::take(call, &mut 0)?;
        compare(left.value, Argument::take(call, &mut 1)?, left.ty)
    }
}

/// Adds the six comparisons of two types.
pub(super) fn add_comparisons<O: Order>(table: &mut Table, left: &str, right: &str, volatility: Volatility) {
    let operators: [(&str, Body); 6] = [
        ("=", body!(|call| O::of(call)?.is_eq())),
        ("<>", body!(|call| O::of(call)?.is_ne())),
        ("<", body!(|call| O::of(call)?.is_lt())),
        ("<=", body!(|call| O::of(call)?.is_le())),
        (">", body!(|call| O::of(call)?.is_gt())),
        (">=", body!(|call| O::of(call)?.is_ge())),
    ];
    for (name, body) in operators {
        table.operator(&format!("{name}({left}, {right}) -> bool"), body).volatility = volatility;
    }
}

pub(super) fn register(table: &mut Table) {
    let pairs = FAMILIES.iter().flat_map(|family| family.iter().flat_map(|a| family.iter().map(|b| (*a, *b))));
    for (left, right) in pairs.chain(OTHER_TYPES.split(' ').map(|ty| (ty, ty))) {
        add_comparisons::<ByType>(table, left, right, Volatility::Immutable);
    }
    table.syntax("greatest(VARIADIC any) -> any", body!(|all| extreme(all, Ordering::Greater)?)).called_on_null();
    table.syntax("least(VARIADIC any) -> any", body!(|all| extreme(all, Ordering::Less)?)).called_on_null();
    table.function("num_nulls(VARIADIC any) -> int4", body!(|all| count(all, true))).called_on_null();
    table.function("num_nonnulls(VARIADIC any) -> int4", body!(|all| count(all, false))).called_on_null();
    table.syntax("variadic_num_nulls(anyarray) -> int4", body!(|all: Spread| all.0.map(|all| count(all, true))));
    table.syntax("variadic_num_nonnulls(anyarray) -> int4", body!(|all: Spread| all.0.map(|all| count(all, false))));

    let enum_functions: [(&str, Body); 4] = [
        ("enum_first(anyenum) -> anyenum", body!(|it| existing(labels(it)?.first())?)),
        ("enum_last(anyenum) -> anyenum", body!(|it| existing(labels(it)?.last())?)),
        (
            "enum_range(anyenum) -> anyarray",
            body!(|it: Typed| enum_range(Typed { value: &Value::Null, ..it }, &Value::Null)?),
        ),
        ("enum_range(anyenum, anyenum) -> anyarray", body!(|first, last| enum_range(first, last)?)),
    ];
    for (signature, body) in enum_functions {
        table.function(signature, body).stable().called_on_null();
    }
}

/// Of equal values, such as 1.0 and 1.00, the first wins.
fn extreme(arguments: Vec<Typed<'_>>, wanted: Ordering) -> Result<&Value> {
    arguments.iter().filter(|it| !it.value.is_null()).try_fold(&Value::Null, |best, next| {
        Ok(if best.is_null() || compare(next.value, best, next.ty)? == wanted { next.value } else { best })
    })
}

fn count(arguments: Vec<Typed<'_>>, are_null: bool) -> usize {
    arguments.iter().filter(|it| it.value.is_null() == are_null).count()
}

fn labels(argument: Typed<'_>) -> Result<&[String]> {
    if let Type::Enum(definition) = argument.ty { Ok(&definition.labels) } else { Err(type_mismatch()) }
}

fn existing(label: Option<&String>) -> Result<&str> {
    Ok(label.ok_or_else(|| data_error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "the enum has no labels"))?)
}

/// A bound that is NULL stands for that end of the enum.
fn enum_range(first: Typed<'_>, last: &Value) -> Result<Vec<Value>> {
    let mut all: Vec<Value> = labels(first)?.iter().map(|label| label.as_str().into_value()).collect();
    let [start, end] = [first.value, last].map(|bound| all.iter().position(|label| label == bound));
    all.truncate(end.map_or(all.len(), |end| end + 1));
    Ok(all.into_iter().skip(start.unwrap_or(0)).collect())
}
