//! The event loop of the cluster simulation: processes events in the order of simulated time, and delivers messages.

use super::journal::Transaction;
use super::message::Message;
use super::node::{Clock, Identity, Node, OnDurable, Process, ProcessState};
use super::raft::RaftInput;
use super::rows::OnNoNewRows;
use super::scenario::ClusterScenario;
use super::store::Key;
use super::transactions::{DraftCounts, MessageStream, Scheduler, SpawnedFiber, TransactionCounts};
use crate::invariants::{
    AcknowledgedWritesSurvive, Agreement, CheckResult, CommittedEntriesAgree, DraftHistory, Durability, ExactlyOnce,
    Exclusion, FailureDetectorAccuracy, InSync, Liveness, MaxRedundancy, OneLeader, OneMaster, OneOwner, Quiescence,
    ReferentialIntegrity, RowsInAssignedTier, TransactionHistory,
};
use crate::network::{LinkQuality, Network};
use crate::queue::EventQueue;
use crate::scenario::{Defect, Options};
use crate::trace::Trace;
use crate::world::RunFailure;
use consensus::Rng;
use governor::Upstream;
use model::Format;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The interval of each instance's periodic work.
pub const PERIODIC_WORK_INTERVAL_US: u64 = 50_000;
/// The interval at which the second phase checks whether the cluster has recovered.
const PROBE_US: u64 = 200_000;
/// A disk write that takes longer counts as a stall, which may keep a master waiting for too long.
const STALL_US: u64 = 100_000;
/// The mean interval between task transactions.
const TASK_US: u64 = 10_000;
/// How often, and for how long, a run with transactions checks whether its cluster has formed.
const FORMATION_CHECK_US: u64 = 100_000;
const FORMATION_MAX_US: u64 = 30_000_000;

/// The statistics of a successful run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterReport {
    /// A digest of the run: equal for equal runs.
    pub digest: u64,
    pub virtual_us: u64,
    pub recovery_us: u64,
    pub events: u64,
    pub entries: u64,
    pub elections: u64,
    pub writes: u64,
    pub reads: u64,
    pub refused: u64,
    pub crashes: u64,
    pub snapshots: u64,
    pub member_changes: u64,
    /// The number of times that an instance began to accept writes as the master of a term.
    pub masters: u64,
    /// The number of times that a diverged instance discarded its data.
    pub wipes: u64,
    /// Completed bucket moves.
    pub moves: u64,
    /// Tasks that are done in the end.
    pub tasks: u64,
    /// Steps that instances proposed in roll-outs.
    pub rollout_steps: u64,
    /// The number of times that a source sealed its rows for a relocation.
    pub seals: u64,
    /// Instances that were sent to another replicaset, and that left the cluster.
    pub transfers: u64,
    pub expulsions: u64,
    /// Data folders that were lost, and messages that were refused for their sender's identity.
    pub lost_folders: u64,
    pub refused_callers: u64,
    pub transactions: TransactionCounts,
    pub drafts: DraftCounts,
}

#[derive(Clone, Debug)]
pub enum Event {
    Tick {
        number: u64,
        start: u64,
    },
    Beat {
        number: u64,
        start: u64,
    },
    Synced {
        number: u64,
        start: u64,
    },
    Input {
        number: u64,
        start: u64,
        input: RaftInput,
    },
    /// A message arrives. `start` identifies the run of the process that its connection belongs to; None for Raft
    /// messages, which any run accepts.
    Deliver {
        from: u64,
        to: u64,
        start: Option<u64>,
        /// The identity of the process that sent it.
        caller: Option<Box<boot::Member>>,
        message: Message,
    },
    Start {
        number: u64,
    },
    /// The pause of a fiber ends.
    Wake {
        number: u64,
    },
    Crash {
        number: u64,
    },
    Fault,
    Client,
    Operator,
    Task,
    Formation,
    Transaction,
    Heal,
    Probe,
}

impl Event {
    /// False for frequent events that change nothing which fibers wait for.
    fn may_end_waits(&self) -> bool {
        use Message::{Report, RequestReport, Rows};
        !matches!(
            self,
            Event::Tick { .. } | Event::Deliver { message: Report { .. } | RequestReport { .. } | Rows { .. }, .. }
        )
    }

