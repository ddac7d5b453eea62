//! Tests of COPY's statement and formats.

use super::*;
use model::msgpack::{Reader, write_array_len, write_nil, write_str};
use model::{ColumnType, Error, Result, Value};
use postgres::copy::CopyRows;
use postgres::types::{Field, Type};
use postgres::values::Style;
use proptest::prelude::*;

type Row = [Option<String>; 2];

const FORMATS: [&str; 7] = [
    "",
    "(DELIMITER ',', NULL '', HEADER)",
    "CSV",
    "CSV HEADER NULL 'a'",
    "(FORMAT csv, QUOTE '''', ESCAPE '\\')",
    "(FORMAT csv, DELIMITER '\\', ESCAPE '.')",
    "BINARY",
];

fn options(clause: &str) -> CopyOptions {
    CopyStatement::parse(&format!("COPY t FROM STDIN {clause}")).unwrap().options
}

/// Decodes data for the columns a and b, in pieces of this size.
fn decode(clause: &str, data: &[u8], piece_bytes: usize) -> Result<CopyRows> {
    let columns = ["a", "b"].map(|name| (name.to_owned(), ColumnType::Text)).into();
    let (mut decoder, mut all) = (Decoder::new("t", columns, options(clause), Style::default())?, CopyRows::default());
    for piece in data.chunks(piece_bytes).map(Some).chain([None]) {
        let rows = decoder.decode(piece)?;
        all.values.extend(rows.values);
        all.lines.extend(rows.lines);
    }
    Ok(all)
}

/// Returns the data of all messages.
fn encode(clause: &str, rows: &[Row]) -> Vec<u8> {
    let (fields, options) = (["a", "b"].map(|name| Field::new(name, Type::TEXT)), options(clause));
    let (mut encoder, mut out) = (Encoder::new(&fields, &options, Style::default()).unwrap(), Vec::new());
    encoder.write_header(&mut out).unwrap();
    for row in rows {
        let mut bytes = Vec::new();
        write_array_len(&mut bytes, row.len());
        for value in row {
            match value {
                Some(text) => write_str(&mut bytes, text),
                None => write_nil(&mut bytes),
            }
        }
        encoder.write_row(&mut Reader::new(&bytes), &mut out).unwrap();
    }
    encoder.write_trailer(&mut out);
    let (mut messages, mut data) = (&out[..], Vec::new());
    while let Some((&[b'd', a, b, c, d], rest)) = messages.split_first_chunk() {
        let (body, after) = rest.split_at(u32::from_be_bytes([a, b, c, d]) as usize - 4);
        data.extend_from_slice(body);
        messages = after;
    }
    data
}

fn context(error: &Error) -> &str {
    error.details.as_ref().and_then(|details| details.context.as_deref()).unwrap_or_default()
}

proptest! {
    #[test]
    fn rows_survive_every_format(
        clause in proptest::sample::select(&FORMATS[..]),
        rows in proptest::collection::vec(proptest::array::uniform2(proptest::option::of("[aN.,'\"\\\\\t\r\n\x08é]{0,5}")), 0..5),
        piece_bytes in 1..20_usize,
    ) {
        // In this format the empty string and NULL are written alike.
        prop_assume!(clause != FORMATS[1] || rows.iter().flatten().flatten().all(|text| !text.is_empty()));
        // In this format a line can begin with the end-of-copy marker, as in PostgreSQL.
        prop_assume!(clause != FORMATS[5] || !rows.contains(&[None, Some(".".into())]));
        let expected: Vec<Value> = rows.iter().flatten().map(|it| it.clone().map_or(Value::Null, Value::Text)).collect();
        prop_assert_eq!(decode(clause, &encode(clause, &rows), piece_bytes).unwrap().values, expected);
    }

    #[test]
    fn the_outcome_does_not_depend_on_the_pieces(
        clause in proptest::sample::select(&FORMATS[..6]),
        data in "([a1xN.,'\"\\\\\t\r\n]|\r\n|\\\\\\.){0,16}",
        piece_bytes in 1..6_usize,
    ) {
        prop_assert_eq!(decode(clause, data.as_bytes(), piece_bytes), decode(clause, data.as_bytes(), 100));
    }

    #[test]
    fn damaged_binary_data_has_one_outcome(at in 0..48_usize, byte: u8, length in 0..60_usize, piece_bytes in 1..9_usize) {
        let mut data = encode("BINARY", &[[Some("abc".into()), None], [Some(String::new()), Some("defg".into())]]);
        data[at] = byte;
        data.truncate(length);
        prop_assert_eq!(decode("BINARY", &data, piece_bytes), decode("BINARY", &data, 100));
    }
}

#[test]
fn the_end_marker_ends_the_data() {
    for (clause, data, lines) in [
        ("", "a\tb\n\\.\nignored", vec![1]),
        ("", "a\tb\\.\n", vec![1]),
        ("", "a\tb\r\n\\.\r\n", vec![1]),
        ("CSV", "a,\"b\n\\.\n\"\n\\.,c\nd,\"\n\"\n\\.\n", vec![1, 2, 4]),
    ] {
        assert_eq!(decode(clause, data.as_bytes(), 1).unwrap().lines, lines, "{data:?}");
    }
}

#[test]
fn an_error_names_its_line() {
    for (clause, data, expected) in [
        ("", &b"a\tb\nc\n"[..], "COPY t, line 2: \"c\""),
        ("", b"a\tb\nc\td\r\n", "COPY t, line 2"),
        ("HEADER", b"\na\t\\0\n", "COPY t, line 2, column b: \"\u{fffd}\""),
        ("(FORMAT csv, HEADER match)", b"a,c\n", "COPY t, line 1: \"a,c\""),
        ("BINARY", b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\x01?\0\x03", "COPY t, line 1"),
    ] {
        assert_eq!(context(&decode(clause, data, 3).unwrap_err()), expected);
    }
}

#[test]
fn a_row_without_an_end_is_refused() {
    let columns = vec![("a".to_owned(), ColumnType::Text)];
    let (mut decoder, piece) =
        (Decoder::new("t", columns, options("CSV"), Style::default()).unwrap(), vec![b'a'; 1 << 20]);
    let error = std::iter::repeat_with(|| decoder.decode(Some(&piece))).take(100).find_map(Result::err);
    assert_eq!(error.unwrap().sqlstate(), "54000");
}

#[test]
fn both_syntaxes_give_the_same_options() {
    let old = r#"WITH DELIMITER AS E'\x01' NULL 'x' CSV HEADER QUOTE $$'$$ FORCE NOT NULL a, "B" FORCE NULL c FREEZE"#;
    let new =
        r#"(DELIMITER E'\001', NULL x, FORMAT 'csv', HEADER 1, QUOTE '''', FORCE_NOT_NULL (A, "B"), FORCE_NULL (c))"#;
    assert_eq!(options(old), options(new));
    assert_eq!(options(old).delimiter, 1);
    assert_eq!(CopyStatement::parse("copy binary t from stdin").unwrap().options, options("(FORMAT binary) WHERE a"));
}

#[test]
fn a_query_ends_at_its_parenthesis() {
    let query = " SELECT ')', \"(\", (1) /* ) */, $$)$$ -- )\n";
    let text = format!("COPY ({query}) TO STDOUT");
    assert_eq!(CopyStatement::parse(&text).unwrap().relation, CopyRelation::Query(6, query));
}
