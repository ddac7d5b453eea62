//! The tables, views and routines of a database, and the pending schema changes.
//!
//! A change is prepared, then committed or aborted. Every master builds new tables and indexes while the change is
//! pending, and drops them after an abort. Tables, indexes and rows are destroyed only after the commit, so that an
//! abort loses nothing.

pub(crate) mod alter;
mod alter_sequence;
pub(crate) mod batch;
pub(crate) mod comments;
mod constraint_names;
pub mod extensions;
pub(crate) mod foreign_keys;
mod history;
mod namespaces;
mod old_rules;
pub mod owned_sequences;
mod pending;
pub(crate) mod routines;
pub mod sequences;
pub mod tables;
mod temporary;
mod triggers;
pub mod types;
pub(crate) mod views;
pub(crate) mod work;

pub use pending::{PendingChange, PendingChanges};

use crate::access::Object;
use crate::apply::{Change, Changes, conflict};
use crate::op::FORMAT_WITH_POSTGRES;
use crate::schema::comments::ObjectComments;
use crate::schema::extensions::Extensions;
use crate::settings::Setting;
use crate::shared::Shared;
use crate::state::State;
use model::database::DatabaseChange;
use model::error::unknown_name_error;
use model::namespace::Namespaces;
use model::{
    Alteration, Code, ColumnRewrites, Distribution, Error, Generated, Index, Result, RoleId, Routine, RoutineId,
    SchemaChange, SequenceId, Table, TableId, TableState, View,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Counts schema changes; never reused.
pub type SchemaChangeId = u64;

/// The first table id. Lower ids belong to Tarantool's system spaces and ours.
pub const TABLE_ID_FIRST: TableId = 1024;
pub const TABLES_MAX: usize = 10_000;
/// Tarantool's limit of 128 indexes, without the primary one.
pub const INDEX_ID_MAX: u32 = 127;
const TIMEOUT_MS_MAX: u64 = 3_600_000;
/// The timeout of a change that its statement aborts. It runs for as long as all masters work on it. Since format 18.
pub const UNTIL_CANCELLED: u64 = u64::MAX;

/// All tables, views and routines, by name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Schema {
    /// The catalog version that last changed a table.
    pub version: u64,
    pub tables: tables::Tables,
    #[serde(default)]
    pub views: BTreeMap<String, Shared<View>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub routines: BTreeMap<String, Shared<Routine>>,
    /// Comments by table: key 0 for the table itself, and the 1-based position for a column.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub comments: BTreeMap<TableId, BTreeMap<usize, String>>,
    /// All other comments, except those on extensions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub object_comments: BTreeMap<Object, ObjectComments>,
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    pub extensions: Extensions,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub types: BTreeMap<String, Shared<types::OwnedType>>,
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    pub namespaces: Namespaces,
    pub pending: PendingChanges,
    /// The last finished changes: the reason of the abort, or None if committed.
    pub finished: BTreeMap<SchemaChangeId, Option<String>>,
    /// The ids of recent schema changes, by the Raft log index of their `SchemaPrepare` entry.
    #[serde(default)]
    pub prepared: BTreeMap<u64, SchemaChangeId>,
    /// The change that last truncated each table. A master truncates the table if its own record is older.
    pub truncated: BTreeMap<TableId, SchemaChangeId>,
    id_last: SchemaChangeId,
    /// The last change that was overtaken, and the last one that has overtaken any. Since format 18.
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    overtaken: (SchemaChangeId, SchemaChangeId),
    /// The changes that were last seen pending beside others, most recent first. Since format 19.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    concurrent: Vec<SchemaChangeId>,
    pub(crate) table_id_last: TableId,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) routine_id_last: RoutineId,
    /// The last index id given out in each table.
    pub(crate) index_id_last: Shared<BTreeMap<TableId, u32>>,
}

fn is_zero(id: &RoutineId) -> bool {
    *id == 0
}

