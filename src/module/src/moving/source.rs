//! The source of a bucket move: serves the destination's pulls, closes the buckets for writes, and deletes its own
//! copy.

use super::copy::MoveCopy;
use super::payload::TransferUnit;
use super::stalls::{self, StalledOperation};
use super::{check_tenure, delete_rows, sweep, throttle, view};
use crate::host::{Call, Deadline, FiberMutex, failpoint, fiber};
use crate::net::protocol;
use crate::node::Node;
use crate::storage::tracker::{ChangeTracker, RowKey};
use crate::storage::transactions::evictions::Eviction;
use crate::storage::transactions::snapshots;
use crate::storage::{self, Storage};
use catalog::{Move, MoveId, Op, Setting, State};
use crud::row::bucket_of_stored;
use model::msgpack::{Reader, write_bool};
use model::{Code, Error, ReplicasetName, Result};
use sharding::moves::{MovePhase, PullRequest, Source, SourceCommand, SourceState, Tenure};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use wire::message::decode;

/// How long the error for an oversized bucket is returned from cache before the rows are read again.
const REFUSED_MS: u64 = 60_000;
/// How long a move's RPC handler waits for writes in flight; shorter than its caller's timeout.
const WAIT_MS: u64 = 5_000;
/// The number of tables on which change-tracking triggers are installed between two yields.
const TABLES_PER_YIELD: usize = 20;

/// An outgoing move.
struct OutgoingMove {
    record: Move,
    storage: &'static Storage,
    /// A slice is being read: for vinyl that yields, with the copy borrowed.
    is_busy: Cell<bool>,
    /// Whether the catalog changed while a slice was being read, so that the move's state machine still has to be
    /// updated.
    is_behind: Cell<bool>,
    copy: RefCell<MoveCopy>,
    /// The tracker of changed rows, created at the destination's first pull, and whether all writes that began before
    /// it have ended.
    tracker: RefCell<Option<(Rc<ChangeTracker>, bool)>>,
    /// The time at which closed buckets reopen if the copy is not finished; None while they are open, or closed for
    /// good.
    closed_until: Cell<Option<Deadline>>,
    /// Removes transactions from the buckets. Created at the first attempt to close them.
    eviction: OnceCell<Rc<Eviction>>,
    /// The error that refused a destination which accepts only whole buckets, cached until this deadline.
    refused: RefCell<Option<(Deadline, Error)>>,
}

impl OutgoingMove {
    fn new(storage: &'static Storage, record: Move, machine: Source<RowKey, ()>) -> Rc<Self> {
        let copy = RefCell::new(MoveCopy::new(machine, record.buckets));
        let (is_busy, is_behind, tracker, closed_until, eviction, refused) = Default::default();
        Rc::new(Self { record, storage, is_busy, is_behind, copy, tracker, closed_until, eviction, refused })
    }

    /// Returns the tracker, once it is sure to see every change that a scan starting now could miss.
    fn track(&self) -> Result<Rc<ChangeTracker>> {
        let new =
            || (ChangeTracker::new(self.storage, self.record.buckets, |_, tuple| bucket_of_stored(tuple).ok()), false);
        let (tracker, is_ready) = self.tracker.borrow_mut().get_or_insert_with(new).clone();
        if !is_ready {
            for some in sweep::sharded_tables()?.chunks(TABLES_PER_YIELD) {
                some.iter().for_each(|layout| tracker.watch(layout.table.id));
                fiber::sleep_zero();
            }
            tracker.await_writes(Deadline::after_ms(WAIT_MS))?;
            self.tracker.borrow_mut().iter_mut().for_each(|(_, is_ready)| *is_ready = true);
        }
        Ok(tracker)
    }

