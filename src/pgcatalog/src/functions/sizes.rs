//! The sizes of tables and indexes. They are estimates: the estimated number of rows, times a width that follows from
//! the types of the columns.

use super::{Call, found};
use crate::objects::{Class, ClassKind};
use crate::snapshot::Catalog;
use model::{Code, ColumnType, Error, Result, Table, Value};
use postgres::types::Type;

/// The width that PostgreSQL's planner assumes for a string without statistics.
const STRING_BYTES: u64 = 32;
/// The header of a tuple.
const TUPLE_BYTES: u64 = 16;
/// An entry of an index in memory is a pointer and a hint, whatever the key.
const INDEX_ENTRY_BYTES: u64 = 20;

fn width(ty: ColumnType) -> u64 {
    match ty {
        ColumnType::Char { length } => length.into(),
        ColumnType::Varchar { length } => STRING_BYTES.min(length.into()),
        ColumnType::Numeric { .. } => 8,
        ColumnType::Decimal { precision, .. } => u64::from(precision) / 2 + 1,
        ty => u64::try_from(Type::of_column(ty).0.length()).unwrap_or(STRING_BYTES),
    }
}

fn tuple_bytes(table: &Table) -> u64 {
    TUPLE_BYTES + table.visible_positions().map(|at| width(table.columns[at].ty)).sum::<u64>()
}

/// The size of one row's entries in all indexes.
fn index_entry_bytes(table: &Table) -> u64 {
    INDEX_ENTRY_BYTES * (table.built_indexes().count() as u64 + 1)
}

impl Catalog {
    pub(crate) fn estimated_bytes(&self, class: &Class) -> u64 {
        match &class.kind {
            ClassKind::Table(table) => self.estimated_rows(table).saturating_mul(tuple_bytes(table)),
            ClassKind::Index(key) if !key.columns.is_empty() => {
                self.estimated_rows(&key.table).saturating_mul(INDEX_ENTRY_BYTES)
            }
            _ => 0,
        }
    }

    /// The estimated size of a table's indexes, including those that `pg_class` does not show.
    fn estimated_index_bytes(&self, class: &Class) -> u64 {
        let ClassKind::Table(table) = &class.kind else { return 0 };
        self.estimated_rows(table).saturating_mul(index_entry_bytes(table))
    }

    fn estimated_total_bytes(&self, class: &Class) -> u64 {
        self.estimated_bytes(class).saturating_add(self.estimated_index_bytes(class))
    }
}

/// A second argument names a fork. All but the main one are empty.
pub fn relation_size(call: &Call<'_>) -> Result<Value> {
    let is_main = match if call.arguments.len() > 1 { call.text(1)? } else { "main" } {
        "main" => true,
        "fsm" | "vm" | "init" => false,
        _ => return Err(Error::new(Code::Argument, "invalid fork name").with_hint("write main, fsm, vm or init")),
    };
    found(call.class(0)?.map(|class| if is_main { call.catalog.estimated_bytes(class) } else { 0 }))
}

pub fn indexes_size(call: &Call<'_>) -> Result<Value> {
    found(call.class(0)?.map(|class| call.catalog.estimated_index_bytes(class)))
}

pub fn total_relation_size(call: &Call<'_>) -> Result<Value> {
    found(call.class(0)?.map(|class| call.catalog.estimated_total_bytes(class)))
}

pub fn database_size(call: &Call<'_>) -> Result<Value> {
    let size = |table| call.catalog.estimated_rows(table).saturating_mul(tuple_bytes(table) + index_entry_bytes(table));
    let tables = call.database(0)?.map(|id| call.catalog.state.schema_in(id).public_tables());
    found(tables.map(|tables| tables.map(size).fold(0, u64::saturating_add)))
}

pub fn size_pretty(call: &Call<'_>) -> Result<Value> {
    found(with_unit(call.integer(0)?))
}

/// Formats a size in the smallest unit in which the rounded number is below 10,240.
fn with_unit(bytes: i64) -> String {
    const NUMBER_END: u64 = 10 * 1024;
    let (mut number, mut unit) = (bytes.unsigned_abs(), "bytes");
    for (larger, shift) in ["kB", "MB", "GB", "TB", "PB"].into_iter().zip((10..).step_by(10)) {
        if number >= NUMBER_END {
            (number, unit) = ((bytes.unsigned_abs() >> (shift - 1)).div_ceil(2), larger);
        }
    }
    format!("{}{number} {unit}", if bytes < 0 { "-" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_as_in_postgresql() {
        for (bytes, text) in [
            (0, "0 bytes"),
            (10_239, "10239 bytes"),
            (10_240, "10 kB"),
            (-10_752, "-11 kB"),
            (10_485_247, "10239 kB"),
            (10_485_248, "10 MB"),
            (i64::MAX, "8192 PB"),
        ] {
            assert_eq!(with_unit(bytes), text);
        }
    }
}
