//! The parameters of a run: the caller's options, and the cluster size and fault rates that are drawn from the seed.

use crate::network::LinkQuality;
use consensus::Rng;

/// The options of one run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub seed: u64,
    /// A deliberately injected bug, to prove that the invariants detect it.
    pub defect: Option<Defect>,
    /// Whether the trace is kept for reading.
    pub is_traced: bool,
    /// Whether the run includes a rolling upgrade: instances start on the oldest build, and switch to the newest at
    /// some restart.
    pub are_upgraded: bool,
    /// Whether the cluster also runs tasks, schedules and a role.
    pub has_programs: bool,
    /// Whether the cluster has two tiers, whose rules, replication factors and machines change.
    pub has_tiers: bool,
    /// Whether the founder loses its data folder, and founds a second cluster at its address.
    pub loses_folder: bool,
    /// Whether clients also run transactions, and queries of several replicasets.
    pub has_transactions: bool,
    /// With `has_transactions`: whether those lock tables and change the schema instead.
    pub has_drafts: bool,
}

impl Options {
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            defect: None,
            is_traced: false,
            are_upgraded: false,
            has_programs: false,
            has_tiers: false,
            loses_folder: false,
            has_transactions: false,
            has_drafts: false,
        }
    }
}

/// Bugs that can be injected into a run, to test the invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A restarted node forgets its vote.
    ForgetsVote,
    /// Acknowledges entries before they are on disk.
    SendsBeforeDurable,
    /// The disk loses writes that it reported durable.
    LosesSyncedWrites,
    /// Reads are served from local state, without asking the leader.
    ReadsLocally,
    /// A command has a different effect on one instance than on the others.
    AppliesDifferently,
    /// A restarted instance applies a command a second time.
    AppliesTwice,
    /// An instance restarts with an empty disk under its old Raft id.
    RestartsEmpty,
    /// Clocks stop ticking once the faults have stopped.
    ClockStops,
    /// A master acknowledges a write as soon as it is on its own disk.
    AcknowledgesAlone,
    /// No instance checks its rows against the replicaset's switch points.
    IgnoresSwitchPoints,
    /// A member follows the master of a term before it knows the term's switch point.
    FollowsEarly,
    /// Monotonic clocks jump back and forth.
    ClockJumps,
    /// A process keeps the first incarnation number that it was given, even if the catalog changes it.
    KeepsIncarnation,
    /// The source of a move accepts writes while the destination may already own the bucket.
    WritesWhileClosed,
    /// A diverged instance discards its data because its own catalog says that it is not a voter, although it reported
    /// ready and may be promoted to voter.
    WipesAtOnce,
    /// A restarted instance acts as its first incarnation if its catalog still lists it as joining.
    ForgetsEarlierIncarnations,
    /// A new leader marks as offline every instance that has not reported to it yet.
    MarksUnreportedOffline,
    /// A leader trusts the in-sync promises that a master reported before the catalog changed.
    TrustsOldPromises,
    /// A master considers a follower caught up once it has the master's own rows, even if it lacks those of earlier
    /// masters.
    ComparesOwnRowsOnly,
    /// The format is raised before all instances can read it.
    RaisesFormatEarly,
    /// A new master reports its followers as stuck for the time before they began to follow it.
    BlamesNewFollowers,
    /// A task is marked `done` in a separate transaction from its handler's writes.
    CommitsDoneSeparately,
    /// Any worker that ever held a task may complete it.
    IgnoresTokens,
    /// A worker gets its task before `running` is acknowledged.
    RunsEarly,
    /// Follow-ups are sent before the transaction that created them is acknowledged.
    SendsEarly,
    /// A schedule's cursor is written in a separate transaction from its task.
    CommitsCursorSeparately,
    /// A move drops the idempotency keys of finished tasks.
    ForgetsKeys,
    /// The new holder of a role's singleton lease does not wait for the old lease to expire.
    SkipsLeaseWait,
    /// Rows from another tier are stored even if they arrive after their relocation has ended.
    StoresLateRows,
    /// The source of a relocation does not block access to its rows, and serves them until it learns that they have
    /// changed tier.
    SwitchesUnsealed,
    /// No spare is sent to a replicaset that lacks a member.
    OverlooksSpares,
    /// The replicaset that last received buckets reports an inflated size.
    InflatesSizes,
    /// Instances accept any process at a member's address as that member.
    TrustsAddresses,
    /// The pin of a statement's snapshot does not wait for prepared transactions.
    PinsWithoutWaiting,
    /// A read does not wait for prepared rows.
    ReadsPastPreparedRows,
    /// The masters learn the timestamp of a transaction's snapshot only when it reads them.
    WithholdsSnapshotTimestamp,
    /// The messages of transactions carry no logical clocks.
    SendsNoClocks,
    /// Applying a Raft entry does not raise the logical clock, so a new master may start below its predecessor.
    KeepsOldClock,
    /// The home does not mark its rows before the commit timestamp is chosen.
    LeavesHomeUnmarked,
    /// A transaction commits although a master has not confirmed its locks.
    IgnoresLostLocks,
    /// The home tells a decision before its replicas have it.
    TellsOutcomeEarly,
    /// The home deletes a decision after one attempt to deliver it.
    DeletesDecisionEarly,
    /// A write of a global table is answered as soon as its coordinator has applied it.
    AnswersGlobalWriteEarly,
    /// A bucket moves with rows of a commit that the source's replicas lack.
    MovesUnreplicatedRows,
    /// A new master does not restore the prepared transactions of its replicaset.
    ForgetsPrepared,
    /// A new master lets a bucket leave before it has restored the locks of those transactions.
    MovesBeforeRestoringLocks,
    /// The reads of a serializable transaction are not validated.
    SkipsValidation,
    /// Children follow each update of their parent's key, and not the net change of the command.
    FollowsIntermediateKeys,
    /// A new child does not lock its parent.
    LeavesParentUnlocked,
    /// A master confirms the locks of rows that have moved to another tier.
    KeepsLocksAcrossTiers,
    /// The seal of a relocation does not wait for the commits under way.
    SwitchesDuringCommits,
    /// The requester of a table lock skips a silent instance whose lease has not ended.
    GrantsBeforeLeaseEnds,
    /// A transaction commits although the catalog has discarded its draft.
    CommitsAfterAbort,
    /// A master accepts writes of a table that a transaction has locked.
    IgnoresTableLocks,
    /// A master keeps only the last successor of a table, although ROLLBACK TO may return to an earlier one.
    DropsEarlierSuccessors,
    /// ROLLBACK TO is proposed again with the same command, so a delayed attempt undoes later steps.
    RepeatsRollback,
    /// No fiber releases the records that transactions leave behind.
    KeepsUnclaimedRecords,
}

