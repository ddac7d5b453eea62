//! Tests the encoding of stored tuples as results for users.

use crate::memory::{BUCKETS, column, int, pack, show, table, text, user, users};
use crud::request::Args;
use crud::result_set::{cut_rows, write_many_result, write_result};
use crud::wire::FailedRow;
use crud::{Layout, RowWriter};
use model::msgpack::{self, Reader};
use model::{Code, ColumnType, Error, Value};
use std::sync::Arc;

/// A result as text: metadata and rows, each without the array's brackets.
fn shown(layout: &Layout, fields: Option<&[&str]>, tuples: &[Vec<u8>]) -> model::Result<String> {
    let mut sent = vec![0x91, 0x81];
    msgpack::write_str(&mut sent, "fields");
    match fields {
        Some(fields) => sent.extend(pack(&fields.iter().map(|name| text(name)).collect::<Vec<_>>())),
        None => msgpack::write_nil(&mut sent),
    }
    let projection = Args::new("f", &sent)?.options()?.projection(layout)?;
    let mut out = Vec::new();
    write_result(layout, projection.as_ref(), tuples.iter().map(Vec::as_slice), &mut out)?;
    let mut reader = Reader::new(&out);
    assert_eq!((reader.map_len(), reader.str()), (Ok(2), Ok("metadata")));
    let mut metadata = Vec::new();
    for _ in 0..reader.array_len()? {
        assert_eq!(reader.map_len(), Ok(2));
        assert_eq!(reader.str(), Ok("name"));
        let name = reader.str()?.to_owned();
        assert_eq!(reader.str(), Ok("type"));
        metadata.push(format!("{name} {}", reader.str()?));
    }
    assert_eq!(reader.str(), Ok("rows"));
    let rows = reader.value()?;
    assert!(reader.is_empty());
    Ok(format!("{} {rows}", metadata.join(", ")))
}

#[test]
fn results_omit_the_bucket() {
    let tuples = [user(1, "ann", int(30)), user(2, "bob", Value::Null)];
    assert_eq!(
        shown(&users(), None, &tuples).unwrap(),
        "id bigint, name varchar(8), age smallint [[1, 'ann', 30], [2, 'bob', NULL]]"
    );
    assert_eq!(shown(&users(), Some(&["age", "id"]), &tuples).unwrap(), "age smallint, id bigint [[30, 1], [NULL, 2]]");
    assert_eq!(shown(&users(), Some(&["aeg"]), &tuples).unwrap_err().code, Code::NoSuchColumn);
    assert_eq!(shown(&users(), Some(&[]), &[]).unwrap(), " []");
}

#[test]
fn dates_and_times_are_stored_as_numbers_and_returned_as_strings() {
    let columns = vec![column("day", ColumnType::Date, false), column("at", ColumnType::TimestampTz, true)];
    let layout = Layout::new(Arc::new(table(columns)));
    let mut tuple = Vec::new();
    let row = pack(&[text("2013-01-31"), text("2013-01-31 05:00:00+02")]);
    RowWriter::new(&layout, BUCKETS).row(&mut Reader::new(&row), &mut tuple).unwrap();
    assert_eq!(show(&tuple), "15736 1359601200000000");
    let expected = "day date, at timestamptz [['2013-01-31', '2013-01-31 03:00:00+00']]";
    assert_eq!(shown(&layout, None, std::slice::from_ref(&tuple)).unwrap(), expected);
    assert_eq!(shown(&layout, Some(&["day"]), &[tuple]).unwrap(), "day date [['2013-01-31']]");
}

#[test]
fn cut_rows_keeps_only_the_named_columns() {
    let mut result = Vec::new();
    write_result(&users(), None, [user(1, "ann", int(30)).as_slice()].into_iter(), &mut result).unwrap();
    let mut members = Reader::new(&result);
    members.map_len().unwrap();
    let mut member = || members.skip().and_then(|()| members.raw()).unwrap();
    let (metadata, rows) = (member(), member());
    let cut = |metadata: Option<&[u8]>, names: &[&str]| {
        let names = pack(&names.iter().map(|name| text(name)).collect::<Vec<_>>());
        let mut out = Vec::new();
        cut_rows(rows, metadata, &names, &mut out).map(|()| out).map_err(|error| error.code)
    };
    let projected = |fields: &[&str]| shown(&users(), Some(fields), &[user(1, "ann", int(30))]).unwrap();
    let read = |result: Vec<u8>| {
        let mut reader = Reader::new(&result);
        assert_eq!((reader.map_len(), reader.str()), (Ok(2), Ok("metadata")));
        let names: Vec<String> = (0..reader.array_len().unwrap())
            .map(|_| {
                reader.map_len().unwrap();
                reader.skip().unwrap();
                let name = reader.str().unwrap().to_owned();
                reader.skip().unwrap();
                format!("{name} {}", reader.str().unwrap())
            })
            .collect();
        reader.skip().unwrap();
        format!("{} {}", names.join(", "), reader.value().unwrap())
    };
    assert_eq!(read(cut(Some(metadata), &["age", "id"]).unwrap()), projected(&["age", "id"]));
    assert_eq!(cut(Some(metadata), &["size"]), Err(Code::NoSuchColumn));
    assert!(cut(None, &["id", "name"]).unwrap().ends_with(&pack(&[Value::Array(vec![int(1), text("ann")])])));
    assert_eq!(cut(Some(&[7]), &["id"]), Err(Code::Argument));
}

#[test]
fn failed_rows_can_be_part_of_a_result() {
    let failures = [FailedRow { position: 1, error: Error::new(Code::DuplicateKey, "it is there").with_hint("look") }];
    let (tuple, mut out) = (user(1, "ann", int(30)), Vec::new());
    write_many_result(&users(), None, &[&tuple], Some(&failures), &mut out).unwrap();
    let mut reader = Reader::new(&out);
    assert_eq!(reader.map_len(), Ok(3));
    (0..4).for_each(|_| reader.skip().unwrap());
    assert_eq!((reader.str(), reader.array_len(), reader.map_len()), (Ok("errors"), Ok(1), Ok(4)));
    let members: Vec<String> = (0..8).map(|_| reader.value().unwrap().to_string()).collect();
    assert_eq!(members.join(" "), "'row' 2 'code' 20109 'message' 'it is there' 'hint' 'look'");
    assert!(reader.is_empty());
}