impl Default for Schema {
    fn default() -> Self {
        Self {
            version: 0,
            tables: tables::Tables::default(),
            views: BTreeMap::new(),
            routines: BTreeMap::new(),
            comments: BTreeMap::new(),
            object_comments: BTreeMap::new(),
            extensions: Extensions::default(),
            types: BTreeMap::new(),
            namespaces: Namespaces::default(),
            pending: PendingChanges::default(),
            finished: BTreeMap::new(),
            prepared: BTreeMap::new(),
            truncated: BTreeMap::new(),
            id_last: 0,
            overtaken: (0, 0),
            concurrent: Vec::new(),
            table_id_last: TABLE_ID_FIRST - 1,
            routine_id_last: 0,
            index_id_last: Shared::default(),
        }
    }
}

impl Schema {
    /// The table of this name, in any state.
    ///
    /// Errors: `NoSuchTable`, with the nearest name.
    pub fn table(&self, name: &str) -> Result<&Shared<Table>> {
        let names = self.tables.keys().map(String::as_str);
        self.tables.get(name).ok_or_else(|| unknown_name_error(Code::NoSuchTable, "table", name, names))
    }

    /// Returns an owned reference to the table if it is operable.
    pub fn operable_table(&self, name: &str) -> Option<Arc<Table>> {
        self.tables.get(name).filter(|table| table.state == TableState::Operable).map(Shared::arc)
    }

    /// The user tables.
    pub fn public_tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.values().map(|table| &**table).filter(|table| !table.is_internal())
    }

    pub fn table_by_id(&self, id: TableId) -> Option<&Shared<Table>> {
        self.tables.with_id(id)
    }

    /// Whether a table has this id, or had it.
    pub fn is_allocated_table_id(&self, id: TableId) -> bool {
        (TABLE_ID_FIRST..=self.table_id_last).contains(&id)
    }

    /// Returns the table if it can be changed now: it is a user table, operable and not being relocated.
    pub(crate) fn changeable_table(&self, name: &str) -> Result<&Shared<Table>> {
        let table = self.table(name)?;
        table.check_public()?;
        if table.state != TableState::Operable {
            return Err(conflict(format!("table \"{name}\" is being changed")));
        }
        if table.is_relocating() {
            let error = Error::new(Code::InUse, format!("rows of table \"{name}\" are moving to another tier"));
            return Err(
                error.with_hint("wait until `picodata status` does not list the move; CANCEL MOVE ends it sooner")
            );
        }
        Ok(table)
    }

    /// The next index id of a table. Ids wrap around and skip those in use, so that an id is not reused soon.
    pub(crate) fn next_index_id(&self, table: &Table) -> Result<u32> {
        let last = self.index_id_last.get(&table.id).copied().unwrap_or(0);
        let candidates = (0..INDEX_ID_MAX).map(|step| (last + step) % INDEX_ID_MAX + 1);
        let free = |id: &u32| table.indexes.iter().all(|index| index.id != *id);
        candidates.into_iter().find(free).ok_or_else(too_many_indexes)
    }

    /// Removes all schema objects, and records that as one finished change. Their ids are not reused.
    pub(crate) fn remove_all_objects(&mut self, version: u64) {
        let Self { finished, prepared, id_last, table_id_last, routine_id_last, .. } = std::mem::take(self);
        *self = Self { finished, prepared, id_last, table_id_last, routine_id_last, ..Self::default() };
        self.record_instant_change(version);
    }

    /// Removes a table; returns the sequences of its columns.
    fn remove_table(&mut self, name: &str) -> Vec<SequenceId> {
        let Some(table) = self.tables.remove(name) else { return Vec::new() };
        self.index_id_last.make_mut().remove(&table.id);
        self.truncated.remove(&table.id);
        self.comments.remove(&table.id);
        sequences_of(&table)
    }

    /// Checks that no table, view or sequence has the name yet.
    fn check_name(&self, name: &str) -> Result<()> {
        if self.tables.contains_key(name) {
            return Err(Error::new(Code::AlreadyExists, format!("table \"{name}\" exists already")));
        }
        if self.views.contains_key(name) {
            return Err(Error::new(Code::AlreadyExists, format!("view \"{name}\" exists already")));
        }
        Ok(())
    }

    fn check_view_droppable(&self, name: &str, cascade: bool) -> Result<()> {
        if !self.views.contains_key(name) {
            return Err(unknown_name_error(Code::NoSuchTable, "view", name, self.views.keys().map(String::as_str)));
        }
        if cascade {
            return Ok(());
        }
        let what = format!("view \"{name}\" can not be dropped");
        self.check_unused(name, &what, "drop the other view first, or both with CASCADE")
    }

    /// Changes a table's definition under a new version.
    pub(crate) fn edit(&mut self, name: &str, version: u64, change: impl FnOnce(&mut Table)) {
        self.tables.edit(name, |table| {
            change(table);
            table.version = version;
        });
    }
}

