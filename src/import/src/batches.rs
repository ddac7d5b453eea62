//! Turns a file into batches of rows for `picodata.import_rows`.
//!
//! The same file, table and options always give the same batches. Resuming an import relies on that, and checks it
//! with the digests.

use crate::conventions::{self, AMBIGUOUS, ColumnEvidence, Conventions, Sample, date_readings, number_readings};
use crate::doubts::DialectWarnings;
use crate::export::unescape_formula;
use crate::names::ColumnNames;
use crate::options::ReadOptions;
use crate::rows::{Cell, CellKind, Row, Rows};
use crate::{dates, file_error, json_lines, numbers, quoted};
use model::error::closest_name;
use model::msgpack::{write_array_len, write_int, write_map_len, write_nil, write_str, write_uint};
use model::{ColumnType, Result, text};
use serde::Serialize;
use serde_bytes::ByteBuf;
use std::io::{Read, Seek};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const BATCH_ROWS: usize = 8_192;
const BATCH_BYTES_MAX: usize = 2 << 20;
/// The number of rows that are examined before the import. The whole file is examined if these leave a value ambiguous.
const SAMPLE_ROWS: usize = 10_000;
/// The number of names that a message lists.
const LISTED_NAMES_MAX: usize = 5;

/// A row that is not sent.
#[derive(Debug, Serialize)]
pub struct Rejected {
    pub line: u64,
    pub reason: String,
    pub text: String,
}

#[derive(Debug, Serialize)]
pub struct Batch {
    /// A MessagePack array of the rows: arrays for CSV, maps for JSON Lines.
    pub rows: ByteBuf,
    /// A MessagePack array with the line number and the text of each of these rows, in turn.
    pub sources: ByteBuf,
    pub rejected: Vec<Rejected>,
    /// Remarks for the user on how these rows are read.
    pub notes: Vec<String>,
    /// The first line without values that was skipped.
    pub first_blank_line: Option<u64>,
    /// A digest of the columns, of this batch and of all before it.
    pub digest: String,
    pub bytes_read: u64,
}

pub struct BatchReader<R> {
    rows: Rows<R>,
    options: ReadOptions,
    columns: Vec<(String, ColumnType)>,
    names: ColumnNames,
    /// The column for each of the file's names; None for one that the table lacks.
    targets: Vec<Option<usize>>,
    /// Names from this position on were not in the sample, so the user has not been told that they are ignored.
    sampled_names: usize,
    /// The way in which each of `columns` writes numbers and dates.
    conventions: Vec<Conventions>,
    has_examined_all: bool,
    doubts: DialectWarnings,
    digest: u64,
}

/// The most rows that the cluster accepts in one batch for a table with so many columns. It bounds their memory.
pub fn batch_rows_max(columns: usize) -> usize {
    (2_000_000 / columns.max(1)).min(100_000)
}

fn is_numeric(ty: ColumnType) -> bool {
    ty.is_integer()
        || matches!(ty, ColumnType::Real | ColumnType::Double | ColumnType::Decimal { .. } | ColumnType::Numeric { .. })
}

fn has_date(ty: ColumnType) -> bool {
    matches!(ty, ColumnType::Date | ColumnType::Timestamp | ColumnType::TimestampTz)
}

fn list<'n>(names: impl ExactSizeIterator<Item = &'n str>) -> String {
    let more = if names.len() > LISTED_NAMES_MAX { ", ..." } else { "" };
    names.take(LISTED_NAMES_MAX).map(quoted).collect::<Vec<_>>().join(", ") + more
}

fn array_of(count: usize, items: &[u8]) -> ByteBuf {
    let mut array = Vec::with_capacity(items.len() + 5);
    write_array_len(&mut array, count);
    array.extend_from_slice(items);
    array.into()
}

