//! Applies a log entry to the state: checks its guard, runs its operation, and lists the changes for the module.
//!
//! An operation checks everything before it changes anything, and never panics. An invalid entry is refused in the same
//! way on every instance.

use crate::op::{CasGuard, Entry, Op, StatePart};
use crate::placement::MoveId;
use crate::schema::{PendingChange, SchemaChangeId};
use crate::settings::Setting;
use crate::state::State;
use model::{Code, Error, Format, InstanceName, ReplicasetName, Result, SequenceId, TableId, TierName};
use std::sync::Arc;

/// The result of applying an entry.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The entry was applied and the catalog is at `version`. `changes` is empty if it had no effect.
    Applied { version: u64, changes: Vec<Change> },
    /// The entry lost a race with another change, which the error names.
    Conflict(Error),
    /// The entry is invalid, and retrying will not help.
    Refused(Error),
}

impl Outcome {
    /// The result for the proposer of the entry.
    pub fn into_result(self) -> Result<u64> {
        match self {
            Outcome::Applied { version, .. } => Ok(version),
            Outcome::Conflict(error) | Outcome::Refused(error) => Err(error),
        }
    }
}

/// Identifies an object that an entry changed. The object may no longer exist in the state.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    Cluster,
    Format,
    /// Users, roles or privileges.
    Access,
    /// Roles, labels, queues or schedules.
    Programs,
    Setting(String),
    Tier(TierName),
    Instance(InstanceName),
    Replicaset(ReplicasetName),
    /// A table's definition or state.
    Table(TableId),
    SchemaPending(SchemaChangeId),
    /// Masters now perform the destructive part of the change (drop, truncate).
    SchemaCommitted(Arc<PendingChange>),
    /// Masters now drop the spaces and indexes that they built for the change.
    SchemaAborted {
        aborted: Arc<PendingChange>,
        reason: String,
    },
    /// The owners of a tier's buckets.
    Buckets(TierName),
    Move(MoveId),
    /// A relocation has changed, or the tier placement of tables has.
    Relocation,
    /// The module must write the entry's `changes` to this table.
    GlobalRows(TableId),
    /// Numbers of a sequence were leased, or its position was set.
    Leased(SequenceId),
    /// The outcomes of the transactions whose home is the Raft log.
    TransactionOutcomes,
    /// The progress of a restore, and with it any part of the catalog that a backup has.
    Restore,
    /// The restore of the cluster was cancelled, which has removed all tables.
    RestoreCancelled,
    /// The table locks of open transactions.
    Locks,
    /// A draft, but no committed definition.
    Draft,
    /// Any definitions and privileges, by the commit of a draft.
    DraftCommitted,
}

impl Change {
    /// Whether the change increments the catalog version. Global rows and sequence leases do not, so that they do not
    /// invalidate plans based on the catalog.
    fn bumps_version(&self) -> bool {
        !matches!(self, Change::GlobalRows(_) | Change::Leased(_) | Change::TransactionOutcomes | Change::Locks)
    }
}

pub(crate) type Changes = Result<Vec<Change>>;

pub(crate) fn conflict(message: String) -> Error {
    Error::new(Code::Conflict, message)
}

