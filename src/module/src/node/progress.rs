//! Tracks how far each instance lags behind the Raft log, for `picodata.status()`.
//!
//! Each instance reports its applied index and any blocking error to the leader. The leader compares that with its own
//! log and sends the list of lagging instances with its next report request. So any instance can show the lag of all.

use crate::host::clock;
use crate::local::{disk_full, format, memory, tls};
use crate::node::{Node, SchemaInspection};
use model::{Format, InstanceName, Result};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use wire::message::encode;

/// No entry takes this long to apply on a healthy instance.
const SLOW_S: f64 = 3.0;
/// How long the leader's list of lagging instances stays valid.
const LAGS_TTL_S: f64 = 2.0;

/// An instance's report of its own progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressReport {
    /// The index of the last applied entry.
    pub applied: u64,
    /// The error that keeps the instance from making progress.
    pub error: Option<String>,
    /// Whether its disk is full.
    #[serde(default)]
    pub full: bool,
    /// The picodata build that the instance runs; None if that build is too old to report it.
    #[serde(default)]
    pub build: Option<BuildInfo>,
    #[serde(default)]
    pub schema: Option<SchemaInspection>,
    /// The instance's `memtx_memory`.
    #[serde(default)]
    pub memory_bytes: Option<u64>,
    /// Whether it has no memory for writes as a master, or for its master's rows.
    #[serde(default)]
    pub lacks_memory: bool,
    /// The number of buckets that it owns as a master but does not have in its data.
    #[serde(default)]
    pub missing_buckets: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_doubt: Vec<InDoubt>,
    /// Whether it has the option `tls`.
    #[serde(default)]
    pub uses_tls: bool,
    /// The Unix time at which its certificate expires, if that is soon.
    #[serde(default)]
    pub certificate_expires_at_s: Option<i64>,
}

/// A prepared transaction whose outcome a master cannot learn or cannot apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InDoubt {
    pub id: String,
    pub home: String,
    pub waited_ms: u64,
    /// Why its rows cannot be written, if it is known to be committed.
    #[serde(default)]
    pub error: Option<String>,
}

/// The picodata build that an instance runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BuildInfo {
    pub version: String,
    /// The newest storage format that this build can read.
    pub reads: Format,
}

impl BuildInfo {
    pub fn current() -> Self {
        Self { version: env!("CARGO_PKG_VERSION").to_owned(), reads: format::newest_readable() }
    }
}

/// The leader's view of an instance's lag.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    /// The number of entries that it has not applied; None if unknown.
    pub entries: Option<u64>,
    pub error: Option<String>,
    /// Its build; None if unknown, or if all instances run the same build.
    #[serde(default)]
    pub build: Option<BuildInfo>,
    #[serde(default)]
    pub schema: Option<SchemaInspection>,
    /// Whether the instance has no memory for writes as a master, or for its master's rows as a replica.
    #[serde(default)]
    pub lacks_memory: bool,
    #[serde(default)]
    pub missing_buckets: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_doubt: Vec<InDoubt>,
    #[serde(default)]
    pub uses_tls: bool,
    #[serde(default)]
    pub certificate_expires_at_s: Option<i64>,
}

impl From<ProgressReport> for Lag {
    fn from(report: ProgressReport) -> Self {
        Self {
            entries: None,
            error: report.error,
            build: report.build,
            schema: report.schema,
            lacks_memory: report.lacks_memory,
            missing_buckets: report.missing_buckets,
            in_doubt: report.in_doubt,
            uses_tls: report.uses_tls,
            certificate_expires_at_s: report.certificate_expires_at_s,
        }
    }
}

impl Lag {
    /// Returns the `Lag` of an instance that has applied every Raft entry, with this result of its schema inspection.
    pub fn none(schema: Option<SchemaInspection>) -> Lag {
        Lag { entries: Some(0), schema, ..Lag::default() }
    }
}

/// The instances that may be lagging. The entry `UNLISTED_INSTANCES_KEY` applies to all others.
pub type Lags = BTreeMap<InstanceName, Lag>;
/// The key in `Lags` whose entry applies to all instances that are not listed. No instance has this name.
pub const UNLISTED_INSTANCES_KEY: &str = "";

tx_local! {
    /// The last list of lagging instances from the leader, and the time when it arrived.
    static LEADER_LAGS: RefCell<(Lags, f64)> = const { RefCell::new((Lags::new(), f64::NEG_INFINITY)) };
}

/// Stores the leader's list of lagging instances.
pub fn store_lags(lags: Lags) {
    LEADER_LAGS.set((lags, clock::now_s()));
}

