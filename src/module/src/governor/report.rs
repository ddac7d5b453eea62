//! This instance's report to the governor: `picodata.peer.report`.
//!
//! The leader long-polls for it. A response that would repeat the last one is delayed until something changes or
//! `LONG_POLL_MAX_MS` passes. So changes reach the leader at once, and silence means that the tx thread is stuck.

use crate::host::lua::internal;
use crate::host::{Call, Deadline, clock};
use crate::local::{headroom, memory};
use crate::node::progress;
use crate::node::{self, Node};
use crate::placement;
use crate::replication::acks;
use crate::replication::history;
use crate::replication::lease;
use crate::router;
use catalog::{Instance, SchemaChangeId, Setting, State};
use governor::{CaughtUpReplicas, FenceReport, InstanceReport, SchemaReport, Upstream};
use model::msgpack::{Reader, write_array_len, write_bin, write_uint};
use model::{Code, Error, InstanceName, Result};
use replication::{Follower, MemberPosition, Vclock};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use wire::message::{decode, encode};

pub const REPORT_RPC: &str = "picodata.peer.report";

/// The longest time for which a response waits for a change.
pub const LONG_POLL_MAX_MS: u64 = 100;
/// How long a replica counts as out of memory. It retries each second, and looks healthy during the attempt.
const LACKS_MEMORY_MS: u64 = 2_000;

tx_local! {
    /// The earliest time at which a failure of replication raises the quota of memtx again.
    static NEXT_RAISE: Cell<Deadline> = Cell::new(Deadline::after_ms(0));
}

/// The wire form of the governor's `InstanceReport`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub incarnation: u64,
    /// The version of the catalog records about this instance that the other fields refer to.
    pub seen: u64,
    pub ready: bool,
    #[serde(rename = "stray")]
    pub diverged: bool,
    /// The members that this instance follows, by address, and the master term that this is for.
    pub follows: Option<(u64, BTreeSet<String>)>,
    /// The first entry of its `SchemaReport`, and since format 19 the others.
    pub schema: Option<(SchemaChangeId, Option<String>)>,
    #[serde(default, skip_serializing_if = "SchemaReport::is_empty")]
    pub schema_rest: SchemaReport,
    /// The master term for which this instance stopped replicating (was fenced), and its vector clock.
    pub fenced: Option<(u64, MemberPosition)>,
    pub stuck: BTreeSet<InstanceName>,
    /// Reported by a master: its master term, and the replicas that have caught up with it, each with the version of
    /// its catalog record.
    pub in_step: Option<(u64, BTreeMap<InstanceName, u64>)>,
}

impl From<Report> for InstanceReport {
    fn from(report: Report) -> Self {
        Self {
            incarnation: Some(report.incarnation),
            assignment_version: report.seen,
            ready: report.ready,
            diverged: report.diverged,
            follows: report.follows.map(|(term, peers)| Upstream { term, peers }),
            schema: report.schema.into_iter().chain(report.schema_rest).collect(),
            fenced: report.fenced.map(|(term, kept)| FenceReport { term, kept }),
            stuck: report.stuck,
            caught_up: report.in_step.map(|(term, members)| CaughtUpReplicas { term, members }),
            ..Self::default()
        }
    }
}

/// Updates the incarnation and the catalog version that reports refer to, after a catalog change.
pub fn on_catalog_change(node: &Node, state: &State) {
    let record = state.topology.instances.get(&node.me.name);
    // A delayed request from an earlier attempt to join may have incremented the incarnation. No other process exists,
    // so this one adopts the new number.
    let counted = record.filter(|record| record.uuid == node.me.uuid).map_or(0, |record| record.incarnation);
    let is_counted = node.status.incarnation.get() > 0;
    if is_counted && counted > 0 && node.status.incarnation.replace(counted) != counted {
        log::warn!("the cluster has registered this process again, as incarnation {counted}");
        node.status.changed.notify_all();
    }
    let seen = record.map_or(0, |record| state.topology.assignment_version(record));
    if node.status.seen_version.replace(seen) != seen {
        node.status.changed.notify_all();
    }
}

/// One other member of the replicaset, as Tarantool's replication sees it.
#[derive(Debug, Default, Deserialize)]
struct Link {
    /// Whether this instance follows the member.
    upstream: bool,
    /// The member's vector clock, if it follows this instance.
    downstream: Option<Vclock>,
    /// The error that permanently stopped replication from the member.
    failure: Option<String>,
    /// Whether applying the member's next row failed for lack of memory.
    lacks_memory: bool,
}

/// The state of replication by the members' UUIDs.
fn links() -> Result<BTreeMap<String, Link>> {
    let bytes = internal::REPLICATION.call_msgpack("links", &[0x90])?;
    rmp_serde::from_slice(&bytes).map_err(|e| Error::new(Code::Internal, format!("invalid box.info.replication: {e}")))
}

/// Gives a replica the headroom that its master may use, or else reports that it has run out of memory. A replica with
/// less `memtx_memory` than its master gets none, because it would fill it with rows.
fn check_replica_memory(node: &Node, master: &Instance, has_run_out: bool) {
    let added_bytes = headroom::added_bytes();
    let is_as_large = master.memory_bytes.is_some_and(|bytes| bytes <= node.config.memtx_memory_bytes);
    // The error of a link stays until it reconnects, and must raise the quota only once.
    let is_new = has_run_out && NEXT_RAISE.get().has_passed();
    if is_as_large && (is_new || added_bytes == 0 && memory::is_short()) {
        NEXT_RAISE.set(Deadline::after_ms(LACKS_MEMORY_MS));
        headroom::raise_in_background(headroom::STEPS_MAX);
    }
    if has_run_out && !(is_as_large && headroom::can_raise()) {
        node.status.lacks_memory_until.set(Deadline::after_ms(LACKS_MEMORY_MS));
    }
}