    /// The machine whose process handles the event.
    fn number(&self) -> Option<u64> {
        match self {
            Event::Tick { number, .. }
            | Event::Beat { number, .. }
            | Event::Synced { number, .. }
            | Event::Wake { number }
            | Event::Input { number, .. } => Some(*number),
            Event::Deliver { to, .. } => Some(*to),
            _ => None,
        }
    }
}

/// All invariants of a run that are checked step by step.
#[derive(Default)]
pub struct ClusterInvariants {
    pub one_leader: OneLeader,
    pub commit: CommittedEntriesAgree,
    pub agreement: Agreement,
    pub durability: Durability,
    pub one_master: OneMaster,
    pub one_owner: OneOwner,
    pub in_sync: InSync,
    pub acknowledged: AcknowledgedWritesSurvive,
    pub accuracy: FailureDetectorAccuracy,
    pub once: ExactlyOnce,
    pub in_tier: RowsInAssignedTier,
    pub copies: MaxRedundancy,
    pub quiescence: Quiescence,
    pub history: TransactionHistory,
    pub references: ReferentialIntegrity,
    pub drafts: DraftHistory,
    pub exclusion: Exclusion,
}

pub struct World {
    pub options: Options,
    pub scenario: ClusterScenario,
    pub rng: Rng,
    pub now_us: u64,
    pub network: Network,
    pub nodes: BTreeMap<u64, Node>,
    pub invariants: ClusterInvariants,
    pub trace: Trace,
    pub report: ClusterReport,
    pub queue: EventQueue<Event>,
    /// The last id assigned to a request, write or round.
    pub calls: u64,
    pub changes_of_master: u64,
    pub wipes: u64,
    /// The number of steps that each rule of the governor produced.
    pub steps: BTreeMap<&'static str, u64>,
    /// For each joining instance, the term of the master that it copies from.
    pub joined_in: BTreeMap<u64, u64>,
    /// Keys of which a write was acknowledged since the faults stopped.
    pub written_since_heal: BTreeSet<Key>,
    pub healed: Option<Liveness>,
    pub tasks: super::tasks::Tasks,
    /// Whether a run with transactions is waiting for its cluster to form.
    pub is_forming: bool,
    /// The fibers that have not run yet.
    pub spawned: Vec<SpawnedFiber>,
    /// The time until which a machine receives no messages of a kind.
    pub lags: BTreeMap<(u64, MessageStream), u64>,
}

/// Runs a seed to its end. Errors: the first invariant violation.
pub fn run(options: Options) -> Result<ClusterReport, Box<RunFailure>> {
    let world = Rc::new(RefCell::new(World::new(options)));
    let result = run_events(&world);
    let world = world.borrow();
    result.map_err(|what| {
        Box::new(RunFailure { seed: options.seed, now_us: world.now_us, message: what, trace: world.trace.lines() })
    })?;
    let mut report = world.report.clone();
    report.digest = world.trace.digest();
    report.virtual_us = world.now_us;
    report.entries = world.invariants.commit.last();
    report.elections = world.invariants.one_leader.elections();
    report.masters = world.changes_of_master;
    report.wipes = world.wipes;
    Ok(report)
}

/// Handles events until the run is over. After each one, the fibers of its process run until they all wait.
fn run_events(world: &Rc<RefCell<World>>) -> CheckResult {
    let mut scheduler = Scheduler::default();
    world.borrow_mut().found_cluster()?;
    loop {
        let event = world.borrow_mut().next_event()?;
        let number = event.number().filter(|_| event.may_end_waits());
        if world.borrow_mut().handle_event(event)? {
            return Ok(());
        }
        scheduler.run(world, number)?;
    }
}

impl World {
    fn new(options: Options) -> Self {
        let mut rng = Rng::new(options.seed);
        let terms = ClusterScenario::random(&mut rng);
        let terms = match (options.has_tiers, options.has_transactions) {
            (false, false) => terms,
            (true, false) => terms.with_tiers(&mut rng),
            (false, true) if options.has_drafts => terms.with_transactions(&mut rng).with_drafts(),
            (false, true) => terms.with_transactions(&mut rng),
            (true, true) => terms.with_transactions(&mut rng).with_relocations(),
        };
        Self {
            network: Network::new(terms.quality.clone()),
            trace: Trace::new(options.is_traced),
            options,
            scenario: terms,
            rng,
            now_us: 0,
            nodes: BTreeMap::new(),
            invariants: ClusterInvariants::default(),
            report: ClusterReport::default(),
            queue: EventQueue::default(),
            calls: 0,
            changes_of_master: 0,
            wipes: 0,
            steps: BTreeMap::new(),
            joined_in: BTreeMap::new(),
            written_since_heal: BTreeSet::new(),
            healed: None,
            tasks: Default::default(),
            is_forming: options.has_transactions,
            spawned: Vec::new(),
            lags: BTreeMap::new(),
        }
    }