impl State {
    pub(crate) fn schema_prepare(
        &mut self,
        index: u64,
        by: RoleId,
        change: &SchemaChange,
        timeout_ms: u64,
        version: u64,
    ) -> Changes {
        if let SchemaChange::Database(change) = change {
            return self.prepare_database_change(by, change, timeout_ms, version);
        }
        self.authorize_schema_change(by, change)?;
        self.check_no_pending_change()?;
        let staging = change.is_batch().then(|| self.stage_batch(by, change, version)).transpose()?.map(Shared::new);
        let (change, table) =
            if staging.is_some() { (change.clone(), 0) } else { self.validate_change(change, version)? };
        if let SchemaChange::Truncate { .. } = change {
            self.schema.check_truncatable(table, |_| true)?;
        }
        let timeout_ms = self.schema_timeout_ms(timeout_ms);
        let schema = self.schema.make_mut();
        schema.version = version;
        let id = schema.next_change_id(index);
        let is_instant = staging.as_ref().map_or_else(|| change.is_catalog_only(), |staging| staging.is_instant);
        match &staging {
            Some(staging) => schema.apply_interim_definitions(staging),
            None => {
                self.set_creator_as_owner(by, &change);
                self.apply_pending_change(&change, table, version);
            }
        }
        self.schema.make_mut().pending =
            PendingChange { id, change, table, index, timeout_ms, staging, database: self.database() }.into();
        if is_instant {
            return self.schema_commit(id, version);
        }
        let mut changes = vec![Change::SchemaPending(id), Change::Table(table)];
        if self.schema_change_blocks_moves() {
            changes.extend(self.abort_moves(|_| true, version));
        }
        Ok(changes)
    }

    pub(crate) fn check_no_pending_change(&self) -> Result<()> {
        let Some(pending) = self.schema.pending.first() else { return Ok(()) };
        Err(conflict(format!("another schema change, of \"{}\", is under way", pending.change.object_name())))
    }

    /// The timeout of a change; 0 requests that of the settings.
    pub fn schema_timeout_ms(&self, requested_ms: u64) -> u64 {
        match requested_ms {
            0 => self.settings.integer_as_usize(Setting::SchemaTimeoutS) as u64 * 1000,
            UNTIL_CANCELLED if self.format >= crate::op::FORMAT_WITH_DRAFTS => UNTIL_CANCELLED,
            given => given.min(TIMEOUT_MS_MAX),
        }
    }

