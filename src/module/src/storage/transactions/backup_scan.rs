//! `picodata.peer.export`: reads all rows of a pinned snapshot on this instance, in chunks, for a backup.
//!
//! A backup scan is one long scan of each table, so the source of a bucket move keeps its rows until that ends. It
//! reads the tables as they were defined at the snapshot, so only DROP TABLE and TRUNCATE can end it early.

use super::history::Attachment;
use super::snapshots::PinnedSnapshot;
use super::{Transactions, locks};
use crate::host::concurrently::{self, Background};
use crate::host::{Call, Deadline, cpu_yield, failpoint, fiber};
use crate::node;
use crate::replication::acks;
use crate::storage::select::ScanRegistration;
use crate::storage::{self, BoxCursor, Storage};
use crud::Layout;
use crud::batch::Tables;
use crud::read_view::{self, ReadViewScan};
use crud::slice::{SliceRange, SliceRequest};
use model::{Code, Engine, Error, Result, TableId, TransactionId};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use sharding::BucketRange;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use tasks::{Task, TaskState};
use transactions::participant::{Horizon, ReadScope, StuckCommits};
use transactions::protocol::SnapshotRef;
use wire::message::{decode, encode};
use xxhash_rust::xxh3::xxh3_64;

pub const BACKUP_SCAN_RPC: &str = "picodata.peer.export";

/// The size at which a chunk takes no more slices.
const CHUNK_BYTES: usize = 256 << 10;
/// The rows that are read between two yields: about 0.1 ms of work.
const SLICE_ROWS: usize = 256;
/// The most slices in one call, which bounds its time when they are empty.
const SLICES_MAX: usize = 256;
const TABLES_PER_YIELD: usize = 50;
/// How long opening waits for commits that are under way; shorter than the caller's timeout.
const OPEN_MS: u64 = 5_000;
/// The old versions of rows that are not read yet may take `memtx_memory` divided by this.
const MEMORY_DIVISOR: usize = 4;

#[derive(Serialize, Deserialize)]
pub struct BackupScanRequest {
    pub id: TransactionId,
    pub snapshot: SnapshotRef,
    /// Opens the scan. Without it the request reads the next `Chunk`.
    pub open: Option<BackupScanScope>,
}

/// The tables and buckets that a backup reads on one instance.
#[derive(Serialize, Deserialize)]
pub struct BackupScanScope {
    /// The tables with the versions of their definitions.
    pub tables: Vec<(TableId, u64)>,
    /// The buckets to read: sorted, without overlaps.
    pub buckets: Vec<BucketRange>,
    /// Whether chunks have rows, and not only their counts and digests.
    pub with_rows: bool,
    /// The schedules that fire in other tiers than that of this instance.
    pub foreign_schedules: BTreeSet<String>,
}

#[derive(Default, Serialize)]
pub(super) struct Chunk {
    parts: Vec<Part>,
    is_last: bool,
}

/// Some rows of one table.
#[derive(Default, Serialize)]
struct Part {
    table: TableId,
    count: u64,
    /// The sum of the rows' hashes, which depends neither on their order nor on their buckets.
    digest: u64,
    /// The rows one after another, in the form of `crud::portable`.
    rows: ByteBuf,
}

/// A scan between two requests.
pub(super) enum NextChunk {
    Unread(Box<BackupScan>),
    Prefetched(Background<Result<(Box<BackupScan>, Chunk)>>),
}

/// The scans of all tables that a backup reads on this instance.
pub(super) struct BackupScan {
    /// A scan stays when it is finished, because it tells the read view that its table needs no old versions.
    scans: Vec<TableScan>,
    /// The position in `scans` of the one that is being read.
    at: usize,
    with_rows: bool,
    foreign_schedules: BTreeSet<String>,
    _attachment: Attachment,
    _kept_buckets: Option<ScanRegistration>,
}

struct TableScan {
    layout: Arc<Layout>,
    scan: ReadViewScan,
    cursor: BoxCursor,
    truncation_count: u64,
}

pub fn serve_backup_scan(call: &mut Call<'_>) -> Result<()> {
    let [BackupScanRequest { id, snapshot, open }] = decode(call.args())?;
    let (all, storage) = (super::get()?, storage::get()?);
    let pinned = all.snapshot(id, snapshot)?;
    if let Some(scope) = open {
        let deadline = Deadline::after_ms(OPEN_MS);
        super::await_applied(snapshot.at, deadline)?;
        let scan = BackupScan::open(all, storage, &pinned, scope, deadline)?;
        pinned.backup_scan.replace(Some(NextChunk::Unread(Box::new(scan))));
        return Ok(());
    }
    failpoint::trigger("export.reading");
    let next = pinned.backup_scan.take().ok_or_else(|| Error::new(Code::Conflict, "the export has ended"))?;
    let (scan, chunk) = match next {
        NextChunk::Unread(scan) => scan.read(storage)?,
        NextChunk::Prefetched(chunk) => chunk.join()??,
    };
    if chunk.is_last {
        // Moves and writers here need not wait for the other replicasets.
        all.snapshots.unpin(id, snapshot.number..=snapshot.number);
    } else {
        // The scan goes on while this chunk travels to the command.
        let prefetch = concurrently::start("pico_export", move || scan.read(storage))?;
        pinned.backup_scan.replace(Some(NextChunk::Prefetched(prefetch)));
    }
    call.reply(&encode(&chunk)?)
}

