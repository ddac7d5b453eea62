//! Files as people and spreadsheets save them, read for an existing table and for a new one.

use import::export::Exporter;
use import::{Batch, BatchReader, DateOrder, DecimalMark, FileFormat, Quote, ReadOptions, infer_columns};
use model::msgpack::Reader;
use model::{ColumnType, Result, Value, text};
use std::io::Cursor;

const PLAIN: &str = "id,name,unit_price,born\n1,Zoë,1234.5,2024-01-31\n2,,-7,2023-12-05\n";
const ROWS: [&str; 2] = ["1 'Zoë' 1234.50 2024-01-31", "2 NULL -7.00 2023-12-05"];

fn columns() -> Vec<(String, ColumnType)> {
    let price = ColumnType::Decimal { precision: 10, scale: 2 };
    let columns =
        [("id", ColumnType::Integer), ("name", ColumnType::Text), ("unit_price", price), ("born", ColumnType::Date)];
    columns.map(|(name, ty)| (name.to_owned(), ty)).into()
}

/// Returns each row of CSV as the cluster would store it, and then the rejected ones.
fn read(file: impl AsRef<[u8]>, options: ReadOptions) -> Result<Vec<String>> {
    let (mut reader, mut lines) = (BatchReader::open(Cursor::new(file), columns(), options)?, Vec::new());
    let type_of = |name: &&str| columns().into_iter().find(|column| column.0 == *name).unwrap().1;
    let types: Vec<ColumnType> = reader.columns().unwrap_or_default().iter().map(type_of).collect();
    while let Some(batch) = reader.next_batch()? {
        let mut rows = Reader::new(&batch.rows);
        for _ in 0..rows.array_len()? {
            let Value::Array(row) = rows.value()? else { panic!("a row is not an array") };
            let stored =
                row.into_iter().zip(&types).map(|(value, ty)| Ok(text::assignment_cast(value, *ty)?.to_string()));
            lines.push(stored.collect::<Result<Vec<_>>>()?.join(" "));
        }
        lines.extend(batch.rejected.iter().map(|row| format!("line {}: {}", row.line, row.reason)));
    }
    Ok(lines)
}

fn error_of(file: impl AsRef<[u8]>) -> String {
    read(file, ReadOptions::default()).unwrap_err().to_text(1000)
}

