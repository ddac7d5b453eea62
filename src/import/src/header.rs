//! Finds the delimiter and the header of a CSV file.
//!
//! The first rows are parsed with each usual delimiter. For an existing table, the header is the row that names the
//! most columns. For a new one, the delimiter is the one that gives the most rows of equal width, and the header is the
//! first row that fills that width: a title or a row of group names above it does not. Since the lines above the header
//! are dropped, a header below the first row needs proof: a column of numbers or dates that begins right under it.
//! Where the shape also allows another header, or none, a remark says so.

use crate::conventions::{Sample, date_readings};
use crate::csv::Dialect;
use crate::export::unescape_formula;
use crate::input::Input;
use crate::names::{self, ColumnNames};
use crate::options::{ReadOptions, parse_delimiter};
use crate::rows::{Row, check_encoding};
use crate::{file_error, numbers, quoted};
use model::{ColumnType, Result, temporal, value};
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
    /// The column names, without the unused columns at the end.
    pub names: Vec<String>,
    /// The most cells that a row can have. Those without a name must be empty.
    pub width: usize,
    pub first_data_line: u64,
    /// A remark on why this may be the wrong header for a new table.
    pub doubt: Option<String>,
}

impl Header {
    /// Numbers the unnamed and repeated columns, and allows for a delimiter at the end of the rows. `columns` are those
    /// of the table, if it exists.
    fn complete(&mut self, rows: &[Row], columns: Option<&[&str]>, notes: &mut Vec<String>) {
        let columns = columns.map(ColumnNames::new);
        for (at, name) in names::replacements_for_empty_and_repeated(&self.names) {
            let is_unnamed = self.names[at].trim().is_empty();
            let is_inner = self.names[at..].iter().any(|name| !name.trim().is_empty());
            let is_wanted = match &columns {
                Some(columns) => columns.find(&name).is_some(),
                None => is_inner || rows.iter().any(|row| (at..self.width).any(|at| is_filled(row, at))),
            };
            if is_wanted || is_unnamed && is_inner {
                notes.push(format!("column {} has no name of its own, and is read as {}", at + 1, quoted(&name)));
                self.names[at] = name;
            }
        }
        while self.names.pop_if(|name| name.trim().is_empty()).is_some() {}
        // In only some rows, an extra cell is more likely the result of a delimiter within a value.
        let ends_in_delimiter = |row: &&Row| row.cells.len() == self.width + 1 && !is_filled(row, self.width);
        if rows.iter().filter(ends_in_delimiter).count() * 2 > rows.len()
            && rows.iter().all(|row| row.cells.len() != self.width)
        {
            notes.push("the delimiter at the end of each row is ignored".to_owned());
            self.width += 1;
        }
    }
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

