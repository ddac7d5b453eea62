//! Sends one operation to the master of its bucket, and retries until it gets a response or the deadline passes.

use super::coordinator::{ReadLocks, StatementScope};
use super::{MasterRoute, ReplicasetRoute, Router, RoutingSnapshot, TableRoute, outage, peer};
use crate::host::{Deadline, cpu_yield};
use crate::node;
use crate::storage;
use crud::retry::{self, AttemptFailure, RequestKind, RetryDecision};
use crud::wire::{self, OpResponse, OpResult};
use model::msgpack::Reader;
use model::{BucketId, Code, Durability, Error, Result, Table, TableId};
use std::rc::Rc;

/// The first pause before a retry, unless a catalog change ends it early. Each further pause is twice as long.
const PAUSE_FIRST_MS: u64 = 2;
pub(super) const PAUSE_MAX_MS: u64 = 200;

/// Returns the kind of a request for `Router::with_retries`.
pub fn request_kind(is_write: bool) -> RequestKind {
    if is_write { RequestKind::Write } else { RequestKind::Read }
}

/// An operation in its wire form.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The table's route when the request was built. Each retry looks it up again.
    pub route: &'a TableRoute,
    pub bucket: BucketId,
    pub is_write: bool,
    pub operation: &'a [u8],
    pub deadline: Deadline,
    /// The statement that the operation is part of; None for a crud call outside a transaction.
    pub scope: Option<&'a StatementScope>,
}

impl Request<'_> {
    /// The statement, if the operation reads the snapshot of its transaction.
    fn snapshot_reader(&self) -> Option<&StatementScope> {
        self.scope.filter(|statement| !self.is_write && statement.transaction.has_snapshot())
    }
}

/// The encoded response to a successful operation.
#[derive(Debug)]
pub struct Reply {
    bytes: Vec<u8>,
}

impl Reply {
    /// Wraps a successful response in the format of `crud::wire`.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self { bytes }
    }

    pub fn decode(&self) -> Result<OpResult<'_>> {
        match wire::read_response(&mut Reader::new(&self.bytes))? {
            OpResponse::Done(done) => Ok(done),
            OpResponse::Refused(error, _) => Err(error),
        }
    }
}

impl Router {
    /// Runs an operation on the master that owns its bucket.
    ///
    /// Errors: permanent errors of the storage; `Timeout` when the deadline passed and nothing was done; `Unknown` when
    /// a write was sent and got no response.
    pub fn execute(&self, request: &Request<'_>) -> Result<Reply> {
        let table = &request.route.layout.table;
        let is_open = request.scope.is_some_and(StatementScope::is_open);
        if request.route.tier.is_some() && (!request.is_write || request.route.is_checked_by_masters || is_open) {
            let mut known = request.route.bucket_owner(request.bucket).filter(|_| request.snapshot_reader().is_none());
            let reply = self.with_retries(request.deadline, request_kind(request.is_write), || match known.take() {
                Some(target) => self.attempt(request, target),
                None => self.attempt_with_current_catalog(request).map_err(AttemptFailure::NotSent)?,
            });
            match (reply, request.scope) {
                (Err(error), _) if error.code == Code::NeedsTransaction => {}
                (Ok(reply), Some(statement)) => return statement.check_constraints(request.deadline).map(|()| reply),
                (reply, _) => return reply.map_err(|error| table.add_tier_context(request.bucket, error)),
            }
        }
        StatementScope::run_in_open_transaction(request.scope, request.deadline, |statement| {
            statement
                .run_step(table, request.bucket, request.operation, ReadLocks::Skip, request.deadline)
                .map(Reply::new)
        })
    }

    /// Runs a procedure's `Get` without a lock, and returns its response. It reads the snapshot of the transaction,
    /// also in a bucket that has moved since.
    ///
    /// Errors: as `execute`.
    pub fn get_at_snapshot(
        &self,
        statement: &StatementScope,
        table: &Table,
        bucket: BucketId,
        operation: &[u8],
        deadline: Deadline,
    ) -> Result<Vec<u8>> {
        let route = self.route_for_encoded(table)?;
        let request = Request { route: &route, bucket, is_write: false, operation, deadline, scope: Some(statement) };
        self.execute(&request).map(|reply| reply.bytes)
    }

