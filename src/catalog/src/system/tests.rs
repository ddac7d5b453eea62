//! Every system table returns rows that match its columns, in any state of the cluster.

use super::*;
use crate::Shared;
use crate::schema::foreign_keys::tests::with_foreign_key;
use crate::tests::{random_logs, run, table};
use std::collections::BTreeSet;

fn with_rule() -> State {
    let (mut state, mut ruled) = (crate::programs::tests::state_with_programs(), table("ruled", false));
    let mut tiering = state.tiering(&ruled).unwrap();
    let values = model::ValueSet::List(vec![Value::Integer(1)]);
    tiering.rules.push(model::TierRule { name: "first".into(), values, buckets: tiering.rest.clone() });
    (ruled.state, ruled.location.present) = (model::TableState::Operable, Some(tiering.into()));
    state.schema.make_mut().tables.insert("ruled".into(), Shared::new(ruled));
    state
}

fn with_outdated_function() -> State {
    let (mut state, mut function) = (with_rule(), crate::tests::routine("old".into()));
    function.rules = Some(model::rules::SqlRules::FORMAT_10);
    state.schema.make_mut().routines.insert("old".into(), Shared::new(function));
    state
}

#[test]
fn system_table_rows_match_their_column_definitions() {
    let mut without_rows: BTreeSet<(&str, &str)> = all().map(|table| (table.schema, table.name)).collect();
    assert_eq!(without_rows.len(), all().count(), "two tables have one name");
    let states = random_logs(200).map(|log| run(&log).0).chain([with_outdated_function()]);
    for state in states.chain([crate::programs::tests::state_with_programs(), with_rule(), with_foreign_key()]) {
        let everybody = state.access.roles.keys().filter_map(|role| state.access.identity(*role));
        let by = everybody.max_by_key(|by| by.role).unwrap_or_else(Identity::admin);
        for table in all() {
            assert!(table.schema != PUBLIC || table.name.starts_with(TABLE_NAME_PREFIX), "{}", table.name);
            for row in table.rows(&state, &by) {
                assert_eq!(row.len(), table.columns.len(), "{}: {row:?}", table.name);
                for (value, (column, ty)) in row.iter().zip(table.columns) {
                    let fits = value.is_null() || value.clone().coerce(*ty).as_ref() == Ok(value);
                    assert!(fits, "{}.{column} is {value:?}", table.name);
                }
                without_rows.remove(&(table.schema, table.name));
            }
        }
    }
    // Tasks are not in the catalog.
    assert_eq!(without_rows, BTreeSet::from([(PUBLIC, model::table::TASK_VIEW_NAME)]));
}

#[test]
fn an_older_user_table_shadows_a_system_table() {
    let mut state = State::default();
    for name in ["_pico_table", "tables"] {
        assert!(state.system_table(PUBLIC, name).is_some() == (name == "_pico_table"));
        state.schema.make_mut().tables.insert(name.into(), Shared::new(table(name, true)));
        assert!(state.system_table(PUBLIC, name).is_none());
        assert!(state.system_table(INFORMATION_SCHEMA, name).is_some() == (name == "tables"));
    }
}
