//! Seeds that once failed, each named after the behaviour that it checks.

use sim::{AppendOnlyList, Options, cluster, run};

fn assert_seeds_pass(seeds: &[u64]) {
    for seed in seeds {
        if let Err(failure) = run::<AppendOnlyList>(Options { is_traced: true, ..Options::new(*seed) }) {
            panic!("{failure}");
        }
    }
}

/// A sole voter elects itself and leads in one step, so its first appends were sent to the learners before the term was
/// on its disk. After a crash it began the same term again, with different entries at the same positions.
#[test]
fn a_sole_voter_sends_nothing_before_its_term_is_on_disk() {
    assert_seeds_pass(&[214, 1408, 1502, 1792, 2072, 2495, 2664, 2818]);
}

/// Two of three voters discarded their data at once: each saw itself as a learner, while its promotion to voter was in
/// flight. The majority was lost for good.
#[test]
fn a_diverged_instance_that_was_ready_restarts_before_discarding_its_data() {
    for seed in [500, 4038] {
        if let Err(failure) = cluster::run(Options { is_traced: true, ..Options::new(seed) }) {
            panic!("{failure}");
        }
    }
}

/// The simulator's own outboxes repeated deliveries faster than one key could process them.
#[test]
fn task_requests_drain_after_the_faults_stop() {
    for seed in [3337, 3418] {
        if let Err(failure) = cluster::run(Options { has_programs: true, ..Options::new(seed) }) {
            panic!("{failure}");
        }
    }
}
