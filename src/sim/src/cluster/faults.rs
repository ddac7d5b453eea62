//! Fault injection for the first phase of a run: crashes, partitions, freezes and full disks.

use super::node::{Node, ProcessState};
use super::raft::RaftInput;
use super::world::{Event, World};
use crate::invariants::CheckResult;
use crate::network::LinkQuality;
use consensus::Role;

impl World {
    /// Injects a fault and reports the state of the links to the `accuracy` invariant.
    pub fn inject_fault(&mut self) -> CheckResult {
        self.inject_random_fault()?;
        self.invariants.accuracy.record_network_health(self.network.is_healthy(), self.now_us);
        Ok(())
    }

    /// Injects one random fault, or ends an earlier one.
    fn inject_random_fault(&mut self) -> CheckResult {
        let numbers: Vec<u64> = self.nodes.keys().copied().collect();
        let Some(number) = self.rng.pick(&numbers).copied() else { return Ok(()) };
        let Some(other) = self.rng.pick(&numbers).copied() else { return Ok(()) };
        match self.rng.range(0, 25) {
            0..=1 => self.crash(number),
            2..=4 => self.master_or(number).map_or(Ok(()), |master| self.crash(master)),
            5 => self.leader().map_or(Ok(()), |leader| self.crash(leader)),
            6 => {
                let busiest = numbers.iter().max_by_key(|number| self.nodes[number].disk.unsynced());
                busiest.copied().map_or(Ok(()), |number| self.crash(number))
            }
            7 => numbers.iter().try_for_each(|number| self.crash(*number)),
            8..=9 => {
                let (side, rest): (Vec<u64>, Vec<u64>) = numbers.iter().partition(|_| self.rng.chance(1, 2));
                self.trace.log(self.now_us, || format!("{side:?} are cut off from {rest:?}"));
                self.network.partition(&side, &rest);
                Ok(())
            }
            10..=12 => {
                let Some(master) = self.master_or(number) else { return Ok(()) };
                let rest: Vec<u64> = numbers.into_iter().filter(|other| *other != master).collect();
                self.trace.log(self.now_us, || format!("the master i{master} is cut off"));
                match self.rng.chance(1, 3) {
                    true => rest.into_iter().for_each(|other| self.network.cut(master, other)),
                    false => self.network.partition(&[master], &rest),
                }
                Ok(())
            }
            13 => {
                self.trace.log(self.now_us, || format!("the link from i{number} to i{other} is cut"));
                self.network.cut(number, other);
                Ok(())
            }
            14..=18 => {
                self.trace.log(self.now_us, || "all links are restored".to_owned());
                self.network.heal();
                Ok(())
            }
            19..=21 => {
                let frozen = if self.rng.chance(1, 2) { self.master_or(number) } else { Some(number) };
                let Some(frozen) = frozen else { return Ok(()) };
                let until_us = self.now_us + self.rng.range(50_000, 4_000_000);
                self.trace.log(self.now_us, || format!("i{frozen} freezes for {} ms", (until_us - self.now_us) / 1000));
                self.nodes.entry(frozen).and_modify(|node| node.frozen_until_us = until_us);
                self.invariants.accuracy.record_outage(frozen, until_us);
                Ok(())
            }
            22 => {
                self.network.quality =
                    if self.rng.chance(1, 2) { LinkQuality::GOOD } else { self.scenario.quality.clone() };
                Ok(())
            }
            23 => {
                let Some(master) = self.master_or(number) else { return Ok(()) };
                let until_us = self.now_us + self.rng.range(500_000, 5_000_000);
                self.invariants.accuracy.record_disk_stall(until_us);
                self.trace.log(self.now_us, || {
                    format!("the disk of i{master} is full for {} ms", (until_us - self.now_us) / 1000)
                });
                self.nodes.entry(master).and_modify(|node| node.disk.simulate_full_disk(self.now_us, until_us));
                Ok(())
            }
            _ => self.push_input(number, RaftInput::Campaign),
        }
    }

    /// Picks a random serving master, or this machine if there is none.
    fn master_or(&mut self, number: u64) -> Option<u64> {
        let now_us = self.now_us;
        let serves =
            |node: &&Node| node.process().is_some_and(|process| process.is_serving_master(node.clock.at(now_us)));
        let masters: Vec<u64> = self.nodes.values().filter(serves).map(|node| node.number).collect();
        self.rng.pick(&masters).copied().or(Some(number))
    }

    /// The instance that leads in the highest term.
    pub fn leader(&self) -> Option<u64> {
        let leads = |node: &&Node| node.member().is_some_and(|process| process.raft.role() == Role::Leader);
        let leaders = self.nodes.values().filter(leads);
        leaders.max_by_key(|node| node.process().map(|process| process.raft.term())).map(|node| node.number)
    }

    /// Kills the process, loses some of its unsynced writes, and schedules a restart.
    pub fn crash(&mut self, number: u64) -> CheckResult {
        let now_us = self.now_us;
        let restart_us = now_us + if self.rng.chance(1, 3) { 1_000 } else { self.rng.range(50_000, 5_000_000) };
        let unsynced = self.nodes.get(&number).map_or(0, |node| node.disk.unsynced());
        let survivors = if self.rng.chance(1, 2) { 0 } else { self.rng.range(0, unsynced + 1) };
        let Some(node) = self.nodes.get_mut(&number).filter(|node| node.is_up()) else { return Ok(()) };
        node.run = ProcessState::Down;
        node.disk.crash(survivors, now_us)?;
        self.report.crashes += 1;
        self.trace.log(now_us, || format!("i{number} crashes"));
        self.queue.schedule(restart_us, Event::Start { number });
        Ok(())
    }

    /// Ends the faults: starts all processes, restores all links and makes the disks fast.
    pub fn heal(&mut self) -> CheckResult {
        self.trace.log(self.now_us, || "the faults are over".to_owned());
        self.network.heal();
        self.network.quality = LinkQuality::GOOD;
        self.invariants.accuracy.record_network_health(true, self.now_us);
        self.scenario.disk_latency_max_us = self.scenario.disk_latency_max_us.min(2_000);
        self.scenario.disk_stall_permille = 0;
        self.scenario.clients_every_us = 20_000;
        let numbers: Vec<u64> = self.nodes.keys().copied().collect();
        for number in numbers {
            self.nodes.entry(number).and_modify(|node| node.frozen_until_us = 0);
            self.start(number)?;
        }
        Ok(())
    }
}
