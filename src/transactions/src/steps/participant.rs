//! A participant's steps of a commit: prepare, confirm, decide and finish, or release.
//!
//! Each step that writes first sets the phase to `Writing`, so that nothing else ends the transaction while it waits
//! for the log. Locks are released as soon as the local log has the rows. The next reader waits for the
//! replicas, because their buckets count as written until then.

use super::{ParticipantHost, delivery, recovery};
use crate::participant::{Phase, TableIntents, lost_error};
use crate::protocol::{Home, Outcome};
use crate::record::Decision;
use model::{Code, Durability, Engine, Error, ReplicasetName, Result, Timestamp, TransactionId};

/// The size of the rows after which a slice of a large transaction ends.
pub const SLICE_BYTES: usize = 4 << 20;

pub(super) fn phase_of(host: &impl ParticipantHost, id: TransactionId) -> Option<Phase> {
    host.participants().borrow().find(id).map(|participant| participant.phase.clone())
}

/// Returns the transaction's uncommitted rows of sharded tables. Errors: `Conflict` when the transaction has ended.
pub fn intents_of(host: &impl ParticipantHost, id: TransactionId) -> Result<Vec<TableIntents>> {
    Ok(host.participants().borrow_mut().get(id)?.sharded_intents().cloned().collect())
}

/// Whether the rows can be applied in one box transaction that also has the records.
pub fn fits_one_box_transaction(host: &impl ParticipantHost, intents: &[TableIntents]) -> bool {
    let rows = || intents.iter().map(|intents| intents.rows.borrow());
    rows().all(|rows| rows.layout().table.engine == Engine::Memtx)
        && rows().map(|rows| rows.len()).sum::<usize>() <= host.rows_per_slice()
        && rows().map(|rows| rows.bytes()).sum::<usize>() <= SLICE_BYTES
}

/// Checks that this master may commit the transaction's rows now.
///
/// Errors: `Conflict`, `NoMaster`, `TooFewInSync`.
fn check_committable(host: &impl ParticipantHost, id: TransactionId, is_prepared_first: bool) -> Result<()> {
    host.check_started()?;
    if !matches!(phase_of(host, id), Some(Phase::Active | Phase::Marked)) {
        return Err(lost_error());
    }
    host.check_serving()?;
    host.check_definitions(id)?;
    let intents = intents_of(host, id)?;
    let tables: Vec<_> = intents.iter().map(|intents| intents.rows.borrow().layout().table.clone()).collect();
    // The rows of a prepared transaction must be applied, so they must not meet an index that rejects them.
    if is_prepared_first {
        host.check_no_new_unique_index(&tables)?;
    }
    let is_replicated = is_prepared_first || tables.iter().any(|table| table.durability == Durability::Replicated);
    if is_replicated { host.check_in_sync() } else { Ok(()) }
}

/// Makes readers and barriers wait for the transaction. Returns the lower bound of its timestamp.
fn mark(host: &impl ParticipantHost, id: TransactionId, phase: Phase) -> Result<Timestamp> {
    let (at, in_flight) = (host.tick(), host.begin_in_flight()?);
    let at = host.participants().borrow_mut().mark(id, at)?;
    host.track(id, |tracked| tracked.in_flight = Some(in_flight));
    host.set_phase(id, phase).map(|()| at)
}

/// Runs a step that writes. If all transactions are forgotten meanwhile, the step's result does not count.
async fn in_epoch<T>(host: &impl ParticipantHost, step: impl AsyncFnOnce() -> Result<T>) -> Result<Result<T>> {
    let epoch = host.epoch();
    let result = step().await;
    if host.epoch() == epoch { Ok(result) } else { Err(lost_error()) }
}

/// Writes the record, and reserves memory for the rows: applying them must not fail.
async fn write_prepared(host: &impl ParticipantHost, id: TransactionId, home: &Home, at: Timestamp) -> Result<()> {
    // An obsolete record may lock the same rows, and a new master could not restore both.
    recovery::delete_obsolete_records(host).await?;
    host.write_prepared(id, home, at).await
}

fn set_prepared<H: ParticipantHost>(host: &H, id: TransactionId, home: Home) -> Result<()> {
    let check_at = host.after_ms(H::TIMEOUTS.check_ms);
    host.track(id, |tracked| tracked.check_at = check_at);
    host.set_phase(id, Phase::Prepared { home })
}

