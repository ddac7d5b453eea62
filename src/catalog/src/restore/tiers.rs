//! Maps the tiers of a backup to those of the cluster that it is restored into.

use crate::state::State;
use crate::topology::{Tier, TierSpec};
use model::error::unknown_name_error;
use model::{Code, Distribution, Error, Result, Table, TableLocation, TierBuckets, TierName, Tiering};
use std::collections::BTreeMap;

pub(super) struct TierMapping<'a> {
    backup: &'a State,
    cluster: &'a State,
    given: &'a BTreeMap<TierName, TierName>,
}

fn initial_tier(state: &State) -> Option<&Tier> {
    state.topology.tiers.values().find(|tier| tier.is_initial())
}

impl<'a> TierMapping<'a> {
    /// Maps a backup's tiers to this cluster's. Errors: `Config` when `given` names a tier that the backup or the
    /// cluster does not have.
    pub fn new(backup: &'a State, cluster: &'a State, given: &'a BTreeMap<TierName, TierName>) -> Result<Self> {
        for (from, to) in given {
            if !backup.topology.tiers.contains_key(from) {
                let names = backup.topology.tiers.keys().map(TierName::as_str);
                return Err(unknown_name_error(Code::Config, "tier of the backup named", from.as_str(), names));
            }
            cluster.topology.active_tier(to)?;
        }
        Ok(Self::for_options(backup, cluster, given))
    }

    /// Like `new`, for options that were checked when their restore began.
    pub fn for_options(backup: &'a State, cluster: &'a State, given: &'a BTreeMap<TierName, TierName>) -> Self {
        Self { backup, cluster, given }
    }

    /// A tier keeps its name unless another is given. If the cluster lacks the backup's initial tier, its own takes
    /// that place.
    pub fn name_of(&self, tier: &TierName) -> TierName {
        let is_initial = initial_tier(self.backup).is_some_and(|initial| initial.name == *tier);
        let is_missing = !self.cluster.topology.tiers.contains_key(tier);
        let initial = initial_tier(self.cluster).filter(|_| is_initial && is_missing).map(|initial| &initial.name);
        self.given.get(tier).or(initial).unwrap_or(tier).clone()
    }

    fn buckets_of(&self, tier: &TierName) -> Result<TierBuckets> {
        let name = self.name_of(tier);
        let Some(missing) = self.backup.topology.tiers.get(tier).filter(|_| self.cluster.topology.tier(&name).is_err())
        else {
            return self.cluster.ready_tier(&name).map(Tier::buckets);
        };
        let other = initial_tier(self.cluster).map_or("OTHER", |initial| initial.name.as_str());
        let hint = format!(
            "run CREATE TIER {tier} WITH ({}) and start its instances, or pass --tier {tier}={other}",
            options_of(missing)
        );
        Err(Error::new(Code::Config, format!("the backup has rows in tier \"{tier}\", which this cluster lacks"))
            .with_hint(hint))
    }

    /// Returns a table's definition with the tiers of the cluster. A relocation that was under way is not continued.
    ///
    /// Errors: `Config` when a tier is missing or cannot store rows yet.
    pub fn place(&self, table: &Table) -> Result<Table> {
        let mut table = table.clone();
        let TableLocation { present: saved, original_id, database, .. } = std::mem::take(&mut table.location);
        table.location.database = database;
        let is_internal = table.is_internal();
        let Distribution::Sharded { tier, .. } = &mut table.distribution else { return Ok(table) };
        let rest = match initial_tier(self.cluster).filter(|_| is_internal) {
            // Tasks without a key are stored in the initial tier, so their table must default to it.
            Some(initial) => initial.buckets(),
            None => self.buckets_of(tier)?,
        };
        tier.clone_from(&rest.tier);
        let mut tiering = Tiering { rest: rest.clone(), ..saved.map_or_else(|| Tiering::new(rest), |saved| *saved) };
        for rule in &mut tiering.rules {
            rule.buckets = self.buckets_of(&rule.buckets.tier)?;
        }
        let is_default = tiering.rest.offset == 0 && tiering.rules.is_empty();
        let present = (!is_default).then(|| tiering.into());
        table.location = TableLocation { present, original_id, database, ..TableLocation::default() };
        Ok(table)
    }

    /// Creates the tiers that the backup has no rows in, such as those of witnesses.
    pub fn add_missing_tiers(&self, state: &mut State, version: u64) {
        let tiers = self.backup.topology.tiers.values();
        for tier in tiers.filter(|tier| !tier.is_dropped && self.name_of(&tier.name) == tier.name) {
            let Tier { name, replication_factor, bucket_count, can_vote, policy, .. } = tier.clone();
            let spec = TierSpec { name: name.clone(), replication_factor, bucket_count, can_vote };
            // `add_tier` fails for a tier that exists, which so keeps its own options.
            if state.add_tier(&spec, version).is_ok() {
                state.topology.make_mut().tiers.entry(name).and_modify(|added| added.policy = policy);
            }
        }
    }
}

/// Writes the options of a tier as CREATE TIER takes them.
fn options_of(tier: &Tier) -> String {
    let Tier { replication_factor, bucket_count, policy, .. } = tier;
    let mut options = vec![format!("replication_factor = {replication_factor}, bucket_count = {bucket_count}")];
    options.extend((!tier.can_vote).then(|| "can_vote = false".to_owned()));
    options.extend(policy.min_in_sync.map(|min| format!("min_in_sync = {min}")));
    let texts = [
        ("inside", policy.inside.to_string()),
        ("apart", policy.apart.join(", ")),
        ("masters", policy.masters.to_string()),
    ];
    let given = texts.into_iter().filter(|(_, text)| !text.is_empty());
    options.extend(given.map(|(name, text)| format!("{name} = '{}'", text.replace('\'', "''"))));
    options.join(", ")
}
