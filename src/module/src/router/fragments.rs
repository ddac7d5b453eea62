//! The light executor's access to the cluster: sends its requests to the masters, and writes its changes.

use super::execute::master_of;
use super::{MasterRoute, ReplicasetRoute, Router, RoutingSnapshot, peer};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, random};
use crate::net::protocol::VERSION_WITH_LIGHT_EXECUTOR;
use crate::node::sequences;
use crate::storage;
use crud::change::RowChange;
use crud::retry::{self, AttemptFailure, RetryDecision};
use light::planner::unsupported;
use light::protocol::{Request, read_response};
use light::{Abort, Outcome, Site, Transport};
use model::{BucketId, Durability, Error, Result, Sequence, Table};
use sharding::BucketRange;
use sql::front::prepared::Host;
use std::cell::RefCell;
use std::rc::Rc;

/// The maximum number of replicasets that one statement calls concurrently.
const TARGETS_MAX: usize = 64;

/// The cluster during one execution of a prepared statement.
pub struct StatementHost<'s> {
    pub router: &'static Router,
    pub snapshot: &'s RoutingSnapshot,
    pub options: SendOptions,
    /// The replicasets that the execution has met. A `Site` is a position in this list.
    pub targets: RefCell<Vec<Rc<ReplicasetRoute>>>,
}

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
    fn site_of(&self, target: &Rc<ReplicasetRoute>) -> Site {
        let mut targets = self.targets.borrow_mut();
        Site::Replicaset(targets.iter().position(|known| Rc::ptr_eq(known, target)).unwrap_or_else(|| {
            targets.push(Rc::clone(target));
            targets.len() - 1
        }))
    }

    fn target(&self, site: Site) -> Option<Rc<ReplicasetRoute>> {
        match site {
            Site::Local => None,
            Site::Replicaset(at) => self.targets.borrow().get(at).cloned(),
        }
    }
}

impl Transport for StatementHost<'_> {
    fn bucket_count(&self, table: &Table) -> Outcome<u32> {
        Ok(self.snapshot.table_by_id(table.id)?.writer().bucket_count)
    }

    fn owner(&self, table: &Table, bucket: BucketId) -> Outcome<Site> {
        let target = self.snapshot.table_by_id(table.id)?.bucket_owner(bucket);
        let no_owner = || Error::internal(format!("bucket {bucket} does not belong to the table's tier"));
        Ok(self.site_of(target.ok_or_else(no_owner)?))
    }

    fn owners(&self, table: &Table) -> Outcome<Vec<(Site, Vec<BucketRange>)>> {
        let targets = self.snapshot.table_by_id(table.id)?.tiers.iter().flat_map(|tier| &tier.targets);
        Ok(targets.map(|target| (self.site_of(target), target.ranges.clone())).collect())
    }

    fn send(&self, requests: &[(Site, Request)]) -> Outcome<Vec<Vec<u8>>> {
        let options = self.options;
        let is_remote =
            |site: Site| self.target(site).is_some_and(|target| !matches!(target.master, Some(MasterRoute::Local)));
        if requests.iter().filter(|(site, _)| is_remote(*site)).count() <= 1 {
            // A local request does not wait, so a second fiber would gain nothing.
            return requests
                .iter()
                .map(|(site, request)| send(self.target(*site).as_deref(), request, options))
                .collect();
        }
        let task = |(site, request): &(Site, Request)| -> Task<Outcome<Vec<u8>>> {
            let (target, request) = (self.target(*site), request.clone());
            Box::new(move || send(target.as_deref(), &request, options))
        };
        concurrently::run("pico_scatter", TARGETS_MAX, requests.iter().map(task).collect())?.into_iter().collect()
    }
}

impl Host for StatementHost<'_> {
    fn write(&self, table: &Table, changes: Vec<RowChange>) -> Result<u64> {
        self.router.write_changes(table, changes, self.options.write_deadline)
    }

    fn next_sequence_values(&self, sequence: &Sequence, count: usize) -> Result<Vec<i64>> {
        sequences::next_values(sequence, count, self.options.write_deadline)
    }

    fn random(&self) -> Result<[u8; 16]> {
        random::bytes()
    }
}

/// Runs a request on the master of a replicaset, or on this instance if there is no target.
fn send(target: Option<&ReplicasetRoute>, request: &Request, options: SendOptions) -> Outcome<Vec<u8>> {
    let Some(MasterRoute::Remote(master)) = target.map(master_of).transpose()? else {
        return storage::get()?.run_fragment(request);
    };
    if !peer::supports(master, VERSION_WITH_LIGHT_EXECUTOR, options.read_deadline)? {
        return Err(Abort::evaluation(unsupported("an instance that has its rows is not upgraded yet")));
    }
    let reads_global_tables = request.parts().any(|part| part.fragment.reads_global_tables);
    let applied_index = if reads_global_tables { options.applied_index } else { 0 };
    let deadline = if request.is_write { options.write_deadline } else { options.read_deadline };
    for with_fragments in [false, true] {
        let operation = request.encode(applied_index, with_fragments);
        let response = peer::send_operation(master, &operation, options.durability, deadline).map_err(Abort::from);
        match response.and_then(read_response) {
            Ok(Some(rows)) => return Ok(rows),
            Ok(None) => {}
            Err(Abort::Failed(failure)) if request.is_write => return Err(without_retry_if_sent(*failure).into()),
            Err(abort) => return Err(abort),
        }
    }
    Err(Error::internal("a storage does not accept a fragment that was sent to it").into())
}

/// The caller retries the statement as if it only read. So a write that may have happened becomes a final error here.
fn without_retry_if_sent(failure: AttemptFailure) -> AttemptFailure {
    match retry::decide(failure.clone(), true) {
        RetryDecision::Wait { .. } => failure,
        RetryDecision::Fail(error) => AttemptFailure::Refused(error, 0),
    }
}