    /// Closes the buckets for the rest of the copy, for at most `closed_ms`, and waits for the writes in flight.
    ///
    /// Errors: `Timeout` when they do not end in time; the buckets are open again then.
    fn close(self: &Rc<Self>, closed_ms: u64) -> Result<()> {
        self.eviction.get_or_init(|| Eviction::begin(self.record.buckets)).advance()?;
        let until = Deadline::after_ms(closed_ms);
        self.closed_until.set(Some(until));
        let closed = self.storage.pause_writes(self.record.id, self.record.buckets, until).and_then(|()| {
            // Reopen on a timer: the destination may never pull again.
            let outgoing = Rc::downgrade(self);
            fiber::spawn("pico_move_close", move || {
                fiber::sleep(until.left_s());
                outgoing.upgrade().inspect(|outgoing| outgoing.reopen_if(|now| now <= until));
            })
        });
        closed.map(drop).inspect_err(|_| self.reopen_if(|_| true))
    }

    /// Resumes writes to the moving buckets if `is_late` says that their pause has lasted too long. Does nothing while
    /// rows are being read, because the reader checks the deadline itself afterwards.
    fn reopen_if(&self, is_late: impl Fn(Deadline) -> bool) {
        if let Ok(mut copy) = self.copy.try_borrow_mut()
            && self.closed_until.get().is_some_and(is_late)
        {
            log::info!("move {}: writes resume, the rest of the copy takes too long", self.record.id);
            copy.rounds.on_writes_resumed();
            self.reopen();
        }
    }

    fn reopen(&self) {
        self.closed_until.set(None);
        self.storage.resume_writes(self.record.id, self.record.buckets);
    }

    /// Updates the state machine from the catalog.
    fn apply_catalog(&self, state: &State) -> Vec<SourceCommand> {
        let view = view(state, &self.record);
        self.tracker.borrow_mut().take_if(|_| view.phase != Some(MovePhase::Copying));
        // Track tables created during the move too. They have no writes yet, so none is missed.
        if let Some((tracker, _)) = &*self.tracker.borrow() {
            self.storage
                .tables()
                .iter()
                .filter(|layout| layout.is_sharded())
                .for_each(|layout| tracker.watch(layout.table.id));
        }
        let Ok(mut copy) = self.copy.try_borrow_mut() else {
            self.is_behind.set(true);
            return Vec::new();
        };
        let before = copy.machine.state();
        let commands = copy.machine.on_applied(&view);
        if before != copy.machine.state() && copy.machine.state() == SourceState::Active {
            self.reopen();
        }
        commands
    }

    fn is_closed(&self) -> bool {
        self.closed_until.get().is_some() || !self.copy.borrow().machine.serves_writes()
    }

    fn collect_changes(&self, tracker: &ChangeTracker) -> Result<()> {
        let is_closed = self.is_closed();
        self.copy.borrow_mut().collect_changes(tracker, is_closed).inspect_err(|_| _ = self.tracker.take())
    }

    fn serve_pull(self: &Rc<Self>, node: &Node, pull: &PullRequest, reach: TransferUnit) -> Result<Vec<u8>> {
        if let Some((_, error)) =
            self.refused.borrow().as_ref().filter(|(until, _)| reach == TransferUnit::Buckets && !until.has_passed())
        {
            return Err(error.clone());
        }
        // Missing buckets are an error: the destination would serve them as empty.
        self.storage.guard.borrow().check_no_missing_data(self.record.buckets)?;
        if !self.is_closed() {
            throttle::await_read_budget(node, Deadline::after_ms(WAIT_MS / 10))?;
        }
        let tracker = self.track()?;
        self.collect_changes(&tracker)?;
        if let Some(closed_ms) = self.close_for_ms() {
            failpoint::trigger("move.closing");
            self.close(closed_ms)?;
            self.collect_changes(&tracker)?;
        }
        let (state, is_closed) = (node.state(), self.is_closed());
        let answer = self.copy.borrow_mut().serve_pull(&view(&state, &self.record), pull, reach, is_closed);
        match self.copy.borrow().machine.state() {
            // The destination may become the owner at any time, so only the catalog may reopen the buckets.
            SourceState::Closed => self.closed_until.set(None),
            SourceState::Active => self.reopen(),
            _ => {}
        }
        self.reopen_if(Deadline::has_passed);
        let (reply, new_bytes) =
            answer.map_err(|error| if error.code == Code::LimitExceeded { self.refuse(error) } else { error })?;
        throttle::record_bytes_read(&state, new_bytes);
        stalls::clear(StalledOperation::Move(self.record.id));
        Ok(reply)
    }

