//! Balancing over many clusters, and in large ones. With `--nocapture` the tests print what they have measured.
//! `BALANCE_CASES` sets the number of random clusters (1000).

mod world;

use catalog::Op;
use governor::placement_plan::PlacementPlan;
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use sharding::BucketRange;
use std::time::{Duration, Instant};
use world::World;

fn dice() -> impl FnMut(u64) -> u64 {
    let mut rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    move |below| rng.next_u64() % below
}

/// A converged cluster with instances in three zones.
fn cluster(instances: u64, factor: u32, buckets: u32) -> World {
    let mut world = World::with_table("1", factor, buckets).unwrap();
    world.request(world::setting("move_buckets_max", 100_000), &mut String::new()).unwrap();
    for number in 2..=instances {
        world.join(&format!("i{number}"), &(number % 3).to_string(), "default").unwrap();
    }
    world.rebalance(&mut String::new()).unwrap();
    world
}

/// The bytes of each replicaset, and those that its weight would give it.
fn shares(world: &mut World) -> Vec<(f64, f64)> {
    world.take_survey();
    let (bytes, replicasets) = (PlacementPlan::of(&world.view()).bytes, &world.state.topology.replicasets);
    let mean = bytes.values().sum::<u64>() as f64 / replicasets.values().map(|of| f64::from(of.weight)).sum::<f64>();
    replicasets.values().map(|of| (bytes[&of.name] as f64, mean * f64::from(of.weight))).collect()
}

#[test]
fn random_clusters_converge_and_move_little_more_than_they_must() {
    let (mut dice, mut worst, mut sums) = (dice(), 0f64, (0.0, 0.0));
    let sizes: Vec<World> = (2..=8).map(|replicasets| cluster(replicasets, 1, 600)).collect();
    let cases: u32 = std::env::var("BALANCE_CASES").map_or(1_000, |text| text.parse().expect("a number of cases"));
    for case in 0..cases {
        let mut world = sizes[dice(7) as usize].clone();
        // Sizes differ by up to 64 times, and some buckets in a row are up to 4 times heavier.
        let (spread, heavy, times) = (1 + dice(6), dice(600) as u32, 1 + dice(4));
        for bucket in 1..=600 {
            world
                .rows
                .insert(bucket, (((4_096 + dice(4_096)) << dice(spread)) * if bucket < heavy { times } else { 1 }, 0));
        }
        (0..dice(3)).for_each(|new| _ = world.join(&format!("n{new}"), "", "default").unwrap());
        for name in world.state.topology.replicasets.clone().keys().skip(1) {
            world
                .request(world::weight(name.as_str(), [0, 1, 1, 1, 1, 2, 3][dice(7) as usize]), &mut String::new())
                .unwrap();
        }
        let fewest: f64 = shares(&mut world).iter().map(|(has, share)| (has - share).max(0.0)).sum();
        world.rebalance(&mut String::new()).unwrap();
        let (moved, largest) = (world.moved_bytes as f64, world.rows.values().max().unwrap().0 as f64);
        let tolerance = if moved > 0.0 { 0.03 } else { 0.1 };
        for (has, share) in shares(&mut world) {
            assert!(
                (has - share).abs() <= (tolerance * share).max(largest).min(share),
                "case {case}: {has} of {share}"
            );
        }
        assert!(moved <= 1.2 * fewest, "case {case}: {moved} bytes moved where {fewest} would do");
        (worst, sums) = (worst.max(moved / fewest), (sums.0 + moved, sums.1 + fewest));
    }
    println!("bytes moved against those above the shares: {:.3} in all, {worst:.3} at worst", sums.0 / sums.1);
}

/// Runs until convergence; returns the duration of the slowest plan.
fn slowest_plan(world: &mut World) -> Duration {
    let mut slowest = Duration::ZERO;
    for _ in 0..10_000 {
        let (view, began) = (world.view(), Instant::now());
        let is_at_rest = governor::plan(&view).is_none();
        slowest = slowest.max(began.elapsed());
        if is_at_rest {
            return slowest;
        }
        world.run_plans(Some(1), &mut String::new()).unwrap();
    }
    panic!("no rest");
}

#[test]
fn a_million_buckets_after_ten_thousand_moves_have_a_small_map() {
    let (mut world, mut dice) = (cluster(3, 1, 1_000_000), dice());
    for first in (50..1_000_000).step_by(100) {
        let from = world.state.placement.owner(first).unwrap().clone();
        let to =
            world.state.topology.replicasets.keys().filter(|to| **to != from).nth(dice(2) as usize).unwrap().clone();
        let start = Op::MoveStart { tier: "default".into(), buckets: BucketRange::new(first, first), from, to };
        world.request(start, &mut String::new()).and_then(|()| world.finish_moves(&mut String::new())).unwrap();
    }
    let ranges = world.state.placement.map(&"default".into()).unwrap().ranges();
    // Each has the name of its owner on the heap.
    let (count, bytes) = (ranges.len(), size_of_val(ranges) + 32 * ranges.len());
    assert!(count > 19_000 && bytes < 10_000_000, "{bytes} bytes in {count} ranges");
    world.rows.extend((1..=1_000_000).step_by(64).map(|bucket| (bucket, (32_768 + dice(32_768), 0))));
    world.take_survey();
    world.moves_held = true;
    world.join("i4", "", "default").unwrap();
    println!("{count} ranges in {bytes} bytes; the slowest plan: {:?}", slowest_plan(&mut world));
    assert!(!world.state.placement.moves.is_empty());
}

#[test]
fn a_cluster_of_a_hundred_instances_recovers_from_the_loss_of_a_replicaset() {
    let mut world = cluster(100, 2, 3_000);
    world.rows.extend((1..=3_000).map(|bucket| (bucket, (1 << 20, 0))));
    world.take_survey();
    let lost = ["i3", "i4"];
    assert!(world.raft.voters.contains(&3));
    lost.iter().for_each(|name| world.kill(name));
    world.pass(2_000);
    let slowest = slowest_plan(&mut world);
    assert!(world.raft.voters.len() == 5 && world.raft.voters.is_disjoint(&[3, 4].into()), "{:?}", world.raft);
    world.request(Op::Recover { lost: lost.map(Into::into).into() }, &mut String::new()).unwrap();
    println!("the slowest plan: {:?}", slowest.max(slowest_plan(&mut world)));
    let view = world.view();
    assert_eq!(view.state.topology.replicasets.keys().filter(|name| view.live_master(name).is_some()).count(), 49);
    assert_eq!(PlacementPlan::of(&view).work, []);
}
