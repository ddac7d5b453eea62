//! Finds the delimiter and the header of a CSV file.
//!
//! The first rows are parsed with each usual delimiter. For an existing table, the header is the row that names the
//! most columns. For a new one, the delimiter is the one that gives the most rows of equal width, and the header is the
//! first row that fills that width: a title or a row of group names above it does not.

use crate::csv::Dialect;
use crate::export::unescape_formula;
use crate::input::Input;
use crate::names::ColumnNames;
use crate::options::{ReadOptions, parse_delimiter};
use crate::rows::{Row, check_encoding};
use crate::{file_error, numbers, quoted};
use model::{Result, temporal};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::{Read, Seek};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The search covers this many rows, or fewer if they are long.
const ROWS_MAX: usize = 50;
const BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
pub struct Header {
    pub dialect: Dialect,
    /// Without the unnamed columns at the end.
    pub names: Vec<String>,
    /// The number of cells in the header.
    pub width: usize,
    pub first_data_line: u64,
}

/// The first rows of a file, as one delimiter splits them.
struct Candidate {
    delimiter: u8,
    rows: Vec<Row>,
}

impl Candidate {
    fn read<R: Read + Seek>(input: &mut Input<R>, first_line: u64, dialect: Dialect) -> Result<Self> {
        input.go_to_line(first_line)?;
        let (mut rows, mut row, mut bytes) = (Vec::new(), Row::default(), 0);
        while rows.len() < ROWS_MAX && bytes < BYTES_MAX && row.read_csv(input, dialect)? {
            bytes += row.text.len();
            rows.push(std::mem::take(&mut row));
        }
        Ok(Self { delimiter: dialect.delimiter, rows })
    }

    fn rows_of_width(&self, width: usize) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(move |row| row.cells.len() == width)
    }

    /// Returns the number of rows that have the most common width above 1, and that width.
    fn usual_width(&self) -> (usize, usize) {
        let widths = self.rows.iter().map(|row| row.cells.len()).filter(|width| *width > 1);
        widths.map(|width| (self.rows_of_width(width).count(), width)).max().unwrap_or((0, 1))
    }
}

/// Like `Iterator::max_by_key`, but returns the first of equal items.
fn best_by<T, K: Ord>(items: impl Iterator<Item = T>, key: impl Fn(&T) -> K) -> Option<T> {
    items.min_by_key(|item| Reverse(key(item)))
}

/// Searches from the current line of the input.
///
/// Errors: `Argument` if there is no header.
pub fn find<R: Read + Seek>(
    input: &mut Input<R>,
    options: &ReadOptions,
    columns: Option<&[&str]>,
    notes: &mut Vec<String>,
) -> Result<Header> {
    let declared = take_sep_line(input);
    let given = options.delimiter.as_deref().map(parse_delimiter).transpose()?.or(declared);
    let (first_line, delimiters) = (input.line, given.as_ref().map_or(&DELIMITERS[..], std::slice::from_ref));
    let read = |delimiter: &u8| Candidate::read(input, first_line, Dialect::new(*delimiter, true, options));
    let mut candidates = delimiters.iter().map(read).collect::<Result<Vec<_>>>()?;
    if let Some(names) = &options.columns {
        let best = best_by(candidates.iter(), |candidate| candidate.rows_of_width(names.len()).count());
        let dialect = Dialect::new(best.map_or(b',', |best| best.delimiter), options.trim, options);
        return Ok(Header { dialect, names: names.clone(), width: names.len(), first_data_line: first_line });
    }
    let Some(first) = candidates[0].rows.first() else { return Err(file_error("the file is empty")) };
    let (first_filled_line, first_text) = (first.line, quoted(&first.text));
    candidates[0].rows.iter().try_for_each(|row| check_encoding(row, options))?;
    let found = match columns {
        Some(columns) => {
            if options.skip.is_some() {
                candidates.iter_mut().for_each(|candidate| candidate.rows.truncate(1));
            }
            by_names(&candidates, &ColumnNames::new(columns)).ok_or("no line names a column of the table")
        }
        None => by_shape(&candidates, options.skip.is_some()).ok_or("the header cannot be told from the data"),
    };
    let (delimiter, line) = found.map_err(|reason| {
        file_error(format!("{reason}; the file begins with {first_text}")).with_hint(
            "for a file without a header, give --columns NAME,...; --skip LINES and --delimiter say where and how it is",
        )
    })?;
    if line > first_filled_line {
        notes.push(format!("the header is on line {line}; the lines above it are skipped"));
    }
    read_header(input, line, delimiter, options)
}

