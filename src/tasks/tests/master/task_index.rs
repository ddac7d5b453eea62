//! The order in which tasks are picked.

use crate::{BUCKETS, Master};
use proptest::prelude::*;
use serde_json::json;
use tasks::rules::{self, Interruption};
use tasks::{Queue, TaskIndex, TaskState};

#[test]
fn queues_are_served_by_weight_and_gain_no_credit_while_idle() {
    let mut master = Master::new();
    master.index.configure(&[("heavy".into(), Queue { weight: 3, ..Queue::default() })].into());
    let fill = |master: &mut Master, queue| (0..300).for_each(|key| _ = master.submit(key, json!({"queue": queue})));
    fill(&mut master, "light");
    (0..100).for_each(|_| _ = master.next());
    fill(&mut master, "heavy");
    let heavy = (0..200).filter(|_| master.next().unwrap().queue() == "heavy").count();
    assert!((149..=151).contains(&heavy), "{heavy}");
}

#[test]
fn a_clock_that_is_set_back_changes_no_order() {
    let mut master = Master::new();
    let first = master.submit(1, json!({})).unwrap();
    (master.now_us, master.index) = (0, TaskIndex::new(BUCKETS));
    master.read_all();
    let second = master.submit(1, json!({})).unwrap();
    assert!(master.index.is_from_previous_master(&first) && !master.index.is_from_previous_master(&second));
    assert_eq!([master.next(), master.next()], [Some(first), Some(second)]);
}

/// Drains the index and returns its contents.
fn contents(master: &mut Master) -> impl std::fmt::Debug + PartialEq + use<> {
    master.read_all();
    let mut offered: Vec<_> = std::iter::from_fn(|| master.next()).map(|task| task.id()).collect();
    offered.dedup();
    let TaskIndex { timers, history, .. } = &mut master.index;
    (offered, timers.take(i64::MAX, usize::MAX), history.take(i64::MAX, usize::MAX), master.index.bytes())
}

proptest! {
    #[test]
    fn the_index_matches_a_fresh_one_after_concurrent_writes_and_bucket_moves(steps: Vec<(u8, u8)>) {
        let mut master = Master::new();
        for (kind, number) in steps {
            let task = master.rows.values().cycle().nth(number.into()).cloned();
            match (kind % 10, task) {
                (0, _) => _ = master.index.set_owned_buckets(|bucket| number >> bucket & 1 == 1),
                (1..=3, _) => _ = master.read_one(),
                (4, Some(task)) if task.state == TaskState::Waiting => _ = master.start(&task),
                (5, Some(task)) if task.state == TaskState::Running => {
                    rules::interrupt(&mut master, &task, Interruption::Released).unwrap();
                }
                (6, Some(task)) => _ = rules::cancel(&mut master, task),
                (7, Some(task)) => _ = rules::retry(&mut master, &task),
                (8, _) => _ = master.submit(number.into(), json!({"delay": 5, "expires": 5})),
                _ => _ = master.submit(number.into(), json!({"priority": number % 3})),
            }
        }
        let kept = contents(&mut master);
        master.index = TaskIndex::new(BUCKETS);
        prop_assert_eq!(kept, contents(&mut master));
    }
}

#[test]
fn task_creation_times_are_correct_again_after_the_clock_was_far_ahead() {
    let mut master = Master::new();
    let right_us = std::mem::replace(&mut master.now_us, 1 << 50);
    master.submit(1, json!({})).unwrap();
    master.now_us = right_us;
    assert_eq!([1, 2].map(|key| master.submit(key, json!({})).unwrap().created_us), [right_us, right_us + 1]);
}
