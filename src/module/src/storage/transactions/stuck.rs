//! Commits that are decided, but whose rows cannot be written because the disk or the memory is full.
//!
//! Such a commit keeps its locks and is tried again. Meanwhile readers see its intents in place of the stored rows, and
//! the status lists it.

use super::commit::{WrittenBuckets, on_failed_write};
use super::definitions::last_truncation_of;
use super::host::FiberHost;
use super::{Transactions, existing};
use crate::host::{Deadline, clock, logical_clock};
use crate::local::{disk_full, headroom};
use crate::node::progress::InDoubt;
use crate::storage::read_views;
use crud::Layout;
use crud::batch::RowRef;
use crud::ordered_key::KeyFormat;
use crud::overlay::{SharedOverlay, Version};
use model::{Code, Error, Result, TableId, Timestamp, TransactionId, sqlstate};
use transactions::Phase;
use transactions::participant::{Horizon, TableIntents};
use transactions::steps::participant::{SLICE_BYTES, intents_of};

const RETRY_MS: u64 = 500;

pub(super) struct StuckCommit {
    cause: Error,
    since_s: f64,
    retry_at: Deadline,
    /// Its home as last seen, which its phase does not name during an attempt.
    home: String,
}

/// The rows of the stuck commits that a read of a table must see.
#[inline]
pub fn rows(table: TableId, horizon: Horizon) -> Vec<SharedOverlay> {
    let Some(all) = existing().filter(|all| !all.stuck.borrow().is_empty()) else { return Vec::new() };
    let truncation = last_truncation_of(table).unwrap_or_default();
    all.participants.borrow().stuck_rows(table, truncation, horizon).cloned().collect()
}

/// Returns the newest version of a row, if a stuck commit has it.
#[cold]
pub fn version(layout: &Layout, row: RowRef<'_>) -> Result<Option<Version>> {
    let key = row.ordered_key(&KeyFormat::of_primary_key(layout))?;
    Ok(rows(layout.table.id, Horizon::Latest(Timestamp::MAX)).iter().find_map(|it| it.borrow().get(&key).cloned()))
}

/// Restarts the queries that read these tables without a snapshot, whose scans could disagree about the commit.
fn restart_queries(intents: &[TableIntents]) {
    let cause = Error::new(Code::SchemaChanged, "a commit to a table was delayed while a query read it");
    intents.iter().for_each(|it| read_views::invalidate(Some(it.rows.borrow().layout().table.id), &cause));
}

impl Transactions {
    /// Like `apply_prepared`, with as much headroom as it needs. After `Storage` the commit is stuck.
    pub(super) fn apply_committed(
        &'static self,
        id: TransactionId,
        at: Timestamp,
        written: &mut WrittenBuckets,
    ) -> Result<()> {
        // A failed write of the WAL ends all snapshots, so the disk must first have taken a probe.
        if let Some(stuck) = self.stuck.borrow().get(&id)
            && (disk_full::is_failing() || !stuck.retry_at.has_passed())
        {
            return Err(stuck.cause.clone());
        }
        let (intents, epoch) = (intents_of(&FiberHost(self), id)?, self.epoch.get());
        for table in intents.iter().map(|it| it.rows.borrow().layout().table.id) {
            crate::storage::table_locks::await_settled(table)?;
        }
        let applied = headroom::retry(headroom::STEPS_MAX, || {
            logical_clock::with_stamp(at, || self.apply_prepared(id, written))
                .inspect_err(|_| on_failed_write(&intents))
        });
        match &applied {
            Ok(()) if self.stuck.borrow().contains_key(&id) => {
                log::info!("transaction {id} is applied");
                restart_queries(&intents);
            }
            Err(error) if error.code == Code::Storage && self.epoch.get() == epoch => {
                self.participants.borrow_mut().get(id)?.stuck_at = Some(at);
                self.set_stuck(id, &intents, error);
            }
            _ => {}
        }
        applied
    }

    fn set_stuck(&self, id: TransactionId, intents: &[TableIntents], cause: &Error) {
        let retry_at = Deadline::after_ms(RETRY_MS);
        let first = || {
            log::error!("transaction {id} is committed, but its rows cannot be written yet and stay locked: {cause}");
            restart_queries(intents);
            StuckCommit { cause: cause.clone(), since_s: clock::now_s(), retry_at, home: String::new() }
        };
        let again = |stuck: &mut StuckCommit| (stuck.cause, stuck.retry_at) = (cause.clone(), retry_at);
        self.stuck.borrow_mut().entry(id).and_modify(again).or_insert_with(first);
        if cause.sqlstate() == sqlstate::DISK_FULL {
            disk_full::require_space(intents.iter().map(|it| it.rows.borrow().bytes()).sum::<usize>().min(SLICE_BYTES));
        }
    }

    /// Returns the entry of the status for a transaction, if it is stuck.
    pub(super) fn describe_stuck(&self, id: TransactionId) -> Option<InDoubt> {
        let mut all = self.stuck.borrow_mut();
        let stuck = all.get_mut(&id)?;
        if let Some(Phase::Prepared { home }) = self.phase(id) {
            stuck.home = home.to_string();
        }
        let (waited_ms, error) = (((clock::now_s() - stuck.since_s) * 1e3) as u64, Some(stuck.cause.message.clone()));
        Some(InDoubt { id: id.to_string(), home: stuck.home.clone(), waited_ms, error })
    }
}
