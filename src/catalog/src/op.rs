//! What can be asked of the catalog: an operation, and the guard under which it holds.

use crate::placement::MoveId;
use crate::programs::ProgramChange;
use crate::schema::SchemaId;
use crate::settings::Setting;
use crate::topology::{InstanceState, Newcomer, TierSpec};
use crate::upkeep::Upkeep;
use model::access::ADMIN;
use model::{
    AccessChange, Code, Error, Format, InstanceName, PlacementChange, RaftId, ReplicasetName, Result, RoleId,
    SchemaChange, SequenceId, TableId, TierName, Value,
};
use replication::Kept;
use serde::{Deserialize, Serialize};
use sharding::{BucketRange, Tenure};
use std::collections::{BTreeMap, BTreeSet};

/// The first format with users, roles, rights and routines.
pub const ACCESS: Format = Format(3);
/// The first format with batches of schema changes, and columns that are converted.
pub const BATCHES: Format = Format(4);
/// The first format with roles, tasks, schedules and labels.
pub const PROGRAMS: Format = Format(5);
/// The first format with several tiers, rules, and balancing by fullness.
pub const TIERS: Format = Format(6);
/// The first format with the log entries and fields that `docs/architecture/catalog.md` lists for it.
pub const FORMAT_7: Format = Format(7);

/// One change of the cluster's state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Op {
    /// The first entry of a cluster: it exists, with its first instance as the master of its first replicaset.
    Bootstrap {
        cluster: String,
        /// The cluster's id, a UUID as text.
        id: String,
        instance: Newcomer,
        tier: TierSpec,
        settings: BTreeMap<String, Value>,
    },
    /// An instance joins, or comes back after a restart (same name and UUID) under its next incarnation.
    Join {
        instance: Newcomer,
        tier: TierName,
        /// The UUID of the data that this instance of the same name has discarded, because it had diverged.
        #[serde(default)]
        replaces: Option<String>,
    },
    /// A known instance comes back with its rows and without its Raft log, which has lost its end: Raft is to know it under
    /// another number.
    Renumber {
        instance: Newcomer,
        tier: TierName,
        /// The Raft id that it had.
        forgets: RaftId,
    },
    /// What the governor found out about an instance in this incarnation.
    SetInstanceState {
        instance: InstanceName,
        incarnation: u64,
        state: InstanceState,
    },
    UpdateAddress {
        instance: InstanceName,
        incarnation: u64,
        address: String,
    },
    /// The instance is to leave. The governor sees to it step by step and ends with `SetInstanceState` to Expelled.
    Expel {
        instance: InstanceName,
    },
    /// Begins master term `term` (one above the current), with a master where no member is in sync yet and without one
    /// otherwise, or names the master of the current term while it has none.
    SetMaster {
        replicaset: ReplicasetName,
        term: u64,
        master: Option<InstanceName>,
        /// The rows that a master that takes over begins with; None for a first one.
        kept: Option<Kept>,
    },
    /// The members whose acknowledgement a write needs.
    SetInSync {
        replicaset: ReplicasetName,
        term: u64,
        in_sync: BTreeSet<InstanceName>,
        /// For each member that is added to the in-sync set: the version of its record from which on the master
        /// acknowledges nothing without it.
        promised: BTreeMap<InstanceName, u64>,
    },
    /// The master is to hand over to this member, which is in sync and online.
    HandOver {
        replicaset: ReplicasetName,
        to: InstanceName,
    },
    /// A majority of the voters is gone for good: the cluster goes on without these instances. Never proposed: the log
    /// of the instance that was chosen to go on begins with it.
    Recover {
        lost: BTreeSet<InstanceName>,
    },
    /// Every instance reads this format: from here on it may be written.
    RaiseFormat {
        format: Format,
    },
    SetWeight {
        replicaset: ReplicasetName,
        weight: u32,
    },
    AddTier {
        tier: TierSpec,
    },
    /// Sets one setting; null resets it to its default.
    PutSetting {
        name: String,
        value: Value,
    },
    /// Announces a schema change; one at a time. `timeout_ms` 0 takes the setting `schema_timeout_s`.
    SchemaPrepare {
        change: SchemaChange,
        timeout_ms: u64,
        /// The user who asks, whose rights at this place of the log count.
        #[serde(default = "admin", skip_serializing_if = "is_admin")]
        by: RoleId,
    },
    /// Changes users, roles and rights, as one of them asks.
    ChangeAccess {
        change: AccessChange,
        by: RoleId,
    },
    Programs(ProgramChange),
    /// Changes tiers and rules, as a user asks.
    ChangePlacement {
        change: PlacementChange,
        by: RoleId,
    },
    Upkeep(Upkeep),
    SchemaCommit {
        id: SchemaId,
    },
    SchemaAbort {
        id: SchemaId,
        reason: String,
    },
    /// The first distribution of a tier's buckets: all of them, in order, without gaps.
    AssignBuckets {
        tier: TierName,
        owners: Vec<(BucketRange, ReplicasetName)>,
    },
    MoveStart {
        tier: TierName,
        buckets: BucketRange,
        from: ReplicasetName,
        to: ReplicasetName,
    },
    /// The destination has everything and the source takes no more writes; both promise so for their tenure only.
    MoveFinish {
        id: MoveId,
        source: Tenure,
        destination: Tenure,
    },
    MoveAbort {
        id: MoveId,
        reason: String,
    },
    /// The side that had a copy to delete has deleted it.
    MoveDone {
        id: MoveId,
    },
    /// Numbers `from`, `from` + increment, ... of a sequence, `count` of them or as many as there are, for the proposer.
    SequenceLease {
        id: SequenceId,
        from: i64,
        count: u32,
    },
    /// Rows of a global table. The catalog does not hold them: the module applies `changes`, whose form is its own.
    GlobalWrite {
        table: TableId,
        /// `Table::version` that the changes were made for.
        table_version: u64,
        #[serde(with = "serde_bytes")]
        changes: Vec<u8>,
    },
}

