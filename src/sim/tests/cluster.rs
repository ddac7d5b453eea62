//! Runs whole clusters on many seeds. `SIM_SEEDS` sets their number (up to 200), and `SIM_SEED` the first one (1).

mod common;

use common::{Total, run_seeds, setting};
use sim::Options;
use sim::cluster::{ClusterReport, run};

impl Total for ClusterReport {
    fn add(&mut self, one: &Self) {
        self.virtual_us += one.virtual_us;
        self.recovery_us = self.recovery_us.max(one.recovery_us);
        self.events += one.events;
        self.entries += one.entries;
        self.elections += one.elections;
        self.writes += one.writes;
        self.reads += one.reads;
        self.refused += one.refused;
        self.crashes += one.crashes;
        self.snapshots += one.snapshots;
        self.member_changes += one.member_changes;
        self.masters += one.masters;
        self.wipes += one.wipes;
        self.moves += one.moves;
        self.tasks += one.tasks;
        self.rollout_steps += one.rollout_steps;
        self.seals += one.seals;
        self.transfers += one.transfers;
        self.expulsions += one.expulsions;
        self.lost_folders += one.lost_folders;
        self.refused_callers += one.refused_callers;
        self.transactions += one.transactions;
        self.drafts += one.drafts;
    }

    fn virtual_us(&self) -> u64 {
        self.virtual_us
    }
}

#[test]
fn all_invariants_hold_on_every_seed() {
    let (first, count) = (setting("SIM_SEED", 1), setting("SIM_SEEDS", 200));
    let total = run_seeds(first, count, |seed, is_traced| run(Options { is_traced, ..Options::new(seed) }));
    if count >= 100 {
        assert_the_runs_were_eventful(&total, count);
    }
}

/// Checks that the runs contained enough faults and activity to be meaningful.
fn assert_the_runs_were_eventful(total: &ClusterReport, count: u64) {
    assert!(total.elections > count, "{total:?}");
    assert!(total.crashes > 3 * count, "{total:?}");
    assert!(total.writes > 100 * count, "{total:?}");
    assert!(total.reads > 50 * count, "{total:?}");
    assert!(total.masters > 4 * count, "{total:?}");
    assert!(total.wipes > count / 20, "{total:?}");
    assert!(total.snapshots > count, "{total:?}");
    assert!(total.moves > count / 2, "{total:?}");
}

#[test]
fn invariants_hold_with_tasks_schedules_and_roles() {
    let (first, count) = (setting("SIM_SEED", 1), setting("SIM_SEEDS", 100));
    let with_programs = |seed, is_traced| run(Options { is_traced, has_programs: true, ..Options::new(seed) });
    let total = run_seeds(first, count, with_programs);
    assert!(
        count < 100 || total.tasks > 100 * count && total.rollout_steps > 10 * count && total.moves > count / 2,
        "{total:?}"
    );
}

#[test]
fn invariants_hold_with_tier_changes_and_replacements() {
    let (first, count) = (setting("SIM_SEED", 1), setting("SIM_SEEDS", 100));
    let total =
        run_seeds(first, count, |seed, is_traced| run(Options { is_traced, has_tiers: true, ..Options::new(seed) }));
    let rarest = total.seals.min(total.transfers).min(total.moves).min(2 * total.expulsions);
    assert!(count < 100 || rarest > count, "{total:?}");
}

#[test]
fn invariants_hold_with_transactions() {
    let (first, count) = (setting("SIM_SEED", 1), setting("SIM_SEEDS", 100));
    let with_transactions = |seed, is_traced| run(Options { is_traced, has_transactions: true, ..Options::new(seed) });
    let total = run_seeds(first, count, with_transactions);
    let counts = total.transactions;
    let commits = counts.two_phase.min(counts.confirmed).min(counts.global);
    let reads = counts.unpinned_reads.min(counts.statement_reads).min(counts.transaction_reads);
    let rare = counts.unknown.min(counts.recovered).min(total.moves).min(3 * counts.deadlocks);
    assert!(count < 100 || commits > 3 * count && reads > 10 * count && rare > count, "{total:?}");
    assert!(count < 100 || counts.large > count && counts.cascades > count / 2, "{total:?}");
}

#[test]
fn invariants_hold_with_transactions_during_moves_between_tiers() {
    let (first, count) = (setting("SIM_SEED", 1), setting("SIM_SEEDS", 200).div_ceil(5));
    let options = |seed| Options { has_transactions: true, has_tiers: true, ..Options::new(seed) };
    let total = run_seeds(first, count, |seed, is_traced| run(Options { is_traced, ..options(seed) }));
    let rarest = total.seals.min(total.transactions.across_relocations).min(total.transactions.two_phase);
    assert!(count < 40 || rarest > count, "{total:?}");
}

#[test]
fn invariants_hold_with_table_locks_and_drafts() {
    let (first, count) = (setting("SIM_SEED", 1), setting("SIM_SEEDS", 40));
    let options = |seed| Options { has_transactions: true, has_drafts: true, ..Options::new(seed) };
    let total = run_seeds(first, count, |seed, is_traced| run(Options { is_traced, ..options(seed) }));
    let counts = total.drafts;
    let rarest = counts.commits.min(counts.copies).min(counts.rollbacks).min(4 * counts.lost).min(total.crashes);
    assert!(count < 40 || rarest > count && counts.locks.min(counts.reads) > 5 * count, "{total:?}");
    assert_eq!(run(options(first)).ok(), run(Options { is_traced: true, ..options(first) }).ok());
}

#[test]
fn a_founder_that_lost_its_folder_is_not_accepted_under_its_old_identity() {
    let (first, count) = (setting("SIM_SEED", 1), setting("SIM_SEEDS", 50));
    let total =
        run_seeds(first, count, |seed, is_traced| run(Options { is_traced, loses_folder: true, ..Options::new(seed) }));
    assert!(count < 20 || total.lost_folders > count / 3 && total.refused_callers > count, "{total:?}");
}

#[test]
fn plans_of_a_deposed_leader_have_no_effect() {
    for seed in [1656, 1671] {
        run(Options { has_tiers: true, ..Options::new(seed) }).map_err(|failure| failure.message).unwrap();
    }
}

/// Instances of the first build and of the newest share a cluster, until the last is upgraded.
#[test]
fn no_instance_receives_a_format_that_its_build_cannot_read() {
    let (first, count) = (setting("SIM_SEED", 1), setting("SIM_SEEDS", 200) / 10);
    let upgraded = |seed, is_traced| run(Options { is_traced, are_upgraded: true, ..Options::new(seed) });
    run_seeds(first, count, upgraded);
}

#[test]
fn runs_are_deterministic() {
    for (seed, has_transactions) in (1..=15).map(|seed| (seed, seed > 10)) {
        let options = Options { has_transactions, ..Options::new(seed) };
        let report = |is_traced| run(Options { is_traced, ..options }).map_err(|f| f.to_string()).unwrap();
        assert_eq!(report(false), report(true), "seed {seed}");
    }
}