/// Stores the intents durably, or only marks them if this is the home. Returns the lower bound of the timestamp.
pub async fn prepare<H: ParticipantHost>(
    host: &H,
    id: TransactionId,
    home: Option<Home>,
    deadline: H::Deadline,
) -> Result<Timestamp> {
    host.await_applied(host.now(), deadline).await?;
    check_committable(host, id, true)?;
    let Some(home) = home else { return mark(host, id, Phase::Marked) };
    host.failpoint("participant.preparing").await;
    check_committable(host, id, true)?;
    let at = mark(host, id, Phase::Writing)?;
    host.participants().borrow_mut().get(id)?.is_decided_by_raft = home == Home::RaftLog;
    let written = in_epoch(host, async || write_prepared(host, id, &home, at).await).await?;
    // Even after an error some of the record may exist, and only an abort removes it.
    set_prepared(host, id, home)?;
    written?;
    host.await_in_sync().await?;
    host.failpoint("participant.prepared").await;
    Ok(at)
}

/// Checks the locks and, with `validates`, the reads. Ends the transaction here unless it has begun to commit.
pub async fn confirm<H: ParticipantHost>(
    host: &H,
    id: TransactionId,
    at: Timestamp,
    validates: bool,
    deadline: H::Deadline,
) -> Result<()> {
    host.await_applied(at, deadline).await?;
    if validates {
        host.validate_most_reads(id, at).await?;
    }
    let phase = phase_of(host, id).filter(|phase| *phase != Phase::Ending).ok_or_else(lost_error)?;
    // Only a master needs its lease: a coordinator that is no master has only reads of global tables here.
    if host.is_master()? {
        host.check_serving()?;
    }
    if validates {
        host.validate_reads(id, at)?;
    }
    if phase == Phase::Active {
        // Only an active transaction needs this check: in a later phase it was made when the commit began.
        host.check_definitions(id)?;
        host.end(id).await;
    }
    Ok(())
}

/// Commits a transaction as its home, and returns its timestamp.
///
/// Errors: `Unknown` when the decision is in the local log but perhaps not on the replicas. After any other error
/// the transaction is not committed and never will be.
pub async fn decide<H: ParticipantHost>(
    host: &H,
    id: TransactionId,
    at: Option<Timestamp>,
    participants: Vec<ReplicasetName>,
    deadline: H::Deadline,
) -> Result<Timestamp> {
    if !participants.is_empty() {
        host.failpoint("home.deciding").await;
    }
    if !participants.is_empty() || host.participants().borrow().find(id).is_some_and(|it| !it.reads.is_empty()) {
        host.await_applied(host.now(), deadline).await?;
        host.validate_most_reads(id, at.unwrap_or(Timestamp::MAX)).await?;
    }
    let is_small = fits_one_box_transaction(host, &intents_of(host, id)?);
    check_committable(host, id, !is_small)?;
    // The check has discarded the rows of temporary tables that were dropped.
    let intents = intents_of(host, id)?;
    if !is_small {
        mark(host, id, Phase::Marked)?;
    }
    let at = at.unwrap_or_else(|| host.tick());
    host.observe(at);
    host.validate_reads(id, at)?;
    host.unpin_all(id);
    let decision = Decision { at, participants };
    if is_small {
        decide_with_rows(host, id, &intents, decision).await?;
    } else {
        // Intents are freed in steps only if nothing else refers to them.
        drop(intents);
        decide_then_apply(host, id, decision, deadline).await?;
    }
    Ok(at)
}

async fn decide_with_rows(
    host: &impl ParticipantHost,
    id: TransactionId,
    intents: &[TableIntents],
    decision: Decision,
) -> Result<()> {
    let is_distributed = !decision.participants.is_empty();
    let (phase, _in_flight) = (phase_of(host, id).ok_or_else(lost_error)?, host.begin_in_flight()?);
    if is_distributed {
        host.check_in_sync()?;
    }
    let mut written = host.begin_writing_rows()?;
    host.set_phase(id, Phase::Writing)?;
    let epoch = host.epoch();
    let logged = host.write_rows_with_decision(id, intents, &decision, &mut written).await;
    let logged = logged.inspect_err(|_| host.on_failed_write(intents));
    match (&logged, host.epoch() == epoch) {
        (Ok(()), true) => host.end(id).await,
        // The table's new index is being finished, and the coordinator tries again.
        (Err(error), true) if error.code == Code::NotReady => host.set_phase(id, phase)?,
        (Err(_), true) => host.end(id).await,
        (_, false) => {}
    }
    logged?;
    let is_replicated = is_distributed || intents.iter().any(|intents| intents.rows.borrow().layout().is_replicated());
    let acknowledged = if is_replicated { host.await_rows_in_sync(written).await } else { Ok(()) };
    if is_distributed && host.epoch() == epoch {
        host.failpoint("home.decided").await;
        delivery::deliver(host, id, decision);
    }
    acknowledged
}

