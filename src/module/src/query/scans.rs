//! Lets worker threads scan this instance's storage. Cursors stay on the tx thread, and a worker holds only their
//! numbers.
//!
//! The first slice is read when the scan is opened. If it has all the rows and no other scan shares the read view,
//! later changes do not matter. Otherwise the read view is registered to track them.

use super::replicas::ReplicaChoice;
use crate::bridge;
use crate::host::logical_clock;
use crate::host::{Deadline, cpu_yield, inbox};
use crate::storage::read_views::SharedReadView;
use crate::storage::replica::PlacementVersions;
use crate::storage::scan::ScanCursor;
use crate::storage::transactions::reads::Visibility;
use crate::storage::{self, read_views};
use async_trait::async_trait;
use model::{Code, Engine, Error, Result};
use sql::cluster::{self, Scan, ScanRequest, TupleBatch};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use transactions::participant::Horizon;
use transactions::participant::ReadScope;
use transactions::protocol::Context;

tx_local! {
    /// Cursors by number; None while one is being read.
    static CURSORS: RefCell<HashMap<u64, Option<ScanCursor>>> = RefCell::default();
    static LAST: Cell<u64> = const { Cell::new(0) };
}

/// How long one attempt to open a scan waits for commits. The worker thread repeats it while its query runs.
const COMMIT_WAIT_MS: u64 = 500;

/// Opens a scan. `context` tells which rows it sees. Called on a worker thread.
pub async fn open(
    request: ScanRequest,
    view: Arc<cluster::ReadView>,
    context: impl FnOnce() -> Result<Option<Context>> + Send + 'static,
    as_replica: Option<Arc<ReplicaChoice>>,
) -> Result<Box<dyn Scan>> {
    let (yields, request) = (request.table.engine == Engine::Vinyl, Arc::new(request));
    let mut find_context: Box<dyn FnOnce() -> Result<Option<Context>> + Send> = Box::new(context);
    loop {
        let (request, of, as_replica) = (Arc::clone(&request), Arc::clone(&view), as_replica.clone());
        let attempt = move || {
            let (context, placement) = (find_context()?, as_replica.map(|it| it.prepare_reading()).transpose()?);
            Ok((context, try_open(&request, &of, context, placement)?))
        };
        match bridge::on_tx_fiber(attempt).await? {
            (_, Some((first, cursor))) => return Ok(Box::new(OpenScan { cursor, first, yields, _read_view: view })),
            (context, None) => find_context = Box::new(move || Ok(context)),
        }
    }
}

type Opened = (Option<TupleBatch>, Option<CursorHandle>);

/// Returns None if a commit that the scan must see has not ended yet.
fn try_open(
    request: &ScanRequest,
    view: &cluster::ReadView,
    context: Option<Context>,
    as_replica: Option<PlacementVersions>,
) -> Result<Option<Opened>> {
    let (storage, deadline) = (storage::get()?, Deadline::after_ms(COMMIT_WAIT_MS));
    let mut visibility = context.map_or_else(|| Ok(Visibility::latest()), |it| Visibility::of(&it, deadline))?;
    let known = match find_read_view(request, view, &mut visibility, deadline) {
        Err(error) if error.code == Code::Timeout => return Ok(None),
        result => result?,
    };
    let own = known.clone().unwrap_or_else(read_views::create);
    let mut cursor = storage.open_scan(request, Rc::clone(&own), &visibility, as_replica)?;
    // A vinyl read may yield, so its changes are tracked from the start.
    let (first, has_more) = match request.table.engine {
        Engine::Vinyl => (None, true),
        Engine::Memtx => cursor.next_slice().map(|(slice, has_more)| (Some(slice), has_more))?,
    };
    if known.is_none() && (has_more || view.scans > 1) {
        read_views::watch(storage, view.number, &own, &view.tables)?;
    }
    Ok(Some((first, has_more.then(|| register(cursor)))))
}