    /// Applies the effects that a change has while it is pending.
    pub(crate) fn apply_pending_change(&mut self, change: &SchemaChange, table: TableId, version: u64) {
        let schema = self.schema.make_mut();
        match change {
            SchemaChange::CreateTable { table } => {
                schema.table_id_last = table.id;
                let index_id_last = table.indexes.iter().map(|index| index.id).max().unwrap_or(0);
                schema.index_id_last.make_mut().insert(table.id, index_id_last);
                schema.tables.insert(table.name.clone(), Shared::new(table.clone()));
                let sequences = self.sequences.make_mut();
                table.columns.iter().filter_map(owned_sequence).for_each(|sequence| {
                    // Consumes the ids that `validate_change` assigned.
                    sequences.allocate_id();
                    sequences.create(sequence);
                });
            }
            SchemaChange::DropTable { table, .. } => schema.edit(table, version, |t| t.state = TableState::Dropping),
            SchemaChange::CreateIndex { index, .. } => {
                schema.index_id_last.make_mut().insert(table, index.id);
            }
            SchemaChange::AlterTable { table, alteration } => schema.prepare_alteration(table, alteration, version),
            _ => {}
        }
    }

    /// Checks a change against the objects that it depends on, and those that depend on what it changes.
    fn check_related_objects(&self, change: &SchemaChange) -> Result<()> {
        self.schema.check_columns_not_converted(change)?;
        self.check_owned_sequences_unused(change)?;
        self.check_schema_of_new_name(change)?;
        self.check_temporary_objects(change)?;
        self.schema.check_extensions(change)?;
        self.schema.check_row_types(change)?;
        self.schema.check_functions_of_routines(change)?;
        self.schema.check_type_copies(change)?;
        self.schema.check_trigger_dependencies(change)?;
        if self.format >= crate::op::FORMAT_7 {
            self.schema.check_functions_of_views(change)?;
        }
        Ok(())
    }

