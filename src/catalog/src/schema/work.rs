//! The work that every master must do before a pending schema change can be committed.

use crate::op::FORMAT_WITH_DDL_BATCHES;
use crate::schema::{PendingChange, Schema, SchemaChangeId};
use crate::state::State;
use model::{Alteration, Index, SchemaChange, Table, TableId, TransactionId};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The work needed on existing rows, in increasing order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExistingRowsAction {
    None,
    /// Validate the existing rows against the new constraints, which already apply to new writes.
    Check,
    /// Fills in the missing columns of the existing rows, and validates the rows.
    Backfill,
    /// Copy the rows of the table that this one replaces to their new buckets, and validate them.
    Reshard,
}

/// The work on one table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PendingTableWork {
    /// The definition that its space must match, with all indexes.
    pub table: Table,
    pub rows: ExistingRowsAction,
    /// Whether a unique index is built on existing rows.
    pub adds_unique: bool,
    /// The table whose place this one takes at the commit, with a new primary key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<TableId>,
    /// For a step of a draft or a new label, the definition with which the existing rows are checked or copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_as: Option<Table>,
}

impl PendingTableWork {
    pub(crate) fn new(table: Table) -> Self {
        Self { table, rows: ExistingRowsAction::None, adds_unique: false, replaces: None, read_as: None }
    }

    /// The table, and the one that it replaces.
    pub fn tables(&self) -> impl Iterator<Item = TableId> {
        self.replaces.into_iter().chain([self.table.id])
    }

    pub(crate) fn add_index(&mut self, index: Index) {
        // Old rows lack an added column, so Tarantool would index NULL instead of the column's default.
        let mut fills = index.columns.iter().filter_map(|at| self.table.columns.get(*at)?.added.as_ref());
        if fills.any(|value| !value.is_null()) {
            self.rows = ExistingRowsAction::Backfill;
        }
        let is_numeric = |at: &usize| self.table.columns.get(*at).is_some_and(|it| it.ty == model::ColumnType::NUMERIC);
        if index.unique && self.rows == ExistingRowsAction::None && index.columns.iter().any(is_numeric) {
            self.rows = ExistingRowsAction::Check;
        }
        self.adds_unique |= index.unique;
        self.table.indexes.push(index);
    }
}

impl Schema {
    /// Whether a unique index is being built on the table's rows.
    pub fn is_building_unique_index(&self, table: TableId) -> bool {
        self.pending.iter().any(|pending| match (&pending.staging, &pending.change) {
            (Some(staging), _) => staging.work.iter().any(|work| work.table.id == table && work.adds_unique),
            (None, SchemaChange::CreateIndex { index, .. }) => index.unique && pending.table == table,
            _ => false,
        })
    }
}

impl State {
    /// The work for all pending changes.
    pub fn pending_table_work(&self) -> Cow<'_, [PendingTableWork]> {
        match &self.schema.pending[..] {
            [only] => self.table_work(only.id),
            all => all.iter().flat_map(|pending| self.table_work(pending.id).into_owned()).collect(),
        }
    }

    /// The pending change that works on a table.
    pub fn pending_change_of(&self, table: TableId) -> Option<&PendingChange> {
        let has_table = |id| self.table_work(id).iter().flat_map(PendingTableWork::tables).any(|it| it == table);
        self.schema.pending.iter().find(|pending| has_table(pending.id))
    }

    /// The transaction whose pending step works on a table.
    pub fn drafter_at_work_on(&self, table: TableId) -> Option<TransactionId> {
        self.pending_change_of(table)?.step().map(|(transaction, _)| transaction)
    }

    /// The work for a change; empty if it is not pending, or only drops or truncates.
    pub fn table_work(&self, change: SchemaChangeId) -> Cow<'_, [PendingTableWork]> {
        let Some(pending) = self.schema.pending.find(change) else { return Cow::default() };
        if let Some(staging) = &pending.staging {
            return Cow::Borrowed(&staging.work);
        }
        let Some(table) = self.table_by_id(pending.table) else { return Cow::default() };
        let mut work = PendingTableWork::new(Table::clone(table));
        match &pending.change {
            SchemaChange::CreateTable { .. } => {}
            SchemaChange::CreateIndex { index, .. } => work.add_index(index.clone()),
            SchemaChange::AlterTable { alteration: Alteration::AddCheck { .. }, .. } => {
                work.rows = ExistingRowsAction::Check
            }
            SchemaChange::AlterTable { alteration, .. } => {
                // Cannot fail: `validate_alteration` has already tried it.
                let _ = alteration.apply(&mut work.table);
                if matches!(alteration, Alteration::SetNotNull { .. }) {
                    work.rows = ExistingRowsAction::Check;
                }
            }
            _ => return Cow::default(),
        }
        Cow::Owned(vec![work])
    }

    /// Whether buckets must not move: a row that moves while masters scan a table could be missed by all of them.
    /// Nor do the copies move that a draft has made.
    pub fn schema_change_blocks_moves(&self) -> bool {
        let reads_buckets = |work: &PendingTableWork| work.rows != ExistingRowsAction::None && !work.table.is_global();
        self.format >= FORMAT_WITH_DDL_BATCHES && self.pending_table_work().iter().any(reads_buckets)
            || self.transactions.drafts().any(|(_, draft)| draft.has_copied_rows())
    }
}
