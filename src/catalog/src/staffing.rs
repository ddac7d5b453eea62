//! Instances that change their replicaset, take another's place, or leave together.

use crate::apply::{Change, Changes, conflict};
use crate::state::State;
use crate::topology::{Instance, InstanceState, Newcomer, Replicaset, ReplicasetState, Tier, Transfer};
use model::{Code, Error, InstanceName, ReplicasetName, Result};
use std::cmp::Reverse;
use std::collections::BTreeSet;

impl State {
    /// The replicaset that an instance without rows fills: one that lacks members, with rows before one without.
    pub(crate) fn vacancy(&self, newcomer: &Newcomer, tier: &Tier) -> Option<ReplicasetName> {
        let rank = |replicaset: &Replicaset| {
            let name = &replicaset.name;
            let crew: Vec<&Instance> = self.topology.crew(name).filter(|member| member.name != newcomer.name).collect();
            let clash: i64 =
                crew.iter().map(|other| tier.policy.clash(&other.failure_domain, &newcomer.failure_domain)).sum();
            if self.topology.is_vacant(name) {
                return Some((false, 0, Reverse(0), 0, name.clone()));
            }
            if crew.len() >= tier.replication_factor as usize || self.topology.is_draining(name) {
                return None;
            }
            if !self.has_tiers() {
                // As older builds choose, which apply this entry too.
                return (clash == 0).then(|| (false, 0, Reverse(crew.len()), 0, name.clone()));
            }
            let has_rows = self.placement.holds_rows(name);
            // The rows that have fewest copies; else the replicaset that is nearest to being complete.
            let copies = if has_rows { crew.len() } else { 0 };
            // A newcomer would wait for ever for the master of spares that are gone.
            let is_gone = self.topology.members(name).all(|member| member.state == InstanceState::Offline);
            (has_rows || !is_gone).then(|| (is_gone || !has_rows, copies, Reverse(crew.len()), clash, name.clone()))
        };
        self.topology.replicasets_of(&tier.name).filter_map(rank).min().map(|(.., name)| name)
    }

    /// The instance whose place a newcomer takes; None when that has left already.
    pub(crate) fn predecessor(&self, name: &InstanceName, tier: &Tier) -> Result<Option<Instance>> {
        let old = self.topology.instance(name)?;
        let refuse = |why: &str, hint: String| {
            Err(Error::new(Code::Config, format!("instance \"{name}\" can not be replaced: {why}")).with_hint(hint))
        };
        if old.state == InstanceState::Expelled {
            return Ok(None);
        }
        if old.tier != tier.name {
            return refuse("it is of another tier", format!("write `tier: {}`", old.tier));
        }
        if old.is_online() {
            return refuse(
                "it answers",
                format!("stop it first, or start without `replaces` and run `picodata expel {name}`"),
            );
        }
        if self.topology.replicaset(&old.replicaset)?.in_sync.iter().eq([name])
            && self.placement.owns_any(&old.replicaset)
        {
            return refuse(
                "it has rows that nobody else has",
                format!("start it again, or give them up with `picodata recover {name}`"),
            );
        }
        Ok(Some(old.clone()))
    }

    /// Sets an instance free: nothing counts on its rows any more, and it rejoins without them.
    pub(crate) fn transfer(&mut self, name: &InstanceName, to: Option<&ReplicasetName>, version: u64) -> Changes {
        let instance = self.topology.instance(name)?;
        let (home, factor) =
            (self.topology.replicaset(&instance.replicaset)?, self.topology.tier(&instance.tier)?.replication_factor);
        if let Some(to) = to
            && (self.topology.replicaset(to)?.tier != home.tier || *to == home.name)
        {
            return Err(Error::new(Code::Argument, format!("instance \"{name}\" can not go to \"{to}\"")));
        }
        let (has_rows, is_master) = (self.placement.holds_rows(&home.name), home.master.as_ref() == Some(name));
        let is_needed = match has_rows {
            true => is_master || home.in_sync.iter().filter(|other| *other != name).count() < factor as usize,
            false => is_master && self.topology.members(&home.name).any(|other| other.stays() && other.name != *name),
        };
        if is_needed || home.master.is_none() || !instance.stays() {
            return Err(conflict(format!("replicaset \"{}\" can not spare instance \"{name}\"", home.name)));
        }
        let home = home.name.clone();
        let topology = self.topology.make_mut();
        topology.edit_instance(name, version, |instance| instance.transfer = Some(Transfer { to: to.cloned() }));
        topology.edit_replicaset(&home, version, |home| {
            home.in_sync.retain(|member| member != name || is_master);
            home.heir.take_if(|heir| heir == name);
            if !has_rows {
                home.state = ReplicasetState::Forming;
            }
        });
        topology.settle(&home);
        Ok(vec![Change::Instance(name.clone()), Change::Replicaset(home)])
    }

    /// Takes an instance that is no member any more out of a replicaset's record, which goes with the last one.
    pub(crate) fn vacate(&mut self, replicaset: &ReplicasetName, name: &InstanceName, version: u64) -> Vec<Change> {
        let topology = self.topology.make_mut();
        if topology.is_vacant(replicaset) {
            topology.replicasets.remove(replicaset);
            return self.forget_moves_of(replicaset);
        }
        topology.edit_replicaset(replicaset, version, |record| {
            record.in_sync.remove(name);
            record.heir.take_if(|heir| heir == name);
            record.master.take_if(|master| master == name);
        });
        vec![]
    }

    /// Has instances leave, all or none.
    pub(crate) fn expel_all(&mut self, names: &BTreeSet<InstanceName>, version: u64) -> Changes {
        let (mut after, mut changes) = (self.clone(), Vec::new());
        for name in names {
            changes.extend(after.expel(name, version)?);
        }
        after.require_voter(|_| true)?;
        names.iter().try_for_each(|name| after.check_rows_stay(after.topology.instance(name)?))?;
        *self = after;
        Ok(changes)
    }

    fn check_rows_stay(&self, leaver: &Instance) -> Result<()> {
        let topology = &self.topology;
        let home = topology.replicasets.get(&leaver.replicaset).filter(|home| self.placement.owns_any(&home.name));
        let Some(home) = home.filter(|_| leaver.state != InstanceState::Expelled) else { return Ok(()) };
        let last_copy = |why: String, hint: String| {
            let message = format!("instance \"{}\" has the last copy of the rows of {}, {why}", leaver.name, home.name);
            Err(Error::new(Code::Argument, message).with_hint(hint))
        };
        let can_give =
            |member: &Instance| home.in_sync.contains(&member.name) && (member.is_online() || member.stays());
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

    /// Instances that were asked to leave stay.
    pub(crate) fn retain_all(&mut self, names: &BTreeSet<InstanceName>, version: u64) -> Changes {
        for name in names {
            let instance = self.topology.instance(name)?;
            if instance.state == InstanceState::Expelled {
                let error = Error::new(Code::Argument, format!("instance \"{name}\" has left already"));
                return Err(error.with_hint("to join again, start it with an empty data_dir"));
            }
            let labels = self.programs.labels.get(name);
            self.topology.open_tier(&instance.tier)?.check_inside(name, &instance.failure_domain, labels)?;
        }
        names
            .iter()
            .for_each(|name| self.topology.make_mut().edit_instance(name, version, |one| one.expelling = false));
        Ok(names.iter().cloned().map(Change::Instance).collect())
    }
}