    /// Takes the next event that is not for a frozen process.
    fn next_event(&mut self) -> Result<Event, String> {
        while let Some((at_us, event)) = self.queue.next() {
            self.now_us = at_us;
            if let Some(until_us) = self.frozen_until(&event) {
                self.queue.schedule(until_us, event);
                continue;
            }
            self.report.events += 1;
            return Ok(event);
        }
        Err("the event queue is empty".into())
    }

    /// Creates and starts all machines. The first bootstraps the cluster, and the others ask to join.
    fn found_cluster(&mut self) -> CheckResult {
        let Options { has_programs, has_tiers, loses_folder, has_transactions, .. } = self.options;
        let is_newest = has_programs || has_tiers || loses_folder || has_transactions;
        for number in 1..=self.scenario.nodes {
            let clock =
                Clock { ahead_us: self.rng.range(1, 1_000_000_000), rate_ppm: self.rng.range(985_000, 1_015_000) };
            let (tier, failure_domain) = self.location_of(number);
            let node = Node {
                number,
                tier,
                failure_domain,
                identity: Identity { generation: 0, replaces: None, raft_id: None },
                folder: Default::default(),
                disk: super::journal::Journal::default(),
                run: ProcessState::Down,
                starts: 0,
                reads: if is_newest { Format::NEWEST } else { Format::FIRST },
                frozen_until_us: 0,
                tick_us: self.rng.range(45_000, 55_000),
                clock,
            };
            self.nodes.insert(number, node);
        }
        if let Some(first) = self.nodes.get_mut(&1) {
            first.prepare_founding()?;
        }
        for number in 1..=self.scenario.nodes {
            self.start(number)?;
        }
        if has_transactions {
            self.network.quality = LinkQuality::GOOD;
            self.queue.schedule(FORMATION_CHECK_US, Event::Formation);
        } else {
            self.begin_faults(2_000_000);
        }
        Ok(())
    }

    fn begin_faults(&mut self, begin_us: u64) {
        self.queue.schedule(self.scenario.faulty_us, Event::Heal);
        [Event::Fault, Event::Client, Event::Operator].into_iter().for_each(|e| self.queue.schedule(begin_us, e));
        if self.options.has_programs {
            self.queue.schedule(begin_us, Event::Task);
        }
    }

    /// Begins the transactions and the faults once the tables exist and all instances are online. Earlier faults would
    /// often keep all rows on one replicaset.
    fn await_formation(&mut self) -> CheckResult {
        let is_online = |node: &Node| node.process().and_then(Process::catalog_entry).is_some_and(|it| it.is_online());
        let is_complete = self.nodes.values().all(is_online);
        let has_tables = self.process(1).is_some_and(|process| process.transactions.tables.is_some());
        if !(is_complete && has_tables) && self.now_us < FORMATION_MAX_US {
            self.queue.schedule(self.now_us + FORMATION_CHECK_US, Event::Formation);
            return if is_complete { self.create_tables_of_transactions() } else { Ok(()) };
        }
        (self.is_forming, self.network.quality) = (false, self.scenario.quality.clone());
        self.scenario.faulty_us += self.now_us;
        self.queue.schedule(self.now_us, Event::Transaction);
        self.begin_faults(self.now_us + 1_000_000);
        Ok(())
    }

    pub fn begin_ticking(&mut self, number: u64, start: u64, now_us: u64) {
        let tick_us = self.nodes.get(&number).map_or(0, |node| node.tick_us);
        self.queue.schedule(now_us + tick_us, Event::Tick { number, start });
        self.queue.schedule(now_us + 1_000, Event::Beat { number, start });
    }

