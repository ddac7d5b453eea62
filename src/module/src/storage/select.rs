//! `picodata.peer.select`: the rows of a selection, or their number, in some buckets of this instance.

use super::transactions::reads::Visibility;
use super::{BoxCursor, Storage, spaces};
use crate::host::{Call, Deadline, Space};
use crud::batch::{Tables, check_tiering_version, check_version};
use crud::scan::{FoundRows, find};
use crud::{Layout, Selection};
use model::msgpack::{self, Reader};
use model::{Code, Engine, Error, Result, TableId};
use sharding::BucketRange;
use transactions::participant::ReadScope;

pub const SELECT_RPC: &str = "picodata.peer.select";
/// How long a request waits for commits under way before its router sends it again.
const COMMIT_WAIT_MS: u64 = 500;

/// Arguments: table id, selection, bucket ranges as `[first, last, first, last, ...]`, whether only the number is
/// wanted, from format 4 on the version of the router's definition, and from format 10 on `true`.
/// Returns an array of stored tuples in the selection's order, or the number. With the last argument, the array ends
/// with the number of rows examined.
pub fn serve_select(call: &mut Call<'_>) -> Result<()> {
    let reply = execute(&call.copy_args(), &Visibility::latest(), Deadline::after_ms(COMMIT_WAIT_MS))?;
    call.reply(&reply)
}

/// Runs the request of `serve_select` on the given rows.
pub(super) fn execute(args: &[u8], visibility: &Visibility, deadline: Deadline) -> Result<Vec<u8>> {
    respond(args, |storage, layout, selection, buckets, count_only| {
        storage.select(layout, selection, buckets, count_only, visibility, deadline)
    })
}

