//! Instances end up optimally spread over zones, whatever the order in which they join.

mod world;

use world::World;

const INSTANCES_MAX: usize = 8;
const ZONES: usize = 4;

/// Counts the pairs of members that share a zone.
fn count_overlaps<T: PartialEq>(zones: &[T]) -> usize {
    (0..zones.len()).map(|at| zones[..at].iter().filter(|zone| **zone == zones[at]).count()).sum()
}

/// Finds by brute force the fewest such pairs among the largest possible number of complete replicasets.
fn best(zones: &[usize], factor: usize) -> usize {
    let with = |chosen: u32| {
        let part = |bit| (0..zones.len()).filter(|at| chosen >> at & 1 == bit).map(|at| zones[at]).collect::<Vec<_>>();
        count_overlaps(&part(1)) + best(&part(0), factor)
    };
    (0..1u32 << zones.len()).filter(|chosen| chosen.count_ones() as usize == factor).map(with).min().unwrap_or(0)
}

fn assert_best(world: &World, zones: &[usize], factor: usize) {
    let (topology, placement) = (&world.state.topology, &world.state.placement);
    let owners =
        topology.replicasets.values().filter(|of| placement.owns_buckets(&of.name) && of.in_sync.len() == factor);
    let homes: Vec<Vec<_>> =
        owners.map(|of| topology.members(&of.name).map(|one| &one.failure_domain["dc"]).collect()).collect();
    let found = (homes.len(), homes.iter().map(|zones| count_overlaps(zones)).sum());
    assert_eq!(found, (zones.len() / factor, best(zones, factor)), "{zones:?} with {factor} copies: {homes:?}");
}

/// Tries every zone for the next instance, up to renaming of zones. `is_slow`: the cluster converges after each join.
fn explore(world: &World, zones: &[usize], factor: usize, is_slow: bool) {
    let mut rested = world.clone();
    rested.rebalance(&mut String::new()).unwrap_or_else(|error| panic!("{zones:?} with {factor} copies: {error}"));
    assert_best(&rested, zones, factor);
    for zone in (0..ZONES.min(zones.iter().max().unwrap() + 2)).filter(|_| zones.len() < INSTANCES_MAX) {
        let mut next = if is_slow { rested.clone() } else { world.clone() };
        next.join(&format!("i{}", zones.len() + 1), &zone.to_string(), "default").unwrap();
        explore(&next, &[zones, &[zone]].concat(), factor, is_slow);
    }
}

#[test]
fn instances_that_join_one_by_one_are_placed_optimally() {
    (2..=4).for_each(|factor| explore(&World::with_table("0", factor, 12).unwrap(), &[0], factor as usize, true));
}

#[test]
fn instances_that_join_together_are_placed_optimally() {
    (2..=4).for_each(|factor| explore(&World::with_table("0", factor, 12).unwrap(), &[0], factor as usize, false));
}
