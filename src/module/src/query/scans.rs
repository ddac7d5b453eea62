//! Lets worker threads scan this instance's storage. Cursors stay on the tx thread, and a worker holds only their
//! numbers.
//!
//! The first slice is read when the scan is opened. If it has all the rows and no other scan shares the read view,
//! later changes do not matter. Otherwise the read view is registered to track them.

use crate::bridge;
use crate::host::inbox;
use crate::storage::scan::ScanCursor;
use crate::storage::{self, read_views};
use async_trait::async_trait;
use crud::read_view::ReadView;
use model::{Engine, Error, Result};
use sql::cluster::{self, Scan, ScanRequest, TupleBatch};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

thread_local! {
    /// Cursors by number; None while one is being read.
    static CURSORS: RefCell<HashMap<u64, Option<ScanCursor>>> = RefCell::default();
    static LAST: Cell<u64> = const { Cell::new(0) };
}

/// Opens a scan. Called on a worker thread.
pub async fn open(request: ScanRequest, view: Arc<cluster::ReadView>) -> Result<Box<dyn Scan>> {
    let yields = request.table.engine == Engine::Vinyl;
    let of = Arc::clone(&view);
    let (first, kept) = match yields {
        // A vinyl read may yield, so track row changes from the start of the scan.
        true => bridge::on_tx(move || open_watched(&request, &of).map(|kept| (None, Some(kept)))).await?,
        false => bridge::on_tx(move || open_and_read(&request, &of)).await?,
    };
    Ok(Box::new(OpenScan { cursor: kept, first, yields, _read_view: view }))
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

/// Returns the query's read view, creating and registering it if necessary.
fn watch(view: &cluster::ReadView) -> Result<Rc<RefCell<ReadView>>> {
    if let Some(watched) = read_views::find(view.number) {
        return Ok(watched);
    }
    let fresh = read_views::create();
    read_views::watch(storage::get()?, view.number, &fresh, &view.tables)?;
    Ok(fresh)
}

fn open_watched(request: &ScanRequest, view: &cluster::ReadView) -> Result<CursorHandle> {
    let watched = watch(view)?;
    storage::get()?.open_scan(request, watched).map(register)
}

/// Opens a scan of a table whose reads do not yield (memtx), and reads the first slice. The cursor is None if no rows
/// remain.
fn open_and_read(
    request: &ScanRequest,
    view: &cluster::ReadView,
) -> Result<(Option<TupleBatch>, Option<CursorHandle>)> {
    let storage = storage::get()?;
    let known = read_views::find(view.number);
    let own = known.clone().unwrap_or_else(read_views::create);
    let mut cursor = storage.open_scan(request, Rc::clone(&own))?;
    let (slice, has_more) = cursor.next_slice()?;
    if known.is_none() && (has_more || view.scans > 1) {
        read_views::watch(storage, view.number, &own, &view.tables)?;
    }
    Ok((Some(slice), has_more.then(|| register(cursor))))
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
