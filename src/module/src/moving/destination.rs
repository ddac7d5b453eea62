//! The destination of a bucket move. One fiber per move deletes leftover rows, pulls and stores slices, proposes the
//! change of owner, and opens the buckets for writes.

use super::stalls::{self, StalledOperation};
use super::{PULL_RPC, RELEASE_BUCKETS_RPC, check_tenure, delete_rows, intake, my_tenure, view};
use crate::host::{Deadline, failpoint, fiber};
use crate::net::{CallError, protocol};
use crate::node::{Node, Recipient};
use crate::storage::{self, bucket_audit, holds};
use catalog::{Entry, Move, Op, State};
use model::msgpack::{Reader, write_array_len, write_bin, write_bool, write_uint};
use model::{BucketId, Code, Error, Result};
use sharding::moves::{Destination, DestinationCommand, MovePhase, PullRequest, PullResponse, Tenure};
use sharding::receipts::BucketMoveReceipt;
use wire::message::{decode, encode};

const CALL_TIMEOUT_MS: u64 = 10_000;
/// The pause before a failed step is retried.
const PAUSE_MS: u64 = 20;
/// The pause after a part of a slice that could not be fetched or stored: the disk may be full.
const STEP_PAUSE_MS: u64 = 100;
/// The pause after an error that needs an operator's action.
const STALLED_PAUSE_MS: u64 = 60_000;

/// A slice, or a part of it.
struct SlicePart {
    pulled: PullResponse<BucketId>,
    payload: Vec<u8>,
    /// Whether the slice has further parts.
    has_more: bool,
}

pub struct IncomingMoveWorker {
    node: &'static Node,
    record: Move,
    me: Tenure,
}

impl IncomingMoveWorker {
    pub fn new(node: &'static Node, record: Move, me: Tenure) -> Self {
        Self { node, record, me }
    }

    /// Runs until the move ends or this instance's tenure as master does.
    pub fn run(&self) -> Result<()> {
        let mut seen = self.node.state();
        let (mut machine, mut command) = Destination::new(self.me.clone(), &view(&seen, &self.record));
        loop {
            if my_tenure(self.node, &seen).as_ref() != Some(&self.me) || fiber::is_cancelled() {
                return Ok(());
            }
            if !seen.placement.moves.contains_key(&self.record.id) {
                return Ok(());
            }
            let done = match command.take() {
                Some(command) => self.execute(&mut machine, command),
                None => Ok(None),
            };
            command = match done {
                Ok(next) => next,
                Err(error) => {
                    log::debug!("move {}: {error}", self.record.id);
                    if error.code == Code::LimitExceeded {
                        self.wait_stalled(error);
                    }
                    None
                }
            };
            let state = self.node.state();
            if state.index != seen.index {
                seen = state;
                command = machine.on_applied(&view(&seen, &self.record)).or(command);
            }
            if command.is_none() {
                // Retry after the pause or the next catalog change, whichever comes first.
                self.node.catalog.changed.wait(if machine.serves_writes() {
                    Deadline::NEVER
                } else {
                    Deadline::after_ms(PAUSE_MS)
                });
                command = machine.current_command();
            }
        }
    }

    fn execute(&self, machine: &mut Destination, command: DestinationCommand) -> Result<Option<DestinationCommand>> {
        match command {
            DestinationCommand::Wipe => {
                delete_rows(self.node, &self.record, &self.me, 0)?;
                failpoint::trigger("move.wiped");
                Ok(machine.on_wiped())
            }
            DestinationCommand::Pull(pull) => self.pull(machine, &pull),
            // `pull` has already stored the slice.
            DestinationCommand::Store { number } => Ok(machine.on_stored(number)),
            DestinationCommand::ProposeFinish { source, destination } => {
                check_tenure(self.node, &self.me)?;
                bucket_audit::record_move_receipts([(
                    self.record.buckets,
                    BucketMoveReceipt::Stored(self.record.epoch),
                )])?;
                failpoint::trigger("move.finishing");
                self.propose(Op::MoveFinish { id: self.record.id, source, destination })
            }
            DestinationCommand::RequestRelease { finish_index } => {
                if self.request_release(finish_index)? {
                    failpoint::trigger("move.released");
                    machine.on_released();
                    storage::get()?.open_received_buckets(self.record.id, self.record.buckets);
                }
                Ok(None)
            }
            DestinationCommand::ProposeDone => self.propose(Op::MoveDone { id: self.record.id }),
        }
    }

    /// Reports that a bucket is too large for a source that sends whole buckets, and pauses for long: every attempt
    /// transfers the bucket again.
    fn wait_stalled(&self, error: Error) {
        let hint = format!("run this version of the module on the instances of {} too", self.record.from);
        stalls::record(StalledOperation::Move(self.record.id), &error.with_hint(hint));
        let is_over = |state: &State| {
            let record = state.placement.moves.get(&self.record.id);
            record.is_none_or(|record| record.phase != MovePhase::Copying).then_some(())
        };
        let _ = self.node.wait_for(Deadline::after_ms(STALLED_PAUSE_MS), "the end of the move", is_over);
    }

