//! CREATE DATABASE and DROP DATABASE.
//!
//! A database is created by one pending change of its template. Meanwhile the template's tables are frozen, and each
//! master copies its rows into new spaces. The commit adds the definitions, so an abort leaves only spaces to drop.

use super::template::NewIds;
use crate::access::Database;
use crate::apply::{Change, Changes};
use crate::schema::batch::StagedBatch;
use crate::schema::{PendingChange, TABLES_MAX};
use crate::{ExistingRowsAction, PendingTableWork, Shared, State};
use model::database::{DatabaseChange, NewDatabase, in_use_error};
use model::table_lock::LockTarget;
use model::{Code, DatabaseId, Error, Result, RoleId, SchemaChange, Table, sqlstate};
use std::sync::Arc;

/// Lookups by id, and the rows of `pg_database`, visit each database.
const DATABASES_MAX: usize = 500;

impl State {
    /// Checks the privileges, names and limits of a change. Returns the database that it drops or copies.
    ///
    /// Errors: `AccessDenied`, `AlreadyExists`, `Argument`, `InUse`, `InvalidStatement`, `LimitExceeded`.
    pub fn check_database_change(&self, by: RoleId, change: &DatabaseChange) -> Result<DatabaseId> {
        let name = match change {
            DatabaseChange::Drop { name } => name,
            DatabaseChange::Create(new) => {
                let template =
                    new.template.as_ref().map_or(Ok(DatabaseId::EMPTY_TEMPLATE), |it| self.database_named(it))?;
                return self.in_database(template).check_copy(by, new).map(|_| template);
            }
        };
        let id = self.database_named(name)?;
        let dropped = self.in_database(id);
        dropped.require_database_owner(&self.caller_identity(by)?)?;
        if dropped.is_template() {
            let message = format!("database \"{name}\" is a template, and cannot be dropped");
            return Err(Error::precise(Code::InvalidStatement, sqlstate::WRONG_OBJECT_TYPE, message)
                .with_hint("run ALTER DATABASE ... IS_TEMPLATE false first"));
        }
        if id.is_main() || id == self.database() {
            return Err(in_use_error("the current database and the main one cannot be dropped"));
        }
        Ok(id)
    }

    fn is_template(&self) -> bool {
        self.access.database.is_template || self.database() == DatabaseId::EMPTY_TEMPLATE
    }

