//! Adds one table of a backup to a cluster that is in use.

use super::tiers::TierMapping;
use crate::access::Object;
use crate::apply::conflict;
use crate::schema::comments::ObjectComments;
use crate::schema::{TABLES_MAX, owned_sequence};
use crate::shared::Shared;
use crate::state::State;
use crate::{SequenceState, Tier};
use model::constraints::Constraints;
use model::error::unknown_name_error;
use model::types::TypeSpelling;
use model::{Code, Error, Generated, ObjectPart, PrivilegeTarget, Result, SchemaChange, Table, TableId, TierName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A table of a backup, in the tiers of this cluster and without foreign keys: the rows of their other tables are from
/// another time. It has only the triggers whose functions this cluster has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestoredTable {
    pub definition: Table,
    /// For each identity column, the first number that its sequence had not given out.
    next_values: Vec<Option<i64>>,
    comments: Option<BTreeMap<usize, String>>,
    index_id_last: u32,
    /// The comments on its indexes, constraints and triggers, which only backups of format 11 have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    part_comments: Option<ObjectComments>,
}

impl State {
    pub(super) fn plan_table(
        &self,
        backup: &State,
        name: &str,
        new_name: &str,
        tiers: &BTreeMap<TierName, TierName>,
    ) -> Result<RestoredTable> {
        let names = || backup.schema.public_tables().map(|table| table.name.as_str());
        let saved = backup.schema.public_tables().find(|table| table.name == name);
        let saved = saved.ok_or_else(|| unknown_name_error(Code::NoSuchTable, "table in the backup", name, names()))?;
        let mut definition = TierMapping::new(backup, self, tiers)?.place(saved)?;
        let schema = backup.schema_of(new_name);
        if !self.schema.namespaces.contains(schema) {
            return Err(model::namespace::missing_error(schema).with_hint("create it first, or choose another name"));
        }
        definition.name = new_name.to_owned();
        if definition.primary_key_name.is_none() && !definition.has_hidden_key() && new_name.contains('.') {
            definition.primary_key_name = self.numbered_primary_key_name(new_name);
        }
        definition.rewrites.version_min = 0;
        (definition.location.original_id, definition.location.database) = (None, self.database());
        let global_unique = std::mem::take(&mut definition.constraints.global_unique);
        definition.constraints = Constraints { global_unique, ..Constraints::default() };
        definition.triggers.retain(|trigger| trigger.functions().all(|name| self.has_function_of(backup, name)));
        self.check_functions_of_defaults(backup, &definition)?;
        let mut part_comments = backup.schema.object_comments.get(&Object::Table(saved.id)).cloned();
        if let Some(comments) = &mut part_comments {
            comments.retain(|part, _| match part {
                ObjectPart::Trigger(name) => definition.require_trigger(name).is_ok(),
                _ => true,
            });
        }
        let owned = backup.sequences.owned_by(saved);
        for (at, column) in definition.columns.iter_mut().enumerate() {
            let Some(Generated::NextOf { name, sequence }) = column.generated.clone() else { continue };
            // A sequence that the original owns is restarted and dropped with it, so the copy needs its own.
            let is_serial = owned.contains(&(sequence.id, at));
            // Only the sequence that numbered the rows is certain to have advanced past their values.
            if is_serial || self.cluster != backup.cluster || self.sequences.named.get(&name) != Some(&sequence.id) {
                column.generated = Some(Generated::Identity { sequence, always: false });
            }
            if is_serial {
                column.spelling = Some(TypeSpelling::Serial);
            }
        }
        let next = |sequence: &model::Sequence| backup.sequences.running.get(&sequence.id)?.next;
        Ok(RestoredTable {
            next_values: definition.columns.iter().filter_map(owned_sequence).map(next).collect(),
            comments: backup.schema.comments.get(&saved.id).cloned(),
            part_comments: part_comments.filter(|comments| !comments.is_empty()),
            index_id_last: backup.schema.index_id_last.get(&saved.id).copied().unwrap_or(0),
            definition,
        })
    }

