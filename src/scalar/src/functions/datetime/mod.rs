//! Dates, times, timestamps and intervals. Their templates, as in `to_char`, are in `formatting`.

mod arithmetic;
mod constructors;
mod conversions;
mod extract;
mod intervals;
mod periods;
pub(crate) mod text;
mod truncation;
mod units;
pub(super) mod values;

use crate::table::Table;

pub(super) fn register(table: &mut Table) {
    arithmetic::register(table);
    constructors::register(table);
    conversions::register(table);
    extract::register(table);
    intervals::register(table);
    periods::register(table);
    truncation::register(table);
}