/// Commits rows that do not fit in one box transaction: the home prepares like any other participant.
async fn decide_then_apply<H: ParticipantHost>(
    host: &H,
    id: TransactionId,
    mut decision: Decision,
    deadline: H::Deadline,
) -> Result<()> {
    let home = host.own_replicaset()?;
    let (at, prepared_at) = (decision.at, mark(host, id, Phase::Writing)?);
    decision.participants.push(home.clone());
    let home = Home::Replicaset(home);
    let write_records = async || {
        write_prepared(host, id, &home, prepared_at).await?;
        host.participants().borrow_mut().get(id)?;
        host.write_decision(id, &decision).await
    };
    let logged = in_epoch(host, write_records).await.map_err(|error| Error { code: Code::Unknown, ..error })?;
    set_prepared(host, id, home)?;
    logged?;
    let acknowledged = host.await_in_sync().await;
    host.failpoint("home.decided").await;
    // Applying now spares the client's next statement the wait. After an error, the delivery applies the rows.
    if acknowledged.is_ok() {
        _ = finish(host, id, at, deadline).await;
    }
    delivery::deliver(host, id, decision);
    acknowledged
}

/// Applies the rows of a prepared transaction that is committed, and waits until the replicas have them.
pub async fn finish<H: ParticipantHost>(
    host: &H,
    id: TransactionId,
    at: Timestamp,
    deadline: H::Deadline,
) -> Result<()> {
    host.observe(at);
    host.failpoint("participant.finishing").await;
    // The transaction's global rows must be visible here no later than its sharded ones.
    if host.participants().borrow().find(id).is_some_and(|it| it.is_decided_by_raft) {
        host.await_applied(at, deadline).await?;
    }
    host.await_not_writing(id, deadline).await?;
    host.check_serving()?;
    let Some(Phase::Prepared { home }) = phase_of(host, id) else {
        // An earlier request has applied the rows, so only wait until the replicas have them.
        return host.await_visible_in_sync().await;
    };
    host.unpin_all(id);
    if home == Home::RaftLog {
        host.on_raft_commit(at);
    }
    host.set_phase(id, Phase::Writing)?;
    let mut written = host.begin_writing_rows()?;
    if let Err(error) = in_epoch(host, async || host.apply_prepared(id, at, &mut written).await).await? {
        host.on_failed_write(&intents_of(host, id)?);
        return set_prepared(host, id, home).and(Err(error));
    }
    host.end(id).await;
    host.await_rows_in_sync(written).await?;
    host.failpoint("participant.finished").await;
    Ok(())
}

/// Ends a transaction that will not commit, unless a fiber is writing it.
pub async fn release(host: &impl ParticipantHost, id: TransactionId) -> Result<()> {
    match phase_of(host, id) {
        Some(Phase::Active | Phase::Marked) => host.end(id).await,
        // Abort only without a stored decision: this instance may be the home, and may have decided to commit.
        Some(Phase::Prepared { .. }) if host.read_decision(id)?.is_none() => {
            host.set_phase(id, Phase::Writing)?;
            // The abort is final, so a full disk need not keep the rows locked.
            host.obsolete_records().add(id);
            _ = in_epoch(host, async || recovery::delete_obsolete_records(host).await).await?;
            host.end(id).await;
        }
        _ => {}
    }
    Ok(())
}

/// Like `release`, for a transaction that may have committed: if it is prepared, only its home may end it.
pub async fn release_unprepared(host: &impl ParticipantHost, id: TransactionId) -> Result<()> {
    if matches!(phase_of(host, id), Some(Phase::Prepared { .. })) { Ok(()) } else { release(host, id).await }
}

/// Tells a participant the outcome of a transaction whose home this is. One that is unknown here is aborted: only
/// the home's memory could have committed it.
pub async fn outcome(host: &impl ParticipantHost, id: TransactionId) -> Result<Outcome> {
    host.check_serving()?;
    if matches!(phase_of(host, id), Some(Phase::Active | Phase::Marked | Phase::Writing)) {
        return Ok(Outcome::Open);
    }
    let outcome = host.read_decision(id)?.map_or(Outcome::Aborted, |decision| Outcome::Committed(decision.at));
    // Wait for the replicas before answering, so that a failover cannot change the outcome.
    host.await_visible_in_sync().await?;
    host.check_serving().map(|()| outcome)
}
