//! CREATE, ALTER and DROP TIER, and the requirements that a tier places on its instances.

use crate::apply::{Change, Changes};
use crate::settings::Setting;
use crate::state::State;
use crate::topology::membership::check_tier;
use crate::topology::{Instance, InstanceState, REPLICATION_FACTOR_MAX, Replicaset, Tier, TierSpec};
use model::access::OPERATOR;
use model::error::{closest_name, unknown_name_error};
use model::{Code, Error, InstanceName, PlacementChange, Result, RoleId, TierName, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

const OPTIONS: [&str; 7] =
    ["replication_factor", "bucket_count", "can_vote", "min_in_sync", "inside", "apart", "masters"];
const BUCKETS_DEFAULT: u32 = 3_000;
const BUCKETS_MAX: u32 = 1_000_000;
const APART_MAX: usize = 4;
const TEXT_BYTES_MAX: usize = 1_024;

/// Failure domains, or labels.
type Pairs = BTreeMap<String, String>;

/// Selects the instances that have all of these name-value pairs, each as a failure domain or a label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceSelector(pub Pairs);

impl InstanceSelector {
    /// Parses `region=eu, disk=ssd`.
    fn parse(text: &str) -> Option<Self> {
        let pair = |item: &str| {
            let (name, value) = item.split_once('=').map(|(name, value)| (name.trim(), value.trim()))?;
            (!name.is_empty() && !value.is_empty() && !value.contains('=')).then(|| (name.to_owned(), value.to_owned()))
        };
        let pairs: Pairs = items(text).map(pair).collect::<Option<_>>()?;
        (pairs.len() == items(text).count()).then_some(Self(pairs))
    }

    fn matches(&self, domains: &Pairs, labels: Option<&Pairs>) -> bool {
        self.0.iter().all(|(name, value)| domains.get(name).or_else(|| labels?.get(name)) == Some(value))
    }
}

impl fmt::Display for InstanceSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_pairs(&self.0).collect::<Vec<_>>().join(", "))
    }
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn format_pairs(pairs: &Pairs) -> impl Iterator<Item = String> {
    pairs.iter().map(|(name, value)| format!("{name}={value}"))
}

/// The placement options of a tier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierPolicy {
    /// None: use the cluster setting.
    pub min_in_sync: Option<u32>,
    pub inside: InstanceSelector,
    /// The failure domains in which replicas should differ, most important first. Empty: all domains, equally.
    pub apart: Vec<String>,
    pub masters: InstanceSelector,
}

impl TierPolicy {
    /// Returns the penalty for the failure domains that two replicas share; 0 if they share no relevant one. Earlier
    /// domains in `apart` weigh so much more that their priority holds even in a sum over a few replicasets.
    pub fn domain_overlap(&self, a: &Pairs, b: &Pairs) -> i64 {
        let is_shared = |name: &String| i64::from(a.get(name).is_some_and(|value| b.get(name) == Some(value)));
        match self.apart.is_empty() {
            true => a.keys().map(is_shared).sum(),
            false => self.apart.iter().fold(0, |clash, name| (clash << 12) + is_shared(name)),
        }
    }
}

