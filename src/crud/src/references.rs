//! Decides which changes of a table with constraints between rows a master can check alone.
//!
//! Many changes affect no constraint. And if a foreign key references a primary key whose bucket is on the same master,
//! one lookup checks it. That always holds if the foreign key maps the child's sharding key to the parent's. Anything
//! else is left to the coordinator of a transaction.

use crate::compare::field_of;
use crate::layout::Layout;
use crate::ordered_key::KeyFormat;
use model::{BucketId, Deferral, ForeignKey, Table, TableId, msgpack};

/// A parent that must exist for a change to be valid.
#[derive(Debug, PartialEq, Eq)]
pub struct RequiredParent<'t> {
    pub foreign_key: &'t ForeignKey,
    /// The key in the parent's primary index.
    pub key: Vec<u8>,
}

/// Whether a child has its parent's primary key in stored form, and may be checked at once without yielding.
fn is_found_by_lookup(child: &Table, key: &ForeignKey, parent: &Table) -> bool {
    let is_key_part = |(own, its): (&usize, &usize)| {
        parent.primary_key.contains(its) && child.columns[*own].ty == parent.columns[*its].ty
    };
    key.deferral == Deferral::NotDeferrable
        && child.id != parent.id
        && [child, parent].iter().all(|it| it.engine == model::Engine::Memtx && !it.is_global() && !it.is_relocating())
        && key.columns.len() == parent.primary_key.len()
        && key.columns.iter().zip(&key.parent_columns).all(is_key_part)
}

/// Whether each row of a child table is in the bucket of its parent, and has the parent's primary key in stored form.
pub fn is_within_bucket(child: &Table, key: &ForeignKey, parent: &Table) -> bool {
    let (Some(child_key), Some(parent_key)) = (child.sharding_key(), parent.sharding_key()) else { return false };
    let pairs = || key.columns.iter().zip(&key.parent_columns);
    is_found_by_lookup(child, key, parent)
        && child.tiers() == parent.tiers()
        && child.tiers().len() == 1
        && child_key.len() == parent_key.len()
        && child_key.iter().zip(parent_key).all(|pair| pairs().any(|other| other == pair))
}

/// Returns the parents that a change of a sharded table needs; None if the master cannot check it alone. `bucket_here`
/// returns the bucket of a table's row with the given values of its sharding key, if that is on this master.
pub fn required_parents<'t>(
    layout: &'t Layout,
    old: Option<&[u8]>,
    new: Option<&[u8]>,
    table_of: impl Fn(TableId) -> Option<&'t Table>,
    bucket_here: impl Fn(TableId, &[&[u8]]) -> Option<BucketId>,
) -> Option<Vec<RequiredParent<'t>>> {
    let (table, constraints) = (&layout.table, &layout.table.constraints);
    let has_changed = |columns: &[usize]| {
        let value = |tuple| columns.iter().map(move |at| layout.column(tuple, *at));
        old.zip(new).is_none_or(|(old, new)| !value(old).eq(value(new)))
    };
    let loses_key = old.is_some() && (new.is_none() || table.unique_indexes().any(|index| has_changed(&index.columns)));
    let mut global_unique = table.indexes.iter().filter(|index| table.global_unique(index).is_some());
    if loses_key && !constraints.referenced_by.is_empty() || global_unique.any(|index| has_changed(&index.columns)) {
        return None;
    }
    let Some(new) = new else { return Some(Vec::new()) };
    let mut parents = Vec::new();
    for foreign_key in
        constraints.foreign_keys.iter().filter(|key| constraints.enforces(key) && has_changed(&key.columns))
    {
        let is_whole = foreign_key.columns.iter().all(|at| field_of(new, at + table.first_column_field()).is_some());
        if is_whole && KeyFormat::of_columns(layout, &foreign_key.columns).has_null(new) {
            if foreign_key.is_match_full {
                return None;
            }
            continue;
        }
        let parent = table_of(foreign_key.parent).filter(|parent| is_found_by_lookup(table, foreign_key, parent))?;
        let value_of = |column: &usize| {
            let at = foreign_key.parent_columns.iter().position(|other| other == column)?;
            layout.column(new, foreign_key.columns[at]).filter(|value| *value != [0xc0])
        };
        let mut key = Vec::new();
        msgpack::write_array_len(&mut key, 1 + parent.primary_key.len());
        if is_within_bucket(table, foreign_key, parent) {
            key.extend_from_slice(field_of(new, 0)?);
        } else {
            let sharding: Vec<&[u8]> = parent.sharding_key()?.iter().map(value_of).collect::<Option<_>>()?;
            msgpack::write_uint(&mut key, bucket_here(parent.id, &sharding)?.into());
        }
        for column in &parent.primary_key {
            key.extend_from_slice(value_of(column)?);
        }
        parents.push(RequiredParent { foreign_key, key });
    }
    Some(parents)
}

/// The error for a row of a child table whose parent does not exist.
pub fn missing_parent_error(child: &Table, key: &ForeignKey, parent: &str) -> model::Error {
    let columns: Vec<&str> = key.columns.iter().map(|at| child.columns[*at].name.as_str()).collect();
    let (child, name, columns) = (&child.name, &key.name, columns.join(", "));
    let fault = format!("its ({columns}) is not present in table \"{parent}\"");
    let message = format!("insert or update on table \"{child}\" violates foreign key \"{name}\": {fault}");
    model::Error::new(model::Code::ForeignKeyViolation, message).with_table(child).with_constraint(name)
}

/// The hint of a `DuplicateKey` whose other row is not in the transaction's snapshot. ON CONFLICT cannot find that row.
pub const NEWER_DUPLICATE_HINT: &str = "a row with the same unique key was written after the transaction's snapshot";
