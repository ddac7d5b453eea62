//! The functions of `text`, `varchar`, `bpchar`, `name` and `"char"`.

mod casts;
mod editing;
mod format;
pub(super) mod output;
pub(super) mod positions;
mod splitting;
pub(super) mod unicode;

use crate::table::Table;

pub(super) fn register(table: &mut Table) {
    casts::register(table);
    editing::register(table);
    format::register(table);
    positions::register(table);
    splitting::register(table);
    unicode::register(table);
}