/// Encodes the stored list, for the leader to send.
pub fn encode_lags() -> Result<Vec<u8>> {
    LEADER_LAGS.with_borrow(|(lags, _)| encode(lags))
}

/// Returns an instance's lag, as far as it is known here.
pub fn lag(node: &Node, name: &InstanceName) -> Lag {
    let reported = LEADER_LAGS.with_borrow(|(lags, at_s)| {
        let is_new = clock::now_s() - at_s < LAGS_TTL_S;
        is_new.then(|| lags.get(name).or(lags.get(&UNLISTED_INSTANCES_KEY.into())).cloned().unwrap_or(Lag::none(None)))
    });
    if *name != node.me.name {
        let reported = reported.unwrap_or_default();
        let build = reported.build.clone().or_else(|| reported.entries.map(|_| BuildInfo::current()));
        return Lag { build, ..reported };
    }
    let own = progress(node);
    let known = || node.raft.status().commit.saturating_sub(own.applied);
    let entries = reported.map_or_else(|| Some(known()), |reported| reported.entries);
    Lag { entries, ..own.into() }
}

/// Returns this instance's own progress.
pub fn progress(node: &Node) -> ProgressReport {
    ProgressReport {
        applied: node.raft.applied(),
        error: error(node),
        full: disk_full::is_full(),
        memory_bytes: Some(node.config.memtx_memory_bytes),
        lacks_memory: memory::is_full() || !node.status.lacks_memory_until.get().has_passed(),
        missing_buckets: node.status.missing_buckets.get(),
        in_doubt: node.status.in_doubt.borrow().clone(),
        uses_tls: node.config.tls.is_some(),
        certificate_expires_at_s: tls::imminent_expiry_s(),
        build: Some(BuildInfo::current()),
        schema: node.status.inspection.borrow().clone(),
    }
}

fn error(node: &Node) -> Option<String> {
    if let Err(error) = node.raft.check_running() {
        return Some(error.to_string());
    }
    if disk_full::is_full() {
        return Some("its disk is full or fails".into());
    }
    if !node.status.lacks_memory_until.get().has_passed() {
        return Some("its memtx_memory is too small for its master's rows; delete rows, or increase it".into());
    }
    let still_s = node.raft.stalled_for_s();
    if still_s >= SLOW_S {
        return Some(format!("it has been stuck at the entry after {} for {still_s:.0} s", node.raft.applied()));
    }
    let (table, waited_s) = node.raft.oldest_deferred_write().filter(|(_, waited_s)| *waited_s >= SLOW_S)?;
    let state = node.state();
    let name = state.table_by_id(table).map_or_else(|| table.to_string(), |table| format!("\"{}\"", table.name));
    let cause = "for its definition, which comes from the replicaset's master, or for memory";
    Some(format!("the rows of the global table {name} have waited for {waited_s:.0} s {cause}"))
}

/// The leader's record of an instance's last progress report.
#[derive(Debug, Default)]
pub struct LastProgressReport {
    progress: ProgressReport,
    /// The number of committed Raft entries that the instance had not applied at its last report.
    entries: u64,
    /// The time since which the instance has lagged without applying any Raft entry.
    since_s: f64,
}

impl LastProgressReport {
    /// Records a new report; `commit` is the leader's commit index.
    pub fn from_report(
        before: Option<&LastProgressReport>,
        progress: ProgressReport,
        commit: u64,
        now_s: f64,
    ) -> LastProgressReport {
        let entries = commit.saturating_sub(progress.applied);
        let is_stuck = |before: &&LastProgressReport| {
            entries > 0 && before.entries > 0 && before.progress.applied == progress.applied
        };
        let since_s = before.filter(is_stuck).map_or(now_s, |before| before.since_s);
        LastProgressReport { progress, entries, since_s }
    }

    /// Computes the lag. `is_silent` means that the instance has not responded since its last report.
    pub fn lag(&self, commit: u64, now_s: f64, is_silent: bool) -> Lag {
        if is_silent {
            return Lag { entries: Some(commit.saturating_sub(self.progress.applied)), ..Lag::default() };
        }
        let still_s = now_s - self.since_s;
        let stuck_message = || format!("it has applied no entries after {} for {still_s:.0} s", self.progress.applied);
        let error = self.progress.error.clone();
        let error = error.or_else(|| (self.entries > 0 && still_s >= SLOW_S).then(stuck_message));
        Lag { entries: Some(self.entries), error, build: None, ..self.progress.clone().into() }
    }

    pub fn build_info(&self) -> Option<&BuildInfo> {
        self.progress.build.as_ref()
    }
}
