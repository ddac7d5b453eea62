//! Tests the simulation of transactions: each planted defect must violate the expected invariant on some seed.
//!
//! A range begins at a seed that is known to do so. The rest of it is for when a change alters what seeds do.

use sim::cluster::run;
use sim::{Defect, Options};
use std::ops::RangeInclusive;

/// Runs seeds until the invariant is violated. The same seed must pass without the defect.
fn assert_detected(defect: Defect, seeds: RangeInclusive<u64>, invariant: &str) {
    let has_tiers = matches!(defect, Defect::KeepsLocksAcrossTiers | Defect::SwitchesDuringCommits);
    let mut others = Vec::new();
    for seed in seeds.clone() {
        let options = Options { has_transactions: true, has_tiers, ..Options::new(seed) };
        let Err(failure) = run(Options { defect: Some(defect), ..options }) else { continue };
        if failure.message.starts_with(invariant) {
            println!("{defect:?} is noticed by seed {seed}");
            run(options).map_err(|failure| failure.message).unwrap();
            return;
        }
        others.push(format!("seed {seed}: {}", failure.message));
    }
    panic!("{defect:?} does not break {invariant} on the seeds {seeds:?}, but {others:?}");
}

#[test]
fn a_pin_that_does_not_wait_misses_acknowledged_commits() {
    assert_detected(Defect::PinsWithoutWaiting, 34..=500, "fresh");
}

#[test]
fn a_read_that_passes_prepared_rows_misses_acknowledged_commits() {
    assert_detected(Defect::ReadsPastPreparedRows, 1..=500, "fresh");
}

#[test]
fn a_snapshot_whose_timestamp_is_not_delivered_to_all_gets_later_writes() {
    assert_detected(Defect::WithholdsSnapshotTimestamp, 7..=500, "snapshot");
}

#[test]
fn messages_without_clocks_break_snapshots() {
    assert_detected(Defect::SendsNoClocks, 3..=500, "snapshot");
}

#[test]
fn a_new_master_with_an_old_clock_breaks_snapshots() {
    assert_detected(Defect::KeepsOldClock, 2..=500, "snapshot");
}

#[test]
fn an_unmarked_home_commits_below_snapshots_that_have_read_it() {
    assert_detected(Defect::LeavesHomeUnmarked, 2..=500, "snapshot");
}

#[test]
fn a_commit_without_confirmed_locks_misses_a_change_of_a_locked_row() {
    assert_detected(Defect::IgnoresLostLocks, 38..=500, "isolated");
}

#[test]
fn an_outcome_that_is_told_before_it_is_replicated_tears_a_commit() {
    assert_detected(Defect::TellsOutcomeEarly, 30..=500, "atomic");
}

#[test]
fn a_decision_that_is_deleted_early_loses_acknowledged_rows() {
    assert_detected(Defect::DeletesDecisionEarly, 2..=500, "fresh");
}

#[test]
fn a_global_write_that_is_answered_early_is_missed_by_other_instances() {
    assert_detected(Defect::AnswersGlobalWriteEarly, 19..=500, "fresh");
}

#[test]
fn moving_unreplicated_rows_leaves_a_transaction_prepared() {
    assert_detected(Defect::MovesUnreplicatedRows, 20..=500, "liveness");
}

#[test]
fn a_new_master_that_forgets_prepared_transactions_never_deletes_their_records() {
    assert_detected(Defect::ForgetsPrepared, 1..=500, "liveness");
}

#[test]
fn unvalidated_reads_are_not_serializable() {
    assert_detected(Defect::SkipsValidation, 3..=500, "isolated");
}

#[test]
fn children_that_follow_intermediate_keys_lose_their_parents() {
    assert_detected(Defect::FollowsIntermediateKeys, 1..=500, "references");
}

#[test]
fn a_child_that_does_not_lock_its_parent_escapes_a_cascade() {
    assert_detected(Defect::LeavesParentUnlocked, 10..=500, "references");
}

#[test]
fn a_lock_that_stays_in_the_old_tier_misses_a_change_in_the_new_one() {
    assert_detected(Defect::KeepsLocksAcrossTiers, 1..=500, "isolated");
}

#[test]
fn a_switch_of_tiers_during_a_commit_loses_acknowledged_rows() {
    assert_detected(Defect::SwitchesDuringCommits, 26..=500, "fresh");
}

#[test]
fn a_bucket_that_moves_before_its_locks_are_restored_leaves_a_transaction_prepared() {
    assert_detected(Defect::MovesBeforeRestoringLocks, 82..=10_000, "liveness");
}
