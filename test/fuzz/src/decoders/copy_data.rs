//! COPY's statement and data. An input is a statement, the size of the pieces, and the data.

use crate::harness::{joined, parts};
use model::{ColumnType, Result};
use pgserver::copy::{CopyStatement, Decoder};
use postgres::values::Style;

const COLUMNS: [(&str, ColumnType); 6] = [
    ("a", ColumnType::Text),
    ("b", ColumnType::Integer),
    ("c", ColumnType::Decimal { precision: 9, scale: 2 }),
    ("d", ColumnType::TimestampTz),
    ("e", ColumnType::Varbinary),
    ("f", ColumnType::Json),
];

pub fn run(data: &[u8]) {
    let mut parts = parts(data);
    let (Some(text), Some(&[width, piece_bytes]), Some(data)) = (parts.next(), parts.next(), parts.next()) else {
        return;
    };
    let text = String::from_utf8_lossy(text);
    let Ok(statement) = CopyStatement::parse(&text) else { return };
    let decode = |piece_bytes: usize| -> Result<Vec<_>> {
        let columns = COLUMNS[..=usize::from(width) % COLUMNS.len()].iter().map(|(name, ty)| (name.to_string(), *ty));
        let mut decoder = Decoder::new("t", columns.collect(), statement.options.clone(), Style::default())?;
        let mut values = Vec::new();
        for piece in data.chunks(piece_bytes).map(Some).chain([None]) {
            values.extend(decoder.decode(piece)?.values.iter().map(ToString::to_string));
        }
        Ok(values)
    };
    assert_eq!(decode(usize::from(piece_bytes) + 1), decode(data.len() + 1), "the pieces change the outcome");
}

pub fn seeds() -> Vec<Vec<u8>> {
    let seeds: [(&str, u8, &[u8]); 5] = [
        ("COPY t FROM STDIN", 5, b"x\\ty\\101\\x41\t1\t2.50\t2020-01-02 03:04:05+06\t\\\\x00ff\t{\"k\": [1]}\n\\.\n"),
        (
            "COPY t (a, b) FROM STDIN WITH CSV HEADER NULL AS 'n' FORCE NOT NULL a",
            1,
            b"a,b\r\n\"x\"\"\r\n\",n\r\n\\.\r\n",
        ),
        (
            "COPY public.t FROM STDIN (FORMAT csv, HEADER match, DELIMITER E'\\x01', QUOTE '''', ESCAPE $$\\$$, \
             FORCE_NULL (b), ENCODING 'UTF8', FREEZE) WHERE b > 1",
            1,
            b"a\x01b\r'\\'\\\\'\x01''\r",
        ),
        (
            "COPY BINARY t FROM STDIN",
            1,
            b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\0\x02\xff\xff\xff\xff\0\0\0\x04\0\0\0\x07\xff\xff",
        ),
        ("COPY (SELECT ')' /* ) */) TO STDOUT (FORMAT csv, FORCE_QUOTE *)", 0, b"\\.x\n"),
    ];
    seeds.iter().map(|(text, width, data)| joined([text.as_bytes(), &[*width, 2], data])).collect()
}