/// Builds this instance's current report.
pub fn report(node: &Node) -> Result<Report> {
    let facts = &node.status;
    let state = node.state();
    let links = links()?;
    let topology = &state.topology;
    let record = topology.instances.get(&node.me.name);
    let replicaset = record.and_then(|record| topology.replicasets.get(&record.replicaset));
    let master = replicaset.and_then(|replicaset| replicaset.master.as_ref());
    let is_master = master == Some(&node.me.name);
    let follows = |master: &Instance| links.get(&master.uuid).is_some_and(|link| link.upstream);
    let in_step = replicaset.filter(|_| is_master).map(|replicaset| -> Result<_> {
        let follower = |member: &Instance| {
            let clock = links.get(&member.uuid)?.downstream.clone()?;
            Some(Follower { name: member.name.clone(), version: member.version, clock })
        };
        // The relay to a stopped member looks healthy for a while, so check the catalog too.
        let online = topology.members(&replicaset.name).filter(|member| member.is_online());
        let followers: Vec<_> = online.filter_map(follower).collect();
        let in_step = acks::enlist_in_sync_candidates(&state, &followers)?;
        if in_step.len() < followers.len() {
            acks::force_position_reports(replicaset.master_term);
        }
        Ok((replicaset.master_term, in_step))
    });
    let in_step = in_step.transpose()?;
    let is_in_place = record.is_none_or(|me| topology.is_replicating(me, follows));
    let diverged = history::is_diverged();
    if let Some(master) = master.filter(|_| !is_master).and_then(|master| topology.instances.get(master)) {
        let link = links.get(&master.uuid);
        check_replica_memory(node, master, link.is_some_and(|link| link.lacks_memory));
        history::record_own_lsn(acks::own_lsn());
        let is_following = link.is_some_and(|link| link.upstream);
        let term = replicaset.map(|replicaset| replicaset.master_term);
        let is_configured = facts.follows.borrow().as_ref().map(|(term, _)| *term) == term;
        let has_wrong_upstream = is_configured && links.values().any(|other| other.upstream);
        let wrong_upstream = has_wrong_upstream.then_some("it follows another member than the master");
        history::record_upstream_status(is_following, link.and_then(|link| link.failure.as_deref()).or(wrong_upstream));
    }
    // Writes that may exceed the limit cannot raise the quota themselves within a box transaction.
    if is_master && headroom::added_bytes() == 0 && memory::is_full() {
        headroom::raise_in_background(1);
    }
    let ready = facts.incarnation.get() > 0 && is_in_place && !diverged;
    facts.was_ready.set(facts.was_ready.get() || ready);
    let mut schema = facts.schema.borrow().clone();
    Ok(Report {
        incarnation: facts.incarnation.get(),
        seen: record.map_or(0, |record| topology.assignment_version(record)),
        ready,
        diverged,
        follows: facts.follows.borrow().clone(),
        schema: schema.pop_first(),
        schema_rest: schema,
        fenced: facts.fenced.borrow().clone(),
        stuck: if is_master {
            acks::stuck_members(state.settings.integer_as_usize(Setting::OfflineAfterMs) as u64)
        } else {
            BTreeSet::new()
        },
        in_step,
    })
}

/// Encodes the RPC's arguments: the leader's last known report, the timestamp that it echoes to grant a lease of
/// `lease_ms`, the lagging instances, and the placement report. Older builds ignore everything after the lease here,
/// and after the timestamp in the response.
pub fn encode_args(known: &[u8], stamp_ns: u64, lease_ms: u64, behind: &[u8]) -> Vec<u8> {
    let mut args = Vec::with_capacity(known.len() + behind.len() + 32);
    write_array_len(&mut args, 5);
    write_bin(&mut args, known);
    write_uint(&mut args, stamp_ns);
    write_uint(&mut args, lease_ms);
    write_bin(&mut args, behind);
    write_bin(&mut args, &placement::encoded_report());
    args
}

/// Watches for the exit of the leader's process, which the next leader needs to know about.
fn watch_leader(node: &Node) {
    let leader = node.raft.leader().filter(|leader| *leader != node.me.raft_id);
    let address = leader.and_then(|leader| node.address_of(leader).ok());
    if let Some(peer) = address.and_then(|address| node.pool.peer(&address.to_string()).ok()) {
        peer.watch_exit();
    }
}

/// The handler: returns the current report, a timestamp, and this instance's progress in the Raft log. A change of
/// progress alone does not end the wait.
pub fn serve_instance_report(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let mut reader = Reader::new(call.args());
    let count = reader.array_len()?;
    let known = reader.bin()?.to_vec();
    if lease::renew(reader.uint()?, reader.uint()?) {
        router::wake_waiters();
    }
    if count > 3 {
        progress::store_lags(decode(reader.bin()?)?);
    }
    if count > 4 {
        placement::receive_report(reader.bin()?);
    }
    watch_leader(node);
    let mut bytes = encode(&report(node)?)?;
    if bytes == known {
        node.status.changed.wait(Deadline::after_ms(LONG_POLL_MAX_MS));
        bytes = encode(&report(node)?)?;
    }
    let progress = encode(&progress::progress(node))?;
    let mut reply = Vec::with_capacity(bytes.len() + progress.len() + 24);
    write_array_len(&mut reply, 3);
    write_bin(&mut reply, &bytes);
    write_uint(&mut reply, clock::since_boot_ns());
    write_bin(&mut reply, &progress);
    call.reply(&reply)
}