/// Consumes Excel's first line `sep=;`, and returns its delimiter.
fn take_sep_line<R: Read + Seek>(input: &mut Input<R>) -> Option<u8> {
    let (len, len_with_end) = input.peek_line().ok()??;
    let line = std::str::from_utf8(&input.text()[..len]).ok()?;
    let delimiter = parse_delimiter(line.trim_matches('"').strip_prefix("sep=")?).ok()?;
    input.consume(len_with_end, 1);
    Some(delimiter)
}

/// Returns the delimiter and the line of the row that names the most columns.
fn by_names(candidates: &[Candidate], columns: &ColumnNames) -> Option<(u8, u64)> {
    let named = |row: &Row| row.cells.iter().filter_map(|it| columns.find(&row.content(it))).collect::<BTreeSet<_>>();
    let rows = candidates.iter().flat_map(|it| it.rows.iter().map(|row| (named(row).len(), it.delimiter, row)));
    let best = best_by(rows, |(count, _, row)| (*count, Reverse(row.line), row.cells.len()));
    best.filter(|(count, ..)| *count > 0).map(|(_, delimiter, row)| (delimiter, row.line))
}

/// Returns the delimiter and the line of the first row that is as full as any.
fn by_shape(candidates: &[Candidate], is_first_row: bool) -> Option<(u8, u64)> {
    let best = best_by(candidates.iter(), |candidate| candidate.usual_width())?;
    let ((count, width), first) = (best.usual_width(), best.rows.first()?);
    let has_one_column = count < 2 && first.cells.len() == 1;
    if is_first_row || has_one_column {
        return Some((best.delimiter, first.line));
    }
    // The column of row labels often has no name.
    let filled = |row: &Row| row.cells.iter().skip(1).filter(|cell| !row.content(cell).trim().is_empty()).count();
    let filled_max = best.rows_of_width(width).map(filled).max()?;
    let header = best.rows.iter().find(|row| row.cells.len() >= width && filled(row) >= filled_max)?;
    let has_data = |row: &Row| row.cells.iter().any(|cell| looks_like_data(&row.content(cell)));
    let is_header = match header.line == first.line {
        // Years can be the names of columns, but hardly of the first one.
        true => !looks_like_data(&header.content(&header.cells[0])),
        // The lines above it might be rows, unless it visibly differs from the rows below it.
        false => !has_data(header) && best.rows.iter().find(|row| row.line > header.line).is_some_and(has_data),
    };
    is_header.then_some((best.delimiter, header.line))
}

fn looks_like_data(text: &str) -> bool {
    numbers::is_number(text.trim()) || temporal::parse_date(text).is_ok()
}

fn read_header<R: Read + Seek>(
    input: &mut Input<R>,
    line: u64,
    delimiter: u8,
    options: &ReadOptions,
) -> Result<Header> {
    let mut row = Row::default();
    let mut read = |skips_spaces, row: &mut Row| {
        input.go_to_line(line).and_then(|()| row.read_csv(input, Dialect::new(delimiter, skips_spaces, options)))
    };
    read(false, &mut row)?;
    let are_padded = row.cells.len() > 1 && row.cells[1..].iter().all(|cell| row.is_padded(cell));
    let skips_spaces = options.trim || are_padded;
    read(skips_spaces, &mut row)?;
    if let Some(problem) = row.problem {
        return Err(file_error(format!("the header on line {line} cannot be read: {problem}")));
    }
    let mut names: Vec<String> = row.cells.iter().map(|cell| row.content(cell).into_owned()).collect();
    while names.pop_if(|name| name.trim().is_empty()).is_some() {}
    for (at, name) in names.iter_mut().enumerate() {
        if name.trim().is_empty() {
            *name = format!("column_{}", at + 1);
        } else if options.unescape_formulas {
            *name = unescape_formula(name).to_owned();
        }
    }
    let dialect = Dialect::new(delimiter, skips_spaces, options);
    Ok(Header { dialect, names, width: row.cells.len(), first_data_line: input.line })
}