impl<R: Read + Seek> BatchReader<R> {
    /// Examines a file for a table with these columns.
    ///
    /// Errors: `Argument` for a file that cannot be read, does not fit the table, or is ambiguous.
    pub fn open(source: R, columns: Vec<(String, ColumnType)>, options: ReadOptions) -> Result<Self> {
        let names: Vec<&str> = columns.iter().map(|(name, _)| name.as_str()).collect();
        let (rows, names) = (Rows::open(source, &options, Some(&names))?, ColumnNames::new(&names));
        let doubts =
            rows.header.as_ref().map(|header| DialectWarnings::new(header.dialect, &options)).unwrap_or_default();
        let mut reader = Self {
            rows,
            options,
            columns,
            names,
            targets: Vec::new(),
            sampled_names: 0,
            conventions: Vec::new(),
            has_examined_all: false,
            doubts,
            digest: 0,
        };
        let conventions = reader.examine_sample();
        reader.check_names()?;
        (reader.conventions, reader.sampled_names) = (conventions?, reader.targets.len());
        reader.digest = xxh3_64(format!("{:?}", reader.columns()).as_bytes());
        reader.rows.rewind().map(|()| reader)
    }

    /// The columns that the values of each row are for; None if the rows are maps.
    pub fn columns(&self) -> Option<Vec<&str>> {
        let names = self.targets.iter().flatten().map(|at| self.columns[*at].0.as_str());
        self.rows.header.is_some().then(|| names.collect())
    }

    /// Remarks for the user on how the file is read.
    pub fn notes(&self) -> &[String] {
        &self.rows.notes
    }

    fn match_new_names(&mut self) {
        let known = self.targets.len();
        self.targets.extend(self.rows.names[known..].iter().map(|name| self.names.find(name)));
        for (at, name) in self.rows.names.iter().enumerate().skip(known) {
            let loose = || self.names.find_loosely(name).filter(|column| !self.targets.contains(&Some(*column)));
            self.targets[at] = self.targets[at].or_else(loose);
        }
    }

    /// Adds the numbers and dates of a row to the evidence of their columns.
    fn observe(&mut self, row: &Row, evidence: &mut [ColumnEvidence]) {
        self.match_new_names();
        let (options, prefers_decimal_point) = (&self.options, self.rows.prefers_decimal_point());
        for cell in row.cells.iter().filter(|cell| cell.kind != CellKind::Json) {
            let Some(at) = self.targets[cell.name] else { continue };
            let (ty, ColumnEvidence { marks, orders }) = (self.columns[at].1, &mut evidence[at]);
            match row.value(cell, ty, options) {
                Some(text) if is_numeric(ty) => {
                    marks.observe_number(&number_readings(&text, options), row.line, &text, prefers_decimal_point);
                }
                Some(text) if has_date(ty) => orders.observe(&date_readings(&text, options), row.line, &text),
                _ => {}
            }
        }
    }

    fn decide(&mut self, mut evidence: Vec<ColumnEvidence>) -> Vec<Result<Conventions>> {
        if !self.options.create {
            let (marks, orders) = evidence.iter_mut().map(|column| (&mut column.marks, &mut column.orders)).unzip();
            self.rows.notes.extend([marks, orders].into_iter().flat_map(conventions::share_evidence_between_columns));
        }
        conventions::drop_presumed_points(&mut evidence);
        evidence
            .iter()
            .map(|column| Conventions::new(&self.options, column, self.rows.prefers_decimal_point()))
            .collect()
    }

    /// Looks in the whole file for the conventions that the sample has left open, and then goes to a line.
    fn examine_all(&mut self, line: u64) -> Result<()> {
        let (mut evidence, mut row) = (vec![ColumnEvidence::default(); self.columns.len()], Row::default());
        self.rows.rewind()?;
        while self.rows.read(&mut row)? {
            self.observe(&row, &mut evidence);
        }
        for (found, known) in self.decide(evidence).into_iter().zip(&mut self.conventions) {
            // A column that is still ambiguous has such values rejected.
            let Ok(found) = found else { continue };
            (known.mark, known.order) = (known.mark.or(found.mark), known.order.or(found.order));
        }
        self.has_examined_all = true;
        self.rows.input.go_to_line(line)
    }

