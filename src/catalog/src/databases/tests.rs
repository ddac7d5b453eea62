//! Compares the databases of one cluster with clusters that have one each.

use crate::schema::batch::tests::{apply, make, visible_schema};
use crate::tests::{bootstrap, schema_change, table};
use crate::{Entry, Op, State};
use model::access::ADMIN;
use model::database::{DatabaseChange, NewDatabase};
use model::{Code, DatabaseId, Format, Result, SchemaChange, Value};
use proptest::prelude::*;
use std::collections::BTreeMap;

fn cluster() -> State {
    let mut state = State::default();
    apply(&mut state, bootstrap(1)).unwrap();
    apply(&mut state, Op::RaiseFormat { format: Format::NEWEST }).unwrap();
    state
}

fn create(name: &str, template: &str) -> SchemaChange {
    let new = NewDatabase { name: name.into(), template: Some(template.into()), ..NewDatabase::default() };
    SchemaChange::Database(DatabaseChange::Create(new))
}

fn make_in(state: &mut State, database: DatabaseId, change: SchemaChange, commits: bool) -> Result<()> {
    let entry = Entry { database, ..Entry::new(Op::SchemaPrepare { change, timeout_ms: 0, by: ADMIN }) };
    state.apply(state.index + 1, &entry).into_result()?;
    let Some(id) = state.schema.pending.first().map(|pending| pending.id) else { return Ok(()) };
    apply(state, if commits { Op::SchemaCommit { id } } else { Op::SchemaAbort { id, reason: "test".into() } })
        .map(drop)
}

/// The values in `information_schema`, except the name of the database.
fn definitions(state: &State) -> Vec<Value> {
    let name = Value::Text(state.database_name(state.database()).into());
    visible_schema(state, |_| true).into_iter().flatten().flatten().filter(|value| *value != name).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn databases_are_independent(events in proptest::collection::vec(any::<[u8; 5]>(), 80)) {
        const NAMES: [&str; 3] = ["postgres", "first", "second"];
        let (mut state, mut alone) = (cluster(), BTreeMap::from([(NAMES[0], cluster())]));
        for [which, what, a, b, c] in events {
            let (name, other, commits) = (NAMES[usize::from(which % 3)], NAMES[usize::from(a % 3)], what > 40);
            match state.database_named(name) {
                Err(_) => {
                    _ = make_in(&mut state, DatabaseId::MAIN, create(name, other), commits);
                    alone.extend(state.database_named(name).map(|_| (name, alone[other].clone())));
                }
                Ok(id) if what % 8 == 0 && !id.is_main() => {
                    make(&mut state, SchemaChange::Database(DatabaseChange::Drop { name: name.into() })).unwrap();
                    alone.remove(name);
                }
                Ok(id) => {
                    let change = schema_change(format!("t{}", a % 3), if a > 127 { 15 } else { b }, c);
                    let expected = make_in(alone.get_mut(name).unwrap(), DatabaseId::MAIN, change.clone(), commits);
                    prop_assert_eq!(make_in(&mut state, id, change, commits), expected);
                }
            }
            for (name, expected) in &alone {
                let view = state.in_database(state.database_named(name).unwrap());
                prop_assert_eq!(definitions(&view), definitions(expected));
                prop_assert_eq!(&view.in_database(DatabaseId::MAIN), &state);
            }
            prop_assert_eq!(state.spaces().len(), alone.values().map(|it| it.schema.tables.len()).sum::<usize>());
            prop_assert!(state.all_tables().all(|table| !table.location.is_frozen));
        }
        prop_assert_eq!(&State::from_bytes(&state.to_bytes().unwrap(), Format::NEWEST).unwrap(), &state);
    }
}

#[test]
fn a_delayed_change_of_a_dropped_database_is_refused() {
    let mut state = cluster();
    make(&mut state, create("gone", "template1")).unwrap();
    let id = state.database_named("gone").unwrap();
    make(&mut state, SchemaChange::Database(DatabaseChange::Drop { name: "gone".into() })).unwrap();
    make(&mut state, create("gone", "template1")).unwrap();
    let late = make_in(&mut state, id, SchemaChange::CreateTable { table: table("t", false) }, true);
    assert_eq!((late.unwrap_err().sqlstate(), state.table_count()), ("3D000", 0));
}

#[test]
fn the_number_of_databases_is_limited() {
    let mut state = cluster();
    let error = (1..).find_map(|number| make(&mut state, create(&format!("d{number}"), "template0")).err()).unwrap();
    assert_eq!((error.code, state.database_ids().len()), (Code::LimitExceeded, 500));
}
