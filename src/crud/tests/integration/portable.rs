//! Tests of the form that rows have in a backup.

use crate::memory::{int, pack, text, user, users};
use crud::portable::{write_portable, write_stored};
use crud::{Layout, RowWriter};
use model::msgpack::Reader;
use model::{Column, ColumnType, Table};
use std::sync::Arc;

fn portable(layout: &Layout, tuple: &[u8]) -> Vec<u8> {
    let mut row = Vec::new();
    write_portable(layout, tuple, &mut row).unwrap();
    row
}

#[test]
fn a_restored_row_is_the_tuple_that_an_insert_writes_with_any_bucket_count() {
    let layout = users();
    for (id, bucket_count) in (0..50).zip([1, 7, 300, 100_000].into_iter().cycle()) {
        let (row, writer) = (portable(&layout, &user(id, "a", int(5))), RowWriter::new(&layout, bucket_count));
        let (mut inserted, mut restored) = (Vec::new(), Vec::new());
        writer.row(&mut Reader::new(&pack(&[int(id), text("a"), int(5)])), &mut inserted).unwrap();
        write_stored(&row, writer.bucket_of_portable(&row).unwrap(), &mut restored).unwrap();
        assert_eq!(restored, inserted);
    }
}

#[test]
fn a_row_does_not_grow_by_a_column_that_was_added_later() {
    let mut table = Table::clone(&users().table);
    table.columns.push(Column { added: Some(int(9)), ..Column::new("later", ColumnType::BigInt, true) });
    let row = portable(&Layout::new(Arc::new(table)), &user(1, "a", int(5)));
    assert_eq!(row, pack(&[int(1), text("a"), int(5)]));
}