/// Decodes the arguments of `serve_select`, passes them to `select`, and encodes the rows that it finds.
pub(super) fn respond(
    args: &[u8],
    select: impl FnOnce(&'static Storage, &Layout, &Selection, &[BucketRange], bool) -> Result<FoundRows>,
) -> Result<Vec<u8>> {
    let mut reader = Reader::new(args);
    let count = reader.array_len()?;
    if !(4..=6).contains(&count) {
        return Err(Error::new(Code::Argument, "picodata.peer.select takes four to six arguments"));
    }
    let storage = super::get()?;
    let tables = storage.tables();
    let id = TableId::try_from(reader.uint()?).unwrap_or(0);
    let layout = tables.get(id).ok_or_else(|| tables.missing_table_error(id))?;
    let selection = reader.raw()?;
    let buckets = read_ranges(&mut reader)?;
    let count_only = reader.bool()?;
    let version = if count > 4 { reader.uint()? } else { 0 };
    let wants_examined = count > 5 && reader.bool()?;
    check_version(layout, version)?;
    check_tiering_version(layout, version)?;
    layout.table.check_request_version(version)?;
    let selection = Selection::read_wire(layout, &mut Reader::new(selection))?;
    let found = select(storage, layout, &selection, &buckets, count_only)?;
    let mut reply = Vec::new();
    if count_only {
        msgpack::write_uint(&mut reply, found.count);
    } else {
        msgpack::write_array_len(&mut reply, found.tuples.len() + usize::from(wants_examined));
        found.tuples.iter().for_each(|tuple| reply.extend_from_slice(tuple));
        if wants_examined {
            msgpack::write_uint(&mut reply, found.examined);
        }
    }
    Ok(reply)
}

impl Storage {
    /// Finds rows in these buckets, which must be sorted and are ignored for a global table. May yield.
    ///
    /// Errors: `NoMaster`, `WrongBucket`, `SchemaChanged`, `LimitExceeded`, `Cancelled`, and any Tarantool error.
    pub fn select(
        &'static self,
        layout: &Layout,
        selection: &Selection,
        buckets: &[BucketRange],
        count_only: bool,
        visibility: &Visibility,
        deadline: Deadline,
    ) -> Result<FoundRows> {
        let waited = visibility.await_commits(layout, ReadScope::Buckets(buckets), deadline);
        waited.map_err(
            |error| if error.code == Code::Timeout { Error { code: Code::RowLocked, ..error } } else { error },
        )?;
        let _reading = if layout.is_sharded() { Some(self.begin_visible_scan(buckets, visibility)?) } else { None };
        let found = self.search(layout, selection, buckets, count_only, visibility)?;
        if layout.is_replicated() {
            self.await_replicated(buckets)?;
        }
        Ok(found)
    }

    /// Finds rows in buckets that the caller has checked to be here. May yield.
    pub(super) fn search(
        &self,
        layout: &Layout,
        selection: &Selection,
        buckets: &[BucketRange],
        count_only: bool,
        visibility: &Visibility,
    ) -> Result<FoundRows> {
        let id = layout.table.id;
        let before = self.generation(id).ok_or_else(|| self.served_tables().missing_table_error(id))?;
        let served = self.served_tables();
        served.check_present(layout)?;
        // Use the table's current layout, which determines the rows that a relocation hides.
        let present = served.layout(id).ok_or_else(|| served.missing_table_error(id))?;
        check_tiering_version(present, layout.table.version)?;
        let layout = if present.table.location == layout.table.location { layout } else { present };
        let is_as_stored = visibility.is_latest() && visibility.stuck_rows(id).is_empty();
        let found = if count_only && is_as_stored && self.covers_whole_space(layout, selection, buckets) {
            FoundRows { count: Space(id).len(0)? as u64, ..FoundRows::default() }
        } else {
            let walk = &mut visibility.cursor(layout, selection.index, buckets, BoxCursor::new(id, selection.index))?;
            find(walk, layout, selection, buckets, count_only)?
        };
        // An iterator ends without an error when its index is emptied or dropped. On a replica that can happen before
        // the catalog changes.
        if self.generation(id) != Some(before) || !spaces::has_index(id, selection.index)? {
            let message = format!("table \"{}\" was changed while it was read", layout.table.name);
            return Err(Error::new(Code::SchemaChanged, message));
        }
        // Check that the snapshot is still valid: it may have been invalidated while the search yielded.
        visibility.old_versions(layout, buckets)?;
        Ok(found)
    }

    /// Whether the selection covers all rows of the space, so that Tarantool knows their number.
    fn covers_whole_space(&self, layout: &Layout, selection: &Selection, buckets: &[BucketRange]) -> bool {
        let all = Selection::default();
        let is_open = *selection == all || *selection == Selection { descending: true, ..all };
        is_open && self.stores_only_these_buckets(layout, buckets)
    }

    /// Whether the space's tuple count is exactly the number of rows in these buckets.
    pub(super) fn stores_only_these_buckets(&self, layout: &Layout, buckets: &[BucketRange]) -> bool {
        let is_exact = layout.table.engine == Engine::Memtx && !layout.table.is_relocating();
        is_exact
            && (!layout.is_sharded() || (!self.has_unserved_rows() && self.guard.borrow().are_all_readable(buckets)))
    }

    /// Registers a scan of these buckets until the result is dropped.
    pub(super) fn begin_scan(&'static self, buckets: &[BucketRange]) -> Result<ScanRegistration> {
        self.check_lease();
        let id = self.guard.borrow_mut().begin_scan(buckets)?;
        Ok(ScanRegistration { storage: self, id })
    }

    /// Like `begin_scan`, for a scan that may read a snapshot.
    pub(super) fn begin_visible_scan(
        &'static self,
        buckets: &[BucketRange],
        visibility: &Visibility,
    ) -> Result<ScanRegistration> {
        match self.begin_scan(buckets) {
            Err(refusal) if visibility.can_read_despite(&refusal) => {
                Ok(ScanRegistration { storage: self, id: self.guard.borrow_mut().register_scan(buckets) })
            }
            begun => begun,
        }
    }
}

/// A scan's registration in the bucket guard, removed on drop.
pub(super) struct ScanRegistration {
    storage: &'static Storage,
    id: crud::guard::ScanId,
}

impl Drop for ScanRegistration {
    fn drop(&mut self) {
        self.storage.guard.borrow_mut().end_scan(self.id);
        self.storage.operation_ended.notify_all();
    }
}

/// Encodes bucket ranges as `[first, last, first, last, ...]`.
pub fn write_ranges(ranges: &[BucketRange], out: &mut Vec<u8>) {
    msgpack::write_array_len(out, ranges.len() * 2);
    for range in ranges {
        msgpack::write_uint(out, range.first.into());
        msgpack::write_uint(out, range.last.into());
    }
}

/// Decodes the output of `write_ranges`.
///
/// Errors: `Argument` for an invalid bucket number.
fn read_ranges(reader: &mut Reader<'_>) -> Result<Vec<BucketRange>> {
    let wrong = |_| Error::new(Code::Argument, "a bucket id is out of range");
    let len = reader.array_len()? / 2;
    let mut ranges = Vec::with_capacity(len);
    for _ in 0..len {
        let first = u32::try_from(reader.uint()?).map_err(wrong)?;
        let last = u32::try_from(reader.uint()?).map_err(wrong)?;
        ranges.push(BucketRange::new(first, last));
    }
    Ok(ranges)
}