    fn examine_sample(&mut self) -> Result<Vec<Conventions>> {
        let (mut evidence, mut row) = (vec![ColumnEvidence::default(); self.columns.len()], Row::default());
        let (mut padded, mut quoted_empty, mut count) = (None, None, 0);
        self.match_new_names();
        while count < SAMPLE_ROWS || evidence.iter().any(ColumnEvidence::is_needed) {
            if !self.rows.read_checked(&mut row, &self.options)? {
                self.has_examined_all = true;
                break;
            }
            count += 1;
            self.observe(&row, &mut evidence);
            for cell in row.cells.iter().filter(|cell| cell.kind != CellKind::Json) {
                let Some(ty) = self.targets[cell.name].map(|at| self.columns[at].1) else { continue };
                match row.value(cell, ty, &self.options) {
                    Some(text) if cell.kind == CellKind::Unquoted && text::is_text(ty) && text.trim() != text => {
                        padded.get_or_insert_with(|| Sample::new(row.line, &text));
                    }
                    // A program that quotes all values has no other way to write NULL.
                    Some(text) if text.is_empty() && row.cells.iter().all(|it| it.kind == CellKind::Quoted) => {
                        quoted_empty.get_or_insert_with(|| Sample::new(row.line, &text));
                    }
                    _ => {}
                }
            }
        }
        let notes = &mut self.rows.notes;
        notes.extend(padded.map(|sample| format!("strings such as {sample} keep their spaces; --trim removes them")));
        notes.extend(quoted_empty.map(|sample| format!("{sample} is an empty string; --null '' makes it NULL")));
        self.decide(evidence).into_iter().collect()
    }

    /// A name that the table lacks is ignored only if it cannot be the misspelled name of a column that the file lacks.
    fn check_names(&mut self) -> Result<()> {
        let names = || self.rows.names.iter().map(String::as_str).zip(&self.targets);
        let extra: Vec<&str> = names().filter(|(_, target)| target.is_none()).map(|(name, _)| name).collect();
        let mut missing = Vec::new();
        for (at, (column, _)) in self.columns.iter().enumerate() {
            match self.targets.iter().filter(|target| **target == Some(at)).count() {
                0 => missing.push(column.as_str()),
                2.. if self.rows.header.is_some() => {
                    return Err(file_error(format!("the header names column {} twice", quoted(column))));
                }
                _ => {}
            }
        }
        let (mut notes, extra_names) = (Vec::new(), list(extra.iter().copied()));
        if let Some(first) = extra.first() {
            if extra.len() == self.targets.len() || !missing.is_empty() && !self.options.ignore_extra_columns {
                let hint = match closest_name(first, missing.iter().copied()) {
                    Some(near) => {
                        format!("did you mean {}? To leave it out, give --ignore-extra-columns", quoted(near))
                    }
                    None => "rename it in the file, or give --ignore-extra-columns".to_owned(),
                };
                return Err(file_error(format!("the table has no column {extra_names}")).with_hint(hint));
            }
            notes.push(format!("ignored, because the table has no such column: {extra_names}"));
        }
        if !missing.is_empty() && !self.targets.is_empty() {
            let remark = match self.rows.header.is_some() || self.has_examined_all {
                true => "not in the file, and so given their defaults",
                false => "not in the first rows, and given their defaults wherever they are missing",
            };
            notes.push(format!("{remark}: {}", list(missing.into_iter())));
        }
        self.rows.notes.append(&mut notes);
        Ok(())
    }

