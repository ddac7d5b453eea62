//! Fuzzes incoming Raft messages, on a follower among three voters and on a leader.

use crate::harness::{joined, parts};
use cluster::{Cluster, Disk};
use consensus::OutgoingMessage;

#[allow(dead_code, reason = "the tests of consensus use all of it")]
#[path = "../../../../src/consensus/tests/common/mod.rs"]
mod cluster;

/// The first byte selects the receiving node. Each following part is a message, or a tick if it is empty.
pub fn run(data: &[u8]) {
    thread_local!(static DISKS: [Disk; 2] = disks());
    let Some((selector, data)) = data.split_first() else { return };
    let mut cluster = Cluster::default();
    let is_leader = selector % 2 > 0;
    cluster.start(1, DISKS.with(|disks| disks[usize::from(is_leader)].clone()));
    if is_leader {
        let _ = cluster.node(1).campaign();
    }
    for message in parts(data) {
        while cluster.ready(1) || cluster.persist(1) {}
        let node = cluster.node(1);
        let _ = if message.is_empty() { node.tick() } else { node.step(message) };
    }
    while cluster.ready(1) || cluster.persist(1) {}
}

/// Returns the disks of node 1 as one of three voters, and as the only voter with two learners.
fn disks() -> [Disk; 2] {
    [[&[1, 2, 3][..], &[]], [&[1], &[2, 3]]].map(|[voters, learners]| grow_cluster(voters, learners).0)
}

/// The disk of node 1 of a cluster that grew to these members, and the messages that it got.
fn grow_cluster(voters: &[u64], learners: &[u64]) -> (Disk, Vec<Vec<u8>>) {
    let (mut cluster, mut received) = (Cluster::default(), Vec::new());
    cluster.bootstrap(1);
    (2..=3).for_each(|raft_id| cluster.start(raft_id, Disk::default()));
    cluster.node(1).campaign().expect("it is the only voter");
    settle(&mut cluster, &mut received);
    cluster.node(1).propose_members(voters, learners, Vec::new()).expect("it leads");
    settle(&mut cluster, &mut received);
    for step in 0..3 {
        let _ = cluster.node(1).propose(vec![step; 5], Vec::new());
        (0..3).for_each(|_| drop(cluster.node(1).tick()));
        settle(&mut cluster, &mut received);
    }
    let disk = cluster.instances[&1].disk.clone();
    // Let another node lead, if there is another voter.
    let _ = cluster.node(2).campaign();
    settle(&mut cluster, &mut received);
    let _ = cluster.node(2).propose(vec![7; 5], Vec::new());
    settle(&mut cluster, &mut received);
    (disk, received)
}

fn settle(cluster: &mut Cluster, received: &mut Vec<Vec<u8>>) {
    loop {
        for raft_id in 1..=3 {
            while cluster.ready(raft_id) || cluster.persist(raft_id) {}
        }
        let Some((_, OutgoingMessage { to, bytes, .. })) = cluster.queue.pop_front() else { return };
        let _ = cluster.node(to).step(&bytes);
        received.extend((to == 1).then_some(bytes));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (selector, (voters, learners)) in [(&[1, 2, 3][..], &[][..]), (&[1], &[2, 3])].into_iter().enumerate() {
        let received = grow_cluster(voters, learners).1;
        let short = received.iter().filter(|message| message.len() < 1000);
        seeds.extend(short.clone().map(|message| [vec![selector as u8], joined([message])].concat()));
        seeds.push([vec![selector as u8], joined(short)].concat());
    }
    seeds
}
