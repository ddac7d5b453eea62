//! Which instance of a tier belongs in which replicaset. In this order:
//!
//! 1. rows have as many copies as the tier asks for, and no more;
//! 2. spares, which are the members of replicasets without rows, form as many complete replicasets as they can;
//! 3. copies share as few failure domains as they can.
//!
//! A member is only ever exchanged through a spare: that joins first, and the replicaset then gives up the member that it
//! can do best without, which may go on to relieve a second replicaset in the same way.

use crate::{View, fill_limit};
use catalog::{Instance, InstanceState, Replicaset, Tier};
use model::ReplicasetName;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// How long a silent instance on its way to a replicaset keeps others from being arranged.
const TRANSIT_MS: u64 = 60_000;
/// Bounds of the search: members of the worst replicasets, and spares in different places.
const MEMBERS_MAX: usize = 64;
const SPARES_MAX: usize = 8;

/// An instance that should go to a replicaset, or become a spare.
#[derive(Clone, Copy, Debug)]
pub struct Transfer<'a> {
    pub instance: &'a Instance,
    pub to: Option<&'a ReplicasetName>,
}

/// A replicaset with the instances that it can count on.
pub struct Group<'a> {
    pub replicaset: &'a Replicaset,
    pub crew: Vec<&'a Instance>,
    /// Members that have been away for `replace_after_s`.
    pub lapsed: Vec<&'a Instance>,
    pub has_rows: bool,
    is_live: bool,
}

impl Group<'_> {
    pub fn is_in_sync(&self, member: &Instance) -> bool {
        member.is_online() && self.replicaset.in_sync.contains(&member.name)
    }

    fn is_healthy(&self) -> bool {
        self.is_live && self.crew.iter().all(|member| self.is_in_sync(member))
    }

    fn is_led_by(&self, member: &Instance) -> bool {
        self.replicaset.master.as_ref() == Some(&member.name)
    }
}

/// By how much the clashes change, in how many transfers, and the first of them.
type Way<'a> = (i64, usize, Option<&'a ReplicasetName>);

pub struct Arrangement<'a> {
    view: &'a View<'a>,
    tier: &'a Tier,
    pub factor: usize,
    pub groups: Vec<Group<'a>>,
}

