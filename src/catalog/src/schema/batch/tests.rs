//! Compares a batch with the same changes applied one by one.

use crate::access::Identity;
use crate::tests::{bootstrap, schema_change, table};
use crate::{Entry, Op, State, system};
use model::access::ADMIN;
use model::{Code, Result, SchemaChange, Value};
use proptest::prelude::*;

pub(crate) fn apply(state: &mut State, op: Op) -> Result<u64> {
    state.apply(state.index + 1, &Entry::new(op)).into_result()
}

fn prepare(state: &mut State, change: SchemaChange) -> Result<u64> {
    apply(state, Op::SchemaPrepare { change, timeout_ms: 0, by: ADMIN })
}

pub(crate) fn make(state: &mut State, change: SchemaChange) -> Result<()> {
    prepare(state, change)?;
    if let Some(id) = state.schema.pending.first().map(|pending| pending.id) {
        apply(state, Op::SchemaCommit { id }).unwrap();
    }
    Ok(())
}

fn with_tables() -> State {
    let mut state = State::default();
    apply(&mut state, bootstrap(1)).unwrap();
    for (name, is_global) in [("t0", false), ("t1", true)] {
        make(&mut state, SchemaChange::CreateTable { table: table(name, is_global) }).unwrap();
    }
    state
}

/// The rows of the `information_schema` tables whose names match.
pub(crate) fn visible_schema(state: &State, passes: fn(&str) -> bool) -> Vec<Vec<Vec<Value>>> {
    let tables = system::all().filter(|table| table.schema == system::INFORMATION_SCHEMA && passes(table.name));
    tables.map(|table| table.rows(state, &Identity::admin())).collect()
}

proptest! {
    #[test]
    fn a_ddl_batch_applies_all_of_its_changes_or_none(bytes in proptest::collection::vec(any::<[u8; 3]>(), 40)) {
        // Half of the changes alter a table.
        let change = |[a, b, c]: &[u8; 3]| schema_change(format!("t{}", a % 3), if *a > 127 { 15 } else { *b }, *c);
        let mut before = with_tables();
        bytes[..20].iter().for_each(|bytes| _ = make(&mut before, change(bytes)));
        let mut singly = before.clone();
        let mut changes: Vec<_> =
            bytes[20..].iter().map(change).filter(|change| make(&mut singly, change.clone()).is_ok()).collect();
        changes.push(SchemaChange::CreateTable { table: table("last", false) });
        make(&mut singly, changes[changes.len() - 1].clone()).unwrap();

        let mut pending = before.clone();
        prepare(&mut pending, SchemaChange::Batch { changes, based_on: vec![] }).unwrap();
        // New CHECK constraints are in force, and listed, while the batch is pending.
        let is_no_constraint = |name: &str| !name.contains("constraint");
        prop_assert_eq!(visible_schema(&pending, is_no_constraint), visible_schema(&before, is_no_constraint));

        let id = pending.schema.pending.first().unwrap().id;
        let (mut committed, mut aborted) = (pending.clone(), pending.clone());
        apply(&mut committed, Op::SchemaCommit { id }).unwrap();
        apply(&mut aborted, Op::SchemaAbort { id, reason: "late".into() }).unwrap();
        prop_assert_eq!(visible_schema(&committed, |_| true), visible_schema(&singly, |_| true));
        prop_assert_eq!(visible_schema(&aborted, |_| true), visible_schema(&before, |_| true));

        // Nothing is left to build after the commit.
        let work = pending.pending_table_work();
        for table in committed.schema.tables.values() {
            let built = work.iter().map(|work| &work.table).find(|built| built.id == table.id);
            let built = built.unwrap_or_else(|| before.schema.table_by_id(table.id).unwrap());
            prop_assert_eq!(built.columns.len(), table.columns.len());
            for index in &table.indexes {
                prop_assert!(built.indexes.iter().any(|one| (one.id, &one.columns) == (index.id, &index.columns)));
            }
        }
    }
}

#[test]
fn a_ddl_batch_based_on_an_outdated_table_version_is_refused() {
    let mut state = with_tables();
    let based_on = vec![("t0".into(), state.schema.tables["t0"].version)];
    make(&mut state, schema_change("t0".into(), 15, 0)).unwrap();
    let batch = SchemaChange::Batch { changes: vec![schema_change("t0".into(), 3, 0)], based_on };
    assert_eq!(prepare(&mut state, batch).unwrap_err().code, Code::SchemaChanged);
}

#[test]
fn a_primary_key_name_is_stored_only_from_format_7_on() {
    let create = |name: &str| SchemaChange::CreateTable {
        table: model::Table { primary_key_name: Some("own".into()), ..table(name, false) },
    };
    let mut state = with_tables();
    make(&mut state, create("alone")).unwrap();
    make(&mut state, SchemaChange::Batch { changes: vec![create("batched")], based_on: vec![] }).unwrap();
    apply(&mut state, Op::RaiseFormat { format: crate::op::FORMAT_7 }).unwrap();
    make(&mut state, create("later")).unwrap();
    let names = ["alone", "batched", "later"].map(|name| state.schema.tables[name].key_name().unwrap());
    assert_eq!(names, ["alone_pkey", "batched_pkey", "own"]);
}
