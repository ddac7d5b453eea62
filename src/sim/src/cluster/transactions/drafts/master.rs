//! A master's spaces and their rows. Mirrors the module's `schema::{build, reconciler}` and `storage::table_locks`.

use super::is_changed_by_drafts;
use crate::cluster::node::{OnDurable, Process};
use crate::cluster::store::{Change, WriteId};
use crate::cluster::transactions::coordinator::CALL_US;
use crate::cluster::transactions::fibers::Fiber;
use crate::cluster::transactions::messages::{Answer, DONE};
use crate::cluster::transactions::tables;
use crate::cluster::world::World;
use crate::scenario::Defect;
use catalog::transactions::busy_error;
use catalog::{ExistingRowsAction, PendingTableWork, SchemaChangeId, State};
use crud::Layout;
use crud::batch::no_such_table;
use crud::ordered_key::KeyFormat;
use crud::overlay::{SharedOverlay, Version};
use model::table_lock::{LockTarget, TableLockMode};
use model::{LockMode, Result, TableId, TransactionId};
use std::collections::BTreeSet;
use std::sync::Arc;
use transactions::held_tables::HeldTable;
use transactions::locks::LockName;
use transactions::participant::{Horizon, ReadScope, TableIntents, lost_error};
use transactions::protocol::Context;

#[derive(Clone, Copy, Debug)]
pub enum TableCall {
    /// Succeeds once no other transaction has a weak lock or uncommitted rows in the way of a lock.
    Holders {
        index: u64,
        requester: TransactionId,
        table: TableId,
        mode: TableLockMode,
        waits: bool,
    },
    /// Without a transaction, it stands for a write of a task or of `box.space`.
    Insert {
        table: TableId,
        row: WriteId,
    },
    Read(TableId),
    RollBack {
        to: u32,
    },
}

/// The layout of a committed table, or of one in a draft.
pub fn layout_of(state: &State, id: TableId) -> Option<Arc<Layout>> {
    let drafted = state.transactions.drafts().find_map(|(_, draft)| Some(draft.tables().get(&id)?.arc()));
    let table = drafted.or_else(|| Some(state.all_tables().find(|table| table.id == id)?.arc()))?;
    Some(Arc::new(Layout::new(table)))
}

fn row_numbers(rows: &SharedOverlay) -> Vec<WriteId> {
    rows.borrow().after(&[]).map(|(_, version)| tables::parse(&version.tuple).0).collect()
}

/// The changes that apply a transaction's rows.
pub fn inserts_of(intents: &[TableIntents]) -> impl Iterator<Item = Change> {
    intents.iter().filter(|it| is_changed_by_drafts(&it.rows.borrow().layout().table)).flat_map(|it| {
        let table = it.rows.borrow().layout().table.id;
        row_numbers(&it.rows).into_iter().map(move |row| Change::Insert(table, row))
    })
}

impl Process {
    fn uncommitted_rows(&self, id: Option<TransactionId>, table: TableId) -> Vec<WriteId> {
        let participants = self.transactions.participants.borrow();
        id.and_then(|id| participants.find(id)?.rows_of(table)).map(row_numbers).unwrap_or_default()
    }

    fn visible_rows(&self, id: Option<TransactionId>, table: TableId) -> Result<BTreeSet<WriteId>> {
        let stored = self.store.spaces.get(&table).ok_or_else(|| no_such_table(table))?;
        Ok(stored.iter().copied().chain(self.uncommitted_rows(id, table)).collect())
    }

    /// Checks a transaction's rows against the definitions of the tables that no draft has changed.
    pub fn check_undrafted_tables(&self, id: TransactionId) -> Result<()> {
        let is_drafted = |table| self.state.transactions.drafts().any(|(_, it)| it.tables().contains_key(&table));
        let participants = self.transactions.participants.borrow();
        let held = participants.find(id).ok_or_else(lost_error)?.held_tables.iter();
        held.filter(|it| !is_drafted(it.table.id))
            .try_for_each(|it| it.check(self.state.table_named_like(&it.table), 0))
    }

    fn stage_row(&self, context: &Context, layout: &Arc<Layout>, row: WriteId) -> Result<()> {
        let (mut participants, table) = (self.transactions.participants.borrow_mut(), layout.table.id);
        let participant = participants.active(context.id)?;
        if context.command < participant.command_min {
            return Err(lost_error());
        }
        participant.begin_command(context.command);
        let tuple = tables::tuple(row, Default::default());
        let (key, bucket) =
            (KeyFormat::of_primary_key(layout).encode_tuple(&tuple), crud::row::bucket_of_stored(&tuple)?);
        participants.try_lock(
            context.id,
            &LockName { bucket, table, index: 0, key: &key }.encode(),
            LockMode::Update,
        )?;
        let participant = participants.active(context.id)?;
        if !participant.held_tables.contains(table) {
            participant.hold(HeldTable { table: Arc::clone(&layout.table), truncation: 0 });
        }
        participant.write(layout, 0, key.into(), Version { tuple, exists: true });
        Ok(())
    }

    fn undo_rows(&self, context: &Context, to: u32) -> Result<()> {
        let mut participants = self.transactions.participants.borrow_mut();
        let participant = participants.active(context.id)?;
        if participant.refuse_commands_below(context.command) {
            let position = participant.rewind_to(to, false);
            participants.undo(context.id, position, usize::MAX);
        }
        Ok(())
    }