fn inferred(file: impl AsRef<[u8]>) -> Result<String> {
    let columns = infer_columns(Cursor::new(file), &ReadOptions::default())?.columns;
    Ok(columns.iter().map(|column| format!("{} {}", column.name, column.ty)).collect::<Vec<_>>().join(", "))
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn every_way_to_save_a_table_gives_the_same_rows_and_types() {
    let texts = [
        PLAIN.to_owned(),
        format!("\u{feff}{PLAIN}"),
        PLAIN.replace('\n', "\r\n"),
        PLAIN.replace('\n', "\r"),
        PLAIN.trim_end().to_owned(),
        PLAIN.replace(',', "\t"),
        PLAIN.replace(',', ", "),
        PLAIN.replace('\n', ",\n") + ",,,,\n  \n",
        format!("sep=|\n{}", PLAIN.replace(',', "|")),
        format!("Prices of 2024,,,\nExported,2024-02-01\n\nPeople,,Money,\n{PLAIN}"),
        "ID;Name ;Unit Price (€);Born\n1;Zoë;1.234,5;31.01.2024\n2;;7-;05.12.2023\n".to_owned(),
        "id,name,unit_price,born\n\"1\",\"Zoë\",\"1,234.5\",1/31/2024\n2,\\N,(7),12/5/2023\n".to_owned(),
        "id,name,unit_price,born\n1,Zoë,\"1\u{a0}234,5\",31 Jan 2024\n2,,\u{2212}7,\"Dec 5, 2023\"\n".to_owned(),
    ];
    let encoded = [utf16(&format!("\u{feff}{PLAIN}"), u16::to_be_bytes), utf16(PLAIN, u16::to_le_bytes)];
    for file in texts.map(String::into_bytes).into_iter().chain(encoded) {
        let shown = String::from_utf8_lossy(&file);
        assert_eq!(read(&file, ReadOptions::default()).unwrap(), ROWS, "{shown}");
        assert_eq!(inferred(&file).unwrap(), "id bigint, name text, unit_price decimal(18,1), born date", "{shown}");
    }
}

#[test]
fn an_ambiguous_value_needs_evidence_or_an_option() {
    let (numbers, dates) = ("id;unit_price\n1;1.234\n", "id,born\n1,01/02/2024\n");
    assert!(error_of(numbers).contains("\"1.234\" on line 2 is ambiguous") && error_of(numbers).contains("--decimal"));
    assert!(
        error_of(dates).contains("\"01/02/2024\" on line 2 is ambiguous") && error_of(dates).contains("--date-order")
    );
    assert!(inferred(numbers).is_err() && inferred(dates).is_err());
    assert!(error_of(format!("{dates}2,13/02/2024\n3,02/13/2024\n")).contains("both \"13/02/2024\" on line 3 and"));

    let options =
        ReadOptions { decimal: Some(DecimalMark::Comma), date_order: Some(DateOrder::Mdy), ..Default::default() };
    assert_eq!(read(numbers, options.clone()).unwrap(), ["1 1234.00"]);
    assert_eq!(read(dates, options).unwrap(), ["1 2024-01-02"]);
    assert_eq!(read(numbers.replace(';', ","), ReadOptions::default()).unwrap(), ["1 1.23"]);

    let far_evidence = format!("{numbers}{}3;0,5\n", "2;7\n".repeat(20_000));
    assert_eq!(read(far_evidence, ReadOptions::default()).unwrap()[0], "1 1234.00");
    let late_value = format!("id,born\n{}2,01/02/2024\n", "1,2024-01-01\n".repeat(10_000));
    assert!(read(late_value, ReadOptions::default()).unwrap()[10_000].contains("is ambiguous; give --date-order"));
}

#[test]
fn a_bad_row_is_rejected_with_its_line_and_takes_no_other_with_it() {
    let file =
        "id,name,unit_price,born\n1,\"two\nlines\",1,\n2,\"open,1,\n3,\"c\",1,\n4,a, b,1,\n5,e\n6,f,$5,\n7,g,1,45322";
    let lines = read(file, ReadOptions::default()).unwrap();
    assert_eq!(lines[..2], ["1 'two\nlines' 1.00 NULL", "3 'c' 1.00 NULL"]);
    let reasons = ["4: a quoted value", "6: expected 4 values, found 5", "7: expected", "\"$5\" is not", "day number"];
    assert_eq!(lines.len(), 2 + reasons.len());
    lines[2..].iter().zip(reasons).for_each(|(line, reason)| assert!(line.contains(reason), "{line}"));
}

#[test]
fn rows_are_the_same_wherever_a_read_of_the_file_ends() {
    let rows = "7,\"é\"\"\r\n😀\"\r\n".repeat(22_000);
    for padding in 0..15 {
        let file = format!("id,name{}\r\n{rows}x", " ".repeat(padding));
        for file in [utf16(&file, u16::to_le_bytes), file.into_bytes()] {
            let mut lines = read(file, ReadOptions::default()).unwrap();
            assert_eq!(lines.pop().unwrap(), "line 44002: expected 2 values, found 1");
            assert!(lines.len() == 22_000 && lines.iter().all(|line| line == "7 'é\"\r\n😀'"));
        }
    }
}

#[test]
fn spaces_and_empty_strings_are_kept_with_a_remark() {
    let file = "id,name\n1, a \n\"2\",\"\"\n";
    assert_eq!(read(file, ReadOptions::default()).unwrap(), ["1 ' a '", "2 ''"]);
    let notes = BatchReader::open(Cursor::new(file), columns(), ReadOptions::default()).unwrap().notes().concat();
    assert!(notes.contains("--trim") && notes.contains("--null"), "{notes}");
    let options = ReadOptions { trim: true, nulls: vec![String::new()], ..Default::default() };
    assert_eq!(read(file, options).unwrap(), ["1 'a'", "2 NULL"]);
}

fn first_batch(file: &str) -> Batch {
    BatchReader::open(Cursor::new(file), columns(), ReadOptions::default()).unwrap().next_batch().unwrap().unwrap()
}

#[test]
fn the_digest_depends_on_the_columns_that_the_values_are_for() {
    let (one, other) = (first_batch("name,unit_price\n1,2\n"), first_batch("unit_price,name\n1,2\n"));
    assert_eq!(one.rows, other.rows);
    assert_ne!(one.digest, other.digest);
}

#[test]
fn a_skipped_line_without_values_is_reported() {
    for (file, line) in [("name\na\n\nb\n\n", Some(3)), ("id,name\n1,a\n,\n", Some(3)), ("\nid\n1\n\\N\n", None)] {
        assert_eq!(first_batch(file).first_blank_line, line, "{file}");
    }
}

#[test]
fn half_of_a_surrogate_pair_rejects_its_row() {
    let (bad, good) =
        ([r"a\ud83db", r"\ud83d", r"\ude00", r"\ud83d \ude00", r"\ud83d\n"], [r"\ud83d\ude00", r"\\ud83d"]);
    let file: String = bad.iter().chain(&good).map(|name| format!("{{\"name\": \"{name}\"}}\n")).collect();
    assert_eq!(first_batch(&file).rejected.iter().map(|row| row.line).collect::<Vec<_>>(), [1, 2, 3, 4, 5]);
}

#[test]
fn another_encoding_must_be_named() {
    let (file, named) =
        (b"id,name\n1,Zo\xeb\n", |name: &str| ReadOptions { encoding: Some(name.into()), ..Default::default() });
    assert!(error_of(file).contains("line 2 is not valid Unicode") && error_of(file).contains("--encoding"));
    assert_eq!(read(file, named("latin1")).unwrap(), ["1 'Zoë'"]);
    assert_eq!(read(file, named("utf-8")).unwrap(), ["line 2: the row is not valid UTF-8"]);
    assert!(read(file, named("klingon")).unwrap_err().message.contains("no encoding"));
}

#[test]
fn a_file_that_is_not_for_the_table_is_refused() {
    let one_line = "x".repeat(17 << 20);
    for (file, reason) in [
        (&b""[..], "empty"),
        (b"PK\x03\x04\x14\0", "workbook"),
        (b"\x1f\x8b\x08\0", "gzip"),
        (b"\x7fELF\x02\x01\x01\0", "binary data"),
        (b"<!DOCTYPE html>\n<p>id</p>", "HTML"),
        (b"[\n  {\"id\": 1}\n]", "JSON array"),
        (b"{\n  \"id\": 1\n}", "several lines"),
        (b"1,Ann\n2,Bob\n", "no line names a column"),
        (b"id,nme\n1,Ann\n", "did you mean \"name\""),
        (b"id,ID\n1,2\n", "twice"),
        (b"{\"key\": 1}\n", "no column \"key\""),
        (one_line.as_bytes(), "longer than 16 MiB"),
    ] {
        assert!(error_of(file).contains(reason), "{reason}: {}", error_of(file));
    }
}

#[test]
fn rows_are_not_taken_for_a_title_or_a_header() {
    assert_eq!(inferred("name\nAnn\nBob;Eve\n").unwrap(), "name text");
    for file in ["1,Ann\n2,Bob\n", "name\nLee, Ann\nRay, Bob\n", "a,b\nc,d\ne,f,g\nh,i,j\nk,l,m\n"] {
        assert!(inferred(file).unwrap_err().to_text(1000).contains("--skip"), "{file}");
    }
}

#[test]
fn an_inferred_type_keeps_every_value() {
    for (values, ty) in [
        ("TRUE;false", "boolean"),
        ("1;-9223372036854775808", "bigint"),
        ("1;9223372036854775808", "decimal(19,0)"),
        ("1.5;-22.125", "decimal(18,3)"),
        ("1e-9;NaN", "double"),
        ("0.30000000000000004;1", "double"),
        ("0.1234567890123456789012;1", "decimal(23,22)"),
        ("0.10000000000000001;5e-324", "double"),
        ("1234567.1234567891;1", "decimal(18,10)"),
        ("9007199254740993;1e3", "text"),
        ("1e3;9007199254740993", "text"),
        ("1.2345678901234567890123e5;1", "text"),
        ("1e-400;1", "text"),
        ("1e400;1", "text"),
        ("1;007", "text"),
        ("1;+4915112345678", "text"),
        ("1;n/a", "text"),
        ("Nan;Inf", "text"),
        ("20240131;20240201", "bigint"),
        ("2024-01-31;2024-01-31 05:00", "timestamp"),
        ("2024-01-31T05:00:00Z;2024-01-31 05:00+02", "timestamptz"),
        ("2024-01-31;2024-02-31", "text"),
        ("05:00;23:59:59.5", "time"),
        ("64d22e4d-ac92-4a23-899a-e59f34af5479;", "uuid"),
        (";", "text"),
    ] {
        let file = format!("k,v\nx,{}\n", values.replace(';', "\nx,"));
        assert_eq!(inferred(file).unwrap(), format!("k text, v {ty}"), "{values}");
    }
    let lines =
        "{\"a\": 1, \"b\": \"1\", \"A b\": [1]}\n{\"a\": 2.5, \"A b\": 3, \"d\": \"2024-01-31\", \"b\": null}\n";
    assert_eq!(inferred(lines).unwrap(), "a decimal(18,1), b text, a_b json, d date");
    assert_eq!(inferred(",Cost $,Cost %\nx,1,2\n").unwrap(), "column_1 text, Cost $ bigint, Cost % bigint");
}

#[test]
fn one_column_does_not_decide_the_format_of_another_in_a_new_table() {
    for file in ["ip\tload\n192.168.100.200\t1.250\n", "a,b\n\"3,4\",\"1,250\"\n", "a,b\n31/01/2024,01/02/2024\n"] {
        let error = inferred(file).unwrap_err().to_text(1000);
        assert!(error.contains("is ambiguous") && error.contains("=text"), "{error}");
    }
    assert_eq!(inferred("ip,load\n192.168.100.200,1.250\n").unwrap(), "ip text, load decimal(18,3)");
    for file in ["id;unit_price\n1.000.000;1.250\n", "id,unit_price\n1.000,\"2,5\"\n"] {
        let error = read(file, ReadOptions { create: true, ..Default::default() }).unwrap_err();
        assert!(error.message.contains("is ambiguous"), "{file}");
    }
    let file = "id;unit_price\n1.000.000;1.250\n2.000;0.5\n";
    assert_eq!(read(file, ReadOptions::default()).unwrap(), ["1000000 1.25", "2000 0.50"]);
}

#[test]
fn a_column_that_begins_late_is_decided_by_its_later_values() {
    let file = format!("id,born\n{}2,01/02/2024\n3,01/31/2024\n", "1,\n".repeat(10_000));
    assert_eq!(read(file, ReadOptions::default()).unwrap()[9_999..], ["1 NULL", "2 2024-01-02", "3 2024-01-31"]);
}

#[test]
fn options_choose_the_types_of_doubtful_columns() {
    let types = |options: ReadOptions| {
        let file = "IP;Net Sum;load\n192.168.100.200;1.234.567;1,250\n";
        infer_columns(Cursor::new(file), &options).map(|it| it.columns.into_iter().map(|it| it.ty).collect::<Vec<_>>())
    };
    let given = |types: [(&str, &str); 2]| ReadOptions {
        types: types.map(|(name, ty)| (name.to_owned(), ty.to_owned())).into(),
        ..Default::default()
    };
    let comma = ReadOptions { decimal: Some(DecimalMark::Comma), ..Default::default() };
    assert_eq!(types(comma).unwrap(), ["text", "bigint", "decimal(18,3)"]);
    assert_eq!(types(given([("Net Sum", "int"), ("load", "text")])).unwrap(), ["text", "int", "text"]);
    assert!(types(given([("ip", "inet"), ("lode", "text")])).unwrap_err().message.contains("no such column"));
    assert!(types(given([("ip", "inet"), ("IP", "text")])).unwrap_err().message.contains("twice"));
}

#[test]
fn messages_about_json_name_the_cause() {
    let not_a_number = "{\"id\": 1, \"unit_price\": NaN}\n";
    assert!(first_batch(not_a_number).rejected[0].reason.contains("NaN"));
    assert!(inferred(not_a_number).unwrap_err().message.contains("line 1: NaN"));
    assert!(error_of("# people\n\n{\"id\": 1}\n").contains("--skip 2"));
    assert!(error_of("{\"id\": 1,\n \"name\": \"a\"}\n").contains("several lines"));
    assert_eq!(first_batch("{\"id\": 1,\n{\"id\": 2}\n").rejected.len(), 1);

    let late_key = "{\"id\": 1}\n".repeat(10_000) + "{\"name\": \"a\"}\n";
    let reader = BatchReader::open(Cursor::new(late_key), columns(), ReadOptions::default()).unwrap();
    assert!(reader.notes()[0].starts_with("not in the first rows"));
}

#[test]
fn quotes_can_be_ordinary_characters() {
    let file = "id\tname\n1\t\"Rain\"\n2\t\"Open\n3\t12\"\n";
    let options = ReadOptions { quote: Some(Quote::None), ..Default::default() };
    assert_eq!(read(file, options).unwrap(), ["1 '\"Rain\"'", "2 '\"Open'", "3 '12\"'"]);
    assert!(matches!(&first_batch(file).notes[..], [note] if note.contains("--quote none")));
}

#[test]
fn backslash_escapes_are_decoded_on_request() {
    let file = "id\tname\n1\t\"a\\nb\\\\\n2\t\\N\n3\t\\\\N\n4\ta\\\tb\\\nc\n5\t\\q\n";
    let options = ReadOptions { backslash_escapes: true, ..Default::default() };
    let rows = ["1 '\"a\nb\\'", "2 NULL", "3 '\\N'", "4 'a\tb\nc'", "line 7: a backslash begins no known escape"];
    assert_eq!(read(file, options.clone()).unwrap(), rows);
    assert_eq!(read("id\tname\tborn\n1\t\t\n", options.clone()).unwrap(), ["1 '' NULL"]);
    let options = ReadOptions { quote: Some(Quote::Double), ..options };
    assert_eq!(read("id,name\n1,\"a\\\",\"\"b\"\n", options).unwrap(), ["1 'a\",\"b'"]);
    assert!(matches!(&first_batch(file).notes[..], [note] if note.contains("--backslash-escapes")));
    assert!(first_batch("id\tname\n1\t\\N\n2\tC:\\Users\n").notes.is_empty());
}

#[test]
fn all_lines_of_a_value_with_a_bad_quote_are_rejected() {
    let row = "1,\"Dear \"Al\" and all\n2,Ann\nend\"";
    let rejected = first_batch(&format!("id,name\n{row}\n3,fine\n4\n")).rejected;
    assert_eq!(rejected.iter().map(|row| (row.line, &*row.text)).collect::<Vec<_>>(), [(2, row), (6, "4")]);
}

#[test]
fn a_later_row_is_not_the_header_without_proof() {
    for file in [
        "address\nMain Street\nMill Lane\nHigh Street, London\nBaker Street, 221\n",
        "address\nHigh Street, London\nBaker Street, 221\nMill Lane, 5\n",
        "tags\nred\nblue\nred,green\nblue,5\n",
        "tags\nred,green\nblue,5\nred\n",
        "name,city,\nann,Rome,\nbob,Oslo,late\neve,Bern,5\n",
        "name,age,\nann,5,\nbob,unknown,late\neve,7,\n",
        "# name,age\nann,NA\nbob,31\neve,40\n",
        "# people, cities\nname,city\nann,Rome\n",
    ] {
        assert!(inferred(file).is_err_and(|error| error.to_text(1000).contains("--skip")), "{file}");
    }
}

/// Returns the number of rows of a file for a table with these columns, which must take them all.
fn count_rows(file: &str, names: &[&str]) -> usize {
    let columns = names.iter().map(|name| ((*name).to_owned(), ColumnType::Text)).collect();
    let mut reader = BatchReader::open(Cursor::new(file), columns, ReadOptions::default()).unwrap();
    assert_eq!(reader.columns().unwrap(), names, "{file}");
    let batch = reader.next_batch().unwrap().unwrap();
    assert!(batch.rejected.is_empty(), "{file}");
    Reader::new(&batch.rows).array_len().unwrap()
}

#[test]
fn a_file_with_an_untidy_header_fits_the_table_that_is_created_for_it() {
    for (file, names) in [
        ("a,,b\n1,2,3\n4,5,6\n", "a column_2 b"),
        ("Report\n\na,,b\n1,2,3\n4,5,6\n", "a column_2 b"),
        ("name,city,\nann,Rome,\nbob,Oslo,late\n", "name city column_3"),
        ("id,name\n1,ann,\n2,bob,\n", "id name"),
        ("Sum,Sum,sum_2\n1,2,3\n4,5,6\n", "sum sum_3 sum_2"),
        ("İl,उम्र\nVan,1\nMuş,2\n", "i\u{307}l उम्र"),
        ("# id, name\nid,name\n1,ann\n2,bob\n", "id name"),
        ("# name,city\nann,Rome\nbob,Oslo\n", "name city"),
        ("# name,age\nann,\nbob,31\n", "name age"),
        ("# host,seen\nweb,31/01/2026\ndb,30/01/2026\n", "host seen"),
        ("# id,name\n1,ann\n2,bob\n", "id name"),
        ("Report\nAuthor,Ann\nname,city,age\nann,Rome,1\nbob,Oslo,2\n", "name city age"),
        ("price\n1,5\n2,25\n", "price"),
    ] {
        let table = infer_columns(Cursor::new(file), &ReadOptions::default()).expect(file).columns;
        let table: Vec<&str> = table.iter().map(|column| column.name.as_str()).collect();
        assert_eq!((table.join(" ").as_str(), count_rows(file, &table)), (names, 2), "{file}");
    }
}

#[test]
fn names_match_however_their_words_are_divided() {
    assert_eq!(count_rows("firstName,उम्र\nann,1\n", &["first_name", "उम_र"]), 1);
    assert_eq!(count_rows("username,user_name\na,b\n", &["user_name"]), 1);
}

#[test]
fn an_exported_header_is_not_taken_for_anything_else() {
    for name in ["sep=;", "<table", "%PDF-"] {
        let (columns, mut file) = (vec![(name.to_owned(), ColumnType::Text)], String::new());
        Exporter { format: FileFormat::Csv, delimiter: b',', escapes_formulas: false, columns }.write_header(&mut file);
        assert_eq!(count_rows(&(file + "x\n"), &[name]), 1);
    }
}

#[test]
fn a_column_of_an_existing_table_follows_the_others_with_a_remark() {
    let file = "id;unit_price\n1.200;2,5\n";
    assert_eq!(read(file, ReadOptions::default()).unwrap(), ["1200 2.50"]);
    let reader = BatchReader::open(Cursor::new(file), columns(), ReadOptions::default()).unwrap();
    assert!(reader.notes()[0].contains("\"1.200\" on line 2 is ambiguous, and is read like \"2,5\""));
    assert!(error_of("id,unit_price\n1.200,\"2,5\"\n").contains("--decimal"));
}

fn remarks(file: &str) -> String {
    infer_columns(Cursor::new(file), &ReadOptions::default()).expect(file).notes.join("\n")
}

#[test]
fn a_changed_spelling_gets_an_example_and_the_option_that_keeps_it() {
    let remarks = |values: &str| remarks(&format!("k,v\nx,{}\n", values.replace(';', "\nx,")));
    for (values, example) in [
        ("3.1;3.11", "\"3.1\" on line 2 is read as 3.10"),
        ("250;250.0", "\"250\" on line 2 is read as 250.0"),
        ("830e1;83E-26", "\"830e1\" on line 2 is read as 8300.0"),
        ("1.5;INF", "\"INF\" on line 3 is read as Infinity"),
        ("1.25;-0.00", "\"-0.00\" on line 3 is read as 0.00"),
        (".5;.25", "\".5\" on line 2 is read as 0.50"),
        ("1; 2 ", "\" 2 \" on line 3 loses its spaces"),
        ("10:00:00 ", "\"10:00:00 \" on line 2 loses its spaces"),
        ("1.2.2024", "\"1.2.2024\" on line 2 is read as 2024-02-01"),
    ] {
        let expected = format!("{example}; if it is a version or a code, --type v=text keeps it");
        assert!(remarks(values).contains(&expected), "{}", remarks(values));
    }
    for values in ["1;2", "1.25;3.50", "1e-9;NaN", " a;b"] {
        assert_eq!(remarks(values), "");
    }
}

#[test]
fn the_value_that_keeps_a_column_text_gets_a_remark_in_any_row() {
    for typed in ["1", "2.5", "2024-01-31", "10:00:00", "true"] {
        for (values, line) in [(["n/a", typed, typed], 2), (["n/a", "?", typed], 2), ([typed, "n/a", typed], 3)] {
            let found = remarks(&format!("k,v\n1,{}\n", values.join("\n1,")));
            assert!(found.contains(&format!("is text because of \"n/a\" on line {line}")), "{values:?}: {found}");
        }
    }
    assert_eq!(remarks("k,v\n1,n/a\n2,room 7\n3,Nan\n"), "");
}

#[test]
fn a_header_that_may_be_a_row_or_a_title_gets_a_remark() {
    for (file, reading, flags) in [
        ("Ann,30\nBob,41\n", "a row, because of \"30\"", "--skip 0 --columns NAME,..."),
        ("Ann,31/01/2024\nBob,30/01/2024\n", "a row", "--skip 0 --columns NAME,..."),
        ("1\n2\n", "a row", "--skip 0 --columns NAME,..."),
        ("name,age\nann,NA,x\nbob,3,y\ncy,4,z\n", "a row below the header \"name,age\"", "--skip 1 --columns NAME,..."),
        ("Report, January\nid,name\n1,a\n2,b\n", "a title above the header \"id,name\"", "--skip 1"),
        ("Report,2024\nBy,Ann\n\nid,name\n1,a\n", "a title", "--skip 3"),
        ("Report, January\nname,city\nann,Rome\n", "a title", "--skip 1"),
    ] {
        let remarks = remarks(file);
        assert!(remarks.contains(&format!("may be {reading}")) && remarks.ends_with(flags), "{file}{remarks}");
    }
    for file in ["id,name\n1,a\n", "name,age\nann,\nbob,3\n", "name,city\nann,Rome\n", "Report\n\nid,name\n1,a\n"] {
        assert_eq!(remarks(file), "", "{file}");
    }
    let confirmed = ReadOptions { skip: Some(0), ..Default::default() };
    assert!(infer_columns(Cursor::new("country,2024\nPeru,34\n"), &confirmed).unwrap().notes.is_empty());
}

#[test]
fn long_names_are_shortened_and_stay_distinct() {
    let file = format!("{0} a,{0} b?,{0} b!,{0} a\n1,2,3,4\n", "É".repeat(130));
    let table = infer_columns(Cursor::new(&file), &ReadOptions::default()).unwrap();
    let names: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
    assert!(names.iter().all(|name| name.len() <= 255));
    assert_eq!((count_rows(&file, &names), table.notes.len()), (1, 4));
}

#[test]
fn the_terminator_of_copy_is_not_a_row() {
    let options = ReadOptions { backslash_escapes: true, ..Default::default() };
    assert_eq!(read("name\n\\\\.\n\\.\n", options.clone()).unwrap(), ["'\\.'"]);
    assert_eq!(read("id\tname\r\n1\t\\.\r\n\\.", options).unwrap(), ["1 '.'"]);
    assert_eq!(read("name\n\\.\n", ReadOptions::default()).unwrap(), ["'\\.'"]);
}

#[test]
fn json_in_a_markdown_code_block_is_refused_by_name() {
    let block = "```jsonl\n{\"id\": 1, \"name\": \"a\"}\n```\n";
    for file in [block.to_owned(), format!("The rows:\n\n{block}")] {
        assert!(inferred(&file).unwrap_err().message.contains("Markdown") && error_of(&file).contains("Markdown"));
    }
    assert_eq!(inferred("id,name\n1,\"see\n```\n{}\n```\"\n").unwrap(), "id bigint, name text");
}
