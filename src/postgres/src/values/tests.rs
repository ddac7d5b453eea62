//! Tests of the text and binary formats of values.

use super::*;
use crate::types::{Format, TYPES};
use model::msgpack::Reader;
use model::{Decimal, Result, Value};
use proptest::prelude::*;

fn written(value: &Value, ty: Type, format: Format, style: &Style) -> Result<Vec<u8>> {
    let (mut encoded, mut out) = (Vec::new(), Vec::new());
    value.write_result(&mut encoded);
    let mut reader = Reader::new(&encoded);
    assert!(write_value(&mut reader, ty, format, style, &mut out)?);
    assert!(reader.is_empty());
    Ok(out)
}

/// Reads a text as a value of a type, and prints that.
fn echo_in(style: &Style, text: &str, ty: Type) -> Result<String, Code> {
    let value = read_value(text.as_bytes(), ty, Format::Text, style).map_err(|error| error.code)?;
    Ok(String::from_utf8(written(&value, ty, Format::Text, style).unwrap()).unwrap())
}

fn echo(text: &str, ty: Type) -> Result<String, Code> {
    echo_in(&Style::default(), text, ty)
}

fn binary(text: &str, ty: Type) -> String {
    let value = read_value(text.as_bytes(), ty, Format::Text, &Style::default()).unwrap();
    written(&value, ty, Format::Binary, &Style::default()).unwrap().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn in_zone(name: &str) -> Style {
    Style { time_zone: TimeZone::parse(name).unwrap(), ..Style::default() }
}

#[test]
fn a_numeric_that_no_decimal_holds_is_sent_from_its_text() {
    let (large, small) = (format!("-12{}.50", "0".repeat(40)), format!("0.{}7", "0".repeat(42)));
    for (text, numbers) in [
        (&large[..], &[12, 10, 0x4000, 2, 12, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5000][..]),
        (&small, &[1, -11_i16 as u16, 0, 43, 70]),
        ("NaN", &[0, 0, 0xc000, 0]),
        ("-Infinity", &[0, 0, 0xf000, 0]),
    ] {
        let sent = |format| written(&Value::Text(text.into()), Type::NUMERIC, format, &Style::default()).unwrap();
        assert_eq!(sent(Format::Text), text.as_bytes());
        assert_eq!(sent(Format::Binary), numbers.iter().flat_map(|it| it.to_be_bytes()).collect::<Vec<_>>(), "{text}");
    }
}

#[test]
fn texts_are_read_and_printed_as_in_postgresql() {
    for (ty, text, printed) in [
        (Type::BOOL, " YES ", "t"),
        (Type::INT2, " -32768", "-32768"),
        (Type::FLOAT8, "1e23", "9.999999999999999e+22"),
        (Type::FLOAT8, "123456789012345", "123456789012345"),
        (Type::FLOAT8, "1e15", "1e+15"),
        (Type::FLOAT8, "-.00012", "-0.00012"),
        (Type::FLOAT8, "5e-324", "5e-324"),
        (Type::FLOAT8, "-inf", "-Infinity"),
        (Type::FLOAT4, "0.1", "0.1"),
        (Type::FLOAT4, "1048576.25", "1.0485762e+06"),
        (Type::NUMERIC, "-.050", "-0.050"),
        (Type::BYTEA, "a\\000", "\\x6100"),
        (Type::UUID, "{64D22E4DAC924A23899AE59F34AF5479}", "64d22e4d-ac92-4a23-899a-e59f34af5479"),
        (Type::DATE, "2020-01-01 +00", "2020-01-01"),
        (Type::DATE, "2020-01-01 -08", "2020-01-01"),
        (Type::TIME, "4:05:06.50-08", "04:05:06.5"),
        (Type::TIMESTAMP, "2020-01-01T10:00:00.000+01:00", "2020-01-01 10:00:00"),
        (Type::TIMESTAMPTZ, "1880-01-01 00:53:28+00:53:28", "1880-01-01 00:00:00+00"),
        (Type::TIMESTAMPTZ, "2020-07-01 12:00 Europe/Berlin", "2020-07-01 10:00:00+00"),
        (Type::INTERVAL, "P1Y2DT-3H", "1 year 2 days -03:00:00"),
        (Type::JSONB, r#"{"bb":1e2,"a":[ "\u00e4\/\n" ,null],"bb":{}}"#, r#"{"a": ["ä/\n", null], "bb": {}}"#),
        (Type::TEXT_ARRAY, r#" { a b , "" ,null,"null", \"x\\ } "#, r#"{"a b","",NULL,"null","\"x\\"}"#),
        (Type::INT4_ARRAY, "{{1,2},{3,NULL}}", "{{1,2},{3,NULL}}"),
        (Type::INT2VECTOR, "1  2", "1 2"),
    ] {
        assert_eq!(echo(text, ty).as_deref(), Ok(printed), "{ty} {text}");
    }
}

#[test]
fn binary_values_are_those_of_postgresql() {
    assert_eq!(binary("-12345.678", Type::NUMERIC), "0003000140000003000109291a7c");
    assert_eq!(binary("0.00001", Type::NUMERIC), "0001fffe0000000503e8");
    assert_eq!(binary("0.00", Type::NUMERIC), "0000000000000002");
    assert_eq!(binary("1999-12-31", Type::DATE), "ffffffff");
    assert_eq!(binary("2000-01-01 01:00:01+01", Type::TIMESTAMPTZ), "00000000000f4240");
    assert_eq!(binary("{}", Type::INT2_ARRAY), "000000000000000000000015");
    assert_eq!(binary("{7,NULL}", Type::INT2_ARRAY), "0000000100000001000000150000000200000001000000020007ffffffff");
}

#[test]
fn invalid_input_is_refused() {
    for (ty, text, code) in [
        (Type::TEXT, "a\0b", Code::WrongType),
        (Type::INT4, "1.5", Code::WrongType),
        (Type::INT4, "2147483648", Code::ValueOutOfRange),
        (Type::FLOAT4, "1e39", Code::ValueOutOfRange),
        (Type::FLOAT8, "1e-400", Code::ValueOutOfRange),
        (Type::NUMERIC, "1e131072", Code::ValueOutOfRange),
        (Type::DATE, "2021-02-29", Code::WrongType),
        (Type::DATE, "10000-01-01", Code::ValueOutOfRange),
        (Type::DATE, "0001-01-01 BC", Code::ValueOutOfRange),
        (Type::TIMESTAMPTZ, "2020-01-01 00:00+16", Code::WrongType),
        (Type::JSON, "{", Code::WrongType),
        (Type::INT4_ARRAY, "{{1},{2,3}}", Code::WrongType),
        (Type::INT4_ARRAY, "{1,}", Code::WrongType),
        (Type::INT4_ARRAY, "{{{{{{{1}}}}}}}", Code::LimitExceeded),
        (Type(600), "(1,2)", Code::Unsupported),
    ] {
        assert_eq!(echo(text, ty), Err(code), "{ty} {text}");
    }
    assert!(checked_utf8(b"\xc3\x28").is_err());
}

#[test]
fn the_ends_of_the_binary_range_are_the_infinities() {
    for (ty, bytes, text) in [
        (Type::DATE, i32::MIN.to_be_bytes().to_vec(), "-infinity"),
        (Type::DATE, i32::MAX.to_be_bytes().to_vec(), "infinity"),
        (Type::TIMESTAMP, i64::MIN.to_be_bytes().to_vec(), "-infinity"),
        (Type::TIMESTAMPTZ, i64::MAX.to_be_bytes().to_vec(), "infinity"),
    ] {
        let (style, value) =
            (in_zone("Asia/Tokyo"), read_value(&bytes, ty, Format::Binary, &Style::default()).unwrap());
        assert_eq!(written(&value, ty, Format::Text, &style).unwrap(), text.as_bytes());
        assert_eq!(written(&value, ty, Format::Binary, &style).unwrap(), bytes);
    }
    for (ty, number) in [(Type::TIME, i64::MAX), (Type::TIMESTAMP, i64::MAX - 1)] {
        let error = read_value(&number.to_be_bytes(), ty, Format::Binary, &Style::default()).unwrap_err();
        assert_eq!(error.message, format!("value \"{number}\" is out of range for type {ty}"));
    }
}

#[test]
fn the_style_is_obeyed() {
    let style = Style {
        extra_float_digits: -1,
        bytea_output: ByteaOutput::Escape,
        interval_style: IntervalStyle::Iso8601,
        ..in_zone("Asia/Kolkata")
    };
    for (ty, text, printed) in [
        (Type::FLOAT8, "0.30000000000000004", "0.3"),
        (Type::FLOAT4, "123456", "1.2346e+05"),
        (Type::BYTEA, "\\x61005cff", "a\\000\\\\\\377"),
        (Type::INTERVAL, "1 year -2 days -00:01:00.5", "P1Y-2DT-1M-0.5S"),
        (Type::TIMESTAMPTZ, "2020-01-01 00:00:00.25Z", "2020-01-01 05:30:00.25+05:30"),
        (Type::TIMESTAMPTZ, "2020-01-01", "2020-01-01 00:00:00+05:30"),
    ] {
        assert_eq!(echo_in(&style, text, ty).as_deref(), Ok(printed), "{ty} {text}");
    }
}

#[test]
fn a_value_of_another_type_is_converted_or_refused() {
    let sent = |value: Value, ty| written(&value, ty, Format::Binary, &Style::default()).map_err(|error| error.code);
    assert_eq!(sent(Value::Integer(1), Type::FLOAT4), Ok(1f32.to_be_bytes().to_vec()));
    assert_eq!(sent(Value::Decimal(Decimal::new(700, 2)), Type::INT2), Ok(vec![0, 7]));
    assert_eq!(sent(Value::Text("7".into()), Type::INT2), Ok(vec![0, 7]));
    assert_eq!(sent(Value::Integer(7), Type::TEXT), Ok(b"7".to_vec()));
    assert_eq!(sent(Value::Integer(1 << 31), Type::INT4), Err(Code::ValueOutOfRange));
    assert_eq!(sent(Value::Double(1.5), Type::INT8), Err(Code::WrongType));
    assert_eq!(sent(Value::Integer(1), Type::DATE), Err(Code::WrongType));
    let ragged = Value::Array(vec![Value::Array(vec![Value::Null]), Value::Array(Vec::new())]);
    assert_eq!(sent(ragged, Type::INT4_ARRAY), Err(Code::WrongType));
}

fn typed_value() -> impl Strategy<Value = (Type, Value)> {
    let digits = 10i128.pow(38) - 1;
    let instants = -62_135_500_000_000_000i64..253_402_200_000_000_000;
    let decimals = (-digits..=digits, 0u32..127, 0u8..=38);
    let intervals = (any::<i32>(), any::<i32>(), -(1i64 << 52)..1 << 52);
    prop_oneof![
        any::<i16>().prop_map(|integer| (Type::INT2, Value::Integer(integer.into()))),
        any::<i64>().prop_map(|integer| (Type::INT8, Value::Integer(integer))),
        any::<f32>().prop_map(|real| (Type::FLOAT4, Value::Double(real.into()))),
        any::<i64>().prop_map(|large| (Type::FLOAT4, Value::Double(((large >> 25) as f32).into()))),
        any::<f64>().prop_map(|double| (Type::FLOAT8, Value::Double(double))),
        decimals.prop_map(|(all, shift, scale)| (Type::NUMERIC, Value::Decimal(Decimal::new(all >> shift, scale)))),
        "[a-z{}\", \\\\é]{0,8}".prop_map(|text| (Type::TEXT, Value::Text(text))),
        any::<Vec<u8>>().prop_map(|bytes| (Type::BYTEA, Value::Bytes(bytes))),
        any::<[u8; 16]>().prop_map(|uuid| (Type::UUID, Value::Uuid(uuid))),
        model::temporal::DATE_RANGE_DAYS.prop_map(|days| (Type::DATE, Value::Date(days))),
        (0..model::temporal::MICROS_PER_DAY).prop_map(|micros| (Type::TIME, Value::Time(micros))),
        instants.clone().prop_map(|micros| (Type::TIMESTAMP, Value::Timestamp(micros))),
        instants.prop_map(|micros| (Type::TIMESTAMPTZ, Value::TimestampTz(micros))),
        intervals.prop_map(|(months, days, micros)| {
            (Type::INTERVAL, Value::Text(model::interval::Interval { months, days, micros }.to_string()))
        }),
    ]
}

proptest! {
    #[test]
    fn values_and_their_arrays_round_trip(sample in typed_value(), is_binary in any::<bool>()) {
        let (ty, value) = sample;
        let (format, style) = (if is_binary { Format::Binary } else { Format::Text }, in_zone("America/St_Johns"));
        let row = Value::Array(vec![value.clone(), Value::Null]);
        for (ty, value) in [(ty, value), (ty.array().unwrap(), Value::Array(vec![row.clone(), row]))] {
            let bytes = written(&value, ty, format, &style).unwrap();
            prop_assert_eq!(read_value(&bytes, ty, format, &style), Ok(value));
        }
    }

    #[test]
    fn any_bytes_are_converted_or_refused(bytes in any::<Vec<u8>>(), text in "[-+0-9:. {},\"eTZé]{0,30}") {
        for (info, format) in TYPES.iter().flat_map(|info| [(info, Format::Text), (info, Format::Binary)]) {
            for bytes in [&bytes[..], text.as_bytes()] {
                let _ = write_parameter(Some(bytes), info.ty, format, &Style::default(), &mut Vec::new());
                let _ = write_value(&mut Reader::new(bytes), info.ty, format, &Style::default(), &mut Vec::new());
            }
        }
    }
}
