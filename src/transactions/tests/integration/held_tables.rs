//! Tests of the changes of a table that end the transactions with locks in it.

use crate::memory::{TRUNCATION, items};
use model::{Code, Column, ColumnType, Table, TableState};
use transactions::held_tables::HeldTable;

fn held() -> HeldTable {
    HeldTable { table: items().table, truncation: TRUNCATION }
}

fn check_after(change: fn(&mut Table)) -> Result<(), Code> {
    let mut now = Table { version: 2, ..Table::clone(&held().table) };
    change(&mut now);
    held().check(Some(&now), TRUNCATION).map_err(|error| error.code)
}

#[test]
fn a_change_of_the_rows_is_a_conflict() {
    let changes: [fn(&mut Table); 7] = [
        |table| table.id += 1,
        |table| table.state = TableState::Dropping,
        |table| table.location.switched = 2,
        |table| table.primary_key.reverse(),
        |table| table.columns[3].hidden = true,
        |table| table.columns[3].ty = ColumnType::Text,
        |table| table.columns.swap(2, 3),
    ];
    assert_eq!(changes.map(check_after), [Err(Code::Conflict); 7]);
    assert!(held().check(None, TRUNCATION).is_err());
    assert!(held().check(Some(&held().table), TRUNCATION + 1).is_err());
}

#[test]
fn other_changes_are_not() {
    let changes: [fn(&mut Table); 3] = [
        |table| table.indexes.clear(),
        |table| table.columns[2].nullable = false,
        |table| table.columns.push(Column::new("note", ColumnType::Text, true)),
    ];
    assert_eq!(changes.map(check_after), [Ok(()); 3]);
}