/// Sets one option; NULL stands for its default.
fn set_option(spec: &mut TierSpec, policy: &mut TierPolicy, name: &str, value: &Value) -> Result<()> {
    let wrong = |takes: &str| Error::new(Code::Argument, format!("option {name} of a tier takes {takes}, not {value}"));
    let number = |min: u32, max: u32| match value {
        Value::Null => Ok(None),
        Value::Integer(number) if (i64::from(min)..=i64::from(max)).contains(number) => Ok(Some(*number as u32)),
        _ => Err(wrong(&format!("a whole number from {min} to {max}"))),
    };
    let text = match value {
        Value::Null => Some(""),
        Value::Text(text) if text.len() <= TEXT_BYTES_MAX => Some(text.as_str()),
        _ => None,
    };
    let selector = || {
        text.and_then(InstanceSelector::parse)
            .ok_or_else(|| wrong("one value for each name, as in 'region=eu, disk=ssd'"))
    };
    match (name, value) {
        ("replication_factor", _) => spec.replication_factor = number(1, REPLICATION_FACTOR_MAX)?.unwrap_or(1),
        ("bucket_count", _) => spec.bucket_count = number(0, BUCKETS_MAX)?.unwrap_or(BUCKETS_DEFAULT),
        ("can_vote", Value::Null | Value::Boolean(_)) => spec.can_vote = *value != Value::Boolean(false),
        ("can_vote", _) => return Err(wrong("true or false")),
        ("min_in_sync", _) => policy.min_in_sync = number(1, REPLICATION_FACTOR_MAX)?,
        ("inside", _) => policy.inside = selector()?,
        ("masters", _) => policy.masters = selector()?,
        ("apart", _) => {
            let names = text.filter(|text| !text.contains('=') && items(text).count() <= APART_MAX);
            let names =
                names.ok_or_else(|| wrong(&format!("up to {APART_MAX} failure domains, as in 'zone, host'")))?;
            policy.apart = items(names).map(str::to_owned).collect();
        }
        _ => return Err(unknown_name_error(Code::Argument, "option of a tier named", name, OPTIONS.into_iter())),
    }
    Ok(())
}

fn set_options(spec: &mut TierSpec, policy: &mut TierPolicy, options: &[(String, Value)]) -> Result<()> {
    for (at, (name, value)) in options.iter().enumerate() {
        if options[..at].iter().any(|(earlier, _)| earlier == name) {
            return Err(Error::new(Code::Argument, format!("option {name} is given twice")));
        }
        set_option(spec, policy, name, value)?;
    }
    let factor = spec.replication_factor;
    match policy.min_in_sync.filter(|min| *min > factor) {
        Some(min) => {
            Err(Error::new(Code::Argument, format!("min_in_sync = {min} is above replication_factor = {factor}")))
        }
        None => check_tier(spec),
    }
}

impl State {
    pub(crate) fn change_placement(&mut self, by: RoleId, change: &PlacementChange, version: u64) -> Changes {
        let by = self.caller_identity(by)?;
        let is_operator = by.is_admin() || by.has_role(OPERATOR);
        match change {
            _ if is_operator => {}
            PlacementChange::Relocate { tables, .. } | PlacementChange::CancelMove { tables } => {
                tables
                    .iter()
                    .try_for_each(|table| self.require_ownership(&by, &model::PrivilegeTarget::Table(table.clone())))?;
            }
            _ => return Err(Error::new(Code::AccessDenied, format!("{change} needs the role pico_operator"))),
        }
        let exists = |name| self.topology.tiers.get(name).is_some_and(|tier: &Tier| !tier.is_dropped);
        match change {
            PlacementChange::CreateTier { name, if_not_exists: true, .. } if exists(name) => Ok(vec![]),
            PlacementChange::DropTier { name, if_exists: true } if !exists(name) => Ok(vec![]),
            PlacementChange::CreateTier { name, options, .. } => self.create_tier(name, options, version),
            PlacementChange::AlterTier { name, options } => self.alter_tier(name, options, version),
            PlacementChange::DropTier { name, .. } => self.drop_tier(name, version),
            PlacementChange::Relocate { tables, change: wanted } => {
                self.relocate(tables, wanted, change.to_string(), version)
            }
            PlacementChange::CancelMove { tables } => self.cancel_relocation(tables, version),
        }
    }

    fn create_tier(&mut self, name: &TierName, options: &[(String, Value)], version: u64) -> Changes {
        let mut spec =
            TierSpec { name: name.clone(), replication_factor: 1, bucket_count: BUCKETS_DEFAULT, can_vote: true };
        let mut policy = TierPolicy::default();
        set_options(&mut spec, &mut policy, options)?;
        let changes = self.add_tier(&spec, version)?;
        self.topology.make_mut().tiers.entry(name.clone()).and_modify(|tier| tier.policy = policy);
        Ok(changes)
    }

