//! Model-checks a bucket move: explores all interleavings of messages (lost, repeated, late), log entries, writes and
//! restarts of either side, within small bounds.
//!
//! In each state reached:
//! - at most one side accepts writes;
//! - a side that serves reads has every write;
//! - when both sides are up and have applied the log, one of them serves reads;
//! - the move can still finish.

use sharding::moves::{
    Destination, DestinationCommand, MovePhase, MoveView, PullAction, PullRequest, PullResponse, Source, SourceCommand,
    Tenure,
};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

/// The versions of two rows; 0 for an absent row.
type Rows = [u8; 2];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Entry {
    Start,
    /// A side's instance restarted.
    Rejoin {
        is_source: bool,
    },
    Finish {
        source: Tenure,
        destination: Tenure,
    },
    Abort,
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Message {
    Pull(PullRequest),
    /// The response with the scanned or changed rows: (row, version).
    Pulled(PullResponse<u8>, Vec<(u8, u8)>),
    AskRelease {
        finish_index: u64,
    },
    Released,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Proposal {
    Finish { source: Tenure, destination: Tenure },
    Done,
}

/// One side: its rows on disk, and its state machine while the process is up and has applied its own tenure.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Side<M> {
    rows: Rows,
    applied: usize,
    is_up: bool,
    machine: Option<M>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    log: Vec<Entry>,
    a: Side<Source<u8, u8>>,
    b: Side<Destination>,
    net: BTreeSet<Message>,
    proposals: BTreeSet<Proposal>,
    /// The rows that the destination is about to store.
    storing: Option<(u64, Vec<(u8, u8)>)>,
    wiping: bool,
    deleting: bool,
    /// The source's last slice.
    slice: Option<Message>,
    /// The rows that readers must see.
    truth: Rows,
    bounds: Bounds,
}

/// The remaining number of events of each kind, which keeps the state space finite.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Bounds {
    writes: u8,
    crashes: u8,
    /// Messages delivered twice, and requests sent again without need.
    repeats: u8,
    losses: u8,
    aborts: u8,
    give_ups: u8,
    /// Slices of which only a part is stored at first.
    cuts: u8,
}

fn tenure(name: &str, incarnation: u64) -> Tenure {
    Tenure { instance: name.into(), incarnation, master_term: 1 }
}

/// The catalog as of the first `applied` entries.
fn view(log: &[Entry]) -> MoveView {
    let mut view = MoveView {
        index: 0,
        phase: None,
        moved: false,
        source: Some(tenure("a", 1)),
        destination: Some(tenure("b", 1)),
    };
    for (at, entry) in log.iter().enumerate() {
        view.index = at as u64 + 1;
        match entry {
            Entry::Start => view.phase = Some(MovePhase::Copying),
            Entry::Rejoin { is_source: true } => view.source.iter_mut().for_each(|t| t.incarnation += 1),
            Entry::Rejoin { is_source: false } => view.destination.iter_mut().for_each(|t| t.incarnation += 1),
            Entry::Finish { source, destination } => {
                let holds = view.source.as_ref() == Some(source) && view.destination.as_ref() == Some(destination);
                if view.phase == Some(MovePhase::Copying) && holds {
                    view.phase = Some(MovePhase::Finished);
                    view.moved = true;
                }
            }
            Entry::Abort if view.phase == Some(MovePhase::Copying) => view.phase = Some(MovePhase::Aborted),
            Entry::Abort => {}
            Entry::Done if view.phase != Some(MovePhase::Copying) => view.phase = None,
            Entry::Done => {}
        }
    }
    view
}

impl World {
    fn new(bounds: Bounds) -> Self {
        Self {
            log: vec![Entry::Start],
            a: Side { rows: [1, 1], applied: 0, is_up: true, machine: None },
            b: Side { rows: [0, 0], applied: 0, is_up: true, machine: None },
            net: BTreeSet::new(),
            proposals: BTreeSet::new(),
            storing: None,
            wiping: false,
            deleting: false,
            slice: None,
            truth: [1, 1],
            bounds,
        }
    }

