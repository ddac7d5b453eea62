//! Executes the statements that create, drop, rename, enable and disable triggers.

use crate::ddl::triggers::{columns_of_condition, parse_condition, resolve_function, table_of_triggers};
use crate::ddl::warnings::warn;
use crate::exec::Execution;
use crate::exec::literals::Literals;
use crate::expand::cast_calls;
use crate::names::NameResolver;
use crate::rights::required_rights;
use crate::statement::{SchemaAction, SchemaStatement, Statement, TableAlterationDraft};
use model::trigger::{Trigger, TriggerChange, TriggerSelection};
use model::{Code, Error, PrivilegeTarget, Result, Table, sqlstate};
use postgres::session::Severity;
use sql_cluster::result::StatementResult;
use sql_cluster::rules::Rules;
use sql_syntax::{Name, parts};
use sqlparser::ast::SelectItem;
use std::sync::Arc;
use std::time::Instant;

impl Execution<'_> {
    /// Executes `action`, which makes this change of a table's triggers.
    pub(super) async fn change_triggers(
        &self,
        action: &SchemaAction,
        table: &Name,
        change: &TriggerChange,
        deadline: Instant,
    ) -> Result<u64> {
        let schema = self.cluster.schema();
        let action_of = |change| {
            let alteration = Box::new(TableAlterationDraft::Trigger(change));
            SchemaAction::AlterTable { table: table.clone(), if_exists: false, alteration }
        };
        match change {
            &TriggerChange::SetEnabled { triggers: TriggerSelection::All, is_enabled }
                if self.switches_foreign_keys(&table.text)? =>
            {
                let change = TriggerChange::SetEnabled { triggers: TriggerSelection::AllWithForeignKeys, is_enabled };
                self.apply_schema_action(&action_of(change), None, deadline).await
            }
            TriggerChange::Create { trigger, replace } => {
                let found = table_of_triggers(table, change, NameResolver { schema: &*schema, text: self.text })?;
                let trigger = Box::new(self.resolve_trigger(&found, trigger).await?);
                let change = TriggerChange::Create { trigger, replace: *replace };
                self.apply_schema_action(&action_of(change), None, deadline).await
            }
            // A dump switches the triggers of every table, and most have none.
            TriggerChange::SetEnabled { triggers: TriggerSelection::User | TriggerSelection::All, .. }
                if schema.table(&table.text).is_some_and(|found| found.triggers.is_empty() && !found.is_internal()) =>
            {
                schema.require_ownership(&PrivilegeTarget::Table(table.text.clone())).map(|()| 0)
            }
            _ => self.apply_schema_action(action, None, deadline).await,
        }
    }

    fn may_switch_foreign_keys(&self) -> bool {
        self.cluster.is_admin() && self.cluster.schema().supports_table_locks()
    }

    /// Whether ENABLE or DISABLE TRIGGER ALL applies to foreign keys of this table.
    ///
    /// Errors: `AccessDenied` unless the user is a superuser. But where schema changes commit by themselves, an owner's
    /// existing migrations go on switching only triggers.
    fn switches_foreign_keys(&self, table: &str) -> Result<bool> {
        let schema = self.cluster.schema();
        let Some(table) = schema.table(table).filter(has_foreign_keys) else { return Ok(false) };
        if self.cluster.is_admin() || !schema.supports_table_locks() {
            return Ok(self.may_switch_foreign_keys());
        }
        schema.require_ownership(&PrivilegeTarget::Table(table.name.clone()))?;
        let client = self.cluster.client_session();
        if table.constraints.disabled_below == 0
            && client.is_none_or(|it| it.variables().current().commits_before_schema_change)
        {
            return Ok(false);
        }
        let message = format!("only a superuser can enable or disable the foreign keys of table \"{}\"", table.name);
        Err(Error::new(Code::AccessDenied, message).with_hint("write TRIGGER USER"))
    }

    /// Looks up the names in a new trigger, and checks its condition.
    async fn resolve_trigger(&self, table: &Arc<Table>, written: &Trigger) -> Result<Trigger> {
        let schema = self.cluster.schema();
        // Authorize before the condition is planned, because its errors describe the table.
        schema.require_ownership(&PrivilegeTarget::Table(table.name.clone()))?;
        written.validate(table)?;
        let mut trigger = Trigger { function: resolve_function(&written.function, &*schema)?, ..written.clone() };
        let Some(text) = &mut trigger.condition else { return Ok(trigger) };
        cast_calls::lower_in_text(text, &*schema)?;
        if schema.uses_binder() {
            let mut literals = Literals::new(&*self.executor.engine, &schema);
            *text = literals.fix_in_condition(parse_condition(text)?, &table.name)?.unwrap_or_else(|| text.clone());
            literals.warnings.into_iter().for_each(|message| warn(message, &**self.cluster));
        }
        trigger.rules = Rules::of_definition(&*schema).recorded;
        let condition = parse_condition(text)?;
        Box::pin(self.check_trigger_condition(table, &trigger)).await?;
        let query = parts::select(vec![SelectItem::UnnamedExpr(condition.clone())], Vec::new(), None);
        for need in required_rights(&Statement::Query(Box::new(query)), &*schema)? {
            if let PrivilegeTarget::Routine(name) = need.on {
                trigger.condition_functions.push(name);
            }
        }
        trigger.condition_columns = columns_of_condition(condition)?;
        Ok(trigger)
    }

    /// Warns if DISABLE TRIGGER ALL has left foreign keys in force, unlike in PostgreSQL. A notice would not do: the
    /// dumps that use the statement hide notices.
    pub(super) fn with_trigger_warnings(
        &self,
        result: StatementResult,
        statement: &SchemaStatement,
    ) -> StatementResult {
        let schema = self.cluster.schema();
        let tables = statement.actions.iter().filter_map(table_with_all_disabled).filter_map(|name| schema.table(name));
        let warning =
            |table: Arc<Table>| format!("the foreign keys from and to table \"{}\" stay in force", table.name);
        let messages: Vec<String> =
            tables.filter(|it| has_foreign_keys(it) && !self.may_switch_foreign_keys()).map(warning).collect();
        if self.cluster.client_session().is_some() {
            for message in messages {
                self.send_notice(Severity::Warning, &Error::precise(Code::Unsupported, sqlstate::WARNING, message));
            }
            return result;
        }
        match result {
            StatementResult::Count(0) if !messages.is_empty() => StatementResult::Warnings(messages),
            StatementResult::Warnings(earlier) => StatementResult::Warnings([earlier, messages].concat()),
            other => other,
        }
    }
}

fn has_foreign_keys(table: &Arc<Table>) -> bool {
    !table.constraints.foreign_keys.is_empty() || !table.constraints.referenced_by.is_empty()
}

/// The table of DISABLE TRIGGER ALL.
fn table_with_all_disabled(action: &SchemaAction) -> Option<&str> {
    let SchemaAction::AlterTable { table, alteration, .. } = action else { return None };
    let TableAlterationDraft::Trigger(change) = &**alteration else { return None };
    matches!(change, TriggerChange::SetEnabled { triggers: TriggerSelection::All, is_enabled: false })
        .then_some(table.text.as_str())
}
