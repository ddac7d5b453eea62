//! The casts, operators and mathematical functions of integers, floats and NUMERIC.

mod buckets;
mod c_library;
mod casts;
mod floats;
mod integers;
mod numerics;
mod series;
mod trigonometry;

use crate::table::{Kind, Table};

pub(super) fn register(table: &mut Table) {
    buckets::register(table);
    casts::register(table);
    floats::register(table);
    integers::register(table);
    numerics::register(table);
    series::register(table);
    trigonometry::register(table);
    table.declare(Kind::Function, "gen_random_uuid() -> uuid").volatile();
    table.declare(Kind::Function, "random() -> float8").volatile();
    table.declare(Kind::Function, "setseed(float8) -> void").volatile();
}
