//! The constraints whose existing rows have to be checked after a schema change has been committed.
//!
//! A foreign key or a global unique index relates rows of different replicasets, so no master can check it alone. One
//! change adds it as not valid and requests its validation; the requester runs a query; a second change marks it valid.

use crate::schema::{Alteration, SchemaChange};
use serde::{Deserialize, Serialize};

/// A constraint to validate, with the names that it and its table have after the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validation {
    pub table: String,
    pub constraint: String,
    /// Whether the same change adds the constraint, which is then dropped again if a row violates it.
    pub is_new: bool,
    /// Whether the same change converts one of its columns. It is then never dropped. Since format 18.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_converted: bool,
}

impl SchemaChange {
    /// Returns the validations that the change requests, without those of constraints that it drops afterwards.
    pub fn requested_validations(&self) -> Vec<Validation> {
        // Each constraint that the change has named so far, and whether its validation was requested.
        let mut named: Vec<(Validation, bool)> = Vec::new();
        for part in self.parts() {
            let table = part.object_name();
            let is = |known: &Validation, name: &str| known.table == table && known.constraint == name;
            let entry = |name: &str, is_new| Validation {
                table: table.into(),
                constraint: name.into(),
                is_new,
                is_converted: false,
            };
            match part {
                SchemaChange::DropTable { .. } => named.retain(|(known, _)| known.table != table),
                SchemaChange::DropIndex { index, .. } => named.retain(|(known, _)| !is(known, index)),
                SchemaChange::AlterTable { alteration, .. } => match alteration {
                    Alteration::AddForeignKey { key, .. } => named.push((entry(&key.name, true), false)),
                    Alteration::AddGlobalUnique { index } => named.push((entry(index, true), false)),
                    Alteration::RequestValidation { name } => match named.iter_mut().find(|(known, _)| is(known, name))
                    {
                        Some((_, is_requested)) => *is_requested = true,
                        None => named.push((entry(name, false), true)),
                    },
                    Alteration::MarkNotValid { name } => {
                        named.retain(|(known, _)| !is(known, name));
                        named.push((Validation { is_converted: true, ..entry(name, false) }, false));
                    }
                    Alteration::DropForeignKey { name } => named.retain(|(known, _)| !is(known, name)),
                    Alteration::RenameTable { to } => {
                        let renamed = named.iter_mut().filter(|(known, _)| known.table == table);
                        renamed.for_each(|(known, _)| known.table.clone_from(to));
                    }
                    Alteration::RenameIndex { from, to } | Alteration::RenameConstraint { from, to } => {
                        let renamed = named.iter_mut().filter(|(known, _)| is(known, from));
                        renamed.for_each(|(known, _)| known.constraint.clone_from(to));
                    }
                    _ => {}
                },
                _ => {}
            }
        }
        named.into_iter().filter_map(|(known, is_requested)| is_requested.then_some(known)).collect()
    }
}
