//! Tests of the rules of referential actions.

use crate::memory::{ITEMS, items, row, tuple};
use model::{ColumnType, Value};
use transactions::cascade::{NetChanges, convert_exactly};
use transactions::protocol::ChangedRow;

/// A row's id and code, before and after a change.
type Change = [Option<(i64, i64)>; 2];

fn assert_net(changes: &[Change], expected: &[Change]) {
    let tuples = |change: &Change| change.map(|version| version.map(|(id, code)| tuple((1, id), row(code)).into()));
    let mut net = NetChanges::new(&items());
    changes.iter().map(tuples).for_each(|[old, new]| net.push(ChangedRow { table: ITEMS, old, new }));
    let found: Vec<_> = net.into_rows().into_iter().map(|row| [row.old, row.new]).collect();
    assert_eq!(found, expected.iter().map(tuples).collect::<Vec<_>>());
}

#[test]
fn successive_updates_of_a_row_are_one() {
    let update = |id, old, new| [Some((id, old)), Some((id, new))];
    assert_net(&[update(1, 10, 11), update(2, 20, 11), update(1, 11, 12)], &[update(1, 10, 12), update(2, 20, 11)]);
    assert_net(&[[None, Some((1, 10))], update(1, 10, 11)], &[[None, Some((1, 11))]]);
}

#[test]
fn rows_that_take_each_others_primary_keys_stay_apart() {
    let (first, second) = (Some((2, 10)), Some((3, 20)));
    let shift = [[Some((1, 10)), first], [Some((2, 20)), second], [None, first], [None, second]];
    assert_net(&shift, &shift);
}

#[test]
fn a_key_is_converted_unchanged_or_not_at_all() {
    let (text, short) = (|text: &str| Value::Text(text.into()), ColumnType::Varchar { length: 2 });
    assert_eq!(convert_exactly(&text("D "), short), Some(text("D ")));
    assert_eq!(convert_exactly(&text("DE "), short), None);
    assert_eq!(convert_exactly(&Value::Integer(1 << 40), ColumnType::Integer), None);
}
