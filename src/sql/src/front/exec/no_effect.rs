//! Accepts statements and clauses that only tune PostgreSQL's storage, and tells the client that they have no effect.

use crate::front::exec::Execution;
use crate::front::names::NameResolver;
use crate::front::statement::{LOGGED, Maintenance, SchemaAction, SchemaStatement, UNLOGGED};
use crate::result::StatementResult;
use model::index::IndexMethod;
use model::{Result, sqlstate};
use postgres::session::{Notice, Severity};

impl Execution<'_> {
    /// Executes VACUUM or ANALYZE, which only checks its names.
    pub(super) fn execute_maintenance(&self, statement: &Maintenance) -> Result<StatementResult> {
        let names = NameResolver { schema: &*self.cluster.schema(), text: self.text };
        for (table, columns) in &statement.tables {
            names.columns(&*names.table(table)?, columns)?;
        }
        let message = match statement.is_vacuum {
            true => "VACUUM has no effect: space is reclaimed automatically",
            false => "ANALYZE has no effect: row counts are estimated automatically",
        };
        Ok(self.with_notices(StatementResult::Count(0), vec![message.to_owned()]))
    }

    pub(super) fn with_schema_notices(&self, result: StatementResult, schema: &SchemaStatement) -> StatementResult {
        let notice = |name: &String| match name.as_str() {
            LOGGED | UNLOGGED => format!("{name} has no effect: all changes are logged"),
            _ => format!("the storage parameter \"{name}\" has no effect"),
        };
        let unbuilt = schema.actions.iter().filter_map(|action| match action {
            SchemaAction::CreateIndex { index, .. } if index.method != IndexMethod::Btree => Some(format!(
                "a {} index is recorded but not built: queries use only btree indexes",
                index.method.name()
            )),
            _ => None,
        });
        self.with_notices(result, schema.storage_parameters.iter().map(notice).chain(unbuilt).collect())
    }

    pub(super) fn result_of_access_change(&self, ignored: &[String], warning: Option<String>) -> StatementResult {
        let notice = |name: &String| format!("the privilege {name} has no effect: only a table's owner has it");
        let mut messages: Vec<String> = ignored.iter().map(notice).collect();
        match (warning, self.cluster.client_session()) {
            (Some(message), Some(client)) => {
                client.notify(Notice { severity: Severity::Warning, sqlstate: sqlstate::WARNING, message });
            }
            (warning, _) => messages.extend(warning),
        }
        self.with_notices(StatementResult::Count(0), messages)
    }

    /// Sends notices to a PostgreSQL client. Other clients get them as the result's warnings, unless it counts rows.
    fn with_notices(&self, result: StatementResult, messages: Vec<String>) -> StatementResult {
        match self.cluster.client_session() {
            Some(client) => {
                let notice =
                    |message| Notice { severity: Severity::Notice, sqlstate: sqlstate::SUCCESSFUL_COMPLETION, message };
                messages.into_iter().for_each(|message| client.notify(notice(message)));
                result
            }
            None if !messages.is_empty() && result == StatementResult::Count(0) => StatementResult::Warnings(messages),
            None => result,
        }
    }
}