impl State {
    /// Applies the entry at `index` of the log. Deterministic.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Outcome {
        if index <= self.index {
            let message = format!("Raft entry {index} was applied already: the catalog is at index {}", self.index);
            return Outcome::Refused(Error::internal(message));
        }
        self.index = index;
        let before = self.transactions.drafts().next().map(|_| (self.schema.arc(), self.access.arc()));
        let applied = self.within(entry.database, |state| {
            state.check_guard(entry)?;
            state.apply_in_turn(&entry.op, |state| {
                state.check_table_locks(entry).and_then(|()| state.apply_op(index, &entry.op))
            })
        });
        match applied {
            Ok(mut changes) => {
                if let CasGuard::Migration { role, .. } = &entry.guard {
                    self.record_migration_step(role, &entry.op);
                    changes.push(Change::Programs);
                }
                if changes.iter().any(Change::bumps_version) {
                    self.version += 1;
                    self.reconcile_roles();
                    self.reconcile_restores();
                    let is_redefined = changes.iter().any(|it| !matches!(it, Change::Draft | Change::Locks))
                        && before.is_some_and(|it| {
                            !Arc::ptr_eq(&it.0, &self.schema.arc()) || !Arc::ptr_eq(&it.1, &self.access.arc())
                        });
                    changes.extend(self.reconcile_transactions(is_redefined, self.version));
                    self.track_validations(entry);
                }
                Outcome::Applied { version: self.version, changes }
            }
            Err(error) if error.code == Code::Conflict => Outcome::Conflict(error),
            Err(error) => Outcome::Refused(error),
        }
    }

    fn apply_op(&mut self, index: u64, op: &Op) -> Changes {
        let version = self.version + 1;
        self.check_allowed_during_restore(op)?;
        match op {
            Op::Bootstrap { cluster, format, id, instance, tier, settings } => {
                self.bootstrap(cluster, id, instance, tier, settings, version).inspect(|_| self.format = *format)
            }
            Op::Join { instance, tier, replaces } => self.join(instance, tier, replaces.as_deref(), version),
            Op::Renumber { instance, tier, old_raft_id: forgets } => {
                self.assign_new_raft_id(instance, tier, *forgets, version)
            }
            Op::SetInstanceState { instance, incarnation, state } => {
                self.set_instance_state(instance, *incarnation, *state, version)
            }
            Op::UpdateAddress { instance, incarnation, address } => {
                self.update_address(instance, *incarnation, address, version)
            }
            Op::Expel { instance } => self.expel(instance, version),
            Op::SetMaster { replicaset, term, master, kept } => {
                self.set_master(replicaset, *term, master.as_ref(), kept.as_ref(), version)
            }
            Op::SetInSync { replicaset, term, in_sync, promised } => {
                self.set_in_sync(replicaset, *term, in_sync, promised, version)
            }
            Op::HandOver { replicaset, to } => self.begin_switchover(replicaset, to, version),
            Op::Recover { lost } => self.recover(lost, version),
            Op::RaiseFormat { format } => self.raise_format(*format),
            Op::SetWeight { replicaset, weight } => self.set_weight(replicaset, Some(*weight), version),
            Op::AddTier { tier } => self.add_tier(tier, version),
            Op::PutSetting { name, value } => self.put_setting(name, value, version),
            // Older builds skip unknown fields, and all builds must apply the entry identically.
            Op::SchemaPrepare { change, timeout_ms, by } if self.format < crate::op::FORMAT_WITH_POSTGRES => {
                let mut change = change.clone().without_volatility().without_format_11_metadata();
                if self.format < crate::op::FORMAT_7 {
                    change = change.without_format_7_metadata();
                }
                self.schema_prepare(index, *by, &change, *timeout_ms, version)
            }
            Op::SchemaPrepare { change, timeout_ms, by } if self.format < crate::op::FORMAT_WITH_TRIGGERS => {
                self.schema_prepare(index, *by, &change.clone().without_volatility(), *timeout_ms, version)
            }
            Op::SchemaPrepare { change, timeout_ms, by } => {
                self.schema_prepare(index, *by, change, *timeout_ms, version)
            }
            Op::ChangeAccess { change, by } => self.change_access(*by, change, version),
            Op::Programs(change) => self.change_programs(change, version),
            Op::ChangePlacement { change, by } => self.change_placement(*by, change, version),
            Op::Placement(step) => self.apply_placement_op(step, version),
            Op::SchemaCommit { id } if self.holder_of_commit(*id).is_some() => self.mark_held_change_built(*id),
            Op::SchemaCommit { id } => self.schema_commit(*id, version).inspect(|_| self.record_schema_commit(index)),
            Op::SchemaAbort { id, reason } => self.schema_abort(*id, reason, version),
            Op::AssignBuckets { tier, owners } => self.assign_buckets(tier, owners, version),
            Op::MoveStart { tier, buckets, from, to } => self.start_move(tier, *buckets, from, to, version),
            Op::MoveFinish { id, source, destination } => self.commit_move(*id, source, destination, version),
            Op::MoveAbort { id, reason: _ } => self.abort_move(*id, version),
            Op::MoveDone { id } => self.remove_ended_move(*id),
            Op::SequenceLease { id, from, count } => self.sequence_lease(*id, *from, *count),
            Op::SequenceSet { id, position, by } => self.sequence_set(*id, *position, *by),
            Op::GlobalWrite { table, table_version, changes: _ } => {
                self.validate_global_write(*table, *table_version).inspect(|_| self.record_global_write(*table, index))
            }
            Op::CommitGlobalRows { writes, prepared } => self.commit_global_rows(index, writes, *prepared),
            Op::AbortTransaction { id } => self.abort_transaction(index, *id),
            Op::ForgetTransaction { id } => self.forget_transaction(*id),
            Op::Transaction(op) => self.apply_transaction_op(op, version),
            Op::Restore(step) => self.apply_restore_op(step),
        }
    }

    fn raise_format(&mut self, format: Format) -> Changes {
        if format <= self.format {
            return Err(conflict(format!("the cluster writes format {} already", self.format)));
        }
        let reaches_11 = self.format < crate::op::FORMAT_WITH_POSTGRES && format >= crate::op::FORMAT_WITH_POSTGRES;
        // Privileges that were never changed belong to no user but `admin`, and snapshots leave them out.
        if self.format < crate::op::FORMAT_14 && format >= crate::op::FORMAT_14 && !self.access.is_initial() {
            self.access.make_mut().withhold_temporary();
        }
        self.access.make_mut().keep_earlier_defaults(self.format, format, self.version + 1);
        let reaches_17 = self.format < crate::op::FORMAT_17 && format >= crate::op::FORMAT_17;
        self.record_rules_of_format_10(format);
        self.format = format;
        // A schema that was never changed keeps version 0, by which guards recognise it.
        if reaches_11 && self.schema.version > 0 {
            self.name_all_column_sequences();
        }
        // Invalidate cached plans: these formats change the rules of queries.
        if (reaches_11 || reaches_17) && self.schema.version > 0 {
            self.schema.make_mut().version = self.version + 1;
        }
        Ok(vec![Change::Format])
    }

    fn put_setting(&mut self, name: &str, value: &model::Value, version: u64) -> Changes {
        let setting = Setting::from_name(name)?;
        if !value.is_null() {
            setting.check(value)?;
        }
        let changed = self.settings.make_mut().put(setting, value, version);
        Ok(if changed { vec![Change::Setting(name.to_owned())] } else { vec![] })
    }

    fn check_guard(&self, entry: &Entry) -> Result<()> {
        match &entry.guard {
            CasGuard::Migration { role, ticket } => self.check_migration_guard(role, *ticket, &entry.op),
            CasGuard::None => Ok(()),
            CasGuard::LockHolder(id) => self.transactions.require(*id).map(drop),
            CasGuard::Catalog(version) if *version == self.version => Ok(()),
            CasGuard::Catalog(version) => {
                Err(conflict(format!("the catalog is at version {}, not {version}", self.version)))
            }
            CasGuard::Part { part, version } => match self.version_of(part) {
                now if now == *version => Ok(()),
                now => Err(conflict(format!("{} is at version {now}, not {version}", describe(part)))),
            },
        }
    }

    /// Returns the catalog version that last changed this part of the state, for compare-and-swap; 0 if the part does
    /// not exist.
    pub fn version_of(&self, part: &StatePart) -> u64 {
        let version = match part {
            StatePart::Instance(name) => self.topology.instances.get(name).map(|instance| instance.version),
            StatePart::Replicaset(name) => self.topology.replicasets.get(name).map(|replicaset| replicaset.version),
            StatePart::Tier(name) => self.topology.tiers.get(name).map(|tier| tier.version),
            StatePart::Table(name) => self.schema.tables.get(name).map(|table| table.version),
            StatePart::Schema => Some(self.schema.version),
            StatePart::Setting(name) => self.settings.stored.get(name).map(|stored| stored.version),
            StatePart::Buckets(tier) => self.placement.maps.get(tier).map(|entry| entry.version),
            StatePart::Move(id) => self.placement.moves.get(id).map(|record| record.version),
        };
        version.unwrap_or(0)
    }
}

fn describe(part: &StatePart) -> String {
    match part {
        StatePart::Instance(name) => format!("instance \"{name}\""),
        StatePart::Replicaset(name) => format!("replicaset \"{name}\""),
        StatePart::Tier(name) => format!("tier \"{name}\""),
        StatePart::Table(name) => format!("table \"{name}\""),
        StatePart::Schema => "the schema".into(),
        StatePart::Setting(name) => format!("setting \"{name}\""),
        StatePart::Buckets(tier) => format!("the bucket map of tier \"{tier}\""),
        StatePart::Move(id) => format!("move {id}"),
    }
}
