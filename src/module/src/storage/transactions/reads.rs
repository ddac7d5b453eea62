//! Decides which rows a read sees: the newest in box or those of a snapshot, overlaid by the transaction's own writes.

use super::history::Attachment;
use super::snapshots::PinnedSnapshot;
use super::{existing, locks};
use crate::host::{Deadline, logical_clock};
use crate::storage::{BoxCursor, TableSet};
use crud::Layout;
use crud::ordered_key::{AFTER_ALL, KeyFormat};
use crud::overlay::{MergeCursor, SharedOverlay, Version, seek_position};
use crud::read_view::ReadView;
use crud::scan::{Direction, IndexCursor};
use model::{Code, Engine, Error, Result, TableId, Timestamp, TransactionId, Validity};
use sharding::BucketRange;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use transactions::participant::{Horizon, ReadScope, StuckCommits};
use transactions::protocol::Context;

/// The rows that one read sees, and the commits that it must wait for.
pub struct Visibility {
    pub horizon: Horizon,
    /// Whether the read has passed rows of a commit that began after `horizon`. What it returns may then include later
    /// writes without that commit.
    has_passed_commit: Cell<bool>,
    stuck: StuckCommits,
    transaction: Option<TransactionId>,
    snapshot: Option<Rc<PinnedSnapshot>>,
    attachment: Option<Attachment>,
    records_reads: bool,
    /// The first command whose rows a scan must not see.
    reads_before: Option<u32>,
    /// The commit that caused the last `RowLocked` error.
    pub(super) awaited: Cell<Option<TransactionId>>,
}

impl Visibility {
    /// The newest committed rows.
    #[inline]
    pub fn latest() -> Self {
        let horizon = Horizon::Latest(logical_clock::now());
        Self {
            horizon,
            stuck: StuckCommits::Overlay,
            transaction: None,
            snapshot: None,
            attachment: None,
            records_reads: false,
            reads_before: None,
            has_passed_commit: Cell::new(false),
            awaited: Cell::new(None),
        }
    }

    /// Like `latest`, for a caller that reads box by itself, and so must wait for stuck commits too.
    pub fn stored() -> Self {
        Self { stuck: StuckCommits::Await, ..Self::latest() }
    }

    /// The rows that a request of a transaction sees. May yield.
    ///
    /// Errors: `Conflict` when the transaction has ended here; `SchemaChanged` when a statement's snapshot is gone.
    pub fn of(context: &Context, deadline: Deadline) -> Result<Self> {
        let all = super::get()?;
        context.snapshot.iter().try_for_each(|snapshot| super::await_applied(snapshot.at, deadline))?;
        let snapshot = context.snapshot.map(|snapshot| all.snapshot(context.id, snapshot)).transpose()?;
        let attachment = snapshot.as_ref().map(|snapshot| snapshot.rows.attach());
        snapshot.iter().try_for_each(|snapshot| snapshot.follow_definitions())?;
        if context.is_member {
            all.participants.borrow_mut().active(context.id)?;
        }
        Ok(Self {
            horizon: context.snapshot.map_or(Horizon::Latest(logical_clock::now()), |it| Horizon::Snapshot(it.at)),
            stuck: StuckCommits::Overlay,
            transaction: Some(context.id),
            snapshot,
            attachment,
            records_reads: context.is_serializable,
            reads_before: context.reads_before,
            has_passed_commit: Cell::new(false),
            awaited: Cell::new(None),
        })
    }

    /// Whether it sees what is in box, apart from `stuck_rows`.
    #[inline]
    pub fn is_latest(&self) -> bool {
        self.transaction.is_none()
    }

    /// Like `is_latest`, and no commit is under way that a read may have to wait for.
    #[inline]
    pub fn is_latest_without_commits(&self) -> bool {
        self.is_latest() && existing().is_none_or(|all| !all.participants.borrow().has_commits())
    }

    /// Whether a read goes on after this refusal by the bucket guard. A snapshot keeps the buckets that move away, and
    /// `old_versions` checks that it has them.
    pub fn can_read_despite(&self, refusal: &Error) -> bool {
        refusal.code == Code::WrongBucket && self.snapshot.is_some()
    }

    pub fn read_view(&self) -> Option<&Rc<RefCell<ReadView>>> {
        self.snapshot.as_ref().map(|snapshot| &snapshot.rows.view)
    }