    fn rows_below(&self, line: u64) -> &[Row] {
        &self.rows[self.rows.partition_point(|row| row.line <= line)..]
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
    let declared = take_sep_line(input, columns.unwrap_or_default());
    let given = options.delimiter.as_deref().map(parse_delimiter).transpose()?.or(declared);
    let (first_line, delimiters) = (input.line, given.as_ref().map_or(&DELIMITERS[..], std::slice::from_ref));
    let read = |delimiter: &u8| Candidate::read(input, first_line, Dialect::new(*delimiter, true, options));
    let mut candidates = delimiters.iter().map(read).collect::<Result<Vec<_>>>()?;
    if let Some(names) = &options.columns {
        let best = best_by(candidates.iter(), |candidate| candidate.rows_of_width(names.len()).count());
        let dialect = Dialect::new(best.map_or(b',', |best| best.delimiter), options.trim, options);
        return Ok(Header {
            dialect,
            names: names.clone(),
            width: names.len(),
            first_data_line: first_line,
            doubt: None,
        });
    }
    let Some(first) = candidates[0].rows.first() else { return Err(file_error("the file is empty")) };
    let (first_filled_line, first_text) = (first.line, quoted(&first.text));
    candidates[0].rows.iter().try_for_each(|row| check_encoding(row, options))?;
    if given.is_none() && is_one_column_with_commas(&candidates) {
        candidates.retain(|candidate| candidate.delimiter != b',');
        notes.push("the header has one name, so commas are read as parts of numbers".to_owned());
    }
    let found = match columns {
        Some(columns) => {
            if options.skip.is_some() {
                candidates.iter_mut().for_each(|candidate| candidate.rows.truncate(1));
            }
            by_names(&candidates, &ColumnNames::new(columns)).ok_or("no line names a column of the table")
        }
        None => by_shape(&candidates, options.skip.is_some()).ok_or("the header cannot be told from the data"),
    };
    let (candidate, line) = found.map_err(|reason| {
        file_error(format!("{reason}; the file begins with {first_text}")).with_hint(
            "for a file without a header, give --columns NAME,...; --skip LINES and --delimiter say where and how it is",
        )
    })?;
    if line > first_filled_line {
        notes.push(format!("the header is on line {line}; the lines above it are skipped"));
    }
    let mut header = read_header(input, line, candidate.delimiter, options)?;
    header.complete(candidate.rows_below(line), columns, notes);
    if columns.is_none() && options.skip.is_none() {
        header.doubt = doubt_about(&candidate.rows, line, options);
    }
    Ok(header)
}

/// Returns a remark if the header on a line may be a row or a title. That is no error, because sound files have the
/// same shapes: `Ann,30` is like `country,2024`, and a title above a header is like a header above `ann,NA`.
fn doubt_about(rows: &[Row], line: u64, options: &ReadOptions) -> Option<String> {
    let at = rows.iter().position(|row| row.line == line)?;
    let (header, sample) = (&rows[at], |row: &Row| Sample::new(row.line, &row.text));
    let as_row = format!("--skip {} --columns NAME,...", line - 1);
    let earlier = rows[..at].last().filter(|row| row.line + 1 == line && has_names(row) && !is_comment(row));
    let (other_reading, flags) = if let Some(later) = later_header(&rows[at..], options) {
        (format!("a title above the header {}", sample(later)), format!("--skip {}", later.line - 1))
    } else if let Some(earlier) = earlier {
        (format!("a row below the header {}", sample(earlier)), as_row)
    } else {
        let value = header.cells.iter().map(|cell| header.content(cell)).find(|name| is_typed(name.trim(), options))?;
        (format!("a row, because of {}", quoted(&value)), as_row)
    };
    Some(format!(
        "{} is taken for the header, but may be {other_reading}; if so, drop the table and import with {flags}",
        sample(header)
    ))
}

/// Returns a row that would be the header if the first one were a title.
fn later_header<'r>(rows: &'r [Row], options: &ReadOptions) -> Option<&'r Row> {
    let (first, below) = rows.split_first()?;
    let has_values = |row: &Row| row.cells.iter().any(|cell| is_typed(row.content(cell).trim(), options));
    let later = match below.iter().position(has_values) {
        Some(at) => below[..at].last().filter(|_| below[at..].iter().all(has_values))?,
        // In a table of strings, only the spaces of prose set a title apart.
        None => below.first().filter(|next| first.text.contains(", ") && !next.text.contains(", "))?,
    };
    let is_full = later.cells.iter().all(|cell| later.value(cell, ColumnType::BigInt, options).is_some());
    (is_full && later.cells.len() >= first.cells.len()).then_some(later)
}

/// Whether a text can be read as a value of another type than a string.
fn is_typed(text: &str, options: &ReadOptions) -> bool {
    looks_like_data(text)
        || date_readings(text, options).iter().flatten().any(|date| temporal::parse_timestamp(date).is_ok())
        || temporal::parse_time(text).is_ok()
        || value::parse_uuid(text).is_ok()
        || ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word))
}

/// Whether one name stands above numbers such as `1,5`, which a comma as the delimiter would split.
fn is_one_column_with_commas(candidates: &[Candidate]) -> bool {
    let mut split = candidates[0].rows.iter().filter(|row| row.cells.len() > 1).peekable();
    candidates.iter().all(|candidate| candidate.rows.first().is_some_and(|row| row.cells.len() == 1))
        && split.peek().is_some()
        && split.all(|row| numbers::is_number(row.text.trim()))
}

/// Consumes Excel's first line `sep=;`, unless that is the name of a column, and returns its delimiter.
fn take_sep_line<R: Read + Seek>(input: &mut Input<R>, columns: &[&str]) -> Option<u8> {
    let (len, len_with_end) = input.peek_line().ok()??;
    let line = std::str::from_utf8(&input.text()[..len]).ok()?.trim_matches('"');
    let delimiter = parse_delimiter(line.strip_prefix("sep=")?).ok().filter(|_| !columns.contains(&line))?;
    input.consume(len_with_end, 1);
    Some(delimiter)
}

/// Returns the candidate and the line of the row that names the most columns.
fn by_names<'c>(candidates: &'c [Candidate], columns: &ColumnNames) -> Option<(&'c Candidate, u64)> {
    let named =
        |row: &Row| row.cells.iter().filter_map(|it| columns.find_loosely(&row.content(it))).collect::<BTreeSet<_>>();
    let rows = candidates.iter().flat_map(|it| it.rows.iter().map(move |row| (named(row).len(), it, row)));
    let best = best_by(rows, |(count, _, row)| (*count, !is_comment(row), Reverse(row.line), row.cells.len()));
    best.filter(|(count, ..)| *count > 0).map(|(_, candidate, row)| (candidate, row.line))
}

