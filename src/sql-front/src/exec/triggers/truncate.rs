//! Runs a TRUNCATE that fires triggers.
//!
//! An ordinary TRUNCATE is a schema change, which no transaction can undo if a trigger fails. So this one deletes the
//! rows instead, in the transaction of its triggers, and without firing those of DELETE.

use super::events::EventTriggers;
use super::firing::Firing;
use super::locks::lock_rows_of;
use super::statements::ComputedChange;
use crate::ddl::constraints::table_with_children;
use crate::dml::change_between;
use crate::exec::Execution;
use crate::names::NameResolver;
use crate::statement::{Delete, SchemaAction, Statement};
use crate::triggered::TableEvent;
use futures::future::BoxFuture;
use model::trigger::TriggerEvent;
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, SchemaChange, Table};
use sql_cluster::Schema;
use sql_syntax::Name;
use std::sync::Arc;
use std::time::Instant;

/// Returns the existing tables that the actions truncate, in the order of their triggers: the named ones first.
fn truncated_tables(actions: &[SchemaAction], schema: &dyn Schema) -> Vec<Arc<Table>> {
    let (mut named, mut children) = (Vec::new(), Vec::<Arc<Table>>::new());
    for action in actions {
        if let SchemaAction::Truncate { table, cascade, .. } = action
            && let Some(table) = schema.table(&table.text)
        {
            children.extend(cascade.then(|| table_with_children(Arc::clone(&table), schema)).into_iter().flatten());
            named.push(table);
        }
    }
    let mut tables: Vec<Arc<Table>> = Vec::new();
    for table in named.into_iter().chain(children) {
        if tables.iter().all(|known| known.id != table.id) {
            tables.push(table);
        }
    }
    tables
}

fn fires_truncate_triggers(actions: &[SchemaAction], schema: &dyn Schema) -> bool {
    truncated_tables(actions, schema).iter().any(|table| table.has_triggers_on(TriggerEvent::Truncate))
}

/// Whether the actions are those of a TRUNCATE that fires triggers.
pub(in crate::exec) fn is_truncation_with_triggers(actions: &[SchemaAction], schema: &dyn Schema) -> bool {
    actions.iter().all(|action| matches!(action, SchemaAction::Truncate { .. } | SchemaAction::RestartSequences { .. }))
        && fires_truncate_triggers(actions, schema)
}

/// Checks an action that is about to become a schema change.
///
/// Errors: `Unsupported` if it truncates a table with a trigger for that.
pub(in crate::exec) fn check_truncation_fires_none(action: &SchemaAction, schema: &dyn Schema) -> Result<()> {
    if fires_truncate_triggers(std::slice::from_ref(action), schema) {
        let message = "a TRUNCATE that fires triggers is not supported together with other schema changes";
        return Err(Error::new(Code::Unsupported, message).with_hint("send it separately"));
    }
    Ok(())
}

impl Execution<'_> {
    /// Executes actions for which `is_truncation_with_triggers` holds.
    pub(in crate::exec) fn truncate_with_triggers<'s>(
        &'s self,
        actions: &'s [SchemaAction],
        deadline: Instant,
    ) -> BoxFuture<'s, Result<()>> {
        Box::pin(async move {
            let all = self.triggers_of_truncation(actions)?;
            let mut firing = Firing::begin(self).await?;
            for triggers in &all {
                firing.begin_event(triggers).await?;
            }
            for triggers in &all {
                firing.delete_all_rows(&triggers.table).await?;
                firing.queue.end_event(triggers);
            }
            firing.flush().await?;
            // The children are gone too, so the actions have nothing to change.
            while self.cluster.check_group(firing.group, self.deadline).await?.is_some() {}
            let mut restarts = actions.to_vec();
            restarts.retain(|action| matches!(action, SchemaAction::RestartSequences { .. }));
            if !restarts.is_empty() {
                self.apply_as_batch(&restarts, deadline).await?;
            }
            firing.queue.fire(self).await
        })
    }

    /// Checks the names, privileges and foreign keys as for the schema change, and returns the triggers of each table.
    fn triggers_of_truncation(&self, actions: &[SchemaAction]) -> Result<Vec<EventTriggers>> {
        let schema = self.cluster.schema();
        for action in actions {
            if let SchemaAction::Truncate { table, if_exists: false, .. } = action {
                NameResolver { schema: &*schema, text: self.text }.table(table)?;
            }
        }
        let tables = truncated_tables(actions, &*schema);
        let mut all = Vec::with_capacity(tables.len());
        for table in &tables {
            schema.with_change(&SchemaChange::Truncate { table: table.name.clone() })?;
            let on = PrivilegeTarget::Table(table.name.clone());
            self.cluster.authorize(&[RequiredRights { on, rights: Rights::TRUNCATE }])?;
            if table.constraints.referenced_by.iter().any(|child| tables.iter().all(|other| other.id != *child)) {
                let message = format!("table \"{}\" can not be truncated: a foreign key references it", table.name);
                let hint = "truncate both tables in one statement, or use CASCADE";
                return Err(Error::new(Code::InUse, message).with_hint(hint));
            }
            let event = TableEvent { table: Arc::clone(table), event: TriggerEvent::Truncate, assigned: Vec::new() };
            all.push(EventTriggers::new(&event, &*schema));
        }
        Ok(all)
    }
}

impl Firing<'_> {
    async fn delete_all_rows(&mut self, table: &Table) -> Result<()> {
        let table = Name { text: table.name.clone(), at: None };
        let delete = Delete { with: None, table, alias: None, using: Vec::new(), selection: None, returning: None };
        let locked = lock_rows_of(self.execution, &Statement::Delete(delete)).await;
        let locked = locked.map_err(|error| match error.code {
            Code::LimitExceeded => error.with_hint("disable the triggers on TRUNCATE, so that it need not delete rows"),
            _ => error,
        })?;
        if let ComputedChange::Existing(target, rows) = locked {
            for row in rows {
                self.add_change(&target.table, change_between(&target.table, row.versions, &[])?);
            }
        }
        Ok(())
    }
}