    fn propose(&self, op: Op) -> Result<Option<DestinationCommand>> {
        let deadline = Deadline::after_ms(CALL_TIMEOUT_MS);
        crate::node::propose::propose(self.node, &Entry::new(op), deadline, deadline).map(|_| None)
    }

    /// Pulls the next slice and stores its rows before the state machine takes its next step.
    fn pull(&self, machine: &mut Destination, pull: &PullRequest) -> Result<Option<DestinationCommand>> {
        holds::await_released(self.record.id, Deadline::after_ms(CALL_TIMEOUT_MS))?;
        let part = self.request_part(pull, 0)?;
        let next = machine.on_response(&part.pulled);
        if let Some(DestinationCommand::Store { number }) = next {
            if let Err(error) = self.store_parts(pull, part) {
                log::debug!("move {}: slice {number} is pulled again: {error}", self.record.id);
                let _ = self.node.catalog.changed.wait(Deadline::after_ms(STEP_PAUSE_MS));
                return Ok(machine.on_interrupted(number));
            }
            stalls::clear(StalledOperation::Move(self.record.id));
            failpoint::trigger("move.stored");
        }
        Ok(next)
    }

    /// Stores a slice: the given part, then all following parts.
    fn store_parts(&self, pull: &PullRequest, mut part: SlicePart) -> Result<()> {
        for number in 1.. {
            self.with_retries(|| intake::store(&part.payload))?;
            failpoint::trigger("move.part_stored");
            if !part.has_more {
                break;
            }
            let next = self.with_retries(|| self.request_part(pull, number))?;
            if next.pulled != part.pulled {
                return Err(Error::new(Code::Conflict, "the move's source sent part of another batch of rows"));
            }
            part = next;
        }
        Ok(())
    }

    /// Retries a step of a slice for as long as the slice is still needed.
    ///
    /// Errors: the last attempt's error, when the move has ended, either side has a new master, or the error is
    /// permanent.
    fn with_retries<T>(&self, mut step: impl FnMut() -> Result<T>) -> Result<T> {
        let source = self.node.state().topology.tenure(&self.record.from);
        loop {
            let error = match step() {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            let state = self.node.state();
            let is_needed = my_tenure(self.node, &state).as_ref() == Some(&self.me)
                && state.topology.tenure(&self.record.from) == source
                && state.placement.moves.get(&self.record.id).is_some_and(|m| m.phase == MovePhase::Copying);
            // Do not retry `DuplicateKey`: a write between two parts of a bucket's transfer can put the same unique key
            // in both.
            let is_final = matches!(error.code, Code::Conflict | Code::DuplicateKey | Code::LimitExceeded);
            if !is_needed || is_final || fiber::is_cancelled() {
                return Err(error);
            }
            stalls::record(StalledOperation::Move(self.record.id), &error);
            let _ = self.node.catalog.changed.wait(Deadline::after_ms(STEP_PAUSE_MS));
        }
    }

    /// Requests one part of a slice. Only some older builds send more than one.
    fn request_part(&self, pull: &PullRequest, part: u64) -> Result<SlicePart> {
        let mut args = Vec::new();
        let takes_parts = protocol::own_version() >= protocol::VERSION_WITH_MULTIPART;
        let takes_rows = takes_parts && self.node.state().has_tiers();
        write_array_len(&mut args, 2 + usize::from(takes_parts) + usize::from(takes_rows));
        write_uint(&mut args, self.record.id);
        write_bin(&mut args, &encode(pull)?);
        if takes_parts {
            write_uint(&mut args, part);
        }
        if takes_rows {
            write_bool(&mut args, true);
        }
        let answer = self.call(PULL_RPC, &args)?;
        let mut reader = Reader::new(&answer);
        let elements = reader.array_len()?;
        let pulled: PullResponse<BucketId> = decode(reader.bin()?)?;
        // A table that this instance does not know yet would be mistaken for a dropped one.
        let version = reader.uint()?;
        let deadline = Deadline::after_ms(CALL_TIMEOUT_MS);
        self.node.wait_for(deadline, "the catalog of the other side", |s| (s.version >= version).then_some(()))?;
        let payload = reader.raw()?.to_vec();
        let has_more = elements > 3 && reader.bool()?;
        Ok(SlicePart { pulled, payload, has_more })
    }

    fn request_release(&self, finish_index: u64) -> Result<bool> {
        let mut args = Vec::new();
        write_array_len(&mut args, 2);
        write_uint(&mut args, self.record.id);
        write_uint(&mut args, finish_index);
        Reader::new(&self.call(RELEASE_BUCKETS_RPC, &args)?).bool()
    }

    /// Calls an RPC of the source's master.
    fn call(&self, endpoint: &str, args: &[u8]) -> Result<Vec<u8>> {
        let state = self.node.state();
        let source = state.topology.replicaset(&self.record.from)?.master.clone();
        let source = source.ok_or_else(|| {
            Error::new(Code::NoMaster, format!("replicaset \"{}\" has no master just now", self.record.from))
        })?;
        let recipient = Recipient::from(state.topology.instance(&source)?);
        self.node
            .call(&recipient, endpoint, args, Deadline::after_ms(CALL_TIMEOUT_MS))
            .map_err(CallError::into_read_error)
    }
}