/// Returns the candidate and the line of the first row that is as full as any, or else of a first row that has names.
fn by_shape(candidates: &[Candidate], is_first_row: bool) -> Option<(&Candidate, u64)> {
    let best = best_by(candidates.iter(), |candidate| candidate.usual_width())?;
    let ((count, width), first) = (best.usual_width(), best.rows.first()?);
    let has_one_column = count < 2 && first.cells.len() == 1;
    if is_first_row || has_one_column {
        return Some((best, first.line));
    }
    // The column of row labels often has no name.
    let filled = |row: &Row| filled_positions(row).filter(|at| *at > 0).count();
    let filled_max = best.rows_of_width(width).map(filled).max()?;
    let used_width = best.rows_of_width(width).flat_map(filled_positions).max().map_or(1, |at| at + 1);
    let is_wide = |row: &Row| row.cells.len() >= used_width;
    // A comment right above the data is its header.
    let is_skipped = |pair: &&[Row]| is_comment(&pair[0]) && (is_comment(&pair[1]) || !has_data(&pair[1]));
    let comments = best.rows.windows(2).take_while(is_skipped).count();
    if comments == 1 && first.cells.len() == width && is_list_of_words(first) && !is_comment(&best.rows[1]) {
        // Below `# name,age`, a row such as `ann,NA` cannot be told from a header.
        let has_rival = filled(&best.rows[1]) >= filled_max && is_below_titles(&best.rows[1..], 0);
        return (!has_rival).then_some((best, first.line));
    }
    let at = comments + best.rows[comments..].iter().position(|row| is_wide(row) && filled(row) >= filled_max)?;
    let header = if at == 0 {
        // Years can be the names of columns, but hardly of the first one.
        Some(first).filter(|first| !has_data_at(first, 0))
    } else if !has_data(&best.rows[at]) && best.rows.get(at + 1).is_some_and(has_data) {
        is_below_titles(&best.rows[comments..], at - comments).then_some(&best.rows[at])
    } else {
        let at = best.rows[..at].iter().position(|row| is_wide(row) && has_names(row) && !is_comment(row))?;
        (at == 0 || is_below_titles(&best.rows, at)).then_some(&best.rows[at])
    };
    header.map(|header| (best, header.line))
}

/// Whether the row at a position is evidently a header, so that those above it are not a part of the table.
fn is_below_titles(rows: &[Row], at: usize) -> bool {
    let (header, below) = (&rows[at], &rows[at + 1..]);
    // A blank line sets titles apart.
    let adjoins = |pair: &&[Row]| pair[0].line + pair[0].text.lines().count() as u64 >= pair[1].line;
    let above = &rows[at - rows[..=at].windows(2).rev().take_while(adjoins).count()..at];
    let may_be_one_column = above.first().is_some_and(|row| row.cells.len() == 1 && !is_comment(row));
    let is_prose = header.text.split(", ").count() == header.cells.len();
    if may_be_one_column && (is_prose || above.len() > 1 && below.len() < 2) {
        return false;
    }
    let earlier_header = above.iter().position(|row| row.cells.len() >= header.cells.len() && has_names(row));
    (0..header.cells.len()).any(|column| {
        let values = below.iter().filter(|row| row.cells.len() <= column || is_filled(row, column)).count();
        // A column that an earlier header leaves unnamed, or whose data begins above, proves nothing.
        let fits_earlier =
            |at: usize| !is_filled(&above[at], column) || above[at..].iter().any(|row| has_data_at(row, column));
        below.iter().filter(|row| has_data_at(row, column)).count() * 2 > values
            && !earlier_header.is_some_and(fits_earlier)
    })
}

/// Whether a row begins like a comment. `#` alone and `#id` are names of columns.
fn is_comment(row: &Row) -> bool {
    ["# ", "##", "//", "-- "].iter().any(|start| row.text.starts_with(start)) || row.text == "#"
}

/// Whether a comment has neither prose nor data, so that it may be the header, as in `# name,city`.
fn is_list_of_words(comment: &Row) -> bool {
    !comment.text.trim_matches(['#', '/', '-', ' ']).contains(' ') && !has_data(comment)
}

fn is_filled(row: &Row, at: usize) -> bool {
    row.cells.get(at).is_some_and(|cell| !row.content(cell).trim().is_empty())
}

fn filled_positions(row: &Row) -> impl Iterator<Item = usize> {
    (0..row.cells.len()).filter(|at| is_filled(row, *at))
}

fn has_names(row: &Row) -> bool {
    filled_positions(row).count() > 1 && !has_data(row)
}

fn has_data(row: &Row) -> bool {
    (0..row.cells.len()).any(|at| has_data_at(row, at))
}

fn has_data_at(row: &Row, at: usize) -> bool {
    row.cells.get(at).is_some_and(|cell| looks_like_data(&row.content(cell)))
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
    if options.unescape_formulas {
        names.iter_mut().for_each(|name| *name = unescape_formula(name).to_owned());
    }
    let dialect = Dialect::new(delimiter, skips_spaces, options);
    Ok(Header { dialect, names, width: row.cells.len(), first_data_line: input.line, doubt: None })
}
