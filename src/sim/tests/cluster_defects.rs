//! The simulator of whole clusters notices what is built wrongly: each defect breaks the promise that it breaks, on some
//! seed.

use sim::cluster::run;
use sim::{Defect, Options};
use std::ops::RangeInclusive;

/// Runs seeds until the promise was seen to break.
fn assert_noticed(defect: Defect, seeds: RangeInclusive<u64>, promise: &str) {
    let mut others = Vec::new();
    for seed in seeds.clone() {
        let are_upgraded = defect == Defect::RaisesFormatEarly;
        let has_programs = promise.starts_with("once") || promise == "one_holder";
        let has_tiers = matches!(promise, "in_tier" | "one_owner" | "copies" | "rest");
        let loses_folder = defect == Defect::TrustsAddresses;
        let options =
            Options { defect: Some(defect), are_upgraded, has_tiers, has_programs, loses_folder, ..Options::new(seed) };
        let Err(failure) = run(options) else { continue };
        if failure.what.starts_with(promise) {
            println!("{defect:?} is noticed by seed {seed}");
            return;
        }
        others.push(format!("seed {seed}: {}", failure.what));
    }
    panic!("{defect:?} does not break {promise} on the seeds {seeds:?}, but {others:?}");
}

#[test]
fn a_master_that_answers_alone_loses_writes() {
    assert_noticed(Defect::AcknowledgesAlone, 1..=100, "acknowledged");
}

#[test]
fn tails_that_nobody_looks_for_come_back() {
    assert_noticed(Defect::ForgetsCuts, 1..=300, "acknowledged");
}

/// Found by seed 46: a term begins before it has a master, and what it keeps is only known with that.
#[test]
fn members_that_follow_before_they_know_what_was_kept_bring_tails_back() {
    assert_noticed(Defect::FollowsEarly, 201..=400, "acknowledged");
}

#[test]
fn a_format_that_is_raised_early_reaches_instances_that_can_not_read_it() {
    assert_noticed(Defect::RaisesFormatEarly, 1..=50, "format");
}

#[test]
fn clocks_that_leap_make_two_masters() {
    assert_noticed(Defect::ClockLeaps, 1..=300, "one_master");
}

#[test]
fn an_incarnation_that_is_not_looked_at_again_keeps_an_instance_out() {
    assert_noticed(Defect::KeepsIncarnation, 1..=1000, "liveness");
}

#[test]
fn a_source_that_writes_when_it_is_closed_loses_what_it_wrote() {
    assert_noticed(Defect::WritesWhileClosed, 1..=300, "acknowledged");
}

/// A member in sync with more rows than the others was passed over when a master was chosen.
#[test]
fn a_new_leader_that_judges_whom_it_has_not_heard_takes_the_living_for_offline() {
    assert_noticed(Defect::JudgesUnheard, 1..=100, "accuracy");
}

#[test]
fn a_new_master_that_blames_its_followers_is_left_without_them() {
    assert_noticed(Defect::BlamesNewFollowers, 1..=300, "accuracy");
}

/// A replica that had been removed from the in-sync set for acknowledging nothing was added again on a report of the
/// time before; the master had answered writes without it meanwhile.
#[test]
fn promises_of_before_count_members_in_that_lack_writes() {
    assert_noticed(Defect::TrustsOldPromises, 2351..=2450, "acknowledged");
}

/// A new master has no rows of its own yet, so a replica that is far behind has all of them.
#[test]
fn a_master_that_compares_only_its_own_rows_counts_in_a_member_without_those_of_the_last() {
    let with = |defect, seed| run(Options { defect, has_programs: true, ..Options::new(seed) }).map_err(|f| f.what);
    let defect = Some(Defect::ComparesOwnRowsOnly);
    assert!(with(defect, 3510).is_err_and(|what| what.starts_with("acknowledged")));
    with(None, 3510).unwrap();
    // Here a replica is removed because its disk stalls, which is no inaccuracy.
    with(defect, 1927).unwrap();
}

/// Takes two of three voters that have diverged at once: few seeds have that.
#[test]
fn voters_that_trust_what_they_know_of_their_votes_leave_no_majority() {
    assert_noticed(Defect::WipesAtOnce, 401..=600, "liveness");
}

/// Two of three voters discarded their data in later incarnations that knew of themselves as joining only.
#[test]
fn later_lives_that_take_themselves_for_the_first_leave_no_majority() {
    assert_noticed(Defect::ForgetsEarlierLives, 9201..=9300, "liveness");
}

#[test]
fn done_apart_from_the_effects_doubles_them() {
    assert_noticed(Defect::EndsApart, 1..=500, "once: effect");
}

#[test]
fn tokens_that_are_not_compared_let_a_former_worker_end_a_task() {
    assert_noticed(Defect::IgnoresTokens, 1..=500, "once: attempt");
}

#[test]
fn a_start_that_is_not_acknowledged_is_made_twice() {
    assert_noticed(Defect::RunsEarly, 1..=500, "once: task");
}

#[test]
fn follow_ups_that_leave_before_their_cause_is_safe_are_doubled() {
    assert_noticed(Defect::SendsEarly, 1..=500, "once: effect");
}

#[test]
fn a_period_apart_from_its_task_fires_twice() {
    assert_noticed(Defect::FiresApart, 1..=500, "once");
}

#[test]
fn keys_that_a_move_forgets_let_tasks_run_again() {
    assert_noticed(Defect::ForgetsKeys, 1..=500, "once");
}

#[test]
fn a_seat_that_is_taken_at_once_has_two_holders() {
    assert_noticed(Defect::SitsAtOnce, 1..=500, "one_holder");
}

#[test]
fn rows_that_are_stored_late_lie_outside_their_tier() {
    assert_noticed(Defect::StoresLateRows, 1..=500, "in_tier");
}

#[test]
fn a_switch_without_a_seal_has_two_tiers_take_writes() {
    assert_noticed(Defect::SwitchesUnsealed, 1..=500, "one_owner");
}

#[test]
fn spares_that_nobody_sends_leave_rows_with_fewer_copies_than_they_could_have() {
    assert_noticed(Defect::OverlooksSpares, 1..=500, "copies");
}

#[test]
fn sizes_that_depend_on_the_last_move_keep_buckets_moving() {
    assert_noticed(Defect::Overweighs, 1..=500, "rest");
}

/// The cluster counts on log entries that the process at the founder's address never had.
#[test]
fn a_second_cluster_at_a_trusted_address_lacks_what_was_durable_there() {
    assert_noticed(Defect::TrustsAddresses, 1..=50, "durability");
}
