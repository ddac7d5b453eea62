//! Decides which instances of a tier belong in which replicaset. The goals, in order of priority:
//!
//! 1. Rows have exactly as many copies as the tier's replication factor.
//! 2. Spares (members of replicasets without rows) form as many complete replicasets as possible.
//! 3. Copies share as few failure domains as possible.
//!
//! A member is only replaced through a spare. The spare joins first; then the replicaset releases its least useful
//! member, which may in turn replace a member of a second replicaset.

use crate::{View, fill_limit};
use catalog::{Instance, InstanceState, Replicaset, Tier};
use model::{RaftId, ReplicasetName};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The time for which an unresponsive instance that is being transferred blocks other transfers.
const TRANSIT_MS: u64 = 60_000;
/// Limits on the search for instance transfers: how many members of the worst-placed replicasets are tried, and how
/// many spares with distinct replicasets or failure domains.
const MEMBERS_MAX: usize = 64;
const SPARES_MAX: usize = 8;

/// A planned transfer of an instance to a replicaset, or to the spares.
#[derive(Clone, Copy, Debug)]
pub struct Transfer<'a> {
    pub instance: &'a Instance,
    pub to: Option<&'a ReplicasetName>,
}

/// A replicaset with its planned members.
pub struct PlannedReplicaset<'a> {
    pub replicaset: &'a Replicaset,
    pub members: Vec<&'a Instance>,
    /// Members that have been away for `replace_after_s`.
    pub replaceable: Vec<&'a Instance>,
    pub has_rows: bool,
    is_live: bool,
}

impl PlannedReplicaset<'_> {
    pub fn is_in_sync(&self, member: &Instance) -> bool {
        member.is_online() && self.replicaset.in_sync.contains(&member.name)
    }

    fn is_healthy(&self) -> bool {
        self.is_live && self.members.iter().all(|member| self.is_in_sync(member))
    }

    fn is_led_by(&self, member: &Instance) -> bool {
        self.replicaset.master.as_ref() == Some(&member.name)
    }
}

// Candidates are ranked by the following structs. Fields compare in order, and the smallest value wins.

/// A chain of instance transfers between replicasets, which starts with a surplus member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TransferPath<'a> {
    /// The resulting change of the failure domain overlap; negative is an improvement.
    overlap_change: i64,
    transfers: usize,
    /// The destination of the first transfer; None if the instance becomes a spare.
    to: Option<&'a ReplicasetName>,
}

/// The sort key for choosing which spare joins a replicaset that already has rows; the smallest wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RecruitRank {
    home_has_zero_weight: bool,
    overlap: i64,
    home_size: usize,
    is_master: bool,
    raft_id: RaftId,
}

/// Ranks the members that an oversized replicaset could release.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ReleaseRank {
    overlap_change: i64,
    transfers: usize,
    is_master: bool,
    raft_id: Reverse<RaftId>,
}

/// The sort key for choosing which spare joins an incomplete replicaset that has no rows yet; the smallest wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct GatherRank {
    overlap: i64,
    is_master: bool,
    raft_id: RaftId,
}

/// Orders the spares that are tried for spreading copies over failure domains.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SpareRank {
    home_size: usize,
    home_overlap: Reverse<i64>,
    is_master: bool,
}

/// The sort key for choosing the replicaset in which a spare replaces a member; the smallest wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SpreadRank<'a> {
    overlap_change: i64,
    transfers: usize,
    has_rows: bool,
    to: &'a ReplicasetName,
}

pub struct TierArrangement<'a> {
    view: &'a View<'a>,
    tier: &'a Tier,
    pub factor: usize,
    pub groups: Vec<PlannedReplicaset<'a>>,
}

