//! Finds the tier that stores a task. The task's key determines the tier, but its id names only a bucket within each
//! tier, so a request by id searches the tiers.

use super::tasks::send_to;
use super::{MasterRoute, ReplicasetRoute, Router, RoutingSnapshot};
use crate::host::Deadline;
use crate::node;
use crud::retry::AttemptFailure;
use crud::wire::Op;
use model::msgpack::Reader;
use model::{BucketId, Code, Error, Result, RoleId, TableId, TierBuckets};
use std::rc::Rc;
use tasks::request::Request;
use tasks::{Task, TaskId};
use wire::message::encode;

fn no_such_task(id: TaskId) -> Error {
    Error::new(Code::NoSuchTask, format!("there is no task {id}"))
}

impl RoutingSnapshot {
    /// Returns the tier for tasks with this table and key, or without a key. None when the table was dropped: such
    /// tasks stay where they are.
    pub fn tier_of_tasks(&self, place: Option<(TableId, &[u8])>) -> Option<&TierBuckets> {
        let tasks = self.tables.tasks.as_ref()?;
        let Some((table, key)) = place.filter(|_| tasks.tiers.len() > 1) else {
            return Some(&tasks.tier.as_ref()?.buckets);
        };
        let successor = || self.tables.by_id.values().find(|route| route.layout.table.stable_id() == table);
        let route = self.tables.by_id.get(&table).or_else(successor)?;
        match &route.layout.table.location.present {
            Some(tiering) => route.writer().tier_of_key(tiering, key).ok(),
            None => Some(&route.tier.as_ref()?.buckets),
        }
    }

    pub fn tier_of_task(&self, task: &Task) -> Option<&TierBuckets> {
        self.tier_of_tasks(task.table_and_key())
    }

    fn master_in(&self, tier: Option<&TierBuckets>, id: TaskId) -> Result<Rc<ReplicasetRoute>, AttemptFailure> {
        let tier = tier.ok_or_else(|| no_such_task(id));
        tier.and_then(|tier| self.bucket_owner(sharding::bucket_in(tier, id.home as u64)))
            .map_err(AttemptFailure::NotSent)
    }

    /// Whether a transaction touches sharded rows. Errors: `SchemaChanged` when they have changed tier since it was
    /// built.
    fn has_rows(&self, transaction: &[u8]) -> Result<bool> {
        let mut operations = Op::read(&mut Reader::new(transaction))?.payload;
        (0..operations.array_len()?).try_fold(false, |has_rows, _| {
            let op = Op::read(&mut operations)?;
            let layout = &self.table_by_id(op.table)?.layout;
            crud::batch::check_tiering_version(layout, op.version)
                .map_err(|error| Error { code: Code::SchemaChanged, ..error })?;
            Ok(has_rows || layout.is_sharded())
        })
    }
}

impl Router {
    /// Sends a request to the replicaset that stores its task, without retries.
    pub(super) fn send_to_task_owner(
        &self,
        caller: RoleId,
        request: &Request,
        deadline: Deadline,
    ) -> Result<Vec<u8>, AttemptFailure> {
        let (snapshot, id) = (self.routes(), request.id());
        let send = |target: &Rc<ReplicasetRoute>| send_to(target, caller, request, deadline);
        let target = match request {
            Request::Submit(task) | Request::Deliver { outgoing: task, .. } => match snapshot.tier_of_task(task) {
                None => self
                    .replicaset_of_task(id, deadline)?
                    .map_or_else(|| snapshot.master_in(snapshot.tier_of_tasks(None), id), Ok)?,
                tier => snapshot.master_in(tier, id)?,
            },
            Request::Transact { operation, follow_ups, .. }
                if !snapshot.has_rows(operation).map_err(AttemptFailure::NotSent)? =>
            {
                let tier = follow_ups.first().and_then(|task| snapshot.tier_of_task(task));
                snapshot.master_in(tier.or(snapshot.tier_of_tasks(None)), id)?
            }
            // These ids come from `TaskId::in_bucket`, so `home` is the bucket id minus 1.
            Request::Transact { .. } | Request::Once { .. } | Request::Unclaim { .. } => {
                snapshot.bucket_owner((id.home as BucketId).wrapping_add(1)).map_err(AttemptFailure::NotSent)?
            }
            Request::Exists(_) => {
                return encode(&self.replicaset_of_task(id, deadline)?.is_some()).map_err(AttemptFailure::NotSent);
            }
            _ => return self.search_tiers(id, deadline, send),
        };
        send(&target)
    }

