//! Fuzzes the decoding of values of every type, from MessagePack and from text.

use super::tables::TYPES;
use crud::column_codec::ColumnCodec;
use model::msgpack::Reader;
use model::{ColumnType, Value, json, text};
use sharding::KeyHasher;

pub fn run(data: &[u8]) {
    let Some((selector, data)) = data.split_first() else { return };
    let ty = TYPES[usize::from(*selector) % TYPES.len()];
    let (mut reader, mut skipped) = (Reader::new(data), Reader::new(data));
    if let Ok(value) = Value::read(&mut reader) {
        skipped.skip().expect("a value is an object");
        assert_eq!(reader.rest(), skipped.rest());
        check_round_trip(&value);
        hash(&value, data);
        write(&value, data, ty);
    }
    if let Ok(text) = std::str::from_utf8(data) {
        read(text, ty);
    }
}

fn shown(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    value.write_external(&mut out);
    out
}

fn check_round_trip(value: &Value) {
    let bytes = shown(value);
    let back = Value::read(&mut Reader::new(&bytes)).expect("what was written can be read");
    assert_eq!(shown(&back), bytes);
}

/// Checks that a decoded value and its raw bytes hash alike, so that a row is looked up in the bucket where it was
/// stored.
fn hash(value: &Value, data: &[u8]) {
    let (mut of_value, mut of_bytes) = (KeyHasher::default(), KeyHasher::default());
    if of_value.push(value).is_ok() {
        of_bytes.push_raw(&mut Reader::new(data)).expect("both take the same values");
        assert_eq!(of_value.finish(), of_bytes.finish(), "{value:?}");
    }
}

/// Checks that the fast and slow paths into a column store the same value, and that it is valid for the column.
fn write(value: &Value, data: &[u8], ty: ColumnType) {
    let mut out = Vec::new();
    let written = ColumnCodec::new(ty).write(&mut Reader::new(data), &mut out);
    let kept = match value {
        Value::Text(text) if ty == ColumnType::Varbinary => Ok(Value::Bytes(text.clone().into_bytes())),
        Value::Text(text) if model::text::is_parsed_only_in_sql(ty) => model::text::read(text, ty),
        _ => value.clone().coerce(ty),
    };
    if value.is_null() || matches!(value, Value::Array(_)) {
        return;
    }
    assert_eq!(written.is_ok(), kept.is_ok(), "{value:?} as {ty}: {written:?}, {kept:?}");
    if let Ok(kept) = kept {
        // Compare decoded values: numbers and strings may have been sent in a longer encoding.
        let stored = Value::read_stored(&mut Reader::new(&out), ty).expect("what was written can be read");
        let mut wanted = Vec::new();
        kept.write_stored(&mut wanted);
        let wanted = Value::read_stored(&mut Reader::new(&wanted), ty).expect("what was written can be read");
        assert_eq!(shown(&stored), shown(&wanted), "{value:?} as {ty}");
        ColumnCodec::new(ty).check_stored(&out).expect("what was written is a value of the column");
    }
}

fn read(text: &str, ty: ColumnType) {
    if let Ok(value) = text::read(text, ty) {
        let mut stored = Vec::new();
        value.write_stored(&mut stored);
        let back = Value::read_stored(&mut Reader::new(&stored), ty).expect("what was written can be read");
        assert_eq!(shown(&back), shown(&value), "{text:?} as {ty}");
    }
    if json::is_json(text) {
        let _ = (json::unquote(text.trim()), json::field(text, "a"), json::item(text, -1));
        json::items(text, &mut |item| assert!(json::is_json(item), "{item:?} in {text:?}"));
    }
    let mut packed = Vec::new();
    if crud::json::pack(text, &mut packed).is_ok() {
        assert_eq!(Reader::new(&packed).raw(), Ok(&packed[..]), "{text:?}");
        let _ = crud::json::display_text(&packed).map(|again| assert!(json::is_json(&again), "{again:?} of {text:?}"));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let texts = [
        "",
        "t",
        "12",
        "-32768",
        "9223372036854775807",
        "18446744073709551615",
        "1.5e3",
        "-Infinity",
        "123456.785",
        "ab ",
        "größer",
        "\\x00ff",
        "64d22e4d-ac92-4a23-899a-e59f34af5479",
        "2013-01-31",
        "05:00:00.123456",
        "2013-01-31 05:00:00.25+02:30",
        "9999-12-31T23:59:59.9999999Z",
        r#"{"a": [1, "\ud83d\ude00", {"b": null}], "c": -1.5e-3}"#,
    ];
    let mut seeds = Vec::new();
    for (selector, ty) in TYPES.iter().enumerate() {
        for text in texts {
            seeds.push([&[selector as u8], text.as_bytes()].concat());
            for value in [Ok(Value::Text(text.into())), text::read(text, *ty)].into_iter().flatten() {
                seeds.push([&[selector as u8], &shown(&value)[..]].concat());
            }
        }
    }
    let array = Value::Array(vec![Value::Null, Value::Boolean(true), Value::Bytes(vec![0; 3]), Value::Double(0.1)]);
    seeds.push([&[0], &shown(&array)[..]].concat());
    seeds
}
