//! Faults that are aimed at the steps of a commit. Random faults rarely hit these steps, which take milliseconds.

use super::fibers::Fiber;
use crate::cluster::message::Message;
use crate::cluster::node::{Process, number_of};
use crate::cluster::world::{Event, World};
use model::{Code, Error, Result};

/// A kind of messages that an instance can fall behind on, while it answers all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MessageStream {
    Raft,
    Rows,
}

impl World {
    /// Returns the time until which a message must be postponed because its receiver lags.
    pub fn lagging_until(&self, to: u64, message: &Message) -> Option<u64> {
        let stream = match message {
            Message::Raft { .. } => MessageStream::Raft,
            Message::Rows { .. } => MessageStream::Rows,
            _ => return None,
        };
        self.lags.get(&(to, stream)).copied().filter(|until_us| *until_us > self.now_us)
    }

    pub fn is_fault_due(&mut self, one_in: u64) -> bool {
        !self.is_healed() && self.rng.chance(1, one_in)
    }

    pub fn lag(&mut self, number: u64, stream: MessageStream, lag_us: u64) {
        self.trace.log(self.now_us, || format!("i{number} lags on {stream:?} for {} ms", lag_us / 1000));
        self.lags.insert((number, stream), self.now_us + lag_us);
        self.invariants.accuracy.record_disk_stall(self.now_us + lag_us);
    }

    /// Before a master writes a step of a commit: its replicas may stop receiving rows, and then it may crash. That is
    /// likelier while buckets are leaving it.
    pub fn before_commit_write(&mut self, number: u64) {
        let is_source = self.process(number).is_some_and(|process| !process.moves.leaving.is_empty());
        if !self.is_fault_due(if is_source { 4 } else { 50 }) {
            return;
        }
        let members = self.process(number).and_then(|process| process.replicaset()).map(|it| it.in_sync.clone());
        for member in members.into_iter().flatten() {
            self.lag(number_of(member.as_str()), MessageStream::Rows, 700_000);
        }
        if self.rng.chance(2, 3) {
            self.queue.schedule(self.now_us + self.rng.range(1, 400_000), Event::Crash { number });
        }
    }

    /// Before a commit through the Raft log: a follower may stop receiving entries.
    pub fn before_global_commit(&mut self, coordinator: u64) {
        let number = self.rng.range(1, self.scenario.nodes + 1);
        if self.is_fault_due(3) && number != coordinator && Some(number) != self.leader() {
            let lag_us = self.rng.range(20_000, 250_000);
            self.lag(number, MessageStream::Raft, lag_us);
        }
    }
}

impl Fiber {
    /// At a failpoint of the shipped steps: the process may crash, or the fiber may pause.
    pub async fn at_failpoint(&self, name: &str) {
        if self.world(|world| world.is_fault_due(200)) {
            self.log(|| format!("stops at {name}"));
            if self.world(|world| world.is_fault_due(8)) {
                self.world(|world| world.queue.schedule(world.now_us, Event::Crash { number: self.number }));
            }
            self.sleep(self.world(|world| world.rng.range(1, 400_000))).await;
        }
    }

    pub fn fail_one_in(&self, one_in: u64, code: Code) -> Result<()> {
        if self.world(|world| world.is_fault_due(one_in)) { Err(Error::new(code, "injected fault")) } else { Ok(()) }
    }

    /// After a lock without a write: the client pauses until a relocation under way has switched, and other clients
    /// have had time to write the row in its new tier.
    pub async fn after_shared_lock(&self) {
        let is_copying = |it: &mut Process| {
            it.state.placement.relocation.as_ref().is_some_and(|relocation| relocation.is_before_switch())
        };
        if self.process(is_copying) && self.wait_until(self.now_us() + 1_000_000, |it| !is_copying(it)).await.is_ok() {
            self.count(|counts| counts.across_relocations += 1);
            self.sleep(self.world(|world| world.rng.range(1, 400_000))).await;
        }
    }

    /// Before a home delivers a decision: it may be slow, or freeze once it has answered the coordinator.
    pub async fn before_delivery(&self) {
        let pause_us = self.world(|world| {
            if world.is_fault_due(8) {
                let until_us = world.now_us + world.rng.range(200_000, 450_000);
                world.nodes.entry(self.number).and_modify(|node| node.frozen_until_us = until_us);
                world.invariants.accuracy.record_outage(self.number, until_us);
                return Some(1);
            }
            world.is_fault_due(3).then(|| world.rng.range(1, 80_000))
        });
        if let Some(pause_us) = pause_us {
            self.sleep(pause_us).await;
        }
    }

    /// Before a commit: a master with only locks may crash, while the client pauses for as long as a failover takes.
    pub async fn before_commit(&self, lock_holder: u64) {
        if self.world(|world| world.is_fault_due(25)) {
            self.world(|world| world.queue.schedule(world.now_us, Event::Crash { number: lock_holder }));
            self.sleep(900_000).await;
        }
    }
}