fn admin() -> RoleId {
    ADMIN
}

/// Fields that came with a later format are not written while they have their defaults.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn is_admin(by: &RoleId) -> bool {
    *by == ADMIN
}

impl Op {
    /// Whether it changes the schema, rights, settings or members: not what the cluster decides by itself all the time.
    pub fn is_administrative(&self) -> bool {
        if let Op::Programs(change) = self {
            return change.is_administrative();
        }
        if let Op::Upkeep(step) = self {
            return step.is_request() || matches!(step, Upkeep::Transfer { .. });
        }
        matches!(
            self,
            Op::Bootstrap { .. }
                | Op::Join { .. }
                | Op::Renumber { .. }
                | Op::SetInstanceState { .. }
                | Op::UpdateAddress { .. }
                | Op::Expel { .. }
                | Op::HandOver { .. }
                | Op::Recover { .. }
                | Op::RaiseFormat { .. }
                | Op::SetWeight { .. }
                | Op::AddTier { .. }
                | Op::PutSetting { .. }
                | Op::SchemaPrepare { .. }
                | Op::SchemaCommit { .. }
                | Op::SchemaAbort { .. }
                | Op::ChangeAccess { .. }
                | Op::ChangePlacement { .. }
        )
    }

    /// Whether the same operation may be proposed again, unchanged, after a conflict. Otherwise it was planned on what
    /// has changed since, and has to be planned again.
    pub fn is_resendable(&self) -> bool {
        match self {
            Op::Join { .. }
            | Op::Renumber { .. }
            | Op::Expel { .. }
            | Op::HandOver { .. }
            | Op::SetWeight { .. }
            | Op::AddTier { .. }
            | Op::PutSetting { .. }
            | Op::SchemaPrepare { .. }
            | Op::ChangeAccess { .. }
            | Op::ChangePlacement { .. }
            | Op::GlobalWrite { .. } => true,
            Op::Upkeep(step) => step.is_request(),
            Op::Bootstrap { .. }
            | Op::SetInstanceState { .. }
            | Op::UpdateAddress { .. }
            | Op::SetMaster { .. }
            | Op::SetInSync { .. }
            | Op::SchemaCommit { .. }
            | Op::SchemaAbort { .. }
            | Op::AssignBuckets { .. }
            | Op::MoveStart { .. }
            | Op::MoveFinish { .. }
            | Op::MoveAbort { .. }
            | Op::MoveDone { .. }
            | Op::Recover { .. }
            | Op::RaiseFormat { .. }
            | Op::Programs(_)
            | Op::SequenceLease { .. } => false,
        }
    }

