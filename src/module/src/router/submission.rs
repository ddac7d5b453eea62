//! Turns a user's task submission into a task row: applies the handler's policy and locates the task's key.

use super::Router;
use super::coordinator::{ReadLocks, StatementScope};
use super::operations::needs_transaction;
use crate::host::{Deadline, clock, context, random};
use crate::node;
use catalog::State;
use crud::wire::{self, OpKind};
use model::error::unknown_name_error;
use model::msgpack::Reader;
use model::routine::RoutineKind;
use model::{Code, Error, Result, RoleId};
use sql::cluster::Operation;
use tasks::request::Request;
use tasks::{HashedShardingKey, Schedule, Submission, Task, TaskId, TaskPolicy, TaskState};

tx_local! {
    static LAST_STAGED_US: std::cell::Cell<i64> = const { std::cell::Cell::new(0) };
}

static PROCEDURE_POLICY: TaskPolicy =
    TaskPolicy { queue: None, at_most_once: None, attempts: None, timeout_ms: None, priority: None };

pub fn is_procedure(state: &State, name: &str) -> bool {
    state.schema.routines.get(name).is_some_and(|routine| routine.kind == RoutineKind::Procedure)
}

/// The policy of a handler. Errors: `NoSuchFunction` with the nearest name.
pub fn policy_of<'s>(state: &'s State, name: &str) -> Result<&'s TaskPolicy> {
    match state.programs.handler(name) {
        Some(handler) => Ok(&handler.policy),
        None if is_procedure(state, name) => Ok(&PROCEDURE_POLICY),
        None => {
            let names = state.programs.manifests().flat_map(|manifest| manifest.tasks.keys());
            let names = names.chain(state.schema.routines.keys()).map(String::as_str).filter(|known| *known != name);
            let mut error = unknown_name_error(Code::NoSuchFunction, "handler for the task", name, names);
            error.hint.get_or_insert_with(|| "name one of the `tasks` of a role as ROLE.TASK, or a procedure".into());
            Err(error)
        }
    }
}

/// Errors: `Unsupported` if the handler or the table is temporary.
pub fn check_permanent(submission: &Submission) -> Result<()> {
    let mut names = submission.place.iter().map(|(table, _)| table).chain([&submission.task]);
    let Some(name) = names.find(|name| model::temporary::is_temporary(name)) else { return Ok(()) };
    let message = format!("a task runs outside of any session, so it cannot use the temporary object \"{name}\"");
    Err(Error::new(Code::Unsupported, message).with_hint("use a permanent table and a permanent procedure"))
}

impl Router {
    /// Locates the key of a submission, if it has one. Errors: `NoSuchTable`, `Argument`, errors for an invalid key.
    pub fn hash_sharding_key(&self, submission: &Submission) -> Result<Option<HashedShardingKey>> {
        let Some((table, key)) = &submission.place else { return Ok(None) };
        let snapshot = self.routes();
        let route = snapshot.table(table)?;
        if route.tier.is_none() {
            let error = Error::new(
                Code::Argument,
                format!("table \"{table}\" is global: its keys do not belong to one replicaset"),
            );
            return Err(error.with_hint("name a sharded table, or none"));
        }
        let (hash, whole) = route.writer().sharding_and_full_key_hashes(key)?;
        let table = route.layout.table.stable_id();
        Ok(Some(HashedShardingKey { table, hash, scope: whole ^ u64::from(table) }))
    }

    /// Returns the id of the task row that records a schedule's progress (its cursor). Errors: as `hash_sharding_key`.
    pub fn schedule_progress_row_id(&self, name: &str, schedule: &Schedule) -> Result<TaskId> {
        self.hash_sharding_key(&schedule.submission).map(|home| schedule.cursor_row_id(name, home))
    }

    /// Builds the task row from the MessagePack options of `submit`. Does not yield.
    ///
    /// Errors: `Argument`, `LimitExceeded`, `NoSuchFunction`, `NoSuchTable`, `AccessDenied`, `Unsupported`.
    pub fn build_task(&self, options: &[u8], caller: RoleId) -> Result<Task> {
        let (submission, state) = (Submission::read(options)?, node::get()?.state());
        check_permanent(&submission)?;
        let (policy, home) = (policy_of(&state, &submission.task)?, self.hash_sharding_key(&submission)?);
        state.check_execute(caller, &submission.task)?;
        // The task of a role's function belongs to its caller. A procedure does not: it runs with its owner's rights.
        let owner = context::caller().filter(|_| !is_procedure(&state, &submission.task)).unwrap_or(caller);
        Ok(submission.into_task(policy, home, owner, clock::wall_us(), [random::number(), random::number()]))
    }

