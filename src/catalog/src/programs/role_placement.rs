//! Chooses the instances on which a role's `start` and `compute` run, and keeps a singleton role on at most one.

use crate::state::State;
use crate::topology::Instance;
use model::msgpack::Reader;
use model::options::{Options, string_map};
use model::{Code, Error, InstanceName, Result, TierName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub type Labels = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementMode {
    #[default]
    All,
    Masters,
    /// The role runs on at most one instance at any time: see `LeaseWindow`.
    One,
    Count(usize),
}

impl PlacementMode {
    const EXPECTED: &str = "all, masters, one, or a number from 1";

    fn read(mut value: Reader<'_>) -> Option<PlacementMode> {
        match value.clone().str() {
            Ok("all") => Some(PlacementMode::All),
            Ok("masters") => Some(PlacementMode::Masters),
            Ok("one") => Some(PlacementMode::One),
            _ => value.uint().ok().filter(|count| *count > 0).map(|count| PlacementMode::Count(count as usize)),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolePlacement {
    pub copies: PlacementMode,
    pub(crate) tier: Option<TierName>,
    failure_domain: Labels,
    labels: Labels,
}

impl RolePlacement {
    pub(super) fn read(value: &[u8]) -> Result<RolePlacement> {
        if let Some(copies) = PlacementMode::read(Reader::new(value)) {
            return Ok(RolePlacement { copies, ..RolePlacement::default() });
        }
        if Reader::new(value).map_len().is_err() {
            return Err(Error::new(Code::Argument, format!("expected a map, or {}", PlacementMode::EXPECTED)));
        }
        let options = Options::read(Some(value), &[&["copies", "tier", "failure_domain", "labels"]])?;
        let map = |name| options.raw(name).map_or(Ok(Labels::new()), string_map);
        Ok(RolePlacement {
            copies: options.get("copies", || PlacementMode::EXPECTED.into(), PlacementMode::read)?.unwrap_or_default(),
            tier: options.short_string("tier")?.map(TierName::from),
            failure_domain: map("failure_domain")?,
            labels: map("labels")?,
        })
    }

    /// The instances that match the tier, failure domains and labels, online or not.
    pub(super) fn matching_instances<'s>(&self, state: &'s State) -> impl Iterator<Item = &'s Instance> {
        let has = |all: Option<&Labels>, wanted: &Labels| {
            wanted.iter().all(|(name, value)| all.and_then(|all| all.get(name)) == Some(value))
        };
        state.topology.instances.values().filter(move |instance| {
            instance.is_staying_in_replicaset()
                && self.tier.as_ref().is_none_or(|tier| *tier == instance.tier)
                && has(Some(&instance.failure_domain), &self.failure_domain)
                && has(state.programs.labels.get(&instance.name), &self.labels)
        })
    }

    /// Errors: `Config` when the cluster has too few matching instances.
    pub(super) fn check(&self, state: &State) -> Result<()> {
        let wanted = if let PlacementMode::Count(count) = self.copies { count } else { 1 };
        match self.matching_instances(state).count() {
            fitting if fitting >= wanted => Ok(()),
            fitting => {
                let message =
                    format!("only {fitting} instances match the role's \"place\" option, but the role needs {wanted}");
                Err(Error::new(Code::Config, message)
                    .with_hint("add instances, or label them with picodata.set_labels"))
            }
        }
    }

    /// Chooses the online instances for a role: spread over failure domains, and otherwise by rendezvous hashing, so
    /// that adding or removing an instance moves few copies.
    pub(super) fn choose<'s>(&self, state: &'s State, role: &str) -> Vec<&'s Instance> {
        let mut left: Vec<&Instance> = self.matching_instances(state).filter(|instance| instance.is_online()).collect();
        let master = |of: &Instance| state.topology.replicasets.get(&of.replicaset)?.master.as_ref();
        let count = match self.copies {
            PlacementMode::All => return left,
            PlacementMode::Masters => return left.into_iter().filter(|one| master(one) == Some(&one.name)).collect(),
            PlacementMode::One => 1,
            PlacementMode::Count(count) => count.min(left.len()),
        };
        left.sort_by_key(|instance| xxh3_64_with_seed(role.as_bytes(), instance.raft_id));
        let (mut chosen, mut used) = (Vec::new(), BTreeMap::<(&String, &String), usize>::new());
        for _ in 0..count {
            let shared =
                |at: &usize| left[*at].failure_domain.iter().filter_map(|domain| used.get(&domain)).sum::<usize>();
            let Some(best) = (0..left.len()).min_by_key(shared).map(|at| left.remove(at)) else { break };
            best.failure_domain.iter().for_each(|domain| *used.entry(domain).or_default() += 1);
            chosen.push(best);
        }
        chosen
    }
}

/// The exclusive right of one process to run a role with `place: one`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingletonLease {
    pub instance: InstanceName,
    pub incarnation: u64,
    /// The lease's number: the catalog version at which it was granted.
    pub number: u64,
}

/// The period in which the holder of a `SingletonLease` may run the role, in milliseconds of its own monotonic clock.
///
/// 1. The holder repeatedly reads the lease through Raft, and may run for `LEASE_MS` from the start of each read.
/// 2. The lease passes to another instance. Every read that starts later sees that, so the old period is not extended.
/// 3. The new holder waits slightly longer than `LEASE_MS` after its first read, so the two never run together.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseWindow {
    lease_number: u64,
    pub from_ms: u64,
    pub until_ms: u64,
}

impl LeaseWindow {
    /// The duration of a singleton lease. It is longer than a Raft election.
    pub const LEASE_MS: u64 = 2_000;
    /// The extra time that a new lease holder waits, to allow for clock drift and for the old holder to stop.
    const MARGIN_MS: u64 = 300;

    /// Records that a read from `began_ms` to `now_ms` found this process to be the holder.
    pub fn confirm(&mut self, lease: &SingletonLease, began_ms: u64, now_ms: u64) {
        if std::mem::replace(&mut self.lease_number, lease.number) != lease.number {
            self.from_ms = now_ms + Self::LEASE_MS + Self::MARGIN_MS;
        }
        self.until_ms = began_ms + Self::LEASE_MS;
    }

    pub fn is_valid_at(&self, now_ms: u64) -> bool {
        (self.from_ms..self.until_ms).contains(&now_ms)
    }
}
