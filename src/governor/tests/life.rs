//! After any random sequence of events the governor converges, proposes nothing that the catalog refuses, and leaves
//! the cluster healthy.

mod world;

use catalog::{InstanceState, Op, ReplicasetState};
use proptest::prelude::*;
use std::collections::BTreeSet;
use world::World;

/// Applies one random event.
fn apply_event(world: &mut World, [kind, a, b, c]: [u8; 4]) {
    let names: Vec<String> = world.state.topology.instances.keys().map(ToString::to_string).collect();
    let name = names[usize::from(a) % names.len()].clone();
    let expelled = world.state.topology.instances[&name.as_str().into()].state == InstanceState::Expelled;
    let replicasets: Vec<String> = world.state.topology.replicasets.keys().map(ToString::to_string).collect();
    let mut said = String::new();
    match kind % 13 {
        0..=3 => _ = world.join(&format!("n{}", b % 12), ["", "a", "b", "c"][usize::from(c % 4)], "default"),
        // Leaders of Raft are not killed: without a leader there is no governor.
        4 | 5 if names.len() > 1 && !world.leads(&name) => world.kill(&name),
        6 | 7 if !expelled => _ = world.restart(&name),
        8 => world.request(world::expel(&name), &mut said).unwrap(),
        9 => {
            let replicaset = &replicasets[usize::from(b) % replicasets.len()];
            world.request(world::weight(replicaset, u32::from(c % 3)), &mut said).unwrap();
        }
        11 if !world.full.remove(&name.as_str().into()) => _ = world.full.insert(name.as_str().into()),
        10 => world.request(world::create_table(&format!("t{}", b % 3)), &mut said).unwrap(),
        _ => {
            world.moves_held = b.is_multiple_of(2);
            world.write(&name, c.into());
        }
    }
    // Diverged instances discard their data as soon as they do not vote.
    for name in world.diverged_instances() {
        if world.state.topology.instances[&name.as_str().into()].state != InstanceState::Expelled {
            world.wipe(&name).unwrap();
        }
    }
    world.pass(2000);
}

/// Checks the invariants that hold once the governor has converged.
fn assert_in_order(world: &World, log: &str) {
    let topology = &world.state.topology;
    for replicaset in topology.replicasets.values() {
        let successors =
            topology.members(&replicaset.name).filter(|m| m.is_online() && replicaset.in_sync.contains(&m.name));
        let master = replicaset.master.as_ref().map(|master| &topology.instances[master]);
        let fine = master.is_some_and(|master| master.is_online()) || successors.count() == 0;
        assert!(fine, "{} could have a master\n{log}", replicaset.name);
    }
    assert!(world.raft.voters.len() % 2 == 1, "{:?}\n{log}", world.raft);
    let known = |i: &&catalog::Instance| i.state != InstanceState::Expelled;
    let members: BTreeSet<u64> = topology.instances.values().filter(known).map(|i| i.raft_id).collect();
    assert_eq!(world.raft.voters.union(&world.raft.learners).copied().collect::<BTreeSet<_>>(), members, "{log}");
    assert!(world.state.placement.maps.len() == 1, "nothing is distributed\n{log}");
    let all_online = topology.instances.values().filter(known).all(|i| i.is_online());
    if all_online && !world.moves_held {
        assert!(world.state.schema.pending.is_empty(), "{log}");
        let map = world.state.placement.map(&"default".into()).unwrap();
        let leaving: Vec<_> = topology.instances.values().filter(|i| i.expelling && known(i)).collect();
        let heavy = |r: &catalog::Replicaset| r.weight > 0 && !topology.is_draining(&r.name);
        let nowhere_to = !topology.replicasets.values().any(heavy);
        assert!(leaving.is_empty() || nowhere_to, "{leaving:?}\n{log}");
        let weigh = |r: &&catalog::Replicaset| r.state == ReplicasetState::Ready && r.weight == 1;
        let counts: Vec<u32> = topology.replicasets.values().filter(weigh).map(|r| map.count_of(&r.name)).collect();
        let (least, most) = (counts.iter().min().unwrap_or(&0), counts.iter().max().unwrap_or(&0));
        assert!(most - least <= 1, "{counts:?}\n{log}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_governor_converges_after_any_events(factor in 1u32..4, events in proptest::collection::vec(any::<[u8; 4]>(), 1..40)) {
        let mut world = World::default();
        world.bootstrap("i1", "", factor).unwrap();
        // Without this setting a move of few buckets at a time takes many steps.
        world.request(Op::PutSetting { name: "move_buckets_max".into(), value: model::Value::Integer(100_000) }, &mut String::new()).unwrap();
        let mut log = String::new();
        for event in events {
            apply_event(&mut world, event);
            if let Err(error) = world.run_plans(None, &mut log) {
                world.show(&mut log).unwrap();
                panic!("{error}\n{log}");
            }
        }
        world.moves_held = false;
        world.full.clear();
        world.pass(700_000);
        world.finish_moves(&mut log).unwrap();
        world.run_plans(None, &mut log).unwrap();
        world.show(&mut log).unwrap();
        assert_in_order(&world, &log);
    }
}
