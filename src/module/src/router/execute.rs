//! Sends one operation to the master of its bucket, and retries until it gets a response or the deadline passes.

use super::{Master, Router, TableRoute, Target, outage, peer};
use crate::host::Deadline;
use crate::node;
use crate::storage;
use crud::retry::{self, Failure, Next};
use crud::wire::{self, Answer, Done};
use model::msgpack::Reader;
use model::{BucketId, Code, Durability, Error, Result, TableId};
use std::rc::Rc;

/// The first pause before a retry, unless a catalog change ends it early. Each further pause is twice as long.
const PAUSE_FIRST_MS: u64 = 2;
const PAUSE_MAX_MS: u64 = 200;

/// An operation in its wire form.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The table's route when the request was built. Each retry looks it up again.
    pub route: &'a TableRoute,
    pub bucket: BucketId,
    pub is_write: bool,
    pub operation: &'a [u8],
    pub deadline: Deadline,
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

    pub fn done(&self) -> Result<Done<'_>> {
        match wire::read_answer(&mut Reader::new(&self.bytes))? {
            Answer::Done(done) => Ok(done),
            Answer::Refused(error, _) => Err(error),
        }
    }
}

impl Router {
    /// Runs an operation on the master that owns its bucket.
    ///
    /// Errors: permanent errors of the storage; `Timeout` when the deadline passed and nothing was done; `Unknown` when
    /// a write was sent and got no response.
    pub fn execute(&self, request: &Request<'_>) -> Result<Reply> {
        let mut known = request.route.target(request.bucket);
        let reply = self.patiently(request.deadline, request.is_write, || match known.take() {
            Some(target) => self.attempt(request, target),
            None => self.attempt_anew(request).map_err(Failure::NotSent)?,
        });
        reply.map_err(|error| request.route.layout.table.explain(request.bucket, error))
    }

    /// Makes an attempt using the current catalog. The outer error means that the request could not be sent.
    fn attempt_anew(&self, request: &Request<'_>) -> Result<Result<Reply, Failure>> {
        let (snapshot, original) = (self.snapshot(), &request.route.layout.table);
        snapshot.check_request(original)?;
        let route = snapshot.table_by_id(original.id)?;
        if !route.has_switched_since(original) {
            return Ok(self.attempt(request, &*snapshot.target(request.bucket)?));
        }
        let (bucket, operation) = route.writer().rebucket_operation(request.operation)?;
        Ok(self.attempt(&Request { operation: &operation, ..*request }, &*snapshot.target(bucket)?))
    }

