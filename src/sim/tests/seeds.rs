//! Runs the Raft simulation on many seeds. `SIM_SEEDS` sets their number (1000), and `SIM_SEED` the first one (1).

mod common;

use common::{Total, setting};
use sim::{AppendOnlyList, Catalog, Options, RunFailure, RunReport, StateMachine, run};

impl Total for RunReport {
    fn add(&mut self, one: &Self) {
        self.virtual_us += one.virtual_us;
        self.recovery_us = self.recovery_us.max(one.recovery_us);
        self.events += one.events;
        self.entries += one.entries;
        self.elections += one.elections;
        self.writes += one.writes;
        self.reads += one.reads;
        self.crashes += one.crashes;
        self.snapshots += one.snapshots;
        self.truncations += one.truncations;
        self.member_changes += one.member_changes;
    }

    fn virtual_us(&self) -> u64 {
        self.virtual_us
    }
}

fn run_seeds<M: StateMachine>(first: u64, count: u64) -> RunReport {
    common::run_seeds(first, count, |seed, is_traced| run::<M>(Options { is_traced, ..Options::new(seed) }))
}

#[test]
fn all_invariants_hold_on_every_seed() {
    let (first, count) = (setting("SIM_SEED", 1), setting("SIM_SEEDS", 1000));
    let total = run_seeds::<AppendOnlyList>(first, count);
    if count >= 100 {
        assert_the_runs_were_eventful(&total, count);
    }
}

/// The catalog under the same faults: equal logs make equal states, through every restart and snapshot.
#[test]
fn the_catalog_is_the_same_everywhere() {
    run_seeds::<Catalog>(setting("SIM_SEED", 1), setting("SIM_SEEDS", 1000).div_ceil(10));
}

/// Checks that the runs contained enough faults and activity to be meaningful.
fn assert_the_runs_were_eventful(total: &RunReport, count: u64) {
    assert!(total.elections > 3 * count, "{total:?}");
    assert!(total.entries > 100 * count, "{total:?}");
    assert!(total.writes > 50 * count, "{total:?}");
    assert!(total.reads > 20 * count, "{total:?}");
    assert!(total.crashes > 3 * count, "{total:?}");
    assert!(total.snapshots > count, "{total:?}");
    assert!(total.truncations > count / 10, "{total:?}");
    assert!(total.member_changes > 5 * count, "{total:?}");
}

#[test]
fn runs_are_deterministic() {
    for seed in 1..=10 {
        let report =
            |is_traced| run::<AppendOnlyList>(Options { is_traced, ..Options::new(seed) }).map_err(text).unwrap();
        assert_eq!(report(false), report(true), "seed {seed}");
    }
    let digest = |seed| run::<AppendOnlyList>(Options::new(seed)).map_err(text).unwrap().digest;
    assert_ne!(digest(1), digest(2));
}

fn text(failure: Box<RunFailure>) -> String {
    failure.to_string()
}
