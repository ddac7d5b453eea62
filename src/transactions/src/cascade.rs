//! The rules by which referential actions follow the keys that parents have lost.

use crate::protocol::ChangedRow;
use crud::Layout;
use crud::ordered_key::KeyFormat;
use model::numeric::column::number_of;
use model::{ColumnType, Comparand, Value};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Converts a part of a key to the type on the other side of a foreign key. Returns None if that type cannot hold it
/// unchanged: no row there is equal to it.
pub fn convert_exactly(value: &Value, ty: ColumnType) -> Option<Value> {
    if ty.has_wide_numbers() {
        return Comparand::new(value.clone(), ty).ok().map(|key| key.value);
    }
    if matches!(value, Value::Text(_)) && (ty.is_integer() || matches!(ty, ColumnType::Decimal { .. })) {
        // It is a wide number, which may be so only by its scale.
        return convert_exactly(&Value::Decimal(number_of(value).ok()?.trim_scale().to_decimal()?), ty);
    }
    let converted = value.clone().coerce(ty).ok()?;
    let is_exact = match (value, &converted) {
        (Value::Decimal(before), Value::Integer(after)) => *before == (*after).into(),
        // Compare the strings, because a conversion to VARCHAR(n) drops the spaces beyond its length.
        (Value::Text(before), Value::Text(after)) => before == after,
        (Value::Decimal(before), Value::Decimal(after)) => before == after,
        // Otherwise the catalog requires equal types, or numbers of one scale.
        _ => true,
    };
    is_exact.then_some(converted)
}

/// The changes that one command has made to a table, with the successive updates of each row merged into one.
///
/// Actions treat a command's changes as simultaneous, because keys may change places. If row 1 goes from `a` to `b` to
/// `c` and row 2 from `x` to `b`, the children of `a` must get `c`, and nobody's children must follow `b`.
pub struct NetChanges {
    format: KeyFormat,
    rows: Vec<ChangedRow>,
    /// For each primary key, the position of the change that has produced its row.
    positions: BTreeMap<Vec<u8>, usize>,
}

impl NetChanges {
    pub fn new(layout: &Layout) -> Self {
        Self { format: KeyFormat::of_primary_key(layout), rows: Vec::new(), positions: BTreeMap::new() }
    }

    pub fn push(&mut self, row: ChangedRow) {
        let [old_key, new_key] =
            [&row.old, &row.new].map(|tuple| tuple.as_ref().map(|it| self.format.encode_tuple(it)));
        if let Some(key) = new_key {
            match self.positions.entry(key) {
                Entry::Occupied(earlier) if old_key.as_ref() == Some(earlier.key()) => {
                    self.rows[*earlier.get()].new = row.new;
                    return;
                }
                entry => *entry.or_default() = self.rows.len(),
            }
        }
        self.rows.push(row);
    }

    pub fn into_rows(self) -> Vec<ChangedRow> {
        self.rows
    }
}