    /// Returns how long to close the buckets for, if they should be closed now.
    fn close_for_ms(&self) -> Option<u64> {
        let copy = &mut *self.copy.borrow_mut();
        let may_close = copy.is_scan_complete()
            && self.closed_until.get().is_none()
            && copy.machine.state() == SourceState::Sending;
        if may_close { copy.rounds.write_pause_ms(copy.machine.backlog()) } else { None }
    }

    /// Reports and caches the error for a bucket that is too large for a destination that accepts only whole buckets.
    fn refuse(&self, error: Error) -> Error {
        let error =
            error.with_hint(format!("run this version of the module on the instances of {} too", self.record.to));
        stalls::record(StalledOperation::Move(self.record.id), &error);
        self.refused.replace(Some((Deadline::after_ms(REFUSED_MS), error.clone())));
        error
    }
}

/// The outgoing moves, each with the tenure in which its state machine was created.
type OutgoingMoves = HashMap<MoveId, (Tenure, Rc<OutgoingMove>)>;

tx_local! {
    static OUTGOING: RefCell<OutgoingMoves> = RefCell::default();
    /// Leftover rows are deleted for one move at a time, concurrently with later moves.
    static DELETING: Result<Rc<FiberMutex>> = FiberMutex::new("the leftovers of other moves");
}

/// Drops all outgoing moves: this instance is no longer master, so the guarantees that it gave their destinations have
/// expired.
pub fn forget_all() {
    OUTGOING.with_borrow_mut(HashMap::clear);
}

/// Creates or updates the state machine of every outgoing move after a catalog change.
pub fn on_catalog_change(node: &'static Node, state: &State, me: &Tenure, replicaset: &ReplicasetName) {
    let Ok(storage) = storage::get() else { return };
    let mut work = Vec::new();
    OUTGOING.with_borrow_mut(|outgoing| {
        outgoing.retain(|_, (tenure, _)| tenure == me);
        for m in state.placement.moves.values().filter(|m| m.from == *replicaset) {
            outgoing.entry(m.id).or_insert_with(|| {
                let (machine, commands) = Source::new(me.clone(), &view(state, m));
                if machine.serves_writes() {
                    // This process may have closed the buckets in an earlier tenure.
                    storage.resume_writes(m.id, m.buckets);
                }
                let outgoing = OutgoingMove::new(storage, m.clone(), machine);
                work.push((Rc::clone(&outgoing), commands));
                (me.clone(), outgoing)
            });
        }
        work.extend(outgoing.values().map(|(_, one)| (Rc::clone(one), one.apply_catalog(state))));
        outgoing.retain(|id, (_, one)| state.placement.moves.contains_key(id) || one.is_behind.get());
    });
    for (one, commands) in work {
        if commands.contains(&SourceCommand::DeleteCopy) {
            let me = me.clone();
            let spawned = fiber::spawn("pico_move_drop", move || delete_copy(node, &one, &me));
            if let Err(error) = spawned {
                log::warn!("moves: cannot start a fiber: {error}");
            }
        }
    }
}

