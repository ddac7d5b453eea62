//! Runs the light executor's requests on box, and caches the fragments that routers have sent.
//!
//! A request reads without yielding, so it sees one snapshot. A write request finds its rows and changes them in the
//! same step, in the transaction of the batch that brought it. As for any read, the response waits until the rows that
//! it saw are replicated.

use super::transactions::reads::Visibility;
use super::visible_rows::VisibleRows;
use super::{Storage, UnconfirmedReads, acks};
use crate::host::{fiber, guard, logical_clock};
use crate::node;
use crud::RowWriter;
use crud::batch::{RESPONSES_BYTES_MAX, response_full_error};
use crud::retry::AttemptFailure;
use crud::wire::{self, OpKind, OpResponse};
use light::executor::{FoundChanges, changes_from_rows, run_request};
use light::protocol::{self, Request};
use light::{Abort, Budget, Fragment, Outcome};
use model::msgpack::{Reader, write_array_len};
use model::{Code, Error, Result, Validity};
use sql::front::cache::ClockCache;
use std::borrow::Cow;
use std::cell::{OnceCell, RefCell};
use std::sync::Arc;

/// The memory of the fragments that other instances have sent.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// The work, in index entries, after which a batch lets other fibers run.
const SLICE_ENTRIES: usize = 4_096;

tx_local! {
    static FRAGMENTS: RefCell<ClockCache<u128, Fragment>> = RefCell::new(ClockCache::new(usize::MAX, CACHE_BYTES_MAX));
}

fn cached_fragment(id: u128, encoded: Option<&[u8]>) -> Result<Option<Arc<Fragment>>> {
    // A fragment names the versions of its tables, so the cache needs no version of its own.
    let cached = FRAGMENTS.with_borrow_mut(|cache| cache.get(&id, 0).cloned());
    let (None, Some(encoded)) = (&cached, encoded) else { return Ok(cached) };
    let planner = sql_planner::BinderPlanner::FOR_THE_PORT;
    let fragment = Arc::new(sql::engine::decode_light_fragment(encoded, Some(&planner))?);
    let bytes = Fragment::size_bytes(encoded.len());
    FRAGMENTS.with_borrow_mut(|cache| cache.insert_sized(&id, 0, Arc::clone(&fragment), bytes));
    Ok(Some(fragment))
}

/// The rows that a request has found, before its response may be sent.
struct Found {
    rows: Vec<u8>,
    validity: Validity,
    unconfirmed: UnconfirmedReads,
    /// Whether the rows were changed.
    has_changes: bool,
    /// Whether the commit of the changes also waits for all earlier writes to be replicated.
    is_confirmed_by_commit: bool,
}

impl Storage {
    /// Runs the reads of a request. For a write, also returns the operation that makes the changes.
    fn find(
        &'static self,
        request: &Request,
        visibility: &Visibility,
        budget: &Budget,
    ) -> Outcome<(Found, Option<Vec<u8>>)> {
        let source = VisibleRows::new(self, visibility);
        // The batch may have writes in flight, which a panic would never release.
        let rows = guard::catch_panic(|| Ok(run_request(request, &source, budget))).map_err(Abort::evaluation)?;
        let rows = if source.is_too_large.get() { Err(Abort::TooLarge) } else { rows }?;
        let changes =
            request.is_write.then(|| changes_from_rows(&request.part.fragment, &rows, &source)).transpose()?;
        let has_changes = changes.as_ref().is_some_and(|found| !found.changes.is_empty());
        let is_confirmed_by_commit = has_changes && changes.as_ref().is_some_and(|found| found.layout.is_replicated());
        let found = Found {
            rows,
            validity: source.validity(),
            unconfirmed: source.unconfirmed.take(),
            has_changes,
            is_confirmed_by_commit,
        };
        Ok((found, changes.as_ref().map(operation_of).transpose()?))
    }