    /// Runs an SQL transaction that submits tasks. Returns the array of its operations' results, and the task ids.
    ///
    /// Errors: as `build_task` and `transaction`.
    pub fn submit(
        &'static self,
        statement: &StatementScope,
        operations: &[Operation],
        tasks: &[Vec<u8>],
        caller: RoleId,
        deadline: Deadline,
    ) -> Result<(Vec<u8>, Vec<String>)> {
        let follow_ups: Vec<Task> =
            tasks.iter().map(|options| self.build_task(options, caller)).collect::<Result<_>>()?;
        let ids = follow_ups.iter().map(|task| task.id().to_string()).collect();
        self.ensure_task_table(deadline)?;
        if self.may_commit_directly(statement, operations) {
            match self.commit_with_tasks(operations, follow_ups.clone(), caller, deadline) {
                Err(error) if needs_transaction(&error) => {}
                result => return result.map(|responses| (responses, ids)),
            }
        }
        statement.open(deadline)?;
        let responses = self.transaction(statement, operations, deadline)?;
        self.stage_tasks(statement, &follow_ups, deadline).map(|()| (responses, ids))
    }

    /// Makes tasks part of an open transaction. They are outgoing rows in their own buckets, which the master delivers
    /// after the commit like any follow-up.
    pub fn stage_tasks(&self, statement: &StatementScope, tasks: &[Task], deadline: Deadline) -> Result<()> {
        for task in tasks {
            let id = TaskId { home: task.home, number: random::number() };
            // Tasks of an ordered queue are delivered in the order of these times.
            LAST_STAGED_US.set(clock::wall_us().max(LAST_STAGED_US.get() + 1));
            let outgoing = Task { state: TaskState::Outgoing, created_us: LAST_STAGED_US.get(), ..task.clone() };
            self.stage_task_row(
                statement,
                outgoing.with_id(id).with_linked_task(Some(task.id())),
                OpKind::Insert,
                deadline,
            )?;
        }
        Ok(())
    }

    /// Inserts a row of the task table in an open transaction, and returns the response.
    pub fn stage_task_row(
        &self,
        statement: &StatementScope,
        row: Task,
        verb: OpKind,
        deadline: Deadline,
    ) -> Result<Vec<u8>> {
        let (routes, missing) = (self.routes(), || Error::new(Code::SchemaChanged, "the table of a task was dropped"));
        let table = &self.task_table().ok_or_else(missing)?.layout.table;
        let bucket = sharding::bucket_in(routes.tier_of_task(&row).ok_or_else(missing)?, row.home as u64);
        let mut operation = Vec::new();
        wire::write_op_head(&mut operation, verb, wire::FLAG_NO_RETURN, table, 1);
        Task { bucket, ..row }.write_tuple(&mut operation)?;
        statement.run_step(table, bucket, &operation, ReadLocks::Skip, deadline)
    }

    /// Runs operations and submits tasks in one box transaction.
    fn commit_with_tasks(
        &self,
        operations: &[Operation],
        follow_ups: Vec<Task>,
        caller: RoleId,
        deadline: Deadline,
    ) -> Result<Vec<u8>> {
        let at = match (operations.iter().find(|operation| !operation.table.is_global()), &follow_ups[..]) {
            // Submit a lone task directly instead of as a follow-up, so that a full queue or a duplicate key is
            // reported as an error.
            (None, [task]) if operations.is_empty() => {
                return self
                    .task_request(caller, &Request::Submit(Box::new(task.clone())), deadline)
                    .map(|_| vec![0x90]);
            }
            (None, tasks) => tasks.first().map_or(TaskId::MIN, Task::id),
            (Some(first), _) => self.single_owner(operations).map(|_| TaskId::in_bucket(first.bucket, 0))?,
        };
        let operation = super::operations::encode_transaction(operations).into();
        let answer = self.task_request(caller, &Request::Transact { at, operation, follow_ups }, deadline)?;
        match wire::read_response(&mut Reader::new(&answer))? {
            wire::OpResponse::Done(done) => Ok(done.first.unwrap_or(&[0x90]).to_vec()),
            wire::OpResponse::Refused(error, _) => Err(error),
        }
    }
}