impl<'a> Arrangement<'a> {
    pub fn of(view: &'a View<'a>, tier: &'a Tier) -> Self {
        let (state, topology) = (view.state, &view.state.topology);
        let group = |replicaset: &'a Replicaset| {
            let name = &replicaset.name;
            let (lapsed, crew) = topology.crew(name).partition(|member| view.has_lapsed(member));
            Group {
                replicaset,
                crew,
                lapsed,
                has_rows: state.placement.holds_rows(name),
                is_live: view.live_master(name).is_some(),
            }
        };
        let takes_part =
            |of: &&Replicaset| state.has_tiers() && tier.bucket_count > 0 && !topology.is_draining(&of.name);
        let groups = topology.replicasets_of(&tier.name).filter(takes_part).map(group).collect();
        Self { view, tier, factor: tier.replication_factor as usize, groups }
    }

    /// Whether no spare is wanted elsewhere, or may be soon.
    pub fn is_at_rest(&self) -> bool {
        self.repair().is_none() && !self.is_changing() && self.improvement().is_none()
    }

    fn is_changing(&self) -> bool {
        let is_near = |instance: &Instance| self.view.absent_ms(instance) < TRANSIT_MS;
        let is_coming = |group: &Group<'_>, member: &Instance| {
            let counts = group.crew.len() > self.factor && !group.is_in_sync(member);
            counts && is_near(member) && !self.view.is_full(member)
        };
        self.view.state.topology.instances_of(&self.tier.name).any(|one| one.transfer.is_some() && is_near(one))
            || self.groups.iter().any(|group| group.crew.iter().any(|member| is_coming(group, member)))
    }

    /// What an instance shares with the others of a group.
    fn clash(&self, instance: &Instance, group: &Group<'_>) -> i64 {
        group.crew.iter().filter(|other| other.name != instance.name).map(|other| self.between(instance, other)).sum()
    }

    fn between(&self, a: &Instance, b: &Instance) -> i64 {
        self.tier.policy.clash(&a.failure_domain, &b.failure_domain)
    }

    /// The instances without rows that can leave their replicasets now.
    pub fn spares(&self) -> impl Iterator<Item = (&Group<'a>, &'a Instance)> {
        let idle = self.groups.iter().filter(|group| !group.has_rows && group.is_live);
        idle.flat_map(|group| group.crew.iter().map(move |member| (group, *member))).filter(|(group, member)| {
            let has_heir = group.crew.iter().any(|other| other.name != member.name && group.is_in_sync(other));
            let can_leave = !group.is_led_by(member) || group.crew.len() == 1 || has_heir;
            member.stays() && member.is_online() && !self.view.is_full(member) && can_leave
        })
    }

    /// A transfer that brings a replicaset nearer to the tier's number of copies.
    pub fn repair(&self) -> Option<Transfer<'a>> {
        let live = || self.groups.iter().filter(|group| group.is_live);
        let mut lacking: Vec<&Group<'a>> =
            live().filter(|group| group.has_rows && group.crew.len() < self.factor).collect();
        lacking.sort_by_key(|group| group.crew.len());
        let surplus = live().find_map(|group| self.surplus(group, lacking.is_empty()));
        surplus.or_else(|| lacking.iter().find_map(|group| self.recruit(group)))
    }

    /// The best spare for a replicaset with rows.
    pub fn recruit(&self, group: &Group<'a>) -> Option<Transfer<'a>> {
        let rank = |(home, spare): &(&Group<'a>, &Instance)| {
            (
                home.replicaset.weight == 0,
                self.clash(spare, group),
                home.crew.len(),
                home.is_led_by(spare),
                spare.raft_id,
            )
        };
        let (_, instance) = self.spares().filter(|(_, spare)| self.has_room(spare, group)).min_by_key(rank)?;
        Some(Transfer { instance, to: Some(&group.replicaset.name) })
    }

    fn has_room(&self, instance: &Instance, group: &Group<'_>) -> bool {
        let used = self.view.survey.masters.get(&group.replicaset.name).map_or(0, |census| census.used_bytes);
        let is_no_smaller = || instance.memory_bytes >= self.view.state.topology.memory_of(&group.replicaset.name);
        instance.memory_bytes.is_none_or(|bytes| fill_limit(bytes) > used) || is_no_smaller()
    }

    /// A member that a replicaset does not need. `may_go_on`: no other is in want of it.
    fn surplus(&self, group: &Group<'a>, may_go_on: bool) -> Option<Transfer<'a>> {
        let has_enough = group.crew.iter().filter(|member| group.is_in_sync(member)).count() >= self.factor;
        let is_over = group.crew.len() > self.factor && has_enough;
        let lapsed = group.lapsed.iter().filter(|_| has_enough || !group.has_rows);
        let offline = group.crew.iter().filter(|member| is_over && member.state == InstanceState::Offline);
        if let Some(instance) = lapsed.chain(offline).find(|member| member.stays()) {
            return Some(Transfer { instance, to: None });
        }
        if !is_over || !group.is_healthy() {
            return None;
        }
        let (stops, ends) =
            if may_go_on { (self.complete_groups(), self.nearly_complete().collect()) } else { (vec![], vec![]) };
        let way = |member: &&'a Instance| {
            let (change, length, to) = self.best_way(member, &stops, &ends);
            (
                (change - self.clash(member, group), length, group.is_led_by(member), Reverse(member.raft_id)),
                Transfer { instance: member, to },
            )
        };
        group.crew.iter().map(way).min_by_key(|(rank, _)| *rank).map(|(_, transfer)| transfer)
    }

    /// Groups that are well and in use. One with weight 0 is left as it is.
    fn usable(&self) -> impl Iterator<Item = &Group<'a>> {
        self.groups.iter().filter(|group| group.is_healthy() && group.replicaset.weight > 0)
    }

    fn nearly_complete(&self) -> impl Iterator<Item = &Group<'a>> {
        self.usable().filter(|group| !group.has_rows && group.crew.len() + 1 == self.factor)
    }

    /// The worst first.
    fn complete_groups(&self) -> Vec<&Group<'a>> {
        let mut groups: Vec<_> = self.usable().filter(|group| group.crew.len() == self.factor).collect();
        groups.sort_by_cached_key(|group| {
            Reverse(group.crew.iter().map(|member| self.clash(member, group)).sum::<i64>())
        });
        groups.truncate(MEMBERS_MAX / self.factor);
        groups
    }

    /// Each member of these groups whose place an instance could take, with the change of their clashes.
    fn places<'s>(
        &'s self,
        instance: &'s Instance,
        groups: &'s [&'s Group<'a>],
    ) -> impl Iterator<Item = (&'s Group<'a>, &'a Instance, i64)> {
        let open = groups
            .iter()
            .filter(move |group| group.replicaset.name != instance.replicaset && self.has_room(instance, group));
        open.flat_map(move |group| {
            let added = self.clash(instance, group);
            group
                .crew
                .iter()
                .map(move |old| (*group, *old, added - self.between(instance, old) - self.clash(old, group)))
        })
    }

    /// The best way of a free instance: to complete one of `ends` if there are any, or first through one of `stops`.
    fn best_way(&self, instance: &Instance, stops: &[&Group<'a>], ends: &[&Group<'a>]) -> Way<'a> {
        let end = |last: &Instance| {
            ends.iter().map(|end| (self.clash(last, end), 1, Some(&end.replicaset.name))).min().unwrap_or((0, 1, None))
        };
        let through = self
            .places(instance, stops)
            .map(|(stop, old, change)| (change + end(old).0, 2, Some(&stop.replicaset.name)));
        through.fold(end(instance), Ord::min)
    }

    /// A transfer for more replicasets, or for copies that are further apart.
    pub fn improvement(&self) -> Option<Transfer<'a>> {
        if self.is_changing() { None } else { self.gathering().or_else(|| self.spreading()) }
    }

    fn gathering(&self) -> Option<Transfer<'a>> {
        let partial: Vec<&Group<'a>> =
            self.usable().filter(|group| !group.has_rows && group.crew.len() < self.factor).collect();
        if partial.iter().map(|group| group.crew.len()).sum::<usize>() < self.factor {
            return None;
        }
        let fullest = partial.iter().min_by_key(|group| Reverse(group.crew.len()))?;
        let to = &fullest.replicaset.name;
        let is_other = |home: &ReplicasetName| home != to && partial.iter().any(|group| group.replicaset.name == *home);
        let spares = self.spares().filter(|(_, spare)| is_other(&spare.replicaset));
        let (_, instance) =
            spares.min_by_key(|(home, spare)| (self.clash(spare, fullest), home.is_led_by(spare), spare.raft_id))?;
        Some(Transfer { instance, to: Some(to) })
    }

    fn spreading(&self) -> Option<Transfer<'a>> {
        let complete = self.complete_groups();
        complete.iter().find_map(|group| self.crowding(group))?;
        let mut spares: Vec<_> =
            self.spares().filter(|(home, _)| home.is_healthy() && home.replicaset.weight > 0).collect();
        spares.sort_by_key(|(home, spare)| (home.crew.len(), Reverse(self.clash(spare, home)), home.is_led_by(spare)));
        let mut seen = BTreeSet::new();
        spares.retain(|(_, spare)| seen.insert((&spare.replicaset, &spare.failure_domain)));
        let best_of = |(home, spare): (&Group<'a>, &'a Instance)| {
            let crew = home.crew.iter().copied().filter(|other| other.name != spare.name).collect();
            let rest = Group { crew, lapsed: vec![], ..*home };
            let ends: Vec<&Group<'a>> = (home.crew.len() == self.factor).then_some(&rest).into_iter().collect();
            let relief = ends.first().map_or(0, |rest| self.clash(spare, rest));
            let stops: Vec<_> =
                complete.iter().copied().filter(|group| group.replicaset.name != spare.replicaset).collect();
            let way = |(stop, old, change): (&Group<'a>, &Instance, i64)| {
                let (further, length, _) = self.best_way(old, &stops, &ends);
                (change + further - relief, length, stop.has_rows, &stop.replicaset.name)
            };
            let (change, .., to) = self.places(spare, &stops).map(way).min()?;
            (change < 0).then_some(Transfer { instance: spare, to: Some(to) })
        };
        spares.into_iter().take(SPARES_MAX).find_map(best_of)
    }

    /// A failure domain, with its value, that holds more of a group's copies than it would if they were spread over all of the
    /// tier's values.
    pub fn crowding(&self, group: &Group<'a>) -> Option<(&'a String, &'a String)> {
        let apart = &self.tier.policy.apart;
        let mut domains = group.crew.iter().flat_map(|member| &member.failure_domain);
        domains.find(|(name, value)| {
            let there = group.crew.iter().filter(|member| member.failure_domain.get(*name) == Some(value)).count();
            let is_uneven = || {
                let mut values =
                    self.groups.iter().flat_map(|other| &other.crew).map(|one| one.failure_domain.get(*name));
                values.any(|other| {
                    group.crew.iter().filter(|member| member.failure_domain.get(*name) == other).count() + 1 < there
                })
            };
            there > 1 && (apart.is_empty() || apart.contains(name)) && is_uneven()
        })
    }
}