    /// Checks that a role may create a copy of the current database. Returns the owner of the copy.
    fn check_copy(&self, by: RoleId, new: &NewDatabase) -> Result<RoleId> {
        let by = self.caller_identity(by)?;
        self.access.require_createdb(&by)?;
        let owner = new.owner.as_ref().map_or(Ok(by.role), |name| self.access.new_owner(&by, name))?;
        if !self.is_template() {
            self.require_database_owner(&by)?;
        }
        self.check_new_database_name(&new.name)?;
        if self.database_ids().len() >= DATABASES_MAX || self.table_count() + self.schema.tables.len() > TABLES_MAX {
            let message = format!("a cluster has at most {DATABASES_MAX} databases, with {TABLES_MAX} tables in all");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("drop those that are not needed"));
        }
        Ok(owner)
    }

    /// The number of tables in all databases.
    pub fn table_count(&self) -> usize {
        self.schemas().map(|(_, schema)| schema.tables.len()).sum()
    }

    /// Makes a change the pending one, and commits it at once unless masters have tables to copy.
    pub(crate) fn prepare_database_change(
        &mut self,
        by: RoleId,
        change: &DatabaseChange,
        timeout_ms: u64,
        version: u64,
    ) -> Changes {
        self.check_no_pending_change()?;
        let database = self.check_database_change(by, change)?;
        let schema = self.schema_in(database);
        schema.public_tables().try_for_each(|table| schema.changeable_table(&table.name).map(drop))?;
        let staging = match change {
            DatabaseChange::Create(_) => self.in_database(database).stage_copy(by, version)?,
            DatabaseChange::Drop { .. } => return Ok(self.drop_database(database, version)),
        };
        let (change, index) = (SchemaChange::Database(change.clone()), self.index);
        let (id, timeout_ms) = (self.schema.make_mut().next_change_id(index), self.schema_timeout_ms(timeout_ms));
        self.within(database, |state| state.schema.make_mut().apply_interim_definitions(&staging));
        let (is_instant, staging, schema) = (staging.is_instant, Some(Shared::new(staging)), self.schema.make_mut());
        schema.version = version;
        schema.pending = PendingChange { id, change, table: 0, index, timeout_ms, staging, database }.into();
        if is_instant {
            return self.schema_commit(id, version);
        }
        Ok([Change::SchemaPending(id)].into_iter().chain(self.abort_moves(|_| true, version)).collect())
    }

    /// Plans the work of masters for a copy of the current database.
    fn stage_copy(&self, by: RoleId, version: u64) -> Result<StagedBatch> {
        let template = self.as_template()?;
        let (ids, mut work) = (NewIds::for_copy_of(&template, version)?, Vec::new());
        for table in template.schema.public_tables() {
            if table.is_global() {
                let message =
                    format!("a database with a global table, such as \"{}\", cannot be a template", table.name);
                return Err(Error::new(Code::Unsupported, message).with_hint("copy it with pg_dump"));
            }
            if self.transactions.queue(LockTarget::Table(table.id)).next().is_some() {
                return Err(in_use_error(format!("a transaction has locked table \"{}\" of the template", table.name)));
            }
            let mut frozen = Table { version, ..table.clone() };
            frozen.location.is_frozen = true;
            let (rows, read_as) = (ExistingRowsAction::Reshard, Some(frozen.clone()));
            work.push(PendingTableWork::new(frozen));
            work.push(PendingTableWork { rows, read_as, ..PendingTableWork::new(ids.copy_table(table)) });
        }
        let before = template.schema.tables.values().map(|table| (table.id, table.clone())).collect();
        Ok(StagedBatch { by, before, is_instant: work.is_empty(), work, step: None })
    }

    /// Adds the copy of the current database whose rows the masters have stored.
    ///
    /// Errors, with nothing changed: the creator has lost a privilege, or the name was taken.
    pub(crate) fn commit_copy(&mut self, new: &NewDatabase, staging: &StagedBatch, version: u64) -> Result<()> {
        let (owner, template) = (self.check_copy(staging.by, new)?, self.as_template()?);
        let ids = NewIds::for_copy_of(&template, version)?;
        let schema = self.schema.make_mut();
        // This unfreezes the template, and uses up the ids of the new tables.
        schema.abort_batch(staging, version);
        schema.version = version;
        self.sequences.make_mut().id_last = ids.sequence_last;
        let databases = self.databases.make_mut();
        databases.id_last = ids.database;
        databases.others.insert(ids.database, ids.copy_definitions(&template));
        let (access, database) = (self.access.make_mut(), Database::new(ids.database, &new.name, &new.options));
        access.add_database(database, owner, &template.access, &|object| ids.object(object));
        access.version = version;
        Ok(())
    }

    fn drop_database(&mut self, database: DatabaseId, version: u64) -> Vec<Change> {
        let dropped = self.databases.make_mut().others.remove(&database).unwrap_or_default();
        let (access, schema, index) = (self.access.make_mut(), self.schema.make_mut(), self.index);
        access.remove_database(database);
        (access.version, schema.version) = (version, version);
        let (id, mut changes) = (schema.next_change_id(index), vec![Change::Access]);
        schema.finish(id, None);
        for table in dropped.schema.tables.values() {
            schema.truncated.remove(&table.id);
            let change = SchemaChange::DropTable { table: table.name.clone(), cascade: true };
            let part = PendingChange { id, change, table: table.id, index, timeout_ms: 0, staging: None, database };
            changes.push(Change::SchemaCommitted(Arc::new(part)));
        }
        changes
    }
}
