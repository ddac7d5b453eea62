//! The light executor's access to the cluster: sends its requests to the masters, and writes its changes.
//!
//! A statement first reads the newest rows, without a snapshot. Each response says at which timestamps its rows are
//! valid. If those of different sites have none in common, the statement runs again on a pinned snapshot.

use super::coordinator::{StatementScope, StatementSnapshot, WorkOptions};
use super::execute::master_of;
use super::{MasterRoute, ReplicasetRoute, Router, RoutingSnapshot, peer, sequences};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, TimeSlice, random};
use crate::net::protocol::VERSION_WITH_LIGHT_EXECUTOR;
use crate::storage;
use crud::change::RowChange;
use crud::retry::{self, AttemptFailure, RetryDecision};
use light::planner::unsupported;
use light::protocol::{Request, read_response};
use light::{Abort, FragmentTarget, Outcome, Transport};
use model::{BucketId, Code, Durability, Error, Result, Sequence, Table, TableId, Validity};
use postgres::session::ClientSession;
use postgres::values::Style;
use sharding::BucketRange;
use sql::front::prepared::Host;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use transactions::protocol::{SnapshotRef, Work};

/// The maximum number of replicasets that one statement calls concurrently.
const TARGETS_MAX: usize = 64;

/// The cluster during one execution of a prepared statement.
pub struct StatementHost<'s> {
    pub router: &'static Router,
    pub snapshot: &'s RoutingSnapshot,
    pub options: SendOptions,
    /// The replicasets that the execution has met. A `FragmentTarget` is a position in this list.
    pub targets: RefCell<Vec<Rc<ReplicasetRoute>>>,
    pub statement: &'s StatementScope,
    pub client: Option<&'s ClientSession>,
    pub reads: Cell<ExecutionReads>,
    pub rows_read: &'s Cell<u64>,
    pub slice: RefCell<TimeSlice>,
}

/// The reads of one execution.
#[derive(Clone, Copy)]
pub struct ExecutionReads {
    snapshot: Option<SnapshotRef>,
    first_site: Option<FragmentTarget>,
    has_several_sites: bool,
    validity: Validity,
}

impl ExecutionReads {
    pub fn at(snapshot: Option<SnapshotRef>) -> Self {
        Self { snapshot, first_site: None, has_several_sites: false, validity: Validity::ALWAYS }
    }

    /// Returns whether all reads so far belong to one snapshot. Those of one site check that among themselves.
    fn add(&mut self, site: FragmentTarget, validity: Validity, has_global_rows: bool) -> bool {
        // The global rows of a master can be older than its sharded ones, like those of another site.
        self.has_several_sites |=
            *self.first_site.get_or_insert(site) != site || has_global_rows && site != FragmentTarget::Local;
        self.validity = self.validity.intersection(validity);
        validity != Validity::NEVER && (!self.has_several_sites || !self.validity.is_empty())
    }
}

/// The options that all requests of one execution share.
#[derive(Clone, Copy)]
pub struct SendOptions {
    /// The Raft entry that a storage must have applied to read global tables.
    pub applied_index: u64,
    /// Selects the batch that the requests travel in.
    pub durability: Durability,
    pub read_deadline: Deadline,
    /// A write that was sent is awaited for longer, because giving up leaves its outcome unknown.
    pub write_deadline: Deadline,
}