    /// Keeps `read_view` up to date for a reader that outlives the request.
    pub fn attachment(&self) -> Option<Attachment> {
        self.attachment.clone()
    }

    /// Checks that no commit in progress blocks this read.
    ///
    /// Errors: `RowLocked` when the read must wait for a commit.
    #[inline]
    pub fn check_commits(&self, layout: &Layout, scope: ReadScope<'_>) -> Result<()> {
        let Some(all) = existing() else { return Ok(()) };
        let find = |horizon| all.participants.borrow().find_awaited_commit(layout.table.id, scope, horizon, self.stuck);
        self.awaited.set(find(self.horizon));
        if let (None, Horizon::Latest(_)) = (self.awaited.get(), self.horizon)
            && let Some(later) = find(Horizon::Latest(Timestamp::MAX))
        {
            // Only a read by key waits for later commits: a scan that waited for each of them might never run.
            if let ReadScope::Key(_) = scope { self.awaited.set(Some(later)) } else { self.has_passed_commit.set(true) }
        }
        if self.awaited.get().is_none() {
            return Ok(());
        }
        // A snapshot that lacks the table fails without waiting.
        self.old_versions(layout, &[]).inspect_err(|_| self.awaited.set(None))?;
        Err(locks::row_locked_error(&layout.table.name))
    }

    /// Waits until `check_commits` would succeed, and until the vinyl writes that the snapshot includes are visible.
    ///
    /// Errors: `Timeout`.
    pub fn await_commits(&self, layout: &Layout, scope: ReadScope<'_>, deadline: Deadline) -> Result<()> {
        self.old_versions(layout, &[])?;
        if layout.table.engine == Engine::Vinyl && self.snapshot.is_some() {
            locks::VinylWrite::await_all(deadline)?;
        }
        existing().map_or(Ok(()), |all| all.await_commits(layout.table.id, scope, self.horizon, self.stuck, deadline))
    }

    pub fn old_versions(&self, layout: &Layout, buckets: &[BucketRange]) -> Result<Option<SharedOverlay>> {
        self.snapshot.as_ref().map(|snapshot| snapshot.old_versions(layout, buckets)).transpose()
    }

    /// Errors: `Conflict` when the transaction's locks or own rows here do not fit their tables any more.
    pub fn check_definitions(&self, tables: &TableSet) -> Result<()> {
        match existing().zip(self.transaction) {
            Some((all, id)) if all.phase(id).is_some() => all.check_definitions(id, tables),
            _ => Ok(()),
        }
    }

    /// The committed rows of a table that this read sees, although they could not be written.
    pub fn stuck_rows(&self, table: TableId) -> Vec<SharedOverlay> {
        // The read view of a query without a snapshot is newer than all stuck commits: `stuck` ends older ones.
        super::stuck::rows(table, if self.snapshot.is_some() { self.horizon } else { Horizon::Latest(Timestamp::MAX) })
    }

    pub fn own_rows(&self, table: TableId) -> Option<SharedOverlay> {
        existing()?.participants.borrow().find(self.transaction?)?.rows_of(table).cloned()
    }

    /// Like `own_rows`, without the changes of the functions that the scan's query has called.
    ///
    /// Errors: `LimitExceeded`.
    pub fn own_rows_for_scan(&self, table: TableId) -> Result<Option<SharedOverlay>> {
        let (Some(all), Some(id), Some(command)) = (existing(), self.transaction, self.reads_before) else {
            return Ok(self.own_rows(table));
        };
        all.participants.borrow().find(id).map_or(Ok(None), |participant| participant.rows_before(table, command))
    }

    /// The overlays that apply to box, the lower one first.
    pub fn overlays(&self, layout: &Layout, buckets: &[BucketRange]) -> Result<Vec<SharedOverlay>> {
        let (table, old_versions) = (layout.table.id, self.old_versions(layout, buckets)?);
        Ok(old_versions.into_iter().chain(self.stuck_rows(table)).chain(self.own_rows(table)).collect())
    }

