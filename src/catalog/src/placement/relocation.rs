//! Relocation of rows to another tier: SET TIER, ADD RULE and DROP RULE. The phases are:
//!
//! ```text
//! Copying     each source sends the affected rows and later changes to them, and reports when it has caught up
//! Sealing     sources stop serving the tables, send the rest and report; one that waits too long returns to Copying
//! Switched    all sources have reported: the tables have their new tiers, and the sources delete the old rows
//! Cancelled   the destinations delete the rows that they received
//! ```
//!
//! A source's report is valid only for its tenure. Buckets of the tiers involved do not move during a relocation.

use crate::apply::{Change, Changes, conflict};
use crate::state::State;
use model::error::unknown_name_error;
use model::table::{ROW_ID, TASK_TABLE_NAME, check_name};
use model::{
    Code, Distribution, Error, ReplicasetName, Result, Table, TierName, TierRule, Tiering, TieringChange, ValueSet,
};
use serde::{Deserialize, Serialize};
use sharding::Tenure;
use std::collections::{BTreeMap, BTreeSet};

const RULES_MAX: usize = 100;
const VALUES_MAX: usize = 1_000;
/// The number of cancelled relocations that are remembered, for statements that wait for them.
const CANCELLED_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RelocationPhase {
    Copying,
    Sealing,
    Switched,
    Cancelled,
}

/// The relocation in progress. There is at most one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Relocation {
    /// The catalog version at which it began.
    pub id: u64,
    pub statement: String,
    pub tables: Vec<String>,
    pub from: BTreeSet<TierName>,
    pub to: BTreeSet<TierName>,
    pub phase: RelocationPhase,
    /// The number of times that the relocation has fallen back from `Sealing` to `Copying`.
    pub round: u32,
    /// The replicasets that have done their part of the phase.
    pub done: BTreeMap<ReplicasetName, Tenure>,
}

/// The progress of a relocation: its id, round and phase.
pub type RelocationStage = (u64, u32, RelocationPhase);

impl Relocation {
    pub fn stage(&self) -> RelocationStage {
        (self.id, self.round, self.phase)
    }

    /// Whether the relocation can still be cancelled: it is in the phase `Copying` or `Sealing`.
    pub fn is_before_switch(&self) -> bool {
        matches!(self.phase, RelocationPhase::Copying | RelocationPhase::Sealing)
    }

    pub fn involves(&self, tier: &TierName) -> bool {
        self.from.contains(tier) || self.to.contains(tier)
    }
}

/// The header of a batch of relocated rows: the replicaset and tenure of both sides, and a sequence number that grows
/// within the sender's tenure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelocationHeader {
    pub relocation: u64,
    pub from: (ReplicasetName, Tenure),
    pub to: (ReplicasetName, Tenure),
    pub number: u64,
}

/// Rejects late batches at a destination, so that they do not overwrite newer rows or arrive after the relocation.
#[derive(Debug, Default)]
pub struct StaleBatchFilter(BTreeMap<ReplicasetName, (Tenure, u64)>);

impl StaleBatchFilter {
    /// Checks that a batch of relocated rows is current, and records its number.
    ///
    /// Errors: `Conflict` if the relocation is past its switch, either master has changed, or this or a later batch has
    /// already arrived.
    pub fn admit(&mut self, state: &State, envelope: &RelocationHeader) -> Result<()> {
        let RelocationHeader { relocation, from, to, number } = envelope;
        let is_present =
            |(replicaset, tenure): &(_, Tenure)| state.topology.tenure(replicaset).as_ref() == Some(tenure);
        let is_wanted =
            state.placement.relocation.as_ref().is_some_and(|one| one.id == *relocation && one.is_before_switch());
        let is_overtaken = self.0.get(&from.0).is_some_and(|(tenure, last)| *tenure == from.1 && last >= number);
        if !is_wanted || !is_present(from) || !is_present(to) || is_overtaken {
            return Err(conflict("the batch of relocated rows is stale".into()));
        }
        self.0.insert(from.0.clone(), (from.1.clone(), *number));
        Ok(())
    }
}

impl State {
    /// A sharded table's tiering. Errors: `InvalidStatement` for a global one.
    pub fn tiering(&self, table: &Table) -> Result<Tiering> {
        match (&table.location.present, &table.distribution) {
            (Some(present), _) => Ok(Tiering::clone(present)),
            (None, Distribution::Sharded { tier, .. }) => Ok(Tiering::new(self.topology.tier(tier)?.buckets())),
            (None, Distribution::Global) => Err(Error::new(
                Code::InvalidStatement,
                format!("table \"{}\" is global: it is stored in all tiers", table.name),
            )),
        }
    }