    /// Waits until the response to a request may be sent. The requests of a batch share one wait, which begins after
    /// all of them have run.
    fn confirm(&self, found: Found, wait: &OnceCell<Result<()>>) -> Outcome<(Vec<u8>, Validity)> {
        if !found.is_confirmed_by_commit && !found.unconfirmed.buckets.is_empty() {
            let replicated = wait.get_or_init(acks::await_visible_rows_replicated).as_ref();
            replicated.map_err(|error| crud::batch::unconfirmed_read_error(error, found.has_changes))?;
            self.note_confirmed(&found.unconfirmed);
        }
        Ok((found.rows, found.validity))
    }

    /// Runs a request of this instance's own router.
    pub fn run_fragment(&'static self, request: &Request) -> Outcome<(Vec<u8>, Validity)> {
        self.check_lease();
        let (found, operation) = self.find(request, &Visibility::latest(), &Budget::default())?;
        operation.iter().try_for_each(|operation| check_response(&self.run_one(operation)))?;
        self.confirm(found, &OnceCell::new())
    }

    /// Runs an encoded request for a transaction, and returns the encoded response. `operate` makes its changes.
    pub(super) fn run_fragment_in_transaction(
        &'static self,
        request: &[u8],
        visibility: &Visibility,
        operate: &dyn Fn(&[u8]) -> Vec<u8>,
    ) -> Vec<u8> {
        let run = |request: Request| {
            let (found, operation) = self.find(&request, visibility, &Budget::default())?;
            operation.iter().try_for_each(|operation| check_response(&operate(operation)))?;
            // The transaction's commit follows the rows that it has changed in the log, and waits for both.
            self.confirm(found, &OnceCell::new())
        };
        let mut out = Vec::new();
        match decode(request).transpose() {
            Some(request) => self.write_response(request.and_then(run), &mut out),
            None => protocol::write_unknown_fragment(&mut out),
        }
        out
    }

    pub(super) fn write_response(&self, outcome: Outcome<(Vec<u8>, Validity)>, out: &mut Vec<u8>) {
        match outcome {
            Ok((rows, validity)) if logical_clock::cluster_has_transactions() => {
                protocol::write_rows_with_validity(rows, validity, out)
            }
            outcome => protocol::write_response(&outcome.map(|(rows, _)| rows), self.guard.borrow().version(), out),
        }
    }

    /// Runs a batch in which some operations are requests of the light executor, and appends all responses.
    ///
    /// Errors: `Cancelled`.
    pub(super) fn run_with_fragments(&'static self, operations: &[&[u8]], out: &mut Vec<u8>) -> Result<()> {
        let mut batch =
            MixedBatch { storage: self, responses: Vec::with_capacity(operations.len()), entries: 0, row_bytes: 0 };
        let mut transactional = Vec::new();
        self.check_lease();
        for (at, operation) in operations.iter().enumerate() {
            let (response, later) = batch.start(operation);
            batch.responses.push(response);
            transactional.extend(later.map(|later| (at, later)));
            if batch.is_slice_over() {
                fiber::sleep_zero();
                self.check_lease();
            }
        }
        let mut transactional = transactional.into_iter();
        while transactional.len() > 0 {
            batch.commit_some(&mut transactional)?;
            // Yield explicitly, because the commit of a transaction without changes does not.
            if transactional.len() > 0 {
                fiber::sleep_zero();
            }
        }
        let wait = OnceCell::new();
        for response in batch.responses {
            match response {
                Response::Encoded(bytes) => out.extend(bytes),
                Response::UnknownFragment => protocol::write_unknown_fragment(out),
                Response::Light(found) => self.write_response(found.and_then(|found| self.confirm(found, &wait)), out),
            }
        }
        Ok(())
    }
}

/// An operation that runs in a transaction.
enum Transactional<'b> {
    Crud(&'b [u8]),
    Write(Request),
}

enum Response {
    Encoded(Vec<u8>),
    UnknownFragment,
    Light(Outcome<Found>),
}

struct MixedBatch {
    storage: &'static Storage,
    responses: Vec<Response>,
    /// The work since the last yield.
    entries: usize,
    /// The size of the rows in `responses`.
    row_bytes: usize,
}

impl MixedBatch {
    fn is_slice_over(&mut self) -> bool {
        let is_over = self.entries >= SLICE_ENTRIES;
        self.entries *= usize::from(!is_over);
        is_over
    }

