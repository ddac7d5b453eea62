//! Replica placement: the choice of a replicaset for a joining instance, transfers between replicasets, replacement of
//! dead instances, and expulsion of several instances at once.

use crate::apply::{Change, Changes, conflict};
use crate::state::State;
use crate::topology::{Instance, InstanceState, InstanceTransfer, JoiningInstance, Replicaset, ReplicasetState, Tier};
use model::{Code, Error, InstanceName, ReplicasetName, Result};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Orders the replicasets that a joining instance could fill: the smallest wins. Fields compare in order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct VacancyRank {
    /// Whether filling the vacancy is not urgent: the replicaset has no rows, or all its members are offline.
    can_wait: bool,
    /// The number of members that store the replicaset's rows; 0 if it has no rows.
    copies: usize,
    /// Prefers the replicaset that is closest to complete.
    members: Reverse<usize>,
    /// The cost of the failure domains that the instance would share with the members.
    domain_overlap: i64,
    name: ReplicasetName,
}

impl State {
    /// Chooses an incomplete replicaset for an instance without data, preferring replicasets that have rows.
    pub(crate) fn choose_replicaset(&self, joining: &JoiningInstance, tier: &Tier) -> Option<ReplicasetName> {
        let rank = |replicaset: &Replicaset| {
            let name = &replicaset.name;
            let members: Vec<&Instance> =
                self.topology.planned_members(name).filter(|member| member.name != joining.name).collect();
            let overlap: i64 = members
                .iter()
                .map(|other| tier.policy.domain_overlap(&other.failure_domain, &joining.failure_domain))
                .sum();
            let ranked = |can_wait, copies, members, domain_overlap| VacancyRank {
                can_wait,
                copies,
                members: Reverse(members),
                domain_overlap,
                name: name.clone(),
            };
            if self.topology.has_no_members(name) {
                return Some(ranked(false, 0, 0, 0));
            }
            if members.len() >= tier.replication_factor as usize || self.topology.is_draining(name) {
                return None;
            }
            if !self.has_tiers() {
                // Older builds apply this Raft entry too, so choose the same replicaset as they do.
                return (overlap == 0).then(|| ranked(false, 0, members.len(), 0));
            }
            let has_rows = self.placement.holds_rows(name);
            let copies = if has_rows { members.len() } else { 0 };
            // Skip an offline replicaset without rows: the joining instance would wait forever for its master.
            let is_offline = self.topology.members(name).all(|member| member.state == InstanceState::Offline);
            (has_rows || !is_offline).then(|| ranked(is_offline || !has_rows, copies, members.len(), overlap))
        };
        self.topology.replicasets_of(&tier.name).filter_map(rank).min().map(|best| best.name)
    }

    /// Checks that instance `name` can be replaced, and returns it. None if it is already expelled.
    pub(crate) fn instance_to_replace(&self, name: &InstanceName, tier: &Tier) -> Result<Option<Instance>> {
        let old = self.topology.instance(name)?;
        let refuse = |why: &str, hint: String| {
            Err(Error::new(Code::Config, format!("instance \"{name}\" cannot be replaced: {why}")).with_hint(hint))
        };
        if old.state == InstanceState::Expelled {
            return Ok(None);
        }
        if old.tier != tier.name {
            return refuse("it belongs to another tier", format!("write `tier: {}`", old.tier));
        }
        if old.is_online() {
            return refuse(
                "it is online",
                format!("stop it first, or start without `replaces` and run `picodata expel {name}`"),
            );
        }
        if self.topology.replicaset(&old.replicaset)?.in_sync.iter().eq([name])
            && self.placement.owns_buckets(&old.replicaset)
        {
            return refuse(
                "it has the only copy of some rows",
                format!("start it again, or give them up with `picodata recover {name}`"),
            );
        }
        Ok(Some(old.clone()))
    }