    /// The first format with this operation.
    pub fn format(&self) -> Format {
        match self {
            Op::RaiseFormat { format } => *format,
            Op::ChangePlacement { .. } | Op::Upkeep(_) => TIERS,
            Op::Join { instance, .. } if instance.succeeds.is_some() => TIERS,
            Op::Programs(ProgramChange::PauseSchedule { .. }) => FORMAT_7,
            Op::Programs(_) => PROGRAMS,
            Op::SchemaPrepare { change: SchemaChange::CreateTable { table }, .. } if table.is_internal() => PROGRAMS,
            Op::ChangeAccess { change, .. } if change.needs_format_7() => FORMAT_7,
            Op::ChangeAccess { .. } => ACCESS,
            Op::PutSetting { name, .. } => Setting::from_name(name).map_or(Format::FIRST, Setting::format),
            Op::SchemaPrepare { change, .. } if change.is_batch() || change.has_converting_program() => BATCHES,
            Op::SchemaPrepare { by, change, .. } if *by != ADMIN || change.came_with_users() => ACCESS,
            _ => Format::FIRST,
        }
    }
}

/// A part of the state that has a version of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    Instance(InstanceName),
    Replicaset(ReplicasetName),
    Tier(TierName),
    /// A table by name.
    Table(String),
    /// All tables together.
    Schema,
    Setting(String),
    /// The bucket map of a tier.
    Buckets(TierName),
    Move(MoveId),
}

/// The condition under which an entry is applied: compare-and-swap against the log itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guard {
    #[default]
    None,
    /// The catalog is at this version.
    Catalog(u64),
    /// A part is at this version; 0 means that it does not exist.
    Part { part: Part, version: u64 },
    /// The entry is a step of a role's migration, whose ticket still is this: see `programs::migration`.
    Migration { role: String, ticket: u64 },
}

/// An operation with its guard: one entry of the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    pub op: Op,
    pub guard: Guard,
}

/// How deep an encoded entry may nest. The decoder recurses, and a fiber's stack is small.
pub(crate) const DEPTH_MAX: usize = 48;

impl Entry {
    pub fn new(op: Op) -> Self {
        Self { op, guard: Guard::None }
    }

    pub fn guarded(op: Op, guard: Guard) -> Self {
        Self { op, guard }
    }

    /// The entry for the log: a byte with its format, then MessagePack with field names.
    ///
    /// Errors: `Internal` when the encoder refuses, which no entry makes it do.
    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        encode(self, self.op.format())
    }

    /// Reads what `to_bytes` wrote, as a build that knows formats up to `reads`.
    ///
    /// Errors: `Corrupted` for anything else; a newer format says so.
    pub fn from_bytes(bytes: &[u8], reads: Format) -> Result<Self> {
        let entry: Self = decode("a log entry", bytes, reads)?;
        entry.op.format().check("a log entry", reads)?;
        Ok(entry)
    }
}

/// A byte with the format, then MessagePack with field names, so that fields can be added.
pub(crate) fn encode<T: Serialize>(value: &T, format: Format) -> Result<Vec<u8>> {
    let mut bytes = vec![format.0];
    let mut serializer = rmp_serde::Serializer::new(&mut bytes).with_struct_map();
    value.serialize(&mut serializer).map_err(|e| Error::internal(format!("the catalog can not be encoded: {e}")))?;
    Ok(bytes)
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(what: &str, bytes: &'a [u8], reads: Format) -> Result<T> {
    let corrupted = |message: String| Error::new(Code::Corrupted, message);
    let Some((format, body)) = bytes.split_first() else { return Err(corrupted(format!("{what} is empty"))) };
    Format(*format).check(what, reads)?;
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(body);
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer).map_err(|e| corrupted(format!("the bytes of {what} can not be read: {e}")))
}