    /// Returns the time until which an event must be postponed because its process is frozen or lags.
    fn frozen_until(&self, event: &Event) -> Option<u64> {
        let node = self.nodes.get(&event.number()?)?;
        let lagging =
            || if let Event::Deliver { to, message, .. } = event { self.lagging_until(*to, message) } else { None };
        Some(node.frozen_until_us).filter(|until_us| *until_us > self.now_us && node.is_up()).or_else(lagging)
    }

    pub fn is_healed(&self) -> bool {
        self.healed.is_some()
    }

    fn is_current(&self, number: u64, start: u64) -> bool {
        self.nodes.get(&number).is_some_and(|node| node.is_up() && node.starts == start)
    }

    /// Handles an event. Returns true when the run is over.
    fn handle_event(&mut self, event: Event) -> Result<bool, String> {
        match event {
            Event::Tick { number, start } if self.is_current(number, start) => {
                let tick_us = self.nodes.get(&number).map_or(0, |node| node.tick_us);
                self.queue.schedule(self.now_us + tick_us, Event::Tick { number, start });
                self.push_input(number, RaftInput::Tick)?;
            }
            Event::Beat { number, start } if self.is_current(number, start) => self.beat(number, start)?,
            Event::Synced { number, start } if self.is_current(number, start) => self.on_synced(number)?,
            Event::Input { number, start, input } if self.is_current(number, start) => {
                self.push_input(number, input)?
            }
            Event::Tick { .. } | Event::Beat { .. } | Event::Synced { .. } | Event::Input { .. } => {}
            Event::Deliver { from, to, start, caller, message: letter } => {
                if caller.map_or(Ok(true), |caller| self.accepts(to, &caller))? {
                    self.deliver(from, to, start, letter)?;
                }
            }
            Event::Start { number } => self.start(number)?,
            Event::Wake { .. } => {}
            Event::Crash { .. } if self.is_healed() => {}
            Event::Crash { number } => self.crash(number)?,
            Event::Formation => self.await_formation()?,
            Event::Transaction => self.start_transaction_client()?,
            Event::Heal => {
                self.healed = Some(Liveness::with_limit(self.now_us, self.recovery_max_us()));
                self.heal()?;
                self.queue.schedule(self.now_us + PROBE_US, Event::Probe);
            }
            Event::Probe => {
                let is_over = self.check_recovered()?;
                if !is_over {
                    self.queue.schedule(self.now_us + PROBE_US, Event::Probe);
                }
                return Ok(is_over);
            }
            Event::Task => {
                self.queue.schedule(self.now_us + self.rng.range(1, 2 * TASK_US), Event::Task);
                self.work_on_tasks()?;
            }
            Event::Fault | Event::Client | Event::Operator => self.run_recurring(event)?,
        }
        Ok(false)
    }

    /// Runs and reschedules a recurring event. Only clients continue after the faults have stopped.
    fn run_recurring(&mut self, event: Event) -> CheckResult {
        let every_us = match event {
            Event::Fault => self.scenario.faults_every_us,
            Event::Client => self.scenario.clients_every_us,
            _ => self.scenario.operator_every_us,
        };
        let is_client = matches!(event, Event::Client);
        if self.is_healed() && (!is_client || self.are_clients_paused()) {
            return Ok(());
        }
        self.queue.schedule(self.now_us + self.rng.range(1, 2 * every_us), event.clone());
        match event {
            Event::Fault if self.options.loses_folder => self.lose_folder().and_then(|()| self.inject_fault()),
            Event::Fault => self.inject_fault(),
            Event::Client => self.run_client(),
            _ if self.options.has_tiers && self.rng.chance(3, 4) => self.change_placement(),
            _ if self.options.has_transactions && self.rng.chance(1, 4) => self.change_tables_of_transactions(),
            _ if self.options.has_programs => self.run_operator().and_then(|()| self.deploy()),
            _ => self.run_operator(),
        }
    }

    /// Runs an instance's periodic work.
    fn beat(&mut self, number: u64, start: u64) -> CheckResult {
        self.queue.schedule(self.now_us + PERIODIC_WORK_INTERVAL_US, Event::Beat { number, start });
        self.stop_second_cluster_if_noticed()?;
        if matches!(self.nodes.get(&number).map(|node| &node.run), Some(ProcessState::Joining(_))) {
            self.ask_to_join(number);
            return Ok(());
        }
        self.announce(number)?;
        self.continue_fencing(number);
        self.retry_row_request(number);
        self.send_rows(number, OnNoNewRows::SendHeartbeat);
        self.send_reports(number);
        self.assign_joining_instances(number);
        self.respond_to_clients(number)?;
        self.run_governor(number)?;
        self.retry_moves(number)?;
        self.relocate(number)?;
        self.check_masters()?;
        self.check_transactions(number);
        self.maintain_drafts(number)?;
        if self.options.has_programs {
            self.run_role(number)?;
        }
        self.wipe_if_diverged(number)
    }