    /// The replicasets that own buckets of these tiers.
    pub fn bucket_owners_in(&self, tiers: &BTreeSet<TierName>) -> BTreeSet<&ReplicasetName> {
        let maps = tiers.iter().filter_map(|tier| self.placement.map(tier));
        maps.flat_map(|map| map.ranges()).map(|range| &range.replicaset).collect()
    }

    /// The replicasets that have yet to do their part of the relocation's phase.
    pub fn pending_replicasets(&self, relocation: &Relocation) -> BTreeSet<&ReplicasetName> {
        let mut awaited = self.bucket_owners_in(if relocation.phase == RelocationPhase::Cancelled {
            &relocation.to
        } else {
            &relocation.from
        });
        awaited.retain(|name| match relocation.done.get(*name) {
            Some(tenure) => relocation.is_before_switch() && self.topology.tenure(name).as_ref() != Some(tenure),
            None => relocation.is_before_switch() || !self.topology.has_no_members(name),
        });
        awaited
    }

    /// Whether a relocation prevents the buckets of a replicaset from moving.
    pub fn is_relocating(&self, tier: &TierName, replicaset: &ReplicasetName) -> bool {
        let relocation = self.placement.relocation.as_ref().filter(|relocation| relocation.involves(tier));
        relocation.is_some_and(|relocation| {
            relocation.is_before_switch() || self.pending_replicasets(relocation).contains(replicaset)
        })
    }

    pub(crate) fn relocate(
        &mut self,
        names: &[String],
        change: &TieringChange,
        statement: String,
        version: u64,
    ) -> Changes {
        self.check_no_other_change()?;
        let (mut from, mut to, mut tierings) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        for name in names {
            let table = self.schema.changeable_table(name)?;
            let present = self.tiering(table)?;
            let mut next = present.clone();
            let (leaves, enters) = self.change_tiering(table, &mut next, change)?;
            if leaves != enters {
                from.insert(leaves);
                to.insert(enters);
            }
            tierings.insert(name.clone(), (present, next));
        }
        let tables = tierings.keys().cloned().collect();
        if from.is_empty() {
            for (name, (_, next)) in tierings {
                self.edit_location(&name, version, |table| table.location.present = Some(next.into()));
            }
            return Ok(vec![Change::Relocation]);
        }
        // Tasks are relocated together with their keys.
        if let Some(tasks) = self.schema.tables.get(TASK_TABLE_NAME) {
            tierings.insert(TASK_TABLE_NAME.into(), (self.tiering(tasks)?, self.tiering(tasks)?));
        }
        for (name, (present, next)) in tierings {
            self.edit_location(&name, version, |table| {
                (table.location.present, table.location.shadow) = (Some(present.into()), Some(next.into()));
            });
        }
        let done = BTreeMap::new();
        let relocation =
            Relocation { id: version, statement, tables, from, to, phase: RelocationPhase::Copying, round: 0, done };
        let mut changes = self.abort_moves(|record| relocation.involves(&record.tier), version);
        self.placement.make_mut().relocation = Some(relocation);
        changes.push(Change::Relocation);
        Ok(changes)
    }

    fn check_no_other_change(&self) -> Result<()> {
        if let Some(other) = &self.placement.relocation {
            let error = Error::new(Code::InUse, format!("{} is still under way", other.statement));
            return Err(error.with_hint(match other.is_before_switch() {
                true => "wait until `picodata status` does not list it, or end it with ALTER TABLE ... CANCEL MOVE",
                false => "its leftovers are being deleted; `picodata status` shows the progress",
            }));
        }
        // A running migration records its completed steps in the buckets that it changes, so rows must not change
        // buckets.
        if let Some((name, _)) = self.programs.roles.iter().find(|(_, role)| role.running_migrations().is_some()) {
            return Err(Error::new(Code::InUse, format!("the migrations of role \"{name}\" are running")));
        }
        match self.schema.pending.first() {
            Some(pending) => {
                Err(conflict(format!("a schema change of \"{}\" is under way", pending.change.object_name())))
            }
            None => Ok(()),
        }
    }