    /// Checks a change against the schema and fills in the ids.
    pub(crate) fn validate_change(&self, change: &SchemaChange, version: u64) -> Result<(SchemaChange, TableId)> {
        self.check_database_is_stored()?;
        self.check_related_objects(change)?;
        match change {
            SchemaChange::Batch { .. } => Err(Error::new(Code::InvalidStatement, "DDL batches cannot be nested")),
            SchemaChange::Database(_) => Err(model::database::in_transaction_error()),
            SchemaChange::CreateExtension { .. } | SchemaChange::DropExtension { .. } => Ok((change.clone(), 0)),
            SchemaChange::Comment { on, comment } => {
                self.validate_comment(on, comment.as_ref()).map(|()| (change.clone(), 0))
            }
            SchemaChange::CreateTable { table } => {
                let table = self.validate_new_table(table, version)?;
                let id = table.id;
                Ok((SchemaChange::CreateTable { table }, id))
            }
            SchemaChange::CreateIndex { table: name, index } => {
                let table = self.schema.changeable_table(name)?;
                if table.indexes.iter().any(|other| other.name == index.name) {
                    let message = format!("table \"{name}\" has an index \"{}\" already", index.name);
                    return Err(Error::new(Code::AlreadyExists, message));
                }
                table.validate_new_index(index)?;
                foreign_keys::check_new_index(table, index)?;
                let index = Index { id: self.schema.next_index_id(table)?, ..index.clone() };
                Ok((SchemaChange::CreateIndex { table: name.clone(), index }, table.id))
            }
            SchemaChange::DropIndex { table: name, index } => {
                let table = self.schema.changeable_table(name)?;
                if !table.indexes.iter().any(|other| other.name == *index) {
                    let names = table.indexes.iter().map(|index| index.name.as_str());
                    return Err(unknown_name_error(
                        Code::NoSuchIndex,
                        &format!("index of table \"{name}\" named"),
                        index,
                        names,
                    ));
                }
                let mut after = Table::clone(table);
                after.remove_index(index);
                self.schema.check_foreign_keys_still_valid(&after)?;
                Ok((change.clone(), table.id))
            }
            SchemaChange::DropTable { table: name, cascade } => {
                let table = self.schema.changeable_table(name)?;
                if !cascade {
                    let what = format!("table \"{name}\" can not be dropped");
                    self.schema.check_unused(name, &what, "drop the view first, or both with CASCADE")?;
                }
                self.schema.check_droppable(table, *cascade)?;
                Ok((change.clone(), table.id))
            }
            SchemaChange::Truncate { table: name } => Ok((change.clone(), self.schema.changeable_table(name)?.id)),
            SchemaChange::AlterTable { table: name, alteration } => {
                let table = self.schema.changeable_table(name)?;
                let alteration = self.validate_alteration(table, alteration)?;
                Ok((SchemaChange::AlterTable { table: name.clone(), alteration }, table.id))
            }
            SchemaChange::CreateView { view, replace } => {
                if !(*replace && self.schema.views.contains_key(&view.name)) {
                    self.check_new_name(&view.name)?;
                }
                self.schema.check_view(view, *replace)?;
                let view = View { version, ..view.clone() };
                Ok((SchemaChange::CreateView { view, replace: *replace }, 0))
            }
            SchemaChange::DropView { view, cascade } => {
                self.schema.check_view_droppable(view, *cascade).map(|()| (change.clone(), 0))
            }
            SchemaChange::RenameView { view, to } => self.check_view_rename(view, to).map(|()| (change.clone(), 0)),
            SchemaChange::Readers { relation, change: part } => {
                self.schema.check_readers(relation, part).map(|()| (change.clone(), 0))
            }
            SchemaChange::CreateSequence { name, sequence } => {
                self.check_new_name(name)?;
                sequence.validate()?;
                self.sequences.check_capacity()?;
                let sequence = model::Sequence { id: self.sequences.peek_next_id(), ..sequence.clone() };
                Ok((SchemaChange::CreateSequence { name: name.clone(), sequence }, 0))
            }
            SchemaChange::CreateRoutine { .. }
            | SchemaChange::RenameRoutine { .. }
            | SchemaChange::DropRoutine { .. } => Ok((self.schema.validate_routine_change(change, version)?, 0)),
            SchemaChange::DropSequence { name } => {
                let names = self.sequences.named.keys().map(String::as_str);
                let Some(sequence) = self.sequences.by_name(name) else {
                    return Err(unknown_name_error(Code::NoSuchTable, "sequence", name, names));
                };
                self.check_sequence_unused(sequence.id, |_, _| false).map(|()| (change.clone(), 0))
            }
            SchemaChange::Namespace(part) => self.clone().change_namespace(part, version).map(|()| (change.clone(), 0)),
            SchemaChange::Type(part) => self.validate_type_change(part).map(|()| (change.clone(), 0)),
            SchemaChange::Sequence(part) => self.clone().change_sequence(part, version).map(|()| (change.clone(), 0)),
        }
    }

    /// Checks a name for a new table, view or sequence.
    pub(crate) fn check_new_name(&self, name: &str) -> Result<()> {
        self.schema.check_name(name)?;
        if self.schema.types.contains_key(name) {
            return Err(Error::new(Code::InUse, format!("a type has the name \"{name}\""))
                .with_sqlstate(model::sqlstate::DUPLICATE_OBJECT));
        }
        if self.sequences.named.contains_key(name) {
            return Err(Error::new(Code::AlreadyExists, format!("sequence \"{name}\" exists already")));
        }
        Ok(())
    }