    /// Returns the next batch; None at the end of the file.
    ///
    /// Errors: `Argument` if the file cannot be read.
    pub fn next_batch(&mut self) -> Result<Option<Batch>> {
        let (mut rows, mut sources, mut rejected) = (Vec::new(), Vec::new(), Vec::new());
        let (mut row, mut count, mut bytes, mut notes) = (Row::default(), 0, 0, Vec::new());
        let rows_max = self.options.batch_rows.unwrap_or(BATCH_ROWS).min(batch_rows_max(self.columns.len()));
        while count + rejected.len() < rows_max && bytes < BATCH_BYTES_MAX && self.rows.read(&mut row)? {
            self.match_new_names();
            self.doubts.check(&row, &mut notes);
            bytes += row.text.len();
            let start = rows.len();
            if let Some(reason) = row.problem.take().or_else(|| self.write_row(&row, &mut rows).err()) {
                rows.truncate(start);
                if !self.has_examined_all && reason.contains(AMBIGUOUS) {
                    let shown = self.rows.notes.len();
                    self.examine_all(row.line)?;
                    notes.extend(self.rows.notes.drain(shown..));
                    continue;
                }
                self.digest = xxh3_64_with_seed(row.text.as_bytes(), self.digest);
                rejected.push(Rejected { line: row.line, reason, text: row.text.clone() });
            } else {
                count += 1;
                write_uint(&mut sources, row.line);
                write_str(&mut sources, &row.text);
            }
        }
        self.digest = xxh3_64_with_seed(&rows, self.digest);
        Ok((count + rejected.len() > 0).then(|| Batch {
            rows: array_of(count, &rows),
            sources: array_of(count * 2, &sources),
            rejected,
            notes,
            first_blank_line: row.first_blank_line,
            digest: format!("{:016x}", self.digest),
            bytes_read: self.rows.input.bytes_read,
        }))
    }

    /// Appends a row, or returns the reason why it is rejected.
    fn write_row(&self, row: &Row, out: &mut Vec<u8>) -> Result<(), String> {
        let cells = || row.cells.iter().filter_map(|cell| Some((cell, self.targets[cell.name]?)));
        let is_map = self.rows.header.is_none();
        if is_map {
            self.check_keys(row)?;
            write_map_len(out, cells().count());
        } else {
            write_array_len(out, cells().count());
        }
        for (cell, column) in cells() {
            let (name, ty) = &self.columns[column];
            if is_map {
                write_str(out, name);
            }
            if !ty.is_json() && row.has_lone_surrogate(cell) {
                return Err(format!("column \"{name}\": a \\u escape is half of a surrogate pair"));
            }
            let Some(text) = row.value(cell, *ty, &self.options) else {
                write_nil(out);
                continue;
            };
            self.write_value(&text, cell, column, out)
                .map_err(|reason| format!("column \"{name}\": {} {reason}", quoted(&text)))?;
        }
        Ok(())
    }

    fn check_keys(&self, row: &Row) -> Result<(), String> {
        let mut is_given = vec![false; self.columns.len()];
        for cell in &row.cells {
            let name = || quoted(&self.rows.names[cell.name]);
            match self.targets[cell.name] {
                Some(column) if is_given[column] => return Err(format!("column {} is given twice", name())),
                Some(column) => is_given[column] = true,
                None if cell.name < self.sampled_names || self.options.ignore_extra_columns => {}
                None => return Err(format!("the table has no column {}", name())),
            }
        }
        Ok(())
    }

    fn write_value(&self, text: &str, cell: &Cell, column: usize, out: &mut Vec<u8>) -> Result<(), String> {
        let (ty, conventions) = (self.columns[column].1, &self.conventions[column]);
        if is_numeric(ty) {
            let number = if cell.kind == CellKind::Json { text.into() } else { conventions.number(text)? };
            match ty.is_integer().then(|| numbers::integer(&number)).flatten() {
                Some(integer) => write_int(out, integer),
                None => write_str(out, &number),
            }
        } else if has_date(ty) && model::temporal::parse_infinity(text).is_none() {
            write_str(out, &conventions.date(text, &self.options)?);
        } else if ty == ColumnType::Time {
            write_str(out, &dates::to_sql_time(text));
        } else if let Some(element) = ty.element() {
            write_str(out, &json_lines::to_sql_array(text, element)?);
        } else if self.options.unescape_formulas && text::is_text(ty) {
            write_str(out, unescape_formula(text));
        } else {
            write_str(out, text);
        }
        Ok(())
    }
}