    fn alter_tier(&mut self, name: &TierName, options: &[(String, Value)], version: u64) -> Changes {
        let mut tier = self.topology.active_tier(name)?.clone();
        let Tier { replication_factor, bucket_count, can_vote, .. } = tier;
        let mut spec = TierSpec { name: name.clone(), replication_factor, bucket_count, can_vote };
        set_options(&mut spec, &mut tier.policy, options)?;
        if spec.bucket_count != bucket_count {
            let error = Error::new(Code::Unsupported, format!("the bucket_count of tier \"{name}\" cannot be changed"));
            return Err(error.with_hint("create another tier, and move the tables there with SET TIER"));
        }
        (tier.replication_factor, tier.can_vote, tier.version) = (spec.replication_factor, spec.can_vote, version);
        for instance in self.topology.instances_of(name).filter(|instance| !instance.expelling) {
            tier.check_instance_matches(
                &instance.name,
                &instance.failure_domain,
                self.programs.labels.get(&instance.name),
            )?;
        }
        if !tier.can_vote {
            self.require_voter(|instance| instance.tier != *name)?;
        }
        let topology = self.topology.make_mut();
        topology.tiers.insert(name.clone(), tier);
        let replicasets: Vec<_> = topology.replicasets_of(name).map(|replicaset| replicaset.name.clone()).collect();
        replicasets.iter().for_each(|replicaset| topology.update_readiness(replicaset));
        Ok(vec![Change::Tier(name.clone())])
    }

    /// Checks that at least one matching instance may vote and is not being expelled. Errors: `Argument`.
    pub(crate) fn require_voter(&self, among: impl Fn(&Instance) -> bool) -> Result<()> {
        let may_vote = |instance: &Instance| self.topology.tiers.get(&instance.tier).is_some_and(|tier| tier.can_vote);
        if self.topology.instances.values().any(|instance| !instance.expelling && may_vote(instance) && among(instance))
        {
            return Ok(());
        }
        Err(Error::new(Code::Argument, "no instance would be left that may vote")
            .with_hint("start one in a tier with can_vote = true"))
    }

    /// Marks the tier as dropped and expels its instances. The record is deleted when the last of them has left.
    fn drop_tier(&mut self, name: &TierName, version: u64) -> Changes {
        let tables = self.tables_in(name).join(", ");
        if !tables.is_empty() {
            let message = format!("tier \"{name}\" has rows of {tables}, so it cannot be dropped");
            let error = Error::new(Code::InUse, message);
            return Err(error.with_hint("move them with SET TIER or DROP RULE, and WAIT APPLIED GLOBALLY"));
        }
        if self.topology.active_tier(name)?.is_initial() {
            return Err(Error::new(
                Code::InUse,
                format!("tier \"{name}\" is the cluster's initial tier, and stores the tasks without a key"),
            ));
        }
        self.require_voter(|instance| instance.tier != *name)?;
        let topology = self.topology.make_mut();
        topology.tiers.entry(name.clone()).and_modify(|tier| (tier.is_dropped, tier.version) = (true, version));
        for instance in topology.instances.values_mut().filter(|instance| instance.tier == *name && !instance.expelling)
        {
            (instance.expelling, instance.version) = (true, version);
        }
        self.remove_dropped_tiers();
        Ok(vec![Change::Tier(name.clone())])
    }

    pub(crate) fn remove_dropped_tiers(&mut self) {
        let topology = self.topology.make_mut();
        let instances = || topology.instances.values().filter(|instance| instance.state != InstanceState::Expelled);
        topology.tiers.retain(|name, tier| !tier.is_dropped || instances().any(|instance| instance.tier == *name));
        topology.replicasets.retain(|_, replicaset| topology.tiers.contains_key(&replicaset.tier));
        let placement = self.placement.make_mut();
        placement.maps.retain(|tier, _| topology.tiers.contains_key(tier));
        placement.balancing.retain(|tier, _| topology.tiers.contains_key(tier));
    }

    /// The user tables that have rows in a tier, including copies made by a relocation.
    pub fn tables_in(&self, tier: &TierName) -> Vec<&str> {
        let uses = |table: &&model::Table| {
            table.tiers().contains(&tier)
                || table.location.shadow.iter().flat_map(|shadow| shadow.tiers()).any(|of| of.tier == *tier)
        };
        self.all_public_tables().filter(uses).map(|table| table.name.as_str()).collect()
    }