    /// Looks up a row by its key in the primary index. Returns the version that this read sees instead of the one in
    /// box; None if it sees that one.
    ///
    /// Errors: `RowLocked`; the reason why the snapshot cannot be read.
    pub fn overlaid_version(&self, layout: &Layout, buckets: &[BucketRange], key: &[u8]) -> Result<Option<Version>> {
        let key = KeyFormat::of_primary_key(layout).encode_array(key)?;
        self.check_commits(layout, ReadScope::Key(&key))?;
        self.record(|reads| reads.add_key(layout.table.id, &key));
        Ok(self.overlays(layout, buckets)?.iter().rev().find_map(|overlay| overlay.borrow().get(&key).cloned()))
    }

    /// Returns a cursor that reads an index through `base`. The caller has waited for commits.
    pub fn cursor<'v>(
        &'v self,
        layout: &Layout,
        index: u32,
        buckets: &[BucketRange],
        base: BoxCursor,
    ) -> Result<Box<dyn IndexCursor + 'v>> {
        let mut cursor: Box<dyn IndexCursor> = Box::new(base);
        for overlay in self.overlays(layout, buckets)? {
            cursor = Box::new(MergeCursor::new(cursor, overlay, index)?);
        }
        if !self.records_reads {
            return Ok(cursor);
        }
        let format = KeyFormat::of_index(layout, index)?;
        Ok(Box::new(RecordingCursor { cursor, visibility: self, index: (layout.table.id, index), format, range: None }))
    }

    /// Adds to the transaction's read set, if it is serializable.
    pub fn record(&self, add: impl FnOnce(&mut transactions::read_set::ReadSet)) {
        if let (true, Some(id), Some(all)) = (self.records_reads, self.transaction, existing())
            && let Ok(participant) = all.participants.borrow_mut().active(id)
        {
            add(&mut participant.reads);
        }
    }

    /// The timestamps at which a read of a table would return the same rows as it does now.
    pub fn validity(&self, layout: &Layout) -> Validity {
        if self.snapshot.is_some() {
            return Validity::ALWAYS;
        }
        if self.has_passed_commit.get() || !self.stuck_rows(layout.table.id).is_empty() {
            return Validity::NEVER;
        }
        let (table, applied) = (layout.table.id, crate::node::raft::applied::applied_index());
        let latest =
            if layout.is_sharded() { logical_clock::now() } else { Timestamp { index: applied, counter: u64::MAX } };
        // A commit that the read does not wait for may still get any timestamp from its lower bound on.
        let first_commit = existing().and_then(|all| {
            let participants = all.participants.borrow();
            participants.commits().filter(|(.., it)| it.rows_of(table).is_some()).map(|(_, at, _)| at).min()
        });
        let before = |at: Timestamp| Timestamp { counter: at.counter.saturating_sub(1), ..at };
        Validity { from: logical_clock::last_change(table), until: first_commit.map_or(latest, before).min(latest) }
    }
}

/// Records the index entries between each seek and the last row that was returned after it.
struct RecordingCursor<'v> {
    cursor: Box<dyn IndexCursor + 'v>,
    visibility: &'v Visibility,
    index: (TableId, u32),
    format: KeyFormat,
    /// The start of the current seek, the position that it has reached, and whether it is descending.
    range: Option<(Vec<u8>, Vec<u8>, bool)>,
}

impl RecordingCursor<'_> {
    fn flush(&mut self) {
        let Some((start, end, descending)) = self.range.take() else { return };
        let range = if descending { end..=start } else { start..=end };
        self.visibility.record(|reads| reads.add_range(self.index.0, self.index.1, range));
    }
}

impl IndexCursor for RecordingCursor<'_> {
    fn seek(&mut self, direction: Direction, parts: usize, key: &[u8]) -> Result<()> {
        self.flush();
        let start = seek_position(&self.format, direction, parts, key)?;
        self.range = Some((start.clone(), start, direction.is_descending()));
        self.cursor.seek(direction, parts, key)
    }

    fn next_into(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        let start = out.len();
        let is_found = self.cursor.next_into(out)?;
        if let Some((_, end, descending)) = &mut self.range {
            *end = match (is_found, *descending) {
                (true, _) => self.format.encode_tuple(&out[start..]),
                (false, true) => Vec::new(),
                (false, false) => vec![AFTER_ALL],
            };
        }
        Ok(is_found)
    }

    fn pause(&mut self) -> Result<()> {
        self.cursor.pause()
    }
}

impl Drop for RecordingCursor<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}