    fn validate_new_table(&self, table: &Table, version: u64) -> Result<Table> {
        table.validate()?;
        self.check_new_name(&table.name)?;
        if self.table_count() >= TABLES_MAX {
            return Err(Error::new(Code::LimitExceeded, format!("a cluster has {TABLES_MAX} tables at most")));
        }
        let mut location = model::TableLocation { database: self.database(), ..Default::default() };
        if let Distribution::Sharded { tier, .. } = &table.distribution {
            let tier = self.tier_of_new_table(tier)?;
            location.present = (!tier.is_initial()).then(|| model::Tiering::new(tier.buckets()).into());
        }
        if table.indexes.len() > INDEX_ID_MAX as usize {
            return Err(too_many_indexes());
        }
        let mut table = Table {
            version,
            state: TableState::Preparing,
            rewrites: ColumnRewrites::default(),
            location,
            triggers: Vec::new(),
            ..table.clone()
        };
        table.id = self.schema.table_id_last.checked_add(1).ok_or_else(|| Error::internal("table ids are used up"))?;
        for (id, at) in (1u32..).zip(0..table.indexes.len()) {
            table.indexes[at].id = id;
            if table.indexes[..at].iter().any(|other| other.name == table.indexes[at].name) {
                let message = format!("index \"{}\" is named twice", table.indexes[at].name);
                return Err(Error::new(Code::InvalidStatement, message));
            }
        }
        foreign_keys::check_new_table(&table)?;
        if table.primary_key_name.is_none() && !table.has_hidden_key() {
            table.primary_key_name = self.numbered_primary_key_name(&table.name);
        }
        let mut id_next = self.sequences.peek_next_id();
        for column in &mut table.columns {
            match &mut column.generated {
                Some(Generated::Identity { sequence, .. }) => {
                    self.sequences.check_capacity()?;
                    sequence.validate()?;
                    sequence.id = id_next;
                    id_next += 1;
                }
                Some(generated @ Generated::NextOf { .. }) => *generated = self.resolve_default(generated)?,
                _ => {}
            }
        }
        Ok(table)
    }

    /// Resolves the sequence that a column default names.
    ///
    /// Errors: `NoSuchTable`.
    pub(crate) fn resolve_default(&self, generated: &Generated) -> Result<Generated> {
        let Generated::NextOf { name, .. } = generated else { return Ok(generated.clone()) };
        let names = self.sequences.named.keys().map(String::as_str);
        let sequence = self.sequences.by_name(name);
        let sequence = sequence.ok_or_else(|| unknown_name_error(Code::NoSuchTable, "sequence", name, names))?;
        Ok(Generated::NextOf { name: name.clone(), sequence: sequence.clone() })
    }

    pub(crate) fn schema_commit(&mut self, id: SchemaChangeId, version: u64) -> Changes {
        let pending = self.require_pending(id)?.clone();
        self.within(pending.database, |state| state.commit_pending(pending, version))
    }

    fn commit_pending(&mut self, pending: PendingChange, version: u64) -> Changes {
        let id = pending.id;
        if let (SchemaChange::Database(DatabaseChange::Create(new)), Some(staging)) =
            (&pending.change, &pending.staging)
        {
            let created = self.commit_copy(new, staging, version).inspect(|()| self.schema.make_mut().finish(id, None));
            return created
                .map(|()| vec![Change::Access])
                .or_else(|error| self.schema_abort(id, &error.to_string(), version));
        }
        if let Some((transaction, step)) = pending.step() {
            let appended = self.append_step(transaction, step).inspect(|_| self.schema.make_mut().finish(id, None));
            return appended.or_else(|error| self.schema_abort(id, &error.to_string(), version));
        }
        let parts = match &pending.staging {
            None => vec![self.apply_committed_change(pending, version)],
            Some(staging) => match self.commit_batch(&pending, staging, version) {
                Ok(parts) => parts,
                // The requesting user has lost a privilege meanwhile. The error text is stored in the state, so it must
                // be the same in all builds.
                Err(error) => return self.schema_abort(id, &error.to_string(), version),
            },
        };
        self.schema.make_mut().finish(id, None);
        let changes = |part: PendingChange| [Change::Table(part.table), Change::SchemaCommitted(Arc::new(part))];
        Ok(parts.into_iter().flat_map(changes).collect())
    }