    fn a_view(&self) -> MoveView {
        view(&self.log[..self.a.applied])
    }

    fn send(&mut self, message: Message) {
        self.net.insert(message);
    }

    fn source_commands(&mut self, commands: Vec<SourceCommand>) {
        for command in commands {
            match command {
                SourceCommand::Release => self.send(Message::Released),
                SourceCommand::DeleteCopy => self.deleting = true,
                SourceCommand::ProposeDone => _ = self.proposals.insert(Proposal::Done),
            }
        }
    }

    fn destination_command(&mut self, command: Option<DestinationCommand>) {
        match command {
            Some(DestinationCommand::Wipe) => (self.wiping, self.storing) = (true, None),
            Some(DestinationCommand::Pull(pull)) => self.send(Message::Pull(pull)),
            Some(DestinationCommand::ProposeFinish { source, destination }) => {
                self.proposals.insert(Proposal::Finish { source, destination });
            }
            Some(DestinationCommand::RequestRelease { finish_index }) => {
                self.send(Message::AskRelease { finish_index })
            }
            Some(DestinationCommand::ProposeDone) => _ = self.proposals.insert(Proposal::Done),
            Some(DestinationCommand::Store { .. }) | None => {}
        }
    }

    /// Returns all possible next states.
    fn successors(&self) -> Vec<World> {
        let mut next = vec![];
        let mut then = |change: &dyn Fn(&mut World)| {
            let mut world = self.clone();
            change(&mut world);
            if world != *self {
                next.push(world);
            }
        };
        for message in &self.net {
            then(&|w| {
                w.net.remove(message);
                w.deliver(message);
            });
            if self.bounds.repeats > 0 {
                then(&|w| {
                    w.bounds.repeats -= 1;
                    w.deliver(message);
                });
            }
            if self.bounds.losses > 0 {
                then(&|w| {
                    w.bounds.losses -= 1;
                    w.net.remove(message);
                });
            }
        }
        for proposal in &self.proposals {
            then(&|w| {
                w.proposals.remove(proposal);
                w.log.push(match proposal {
                    Proposal::Finish { source, destination } => {
                        Entry::Finish { source: source.clone(), destination: destination.clone() }
                    }
                    Proposal::Done => Entry::Done,
                });
                w.drop_void_entry();
            });
        }
        // Apply one entry, or all remaining ones as a snapshot does.
        then(&|w| w.apply_at_a(w.a.applied + 1));
        then(&|w| w.apply_at_b(w.b.applied + 1));
        then(&|w| w.apply_at_a(w.log.len()));
        then(&|w| w.apply_at_b(w.log.len()));
        then(&World::act_at_a);
        then(&World::act_at_b);
        for key in 0..2 {
            then(&|w| w.write(key, 0));
            then(&|w| w.write(key, 1));
        }
        if self.bounds.crashes > 0 {
            then(&World::crash_a);
            then(&World::crash_b);
        }
        then(&World::restart);
        if self.bounds.aborts > 0 && view(&self.log).phase == Some(MovePhase::Copying) {
            then(&|w| {
                w.bounds.aborts -= 1;
                w.log.push(Entry::Abort);
            });
        }
        if self.bounds.cuts > 0 && self.storing.is_some() {
            then(&World::cut_slice);
        }
        if self.bounds.give_ups > 0 {
            then(&|w| {
                w.bounds.give_ups -= 1;
                w.a.machine.iter_mut().for_each(Source::abandon_copy);
            });
        }
        next
    }

    /// Drops an entry that changes nothing, since it would only multiply states.
    fn drop_void_entry(&mut self) {
        let (before, after) = (view(&self.log[..self.log.len() - 1]), view(&self.log));
        if before.phase == after.phase {
            self.log.pop();
        }
    }

