//! Tests the simulation of table locks and drafts: each planted defect must violate the expected invariant.

use sim::cluster::run;
use sim::{Defect, Options};

/// The seeds that are tried after the known one, for when a change alters what seeds do.
const SEEDS_MAX: u64 = 500;

/// Runs seeds until the invariant is violated. The same seed must pass without the defect.
fn assert_detected(defect: Defect, known_seed: u64, invariant: &str) {
    for seed in known_seed..known_seed + SEEDS_MAX {
        let options = Options { has_transactions: true, has_drafts: true, ..Options::new(seed) };
        let Err(failure) = run(Options { defect: Some(defect), ..options }) else { continue };
        println!("{defect:?}, seed {seed}: {}", failure.message);
        if failure.message.starts_with(invariant) {
            run(options).map_err(|failure| failure.message).unwrap();
            return;
        }
    }
    panic!("{defect:?} does not break {invariant}");
}

#[test]
fn a_grant_before_a_lease_has_ended_gives_a_table_two_holders() {
    assert_detected(Defect::GrantsBeforeLeaseEnds, 28, "exclusion");
}

#[test]
fn a_commit_after_an_abort_lacks_its_schema_changes() {
    assert_detected(Defect::CommitsAfterAbort, 1, "whole");
}

#[test]
fn a_master_that_ignores_a_lock_changes_rows_under_its_holder() {
    assert_detected(Defect::IgnoresTableLocks, 25, "stable");
}

#[test]
fn a_successor_that_is_dropped_while_a_savepoint_needs_it_loses_rows() {
    assert_detected(Defect::DropsEarlierSuccessors, 1, "contents");
}

#[test]
fn a_repeated_rollback_undoes_later_steps() {
    assert_detected(Defect::RepeatsRollback, 4, "whole");
}

#[test]
fn a_record_that_nobody_releases_stays_for_ever() {
    assert_detected(Defect::KeepsUnclaimedRecords, 6, "liveness");
}
