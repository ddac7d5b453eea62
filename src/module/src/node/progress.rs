//! How the instances follow the cluster's log, for `picodata.status()`.
//!
//! Each tells the leader with its reports which entry it stands at and what keeps it; the leader compares that with its
//! own log and tells all instances, with its next question, which of them are behind. So any instance can answer for
//! all.

use crate::host::clock;
use crate::local::{format, full, memory};
use crate::node::{Inspection, Node};
use model::{Format, InstanceName, Result};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use wire::message::encode;

/// No entry takes as long while all is well.
const SLOW_S: f64 = 3.0;
/// What the leader told is of no use after this time.
const TOLD_S_MAX: f64 = 2.0;

/// What an instance says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The last entry whose effects are there.
    pub applied: u64,
    /// The error that keeps it from going on.
    pub error: Option<String>,
    /// Whether its disk takes no writes at all.
    #[serde(default)]
    pub full: bool,
    /// None of builds that do not say it.
    #[serde(default)]
    pub build: Option<Build>,
    #[serde(default)]
    pub schema: Option<Inspection>,
    /// Its `memtx_memory`.
    #[serde(default)]
    pub memory_bytes: Option<u64>,
    /// Whether it has no memory for writes as a master, or for its master's rows.
    #[serde(default)]
    pub lacks_memory: bool,
    /// How many of the buckets that it owns as a master are not in its data.
    #[serde(default)]
    pub missing_buckets: u32,
}

/// What runs on an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Build {
    pub version: String,
    /// The newest format that it reads.
    pub reads: Format,
}

impl Build {
    pub fn own() -> Self {
        Self { version: env!("CARGO_PKG_VERSION").to_owned(), reads: format::reads() }
    }
}

/// What the leader says of an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    /// The entries that it lacks; None while that is not known.
    pub entries: Option<u64>,
    pub error: Option<String>,
    /// What runs there; None where that is not known, and where all instances run the same.
    #[serde(default)]
    pub build: Option<Build>,
    #[serde(default)]
    pub schema: Option<Inspection>,
    /// As in `Progress`.
    #[serde(default)]
    pub lacks_memory: bool,
    #[serde(default)]
    pub missing_buckets: u32,
}

impl Lag {
    /// An instance that has every entry, and this schema.
    pub fn none(schema: Option<Inspection>) -> Lag {
        Lag { entries: Some(0), schema, ..Lag::default() }
    }
}

/// The instances that are not known to have everything, and what holds of all others under the name `OTHERS`.
pub type Lags = BTreeMap<InstanceName, Lag>;
/// No instance has this name.
pub const OTHERS: &str = "";

thread_local! {
    /// What the leader said last, and when.
    static TOLD: RefCell<(Lags, f64)> = const { RefCell::new((Lags::new(), f64::NEG_INFINITY)) };
}

/// Notes which instances are behind, as the leader says.
pub fn told(lags: Lags) {
    TOLD.set((lags, clock::now_s()));
}

/// What this leader says, as it travels.
pub fn tell() -> Result<Vec<u8>> {
    TOLD.with_borrow(|(lags, _)| encode(lags))
}

/// How an instance stands, as far as it is known here.
pub fn lag(node: &Node, name: &InstanceName) -> Lag {
    let told = TOLD.with_borrow(|(lags, at_s)| {
        let is_new = clock::now_s() - at_s < TOLD_S_MAX;
        is_new.then(|| lags.get(name).or(lags.get(&OTHERS.into())).cloned().unwrap_or(Lag::none(None)))
    });
    if *name != node.me.name {
        let told = told.unwrap_or_default();
        let build = told.build.clone().or_else(|| told.entries.map(|_| Build::own()));
        return Lag { build, ..told };
    }
    let Progress { applied, error, build, schema, lacks_memory, missing_buckets, .. } = progress(node);
    let known = || node.raft.status().commit.saturating_sub(applied);
    let entries = told.map_or_else(|| Some(known()), |told| told.entries);
    Lag { entries, error, build, schema, lacks_memory, missing_buckets }
}

/// How this instance stands.
pub fn progress(node: &Node) -> Progress {
    Progress {
        applied: node.raft.applied(),
        error: error(node),
        full: full::is_full(),
        memory_bytes: Some(node.config.memtx_memory_bytes),
        lacks_memory: memory::is_full() || !node.facts.lacks_memory_until.get().has_passed(),
        missing_buckets: node.facts.missing_buckets.get(),
        build: Some(Build::own()),
        schema: node.facts.inspection.borrow().clone(),
    }
}

fn error(node: &Node) -> Option<String> {
    if let Err(error) = node.raft.check_running() {
        return Some(error.to_string());
    }
    if !node.facts.lacks_memory_until.get().has_passed() {
        return Some("its memtx_memory has no room for its master's rows; delete rows, or give it more".into());
    }
    let still_s = node.raft.stands_still_s();
    if still_s >= SLOW_S {
        return Some(format!("it has been at the entry after {} for {still_s:.0} s", node.raft.applied()));
    }
    let (table, waited_s) = node.raft.oldest_held().filter(|(_, waited_s)| *waited_s >= SLOW_S)?;
    let state = node.state();
    let name = state.schema.table_by_id(table).map_or_else(|| table.to_string(), |table| format!("\"{}\"", table.name));
    let cause = "for its definition, which comes from the replicaset's master, or for memory";
    Some(format!("the rows of the global table {name} have waited for {waited_s:.0} s {cause}"))
}

/// What the leader has heard of one instance.
#[derive(Debug, Default)]
pub struct Heard {
    progress: Progress,
    /// The entries that it lacked then.
    entries: u64,
    /// Since when it has got none of them.
    since_s: f64,
}

impl Heard {
    /// Notes how an instance stands, while the log had `commit` entries.
    pub fn next(before: Option<&Heard>, progress: Progress, commit: u64, now_s: f64) -> Heard {
        let entries = commit.saturating_sub(progress.applied);
        let stands = |before: &&Heard| entries > 0 && before.entries > 0 && before.progress.applied == progress.applied;
        let since_s = before.filter(stands).map_or(now_s, |before| before.since_s);
        Heard { progress, entries, since_s }
    }

    /// `is_silent`: it has not answered since; others have written.
    pub fn lag(&self, commit: u64, now_s: f64, is_silent: bool) -> Lag {
        if is_silent {
            return Lag { entries: Some(commit.saturating_sub(self.progress.applied)), ..Lag::default() };
        }
        let still_s = now_s - self.since_s;
        let stands_still =
            || format!("it has got none of the entries after {} for {still_s:.0} s", self.progress.applied);
        let error = self.progress.error.clone();
        let error = error.or_else(|| (self.entries > 0 && still_s >= SLOW_S).then(stands_still));
        let Progress { schema, lacks_memory, missing_buckets, .. } = self.progress.clone();
        Lag { entries: Some(self.entries), error, build: None, schema, lacks_memory, missing_buckets }
    }

    pub fn build(&self) -> Option<&Build> {
        self.progress.build.as_ref()
    }
}