    /// Returns the tiers that rows leave and enter.
    fn change_tiering(
        &self,
        table: &Table,
        tiering: &mut Tiering,
        change: &TieringChange,
    ) -> Result<(TierName, TierName)> {
        let rest = tiering.rest.tier.clone();
        match change {
            TieringChange::SetTier(tier) => {
                tiering.rest = self.ready_tier(tier)?.buckets();
                Ok((rest, tier.clone()))
            }
            TieringChange::AddRule { name, column, values, tier } => {
                let position = table.require_column(column)?;
                tiering.part = rule_part(table, tiering, position)?;
                let values = values.cast_to(table.columns[position].ty);
                let values = values.map_err(|error| {
                    error.with_subject(format_args!("column \"{column}\" of table \"{}\"", table.name))
                })?;
                check_rule(table, tiering, name, &values)?;
                tiering.rules.push(TierRule { name: name.clone(), values, buckets: self.ready_tier(tier)?.buckets() });
                Ok((rest, tier.clone()))
            }
            TieringChange::DropRule { name, if_exists } => {
                match tiering.rules.iter().position(|rule| rule.name == *name) {
                    Some(at) => Ok((tiering.rules.remove(at).buckets.tier, rest)),
                    None if *if_exists => Ok((rest.clone(), rest)),
                    None => {
                        let names = tiering.rules.iter().map(|rule| rule.name.as_str());
                        Err(unknown_name_error(
                            Code::InvalidStatement,
                            &format!("rule of table \"{}\" named", table.name),
                            name,
                            names,
                        ))
                    }
                }
            }
        }
    }

    fn edit_location(&mut self, name: &str, version: u64, edit: impl FnOnce(&mut Table)) {
        let schema = self.schema.make_mut();
        schema.version = version;
        schema.edit(name, version, |table| {
            let (first, last) = table.location.alike;
            table.location.alike = (if last == table.version { first } else { table.version }, version);
            edit(table);
        });
    }

    fn edit_relocating(&mut self, version: u64, edit: impl Fn(&mut Table)) {
        let tables: Vec<_> = self.all_tables().filter(|table| table.is_relocating()).cloned().collect();
        for table in tables {
            self.within(table.location.database, |state| state.edit_location(&table.name, version, &edit));
        }
    }

    pub(crate) fn cancel_relocation(&mut self, tables: &[String], version: u64) -> Changes {
        let relocation = self.placement.relocation.as_ref();
        for name in tables {
            if !self.schema.table(name)?.is_relocating()
                || relocation.is_none_or(|one| one.phase == RelocationPhase::Switched)
            {
                let error =
                    Error::new(Code::InvalidStatement, format!("no rows of table \"{name}\" are being relocated"));
                return Err(error.with_hint("move relocated rows back with SET TIER, ADD RULE or DROP RULE"));
            }
        }
        self.abandon_relocation(version);
        Ok(vec![Change::Relocation])
    }

    /// Cancels the relocation unless its tables have already switched tiers, and ends it if no replicaset has work
    /// left.
    pub(crate) fn abandon_relocation(&mut self, version: u64) {
        let placement = self.placement.make_mut();
        if let Some(relocation) = placement.relocation.as_mut().filter(|relocation| relocation.is_before_switch()) {
            (relocation.phase, relocation.done) = (RelocationPhase::Cancelled, BTreeMap::new());
            placement.cancelled.insert(0, relocation.id);
            placement.cancelled.truncate(CANCELLED_MAX);
        }
        self.advance_relocation(version);
    }

    fn relocation_at(&mut self, stage: RelocationStage) -> Result<&mut Relocation> {
        let relocation = self.placement.make_mut().relocation.as_mut().filter(|relocation| relocation.stage() == stage);
        relocation.ok_or_else(|| conflict(format!("relocation {} is no longer in this phase", stage.0)))
    }

    pub(crate) fn record_relocation_stage_done(
        &mut self,
        stage: RelocationStage,
        replicaset: &ReplicasetName,
        tenure: &Tenure,
        version: u64,
    ) -> Changes {
        if self.topology.tenure(replicaset).as_ref() != Some(tenure) {
            return Err(conflict(format!("{tenure} is not the master of \"{replicaset}\" any more")));
        }
        self.relocation_at(stage)?.done.insert(replicaset.clone(), tenure.clone());
        self.advance_relocation(version);
        Ok(vec![Change::Relocation])
    }

    pub(crate) fn return_relocation_to_copying(&mut self, id: u64, round: u32) -> Changes {
        let relocation = self.relocation_at((id, round, RelocationPhase::Sealing))?;
        (relocation.phase, relocation.round, relocation.done) =
            (RelocationPhase::Copying, round.saturating_add(1), BTreeMap::new());
        Ok(vec![Change::Relocation])
    }