    /// Errors: `InvalidStatement` if a default calls a function that this cluster lacks.
    fn check_functions_of_defaults(&self, backup: &State, table: &Table) -> Result<()> {
        let needs = table.columns.iter().filter_map(|column| column.queried_default()?.query_needs());
        for need in needs.flatten() {
            if let PrivilegeTarget::Routine(name) = &need.on
                && !self.has_function_of(backup, name)
            {
                let message = format!("table \"{}\" needs function \"{name}\" for a default", table.name);
                return Err(Error::new(Code::InvalidStatement, message)
                    .with_hint("create it first, with the signature and the owner that it has in the backup"));
            }
        }
        Ok(())
    }

    /// Whether this cluster has a function of the backup, with its signature and its owner. The code of another user
    /// must not come to run with the privileges of those who write the table.
    fn has_function_of(&self, backup: &State, name: &str) -> bool {
        let Some((now, saved)) = self.schema.routines.get(name).zip(backup.schema.routines.get(name)) else {
            return false;
        };
        (now.sql_name(), now.kind, &now.returns) == (saved.sql_name(), saved.kind, &saved.returns)
            && now.parameters == saved.parameters
            && self.owner_of_routine(name) == backup.owner_of_routine(name)
    }

    /// Adds the table under a new id, which it returns.
    pub(super) fn add_restored_table(&mut self, restored: &RestoredTable) -> Result<TableId> {
        self.check_restored_table(&restored.definition)?;
        let id = self.schema.table_id_last.checked_add(1).ok_or_else(|| Error::internal("table ids are used up"))?;
        let mut table = Table { id, version: self.version + 1, ..restored.definition.clone() };
        self.schema.refresh_type_copies(&mut table)?;
        let identities = table.columns.iter_mut().filter_map(|column| match &mut column.generated {
            Some(Generated::Identity { sequence, .. }) => Some(sequence),
            _ => None,
        });
        for (at, sequence) in identities.enumerate() {
            let (sequences, next) = (self.sequences.make_mut(), restored.next_values.get(at).copied().flatten());
            sequence.id = sequences.allocate_id();
            sequences.running.insert(sequence.id, SequenceState::new(sequence.clone(), next));
        }
        self.name_column_sequences(&table);
        let schema = self.schema.make_mut();
        schema.table_id_last = id;
        schema.index_id_last.make_mut().insert(id, restored.index_id_last);
        schema.comments.extend(restored.comments.clone().map(|comments| (id, comments)));
        schema.object_comments.extend(restored.part_comments.clone().map(|comments| (Object::Table(id), comments)));
        schema.tables.insert(table.name.clone(), Shared::new(table));
        Ok(id)
    }

    fn check_restored_table(&self, table: &Table) -> Result<()> {
        self.check_database_is_stored()?;
        table.check_public()?;
        table.validate()?;
        crate::system::check_names(&SchemaChange::CreateTable { table: table.clone() })?;
        self.check_new_name(&table.name).map_err(|error| error.with_hint("give it another name with --as"))?;
        self.sequences.check_capacity()?;
        if self.table_count() >= TABLES_MAX {
            return Err(Error::new(Code::LimitExceeded, format!("a cluster has {TABLES_MAX} tables at most")));
        }
        let has_tier =
            |planned: &&model::TierBuckets| self.ready_tier(&planned.tier).map(Tier::buckets).as_ref() == Ok(planned);
        let has_sequence = |generated: &Generated| match generated {
            Generated::NextOf { name, sequence } => self.sequences.named.get(name) == Some(&sequence.id),
            _ => true,
        };
        let is_as_planned = table.location.present.iter().all(|tiering| tiering.tiers().iter().all(has_tier))
            && table.columns.iter().filter_map(|column| column.generated.as_ref()).all(has_sequence)
            && table.triggers.iter().all(|trigger| self.schema.check_functions_of_trigger(trigger).is_ok());
        if !self.schema.pending.is_empty() || !is_as_planned {
            return Err(conflict("the schema or the tiers are being changed".into()));
        }
        Ok(())
    }
}
