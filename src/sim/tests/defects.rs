//! Tests the Raft simulator itself: each injected defect must violate the expected invariants on some seed.

use sim::{AppendOnlyList, Defect, Options, run};

/// Runs seeds until each of the invariants has been violated.
fn assert_detected(defect: Defect, seeds_max: u64, invariants: &[&str]) {
    let mut missing = invariants.to_vec();
    let mut others = Vec::new();
    for seed in 1..=seeds_max {
        let Err(failure) = run::<AppendOnlyList>(Options { defect: Some(defect), ..Options::new(seed) }) else {
            continue;
        };
        match missing.iter().position(|invariant| failure.message.starts_with(invariant)) {
            Some(at) => drop(missing.remove(at)),
            None => others.push(failure.message),
        }
        if missing.is_empty() {
            println!("{defect:?} is noticed within {seed} seeds");
            return;
        }
    }
    panic!("{defect:?} does not break {missing:?} on {seeds_max} seeds, but {others:?}");
}

#[test]
fn a_vote_that_is_not_persisted_allows_two_leaders() {
    assert_detected(Defect::ForgetsVote, 2000, &["one_leader"]);
}

#[test]
fn sending_before_the_disk_sync_loses_acknowledged_writes() {
    assert_detected(Defect::SendsBeforeDurable, 2000, &["commit", "durability"]);
}

#[test]
fn a_disk_that_loses_synced_writes_is_detected() {
    assert_detected(Defect::LosesSyncedWrites, 100, &["durability"]);
}

#[test]
fn an_instance_that_restarts_with_an_empty_disk_is_detected() {
    assert_detected(Defect::RestartsEmpty, 100, &["durability"]);
}

#[test]
fn reads_without_asking_the_leader_are_stale() {
    assert_detected(Defect::ReadsLocally, 100, &["linearizable"]);
}

#[test]
fn diverging_states_are_detected() {
    assert_detected(Defect::AppliesDifferently, 100, &["agreement"]);
}

#[test]
fn a_command_applied_twice_is_detected() {
    assert_detected(Defect::AppliesTwice, 100, &["agreement"]);
}

#[test]
fn a_cluster_that_does_not_recover_is_detected() {
    assert_detected(Defect::ClockStops, 20, &["liveness"]);
}