impl BackupScan {
    /// Opens the scans of a backup's tables in a pinned snapshot.
    ///
    /// Errors: `SchemaChanged` or `WrongBucket` when buckets or definitions have changed since the pin.
    fn open(
        all: &Transactions,
        storage: &'static Storage,
        pinned: &PinnedSnapshot,
        BackupScanScope { tables, buckets, with_rows, foreign_schedules }: BackupScanScope,
        deadline: Deadline,
    ) -> Result<Self> {
        buckets.iter().try_for_each(|range| storage.guard.borrow().check_no_missing_data(*range))?;
        let kept_buckets = (!buckets.is_empty()).then(|| storage.begin_scan(&buckets)).transpose()?;
        pinned.has_opened_all_scans.set(true);
        let (view, served) = (&pinned.rows.view, storage.served_tables());
        let memory_bytes = node::get()?.config.memtx_memory_bytes as usize;
        view.borrow_mut().declare_single_scan(read_view::BYTES_MAX.max(memory_bytes / MEMORY_DIVISOR));
        let (attachment, horizon) = (pinned.rows.attach(), Horizon::Snapshot(view.borrow().timestamp()));
        let mut scans = Vec::with_capacity(tables.len());
        for (id, version) in tables {
            let layout = served.committed(id).ok_or_else(|| served.missing_table_error(id))?;
            check_version(layout, version)?;
            pinned.old_versions(layout, &buckets)?;
            let request = SliceRequest {
                layout: Arc::clone(layout),
                index: 0,
                descending: false,
                ranges: vec![SliceRange::default()],
                buckets: buckets.clone(),
                rows_max: None,
            };
            let scan = ReadViewScan::new(Rc::clone(view), request, layout.table.engine == Engine::Vinyl)?;
            scans.push(TableScan {
                layout: Arc::clone(layout),
                scan: scan.with_slice_rows(SLICE_ROWS),
                cursor: BoxCursor::new(id, 0),
                truncation_count: storage.truncations.truncation_count(id),
            });
            all.await_commits(id, ReadScope::Table, horizon, StuckCommits::Await, deadline)?;
            if scans.len() % TABLES_PER_YIELD == 0 {
                fiber::sleep_zero();
            }
        }
        locks::VinylWrite::await_all(deadline)?;
        if kept_buckets.is_some() {
            // A backup must not have rows that a failover can still take back.
            acks::await_visible_rows_replicated()?;
        }
        Ok(Self { scans, at: 0, with_rows, foreign_schedules, _attachment: attachment, _kept_buckets: kept_buckets })
    }

    /// Reads the next chunk.
    fn read(mut self: Box<Self>, storage: &Storage) -> Result<(Box<Self>, Chunk)> {
        let (mut chunk, mut bytes) = (Chunk::default(), 0);
        let (mut tuples, mut ends) = (Vec::new(), Vec::new());
        for _ in 0..SLICES_MAX {
            let Some(table) = self.scans.get_mut(self.at).filter(|_| bytes < CHUNK_BYTES) else { break };
            tuples.clear();
            ends.clear();
            self.at += usize::from(!table.next_slice(storage, &mut tuples, &mut ends)?);
            let id = table.layout.table.id;
            let mut part = chunk.parts.pop_if(|part| part.table == id).unwrap_or(Part { table: id, ..Part::default() });
            let mut start = 0;
            for end in &ends {
                match &tuples[start..*end as usize] {
                    tuple if table.layout.table.is_internal() => {
                        part.add_task(&table.layout, tuple, &self.foreign_schedules)?
                    }
                    tuple => part.add(&table.layout, tuple)?,
                }
                start = *end as usize;
            }
            if !self.with_rows {
                part.rows.clear();
            }
            chunk.parts.extend((part.count > 0).then_some(part));
            bytes += tuples.len();
            cpu_yield::yield_between_slices();
            fiber::sleep_zero();
        }
        chunk.is_last = self.at == self.scans.len();
        Ok((self, chunk))
    }
}

impl TableScan {
    /// Returns whether there may be more slices.
    ///
    /// Errors: `SchemaChanged` or `Conflict` when the snapshot has lost the table.
    fn next_slice(&mut self, storage: &Storage, tuples: &mut Vec<u8>, ends: &mut Vec<u32>) -> Result<bool> {
        let has_more = self.scan.next(&mut self.cursor, tuples, ends);
        let (table, served) = (&self.layout.table, storage.served_tables());
        let is_whole = storage.truncations.truncation_count(table.id) == self.truncation_count;
        let Some(present) = served.get(table.id).filter(|_| is_whole) else {
            let message = format!("table \"{}\" was dropped or truncated before it was read", table.name);
            return Err(Error::new(Code::SchemaChanged, message));
        };
        if table.is_internal() && table.is_relocating() {
            // The present catalog decides which tasks are hidden copies.
            check_version(present, table.version)?;
        }
        if has_more == Ok(false) {
            self.cursor.check_index()?;
        }
        has_more
    }
}

impl Part {
    fn add_task(&mut self, layout: &Layout, tuple: &[u8], foreign_schedules: &BTreeSet<String>) -> Result<()> {
        let task = Task::from_tuple(tuple)?;
        // A schedule whose table was recreated in another tier has left a cursor here. Its id is that of the cursor
        // in use, so a restore would store only one of the two.
        if task.state == TaskState::Cursor && foreign_schedules.contains(&task.name) {
            return Ok(());
        }
        self.add(layout, task.tuple_for_backup_if_running()?.as_deref().unwrap_or(tuple))
    }

    fn add(&mut self, layout: &Layout, tuple: &[u8]) -> Result<()> {
        let start = self.rows.len();
        crud::portable::write_portable(layout, tuple, &mut self.rows)?;
        self.count += 1;
        self.digest = self.digest.wrapping_add(xxh3_64(&self.rows[start..]));
        Ok(())
    }
}

fn check_version(layout: &Layout, version: u64) -> Result<()> {
    if layout.table.version == version {
        return Ok(());
    }
    Err(Error::new(Code::SchemaChanged, format!("table \"{}\" was changed", layout.table.name)))
}
