//! Catalog operations, the guards under which they apply, and their encoding as Raft log entries.

use crate::global_commits::{GlobalTableWrite, PreparedTransaction};
use crate::placement::MoveId;
use crate::placement::operations::PlacementOp;
use crate::programs::ProgramChange;
use crate::restore::RestoreOp;
use crate::schema::SchemaChangeId;
use crate::schema::sequences::SequencePosition;
use crate::settings::Setting;
use crate::topology::{InstanceState, JoiningInstance, TierSpec};
use crate::transactions::{Action, TransactionOp};
use model::TransactionId;
use model::access::ADMIN;
use model::{
    AccessChange, Code, DatabaseId, Error, Format, InstanceName, PlacementChange, RaftId, ReplicasetName, Result,
    RoleId, SchemaChange, SequenceId, TableId, TierName, Value,
};
use replication::MemberPosition;
use serde::{Deserialize, Serialize};
use sharding::{BucketRange, Tenure};
use std::collections::{BTreeMap, BTreeSet};

/// The first format with users, roles, privileges and routines.
pub const FORMAT_WITH_USERS: Format = Format(3);
/// The first cluster format version that supports DDL batches and column type conversion.
pub const FORMAT_WITH_DDL_BATCHES: Format = Format(4);
/// The first format with roles, tasks, schedules and labels.
pub const FORMAT_WITH_PROGRAMS: Format = Format(5);
/// The first cluster format version that supports several tiers, placement rules and balancing by memory usage.
pub const FORMAT_WITH_TIERS: Format = Format(6);
/// Cluster format version 7. `docs/architecture/catalog.md` lists the log entries and fields that it adds.
pub const FORMAT_7: Format = Format(7);
/// The first format in which constraints, defaults and conversions are stored as SQL text for the query engine.
pub const FORMAT_WITH_SQL_EXPRESSIONS: Format = Format(8);
/// The first format with transactions across replicasets, foreign keys, and unique indexes without the sharding key.
pub const FORMAT_WITH_TRANSACTIONS: Format = Format(9);
/// The first format with backups of the cluster, and with the settings and messages for monitoring it.
pub const FORMAT_WITH_OPERATIONS: Format = Format(10);
/// The first format with the schema changes and messages that PostgreSQL's clients need.
pub const FORMAT_WITH_POSTGRES: Format = Format(11);
/// Cluster format version 12. `docs/architecture/catalog.md` lists the log entries and fields that it adds.
pub const FORMAT_12: Format = Format(12);
/// The first format with triggers, interpreted functions and schemas other than `public`.
pub const FORMAT_WITH_TRIGGERS: Format = Format(13);
/// Cluster format version 14. `docs/architecture/catalog.md` lists the log entries and fields that it adds.
pub const FORMAT_14: Format = Format(14);
/// The first format with the setting `require_tls`.
pub const FORMAT_WITH_TLS: Format = Format(15);
/// The first format whose instances run shuffles, and fragments on replicas.
pub const FORMAT_WITH_SHUFFLES: Format = Format(16);
/// Cluster format version 17. `docs/architecture/catalog.md` lists the log entries and fields that it adds.
pub const FORMAT_17: Format = Format(17);
/// The first format with table locks, schema changes in transactions, and several databases.
pub const FORMAT_WITH_DRAFTS: Format = Format(18);
/// Cluster format version 19. `docs/architecture/catalog.md` lists the log entries and fields that it adds.
pub const FORMAT_19: Format = Format(19);
/// Cluster format version 20. `docs/architecture/catalog.md` lists the log entries and fields that it adds.
pub const FORMAT_20: Format = Format(20);
/// The first format with indexes on JSONB, intervals and arrays.
pub const FORMAT_WITH_SORT_KEYS: Format = Format(21);
/// The first format in which the binder plans the statements and the definitions of the PostgreSQL port.
pub const FORMAT_WITH_BINDER: Format = Format(22);
/// Columns of NUMERIC with any number of digits, and infinite dates and timestamps.
pub const FORMAT_WITH_WIDE_NUMBERS: Format = Format(23);
/// Cluster format version 24. `docs/architecture/catalog.md` lists what it adds.
pub const FORMAT_24: Format = Format(24);
/// Cluster format version 25. `docs/architecture/catalog.md` lists what it adds.
pub const FORMAT_25: Format = Format(25);
/// Cluster format version 26. `docs/architecture/catalog.md` lists what it adds.
pub const FORMAT_26: Format = Format(26);
/// Cluster format version 27. `docs/architecture/catalog.md` lists what it adds.
pub const FORMAT_27: Format = Format(27);
/// Cluster format version 28. `docs/architecture/catalog.md` lists what it adds.
pub const FORMAT_28: Format = Format(28);

