//! The signatures of aggregates and window functions. Executors have their own code for the frequent ones, which keeps
//! no rows. `bodies` computes the others.

mod bodies;
mod rows;

pub(super) use bodies::body_of;
pub(super) use rows::Rows;

use crate::call::body;
use crate::table::{Kind, Table};
use bodies::Moments;

const EXACT_NUMBERS: &str = "int2 int4 int8 numeric";
const MOMENTS: &str = "avg stddev stddev_pop stddev_samp variance var_pop var_samp";
const REGRESSIONS: &str =
    "corr covar_pop covar_samp regr_avgx regr_avgy regr_intercept regr_r2 regr_slope regr_sxx regr_sxy regr_syy";
const ORDERED_TYPES: &str = "int2 int4 int8 float4 float8 numeric oid text bpchar date time timestamp timestamptz interval inet anyarray anyenum";

/// Names, the types that `T` stands for, and the rest of the signature.
const FAMILIES: [(&str, &str, &str); 10] = [
    ("min max", ORDERED_TYPES, "(T) -> T"),
    ("sum", "int2 int4", "(T) -> int8"),
    ("sum", "int8", "(T) -> numeric"),
    ("sum", "float4 float8 numeric interval", "(T) -> T"),
    (MOMENTS, EXACT_NUMBERS, "(T) -> numeric"),
    (MOMENTS, "float4 float8", "(T) -> float8"),
    (REGRESSIONS, "float8", "(T, T) -> T"),
    ("bit_and bit_or bit_xor", "int2 int4 int8 bit", "(T) -> T"),
    ("bool_and bool_or every", "bool", "(T) -> T"),
    ("string_agg", "text bytea", "(T, T) -> T"),
];

const AGGREGATES: [&str; 11] = [
    "count() -> int8",
    "count(any) -> int8",
    "avg(interval) -> interval",
    "regr_count(float8, float8) -> int8",
    "array_agg(anynonarray) -> anyarray",
    "array_agg(anyarray) -> anyarray",
    "json_agg(anyelement) -> json",
    "jsonb_agg(anyelement) -> jsonb",
    "json_object_agg(any, any) -> json",
    "jsonb_object_agg(any, any) -> jsonb",
    "grouping(VARIADIC any) -> int4",
];

const ORDERED_SET_AGGREGATES: [&str; 7] = [
    "mode(anyelement) -> anyelement",
    "percentile_cont(float8, float8) -> float8",
    "percentile_cont(float8, interval) -> interval",
    "percentile_cont(float8[], float8) -> float8[]",
    "percentile_cont(float8[], interval) -> interval[]",
    "percentile_disc(float8, anyelement) -> anyelement",
    "percentile_disc(float8[], anyelement) -> anyarray",
];

const WINDOW_FUNCTIONS: [&str; 15] = [
    "row_number() -> int8",
    "rank() -> int8",
    "dense_rank() -> int8",
    "percent_rank() -> float8",
    "cume_dist() -> float8",
    "ntile(int4) -> int4",
    "lag(anyelement) -> anyelement",
    "lag(anyelement, int4) -> anyelement",
    "lag(anycompatible, int4, anycompatible) -> anycompatible",
    "lead(anyelement) -> anyelement",
    "lead(anyelement, int4) -> anyelement",
    "lead(anycompatible, int4, anycompatible) -> anycompatible",
    "first_value(anyelement) -> anyelement",
    "last_value(anyelement) -> anyelement",
    "nth_value(anyelement, int4) -> anyelement",
];

pub(super) fn register(table: &mut Table) {
    rows::register(table);
    table.syntax("mean(numeric, int8) -> numeric", body!(|sum, count| bodies::mean(sum, count)?));
    table.syntax(
        "variance_of_sums(int8, numeric, numeric, int8) -> numeric",
        body!(|count, sum, squares, lost_degrees| Moments { count, sum, squares }.variance(lost_degrees)?),
    );
    table.syntax(
        "deviation_of_sums(int8, numeric, numeric, int8) -> numeric",
        body!(|count, sum, squares, lost_degrees| Moments { count, sum, squares }.deviation(lost_degrees)?),
    );
    let mut declare = |kind, signature: &str| {
        let entry = table.declare(kind, signature);
        entry.body = bodies::body_of(&entry.signature.name);
    };
    for (names, types, rest) in FAMILIES {
        for name in names.split(' ') {
            types.split(' ').for_each(|ty| declare(Kind::Aggregate, &format!("{name}{}", rest.replace('T', ty))));
        }
    }
    AGGREGATES.iter().for_each(|signature| declare(Kind::Aggregate, signature));
    ORDERED_SET_AGGREGATES.iter().for_each(|signature| declare(Kind::OrderedSetAggregate, signature));
    WINDOW_FUNCTIONS.iter().for_each(|signature| declare(Kind::Window, signature));
}