    fn deliver(&mut self, message: &Message) {
        match message {
            Message::Pull(pull) => {
                let (view, rows) = (self.a_view(), self.a.rows);
                let Some(source) = self.a.machine.as_mut().filter(|_| self.a.is_up) else { return };
                let mut scanned = None;
                // One row and one changed key per slice.
                let mut budget = 0..1;
                let answer = source.pull(
                    &view,
                    pull,
                    |_| budget.next().is_some(),
                    |cursor| {
                        let row = cursor.map_or(0, |at| at + 1);
                        scanned = Some(row);
                        (row < 1).then_some(row)
                    },
                );
                let pulled = match answer {
                    PullAction::Ignore => return,
                    PullAction::SendAgain => match self.slice.clone().expect("a slice that was sent") {
                        // With the rows as they are now.
                        Message::Pulled(pulled, sent) => {
                            let sent = sent.iter().map(|(key, _)| (*key, rows[usize::from(*key)])).collect();
                            Message::Pulled(pulled, sent)
                        }
                        other => other,
                    },
                    PullAction::Send(pulled) => {
                        let changed = match &pulled {
                            PullResponse::Slice { changed, .. } => changed.as_slice(),
                            _ => &[],
                        };
                        let keys = scanned.iter().chain(changed);
                        let sent = keys.map(|key| (*key, rows[usize::from(*key)])).collect();
                        Message::Pulled(pulled, sent)
                    }
                };
                if let Message::Pulled(PullResponse::Slice { .. }, _) = pulled {
                    self.slice = Some(pulled.clone());
                }
                self.send(pulled);
            }
            Message::Pulled(answer, rows) => {
                let Some(destination) = self.b.machine.as_mut() else { return };
                let command = destination.on_response(answer);
                if let Some(DestinationCommand::Store { number }) = command {
                    self.storing = Some((number, rows.clone()));
                }
                self.destination_command(command);
            }
            Message::AskRelease { finish_index } => {
                let view = self.a_view();
                if self.a.machine.as_ref().is_some_and(|source| source.may_release(&view, *finish_index)) {
                    self.send(Message::Released);
                }
            }
            Message::Released => self.b.machine.iter_mut().for_each(Destination::on_released),
        }
    }

    fn apply_at_a(&mut self, to: usize) {
        if !self.a.is_up || self.a.applied == self.log.len() {
            return;
        }
        self.a.applied = to;
        let view = self.a_view();
        let begins = self.a.applied >= self.last_rejoin(true);
        let commands = match &mut self.a.machine {
            Some(source) => source.on_applied(&view),
            // The state machine starts when the side has applied its latest tenure.
            None if begins => {
                let (source, commands) = Source::new(view.source.clone().unwrap(), &view);
                self.a.machine = Some(source);
                commands
            }
            None => vec![],
        };
        self.source_commands(commands);
    }

    fn apply_at_b(&mut self, to: usize) {
        if !self.b.is_up || self.b.applied == self.log.len() {
            return;
        }
        self.b.applied = to;
        let view = view(&self.log[..self.b.applied]);
        let begins = self.b.applied >= self.last_rejoin(false);
        let command = match &mut self.b.machine {
            Some(destination) => destination.on_applied(&view),
            None if begins => {
                let (destination, command) = Destination::new(view.destination.clone().unwrap(), &view);
                self.b.machine = Some(destination);
                command
            }
            None => None,
        };
        self.destination_command(command);
    }

    fn last_rejoin(&self, source: bool) -> usize {
        let own = |entry: &Entry| *entry == Entry::Rejoin { is_source: source } || *entry == Entry::Start;
        self.log.iter().rposition(own).map_or(0, |at| at + 1)
    }

    /// Performs the source's next local step.
    fn act_at_a(&mut self) {
        if self.deleting && self.a.is_up {
            (self.deleting, self.a.rows) = (false, [0, 0]);
        }
        // Proposes again what may have been lost.
        if let Some(source) = self.a.machine.as_ref().filter(|_| !self.deleting) {
            let commands = source.on_deleted();
            self.source_commands(commands);
        }
    }

