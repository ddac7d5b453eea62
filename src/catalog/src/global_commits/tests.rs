//! The outcomes of transactions whose home is the Raft log.

use super::{ABORTED_MAX, GlobalTableWrite, PreparedTransaction};
use crate::op::FORMAT_WITH_TRANSACTIONS;
use crate::tests::{bootstrap, table};
use crate::{Change, Entry, Op, Outcome, State};
use model::access::ADMIN;
use model::{Code, Format, SchemaChange, TransactionId};

fn apply(state: &mut State, op: Op) -> Result<Vec<Change>, Code> {
    match state.apply(state.index + 1, &Entry::new(op)) {
        Outcome::Applied { changes, .. } => Ok(changes),
        Outcome::Conflict(error) | Outcome::Refused(error) => Err(error.code),
    }
}

/// A cluster with the global tables "a" and "b".
fn cluster() -> State {
    let mut state = State::default();
    apply(&mut state, bootstrap(1)).unwrap();
    if state.format < FORMAT_WITH_TRANSACTIONS {
        apply(&mut state, Op::RaiseFormat { format: FORMAT_WITH_TRANSACTIONS }).unwrap();
    }
    for name in ["a", "b"] {
        let change = SchemaChange::CreateTable { table: table(name, true) };
        apply(&mut state, Op::SchemaPrepare { change, timeout_ms: 0, by: ADMIN }).unwrap();
        let id = state.schema.pending.first().unwrap().id;
        apply(&mut state, Op::SchemaCommit { id }).unwrap();
    }
    state
}

fn id(number: u64) -> TransactionId {
    TransactionId { coordinator: 1, number }
}

/// The changes of a table, checked on this state.
fn write(state: &State, name: &str) -> GlobalTableWrite {
    let table = &state.schema.tables[name];
    let last_write = state.global_commits.last_write(table.id);
    GlobalTableWrite { table: table.id, table_version: table.version, last_write, changes: vec![0x90] }
}

/// The commit of a transaction that began to prepare at this state.
fn commit(state: &State, number: u64, tables: &[&str]) -> Op {
    let writes = tables.iter().map(|name| write(state, name)).collect();
    Op::CommitGlobalRows { writes, prepared: Some(PreparedTransaction { id: id(number), index: state.index }) }
}

fn commit_now(state: &mut State, number: u64, tables: &[&str]) -> Result<Vec<Change>, Code> {
    apply(state, commit(state, number, tables))
}

fn abort(state: &mut State, number: u64) {
    assert_eq!(apply(state, Op::AbortTransaction { id: id(number) }), Ok(vec![Change::TransactionOutcomes]));
}

/// Returns the error of an entry, which must leave the outcomes and the last writes as they were.
fn rejection(state: &mut State, op: Op) -> Code {
    let before = state.global_commits.clone();
    let code = apply(state, op).unwrap_err();
    assert_eq!(state.global_commits, before);
    code
}

#[test]
fn a_commit_is_the_last_write_of_its_tables_and_is_known_until_it_is_forgotten() {
    let mut state = cluster();
    let tables = ["a", "b"].map(|name| state.schema.tables[name].id);
    assert_eq!(commit_now(&mut state, 1, &["a", "b"]), Ok(tables.map(Change::GlobalRows).into()));
    let index = state.index;
    assert_eq!(tables.map(|table| state.global_commits.last_write(table)), [index; 2]);
    assert_eq!(state.global_commits.commit_index(id(1)), Some(index));
    commit_now(&mut state, 2, &["a"]).unwrap();
    apply(&mut state, Op::ForgetTransaction { id: id(1) }).unwrap();
    assert_eq!([1, 2].map(|number| state.global_commits.commit_index(id(number))), [None, Some(index + 1)]);
}

#[test]
fn a_commit_is_rejected_if_one_of_its_tables_was_written_since_its_check() {
    let GlobalTableWrite { table, table_version, changes, .. } = write(&cluster(), "b");
    for other in [Op::GlobalWrite { table, table_version, changes }, commit(&cluster(), 9, &["b"])] {
        let mut state = cluster();
        let (stale, unrelated) = (commit(&state, 1, &["a", "b"]), commit(&state, 2, &["a"]));
        apply(&mut state, other).unwrap();
        assert_eq!(rejection(&mut state, stale), Code::Conflict);
        apply(&mut state, unrelated).unwrap();
        commit_now(&mut state, 1, &["a", "b"]).unwrap();
        assert_eq!(state.global_commits.commit_index(id(1)), Some(state.index));
    }
}

#[test]
fn a_commit_for_another_version_of_a_table_is_rejected() {
    let mut state = cluster();
    let writes = vec![write(&state, "a"), GlobalTableWrite { table_version: 0, ..write(&state, "b") }];
    assert_eq!(rejection(&mut state, Op::CommitGlobalRows { writes, prepared: None }), Code::SchemaChanged);
}

#[test]
fn a_commit_after_an_abort_is_rejected() {
    let mut state = cluster();
    let (aborted, other) = (commit(&state, 1, &["a"]), commit(&state, 2, &["a"]));
    abort(&mut state, 1);
    assert_eq!(rejection(&mut state, aborted), Code::TransactionAborted);
    apply(&mut state, other).unwrap();
}

#[test]
fn an_abort_after_a_commit_changes_nothing() {
    let mut state = cluster();
    commit_now(&mut state, 1, &["a"]).unwrap();
    let before = state.clone();
    abort(&mut state, 1);
    assert_eq!(State { index: before.index, ..state }, before);
}

#[test]
fn a_forgotten_abort_rejects_the_transactions_that_began_to_prepare_up_to_it() {
    let mut state = cluster();
    let (aborted, earlier) = (commit(&state, 1, &["a"]), commit(&state, 2, &["a"]));
    abort(&mut state, 1);
    let (first_abort, simultaneous) = (state.index, commit(&state, 3, &["a"]));
    abort(&mut state, 100);
    let later = commit(&state, 4, &["a"]);
    (2..ABORTED_MAX as u64).for_each(|number| abort(&mut state, 100 + number));
    apply(&mut state.clone(), earlier.clone()).unwrap();

    abort(&mut state, 99);
    assert_eq!((state.global_commits.aborted.len(), state.global_commits.aborted_until), (ABORTED_MAX, first_abort));
    for op in [aborted, earlier, simultaneous] {
        assert_eq!(rejection(&mut state, op), Code::TransactionAborted);
    }
    apply(&mut state, later).unwrap();
}

#[test]
fn snapshots_and_entries_keep_the_outcomes() {
    let mut state = cluster();
    let entry = Entry::new(commit(&state, 1, &["a", "b"]));
    assert_eq!(Entry::from_bytes(&entry.to_bytes().unwrap(), Format::NEWEST).as_ref(), Ok(&entry));
    apply(&mut state, entry.op).unwrap();
    (0..=ABORTED_MAX as u64).for_each(|number| abort(&mut state, 100 + number));
    assert_ne!(state.global_commits.aborted_until, 0);
    assert_eq!(State::from_bytes(&state.to_bytes().unwrap(), Format::NEWEST), Ok(state));
}

#[test]
fn commits_and_aborts_do_not_change_the_version() {
    let mut state = cluster();
    let before = state.version;
    commit_now(&mut state, 1, &["a"]).unwrap();
    abort(&mut state, 2);
    assert_eq!(state.version, before);
}