    fn find(&mut self, request: &Request) -> Outcome<(Found, Option<Vec<u8>>)> {
        if self.row_bytes >= RESPONSES_BYTES_MAX {
            return Err(response_full_error().into());
        }
        let budget = Budget::default();
        let found = self.storage.find(request, &Visibility::latest(), &budget);
        self.entries += budget.entries_used();
        self.row_bytes += found.as_ref().map_or(0, |(found, _)| found.rows.len());
        found
    }

    /// Runs an operation if it only reads. Otherwise returns it for later, with a placeholder for its response.
    fn start<'b>(&mut self, operation: &'b [u8]) -> (Response, Option<Transactional<'b>>) {
        let later = |operation| (Response::Encoded(Vec::new()), Some(operation));
        if !protocol::is_request(operation) {
            return later(Transactional::Crud(operation));
        }
        match decode(operation) {
            Ok(Some(request)) if request.is_write => later(Transactional::Write(request)),
            Ok(Some(request)) => (Response::Light(self.find(&request).map(|(found, _)| found)), None),
            Ok(None) => (Response::UnknownFragment, None),
            Err(abort) => (Response::Light(Err(abort)), None),
        }
    }

    /// Runs the next operations as one transaction, up to the work of a slice.
    fn commit_some<'b>(&mut self, operations: &mut impl Iterator<Item = (usize, Transactional<'b>)>) -> Result<()> {
        let (storage, mut positions) = (self.storage, Vec::new());
        let mut next = || -> Option<Cow<'b, [u8]>> {
            while !self.is_slice_over() {
                let (at, operation) = operations.next()?;
                let bytes = match operation {
                    Transactional::Crud(bytes) => Some(Cow::Borrowed(bytes)),
                    Transactional::Write(request) => {
                        let mut found = self.find(&request);
                        let bytes = found.as_mut().ok().and_then(|(_, operation)| operation.take());
                        self.responses[at] = Response::Light(found.map(|(found, _)| found));
                        bytes.map(Cow::Owned)
                    }
                };
                if bytes.is_some() {
                    positions.push(at);
                    return bytes;
                }
            }
            None
        };
        let answers = storage.run(std::iter::from_fn(&mut next));
        let mut encoded = Vec::new();
        super::batch::write_results(storage, answers, &mut encoded)?;
        let mut encoded = Reader::new(&encoded);
        for at in positions {
            let answer = encoded.raw()?;
            if !matches!(self.responses[at], Response::Light(_)) || check_response(answer).is_err() {
                self.responses[at] = Response::Encoded(answer.to_vec());
            }
        }
        Ok(())
    }
}

/// Returns None for a request that names a fragment which is not cached.
fn decode(request: &[u8]) -> Outcome<Option<Request>> {
    // A router of another version may use a function that this one lacks. DataFusion then runs the statement.
    let decoded = Request::decode(request, &cached_fragment).map_err(Abort::evaluation)?;
    Ok(decoded.map(|(request, index)| check_applied(index).map(|()| request)).transpose()?)
}

/// Checks that this instance has applied the Raft entries, and so the global rows, that the router has.
fn check_applied(index: u64) -> Result<()> {
    match node::raft::applied::applied_index() >= index {
        true => Ok(()),
        false => {
            Err(Error::new(Code::NotReady, "this instance has not yet applied the latest changes of global tables"))
        }
    }
}

fn operation_of(found: &FoundChanges) -> Result<Vec<u8>> {
    let mut operation = Vec::with_capacity(128);
    wire::write_op_head(&mut operation, OpKind::Changes, 0, &found.layout.table, 1);
    write_array_len(&mut operation, found.changes.len());
    let writer = RowWriter::new(&found.layout, found.bucket_count);
    found.changes.iter().try_for_each(|change| change.encode(&writer, &mut operation).map(drop))?;
    Ok(operation)
}

/// Returns the refusal in the response to an operation, if it has one.
fn check_response(response: &[u8]) -> Outcome<()> {
    match wire::read_response(&mut Reader::new(response))? {
        OpResponse::Done(_) => Ok(()),
        OpResponse::Refused(error, version) => Err(AttemptFailure::Refused(error, version).into()),
    }
}