/// One change of the cluster's state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Op {
    /// Creates the cluster, with its first instance as the master of its first replicaset. Always the first entry.
    Bootstrap {
        cluster: String,
        /// The newest format of the founder, so that the first statements already have its types and rules.
        #[serde(default, skip_serializing_if = "Format::is_first")]
        format: Format,
        /// The cluster's id, a UUID as a string.
        id: String,
        instance: JoiningInstance,
        tier: TierSpec,
        settings: BTreeMap<String, Value>,
    },
    /// Adds an instance, or records its restart (same name and UUID) with the next incarnation.
    Join {
        instance: JoiningInstance,
        tier: TierName,
        /// The previous UUID of this instance, if it has discarded its data after diverging.
        #[serde(default)]
        replaces: Option<String>,
    },
    /// Gives a new Raft id to a known instance that kept its rows but lost the end of its Raft log.
    Renumber {
        instance: JoiningInstance,
        tier: TierName,
        /// Its previous Raft id.
        #[serde(rename = "forgets")]
        old_raft_id: RaftId,
    },
    /// Records the state that the governor observed for this incarnation of an instance.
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
    /// Marks the instance for expulsion. The governor does the remaining steps and finally sets it to `Expelled`.
    Expel {
        instance: InstanceName,
    },
    /// Either begins master term `term` (one above the current), or sets the master of a current term that has none. A
    /// new term begins with a master only if no member is in sync yet.
    SetMaster {
        replicaset: ReplicasetName,
        term: u64,
        master: Option<InstanceName>,
        /// The new master's vector clock at the start of its term; None for the first master.
        kept: Option<MemberPosition>,
    },
    /// The members whose acknowledgement a write needs.
    SetInSync {
        replicaset: ReplicasetName,
        term: u64,
        in_sync: BTreeSet<InstanceName>,
        /// For each added member: the version of its catalog record when the master began to wait for its
        /// acknowledgements.
        promised: BTreeMap<InstanceName, u64>,
    },
    /// Requests a switchover to this member, which must be in sync and online.
    HandOver {
        replicaset: ReplicasetName,
        to: InstanceName,
    },
    /// Removes these instances after a majority of the voters was permanently lost. Never proposed: it is written
    /// directly at the start of the log of the instance chosen for recovery.
    Recover {
        lost: BTreeSet<InstanceName>,
    },
    /// Allows this format to be written, now that every instance can read it.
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
    /// Starts a schema change; only one can be pending. A `timeout_ms` of 0 means the setting `schema_timeout_s`.
    SchemaPrepare {
        change: SchemaChange,
        timeout_ms: u64,
        /// The requesting user, whose privileges are checked at this position in the log.
        #[serde(default = "admin", skip_serializing_if = "is_admin")]
        by: RoleId,
    },
    /// Changes users, roles or privileges on behalf of the user `by`.
    ChangeAccess {
        change: AccessChange,
        by: RoleId,
    },
    Programs(ProgramChange),
    /// Changes tiers or placement rules on behalf of the user `by`.
    ChangePlacement {
        change: PlacementChange,
        by: RoleId,
    },
    #[serde(rename = "Upkeep")]
    Placement(PlacementOp),
    SchemaCommit {
        id: SchemaChangeId,
    },
    SchemaAbort {
        id: SchemaChangeId,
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
    /// Switches the owner: the destination has all rows and the source accepts no more writes. Both guarantees hold
    /// only for the given tenures.
    MoveFinish {
        id: MoveId,
        source: Tenure,
        destination: Tenure,
    },
    MoveAbort {
        id: MoveId,
        reason: String,
    },
    /// Removes the record of a move once the leftover copy has been deleted.
    MoveDone {
        id: MoveId,
    },
    /// Leases up to `count` numbers of a sequence to the proposer, starting at `from`.
    SequenceLease {
        id: SequenceId,
        from: i64,
        count: u32,
    },
    /// Writes rows of a global table. The catalog does not store them: only the module decodes and applies `changes`.
    GlobalWrite {
        table: TableId,
        /// `Table::version` that the changes were made for.
        table_version: u64,
        #[serde(with = "serde_bytes")]
        changes: Vec<u8>,
    },
    /// Commits a transaction that changes global tables: see `global_commits`.
    CommitGlobalRows {
        writes: Vec<GlobalTableWrite>,
        prepared: Option<PreparedTransaction>,
    },
    /// Proposed by a participant whose coordinator is gone.
    AbortTransaction {
        id: TransactionId,
    },
    /// Proposed when all participants have applied a committed transaction.
    ForgetTransaction {
        id: TransactionId,
    },
    Restore(RestoreOp),
    /// `setval`, on behalf of the role `by`.
    SequenceSet {
        id: SequenceId,
        position: SequencePosition,
        by: RoleId,
    },
    Transaction(TransactionOp),
}