    /// The number of members that must be in sync for a replicaset to accept writes.
    pub fn min_in_sync(&self, replicaset: &Replicaset) -> usize {
        let setting = self.settings.integer_as_usize(Setting::MinInSync);
        match self.topology.tiers.get(&replicaset.tier).filter(|_| self.has_tiers()) {
            Some(tier) => {
                tier.policy.min_in_sync.map_or(setting, |min| min as usize).min(tier.replication_factor as usize)
            }
            None => setting,
        }
    }

    pub fn matches_selector(&self, selector: &InstanceSelector, instance: &Instance) -> bool {
        selector.matches(&instance.failure_domain, self.programs.labels.get(&instance.name))
    }

    /// Explains why a selector matches no instance; None if it matches one.
    pub fn explain_no_match(&self, selector: &InstanceSelector) -> Option<String> {
        let instances = || self.topology.instances.values().filter(|instance| !instance.expelling);
        if instances().any(|instance| self.matches_selector(selector, instance)) {
            return None;
        }
        let all = instances().flat_map(|i| [&i.failure_domain].into_iter().chain(self.programs.labels.get(&i.name)));
        let known: Vec<String> = all.flat_map(format_pairs).collect();
        let Some(unknown) = format_pairs(&selector.0).find(|pair| !known.contains(pair)) else {
            return Some(format!("no instance has {selector} together"));
        };
        let near = closest_name(&unknown, known.iter().map(String::as_str));
        Some(format!(
            "no instance has {unknown}{}",
            near.map_or_else(String::new, |near| format!(" (the nearest is {near})"))
        ))
    }

    /// Like `ready_tier`, with a hint if the tier is missing. A table without IN TIER asks for the tier `default`,
    /// which a cluster need not have.
    pub(crate) fn tier_of_new_table(&self, name: &TierName) -> Result<&Tier> {
        self.ready_tier(name).map_err(|error| match self.topology.tiers.values().find(|tier| tier.is_initial()) {
            Some(initial) if error.hint.is_none() && !self.topology.tiers.contains_key(name) => {
                error.with_hint(format!("name a tier, as in DISTRIBUTED BY (...) IN TIER {}", initial.name))
            }
            _ => error,
        })
    }

    /// Returns the tier if it is ready to store rows.
    ///
    /// Errors: `Config`, with the reason.
    pub fn ready_tier(&self, name: &TierName) -> Result<&Tier> {
        let tier = self.topology.active_tier(name)?;
        if tier.bucket_count == 0 {
            return Err(Error::new(Code::Config, format!("tier \"{name}\" has no buckets: its instances only vote")));
        }
        let is_complete =
            self.topology.replicasets_of(name).any(|replicaset| self.topology.is_fully_replicated(replicaset));
        if tier.is_initial() || is_complete && self.placement.map(name).is_some() {
            return Ok(tier);
        }
        let (online, factor) =
            (self.topology.instances_of(name).filter(|i| i.is_online()).count(), tier.replication_factor);
        let cause = self.explain_no_match(&tier.policy.inside);
        let cause = cause.unwrap_or_else(|| format!("one takes {factor} in sync, and the tier has {online} online"));
        Err(Error::new(Code::Config, format!("tier \"{name}\" has no complete replicaset: {cause}"))
            .with_hint(format!("start instances with `tier: {name}`")))
    }
}

impl Tier {
    /// Errors: `Config` if the instance does not match the tier's `inside` selector.
    pub(crate) fn check_instance_matches(
        &self,
        name: &InstanceName,
        domains: &Pairs,
        labels: Option<&Pairs>,
    ) -> Result<()> {
        if self.policy.inside.matches(domains, labels) {
            return Ok(());
        }
        let has: Vec<String> = [domains].into_iter().chain(labels).flat_map(format_pairs).collect();
        let has = if has.is_empty() { "no failure domain or label".into() } else { has.join(", ") };
        let message = format!(
            "tier \"{}\" accepts only instances inside {}, but instance \"{name}\" has {has}",
            self.name, self.policy.inside
        );
        Err(Error::new(Code::Config, message)
            .with_hint("correct the instance's failure_domain or labels, or the tier's `inside`"))
    }
}
