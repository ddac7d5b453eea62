//! Runs ANALYZE. Accepts the statements and clauses that only tune PostgreSQL's storage, and tells the client that they
//! have no effect.

use crate::exec::Execution;
use crate::names::NameResolver;
use crate::statement::{LOGGED, Maintenance, MaintenanceKind, NOT_VALID, SchemaAction, SchemaStatement, UNLOGGED};
use model::index::IndexMethod;
use model::namespace::missing_error;
use model::{Code, Error, Result, sqlstate};
use postgres::session::{Notice, Severity};
use sql_cluster::result::StatementResult;

const DEFERRABLE_KEY_WARNING: &str =
    "DEFERRABLE has no effect on a primary key or UNIQUE constraint: it is checked as each row is written";

impl Execution<'_> {
    /// Executes ANALYZE, or a statement such as VACUUM, which only checks its names.
    pub(super) async fn execute_maintenance(&self, statement: &Maintenance) -> Result<StatementResult> {
        let schema = self.cluster.schema();
        let (names, mut tables) = (NameResolver { schema: &*schema, text: self.text }, Vec::new());
        for (table, columns) in &statement.tables {
            let table = names.table(table)?;
            names.columns(&table, columns)?;
            tables.push(table);
        }
        if let Some(index) = &statement.index {
            match statement.tables.first() {
                Some((table, _)) => {
                    let table = names.table(table)?;
                    if table.key_name().as_ref() != Some(&index.text) {
                        names.require_index(&table, index)?;
                    }
                }
                None if names.table_of_primary_key(index).is_some() => {}
                None => _ = names.table_of_index(index)?,
            }
        }
        if let Some(schema) = statement.schema.as_ref().filter(|it| !names.schema.namespaces().contains(&it.text)) {
            return Err(missing_error(&schema.text));
        }
        if statement.analyzes {
            if tables.is_empty() {
                tables.extend(schema.table_names().iter().filter_map(|name| schema.table(name)));
            }
            // A user who cannot read a table has no reason to make all instances sample it.
            tables.retain(|table| schema.may_read_all(std::slice::from_ref(table)));
            self.cluster.analyze(tables.iter().map(|table| table.id).collect(), self.deadline).await?;
        }
        let reason = match statement.kind {
            MaintenanceKind::Vacuum => "space is reclaimed automatically",
            MaintenanceKind::Analyze => return Ok(StatementResult::Count(0)),
            MaintenanceKind::Reindex => "indexes need no rebuilding",
            MaintenanceKind::Cluster => "rows are stored in the order of their primary key",
            MaintenanceKind::Checkpoint => "each instance writes its snapshots by itself",
        };
        let message = format!("{} has no effect: {reason}", statement.kind.name());
        Ok(self.with_notices(StatementResult::Count(0), vec![message]))
    }

    pub(super) fn with_schema_notices(&self, result: StatementResult, schema: &SchemaStatement) -> StatementResult {
        let notice = |name: &String| match name.as_str() {
            LOGGED | UNLOGGED => format!("{name} has no effect: all changes are logged"),
            NOT_VALID => "NOT VALID has no effect on a CHECK constraint: the existing rows were checked".to_owned(),
            _ => format!("the storage parameter \"{name}\" has no effect"),
        };
        let unbuilt = schema.actions.iter().filter_map(|action| match action {
            SchemaAction::CreateIndex { index, .. } if index.method != IndexMethod::Btree => Some(format!(
                "a {} index is recorded but not built: queries use only btree indexes",
                index.method.name()
            )),
            _ => None,
        });
        let notices = schema.storage_parameters.iter().map(notice).chain(unbuilt).chain(schema.notices.iter().cloned());
        let mut notices: Vec<String> = notices.collect();
        if schema.has_deferrable_key {
            // A migration and IPROTO's `execute` return no warnings.
            self.cluster.log_notice(Severity::Warning, &Error::new(Code::Unsupported, DEFERRABLE_KEY_WARNING));
            notices.push(DEFERRABLE_KEY_WARNING.to_owned());
        }
        self.with_notices(result, notices)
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
    pub(super) fn with_notices(&self, result: StatementResult, messages: Vec<String>) -> StatementResult {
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