    /// Handles the completion of the instance's oldest disk write.
    fn on_synced(&mut self, number: u64) -> CheckResult {
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        let then = node.disk.sync()?;
        let durable = node.disk.image.store.own_row_count();
        let Some(process) = node.process_mut() else { return Ok(()) };
        process.acks.durable = durable;
        match then {
            OnDurable::Raft(written) => {
                self.on_ready_durable(number, *written)?;
                self.process_raft_ready(number)?;
            }
            OnDurable::Write(mut waiting) => {
                waiting.target = waiting.target.max(1);
                if !process.acks.rules.is_deposed() {
                    process.acks.waiting.push_back(waiting);
                }
            }
            OnDurable::Pulled => self.request_rows_from_master(number),
            OnDurable::Written => {}
            OnDurable::Copied { to, call, uuid } => self.send_copy(number, to, call, &uuid),
            OnDurable::Fenced { term } => self.on_fence_durable(number, term)?,
            OnDurable::Followed { follows } => self.on_old_master_rows_durable(number, follows)?,
            OnDurable::TermRecorded { follows, term } => self.on_term_recorded(number, follows, term)?,
            OnDurable::TookOver { term } => self.on_takeover_durable(number, term)?,
        }
        self.send_rows(number, OnNoNewRows::KeepWaiting);
        self.respond_to_clients(number)
    }

    /// Starts a write to the disk of a machine.
    pub fn start_disk_write(&mut self, number: u64, transaction: Transaction<OnDurable>) {
        let factor = if self.rng.chance(self.scenario.disk_stall_permille, 1000) { 20 } else { 1 };
        let latency_us = self.rng.range(10, self.scenario.disk_latency_max_us.max(11)) * factor;
        let now_us = self.now_us;
        let Some(node) = self.nodes.get_mut(&number) else { return };
        let (durable_us, start) = (node.disk.write(transaction, now_us, latency_us), node.starts);
        if latency_us > STALL_US {
            self.invariants.accuracy.record_disk_stall(durable_us);
        }
        self.queue.schedule(durable_us, Event::Synced { number, start });
    }

    pub fn send(&mut self, from: u64, to: u64, message: Message) {
        self.try_send(from, to, message);
    }

    /// Sends a message; returns whether it will arrive.
    pub fn try_send(&mut self, from: u64, to: u64, message: Message) -> bool {
        let is_raft = matches!(message, Message::Raft { .. });
        let start = self.nodes.get(&to).map(|node| node.starts).filter(|_| !is_raft);
        let mut arrivals = match from == to {
            true => vec![self.now_us + 1],
            false => self.network.arrivals(&mut self.rng, from, to, self.now_us),
        };
        if !message.may_be_duplicated() {
            arrivals.truncate(1);
        }
        let is_sent = !arrivals.is_empty();
        for at_us in arrivals {
            let caller = self.presented_identity(from);
            self.queue.schedule(at_us, Event::Deliver { from, to, start, caller, message: message.clone() });
        }
        is_sent
    }

    fn deliver(&mut self, from: u64, to: u64, start: Option<u64>, message: Message) -> CheckResult {
        self.trace.record(self.now_us, to, &[message.kind(), from as u8]);
        let Some(node) = self.nodes.get_mut(&to) else { return Ok(()) };
        if let Message::Assigned { call, place } = message {
            return self.on_assigned(to, call, place);
        }
        if let Message::Copied { call, store } = message {
            return self.on_copy_received(to, from, call, *store);
        }
        let is_current = start.is_none_or(|start| start == node.starts);
        if node.process().is_none() || !is_current {
            // The connection's process has exited. If none is running, a report request gets "connection refused".
            if let Message::RequestReport { call, .. } = message
                && !node.is_up()
            {
                self.send(to, from, Message::Refused { call });
            }
            return Ok(());
        }
        self.dispatch(from, to, message)
    }