    /// Repeats `attempt` while it fails with transient errors, until the deadline.
    pub fn patiently<T>(
        &self,
        deadline: Deadline,
        is_write: bool,
        mut attempt: impl FnMut() -> Result<T, Failure>,
    ) -> Result<T> {
        let mut pause_ms = PAUSE_FIRST_MS;
        loop {
            let failure = match attempt() {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            let (Failure::Refused(last, _) | Failure::NotSent(last) | Failure::NoAnswer(last)) = failure.clone();
            match retry::next(failure, is_write) {
                Next::Fail(error) => return Err(error),
                // Without a Raft quorum the catalog cannot change, so waiting is useless.
                Next::Wait { .. } if has_no_leader() => return Err(last),
                Next::Wait { version } => {
                    if !self.wait_for_change(version, pause_ms, deadline) {
                        return Err(retry::out_of_time(&last));
                    }
                    // A locked bucket reopens within milliseconds, and routers are not notified of it.
                    pause_ms =
                        if last.code == Code::BucketLocked { pause_ms + 1 } else { pause_ms * 2 }.min(PAUSE_MAX_MS);
                }
            }
        }
    }

    fn attempt(&self, request: &Request<'_>, target: &Target) -> Result<Reply, Failure> {
        let durability = request.route.layout.table.durability;
        let bytes = operate_at(target, request.operation, durability, request.deadline)?;
        match wire::read_answer(&mut Reader::new(&bytes)) {
            Ok(Answer::Done(_)) => Ok(Reply { bytes }),
            Ok(Answer::Refused(error, version)) => Err(Failure::Refused(error, version)),
            Err(error) => Err(Failure::NoAnswer(error)),
        }
    }

    /// The replicaset that owns a bucket of a table now.
    ///
    /// Errors: `SchemaChanged` when the table was dropped.
    pub fn target(&self, table: TableId, bucket: BucketId) -> Result<Rc<Target>> {
        let snapshot = self.snapshot();
        snapshot.table_by_id(table).and_then(|_| snapshot.target(bucket))
    }
}

/// Runs an encoded operation on the master of a replicaset. The response may contain an error of the storage.
///
/// Errors: `NoMaster`; network errors.
pub(super) fn operate_at(
    target: &Target,
    operation: &[u8],
    durability: Durability,
    deadline: Deadline,
) -> Result<Vec<u8>, Failure> {
    match master_of(target)? {
        Master::Here => Ok(storage::get().map_err(Failure::NotSent)?.run_one(operation)),
        Master::At(peer) => peer::operate(peer, operation, durability, deadline),
    }
}

/// Whether the cluster has lost its majority, as far as this instance can tell.
pub fn has_no_leader() -> bool {
    node::get().is_ok_and(|node| node.raft.leader_by().has_passed())
}

/// Returns the replicaset's master. Errors: `NoMaster`; `Timeout` after a long outage.
#[inline]
pub(super) fn master_of(target: &Target) -> Result<&Master, Failure> {
    let missing = || Error::new(Code::NoMaster, format!("replicaset {} has no master just now", target.replicaset));
    let master = outage::check(&target.replicaset).and_then(|()| target.master.as_ref().ok_or_else(missing));
    master.map_err(|error| Failure::Refused(error, 0))
}

/// A function that runs on the master of some bucket.
pub struct Remote {
    /// The name of the RPC endpoint.
    pub door: &'static str,
    /// The implementation to call when this instance is the master: encoded arguments in, encoded result out.
    pub here: fn(&[u8]) -> Result<Vec<u8>>,
    pub is_write: bool,
}

impl Router {
    /// Runs a function on the master that owns a bucket.
    ///
    /// Errors: as `execute`, and those of the function.
    pub fn run_at_owner(
        &self,
        (table, bucket): (TableId, BucketId),
        function: &Remote,
        args: &[u8],
        deadline: Deadline,
    ) -> Result<Vec<u8>> {
        self.patiently(deadline, function.is_write, || {
            function.run(&*self.target(table, bucket).map_err(Failure::NotSent)?, args, deadline)
        })
    }

    /// Like `run_at_owner`, for the owner of a stored key. `args` builds each attempt's arguments from the key with its
    /// current bucket and from `Placement::switched`.
    pub fn run_at_key(
        &self,
        (table, key): (TableId, &[u8]),
        function: &Remote,
        args: impl Fn(&[u8], u64) -> Result<Vec<u8>>,
        deadline: Deadline,
    ) -> Result<Vec<u8>> {
        let address = || {
            let (snapshot, mut present) = (self.snapshot(), Vec::with_capacity(key.len() + 4));
            let bucket =
                snapshot.table_by_id(table)?.writer().rebucket(wire::Verb::Get, Reader::new(key), &mut present)?;
            Ok((snapshot.target(bucket)?, args(&present, snapshot.switched)?))
        };
        self.patiently(deadline, function.is_write, || {
            address().map_err(Failure::NotSent).and_then(|(target, args)| function.run(&target, &args, deadline))
        })
    }
}

impl Remote {
    fn run(&self, target: &Target, args: &[u8], deadline: Deadline) -> Result<Vec<u8>, Failure> {
        match master_of(target)? {
            Master::Here => (self.here)(args).map_err(|error| Failure::Refused(error, 0)),
            Master::At(peer) => peer::call(peer, self.door, args, deadline),
        }
    }
}