    /// Makes an attempt using the current catalog. The outer error means that the request could not be sent.
    fn attempt_with_current_catalog(&self, request: &Request<'_>) -> Result<Result<Reply, AttemptFailure>> {
        let snapshot = self.read_routes(request.snapshot_reader())?;
        let original = &request.route.layout.table;
        snapshot.check_request(original)?;
        let route = snapshot.table_by_id(original.id)?;
        if !route.is_relocated_since(original) {
            return Ok(self.attempt(request, &*snapshot.bucket_owner(request.bucket)?));
        }
        let (bucket, operation) = route.writer().rebucket_operation(request.operation)?;
        Ok(self.attempt(&Request { operation: &operation, ..*request }, &*snapshot.bucket_owner(bucket)?))
    }

    /// Returns the routes for a read that may be part of a statement.
    pub(super) fn read_routes(&self, scope: Option<&StatementScope>) -> Result<Rc<RoutingSnapshot>> {
        scope.map_or_else(|| Ok(self.routes()), StatementScope::read_routes)
    }

    /// Repeats `attempt` while it fails with transient errors, until the deadline.
    pub fn with_retries<T>(
        &self,
        deadline: Deadline,
        kind: RequestKind,
        mut attempt: impl FnMut() -> Result<T, AttemptFailure>,
    ) -> Result<T> {
        cpu_yield::note_short_request();
        let mut pause_ms = PAUSE_FIRST_MS;
        loop {
            let failure = match attempt() {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            let last = failure.error().clone();
            match retry::decide(failure, kind) {
                RetryDecision::Fail(error) => return Err(error),
                // Without a Raft quorum the catalog cannot change, so waiting is useless.
                RetryDecision::Wait { .. } if has_no_leader() => return Err(last),
                RetryDecision::Wait { version } => {
                    if !self.wait_for_change(version, pause_ms, deadline) {
                        return Err(retry::timeout_error(&last));
                    }
                    // A locked bucket reopens within milliseconds, and routers are not notified of it.
                    pause_ms =
                        if last.code == Code::BucketLocked { pause_ms + 1 } else { pause_ms * 2 }.min(PAUSE_MAX_MS);
                }
            }
        }
    }

    fn attempt(&self, request: &Request<'_>, target: &ReplicasetRoute) -> Result<Reply, AttemptFailure> {
        let durability = request.route.layout.table.durability;
        let bytes = run_on_master(target, request.operation, durability, request.scope, request.deadline)?;
        match wire::read_response(&mut Reader::new(&bytes)) {
            Ok(OpResponse::Done(_)) => Ok(Reply { bytes }),
            Ok(OpResponse::Refused(error, version)) => Err(AttemptFailure::Refused(error, version)),
            Err(error) => Err(AttemptFailure::NoAnswer(error)),
        }
    }

    /// The replicaset that owns a bucket of a table now.
    ///
    /// Errors: `SchemaChanged` when the table was dropped.
    pub fn bucket_owner(&self, table: TableId, bucket: BucketId) -> Result<Rc<ReplicasetRoute>> {
        let snapshot = self.routes();
        snapshot.table_by_id(table).and_then(|_| snapshot.bucket_owner(bucket))
    }
}

/// Runs an encoded operation on the master of a replicaset: in the statement's transaction if that is open, otherwise
/// with its own commit. The response may contain an error of the storage.
///
/// Errors: `NoMaster`; network errors.
pub(super) fn run_on_master(
    target: &ReplicasetRoute,
    operation: &[u8],
    durability: Durability,
    scope: Option<&StatementScope>,
    deadline: Deadline,
) -> Result<Vec<u8>, AttemptFailure> {
    // A cancelled statement does not go on waiting for a master.
    scope.map_or(Ok(()), StatementScope::check).map_err(AttemptFailure::NotSent)?;
    if let Some(statement) = scope.filter(|statement| statement.is_open()) {
        let is_get = operation.get(1) == Some(&(wire::OpKind::Get as u8));
        if !is_get || statement.needs_transaction_context_at(Some(target)) {
            return statement.run_operation(Some(target), operation, false, deadline);
        }
    }
    let response = match master_of(target)? {
        MasterRoute::Local => storage::get().map_err(AttemptFailure::NotSent)?.run_one(operation),
        MasterRoute::Remote(peer, _) => peer::send_operation(peer, operation, durability, deadline)?,
    };
    if !wire::is_refused_with(&response, Code::RowLocked) {
        return Ok(response);
    }
    // An operation that waited in a batch would hold up the others, so it is sent again by itself.
    let locks_reads = operation.get(1) == Some(&(wire::OpKind::Transaction as u8));
    StatementScope::send_or_autocommit(scope, |statement| {
        statement.run_operation(Some(target), operation, locks_reads, deadline)
    })
}

/// Whether the cluster has lost its majority, as far as this instance can tell.
pub fn has_no_leader() -> bool {
    node::get().is_ok_and(|node| node.raft.leader_wait_deadline().has_passed())
}

/// Returns the replicaset's master. Errors: `NoMaster`; `Timeout` after a long outage.
#[inline]
pub(super) fn master_of(target: &ReplicasetRoute) -> Result<&MasterRoute, AttemptFailure> {
    let missing = || Error::new(Code::NoMaster, format!("replicaset {} has no master just now", target.replicaset));
    let master =
        outage::check_not_down_too_long(&target.replicaset).and_then(|()| target.master.as_ref().ok_or_else(missing));
    master.map_err(|error| AttemptFailure::Refused(error, 0))
}

/// A function that runs on the master of some bucket.
pub struct RemoteFunction {
    /// The name of the RPC endpoint.
    pub endpoint: &'static str,
    /// The implementation to call when this instance is the master: encoded arguments in, encoded result out.
    pub local: fn(&[u8]) -> Result<Vec<u8>>,
    pub is_write: bool,
}

impl Router {
    /// Runs a function on the master that owns a bucket.
    ///
    /// Errors: as `execute`, and those of the function.
    pub fn run_at_owner(
        &self,
        table: TableId,
        bucket: BucketId,
        function: &RemoteFunction,
        args: &[u8],
        deadline: Deadline,
    ) -> Result<Vec<u8>> {
        self.with_retries(deadline, request_kind(function.is_write), || {
            function.run(&*self.bucket_owner(table, bucket).map_err(AttemptFailure::NotSent)?, args, deadline)
        })
    }