fn admin() -> RoleId {
    ADMIN
}

/// Used to skip fields of later formats while they have their default values.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn is_admin(by: &RoleId) -> bool {
    *by == ADMIN
}

impl Op {
    /// Whether the operation changes the schema, privileges, settings or membership, unlike routine automatic ones.
    pub fn is_administrative(&self) -> bool {
        if let Op::Programs(change) = self {
            return change.is_administrative();
        }
        if let Op::Restore(step) = self {
            return step.is_administrative();
        }
        if let Op::Transaction(op) = self {
            return !matches!(op.action, Action::Lock { .. } | Action::Adopt { .. });
        }
        if let Op::Placement(step) = self {
            return step.is_operator_request() || matches!(step, PlacementOp::Transfer { .. });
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
                | Op::SequenceSet { .. }
        )
    }

    /// The changes that the operation makes to the rows of each global table.
    pub fn into_global_writes(self) -> Vec<(TableId, Vec<u8>)> {
        match self {
            Op::GlobalWrite { table, changes, .. } => vec![(table, changes)],
            Op::CommitGlobalRows { writes, .. }
            | Op::Transaction(TransactionOp { action: Action::Commit { writes, .. }, .. }) => {
                writes.into_iter().map(|it| (it.table, it.changes)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The first format with this operation.
    pub fn format(&self) -> Format {
        match self {
            Op::RaiseFormat { format } => *format,
            Op::ChangeAccess { change, .. } if change.admin_membership().is_some() => FORMAT_19,
            Op::Transaction(TransactionOp { action: Action::Stage(step), .. }) => {
                step.change.as_op(step.by).format().max(FORMAT_WITH_DRAFTS)
            }
            Op::Transaction(_) | Op::SchemaPrepare { change: SchemaChange::Database(_), .. } => FORMAT_WITH_DRAFTS,
            Op::ChangeAccess { change, .. } if change.needs_databases() => FORMAT_WITH_DRAFTS,
            Op::SequenceSet { .. } => FORMAT_WITH_POSTGRES,
            Op::Restore(RestoreOp::Cancel { .. }) => FORMAT_12,
            Op::Restore(_) => FORMAT_WITH_OPERATIONS,
            Op::CommitGlobalRows { .. } | Op::AbortTransaction { .. } | Op::ForgetTransaction { .. } => {
                FORMAT_WITH_TRANSACTIONS
            }
            Op::SchemaPrepare { change, .. } if change.needs_format_28() => FORMAT_28,
            Op::SchemaPrepare { change, .. } if change.needs_format_27() => FORMAT_27,
            Op::SchemaPrepare { change, .. } if change.needs_format_26() => FORMAT_26,
            Op::SchemaPrepare { change, .. } if change.needs_format_25() => FORMAT_25,
            Op::SchemaPrepare { change, .. } if change.needs_format_24() => FORMAT_24,
            Op::SchemaPrepare { change, .. } if change.needs_format_23() => FORMAT_WITH_WIDE_NUMBERS,
            Op::SchemaPrepare { change, .. } if change.needs_format_22() => FORMAT_WITH_BINDER,
            Op::SchemaPrepare { change, .. } if change.needs_format_21() => FORMAT_WITH_SORT_KEYS,
            Op::SchemaPrepare { change, .. } if change.needs_format_20() => FORMAT_20,
            Op::SchemaPrepare { change, .. } if change.needs_format_18() => FORMAT_WITH_DRAFTS,
            Op::SchemaPrepare { change, .. } if change.records_rules() => FORMAT_17,
            Op::SchemaPrepare { change, .. } if change.creates_ordered_sequence() => FORMAT_17,
            Op::SchemaPrepare { change, .. } if change.needs_format_14() => FORMAT_14,
            Op::SchemaPrepare { change, .. } if change.needs_format_13() => FORMAT_WITH_TRIGGERS,
            Op::SchemaPrepare { change, .. } if change.needs_format_11() => FORMAT_WITH_POSTGRES,
            Op::SchemaPrepare { change, .. } if change.needs_format_9() => FORMAT_WITH_TRANSACTIONS,
            Op::SchemaPrepare { change, .. } if change.needs_format_8() => FORMAT_WITH_SQL_EXPRESSIONS,
            Op::ChangePlacement { .. } | Op::Placement(_) => FORMAT_WITH_TIERS,
            Op::Join { instance, .. } if instance.predecessor.is_some() => FORMAT_WITH_TIERS,
            Op::Programs(ProgramChange::PauseSchedule { .. }) => FORMAT_7,
            Op::Programs(_) => FORMAT_WITH_PROGRAMS,
            Op::SchemaPrepare { change: SchemaChange::CreateTable { table }, .. } if table.is_internal() => {
                FORMAT_WITH_PROGRAMS
            }
            Op::ChangeAccess { change, .. } if change.valid_until_us().is_some() => FORMAT_17,
            Op::ChangeAccess { change: AccessChange::SetSessionDefaults(_), .. } => FORMAT_14,
            Op::ChangeAccess { change, .. } if change.names_temporary() => FORMAT_14,
            Op::ChangeAccess { change, .. } if change.needs_format_13() => FORMAT_WITH_TRIGGERS,
            Op::ChangeAccess { change: AccessChange::Batch(_), .. } => FORMAT_12,
            Op::ChangeAccess { change: AccessChange::AlterDefaultPrivileges(_), .. } => FORMAT_WITH_POSTGRES,
            Op::ChangeAccess { change, .. } if change.needs_format_7() => FORMAT_7,
            Op::ChangeAccess { .. } => FORMAT_WITH_USERS,
            Op::PutSetting { name, .. } => Setting::from_name(name).map_or(Format::FIRST, Setting::format),
            Op::SchemaPrepare { change, .. } if change.is_batch() || change.has_convert_step() => {
                FORMAT_WITH_DDL_BATCHES
            }
            Op::SchemaPrepare { by, change, .. } if *by != ADMIN || change.needs_format_with_users() => {
                FORMAT_WITH_USERS
            }
            _ => Format::FIRST,
        }
    }
}

/// A part of the state that has a version of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatePart {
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
pub enum CasGuard {
    #[default]
    None,
    /// The catalog is at this version.
    Catalog(u64),
    /// The given part of the catalog is at this version; 0 means that the part does not exist.
    Part { part: StatePart, version: u64 },
    /// The entry is a step of a role's migration, and `ticket`, its fencing token, is still current: see
    /// `programs::migration`.
    Migration { role: String, ticket: u64 },
    /// The transaction still has its table locks, and they do not block the entry. Since format 18.
    LockHolder(TransactionId),
}

/// An operation with its guard: one entry of the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    pub op: Op,
    pub guard: CasGuard,
    /// The database in which the names of the operation are resolved. Since format 18.
    #[serde(default, skip_serializing_if = "DatabaseId::is_main")]
    pub database: DatabaseId,
}

/// Maximum nesting depth of an encoded entry. The decoder recurses, and a fiber's stack is small.
pub(crate) const DEPTH_MAX: usize = 48;

impl Entry {
    pub fn new(op: Op) -> Self {
        Self::guarded(op, CasGuard::None)
    }

    pub fn guarded(op: Op, guard: CasGuard) -> Self {
        Self { op, guard, database: DatabaseId::MAIN }
    }

    /// The first format with this entry.
    pub fn format(&self) -> Format {
        self.op.format().max(if self.database.is_main() { Format::FIRST } else { FORMAT_WITH_DRAFTS })
    }

    /// Encodes the entry for the log: a format byte, then MessagePack with field names.
    ///
    /// Errors: `Internal` if encoding fails, which cannot happen for any entry.
    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        encode(self, self.format())
    }

    /// Decodes the output of `to_bytes`. `reads` is the newest format that this build supports.
    ///
    /// Errors: `Corrupted` for invalid bytes; for a newer format the message says so.
    pub fn from_bytes(bytes: &[u8], reads: Format) -> Result<Self> {
        let entry: Self = decode("a log entry", bytes, reads)?;
        entry.format().check_readable("a log entry", reads)?;
        Ok(entry)
    }
}

/// Writes a format byte, then MessagePack with field names, so that fields can be added later.
pub(crate) fn encode<T: Serialize>(value: &T, format: Format) -> Result<Vec<u8>> {
    let mut bytes = vec![format.0];
    let mut serializer = rmp_serde::Serializer::new(&mut bytes).with_struct_map();
    value.serialize(&mut serializer).map_err(|e| Error::internal(format!("cannot encode the catalog: {e}")))?;
    Ok(bytes)
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(what: &str, bytes: &'a [u8], reads: Format) -> Result<T> {
    let corrupted = |message: String| Error::new(Code::Corrupted, message);
    let Some((format, body)) = bytes.split_first() else { return Err(corrupted(format!("{what} is empty"))) };
    Format(*format).check_readable(what, reads)?;
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(body);
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer).map_err(|e| corrupted(format!("cannot decode {what}: {e}")))
}