impl StatementHost<'_> {
    /// Pins a snapshot of some tables on all their owners. An execution that reads other rows may visit other sites.
    pub fn pin(&self, tables: Vec<TableId>) -> Result<StatementSnapshot> {
        let routes: Vec<_> = tables.iter().map(|table| self.snapshot.table_by_id(*table)).collect::<Result<_>>()?;
        let owners = routes.iter().flat_map(|route| &route.tiers).flat_map(|tier| &tier.targets);
        let here = routes.iter().any(|route| route.tier.is_none()).then_some(None);
        let sites: Vec<_> = owners.map(|target| Some(&**target)).chain(here).collect();
        self.statement.pin_statement(tables, &sites, self.options.read_deadline)
    }

    fn site_of(&self, target: &Rc<ReplicasetRoute>) -> FragmentTarget {
        let mut targets = self.targets.borrow_mut();
        FragmentTarget::Replicaset(targets.iter().position(|known| Rc::ptr_eq(known, target)).unwrap_or_else(|| {
            targets.push(Rc::clone(target));
            targets.len() - 1
        }))
    }

    fn target(&self, site: FragmentTarget) -> Option<Rc<ReplicasetRoute>> {
        match site {
            FragmentTarget::Local => None,
            FragmentTarget::Replicaset(at) => self.targets.borrow().get(at).cloned(),
        }
    }
}

impl Transport for StatementHost<'_> {
    fn bucket_count(&self, table: &Table) -> Outcome<u32> {
        Ok(self.snapshot.table_by_id(table.id)?.writer().bucket_count)
    }

    fn owner(&self, table: &Table, bucket: BucketId) -> Outcome<FragmentTarget> {
        let target = self.snapshot.table_by_id(table.id)?.bucket_owner(bucket);
        let no_owner = || Error::internal(format!("bucket {bucket} does not belong to the table's tier"));
        Ok(self.site_of(target.ok_or_else(no_owner)?))
    }

    fn owners(&self, table: &Table) -> Outcome<Vec<(FragmentTarget, Vec<BucketRange>)>> {
        let targets = self.snapshot.table_by_id(table.id)?.tiers.iter().flat_map(|tier| &tier.targets);
        Ok(targets.map(|target| (self.site_of(target), target.ranges.clone())).collect())
    }

    fn send(&self, requests: &[(FragmentTarget, Request)]) -> Outcome<Vec<Vec<u8>>> {
        let (options, mut reads) = (self.options, self.reads.get());
        let is_remote = |site: FragmentTarget| {
            self.target(site).is_some_and(|target| !matches!(target.master, Some(MasterRoute::Local)))
        };
        let is_write = requests.iter().any(|(_, request)| request.is_write);
        let has_global_rows = requests.iter().flat_map(|(_, it)| it.parts()).any(|it| it.fragment.reads_global_tables);
        let mut accept = |site: FragmentTarget, response: Outcome<(Vec<u8>, Validity)>| {
            let (rows, validity) = response?;
            // A write has found and changed the newest rows, and must not be repeated.
            if is_write || reads.add(site, validity, has_global_rows) { Ok(rows) } else { Err(Abort::RowsChanged) }
        };
        let snapshot = self.reads.get().snapshot;
        // A local request does not wait, so a second fiber would gain nothing.
        let responses = if requests.iter().filter(|(site, _)| is_remote(*site)).count() <= 1 {
            let run = |site: FragmentTarget, request| {
                send(self.statement, self.target(site).as_deref(), request, snapshot, options)
            };
            requests.iter().map(|(site, request)| accept(*site, run(*site, request))).collect()
        } else {
            let task = |(site, request): &(FragmentTarget, Request)| -> Task<_> {
                let (statement, target, request) = (self.statement.clone(), self.target(*site), request.clone());
                Box::new(move || send(&statement, target.as_deref(), &request, snapshot, options))
            };
            let responses = concurrently::run("pico_scatter", TARGETS_MAX, requests.iter().map(task).collect())?;
            requests.iter().zip(responses).map(|((site, _), response)| accept(*site, response)).collect()
        };
        self.reads.set(reads);
        responses
    }

    fn count_rows_read(&self, rows: usize) {
        self.rows_read.update(|sum| sum + rows as u64);
    }
}