    /// Dispatches a message to its handler on a member.
    fn dispatch(&mut self, from: u64, to: u64, message: Message) -> CheckResult {
        match message {
            // The instance may have discarded its data and rejoined under another Raft id.
            Message::Raft { to: raft_id, .. } if self.process(to).is_none_or(|process| process.raft_id != raft_id) => {
                Ok(())
            }
            Message::Raft { bytes, is_snapshot, .. } => {
                if is_snapshot && self.rng.chance(1, 2) {
                    let raft_id = self.nodes.get(&to).and_then(|node| node.identity.raft_id).unwrap_or(0);
                    let start = self.nodes.get(&from).map_or(0, |node| node.starts);
                    let input = RaftInput::SnapshotOutcome { to: raft_id, is_sent: true };
                    self.queue.schedule(self.now_us + 1_000, Event::Input { number: from, start, input });
                }
                self.push_input(to, RaftInput::Message(bytes))
            }
            Message::RequestReport { call, stamp_us, lease_us } => {
                self.on_report_request(to, from, call, stamp_us, lease_us);
                Ok(())
            }
            Message::Report { call, report, stamp_us } => {
                self.on_report(to, from, call, *report, stamp_us)?;
                self.run_governor_steps(to)
            }
            Message::Refused { call } => {
                self.on_connection_refused(to, from, call);
                self.run_governor_steps(to)
            }
            Message::Fence { replicaset, term, reach } => self.fence(to, &replicaset, term, reach),
            Message::Follow { replicaset, term, peers } => self.follow(to, &replicaset, Upstream { term, peers }),
            Message::Schema { id } if self.options.has_drafts => {
                self.spawn(to, async move |fiber| _ = fiber.build_spaces(id).await);
                Ok(())
            }
            Message::Schema { id } => {
                self.change_schema(to, id);
                Ok(())
            }
            Message::Propose { call, entry } => {
                let origin = super::node::ProposalOrigin::Other { to: from, call };
                self.push_input(to, RaftInput::Propose { entry, origin })
            }
            Message::Proposed { call, index } => {
                let Some(process) = self.process(to) else { return Ok(()) };
                if let Some((at_us, asked, None)) = process.announced
                    && asked == call
                {
                    // If the proposal was not applied, the instance announces itself again.
                    process.announced = index.map(|index| (at_us, asked, Some(index)));
                }
                Ok(())
            }
            Message::Join { call, from, entry } => self.join(to, call, from, entry),
            Message::Copy { call, uuid, index } => {
                self.on_copy_request(to, from, call, uuid, index);
                Ok(())
            }
            Message::Pull { call, uuid, clock } => self.on_pull(to, from, call, uuid, clock),
            Message::Rows { call, rows } => {
                self.on_rows(to, call, rows);
                Ok(())
            }
            Message::MovePull { id, pull } => {
                self.on_move_pull(to, from, id, &pull);
                Ok(())
            }
            Message::MovePulled { id, pulled, rows } => self.on_move_slice(to, id, &pulled, rows),
            Message::RequestRelease { id, finish_index } => {
                self.on_release_request(to, from, id, finish_index);
                Ok(())
            }
            Message::Released { id } => {
                self.on_source_released_buckets(to, id);
                Ok(())
            }
            Message::RelocationBatch { envelope, rows } => {
                self.on_relocation_batch(to, from, &envelope, rows);
                Ok(())
            }
            Message::RelocationAck { batch: parcel } => self.on_relocation_ack(to, parcel),
            Message::Transaction(envelope) => {
                self.on_transaction_message(to, from, *envelope);
                Ok(())
            }
            Message::Assigned { .. } | Message::Copied { .. } => Ok(()),
        }
    }

    pub fn process(&mut self, number: u64) -> Option<&mut Process> {
        self.nodes.get_mut(&number)?.process_mut()
    }

    pub fn local_time_us(&self, number: u64) -> u64 {
        let leaps = self.options.defect == Some(Defect::ClockJumps) && number.is_multiple_of(2);
        // Once a second the clock is two seconds ahead for a moment.
        let leap_us = if leaps && (self.now_us / 500_000).is_multiple_of(2) { 2_000_000 } else { 0 };
        self.nodes.get(&number).map_or(0, |node| node.clock.at(self.now_us)) + leap_us
    }
}

pub fn error_text(error: model::Error) -> String {
    error.to_string()
}