    /// The change that gives a space its rows for the pending schema change.
    fn fill_space(&self, work: &PendingTableWork) -> Result<Change> {
        let mut rows = self.store.spaces.get(&work.table.id).cloned().unwrap_or_default();
        if let Some(old) = work.replaces.filter(|_| work.rows == ExistingRowsAction::Reshard) {
            rows.extend(self.visible_rows(self.state.drafter_at_work_on(old), old)?);
        }
        Ok(Change::Space(work.table.id, Some(rows)))
    }
}

impl World {
    /// On a master, creates the spaces that the catalog needs, and drops the others.
    pub(super) fn reconcile_spaces(&mut self, number: u64) {
        let drops_early = self.options.defect == Some(Defect::DropsEarlierSuccessors);
        let Some(Process { state, store, transactions, is_writable: true, .. }) = self.process(number) else { return };
        let Some(due) = transactions.term.map(|term| (term, state.spaces_version())) else { return };
        if std::mem::replace(&mut transactions.drafts.reconciled, due) == due {
            return;
        }
        let (mut needed, work) = (state.spaces(), state.pending_table_work());
        if drops_early {
            let is_seen =
                |table| state.transactions.drafts().any(|(id, _)| state.view(id).table_by_id(table).is_some());
            needed.retain(|table, _| state.table_by_id(*table).is_some() || is_seen(*table));
        }
        let unneeded =
            store.spaces.keys().filter(|id| !needed.contains_key(id) && work.iter().all(|it| it.table.id != **id));
        let mut changes: Vec<_> = unneeded.map(|id| Change::Space(*id, None)).collect();
        let missing = needed.keys().filter(|id| !store.spaces.contains_key(id));
        changes.extend(missing.map(|id| Change::Space(*id, Some(BTreeSet::new()))));
        if !changes.is_empty() {
            self.write_rows(number, changes, OnDurable::Written);
        }
    }
}

impl Fiber {
    /// Does this instance's part of a schema change, and reports it. After an error the leader asks again.
    pub async fn build_spaces(&self, id: SchemaChangeId) -> Result<()> {
        let is_due = |it: &mut Process| it.state.schema.pending.has(id) && !it.schema.contains_key(&id);
        let deadline_us = self.now_us() + CALL_US;
        self.wait_until(deadline_us, is_due).await?;
        let all = self.process(|process| process.state.table_work(id).into_owned());
        if self.process(|process| process.master_term().is_some()) {
            let is_idle = |it: &mut Process| it.has_restored_locks() && !it.transactions.has_commits_in_flight();
            self.wait_until(deadline_us, is_idle).await?;
            self.world(|world| world.reconcile_spaces(self.number));
            if !self.process(is_due) {
                return Ok(());
            }
            self.write_records(self.process(|it| all.iter().map(|work| it.fill_space(work)).collect::<Result<_>>())?)
                .await?;
            if all.iter().any(|work| work.rows == ExistingRowsAction::Reshard) {
                self.world(|world| world.report.drafts.copies += 1);
                self.await_replicas(true).await?;
            }
        }
        self.wait_until(deadline_us, |it| all.iter().all(|work| it.store.spaces.contains_key(&work.table.id))).await?;
        self.world(|world| world.change_schema(self.number, id));
        Ok(())
    }

    pub async fn serve_table(&self, context: Option<&Context>, call: &TableCall, deadline_us: u64) -> Result<Answer> {
        match *call {
            TableCall::Holders { index, requester, table, mode, waits } => {
                self.await_entry(index, deadline_us).await?;
                let is_free = |Process { transactions: all, .. }: &mut Process| {
                    let mut others = all.drafts.weak_locks.iter().filter(|(id, _)| **id != requester);
                    others.all(|(_, locks)| !locks.conflicts_with(LockTarget::Table(table), mode))
                        && all
                            .participants
                            .borrow()
                            .iter()
                            .all(|(id, it)| id == requester || it.rows_of(table).is_none())
                };
                self.wait_until(if waits { deadline_us } else { 0 }, is_free).await.map_err(|_| busy_error())?;
            }
            TableCall::Insert { table, row } => self.insert(context, table, row).await?,
            TableCall::Read(table) => {
                let horizon = Horizon::Latest(self.state(|all| all.clock));
                let is_free = |it: &mut Process| {
                    it.transactions.participants.borrow().awaited_commit(table, ReadScope::Table, horizon).is_none()
                };
                self.wait_until(deadline_us, is_free).await?;
                self.check_serving()?;
                let rows = self.process(|process| process.visible_rows(context.map(|it| it.id), table))?;
                return self.await_replicas(false).await.map(|()| Answer::Space(rows));
            }
            TableCall::RollBack { to } => self.process(|it| it.undo_rows(context.ok_or_else(lost_error)?, to))?,
        }
        Ok(DONE)
    }

    async fn insert(&self, context: Option<&Context>, table: TableId, row: WriteId) -> Result<()> {
        self.check_serving()?;
        self.world(|world| world.reconcile_spaces(self.number));
        let layout = self.process(|process| layout_of(&process.state, table)).ok_or_else(|| no_such_table(table))?;
        let writer = context.map(|context| context.id);
        // The requester of a lock waits for the transactions that have written the table before.
        let is_refused = self.process(|it| {
            it.state.transactions.blocks_writer(writer, LockTarget::Table(table))
                && it.uncommitted_rows(writer, table).is_empty()
        });
        if is_refused && !self.has_defect(Defect::IgnoresTableLocks) {
            return Err(busy_error());
        }
        if let Some(context) = context {
            return self.process(|process| process.stage_row(context, &layout, row));
        }
        self.world(|world| world.write_rows(self.number, vec![Change::Insert(table, row)], OnDurable::Written));
        self.await_replicas(true).await
    }
}