/// Waits for the commits that a scan must see. Returns its read view, unless it can begin with the rows as they are.
fn find_read_view(
    request: &ScanRequest,
    view: &cluster::ReadView,
    visibility: &mut Visibility,
    deadline: Deadline,
) -> Result<Option<SharedReadView>> {
    let storage = storage::get()?;
    let (tables, own) = (storage.tables(), (request.table.id, ReadScope::Buckets(&request.buckets)));
    let is_first = || visibility.read_view().is_none() && read_views::find(view.number).is_none();
    if is_first() {
        // The read view is shared by all scans of the query, so it must have the acknowledged commits of all of them.
        let others = view.tables.iter().filter(|_| view.scans > 1).map(|table| (*table, ReadScope::Table));
        let awaited: Vec<_> =
            [own].into_iter().chain(others).filter_map(|(id, scope)| Some((tables.get(id)?, scope))).collect();
        awaited.iter().try_for_each(|(layout, scope)| visibility.await_commits(layout, *scope, deadline))?;
        let is_global = |(layout, _): &(&Arc<crud::Layout>, _)| !layout.is_sharded();
        if awaited.iter().any(is_global) && !awaited.iter().all(is_global) {
            // Sharded rows may have been written after a Raft entry that this instance has not applied.
            crate::node::get()?.raft.wait_written(logical_clock::now().index, deadline);
        }
        let now = Visibility::latest();
        if is_first() && awaited.iter().all(|(layout, scope)| now.check_commits(layout, *scope).is_ok()) {
            return Ok(None);
        }
        // Other commits have begun meanwhile. A timestamp decides which of them the read view has.
        if is_first() {
            let stamped = read_views::create();
            stamped.borrow_mut().set_timestamp(logical_clock::now());
            read_views::watch(storage, view.number, &stamped, &view.tables)?;
        }
    }
    let known = visibility.read_view().cloned().or_else(|| read_views::find(view.number));
    visibility.horizon = Horizon::Snapshot(known.as_ref().map(|view| view.borrow().timestamp()).unwrap_or_default());
    tables.get(own.0).map_or(Ok(()), |layout| visibility.await_commits(layout, own.1, deadline)).map(|()| known)
}

/// How many scans are open here.
pub fn open_count() -> usize {
    CURSORS.with_borrow(HashMap::len)
}

/// The number of an open cursor. Dropping it on any thread closes the cursor: the worker may have been cancelled while
/// the scan was opened, and then nothing else knows of the cursor.
struct CursorHandle(u64);

impl Drop for CursorHandle {
    fn drop(&mut self) {
        let number = self.0;
        inbox::post(move || close(number));
    }
}

fn register(cursor: ScanCursor) -> CursorHandle {
    let number = LAST.get() + 1;
    LAST.set(number);
    CURSORS.with_borrow_mut(|cursors| cursors.insert(number, Some(cursor)));
    CursorHandle(number)
}

/// Ends a read view. May be called on any thread.
pub fn end_read_view(number: u64) {
    inbox::post(move || read_views::end(number));
}

struct OpenScan {
    /// The cursor; None when all is read.
    cursor: Option<CursorHandle>,
    /// The slice that was read when the scan was opened.
    first: Option<TupleBatch>,
    /// Whether reading may wait for the disk.
    yields: bool,
    _read_view: Arc<cluster::ReadView>,
}

#[async_trait]
impl Scan for OpenScan {
    async fn next(&mut self) -> Result<Option<TupleBatch>> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let Some(number) = self.cursor.as_ref().map(|kept| kept.0) else { return Ok(None) };
        let read = move || read(number);
        cpu_yield::note_long_scan();
        let answer = if self.yields { bridge::on_tx_fiber(read).await } else { bridge::on_tx(read).await };
        match answer {
            Ok((slice, has_more)) => {
                if !has_more {
                    self.cursor = None;
                }
                Ok(Some(slice))
            }
            Err(error) => {
                self.cursor = None;
                Err(error)
            }
        }
    }
}

/// The next slice, and whether there may be more; a cursor that has no more, or failed, is closed.
fn read(number: u64) -> Result<(TupleBatch, bool)> {
    let cursor = CURSORS.with_borrow_mut(|cursors| cursors.get_mut(&number).and_then(Option::take));
    let mut cursor = cursor.ok_or_else(|| Error::internal("a scan was read after it was closed"))?;
    let answer = cursor.next_slice();
    match answer {
        // The entry is missing if the scan was closed meanwhile.
        Ok((_, true)) => CURSORS.with_borrow_mut(|cursors| {
            if let Some(place) = cursors.get_mut(&number) {
                *place = Some(cursor);
            }
        }),
        _ => close(number),
    }
    answer
}

fn close(number: u64) {
    let closed = CURSORS.with_borrow_mut(|cursors| cursors.remove(&number));
    drop(closed);
}