    /// Performs the destination's next local step, or its reaction to a timeout.
    fn act_at_b(&mut self) {
        let Some(destination) = &mut self.b.machine else { return };
        let command = if self.wiping {
            self.wiping = false;
            self.b.rows = [0, 0];
            destination.on_wiped()
        } else if let Some((number, rows)) = self.storing.take() {
            rows.iter().for_each(|(key, version)| self.b.rows[usize::from(*key)] = *version);
            destination.on_stored(number)
        } else if !self.a.is_up && destination.serves_reads() {
            // The source is down, and its lease has expired.
            destination.on_released();
            None
        } else if self.net.is_empty() && self.proposals.is_empty() {
            // The request was lost, or could not be served.
            destination.current_command()
        } else if self.bounds.repeats > 0 {
            self.bounds.repeats -= 1;
            destination.current_command()
        } else {
            None
        };
        self.destination_command(command);
    }

    /// Stores only the beginning of a slice, as if the rest had not arrived.
    fn cut_slice(&mut self) {
        let (Some(destination), Some((number, rows))) = (&mut self.b.machine, self.storing.take()) else { return };
        self.bounds.cuts -= 1;
        rows.iter().take(1).for_each(|(key, version)| self.b.rows[usize::from(*key)] = *version);
        let command = destination.on_interrupted(number);
        self.destination_command(command);
    }

    /// A client changes or deletes a row on whichever side accepts writes.
    fn write(&mut self, key: u8, change: u8) {
        if self.bounds.writes == 0 {
            return;
        }
        let at = usize::from(key);
        let version = if change == 0 { 0 } else { 5 - self.bounds.writes };
        if let Some(source) = self.a.machine.as_mut().filter(|source| source.serves_writes()) {
            self.a.rows[at] = version;
            source.on_write(key);
        } else if self.b.machine.as_ref().is_some_and(Destination::serves_writes) {
            self.b.rows[at] = version;
        } else {
            return;
        }
        self.truth[at] = version;
        self.bounds.writes -= 1;
    }

    fn crash_a(&mut self) {
        if self.a.is_up {
            self.bounds.crashes -= 1;
            (self.a.is_up, self.a.machine, self.deleting, self.slice) = (false, None, false, None);
        }
    }

    fn crash_b(&mut self) {
        if self.b.is_up {
            self.bounds.crashes -= 1;
            (self.b.is_up, self.b.machine, self.wiping, self.storing) = (false, None, false, None);
        }
    }

    /// A side that is down restarts: its next incarnation goes through the log.
    fn restart(&mut self) {
        if !self.a.is_up {
            self.a.is_up = true;
            self.log.push(Entry::Rejoin { is_source: true });
        } else if !self.b.is_up {
            self.b.is_up = true;
            self.log.push(Entry::Rejoin { is_source: false });
        }
    }

    /// Checks the invariants of every state.
    fn check(&self) -> Result<(), &'static str> {
        let (a, b) = (self.a.machine.as_ref(), self.b.machine.as_ref());
        let (a_reads, b_reads) = (a.is_some_and(Source::serves_reads), b.is_some_and(Destination::serves_reads));
        if a.is_some_and(Source::serves_writes) && b.is_some_and(Destination::serves_writes) {
            return Err("both sides take writes");
        }
        if a_reads && self.a.rows != self.truth {
            return Err("the source serves rows that are not what was written");
        }
        if b_reads && self.b.rows != self.truth {
            return Err("the destination serves rows that are not what was written");
        }
        let in_touch =
            a.is_some() && b.is_some() && self.a.applied == self.log.len() && self.b.applied == self.log.len();
        if in_touch && !a_reads && !b_reads {
            return Err("nobody serves reads");
        }
        Ok(())
    }

    /// Whether the move is finished or aborted, and the owner serves reads and writes.
    fn is_over(&self) -> bool {
        let in_touch = self.a.applied == self.log.len() && self.b.applied == self.log.len();
        let writes = self.a.machine.as_ref().is_some_and(Source::serves_writes)
            || self.b.machine.as_ref().is_some_and(Destination::serves_writes);
        in_touch && view(&self.log).phase.is_none() && writes
    }
}