/// The parameters of one run, drawn from its seed. Times are in microseconds of the simulated clock.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub instances: u64,
    pub quality: LinkQuality,
    pub disk_latency_max_us: u64,
    /// The share of writes that take twenty times as long, delaying all later ones.
    pub disk_stall_permille: u64,
    pub faults_every_us: u64,
    pub clients_every_us: u64,
    pub members_every_us: u64,
    pub faulty_us: u64,
    /// The number of entries that an instance keeps in its log.
    pub log_entries_max: u64,
    pub message_bytes_max: u64,
    pub committed_bytes_max: u64,
    pub inflight_messages_max: usize,
}

impl Scenario {
    pub fn random(rng: &mut Rng) -> Self {
        let quality = LinkQuality {
            loss_permille: *rng.pick(&[0, 10, 50, 200]).unwrap_or(&0),
            duplicate_permille: *rng.pick(&[0, 10, 100]).unwrap_or(&0),
            delay_min_us: 100,
            delay_max_us: *rng.pick(&[1_000, 5_000, 50_000, 200_000]).unwrap_or(&0),
            straggler_permille: *rng.pick(&[0, 5, 50]).unwrap_or(&0),
        };
        Self {
            instances: rng.range(1, 8),
            quality,
            disk_latency_max_us: *rng.pick(&[100, 2_000, 30_000]).unwrap_or(&0),
            disk_stall_permille: *rng.pick(&[0, 10, 50]).unwrap_or(&0),
            faults_every_us: *rng.pick(&[300_000, 800_000, 2_000_000]).unwrap_or(&0),
            clients_every_us: *rng.pick(&[10_000, 40_000, 100_000]).unwrap_or(&0),
            members_every_us: *rng.pick(&[500_000, 2_000_000, 6_000_000]).unwrap_or(&0),
            faulty_us: *rng.pick(&[10_000_000, 20_000_000, 40_000_000]).unwrap_or(&0),
            log_entries_max: *rng.pick(&[5, 30, 200]).unwrap_or(&0),
            message_bytes_max: *rng.pick(&[500, 4_000, 1 << 20]).unwrap_or(&0),
            committed_bytes_max: *rng.pick(&[100, 1000, 4 << 20]).unwrap_or(&0),
            inflight_messages_max: *rng.pick(&[1, 4, 64]).unwrap_or(&1),
        }
    }
}
