//! Executes the schema changes of temporary objects.
//!
//! They are ordinary changes of the catalog, but no other session depends on them. So they need not commit the open
//! transaction, unless they alter a table whose rows it holds: the masters would then refuse those rows.

use super::{Execution, Executor};
use crate::parse::name_scope::introduced_name;
use crate::statement::{SchemaAction, SchemaStatement, Statement, TableAlterationDraft};
use model::namespace::NamespaceChange;
use model::temporary::{OnCommit, is_meant_as_temporary, is_temporary};
use model::{Code, Error, Result, SchemaChange};
use postgres::session::ClientSession;
use sql_cluster::result::StatementResult;
use sql_cluster::{Cluster, Schema};
use sqlparser::ast::Expr;
use std::sync::Arc;
use std::time::Instant;

/// Whether the action concerns a temporary object, and leaves the uncommitted rows of the transaction valid.
fn fits_transaction(action: &SchemaAction, client: &ClientSession) -> bool {
    use SchemaAction as A;
    let name = match action {
        A::CreateTable { table, foreign_keys, .. } => {
            // A new foreign key changes the definition of its parent too.
            let holds_parent = foreign_keys.iter().any(|key| client.temporary.is_written(&key.parent.text));
            return is_temporary(&table.name) && !holds_parent;
        }
        A::CreateIndex { table, index, unique: false, .. }
            if index.predicate.is_none() && index.keys.iter().all(|(key, _)| matches!(key, Expr::Identifier(_))) =>
        {
            &table.text
        }
        A::CreateIndex { table, .. } | A::AlterTable { table, .. } if client.temporary.is_written(&table.text) => {
            return false;
        }
        A::AlterTable { alteration, .. }
            if matches!(&**alteration, TableAlterationDraft::AddForeignKey { key, .. }
                if client.temporary.is_written(&key.parent.text)) =>
        {
            return false;
        }
        A::CreateIndex { table, .. }
        | A::AlterTable { table, .. }
        | A::DropTable { table, .. }
        | A::Truncate { table, .. }
        | A::RestartSequences { table, .. } => &table.text,
        A::CreateTableAs { name, .. }
        | A::CreateView { name, .. }
        | A::CreateSequence { name, .. }
        | A::DropView { name, .. }
        | A::DropSequence { name, .. } => &name.text,
        A::AlterSequence { change, .. } => return is_meant_as_temporary(change.object_name()),
        A::CreateRoutine { routine, .. } => &routine.name,
        A::DropRoutine { name, .. } => &name.text,
        _ => return false,
    };
    is_meant_as_temporary(name)
}

/// Whether a statement of a routine runs within the transaction of its call. That includes the usual `DROP TABLE IF
/// EXISTS` before CREATE TEMP TABLE, when it finds nothing.
pub(super) fn keeps_transaction_in_routine(statement: &Statement, schema: &dyn Schema) -> bool {
    let (Statement::Schema(statement), Some(client)) = (statement, schema.client_session()) else { return false };
    let drops_nothing = |action: &SchemaAction| matches!(action, SchemaAction::DropTable { table, if_exists: true, .. } if !schema.has_relation(&table.text));
    statement.actions.iter().all(|action| fits_transaction(action, client) || drops_nothing(action))
}

impl Executor {
    /// Whether a client's schema change runs within its open transaction. Needs a deep stack.
    ///
    /// Errors: those of parsing.
    pub fn keeps_transaction(&self, cluster: &Arc<dyn Cluster>, text: &str) -> Result<bool> {
        let Some(client) = cluster.client_session() else { return Ok(false) };
        Ok(match &self.parse(cluster, text)?.statement {
            Statement::Schema(schema) => schema.actions.iter().all(|action| fits_transaction(action, &client)),
            // Each of its statements decides for itself.
            Statement::Do(_) => true,
            _ => false,
        })
    }
}

impl Execution<'_> {
    /// Applies the actions of any schema statement. The first temporary object of a session creates its schema.
    pub(super) async fn apply_with_temporary_objects(
        &self,
        statement: &SchemaStatement,
        deadline: Instant,
    ) -> Result<StatementResult> {
        let actions = &statement.actions;
        let creates = actions.iter().filter_map(introduced_name).any(|(_, stored)| is_temporary(stored));
        let client = self.cluster.client_session().filter(|client| creates || client.temporary.is_in_use());
        let Some(client) = client else { return self.apply_actions(statement, deadline).await };
        let is_in_transaction = self.cluster.is_in_writable_transaction().await?;
        let is_truncation = |action: &SchemaAction| {
            matches!(action, SchemaAction::Truncate { table, .. } | SchemaAction::RestartSequences { table, .. }
                if is_temporary(&table.text))
        };
        if is_in_transaction && actions.iter().all(is_truncation) {
            // Deleting the rows can be rolled back, and includes the uncommitted ones.
            return self.truncate_with_triggers(actions, deadline).await.map(|()| StatementResult::Count(0));
        }
        if creates {
            self.create_temporary_schema(&client, deadline).await?;
        }
        let before = self.cluster.schema();
        check_references_on_commit(statement, &*before, &client)?;
        let result = self.apply_actions(statement, deadline).await?;
        let after = self.cluster.schema();
        for (name, action) in &statement.on_commit {
            // IF NOT EXISTS leaves an existing table as it is.
            if let Some(table) = after.table(name).filter(|table| before.table_by_id(table.id).is_none()) {
                client.temporary.set_on_commit(table.stable_id(), *action);
            }
        }
        Ok(result)
    }

    async fn create_temporary_schema(&self, client: &ClientSession, deadline: Instant) -> Result<()> {
        let (own, schema) = (&client.temporary, self.cluster.schema());
        if own.is_in_use() && schema.namespaces().contains(own.name()) {
            return Ok(());
        }
        own.set_in_use(true);
        let change = SchemaChange::Namespace(NamespaceChange::CreateTemporary { name: own.name().to_owned() });
        match self.cluster.change_schema(change, deadline).await {
            // An earlier attempt has timed out, but was applied.
            Err(error) if error.code == Code::AlreadyExists => self.cluster.catch_up(deadline).await,
            Err(error) if matches!(error.code, Code::AccessDenied | Code::NotReady | Code::LimitExceeded) => {
                own.set_in_use(false);
                Err(error)
            }
            result => result,
        }
    }
}

/// Errors: `Unsupported` for a foreign key that ON COMMIT DELETE ROWS would break.
fn check_references_on_commit(statement: &SchemaStatement, schema: &dyn Schema, client: &ClientSession) -> Result<()> {
    let on_commit = |name: &str| {
        let written = statement.on_commit.iter().find(|(table, _)| table == name).map(|(_, action)| *action);
        written.or_else(|| client.temporary.on_commit(schema.table(name)?.stable_id()))
    };
    for action in &statement.actions {
        let (child, keys) = match action {
            SchemaAction::CreateTable { table, foreign_keys, .. } => (&table.name, foreign_keys.iter().collect()),
            SchemaAction::AlterTable { table, alteration, .. } => match &**alteration {
                TableAlterationDraft::AddForeignKey { key, .. } => (&table.text, vec![key]),
                _ => continue,
            },
            _ => continue,
        };
        let is_emptied = |name: &str| on_commit(name) == Some(OnCommit::DeleteRows);
        if on_commit(child).is_none() && keys.iter().any(|key| is_emptied(&key.parent.text)) {
            let message = "a table that keeps its rows cannot reference one with ON COMMIT DELETE ROWS";
            return Err(Error::new(Code::Unsupported, message).with_hint("give both tables the same ON COMMIT"));
        }
    }
    Ok(())
}
