//! Tests the translation of update operations on columns into Tarantool's operations on fields.

use crate::memory::{colors, column, int, table, text, user, users};
use crud::Layout;
use crud::update::{check_tuple, merge_type_corrections, to_tarantool_operations};
use model::msgpack::{self, Reader};
use model::{Code, ColumnType, Result, Value};
use proptest::prelude::*;
use std::sync::Arc;

fn operations(list: &[&[Value]]) -> Vec<u8> {
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, list.len());
    for operation in list {
        msgpack::write_array_len(&mut out, operation.len());
        operation.iter().for_each(|value| value.write_stored(&mut out));
    }
    out
}

fn translated(layout: &Layout, list: &[&[Value]]) -> Result<(String, bool)> {
    let mut out = Vec::new();
    let check = to_tarantool_operations(layout, &mut Reader::new(&operations(list)), &mut out)?;
    Ok((Reader::new(&out).value()?.to_string(), check))
}

#[test]
fn field_numbers_start_at_one_and_include_the_bucket() {
    let layout = users();
    let done = translated(&layout, &[&[text("="), text("name"), text("b")], &[text("+"), int(3), int(1)]]).unwrap();
    assert_eq!(done, ("[['=', 3, 'b'], ['+', 4, 1]]".into(), true));
    let done = translated(&layout, &[&[text("="), int(-1), Value::Null]]).unwrap();
    assert_eq!(done, ("[['=', 4, NULL]]".into(), false));
    let done = translated(&colors(), &[&[text("="), text("name"), text("b")]]).unwrap();
    assert_eq!(done, ("[['=', 2, 'b']]".into(), false));
}

#[test]
fn invalid_operations_are_rejected() {
    let layout = users();
    let code = |operation: &[Value]| translated(&layout, &[operation]).unwrap_err().code;
    assert_eq!(code(&[text("="), text("id"), int(1)]), Code::Argument);
    assert_eq!(code(&[text("="), text("nam"), int(1)]), Code::NoSuchColumn);
    assert_eq!(code(&[text("="), int(4), int(1)]), Code::NoSuchColumn);
    assert_eq!(code(&[text("="), int(0), int(1)]), Code::NoSuchColumn);
    assert_eq!(code(&[text("="), text("age"), int(40_000)]), Code::ValueOutOfRange);
    assert_eq!(code(&[text("+"), text("name"), int(1)]), Code::WrongType);
    assert_eq!(code(&[text("+"), text("age"), Value::Null]), Code::WrongType);
    assert_eq!(code(&[text("|"), text("age"), int(-1)]), Code::WrongType);
    assert_eq!(code(&[text("#"), text("age"), int(1)]), Code::Unsupported);
    assert_eq!(code(&[text("?"), text("age"), int(1)]), Code::Argument);
    assert_eq!(code(&[text("="), text("age")]), Code::Argument);
    assert_eq!(code(&[]), Code::Argument);
    assert_eq!(
        to_tarantool_operations(&layout, &mut Reader::new(&[1]), &mut Vec::new()).unwrap_err().code,
        Code::Argument
    );
}

#[test]
fn a_row_computed_by_tarantool_is_checked_against_its_column_types() {
    let layout = users();
    assert_eq!(check_tuple(&layout, &user(1, "a", int(5))), Ok(None));
    let mut grown = user(1, "a", Value::Null);
    assert_eq!(grown.pop(), Some(0xc0));
    msgpack::write_int(&mut grown, 32_768);
    let error = check_tuple(&layout, &grown).unwrap_err();
    assert_eq!(
        (error.code, error.message.as_str()),
        (Code::ValueOutOfRange, "column \"age\": 32768 does not fit smallint")
    );
}

#[test]
fn values_computed_by_tarantool_are_rounded_to_their_column_types() {
    let decimal = |text: &str| Value::Decimal(text.parse().unwrap());
    let money = ColumnType::Decimal { precision: 6, scale: 2 };
    let columns = vec![
        column("id", ColumnType::BigInt, false),
        column("price", money, true),
        column("share", ColumnType::Real, true),
    ];
    let layout = Layout::new(Arc::new(table(columns)));
    let mut tuple = Vec::new();
    Value::Array(vec![int(1), int(1), decimal("4.605"), Value::Double(0.25)]).write_stored(&mut tuple);
    let kept = check_tuple(&layout, &tuple).unwrap().unwrap();
    assert_eq!(Reader::new(&kept).value().unwrap().to_string(), "[['=', 3, 4.61]]");
    let (sum, half) = ([text("+"), int(3), decimal("0.005")], [text("="), int(4), Value::Double(0.25)]);
    let all = merge_type_corrections(&operations(&[&sum, &half]), &kept).unwrap();
    assert_eq!(Reader::new(&all).value().unwrap().to_string(), "[['=', 4, 0.25], ['=', 3, 4.61]]");
}

proptest! {
    #[test]
    fn any_bytes_are_translated_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
        let _ = to_tarantool_operations(&users(), &mut Reader::new(&bytes), &mut Vec::new());
        let _ = check_tuple(&users(), &bytes);
        let _ = merge_type_corrections(&bytes, &bytes);
    }
}
