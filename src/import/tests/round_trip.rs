//! Generated files of codes, addresses, versions and numbers, imported into a new table and exported again. Each column
//! must come back as it was written, unless a message names it or its ambiguous value.

use import::export::Exporter;
use import::{BatchReader, FileFormat, ReadOptions, infer_columns};
use model::msgpack::Reader;
use model::{ColumnType, Result, Value, text};
use std::io::Cursor;
use xxhash_rust::xxh3::xxh3_64;

const SEEDS: u64 = 3_000;

/// Kinds of columns. Each has patterns for its rows in turn, in which `#` is any digit, and `@` any but zero.
/// These must stay text.
const CODES: &[&str] = &[
    "00#E#",
    "@#E#;@e#",
    "0####;#####",
    "1##.1##.1##.1##",
    "@#.#.#.@;1##.1##.1##.1##",
    "@##,###,###;@##,###",
    "(@);@",
    "@#-",
    "@.",
    "@## ### ###",
    "+@#########",
    "@.#####E+1@;@#########",
    "@.@;@.@0",
    "@.#.#",
    "202#.@.@",
    "@.@.7###",
    "2024-01-1# 10:00:00.########@",
    "10:00:00.########@",
    "10:0#:00Z",
    "2024-01-1# 10:00Z;2024-01-1# 10:00",
];
/// These must get a type, and keep their spelling.
const EXACT: &[&str] = &["@###;-@", "@#.##", "0.###", "@#####################", "202#-0@-1#"];
/// These may change their spelling, but not their value. Each has its decimal mark.
const QUANTITIES: &[(&str, char)] = &[
    ("@.###", '.'),
    ("@,###", ','),
    ("@,###", '.'),
    ("@#,#", ','),
    ("@.@;@.#@;@", '.'),
    ("@,###.##;@,###", '.'),
    ("@.###,##;@.###", ','),
    ("@.#e-@;@", '.'),
];

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        (self.0 % limit as u64) as usize
    }

    fn values(&mut self, kind: &str, count: usize) -> Vec<String> {
        let mut fill = |character| match character {
            '#' => char::from(b'0' + self.below(10) as u8),
            '@' => char::from(b'1' + self.below(9) as u8),
            other => other,
        };
        kind.split(';').cycle().take(count).map(|pattern| pattern.chars().map(&mut fill).collect()).collect()
    }
}

struct Exported {
    types: Vec<ColumnType>,
    columns: Vec<Vec<String>>,
    notes: String,
}

fn parse_type(name: &str) -> ColumnType {
    match name.strip_prefix("decimal(").and_then(|rest| rest.trim_end_matches(')').split_once(',')) {
        Some((digits, scale)) => {
            ColumnType::Decimal { precision: digits.parse().unwrap(), scale: scale.parse().unwrap() }
        }
        None => ColumnType::from_name(name).unwrap(),
    }
}

fn import_and_export(file: &str) -> Result<Exported> {
    let inferred = infer_columns(Cursor::new(file), &ReadOptions::default())?;
    let table: Vec<_> = inferred.columns.iter().map(|column| (column.name.clone(), parse_type(&column.ty))).collect();
    let types: Vec<_> = table.iter().map(|(_, ty)| *ty).collect();
    let batch = BatchReader::open(Cursor::new(file), table.clone(), ReadOptions::default())?.next_batch()?.unwrap();
    assert!(batch.rejected.is_empty(), "{file}{:?}", batch.rejected);
    let exporter = Exporter { format: FileFormat::Csv, delimiter: b'|', escapes_formulas: false, columns: table };
    let (mut rows, mut columns) = (Reader::new(&batch.rows), vec![Vec::new(); types.len()]);
    for _ in 0..rows.array_len()? {
        let Value::Array(row) = rows.value()? else { panic!("a row is not an array") };
        let row = row.into_iter().zip(&types).map(|(value, ty)| text::assignment_cast(value, *ty));
        let mut line = String::new();
        exporter.write_row(&row.collect::<Result<Vec<_>>>()?, &mut line);
        columns
            .iter_mut()
            .zip(line.trim_end().split('|'))
            .for_each(|(column, cell)| column.push(cell.replace('"', "")));
    }
    Ok(Exported { types, columns, notes: inferred.notes.join("\n") })
}

fn numbers(texts: &[String], mark: char) -> Vec<f64> {
    let thousands = if mark == '.' { ',' } else { '.' };
    texts.iter().map(|text| text.replace(thousands, "").replace(mark, ".").parse().unwrap()).collect()
}

#[test]
fn a_created_table_exports_the_values_of_its_file() {
    for seed in 0..SEEDS {
        let mut random = Random(seed);
        let (count, delimiter) = (2 + random.below(6), [",", ";", "\t"][random.below(3)]);
        let (quantity, mark) = QUANTITIES[random.below(QUANTITIES.len())];
        let kinds = [CODES[random.below(CODES.len())], EXACT[random.below(EXACT.len())], quantity];
        let columns = kinds.map(|kind| random.values(kind, count));
        let cell = |text: &String| if text.contains(delimiter) { format!("\"{text}\"") } else { text.clone() };
        let lines = (0..count).map(|at| columns.each_ref().map(|column| cell(&column[at])).join(delimiter) + "\n");
        let file = ["code", "exact", "quantity\n"].join(delimiter) + &lines.collect::<String>();

        let (result, context) = (import_and_export(&file), format!("seed {seed}:\n{file}"));
        let ambiguous_row = match (quantity, delimiter) {
            ("@,###", _) | ("@.###", ";" | "\t") => Some(0),
            ("@.###,##;@.###", ",") => Some(1),
            _ => None,
        };
        if let Some(at) = ambiguous_row {
            let named = format!("{:?} on line {} is ambiguous", columns[2][at], at + 2);
            assert!(result.is_err_and(|error| error.message.contains(&named)), "{context}");
            continue;
        }
        let exported = result.unwrap_or_else(|error| panic!("{context}{error}"));
        assert_eq!(exported.columns[..2], columns[..2], "{context}");
        assert!(exported.types.iter().map(|ty| *ty == ColumnType::Text).eq([true, false, false]), "{context}");
        assert_eq!(numbers(&exported.columns[2], '.'), numbers(&columns[2], mark), "{context}");
        assert!(exported.columns[2] == columns[2] || exported.notes.contains("\"quantity\""), "{context}");
    }
}