impl<'a> TierArrangement<'a> {
    pub fn of(view: &'a View<'a>, tier: &'a Tier) -> Self {
        let (state, topology) = (view.state, &view.state.topology);
        let group = |replicaset: &'a Replicaset| {
            let name = &replicaset.name;
            let (replaceable, members) = topology.planned_members(name).partition(|member| view.is_replaceable(member));
            PlannedReplicaset {
                replicaset,
                members,
                replaceable,
                has_rows: state.placement.holds_rows(name),
                is_live: view.live_master(name).is_some(),
            }
        };
        let takes_part =
            |of: &&Replicaset| state.has_tiers() && tier.bucket_count > 0 && !topology.is_draining(&of.name);
        let groups = topology.replicasets_of(&tier.name).filter(takes_part).map(group).collect();
        Self { view, tier, factor: tier.replication_factor as usize, groups }
    }

    /// Whether no transfer is needed or in progress.
    pub fn is_stable(&self) -> bool {
        self.next_repair_transfer().is_none() && !self.is_changing() && self.next_optimizing_transfer().is_none()
    }

    fn is_changing(&self) -> bool {
        let is_near = |instance: &Instance| self.view.absent_ms(instance) < TRANSIT_MS;
        let is_coming = |group: &PlannedReplicaset<'_>, member: &Instance| {
            let counts = group.members.len() > self.factor && !group.is_in_sync(member);
            counts && is_near(member) && !self.view.is_disk_full(member)
        };
        self.view.state.topology.instances_of(&self.tier.name).any(|one| one.transfer.is_some() && is_near(one))
            || self.groups.iter().any(|group| group.members.iter().any(|member| is_coming(group, member)))
    }

    /// Returns the failure domain overlap between an instance and the other members of a replicaset.
    fn overlap_with_group(&self, instance: &Instance, group: &PlannedReplicaset<'_>) -> i64 {
        group
            .members
            .iter()
            .filter(|other| other.name != instance.name)
            .map(|other| self.overlap_between(instance, other))
            .sum()
    }

    fn overlap_between(&self, a: &Instance, b: &Instance) -> i64 {
        self.tier.policy.domain_overlap(&a.failure_domain, &b.failure_domain)
    }

    /// The instances without rows that can leave their replicasets now.
    pub fn spares(&self) -> impl Iterator<Item = (&PlannedReplicaset<'a>, &'a Instance)> {
        let idle = self.groups.iter().filter(|group| !group.has_rows && group.is_live);
        idle.flat_map(|group| group.members.iter().map(move |member| (group, *member))).filter(|(group, member)| {
            let has_successor = group.members.iter().any(|other| other.name != member.name && group.is_in_sync(other));
            let can_leave = !group.is_led_by(member) || group.members.len() == 1 || has_successor;
            member.is_staying_in_replicaset() && member.is_online() && !self.view.is_disk_full(member) && can_leave
        })
    }

    /// A transfer that brings a replicaset nearer to the tier's number of copies.
    pub fn next_repair_transfer(&self) -> Option<Transfer<'a>> {
        let live = || self.groups.iter().filter(|group| group.is_live);
        let mut lacking: Vec<&PlannedReplicaset<'a>> =
            live().filter(|group| group.has_rows && group.members.len() < self.factor).collect();
        lacking.sort_by_key(|group| group.members.len());
        let surplus = live().find_map(|group| self.surplus(group, lacking.is_empty()));
        surplus.or_else(|| lacking.iter().find_map(|group| self.choose_spare(group)))
    }

    /// Chooses the best spare for a replicaset with rows.
    pub fn choose_spare(&self, group: &PlannedReplicaset<'a>) -> Option<Transfer<'a>> {
        let rank = |(home, spare): &(&PlannedReplicaset<'a>, &Instance)| RecruitRank {
            home_has_zero_weight: home.replicaset.weight == 0,
            overlap: self.overlap_with_group(spare, group),
            home_size: home.members.len(),
            is_master: home.is_led_by(spare),
            raft_id: spare.raft_id,
        };
        let (_, instance) = self.spares().filter(|(_, spare)| self.has_capacity(spare, group)).min_by_key(rank)?;
        Some(Transfer { instance, to: Some(&group.replicaset.name) })
    }

    fn has_capacity(&self, instance: &Instance, group: &PlannedReplicaset<'_>) -> bool {
        let used = self.view.survey.masters.get(&group.replicaset.name).map_or(0, |report| report.used_bytes);
        let is_no_smaller = || instance.memory_bytes >= self.view.state.topology.memory_of(&group.replicaset.name);
        instance.memory_bytes.is_none_or(|bytes| fill_limit(bytes) > used) || is_no_smaller()
    }

    /// Chooses a surplus member to remove from a replicaset. `may_go_on` means that no replicaset lacks members, so the
    /// removed one may be used to improve others.
    fn surplus(&self, group: &PlannedReplicaset<'a>, may_go_on: bool) -> Option<Transfer<'a>> {
        let has_enough = group.members.iter().filter(|member| group.is_in_sync(member)).count() >= self.factor;
        let is_over = group.members.len() > self.factor && has_enough;
        let lapsed = group.replaceable.iter().filter(|_| has_enough || !group.has_rows);
        let offline = group.members.iter().filter(|member| is_over && member.state == InstanceState::Offline);
        if let Some(instance) = lapsed.chain(offline).find(|member| member.is_staying_in_replicaset()) {
            return Some(Transfer { instance, to: None });
        }
        if !is_over || !group.is_healthy() {
            return None;
        }
        let (stops, ends) =
            if may_go_on { (self.complete_groups(), self.nearly_complete().collect()) } else { (vec![], vec![]) };
        let ranked = |member: &&'a Instance| {
            let path = self.best_path(member, &stops, &ends);
            let rank = ReleaseRank {
                overlap_change: path.overlap_change - self.overlap_with_group(member, group),
                transfers: path.transfers,
                is_master: group.is_led_by(member),
                raft_id: Reverse(member.raft_id),
            };
            (rank, Transfer { instance: member, to: path.to })
        };
        group.members.iter().map(ranked).min_by_key(|(rank, _)| *rank).map(|(_, transfer)| transfer)
    }

    /// Returns the healthy replicasets with a non-zero weight.
    fn usable(&self) -> impl Iterator<Item = &PlannedReplicaset<'a>> {
        self.groups.iter().filter(|group| group.is_healthy() && group.replicaset.weight > 0)
    }

    fn nearly_complete(&self) -> impl Iterator<Item = &PlannedReplicaset<'a>> {
        self.usable().filter(|group| !group.has_rows && group.members.len() + 1 == self.factor)
    }

    /// Returns the replicasets that have all their members, those whose members share the most failure domains first.
    fn complete_groups(&self) -> Vec<&PlannedReplicaset<'a>> {
        let mut groups: Vec<_> = self.usable().filter(|group| group.members.len() == self.factor).collect();
        groups.sort_by_cached_key(|group| {
            Reverse(group.members.iter().map(|member| self.overlap_with_group(member, group)).sum::<i64>())
        });
        groups.truncate(MEMBERS_MAX / self.factor);
        groups
    }

    /// Returns each member of these replicasets that `instance` could replace, with the resulting change in failure
    /// domain overlap.
    fn replacement_options<'s>(
        &'s self,
        instance: &'s Instance,
        groups: &'s [&'s PlannedReplicaset<'a>],
    ) -> impl Iterator<Item = (&'s PlannedReplicaset<'a>, &'a Instance, i64)> {
        let open = groups
            .iter()
            .filter(move |group| group.replicaset.name != instance.replicaset && self.has_capacity(instance, group));
        open.flat_map(move |group| {
            let added = self.overlap_with_group(instance, group);
            group.members.iter().map(move |old| {
                (*group, *old, added - self.overlap_between(instance, old) - self.overlap_with_group(old, group))
            })
        })
    }

    /// Returns the best chain of transfers for an instance that leaves its replicaset. It either joins one of `ends`,
    /// or replaces a member of one of `stops`, which then joins one of `ends`. Without `ends`, the last instance
    /// becomes a spare.
    fn best_path(
        &self,
        instance: &Instance,
        stops: &[&PlannedReplicaset<'a>],
        ends: &[&PlannedReplicaset<'a>],
    ) -> TransferPath<'a> {
        let end = |last: &Instance| {
            let direct =
                |overlap_change: i64, to: Option<&'a ReplicasetName>| TransferPath { overlap_change, transfers: 1, to };
            let paths = ends.iter().map(|end| direct(self.overlap_with_group(last, end), Some(&end.replicaset.name)));
            paths.min().unwrap_or(direct(0, None))
        };
        let through = self.replacement_options(instance, stops).map(|(stop, old, change)| TransferPath {
            overlap_change: change + end(old).overlap_change,
            transfers: 2,
            to: Some(&stop.replicaset.name),
        });
        through.fold(end(instance), Ord::min)
    }

    /// A transfer that completes another replicaset, or spreads copies over more failure domains.
    pub fn next_optimizing_transfer(&self) -> Option<Transfer<'a>> {
        if self.is_changing() { None } else { self.gather_spares().or_else(|| self.spread_copies()) }
    }

    fn gather_spares(&self) -> Option<Transfer<'a>> {
        let partial: Vec<&PlannedReplicaset<'a>> =
            self.usable().filter(|group| !group.has_rows && group.members.len() < self.factor).collect();
        if partial.iter().map(|group| group.members.len()).sum::<usize>() < self.factor {
            return None;
        }
        let fullest = partial.iter().min_by_key(|group| Reverse(group.members.len()))?;
        let to = &fullest.replicaset.name;
        let is_other = |home: &ReplicasetName| home != to && partial.iter().any(|group| group.replicaset.name == *home);
        let spares = self.spares().filter(|(_, spare)| is_other(&spare.replicaset));
        let (_, instance) = spares.min_by_key(|(home, spare)| GatherRank {
            overlap: self.overlap_with_group(spare, fullest),
            is_master: home.is_led_by(spare),
            raft_id: spare.raft_id,
        })?;
        Some(Transfer { instance, to: Some(to) })
    }

    fn spread_copies(&self) -> Option<Transfer<'a>> {
        let complete = self.complete_groups();
        complete.iter().find_map(|group| self.overrepresented_domain(group))?;
        let mut spares: Vec<_> =
            self.spares().filter(|(home, _)| home.is_healthy() && home.replicaset.weight > 0).collect();
        spares.sort_by_key(|(home, spare)| SpareRank {
            home_size: home.members.len(),
            home_overlap: Reverse(self.overlap_with_group(spare, home)),
            is_master: home.is_led_by(spare),
        });
        let mut seen = BTreeSet::new();
        spares.retain(|(_, spare)| seen.insert((&spare.replicaset, &spare.failure_domain)));
        let best_of = |(home, spare): (&PlannedReplicaset<'a>, &'a Instance)| {
            let members = home.members.iter().copied().filter(|other| other.name != spare.name).collect();
            let rest = PlannedReplicaset { members, replaceable: vec![], ..*home };
            let ends: Vec<&PlannedReplicaset<'a>> =
                (home.members.len() == self.factor).then_some(&rest).into_iter().collect();
            let relief = ends.first().map_or(0, |rest| self.overlap_with_group(spare, rest));
            let stops: Vec<_> =
                complete.iter().copied().filter(|group| group.replicaset.name != spare.replicaset).collect();
            let rank = |(stop, old, change): (&PlannedReplicaset<'a>, &Instance, i64)| {
                let path = self.best_path(old, &stops, &ends);
                SpreadRank {
                    overlap_change: change + path.overlap_change - relief,
                    transfers: path.transfers,
                    has_rows: stop.has_rows,
                    to: &stop.replicaset.name,
                }
            };
            let best = self.replacement_options(spare, &stops).map(rank).min()?;
            (best.overlap_change < 0).then_some(Transfer { instance: spare, to: Some(best.to) })
        };
        spares.into_iter().take(SPARES_MAX).find_map(best_of)
    }

    /// Finds a failure domain, such as `rack = 7`, that holds more of a replicaset's members than an even spread over
    /// the tier would put there.
    pub fn overrepresented_domain(&self, group: &PlannedReplicaset<'a>) -> Option<(&'a String, &'a String)> {
        let apart = &self.tier.policy.apart;
        let mut domains = group.members.iter().flat_map(|member| &member.failure_domain);
        domains.find(|(name, value)| {
            let there = group.members.iter().filter(|member| member.failure_domain.get(*name) == Some(value)).count();
            let is_uneven = || {
                let mut values =
                    self.groups.iter().flat_map(|other| &other.members).map(|one| one.failure_domain.get(*name));
                values.any(|other| {
                    group.members.iter().filter(|member| member.failure_domain.get(*name) == other).count() + 1 < there
                })
            };
            there > 1 && (apart.is_empty() || apart.contains(name)) && is_uneven()
        })
    }
}