    /// Commits the part of a change that also affects sequences or privileges.
    fn commit_outside_schema(&mut self, change: &SchemaChange, version: u64) -> Result<()> {
        match change {
            SchemaChange::Sequence(change) => self.change_sequence(change, version),
            SchemaChange::Type(change) => self.change_type(change, version),
            SchemaChange::Namespace(change) => self.change_namespace(change, version),
            SchemaChange::RenameView { view, to } => self.rename_view(view, to, version),
            change => self.move_owned_sequences(change, version),
        }
    }

    /// Applies the effects that a pending change has at commit, and returns the change.
    pub(crate) fn apply_committed_change(&mut self, pending: PendingChange, version: u64) -> PendingChange {
        // This cannot fail: `validate_change` has already tried it.
        let _ = self.commit_outside_schema(&pending.change, version);
        if let SchemaChange::Comment { on, comment } = &pending.change {
            self.set_object_comment(on, comment.as_ref());
        }
        let schema = self.schema.make_mut();
        schema.version = version;
        let (mut stopped, mut dropped) = (Vec::new(), Vec::new());
        let before = schema.table_by_id(pending.table).cloned();
        let routine_before = schema.routines.get(pending.change.object_name()).cloned();
        match &pending.change {
            SchemaChange::CreateTable { table } => {
                schema.edit(&table.name, version, |t| t.state = TableState::Operable);
            }
            SchemaChange::DropTable { table, .. } => {
                for view in schema.dependents(table) {
                    schema.views.remove(&view);
                    dropped.push(Object::View(view));
                }
                stopped = schema.remove_table(table);
                dropped.push(Object::Table(pending.table));
            }
            SchemaChange::CreateIndex { table, index } => schema.edit(table, version, |t| t.add_index(index.clone())),
            SchemaChange::DropIndex { table, index } => schema.edit(table, version, |t| {
                // Refuse older plans: they may read the index's computed key columns, which writes no longer maintain.
                if t.remove_index(index) {
                    t.rewrites.version_min = version;
                }
            }),
            SchemaChange::Truncate { .. } => {
                schema.truncated.insert(pending.table, pending.id);
            }
            SchemaChange::AlterTable { table, alteration } => {
                if matches!(alteration, Alteration::RenameTable { .. }) && self.format >= FORMAT_WITH_POSTGRES {
                    schema.store_primary_key_name(table, version);
                }
                stopped = schema.commit_alteration(table, alteration, version);
                if let Alteration::SetType { column, .. } = alteration
                    && let Some(table) = schema.tables.get(table)
                    && let Some(sequence) =
                        table.column_position(column).and_then(|at| owned_sequence(&table.columns[at]))
                {
                    self.sequences.make_mut().widen_min_and_max(sequence);
                }
            }
            SchemaChange::CreateView { view, .. } => {
                schema.views.insert(view.name.clone(), Shared::new(view.clone()));
            }
            SchemaChange::DropView { view, .. } => {
                for dependent in schema.dependents(view).into_iter().chain([view.clone()]) {
                    schema.views.remove(&dependent);
                    dropped.push(Object::View(dependent));
                }
            }
            SchemaChange::CreateSequence { name, sequence } => {
                let sequences = self.sequences.make_mut();
                sequences.allocate_id();
                sequences.create(sequence);
                sequences.named.insert(name.clone(), sequence.id);
            }
            SchemaChange::Readers { relation, change } => schema.change_readers(relation, change, version),
            SchemaChange::DropSequence { name } => stopped.extend(self.sequences.named.get(name)),
            SchemaChange::CreateRoutine { .. }
            | SchemaChange::RenameRoutine { .. }
            | SchemaChange::DropRoutine { .. } => {
                dropped.extend(schema.commit_routine(&pending.change, version, self.format))
            }
            SchemaChange::DropExtension { extension } => _ = schema.extensions.installed.remove(extension),
            // `set_creator_as_owner` has installed the extension.
            SchemaChange::CreateExtension { .. }
            | SchemaChange::Comment { .. }
            | SchemaChange::Batch { .. }
            | SchemaChange::Database(_)
            | SchemaChange::RenameView { .. }
            | SchemaChange::Namespace(_)
            | SchemaChange::Type(_)
            | SchemaChange::Sequence(_) => {}
        }
        if let Some(routine) = routine_before {
            schema.follow_function_rename(&routine, version);
        }
        if let Some(before) = before {
            schema.update_comments_of_parts(&before);
            schema.update_related_tables(&before, version);
            self.update_owned_sequences(&before, &pending.change, &mut stopped, version);
        }
        if !stopped.is_empty() {
            let sequences = self.sequences.make_mut();
            stopped.iter().for_each(|id| sequences.remove(*id));
        }
        dropped.extend(stopped.into_iter().map(Object::Sequence));
        for object in &dropped {
            self.schema.make_mut().object_comments.remove(object);
        }
        self.remove_object_access(dropped);
        pending
    }