/// Returns two hashes that represent a state: the states themselves would not fit in memory.
fn fingerprint(world: &World) -> (u64, u64) {
    let hash = |salt: u8| {
        let mut hasher = DefaultHasher::new();
        (salt, world).hash(&mut hasher);
        hasher.finish()
    };
    (hash(0), hash(1))
}

/// Visits every state; returns the number of states and of final states.
fn explore(start: &World) -> (usize, usize) {
    let mut numbers: HashMap<(u64, u64), u32> = HashMap::from([(fingerprint(start), 0)]);
    // The predecessors of each state, starting with the one it was discovered from.
    let mut before: Vec<Vec<u32>> = vec![vec![]];
    let mut ends: Vec<u32> = vec![];
    let mut queue = VecDeque::from([start.clone()]);
    for number in 0.. {
        let Some(world) = queue.pop_front() else { break };
        if let Err(broken) = world.check() {
            panic!("{broken}:\n{}", path(start, &numbers, &before, number));
        }
        if world.is_over() {
            ends.push(number);
        }
        for next in world.successors() {
            let fresh = numbers.len() as u32;
            let to = *numbers.entry(fingerprint(&next)).or_insert(fresh);
            if to == fresh {
                before.push(vec![]);
                queue.push_back(next);
            }
            before[to as usize].push(number);
        }
    }
    let mut can_end = vec![false; before.len()];
    let mut reached = ends.clone();
    while let Some(number) = reached.pop() {
        if !std::mem::replace(&mut can_end[number as usize], true) {
            reached.extend(&before[number as usize]);
        }
    }
    if let Some(stuck) = can_end.iter().position(|ends| !ends) {
        panic!("the move cannot end:\n{}", path(start, &numbers, &before, stuck as u32));
    }
    (before.len(), ends.len())
}

/// Reconstructs the steps that led from the start to a state.
fn path(start: &World, numbers: &HashMap<(u64, u64), u32>, before: &[Vec<u32>], to: u32) -> String {
    let mut way = vec![to];
    while let Some(from) = before[way[way.len() - 1] as usize].first() {
        way.push(*from);
    }
    let mut world = start.clone();
    let mut steps = vec![];
    for number in way.into_iter().rev() {
        if number != 0 {
            let reached = |next: &World| numbers.get(&fingerprint(next)) == Some(&number);
            world = world.successors().into_iter().find(reached).expect("the way was gone before");
        }
        steps.push(format!("{world:?}"));
    }
    steps.join("\n\n")
}

#[test]
fn in_every_interleaving_one_side_serves_and_at_most_one_writes() {
    let none = Bounds::default();
    for bounds in [
        Bounds { writes: 2, repeats: 1, losses: 1, ..none },
        Bounds { writes: 1, crashes: 1, repeats: 1, ..none },
        Bounds { writes: 1, crashes: 1, losses: 1, ..none },
        Bounds { writes: 1, aborts: 1, repeats: 1, ..none },
        Bounds { crashes: 2, ..none },
        Bounds { writes: 1, crashes: 1, aborts: 1, ..none },
        Bounds { writes: 1, repeats: 1, losses: 1, give_ups: 1, ..none },
        Bounds { writes: 2, repeats: 1, cuts: 1, ..none },
        Bounds { writes: 1, crashes: 1, cuts: 1, ..none },
    ] {
        let (states, ends) = explore(&World::new(bounds));
        assert!(states > 1000 && ends > 10, "{bounds:?}: {states} states, {ends} ends");
    }
}
