//! Tests which commits a read waits for.

use crate::memory::{ITEMS, Master, TRUNCATION, id, ordered_key, row};
use crate::reference::Action;
use model::Timestamp;
use sharding::BucketRange;
use transactions::Participants;
use transactions::participant::Horizon::{Latest, Snapshot};
use transactions::participant::{ReadScope, StuckCommits};

const PREPARED: Timestamp = Timestamp { index: 5, counter: 3 };
const EARLIER: Timestamp = Timestamp { index: 5, counter: 2 };
const LATER: Timestamp = Timestamp { index: 6, counter: 0 };

/// Transaction 1 has inserted row (3, 1) and deleted row (7, 1). It has only locked row (9, 1), whose insert failed.
fn open() -> Participants {
    let master = Master::new([((7, 1), row(1)), ((9, 2), row(1))]);
    for operation in [((3, 1), Action::Insert(row(1))), ((7, 1), Action::Delete), ((9, 1), Action::Insert(row(1)))] {
        master.run(master.attempt(id(1)), operation).unwrap();
    }
    master.participants.into_inner()
}

fn prepared() -> Participants {
    let mut participants = open();
    assert_eq!(participants.mark(id(1), PREPARED), Ok(PREPARED));
    participants
}

#[test]
fn a_read_waits_for_changes_in_its_scope_that_are_prepared_up_to_its_horizon() {
    let (participants, range) = (prepared(), BucketRange::new);
    let scopes = [
        (ReadScope::Table, true),
        (ReadScope::Key(&ordered_key((3, 1))), true),
        (ReadScope::Key(&ordered_key((7, 1))), true),
        (ReadScope::Key(&ordered_key((3, 2))), false),
        (ReadScope::Key(&ordered_key((9, 1))), false),
        (ReadScope::Buckets(&[range(1, 3)]), true),
        (ReadScope::Buckets(&[range(7, 30)]), true),
        (ReadScope::Buckets(&[range(1, 2), range(7, 7)]), true),
        (ReadScope::Buckets(&[range(1, 2), range(4, 6), range(8, 30)]), false),
        (ReadScope::Buckets(&[]), false),
    ];
    for (scope, is_changed) in scopes {
        for (at, is_due) in [(EARLIER, false), (PREPARED, true), (LATER, true)] {
            for horizon in [Latest(at), Snapshot(at)] {
                let expected = (is_changed && is_due).then_some(id(1));
                assert_eq!(participants.awaited_commit(ITEMS, scope, horizon), expected, "{scope:?} at {horizon:?}");
                assert_eq!(participants.awaited_commit(ITEMS + 1, scope, horizon), None);
            }
        }
    }
}

#[test]
fn only_a_read_of_the_newest_rows_waits_for_a_later_commit_that_is_partly_applied() {
    let mut participants = prepared();
    participants.get(id(1)).unwrap().is_partly_applied = true;
    assert_eq!(participants.awaited_commit(ITEMS, ReadScope::Table, Latest(EARLIER)), Some(id(1)));
    assert_eq!(participants.awaited_commit(ITEMS, ReadScope::Table, Snapshot(EARLIER)), None);
}

#[test]
fn a_transaction_is_awaited_from_its_first_mark_until_it_begins_to_end() {
    let awaited = |participants: &Participants| participants.awaited_commit(ITEMS, ReadScope::Table, Latest(PREPARED));
    assert_eq!(awaited(&open()), None);
    let mut participants = prepared();
    assert_eq!(participants.mark(id(1), LATER), Ok(PREPARED));
    assert_eq!(awaited(&participants), Some(id(1)));
    assert!(!participants.end(id(1), 1));
    assert_eq!(awaited(&participants), None);
}

#[test]
fn a_stuck_commit_is_read_from_its_intents_from_its_timestamp_on() {
    let mut participants = prepared();
    assert_eq!(participants.stuck_rows(ITEMS, TRUNCATION, Latest(LATER)).count(), 0);
    participants.get(id(1)).unwrap().stuck_at = Some(LATER);
    let awaited = |stuck| participants.find_awaited_commit(ITEMS, ReadScope::Table, Latest(LATER), stuck);
    assert_eq!((awaited(StuckCommits::Overlay), awaited(StuckCommits::Await)), (None, Some(id(1))));
    let count = |truncation, horizon| participants.stuck_rows(ITEMS, truncation, horizon).count();
    assert_eq!([Latest(EARLIER), Snapshot(LATER), Snapshot(PREPARED)].map(|it| count(TRUNCATION, it)), [1, 1, 0]);
    assert_eq!(count(TRUNCATION + 1, Latest(LATER)), 0);
}