impl Host for StatementHost<'_> {
    fn write(&self, table: &Table, changes: Vec<RowChange>) -> Result<u64> {
        self.router.write_after_triggers(self.statement, table, changes, self.options.write_deadline)
    }

    fn style(&self) -> Style {
        self.client.map(|client| client.variables().current().style()).unwrap_or_default()
    }

    fn next_sequence_values(&self, sequence: &Sequence, count: usize) -> Result<Vec<i64>> {
        sequences::next_values(sequence, count, Some(self.statement), self.client, self.options.write_deadline)
    }

    fn give_back_sequence_values(&self, sequence: &Sequence, numbers: Vec<i64>) {
        sequences::give_back(sequence, numbers, self.statement);
    }

    fn random(&self) -> Result<[u8; 16]> {
        random::bytes()
    }

    fn before_row_expressions(&self) -> Result<()> {
        self.slice.borrow_mut().yield_if_over(self.options.write_deadline)?;
        self.statement.check()
    }
}

/// Runs a request on the master of a replicaset, or on this instance if there is no target.
fn send(
    statement: &StatementScope,
    target: Option<&ReplicasetRoute>,
    request: &Request,
    snapshot: Option<SnapshotRef>,
    options: SendOptions,
) -> Outcome<(Vec<u8>, Validity)> {
    let deadline = if request.is_write { options.write_deadline } else { options.read_deadline };
    // A write finds and locks the newest rows, so the statement's snapshot does not apply to it.
    let work = WorkOptions {
        is_write: request.is_write,
        snapshot: snapshot.filter(|_| !request.is_write),
        ..WorkOptions::default()
    };
    let needs_context = work.snapshot.is_some()
        || request.is_write && statement.is_open()
        || statement.needs_transaction_context_at(target);
    if !needs_context {
        let outcome = match target.map(master_of).transpose()? {
            Some(MasterRoute::Remote(master, _)) => {
                if !peer::supports(master, VERSION_WITH_LIGHT_EXECUTOR, options.read_deadline)? {
                    return Err(Abort::evaluation(unsupported("an instance that has its rows is not upgraded yet")));
                }
                exchange(request, options, |bytes| peer::send_operation(master, &bytes, options.durability, deadline))
            }
            _ => storage::get()?.run_fragment(request),
        };
        if !matches!(&outcome, Err(Abort::Failed(failure)) if failure.error().code == Code::RowLocked) {
            return outcome;
        }
    }
    if request.is_write {
        statement.check_writable()?;
    }
    if request.parts().any(|part| part.fragment.reads_global_tables) {
        statement.note_global_read();
    }
    exchange(request, options, |bytes| statement.run_work_at(target, Work::Fragment(bytes.into()), work, deadline))
}

/// Sends a request, and again with its fragments if the storage has not cached them.
fn exchange(
    request: &Request,
    options: SendOptions,
    send: impl Fn(Vec<u8>) -> Result<Vec<u8>, AttemptFailure>,
) -> Outcome<(Vec<u8>, Validity)> {
    let reads_global_tables = request.parts().any(|part| part.fragment.reads_global_tables);
    let applied_index = if reads_global_tables { options.applied_index } else { 0 };
    for with_fragments in [false, true] {
        match send(request.encode(applied_index, with_fragments)).map_err(Abort::from).and_then(read_response) {
            Ok(Some(response)) => return Ok(response),
            Ok(None) => {}
            Err(Abort::Failed(failure)) if request.is_write => return Err(without_retry_if_sent(*failure).into()),
            Err(abort) => return Err(abort),
        }
    }
    Err(Error::internal("a storage does not accept a fragment that was sent to it").into())
}

/// The caller retries the statement as if it only read. So a write that may have happened becomes a final error here.
fn without_retry_if_sent(failure: AttemptFailure) -> AttemptFailure {
    match retry::decide(failure.clone(), retry::RequestKind::Write) {
        RetryDecision::Wait { .. } => failure,
        RetryDecision::Fail(error) => AttemptFailure::Refused(error, 0),
    }
}