    /// The replicaset that has a row with this id.
    pub fn replicaset_of_task(
        &self,
        id: TaskId,
        deadline: Deadline,
    ) -> Result<Option<Rc<ReplicasetRoute>>, AttemptFailure> {
        match self.search_tiers(id, deadline, |target| find_at(target, id, deadline).map(|()| Rc::clone(target))) {
            Err(AttemptFailure::Refused(error, _)) if error.code == Code::NoSuchTask => Ok(None),
            found => found.map(Some),
        }
    }

    /// Queries the owner of the task's bucket in each tier in turn, until one has the task.
    pub fn search_tiers<T>(
        &self,
        id: TaskId,
        deadline: Deadline,
        ask: impl Fn(&Rc<ReplicasetRoute>) -> Result<T, AttemptFailure>,
    ) -> Result<T, AttemptFailure> {
        let (snapshot, node) = (self.routes(), node::get().map_err(AttemptFailure::NotSent)?);
        let tiers = snapshot.tables.tasks.as_ref().map(|tasks| tasks.tiers.as_slice()).unwrap_or_default();
        let (mut not_found, mut inconclusive) = (AttemptFailure::Refused(no_such_task(id), 0), None);
        let mut targets =
            tiers.iter().map(|tier| snapshot.master_in(Some(&tier.buckets), id)).collect::<Result<Vec<_>, _>>()?;
        // Try the local master first, so that a local task does not wait for another tier.
        targets.sort_by_key(|target| !matches!(target.master, Some(MasterRoute::Local)));
        for target in &targets {
            match ask(target) {
                // A master that does not have the task also reports a stale token.
                Err(stale @ AttemptFailure::Refused(Error { code: Code::StaleToken, .. }, _))
                    if tiers.len() == 1 || find_at(target, id, deadline).is_ok() =>
                {
                    return Err(stale);
                }
                Err(failure @ AttemptFailure::Refused(Error { code: Code::NoSuchTask | Code::StaleToken, .. }, _)) => {
                    not_found = failure
                }
                Err(failure @ (AttemptFailure::Refused(..) | AttemptFailure::NotSent(_))) => {
                    inconclusive = inconclusive.filter(is_final).or(Some(failure))
                }
                answer => return answer,
            }
        }
        if inconclusive.is_none() && tiers.len() > 1 {
            // The task may have moved from a tier that was queried later to one that was queried earlier.
            node.catch_up(deadline).map_err(AttemptFailure::NotSent)?;
            let has_moved = self.routes().switched != snapshot.switched;
            inconclusive = has_moved
                .then(|| AttemptFailure::Refused(Error::new(Code::WrongBucket, "tasks moved to another tier"), 0));
        }
        Err(inconclusive.unwrap_or(not_found))
    }
}

/// Checks that a replicaset stores a task.
///
/// Errors: `NoSuchTask` when the replicaset has no row with this id.
fn find_at(target: &Rc<ReplicasetRoute>, id: TaskId, deadline: Deadline) -> Result<(), AttemptFailure> {
    let answer = send_to(target, model::access::ADMIN, &Request::Exists(id), deadline)?;
    if Reader::new(&answer).bool() == Ok(false) { Err(AttemptFailure::Refused(no_such_task(id), 0)) } else { Ok(()) }
}

fn is_final(failure: &AttemptFailure) -> bool {
    matches!(crud::retry::decide(failure.clone(), crud::retry::RequestKind::Read), crud::retry::RetryDecision::Fail(_))
}
