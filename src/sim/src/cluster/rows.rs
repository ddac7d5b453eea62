//! Row replication. A follower requests the rows that it lacks, which acknowledges those that it has, and the master
//! responds once it has new rows on disk.

use super::acks::FollowerPosition;
use super::journal::Transaction;
use super::message::{CallId, Message};
use super::node::OnDurable;
use super::store::{Change, Row};
use super::world::World;
use crate::invariants::CheckResult;
use replication::Vclock;

/// Maximum number of rows in one response.
const ROWS_MAX: usize = 20;
/// A follower repeats its request for the master's rows after this long without a response.
const PULL_US: u64 = 300_000;

/// The handling of a follower's request by a master when it has no new rows for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnNoNewRows {
    KeepWaiting,
    SendHeartbeat,
}

impl World {
    /// Asks the master for the next rows.
    pub fn request_rows_from_master(&mut self, number: u64) {
        let (now_us, call) = (self.now_us, self.calls + 1);
        let Some(node) = self.nodes.get_mut(&number) else { return };
        let (uuid, clock) = (node.uuid(), node.disk.image.store.clock.clone());
        let Some(process) = node.process_mut() else { return };
        let Some(master) = process.upstream_node_number() else { return };
        process.pull = Some((call, now_us));
        self.calls = call;
        self.send(number, master, Message::Pull { call, uuid, clock });
    }

    /// Repeats a request for rows whose response was lost.
    pub fn retry_row_request(&mut self, number: u64) {
        let now_us = self.now_us;
        let Some(process) = self.process(number) else { return };
        if process.upstream_node_number().is_some() && process.pull.is_none_or(|(_, at_us)| now_us > at_us + PULL_US) {
            self.request_rows_from_master(number);
        }
    }

    /// Handles a follower's request for rows. Requests from non-members are ignored.
    pub fn on_pull(&mut self, number: u64, from: u64, call: CallId, uuid: String, clock: Vclock) -> CheckResult {
        let now_us = self.now_us;
        let Some(process) = self.process(number) else { return Ok(()) };
        if !process.store.members.values().any(|member| *member == uuid) {
            return Ok(());
        }
        process
            .acks
            .followers
            .insert(uuid, FollowerPosition { clock, at_us: now_us, pending_pull: Some((from, call)) });
        self.send_rows(number, OnNoNewRows::KeepWaiting);
        self.respond_to_clients(number)
    }

    /// Sends waiting followers the rows that they lack.
    pub fn send_rows(&mut self, number: u64, without_rows: OnNoNewRows) {
        let Some(node) = self.nodes.get_mut(&number) else { return };
        let super::node::ProcessState::Member(process) = &mut node.run else { return };
        let mut answers = Vec::new();
        for seen in process.acks.followers.values_mut() {
            let Some((to, call)) = seen.pending_pull else { continue };
            let rows = node.disk.image.store.rows_after(&seen.clock, ROWS_MAX);
            if !rows.is_empty() || without_rows == OnNoNewRows::SendHeartbeat {
                seen.pending_pull = None;
                answers.push((to, Message::Rows { call, rows }));
            }
        }
        for (to, message) in answers {
            self.send(number, to, message);
        }
    }

    /// Applies rows received from the master.
    pub fn on_rows(&mut self, number: u64, call: CallId, rows: Vec<Row>) {
        let now_us = self.now_us;
        let Some(process) = self.process(number) else { return };
        if process.pull.is_none_or(|(pull, _)| pull != call) {
            return;
        }
        process.master_contact_us = Some(now_us);
        process.pull = Some((0, now_us));
        let clock = process.store.clock.clone();
        let rows: Vec<Row> = rows.into_iter().filter(|row| row.lsn > clock.get(row.number)).collect();
        rows.iter().for_each(|row| process.store.apply(row));
        self.start_disk_write(
            number,
            Transaction { raft: None, rows, followed_term: None, on_durable: OnDurable::Pulled },
        );
        self.continue_fencing(number);
    }

    /// Writes this instance's own rows: to memory at once, and to disk asynchronously.
    pub fn write_rows(&mut self, number: u64, changes: Vec<Change>, then: OnDurable) -> Option<u64> {
        let process = self.process(number)?;
        let mut rows = Vec::new();
        for change in changes {
            let row = process.store.next_row(change);
            process.store.apply(&row);
            rows.push(row);
        }
        let target = process.store.own_row_count();
        self.start_disk_write(number, Transaction { raft: None, rows, followed_term: None, on_durable: then });
        Some(target)
    }

    /// Handles a joining instance's request for a full copy of the rows. Only a master that knows the instance may
    /// assign it a replica id.
    pub fn on_copy_request(&mut self, number: u64, to: u64, call: CallId, uuid: String, index: u64) {
        let Some(process) = self.process(number).filter(|process| process.is_writable) else { return };
        if process.raft.applied() < index || process.master_term().is_none() {
            return;
        }
        let Some(record) = process.catalog_entry() else { return };
        let known: Vec<&str> =
            process.state.topology.members(&record.replicaset).map(|member| member.uuid.as_str()).collect();
        if !known.contains(&uuid.as_str()) {
            return;
        }
        // Free the replica ids of members that have left or discarded their data.
        let mut members = process.store.members.clone();
        let removed = members.extract_if(.., |_, member| !known.contains(&member.as_str()) || *member == uuid);
        let mut changes: Vec<Change> = removed.map(|(number, _)| Change::Member { number, uuid: None }).collect();
        let free = (1..).find(|number| !members.contains_key(number)).unwrap_or(u32::MAX);
        changes.push(Change::Member { number: free, uuid: Some(uuid.clone()) });
        self.write_rows(number, changes, OnDurable::Copied { to, call, uuid });
    }

    /// Sends the copy, once the joining instance's replica number is on disk.
    pub fn send_copy(&mut self, number: u64, to: u64, call: CallId, uuid: &str) {
        let Some(node) = self.nodes.get(&number) else { return };
        let mut store = node.disk.image.store.clone();
        let found = store.members.iter().find(|(_, member)| *member == uuid).map(|(number, _)| *number);
        let Some(own) = found else { return };
        store.number = own;
        self.send(number, to, Message::Copied { call, store: Box::new(store) });
    }
}