    /// Begins the next phase if all replicasets have finished the current one.
    fn advance_relocation(&mut self, version: u64) {
        let Some(relocation) = self.placement.relocation.clone().filter(|one| self.pending_replicasets(one).is_empty())
        else {
            return;
        };
        let next = match relocation.phase {
            RelocationPhase::Copying => Some(RelocationPhase::Sealing),
            RelocationPhase::Sealing => {
                self.edit_relocating(version, |table| switch(table, version));
                self.placement.make_mut().switched = version;
                Some(RelocationPhase::Switched)
            }
            RelocationPhase::Switched | RelocationPhase::Cancelled => {
                self.edit_relocating(version, |table| table.location.shadow = None);
                None
            }
        };
        self.placement.make_mut().relocation =
            next.map(|phase| Relocation { phase, done: BTreeMap::new(), ..relocation });
    }

    /// Returns warnings for the user about a change of these tables, which turned this state into `after`.
    pub fn relocation_warnings(&self, after: &State, tables: &[String], change: &TieringChange) -> Vec<String> {
        let mut warnings = Vec::new();
        for table in tables.iter().filter_map(|name| self.schema.tables.get(name)) {
            let Some(next) = after.schema.tables.get(&table.name).and_then(|after| after.location.shadow.as_ref())
            else {
                continue;
            };
            let is_parted = |other: &&Table| {
                let stays_with_it = || self.tiering(other).is_ok_and(|its| its.is_equivalent(next));
                !has_hidden_key(table)
                    && !has_hidden_key(other)
                    && !tables.contains(&other.name)
                    && other.has_same_tiering(table)
                    && other.has_same_key_hashing(table)
                    && !stays_with_it()
            };
            let parted: Vec<&str> =
                self.schema.public_tables().filter(is_parted).map(|other| other.name.as_str()).collect();
            if !parted.is_empty() {
                warnings.push(format!(
                    "{} is separated from {}: rows with equal keys share no replicaset and no transaction unless all move alike",
                    table.name,
                    parted.join(", ")
                ));
            }
            if let (TieringChange::AddRule { column, .. }, Some([_])) = (change, table.sharding_key()) {
                let name = &table.name;
                warnings.push(format!(
                    "{column} is the whole sharding key of {name}: each value is one bucket, on one replicaset"
                ));
            }
        }
        warnings
    }
}

fn has_hidden_key(table: &Table) -> bool {
    matches!(table.sharding_key(), Some([at]) if table.columns[*at].name == ROW_ID)
}

fn switch(table: &mut Table, version: u64) {
    let location = &mut table.location;
    std::mem::swap(&mut location.present, &mut location.shadow);
    location.switched = version;
    if let (Distribution::Sharded { tier, .. }, Some(present)) = (&mut table.distribution, &location.present) {
        tier.clone_from(&present.rest.tier);
    }
}

/// The position of a new rule's column within the sharding key.
fn rule_part(table: &Table, tiering: &Tiering, column: usize) -> Result<usize> {
    let (key, name) = (table.sharding_key().unwrap_or_default(), |at: &usize| table.columns[*at].name.as_str());
    let Some(part) = key.iter().position(|at| *at == column) else {
        let message = format!("column \"{}\" is not in the sharding key of table \"{}\"", name(&column), table.name);
        let hint = match has_hidden_key(table) {
            true => "the table has no key to place rows by: create it with DISTRIBUTED BY, or use SET TIER".into(),
            false => format!("a rule names one of: {}", key.iter().map(name).collect::<Vec<_>>().join(", ")),
        };
        return Err(Error::new(Code::InvalidStatement, message).with_hint(hint));
    };
    match tiering.rules.first().filter(|_| tiering.part != part) {
        Some(other) => Err(overlap(table, other).with_hint("all rules of a table name the same column")),
        None => Ok(part),
    }
}

fn overlap(table: &Table, other: &TierRule) -> Error {
    Error::new(Code::InvalidStatement, format!("the rule overlaps rule \"{}\" of table \"{}\"", other.name, table.name))
}

fn check_rule(table: &Table, tiering: &Tiering, name: &str, values: &ValueSet) -> Result<()> {
    check_name("rule", name)?;
    if tiering.rules.iter().any(|rule| rule.name == name) {
        return Err(Error::new(Code::AlreadyExists, format!("table \"{}\" has a rule \"{name}\" already", table.name)));
    }
    if tiering.rules.len() >= RULES_MAX || matches!(values, ValueSet::List(values) if values.len() > VALUES_MAX) {
        return Err(Error::new(
            Code::LimitExceeded,
            format!("a table has up to {RULES_MAX} rules of up to {VALUES_MAX} values"),
        ));
    }
    tiering.rules.iter().find(|rule| rule.values.overlaps(values)).map_or(Ok(()), |other| Err(overlap(table, other)))
}