    pub(crate) fn schema_abort(&mut self, id: SchemaChangeId, reason: &str, version: u64) -> Changes {
        let pending = self.require_pending(id)?.clone();
        self.within(pending.database, |state| {
            state.abort_pending(pending, reason.chars().take(1000).collect(), version)
        })
    }

    fn abort_pending(&mut self, pending: PendingChange, reason: String, version: u64) -> Changes {
        let (id, schema) = (pending.id, self.schema.make_mut());
        schema.finish(id, Some(reason.clone()));
        if pending.step().is_some() {
            return Ok(vec![Change::Draft]);
        }
        schema.version = version;
        if let Some(staging) = &pending.staging {
            schema.abort_batch(staging, version);
        }
        match &pending.change {
            SchemaChange::CreateTable { table } => {
                let stopped = schema.remove_table(&table.name);
                let sequences = self.sequences.make_mut();
                stopped.into_iter().for_each(|id| sequences.remove(id));
                self.remove_object_access([Object::Table(table.id)]);
            }
            SchemaChange::DropTable { table, .. } => schema.edit(table, version, |t| t.state = TableState::Operable),
            SchemaChange::AlterTable { table, alteration } => schema.abort_alteration(table, alteration, version),
            _ => {}
        }
        let table = Change::Table(pending.table);
        Ok(vec![table, Change::SchemaAborted { aborted: Arc::new(pending), reason }])
    }

    fn require_pending(&self, id: SchemaChangeId) -> Result<&PendingChange> {
        self.schema.pending.find(id).ok_or_else(|| conflict(format!("schema change {id} is not under way")))
    }

    /// Only validates the write: the module stores the rows.
    pub(crate) fn validate_global_write(&self, table: TableId, table_version: u64) -> Changes {
        let Some(table) = self.table_by_id(table).filter(|table| table.state == TableState::Operable) else {
            return Err(Error::new(Code::SchemaChanged, "the table was dropped while the statement ran"));
        };
        if !table.is_global() {
            return Err(Error::new(Code::Argument, format!("table \"{}\" is not global", table.name)));
        }
        if table.version != table_version {
            return Err(Error::new(
                Code::SchemaChanged,
                format!("table \"{}\" was changed while the statement ran", table.name),
            ));
        }
        Ok(vec![Change::GlobalRows(table.id)])
    }
}

/// The sequence that belongs to a column.
pub(crate) fn owned_sequence(column: &model::Column) -> Option<&model::Sequence> {
    match &column.generated {
        Some(Generated::Identity { sequence, .. }) => Some(sequence),
        _ => None,
    }
}

fn sequences_of(table: &Table) -> Vec<SequenceId> {
    table.columns.iter().filter_map(owned_sequence).map(|sequence| sequence.id).collect()
}

fn too_many_indexes() -> Error {
    Error::new(Code::LimitExceeded, format!("a table has {INDEX_ID_MAX} indexes at most besides its primary key"))
}
