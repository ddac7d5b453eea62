//! Executes CREATE DATABASE and DROP DATABASE, and resolves the names of databases in changes of privileges.

use crate::exec::Execution;
use crate::statement::DatabaseStatement;
use model::database::{MAIN_ALIAS, missing_error};
use model::{AccessChange, PrivilegeTarget, Result, sqlstate};
use sql_cluster::Schema;
use sql_cluster::result::StatementResult;
use std::borrow::Cow;
use std::slice;
use std::sync::atomic::Ordering;

/// The key of an entry in a cache that all databases share. No other key begins with two NULs.
pub(super) fn cache_key<'k>(key: &'k str, schema: &dyn Schema) -> Cow<'k, str> {
    let database = schema.database();
    if database.is_main() { Cow::Borrowed(key) } else { Cow::Owned(format!("\0\0{}\0{key}", database.0)) }
}

impl Execution<'_> {
    pub(crate) async fn execute_database(&self, statement: &DatabaseStatement) -> Result<StatementResult> {
        self.context.began_writing.store(true, Ordering::Relaxed);
        let warning = statement.ignored_locale.as_ref().map(|locale| {
            format!("the database has the locale C, not \"{locale}\": text is sorted by its code points")
        });
        match self.cluster.change_database(statement.change.clone(), statement.force, self.deadline).await {
            Err(error) if statement.if_exists && error.sqlstate() == sqlstate::INVALID_CATALOG_NAME => {
                Ok(self.with_notices(StatementResult::Count(0), vec![format!("{}, skipping", error.message)]))
            }
            result => result.map(|()| self.result_of_access_change(&[], warning)),
        }
    }
}

/// Directs the parts of a change at the databases that they name.
pub(super) struct DatabaseResolver<'r> {
    /// See `AccessStatement::databases`.
    pub lists: slice::Iter<'r, Vec<String>>,
    pub schema: &'r dyn Schema,
    pub warning: Option<String>,
}

impl DatabaseResolver<'_> {
    /// Errors: `Argument` for an unknown database.
    pub fn resolve(&mut self, change: AccessChange) -> Result<AccessChange> {
        match change {
            AccessChange::Batch(parts) => {
                parts.into_iter().map(|part| self.resolve(part)).collect::<Result<_>>().map(AccessChange::Batch)
            }
            AccessChange::Grant { ref on, .. } | AccessChange::Revoke { ref on, .. }
                if *on == [PrivilegeTarget::Database] =>
            {
                self.in_each(&change)
            }
            AccessChange::SetSessionDefaults(ref defaults) if defaults.is_in_database => self.in_each(&change),
            other => Ok(other),
        }
    }

    fn in_each(&mut self, change: &AccessChange) -> Result<AccessChange> {
        let mut parts = Vec::new();
        for name in self.lists.next().into_iter().flatten() {
            let part = self.in_named(name, change.clone())?;
            if !parts.contains(&part) {
                parts.push(part);
            }
        }
        Ok(<[_; 1]>::try_from(parts).map_or_else(AccessChange::Batch, |[only]| only))
    }

    fn in_named(&mut self, name: &str, change: AccessChange) -> Result<AccessChange> {
        let schema = self.schema;
        match schema.find_database(name) {
            Some(id) if id == schema.database() => Ok(change),
            Some(id) => {
                let name = if id.is_main() { MAIN_ALIAS } else { name };
                Ok(AccessChange::InDatabase { name: name.to_owned(), change: Box::new(change) })
            }
            // Earlier releases took any name for the database, and setup scripts rely on that.
            None if change.is_grant_or_revoke() && !schema.has_several_databases() => {
                let (missing, only) = (missing_error(name).message, schema.database_name());
                self.warning
                    .get_or_insert(format!("{missing}: the statement applies to the only database, \"{only}\""));
                Ok(change)
            }
            None => Err(missing_error(name)),
        }
    }
}