    /// Releases an instance from its replicaset: its rows are no longer relied on, and it rejoins without them.
    pub(crate) fn transfer_instance(
        &mut self,
        name: &InstanceName,
        to: Option<&ReplicasetName>,
        version: u64,
    ) -> Changes {
        let instance = self.topology.instance(name)?;
        let (home, factor) =
            (self.topology.replicaset(&instance.replicaset)?, self.topology.tier(&instance.tier)?.replication_factor);
        if let Some(to) = to
            && (self.topology.replicaset(to)?.tier != home.tier || *to == home.name)
        {
            return Err(Error::new(Code::Argument, format!("instance \"{name}\" cannot be transferred to \"{to}\"")));
        }
        let (has_rows, is_master) = (self.placement.holds_rows(&home.name), home.master.as_ref() == Some(name));
        let is_needed = match has_rows {
            true => is_master || home.in_sync.iter().filter(|other| *other != name).count() < factor as usize,
            false => {
                is_master
                    && self
                        .topology
                        .members(&home.name)
                        .any(|other| other.is_staying_in_replicaset() && other.name != *name)
            }
        };
        if is_needed || home.master.is_none() || !instance.is_staying_in_replicaset() {
            return Err(conflict(format!("replicaset \"{}\" still needs instance \"{name}\"", home.name)));
        }
        let home = home.name.clone();
        let topology = self.topology.make_mut();
        topology
            .edit_instance(name, version, |instance| instance.transfer = Some(InstanceTransfer { to: to.cloned() }));
        topology.edit_replicaset(&home, version, |home| {
            home.in_sync.retain(|member| member != name || is_master);
            home.successor.take_if(|successor| successor == name);
            if !has_rows {
                home.state = ReplicasetState::Forming;
            }
        });
        topology.update_readiness(&home);
        Ok(vec![Change::Instance(name.clone()), Change::Replicaset(home)])
    }

    /// Removes a former member from a replicaset's record, and deletes the record if no member is left.
    pub(crate) fn remove_member(
        &mut self,
        replicaset: &ReplicasetName,
        name: &InstanceName,
        version: u64,
    ) -> Vec<Change> {
        let topology = self.topology.make_mut();
        if topology.has_no_members(replicaset) {
            topology.replicasets.remove(replicaset);
            return self.remove_moves_of(replicaset);
        }
        topology.edit_replicaset(replicaset, version, |record| {
            record.in_sync.remove(name);
            record.successor.take_if(|successor| successor == name);
            record.master.take_if(|master| master == name);
        });
        vec![]
    }

    /// Marks all of the instances for expulsion, or none of them.
    pub(crate) fn expel_all(&mut self, names: &BTreeSet<InstanceName>, version: u64) -> Changes {
        let (mut after, mut changes) = (self.clone(), Vec::new());
        for name in names {
            changes.extend(after.expel(name, version)?);
        }
        after.require_voter(|_| true)?;
        names.iter().try_for_each(|name| after.check_no_rows_lost(after.topology.instance(name)?))?;
        *self = after;
        Ok(changes)
    }

    fn check_no_rows_lost(&self, leaver: &Instance) -> Result<()> {
        let topology = &self.topology;
        let home = topology.replicasets.get(&leaver.replicaset).filter(|home| self.placement.owns_buckets(&home.name));
        let Some(home) = home.filter(|_| leaver.state != InstanceState::Expelled) else { return Ok(()) };
        let last_copy = |why: String, hint: String| {
            let message = format!("instance \"{}\" has the last copy of the rows of {}, {why}", leaver.name, home.name);
            Err(Error::new(Code::Argument, message).with_hint(hint))
        };
        let can_give = |member: &Instance| {
            home.in_sync.contains(&member.name) && (member.is_online() || member.is_staying_in_replicaset())
        };
        if !topology.members(&home.name).any(can_give) {
            return last_copy(
                "and is offline".into(),
                format!("start it, or give the rows up with `picodata recover {}`", leaver.name),
            );
        }
        let takes = |other: &Replicaset| other.weight > 0 && !topology.is_draining(&other.name);
        if topology.is_draining(&home.name) && !topology.replicasets_of(&home.tier).any(takes) {
            return last_copy(
                format!("and all others in tier \"{}\" have weight 0", home.tier),
                "give one of them a weight".into(),
            );
        }
        Ok(())
    }

    /// Cancels the expulsion of these instances.
    pub(crate) fn cancel_expulsions(&mut self, names: &BTreeSet<InstanceName>, version: u64) -> Changes {
        for name in names {
            let instance = self.topology.instance(name)?;
            if instance.state == InstanceState::Expelled {
                let error = Error::new(Code::Argument, format!("instance \"{name}\" has left already"));
                return Err(error.with_hint("to join again, start it with an empty data_dir"));
            }
            let labels = self.programs.labels.get(name);
            self.topology.active_tier(&instance.tier)?.check_instance_matches(
                name,
                &instance.failure_domain,
                labels,
            )?;
        }
        names
            .iter()
            .for_each(|name| self.topology.make_mut().edit_instance(name, version, |one| one.expelling = false));
        Ok(names.iter().cloned().map(Change::Instance).collect())
    }
}
