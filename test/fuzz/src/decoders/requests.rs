//! Fuzzes the arguments of `picodata.crud.*`: rows, keys, conditions, updates and options as users send them.

use super::tables::{BUCKETS, TYPES, things};
use crud::request::Args;
use crud::{Layout, RowWriter, Selection, conditions, result_set, update};
use model::msgpack::{Reader, write_array_len, write_map_len, write_str};
use model::{Value, text};
use std::sync::Arc;

pub fn layout() -> Layout {
    thread_local!(static TABLE: Arc<model::Table> = Arc::new(things()));
    Layout::new(TABLE.with(Arc::clone))
}

/// Returns a valid value for each column.
fn values() -> Vec<Value> {
    let texts = ["7", "t", "1.25", "ab", "2013-01-31", "05:00", "64d22e4d-ac92-4a23-899a-e59f34af5479"];
    let value = |ty| texts.iter().find_map(|word| text::read(word, ty).ok()).unwrap_or(Value::Null);
    TYPES.into_iter().map(value).collect()
}

fn sent(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    value.write_external(&mut out);
    out
}

/// A stored tuple.
pub fn row() -> Vec<u8> {
    let (layout, mut tuple) = (layout(), Vec::new());
    let row = sent(&Value::Array(values()));
    RowWriter::new(&layout, BUCKETS).row(&mut Reader::new(&row), &mut tuple).expect("a row of the table");
    tuple
}

pub fn run(data: &[u8]) {
    let (layout, tuple) = (layout(), row());
    let writer = RowWriter::new(&layout, BUCKETS);
    arguments(&layout, data);
    search(&writer, &tuple, data);
    for written in [RowWriter::row, RowWriter::write_tuple_from_map] {
        let mut out = Vec::new();
        if let Ok(bucket) = written(&writer, &mut Reader::new(data), &mut out) {
            check_stored(&writer, bucket, &out);
        }
    }
    let mut out = Vec::new();
    if let Ok(Some(bucket)) = writer.key(&mut Reader::new(data), &mut out) {
        assert_eq!(crud::row::bucket_of_stored(&out), Ok(bucket));
    }
    out.clear();
    if update::to_tarantool_operations(&layout, &mut Reader::new(data), &mut out).is_ok() {
        assert_one_object(&out);
    }
    let _ = conditions::read_index(&layout, &mut Reader::new(data));
}

fn assert_one_object(bytes: &[u8]) {
    let mut reader = Reader::new(bytes);
    assert!(reader.skip().is_ok() && reader.is_empty(), "{bytes:x?} is not one object");
}

/// Checks that a written tuple is a valid row, has a key in the same bucket, and can be returned to a client.
fn check_stored(writer: &RowWriter<'_>, bucket: u32, tuple: &[u8]) {
    assert_one_object(tuple);
    let mut key = Vec::new();
    writer.key_of_stored(tuple, &mut key).expect("a row has a key");
    assert_eq!(crud::row::bucket_of_stored(&key), Ok(bucket));
    for (position, cell) in writer.layout.codecs.iter().enumerate() {
        let field = writer.layout.column(tuple, position).expect("a row has all columns");
        assert!(field == [0xc0] || cell.check_stored(field).is_ok(), "{field:x?} is no {}", cell.ty);
    }
    let mut shown = Vec::new();
    result_set::write_row(writer.layout, None, tuple, &mut shown).expect("a row can be shown");
    assert_one_object(&shown);
}

fn arguments(layout: &Layout, data: &[u8]) {
    let Ok(mut args) = Args::new("f", data) else { return };
    let _ = args.text("the table");
    let (rows, fields) = (args.optional(), args.optional());
    if let (Ok(Some(rows)), Ok(Some(fields))) = (rows, fields) {
        let mut out = Vec::new();
        if result_set::cut_rows(rows, Some(fields), rows, &mut out).is_ok() {
            assert_one_object(&out);
        }
    }
    if let Ok(options) = args.options() {
        let _ = (options.timeout_ms(), options.projection(layout));
    }
}

/// Checks that conditions round-trip through the wire format and can be evaluated.
fn search(writer: &RowWriter<'_>, tuple: &[u8], data: &[u8]) {
    let layout = writer.layout;
    let mut reader = Reader::new(data);
    if let Ok(Some(mut selection)) = Selection::read(layout, &mut reader) {
        let _ = selection.set_after(writer, &mut reader, &[0, 7]);
        let mut bytes = Vec::new();
        selection.write(&mut bytes);
        assert_eq!(Selection::read_wire(layout, &mut Reader::new(&bytes)), Ok(selection));
    }
    if let Ok(selection) = Selection::read_wire(layout, &mut Reader::new(data)) {
        let order = selection.order(layout).expect("its index was looked up");
        let _ = (order.compare(tuple, tuple), selection.single_bucket(writer));
        for condition in selection.lower.iter().chain(&selection.upper).chain(&selection.filters) {
            let _ = condition.accepts(layout, tuple);
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let values = values();
    let row = sent(&Value::Array(values.clone()));
    let mut object = Vec::new();
    write_map_len(&mut object, values.len());
    for (at, value) in values.iter().enumerate() {
        write_str(&mut object, &format!("c{at}"));
        value.write_external(&mut object);
    }
    let word = |word: &str| Value::Text(word.into());
    let list = |items: &[Value]| Value::Array(items.to_vec());
    let mut seeds = vec![row, object, sent(&list(&[Value::Integer(7)])), sent(&word("by_price"))];
    for (at, value) in values.iter().enumerate() {
        let column = word(&format!("c{at}"));
        let conditions: Vec<Value> =
            ["=", ">", "<="].iter().map(|sign| list(&[word(sign), column.clone(), value.clone()])).collect();
        seeds.push(sent(&list(&conditions)));
        let updates: Vec<Value> =
            ["=", "+", "|"].iter().map(|sign| list(&[word(sign), column.clone(), value.clone()])).collect();
        updates.iter().for_each(|update| seeds.push(sent(&list(std::slice::from_ref(update)))));
    }
    let price = list(&[word(">="), word("by_price"), list(&[values[7].clone(), values[15].clone()])]);
    let conditions = sent(&list(&[price, list(&[word("<"), word("by_price"), values[7].clone()])]));
    if let Ok(Some(mut selection)) = Selection::read(&layout(), &mut Reader::new(&conditions)) {
        selection.rows_max = Some(10);
        let mut bytes = Vec::new();
        selection.write(&mut bytes);
        seeds.push(bytes);
    }
    seeds.push(conditions);
    let mut call = Vec::new();
    write_array_len(&mut call, 3);
    write_str(&mut call, "things");
    sent(&list(&[Value::Integer(7)])).into_iter().for_each(|byte| call.push(byte));
    write_map_len(&mut call, 4);
    for (option, value) in [
        ("timeout", Value::Double(1.5)),
        ("fields", list(&[word("c0"), word("c7")])),
        ("first", Value::Integer(-3)),
        ("return_errors", Value::Boolean(true)),
    ] {
        write_str(&mut call, option);
        value.write_external(&mut call);
    }
    seeds.push(call);
    seeds
}