/// Deletes the moved rows once no snapshot or scan needs them, and proposes the end of the move.
fn delete_copy(node: &'static Node, outgoing: &OutgoingMove, me: &Tenure) {
    let record = &outgoing.record;
    let timeout_ms = node.state().settings.integer_as_usize(Setting::MoveTimeoutS) as u64 * 1_000;
    // Relocations wait for this deletion, as schema changes do before format 18. The step of a draft does not check
    // these rows, so its own snapshot must not read them.
    snapshots::await_readers_of(record.buckets, Deadline::after_ms(timeout_ms), || {
        let state = node.state();
        let is_relocating = state.placement.relocation.as_ref().is_some_and(|it| it.involves(&record.tier));
        let passes_over = state.format >= catalog::op::FORMAT_WITH_DRAFTS && !state.schema.pending.has_step();
        is_relocating || !passes_over && state.schema_change_blocks_moves()
    });
    let work = || -> Result<()> {
        outgoing.storage.await_bucket_scans(record.buckets, Deadline::NEVER)?;
        failpoint::trigger("move.dropping");
        DELETING.with(Clone::clone)?.run(Deadline::NEVER, || delete_rows(node, record, me, record.epoch))?;
        failpoint::trigger("move.dropped");
        // Release the `RefCell` borrow before proposing, which yields.
        let commands = outgoing.copy.borrow().machine.on_deleted();
        if commands.contains(&SourceCommand::ProposeDone) {
            node.propose(Op::MoveDone { id: record.id }, Deadline::after_ms(WAIT_MS))?;
        }
        Ok(())
    };
    // Retry until this tenure ends. The next master, or this one after a restart, then repeats the deletion.
    while let Err(error) = work() {
        log::warn!("move {}: the leftover rows are not deleted yet: {error}", record.id);
        if check_tenure(node, me).is_err() || !node.state().placement.moves.contains_key(&record.id) {
            return;
        }
        fiber::sleep(0.5);
    }
}

fn find(id: MoveId) -> Result<Rc<OutgoingMove>> {
    let found = OUTGOING.with_borrow(|outgoing| outgoing.get(&id).map(|(_, one)| Rc::clone(one)));
    found.ok_or_else(|| Error::new(Code::NotReady, format!("move {id} is not known on this instance yet")))
}

/// Takes `[id, pull]`, plus one element for each level of `TransferUnit`; returns the result of `MoveCopy::serve_pull`.
pub fn serve_pull(node: &'static Node, call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    let elements = reader.array_len()?;
    let id = reader.uint()?;
    let pull: PullRequest = decode(reader.bin()?)?;
    let reach = match elements {
        _ if elements < 3 || protocol::own_version() < protocol::VERSION_WITH_MULTIPART => TransferUnit::Buckets,
        3 => TransferUnit::Parts,
        _ => TransferUnit::Rows,
    };
    // Wait briefly for the move to appear here: the destination may have learned of it first.
    let outgoing = node.wait_for(Deadline::after_ms(WAIT_MS / 10), "the move", |_| find(id).ok())?;
    if outgoing.is_busy.replace(true) {
        return Err(Error::new(Code::NotReady, "another batch of this move's rows is being read"));
    }
    let answer = outgoing.serve_pull(node, &pull, reach);
    outgoing.is_busy.set(false);
    if outgoing.is_behind.take() {
        super::on_catalog_change(node, &node.state());
    }
    call.reply(&answer?)
}

/// Takes `[id, index]`. Returns whether this instance has applied the Raft log up to `index` and no longer serves the
/// buckets.
pub fn serve_release(node: &'static Node, call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    let id = reader.uint()?;
    let finish_index = reader.uint()?;
    node.raft.wait_applied(finish_index, Deadline::after_ms(WAIT_MS));
    let state = node.state();
    let is_released = match find(id) {
        Ok(outgoing) => {
            let seen = view(&state, &outgoing.record);
            outgoing.copy.try_borrow().is_ok_and(|copy| copy.machine.may_release(&seen, finish_index))
        }
        // The move has ended, or this master never served the buckets.
        Err(_) => state.index >= finish_index,
    };
    let mut reply = Vec::new();
    write_bool(&mut reply, is_released);
    call.reply(&reply)
}
