//! ADD COLUMN of a *numbered* column: SERIAL, an identity, or one whose default is `nextval`.
//!
//! Masters cannot take numbers from a sequence while they rewrite rows. So a table with rows gets the column in three
//! steps: it is added as nullable, an UPDATE numbers the rows, and the rest of the statement adds its constraints. An
//! empty table gets a NOT NULL column in one batch, which fails if a row arrives meanwhile.
//!
//! Where the session allows it, the steps are one transaction even if the statement runs by itself. Otherwise the UPDATE
//! could deadlock with the table's writers, and a crash would leave the column half done.

use crate::ddl::constraints::alter_table_change;
use crate::exec::Execution;
use crate::exec::unfinished::undo_deadline;
use crate::parse::parse;
use crate::statement::{SchemaAction, Statement, TableAlterationDraft};
use model::trigger::TriggerEvent;
use model::{Alteration, Code, Column, Error, PrivilegeTarget, RequiredRights, Result, Rights};
use sql_cluster::TransactionBoundary;
use sql_syntax::Name;
use sql_syntax::parts::quoted_text;
use std::time::Instant;

struct NumberedColumn<'a> {
    table: &'a Name,
    column: &'a Column,
    if_not_exists: bool,
}

impl<'a> NumberedColumn<'a> {
    fn of(action: &'a SchemaAction) -> Option<Self> {
        let SchemaAction::AlterTable { table, alteration, .. } = action else { return None };
        let TableAlterationDraft::AddColumn { column, if_not_exists, .. } = &**alteration else { return None };
        column.generated.as_ref()?.sequence().map(|_| Self { table, column, if_not_exists: *if_not_exists })
    }

    fn name(&self) -> Name {
        Name { text: self.column.name.clone(), at: None }
    }

    fn action(&self, alteration: TableAlterationDraft) -> SchemaAction {
        SchemaAction::AlterTable { table: self.table.clone(), if_exists: false, alteration: Box::new(alteration) }
    }
}

pub(super) fn adds_numbered_column(action: &SchemaAction) -> bool {
    NumberedColumn::of(action).is_some()
}

