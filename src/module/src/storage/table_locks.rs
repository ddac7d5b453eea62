//! Keeps writers out of the tables that a transaction has locked, and of spaces that a draft has left too strict.
//!
//! Coordinators make statements wait for table locks. This check also stops tasks, `box.space`, and coordinators that
//! have not seen a lock.

use super::{TableSet, spaces};
use crate::host::Deadline;
use crate::node;
use catalog::transactions::OpenTransactions;
use catalog::{Shared, State};
use model::table_lock::LockTarget;
use model::{Code, Error, Result, Table, TableId, TransactionId};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// How long a commit waits for its spaces before it is tried again.
const SETTLE_MS: u64 = 5_000;

#[derive(Default)]
struct Barriers {
    open: Shared<OpenTransactions>,
    /// The spaces that still have a unique index or a NOT NULL that their tables have lost with the end of a draft,
    /// each with the `State::spaces_version` that removes it.
    unsettled: BTreeMap<TableId, u64>,
}

tx_local! {
    static BARRIERS: RefCell<Barriers> = RefCell::default();
}

pub(super) fn apply_catalog(state: &State, before: &TableSet, now: &TableSet, is_writable: bool) {
    let is_too_strict = |table: &Table| {
        !matches!(
            (spaces::uniqueness_matches_definition(table), spaces::nullability_matches_definition(table)),
            (Ok(true), Ok(true))
        )
    };
    let version = |tables: &TableSet, id| tables.committed(id).map(|layout| layout.table.version);
    let has_ended = |id: &TableId| !now.is_drafted(*id) || version(before, *id) != version(now, *id);
    let ended = before.drafted.keys().copied().filter(has_ended).filter_map(|id| now.committed(id));
    let strict =
        ended.filter(|it| is_writable && is_too_strict(&it.table)).map(|it| (it.table.id, state.spaces_version()));
    let reconciled = node::get().map_or(0, |node| node.status.reconciled.get().1);
    BARRIERS.with_borrow_mut(|barriers| {
        barriers.open = state.transactions.clone();
        barriers.unsettled.extend(strict);
        barriers.unsettled.retain(|_, version| is_writable && *version > reconciled);
    });
}

pub fn is_unsettled(table: TableId) -> bool {
    BARRIERS.with_borrow(|barriers| barriers.unsettled.contains_key(&table))
}

/// The tables that a writer without a lock cannot write.
pub(super) fn closed_tables() -> Vec<TableId> {
    BARRIERS.with_borrow(|it| {
        let locked = it.open.locks.iter().filter_map(|lock| match lock.target {
            LockTarget::Table(id) if it.open.blocks_writer(None, lock.target) => Some(id),
            _ => None,
        });
        locked.chain(it.unsettled.keys().copied()).collect()
    })
}

#[inline]
pub(super) fn is_closed_to(writer: Option<TransactionId>, table: TableId) -> bool {
    BARRIERS
        .with_borrow(|it| it.open.blocks_writer(writer, LockTarget::Table(table)) || it.unsettled.contains_key(&table))
}

/// Errors: `BucketLocked`, on which routers retry.
#[inline]
pub(super) fn check_writer(writer: Option<TransactionId>, table: &Table) -> Result<()> {
    if is_closed_to(writer, table.id) { Err(locked_error(table)) } else { Ok(()) }
}

/// Like `check_writer`, for Tarantool's own functions, which also reach the spaces of uncommitted tables.
pub(super) fn check_external_writer(table: &Table) -> Result<()> {
    if super::get()?.tables().is_drafted(table.id) { Err(locked_error(table)) } else { check_writer(None, table) }
}

fn locked_error(table: &Table) -> Error {
    Error::new(Code::BucketLocked, format!("table \"{}\" is locked by a transaction", table.name))
        .with_hint("find it in pg_locks")
}

/// Waits until the space of a table accepts all rows that its definition does. Errors: `Timeout`.
pub(super) fn await_settled(table: TableId) -> Result<()> {
    let is_settled = || (!is_unsettled(table)).then_some(());
    super::get()?.reassigned.wait_until(Deadline::after_ms(SETTLE_MS), "the new definition of a space", is_settled)
}