    /// Like `run_at_owner`, for the owner of a stored key. `args` builds each attempt's arguments from the key with its
    /// current bucket and from `Placement::switched`.
    pub fn run_at_key(
        &self,
        table: TableId,
        key: &[u8],
        function: &RemoteFunction,
        args: impl Fn(&[u8], u64) -> Result<Vec<u8>>,
        deadline: Deadline,
    ) -> Result<Vec<u8>> {
        let address = || {
            let (snapshot, mut present) = (self.routes(), Vec::with_capacity(key.len() + 4));
            let bucket =
                snapshot.table_by_id(table)?.writer().rebucket(wire::OpKind::Get, Reader::new(key), &mut present)?;
            Ok((snapshot.bucket_owner(bucket)?, args(&present, snapshot.switched)?))
        };
        self.with_retries(deadline, request_kind(function.is_write), || {
            address().map_err(AttemptFailure::NotSent).and_then(|(target, args)| function.run(&target, &args, deadline))
        })
    }
}

impl RemoteFunction {
    fn run(&self, target: &ReplicasetRoute, args: &[u8], deadline: Deadline) -> Result<Vec<u8>, AttemptFailure> {
        match master_of(target)? {
            MasterRoute::Local => (self.local)(args).map_err(|error| AttemptFailure::Refused(error, 0)),
            MasterRoute::Remote(peer, _) => peer::call(peer, self.endpoint, args, deadline),
        }
    }
}
