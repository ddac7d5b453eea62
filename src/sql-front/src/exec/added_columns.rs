//! Computes the value that ADD COLUMN gives to the existing rows, if its default reads the session, as CURRENT_USER does.
//!
//! That needs a query, which `ddl::new_column` cannot run. It finds the value as the constant default of the column.

use crate::exec::Execution;
use crate::program::user_calls::{parse_if_calling, parse_if_postponed};
use crate::statement::{SchemaAction, SchemaStatement, Statement, TableAlterationDraft};
use model::{Column, CompiledExpression, Generated, Result};
use sql_syntax::call::ExprRewriteHazards;

/// Returns a default that reads the session, and has one value throughout a statement.
fn stable_session_default(column: &Column) -> Option<&CompiledExpression> {
    let Some(Generated::Computed(default)) = &column.generated else { return None };
    let hazards = ExprRewriteHazards::of(&parse_if_postponed(default)?, &|_| false);
    let varies = hazards.is_volatile || hazards.has_subquery || hazards.reads_other_rows || hazards.returns_rows;
    (!varies && parse_if_calling(default).is_none()).then_some(default)
}

fn adds_session_default(action: &SchemaAction) -> bool {
    let SchemaAction::AlterTable { alteration, .. } = action else { return false };
    matches!(&**alteration, TableAlterationDraft::AddColumn { column, .. } if stable_session_default(column).is_some())
}

impl Execution<'_> {
    /// None if the statement adds no such column.
    ///
    /// Errors: those of the defaults.
    pub(super) async fn with_values_for_existing_rows(
        &self,
        written: &SchemaStatement,
    ) -> Result<Option<SchemaStatement>> {
        let schema = self.cluster.schema();
        if !(written.actions.iter().any(adds_session_default) && schema.uses_binder() && schema.supports_format_25()) {
            return Ok(None);
        }
        let (mut filled, writes) = (written.clone(), self.dml_execution(&Statement::Schema(written.clone())));
        for action in &mut filled.actions {
            if let SchemaAction::AlterTable { table, alteration, .. } = action
                && let TableAlterationDraft::AddColumn { column, if_not_exists, .. } = &mut **alteration
                && let Some(table) = schema.table(&table.text)
                && !(*if_not_exists && table.column_position(&column.name).is_some())
                && let Some(default) = stable_session_default(column)
            {
                let mut values = writes.query_default(default, column.ty, 1).await?;
                column.default = values.pop();
            }
        }
        Ok(Some(filled))
    }
}
