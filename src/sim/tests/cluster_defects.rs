//! Tests the cluster simulator itself: each injected defect must violate the expected invariant on some seed.

use sim::cluster::run;
use sim::{Defect, Options};
use std::ops::RangeInclusive;

/// Runs seeds until the invariant is violated.
fn assert_detected(defect: Defect, seeds: RangeInclusive<u64>, invariant: &str) {
    let mut others = Vec::new();
    for seed in seeds.clone() {
        let are_upgraded = defect == Defect::RaisesFormatEarly;
        let has_programs = invariant.starts_with("once") || invariant == "one_holder";
        let has_tiers = matches!(invariant, "in_tier" | "one_owner" | "copies" | "rest");
        let loses_folder = defect == Defect::TrustsAddresses;
        let options =
            Options { defect: Some(defect), are_upgraded, has_tiers, has_programs, loses_folder, ..Options::new(seed) };
        let Err(failure) = run(options) else { continue };
        if failure.message.starts_with(invariant) {
            println!("{defect:?} is noticed by seed {seed}");
            return;
        }
        others.push(format!("seed {seed}: {}", failure.message));
    }
    panic!("{defect:?} does not break {invariant} on the seeds {seeds:?}, but {others:?}");
}

#[test]
fn acknowledging_without_replicas_loses_writes() {
    assert_detected(Defect::AcknowledgesAlone, 1..=100, "acknowledged");
}

#[test]
fn skipping_the_divergence_check_resurrects_lost_writes() {
    assert_detected(Defect::IgnoresSwitchPoints, 1..=300, "acknowledged");
}

/// Found by seed 46: a term begins before it has a master, and its switch point is known only once it has one.
#[test]
fn following_before_the_switch_point_is_known_resurrects_lost_writes() {
    assert_detected(Defect::FollowsEarly, 201..=400, "acknowledged");
}

#[test]
fn a_format_that_is_raised_early_reaches_instances_that_cannot_read_it() {
    assert_detected(Defect::RaisesFormatEarly, 1..=50, "format");
}

#[test]
fn clock_jumps_cause_two_masters() {
    assert_detected(Defect::ClockJumps, 1..=300, "one_master");
}

#[test]
fn a_stale_incarnation_keeps_an_instance_offline() {
    assert_detected(Defect::KeepsIncarnation, 1..=1000, "liveness");
}

#[test]
fn writes_accepted_by_a_move_source_during_the_handover_are_lost() {
    assert_detected(Defect::WritesWhileClosed, 1..=300, "acknowledged");
}

/// The original bug: an in-sync member with more rows than the others was skipped when a master was chosen.
#[test]
fn a_new_leader_that_does_not_wait_for_reports_marks_healthy_instances_offline() {
    assert_detected(Defect::MarksUnreportedOffline, 1..=100, "accuracy");
}

#[test]
fn counting_lag_from_before_a_takeover_removes_healthy_followers() {
    assert_detected(Defect::BlamesNewFollowers, 1..=300, "accuracy");
}

/// The original bug: a replica that was removed from the in-sync set for not acknowledging was added again because of
/// an older report, although the master had acknowledged writes without it in between.
#[test]
fn stale_reports_add_members_that_lack_writes_to_the_in_sync_set() {
    assert_detected(Defect::TrustsOldPromises, 2351..=2450, "acknowledged");
}

/// A new master has no rows of its own yet, so a replica that is far behind has all of them.
#[test]
fn comparing_only_the_masters_own_rows_marks_a_lagging_member_in_sync() {
    let with = |defect, seed| run(Options { defect, has_programs: true, ..Options::new(seed) }).map_err(|f| f.message);
    let defect = Some(Defect::ComparesOwnRowsOnly);
    assert!(with(defect, 3510).is_err_and(|what| what.starts_with("acknowledged")));
    with(None, 3510).unwrap();
    // Here a replica is removed because its disk stalls, which does not violate `accuracy`.
    with(defect, 1927).unwrap();
}

/// Needs two of three voters to diverge at once, which few seeds do.
#[test]
fn discarding_data_based_on_a_stale_voter_list_loses_the_majority() {
    assert_detected(Defect::WipesAtOnce, 401..=600, "liveness");
}

/// The original bug: two of three voters discarded their data after a restart, because their catalogs listed them as
/// joining.
#[test]
fn treating_a_restart_as_the_first_start_loses_the_majority() {
    assert_detected(Defect::ForgetsEarlierIncarnations, 9201..=9300, "liveness");
}

#[test]
fn committing_task_completion_separately_from_its_effects_duplicates_them() {
    assert_detected(Defect::CommitsDoneSeparately, 1..=500, "once: effect");
}

#[test]
fn ignoring_tokens_lets_a_former_worker_complete_a_task() {
    assert_detected(Defect::IgnoresTokens, 1..=500, "once: attempt");
}

#[test]
fn running_a_task_before_its_start_is_acknowledged_runs_it_twice() {
    assert_detected(Defect::RunsEarly, 1..=500, "once: task");
}

#[test]
fn follow_ups_sent_before_acknowledgement_are_duplicated() {
    assert_detected(Defect::SendsEarly, 1..=500, "once: effect");
}

#[test]
fn committing_a_schedule_cursor_separately_fires_a_period_twice() {
    assert_detected(Defect::CommitsCursorSeparately, 1..=500, "once");
}

#[test]
fn dropping_idempotency_keys_in_a_move_reruns_tasks() {
    assert_detected(Defect::ForgetsKeys, 1..=500, "once");
}

#[test]
fn not_waiting_for_the_old_singleton_lease_gives_two_holders() {
    assert_detected(Defect::SkipsLeaseWait, 1..=500, "one_holder");
}

#[test]
fn storing_rows_that_arrive_after_a_relocation_leaves_them_in_the_wrong_tier() {
    assert_detected(Defect::StoresLateRows, 1..=500, "in_tier");
}

#[test]
fn switching_tiers_without_blocking_the_source_lets_both_accept_writes() {
    assert_detected(Defect::SwitchesUnsealed, 1..=500, "one_owner");
}

#[test]
fn unused_spares_leave_rows_under_replicated() {
    assert_detected(Defect::OverlooksSpares, 1..=500, "copies");
}

#[test]
fn inflated_size_reports_after_a_move_keep_buckets_moving_forever() {
    assert_detected(Defect::InflatesSizes, 1..=500, "rest");
}

/// The cluster counts on log entries that the process at the founder's address never had.
#[test]
fn trusting_a_second_cluster_by_its_address_loses_durable_entries() {
    assert_detected(Defect::TrustsAddresses, 1..=50, "durability");
}
