//! The workload of clients and the operator: reads, writes, schema and setting changes, and master handovers.

use super::acks::PendingAck;
use super::node::{Node, OnDurable, ProposalOrigin};
use super::raft::RaftInput;
use super::scenario::KEY_COUNT;
use super::store::{Change, Key, WriteId};
use super::world::World;
use crate::catalog_machine::table;
use crate::invariants::CheckResult;
use crate::scenario::Defect;
use catalog::{Entry, Op};
use model::{SchemaChange, Value};

impl World {
    /// Reads or writes a random key at an instance that serves it.
    pub fn run_client(&mut self) -> CheckResult {
        let key = self.rng.range(0, KEY_COUNT);
        let now_us = self.now_us;
        let Some(number) = self.pick_server(key) else {
            self.report.refused += 1;
            return Ok(());
        };
        let (is_write, floor, id) = (self.rng.chance(2, 3), self.min_visible_writes(key), self.calls + 1);
        self.calls = id;
        let writes_while_closed = self.options.defect == Some(Defect::WritesWhileClosed);
        let Some(process) = self.process(number) else { return Ok(()) };
        let (reads, writes) = process.may_read_and_write(key);
        let is_write = is_write && (writes || reads && writes_while_closed);
        if !process.acks.rules.has_enough_in_sync(is_write) || process.is_row_locked(key, is_write) {
            self.report.refused += 1;
            return Ok(());
        }
        if !is_write {
            let (list, target) = (process.store.writes_of_key(key).to_vec(), process.store.own_row_count());
            process.acks.waiting.push_back(PendingAck {
                target,
                key,
                list,
                floor,
                is_write,
                since_us: now_us,
                step: None,
            });
            return self.respond_to_clients(number);
        }
        self.stamp_plain_write(number, key, id);
        self.append_write_to_key(number, key, id);
        Ok(())
    }

    /// The number of a key's writes that an operation must see if it begins now.
    pub fn min_visible_writes(&self, key: Key) -> usize {
        self.invariants.acknowledged.min_visible_writes(key).max(self.invariants.history.min_visible_writes(key))
    }

    /// Picks an unfrozen instance that serves reads of a key.
    pub fn pick_server(&mut self, key: Key) -> Option<u64> {
        let is_awake = |node: &&Node| node.frozen_until_us <= self.now_us && node.process().is_some();
        let serving: Vec<u64> = self
            .nodes
            .values()
            .filter(is_awake)
            .filter(|node| self.serves_reads_of_key(node, key))
            .map(|node| node.number)
            .collect();
        self.rng.pick(&serving).copied()
    }

    /// Appends a write to the list of a key. The client gets its response once the write is acknowledged.
    pub fn append_write_to_key(&mut self, number: u64, key: Key, id: WriteId) {
        let (now_us, floor) = (self.now_us, self.min_visible_writes(key));
        let Some(process) = self.process(number) else { return };
        let (mut list, target) = (process.store.writes_of_key(key).to_vec(), process.store.own_row_count() + 1);
        list.push(id);
        process.moves.record_write(key);
        process.relocating.record_write(key);
        let waiting = PendingAck { target, key, list, floor, is_write: true, since_us: now_us, step: None };
        self.write_rows(number, vec![Change::Append { key, id }], OnDurable::Write(waiting));
    }

    /// Whether an instance would read a key now.
    pub fn serves_reads_of_key(&self, node: &Node, key: Key) -> bool {
        node.member().is_some_and(|process| {
            process.is_serving_master(self.local_time_us(node.number)) && process.may_read_and_write(key).0
        })
    }

    /// Checks that no two instances are master of the same replicaset, that no bucket is active twice, and that rows
    /// lie in their tiers.
    pub fn check_masters(&mut self) -> CheckResult {
        let (mut serving, mut writers) = (Vec::new(), Vec::new());
        for node in self.nodes.values() {
            let Some(process) = node.member() else { continue };
            if process.is_serving_master(self.local_time_us(node.number))
                && let Some(replicaset) = process.replicaset()
            {
                serving.push((replicaset.name.clone(), node.number, replicaset.master_term));
                let taken = (0..KEY_COUNT).filter(|key| process.may_read_and_write(*key).1);
                writers.extend(taken.map(|key| (key, node.number)));
                if let Some(table) = process.state.schema.tables.get(super::tiers::TABLE) {
                    process
                        .store
                        .lists
                        .keys()
                        .try_for_each(|key| self.invariants.in_tier.check(&replicaset.tier, table, *key))?;
                }
            }
        }
        self.invariants.one_owner.check(&writers)?;
        self.invariants.one_master.check(&serving)
    }

    /// Proposes a random operator command.
    pub fn run_operator(&mut self) -> CheckResult {
        let Some(leader) = self.leader() else { return Ok(()) };
        let choice = self.rng.range(0, 6);
        let id = self.rng.next_u64() % 3;
        let Some(process) = self.process(leader) else { return Ok(()) };
        let topology = process.state.topology.clone();
        let op = match choice {
            0 => {
                let replicasets: Vec<_> = topology.replicasets.values().collect();
                let Some(replicaset) = self.rng.pick(&replicasets) else { return Ok(()) };
                let members: Vec<_> = replicaset.in_sync.iter().collect();
                let Some(to) = self.rng.pick(&members) else { return Ok(()) };
                Op::HandOver { replicaset: replicaset.name.clone(), to: (*to).clone() }
            }
            1..=2 => {
                let replicasets: Vec<_> = topology.replicasets.keys().collect();
                let Some(replicaset) = self.rng.pick(&replicasets) else { return Ok(()) };
                // Transactions need rows on several replicasets.
                let weight = id as u32 + u32::from(self.options.has_transactions);
                Op::SetWeight { replicaset: (*replicaset).clone(), weight }
            }
            3 => Op::PutSetting { name: "min_in_sync".into(), value: Value::Integer(1 + (id % 2) as i64) },
            4 => {
                let change = SchemaChange::DropTable { table: format!("t{id}"), cascade: false };
                Op::SchemaPrepare { change, timeout_ms: 2_000, by: model::access::ADMIN }
            }
            _ => {
                let change = SchemaChange::CreateTable { table: table(&format!("t{id}"), id == 0) };
                Op::SchemaPrepare { change, timeout_ms: 2_000, by: model::access::ADMIN }
            }
        };
        let entry = Entry::new(op).to_bytes().map_err(super::world::error_text)?;
        self.push_input(leader, RaftInput::Propose { entry, origin: ProposalOrigin::Detached })
    }
}