impl Execution<'_> {
    /// Applies actions of which some add numbered columns.
    ///
    /// Errors: those of the actions and of the UPDATE; `Unsupported` if rows need numbers, and the table has triggers
    /// on UPDATE or the column is not added first.
    pub(super) async fn apply_with_numbered_columns(&self, actions: &[SchemaAction], deadline: Instant) -> Result<()> {
        // The dry run also checks ownership: only the owner may learn whether a table has rows.
        let (_, after) = self.draft_batch(actions, deadline).await?;
        let mut in_steps = None;
        for (at, action) in actions.iter().enumerate() {
            let Some(added) = NumberedColumn::of(action) else { continue };
            let table = self.cluster.schema().table(&added.table.text);
            let has_column = table.as_ref().is_some_and(|table| table.column_position(&added.column.name).is_some());
            if at == 0 && (table.is_none() || added.if_not_exists && has_column) {
                continue;
            }
            let needs_numbers = table.is_some() && self.has_rows_to_number(&added).await?;
            // Without NOT NULL, nothing would stop a batch from leaving a row without its number.
            if !needs_numbers && !added.column.nullable {
                continue;
            }
            if at > 0 {
                let message =
                    format!("numbering the rows in column \"{}\" must be the first change", added.column.name);
                return Err(Error::new(Code::Unsupported, message).with_hint("add the column in a call of its own"));
            }
            in_steps = Some(added);
        }
        let Some(added) = in_steps else { return self.apply_as_batch(actions, deadline).await };
        let drafting = self.in_own_transaction(&[&added.table.text], &*after)?;
        let execution = Execution { cluster: drafting.as_ref().unwrap_or(self.cluster), ..*self };
        execution.add_in_steps(&added, &actions[1..], deadline).await
    }

    /// Whether a statement begins by numbering rows, which commits the transaction even if the table is temporary.
    pub(super) async fn numbers_existing_rows(&self, statement: &Statement) -> Result<bool> {
        let Statement::Schema(statement) = statement else { return Ok(false) };
        let Some(added) = statement.actions.first().and_then(NumberedColumn::of) else { return Ok(false) };
        let table = self.cluster.schema().table(&added.table.text);
        let is_new = table.is_some_and(|table| table.column_position(&added.column.name).is_none());
        Ok(is_new && self.has_rows(&added.table.text).await?)
    }

    /// Adds the column, numbers the rows and applies `rest`. Drops the column again after a failure.
    async fn add_in_steps(&self, added: &NumberedColumn<'_>, rest: &[SchemaAction], deadline: Instant) -> Result<()> {
        let column = Column { nullable: true, ..added.column.clone() };
        let first = TableAlterationDraft::AddColumn { column, if_not_exists: false, constraints_after: 0 };
        let drop_column = Alteration::DropColumn { column: added.column.name.clone() };
        let drop_column = alter_table_change(&added.table.text, drop_column);
        let undo = self.apply_first_step(added.action(first), drop_column, deadline).await?;
        // This action keeps the positions of the others, by which USING finds the table before the statement.
        let nullability = added.action(match added.column.nullable {
            true => TableAlterationDraft::DropNotNull { column: added.name() },
            false => TableAlterationDraft::SetNotNull { column: added.name() },
        });
        let last: Vec<SchemaAction> = std::iter::once(nullability).chain(rest.iter().cloned()).collect();
        let finished = match self.number_rows(added, deadline).await {
            Ok(()) => self.apply_as_batch(&last, deadline).await,
            failed => failed,
        };
        let Err(error) = finished else {
            undo.dismiss();
            return Ok(());
        };
        if self.cluster.has_transactional_ddl() {
            return Err(error);
        }
        let dropped = TableAlterationDraft::DropColumn { column: added.name(), if_exists: true, cascade: false };
        match self.apply_schema_action(&added.action(dropped), None, undo_deadline()).await {
            Ok(_) => {
                undo.dismiss();
                Err(error)
            }
            Err(_) => {
                let message =
                    format!("column \"{}\" was added, but not completed: {}", added.column.name, error.message);
                Err(Error::new(Code::Unknown, message).with_hint("drop the column, and add it again"))
            }
        }
    }

    async fn has_rows_to_number(&self, added: &NumberedColumn<'_>) -> Result<bool> {
        let has_rows = self.has_rows(&added.table.text).await?;
        let table = self.cluster.schema().table(&added.table.text);
        if has_rows && table.is_some_and(|table| table.has_triggers_on(TriggerEvent::Update)) {
            let message = format!("numbering the rows of \"{}\" would fire its triggers on UPDATE", added.table.text);
            return Err(Error::new(Code::Unsupported, message).with_hint("DISABLE them while the column is added"));
        }
        Ok(has_rows)
    }

    async fn number_rows(&self, added: &NumberedColumn<'_>, deadline: Instant) -> Result<()> {
        if !self.has_rows_to_number(added).await? {
            return Ok(());
        }
        let on = PrivilegeTarget::Table(added.table.text.clone());
        self.cluster.authorize(&[RequiredRights { on, rights: Rights::UPDATE }])?;
        let column = quoted_text(&added.column.name);
        let mut statement = parse(&format!("UPDATE t SET {column} = DEFAULT WHERE {column} IS NULL"))?.statement;
        let Statement::Update(update) = &mut statement else {
            return Err(Error::internal("the statement that numbers rows is not an UPDATE"));
        };
        update.table = added.table.clone();
        self.dml_execution(&statement).run(&statement, &self.context.began_writing, &|_| Ok(())).await?;
        if self.cluster.has_transactional_ddl() {
            return Ok(());
        }
        // The next schema change checks the rows, and sees only committed ones.
        self.cluster.end_transaction(TransactionBoundary::AfterSchemaChange, deadline).await?;
        self.cluster.end_transaction(TransactionBoundary::BeforeSchemaChange, deadline).await
    }
}
