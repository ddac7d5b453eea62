//! Proposes a table for a file. A column gets a type other than text only if that loses no information, and only its
//! own values count. If the type changes the spelling of a value, or a value prevents a type, a remark says so.

mod moments;
mod numeric;

use crate::conventions::{ColumnEvidence, Conventions, Readings, Sample, date_readings, number_readings};
use crate::names::{self, ColumnNames};
use crate::options::{DateOrder, DecimalMark, ReadOptions};
use crate::rows::{CellKind, Row, Rows};
use crate::{file_error, numbers, quoted};
use model::table::COLUMNS_MAX;
use model::{ColumnType, Result, temporal, value};
use moments::DateSummary;
use numeric::NumberSummary;
use serde::Serialize;
use std::io::{Read, Seek};

#[derive(Debug, Serialize)]
pub struct InferredTable {
    pub columns: Vec<InferredColumn>,
    pub notes: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct InferredColumn {
    pub name: String,
    pub name_in_file: String,
    /// The column's type, as SQL writes it.
    #[serde(rename = "type")]
    pub ty: String,
}

/// The type of a column, with the words that follow it in a remark.
struct Decision {
    ty: ColumnType,
    remark: Option<String>,
}

impl Decision {
    /// `change` says how a value will differ from its text in the file.
    fn of(ty: ColumnType, change: Option<String>) -> Self {
        Self { ty, remark: change.map(|change| format!(": {change}")) }
    }

    fn text(reason: String) -> Self {
        Self { ty: ColumnType::Text, remark: Some(format!(" because {reason}")) }
    }

    /// Returns the remark for a column, with the option that avoids a change of its values.
    fn note(&self, name: &str) -> Option<String> {
        use ColumnType as T;
        let advice = match self.ty {
            T::BigInt | T::Decimal { .. } | T::Double | T::Date | T::Time => {
                format!("; if it is a version or a code, --type {name}=text keeps it")
            }
            _ => String::new(),
        };
        Some(format!("column {} is {}{}{advice}", quoted(name), self.ty, self.remark.as_ref()?))
    }
}

/// The types that all values of a column have had so far.
#[derive(Default)]
struct Column {
    values: u64,
    /// BOOLEAN, TIME or UUID, and the first value whose spelling that changes.
    simple: Option<ColumnType>,
    respelled: Option<String>,
    /// For each reading of numbers, and of dates.
    numbers: [Option<NumberSummary>; 2],
    dates: [Option<DateSummary>; 2],
    evidence: ColumnEvidence,
    has_json_structure: bool,
    /// The value that made the column text.
    outlier: Option<Sample>,
    /// Whether any value resembles another type than text. Otherwise the outlier needs no remark.
    has_typed_value: bool,
    /// The first value with spaces around it, which only text keeps.
    padded: Option<Sample>,
}

/// Returns the type of a value that has only one reading, and its spelling in that type.
fn simple_type(text: &str, kind: CellKind) -> Option<(ColumnType, String)> {
    if kind != CellKind::JsonString && (text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false")) {
        return Some((ColumnType::Boolean, text.to_ascii_lowercase()));
    }
    if text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && value::parse_uuid(text).is_ok() {
        return Some((ColumnType::Uuid, text.to_ascii_lowercase()));
    }
    moments::parse_exact_time(text).map(|micros| (ColumnType::Time, temporal::format_time(micros)))
}

/// Adds each reading of a value to its summary, and drops the summaries that the value does not fit.
fn add_readings<T>(summaries: &mut [Option<T>; 2], readings: &Readings<'_>, add: impl Fn(&mut T, &str) -> bool) {
    for (summary, reading) in summaries.iter_mut().zip(readings) {
        summary.take_if(|summary| !reading.as_ref().is_some_and(|reading| add(summary, reading)));
    }
}

/// Whether a value would fit a type other than text as the first one of a column.
fn is_typed_alone(text: &str, kind: CellKind, options: &ReadOptions) -> bool {
    // This spares most strings the readers of numbers and dates.
    if !text.bytes().any(|byte| byte.is_ascii_digit()) {
        return simple_type(text, kind).is_some();
    }
    let mut alone = Column::new();
    alone.observe(text, kind, 0, options, false);
    !alone.is_text()
}

impl Column {
    fn new() -> Self {
        let (numbers, dates) = (Some(NumberSummary::default()), Some(DateSummary::default()));
        Self { numbers: [numbers.clone(), numbers], dates: [dates.clone(), dates], ..Self::default() }
    }

    fn is_numeric(&self) -> bool {
        self.numbers.iter().any(Option::is_some)
    }

    fn is_temporal(&self) -> bool {
        self.dates.iter().any(Option::is_some)
    }

    fn is_text(&self) -> bool {
        self.simple.is_none() && !self.is_numeric() && !self.is_temporal()
    }

    fn observe(&mut self, text: &str, kind: CellKind, line: u64, options: &ReadOptions, prefers_decimal_point: bool) {
        self.has_json_structure |= kind == CellKind::Json && text.starts_with(['{', '[']);
        if self.is_text() {
            self.has_typed_value = self.has_typed_value || is_typed_alone(text, kind, options);
            return;
        }
        if self.values == 0 || self.simple.is_some() {
            let simple = simple_type(text, kind).filter(|(ty, _)| self.values == 0 || self.simple == Some(*ty));
            self.simple = simple.as_ref().map(|(ty, _)| *ty);
            if let Some((_, stored)) = simple.filter(|(_, stored)| stored != text) {
                self.respelled.get_or_insert_with(|| format!("{} is read as {stored}", Sample::new(line, text)));
            }
        }
        if numbers::is_nan_or_infinity(text) {
            self.numbers.iter_mut().flatten().for_each(|numbers| numbers.add_nan_or_infinity(text, line));
        } else if self.is_numeric() {
            let readings: Readings<'_> = match kind {
                CellKind::Json => [(); 2].map(|()| numbers::to_sql_number(text, DecimalMark::Point)),
                // A value with a leading plus sign is probably a telephone number, so it is not read as a number.
                _ if kind == CellKind::JsonString || text.starts_with('+') => [None, None],
                _ => number_readings(text, options),
            };
            if kind != CellKind::Json {
                self.evidence.marks.observe_number(&readings, line, text, prefers_decimal_point);
            }
            add_readings(&mut self.numbers, &readings, |numbers, number| {
                numbers.add(number, text, kind, line, options)
            });
        }
        if self.is_temporal() {
            let readings = date_readings(text, options);
            self.evidence.orders.observe(&readings, line, text);
            add_readings(&mut self.dates, &readings, |moments, moment| moments.add(moment, text, line));
        }
        let looks_typed = || numbers::is_number(text) || temporal::parse_time(text).is_ok();
        self.has_typed_value |= !self.is_text() || looks_typed();
        self.outlier = self.is_text().then(|| Sample::new(line, text));
        self.values += 1;
    }

    /// Errors: `Argument` if the values have two readings, and one of them gives a type.
    fn decide(&self, options: &ReadOptions, prefers_decimal_point: bool) -> Result<Decision> {
        if self.has_json_structure {
            return Ok(Decision::of(ColumnType::Json, None));
        }
        if self.values == 0 {
            return Ok(Decision::text("it has no values".to_owned()));
        }
        if let Some(ty) = self.simple {
            return Ok(self.with_lost_spaces(Decision::of(ty, self.respelled.clone())));
        }
        let mut decisions = match self.is_numeric() {
            true => self.numbers.each_ref().map(|numbers| numbers.as_ref().map(NumberSummary::decide)),
            false => self.dates.each_ref().map(|moments| moments.as_ref().map(DateSummary::decide)),
        };
        if decisions.iter().flatten().any(|decision| decision.ty != ColumnType::Text) {
            let conventions = Conventions::new(options, &self.evidence, prefers_decimal_point)?;
            let takes_second = match self.is_numeric() {
                true => conventions.mark == Some(DecimalMark::Comma),
                false => conventions.order == Some(DateOrder::Mdy),
            };
            if takes_second {
                decisions.reverse();
            }
        }
        let outlier =
            self.outlier.as_ref().filter(|_| self.has_typed_value).map(|value| Decision::text(format!("of {value}")));
        let decision = decisions.into_iter().flatten().next().or(outlier);
        Ok(self.with_lost_spaces(decision.unwrap_or(Decision::of(ColumnType::Text, None))))
    }

    /// Makes a padded value the example of a change, if there is no other.
    fn with_lost_spaces(&self, decision: Decision) -> Decision {
        if decision.ty == ColumnType::Text || decision.remark.is_some() {
            return decision;
        }
        Decision::of(decision.ty, self.padded.as_ref().map(|value| format!("{value} loses its spaces")))
    }
}

/// Returns the type that the user has given for each column, if any.
fn given_types(names: &[String], options: &ReadOptions) -> Result<Vec<Option<String>>> {
    let columns = ColumnNames::new(&names.iter().map(String::as_str).collect::<Vec<_>>());
    let mut types = vec![None; names.len()];
    for (name, ty) in &options.types {
        let unknown = || file_error(format!("--type names {}, but the file has no such column", quoted(name)));
        if types[columns.find(name).ok_or_else(unknown)?].replace(ty.clone()).is_some() {
            return Err(file_error(format!("--type names column {} twice", quoted(name))));
        }
    }
    Ok(types)
}

/// Reads a whole file, and returns the columns of a table for it.
///
/// Errors: `Argument` for a file that cannot be read, or is ambiguous.
pub fn infer_columns(source: impl Read + Seek, options: &ReadOptions) -> Result<InferredTable> {
    let (mut rows, mut row, mut columns) = (Rows::open(source, options, None)?, Row::default(), Vec::new());
    while rows.read_checked(&mut row, options)? {
        columns.resize_with(rows.names.len(), Column::new);
        for cell in &row.cells {
            // Any type that is not a string gives the value without the spaces around it.
            if let Some(text) = row.value(cell, ColumnType::BigInt, options) {
                let column = &mut columns[cell.name];
                column.observe(&text, cell.kind, row.line, options, rows.prefers_decimal_point());
                if !options.trim && !column.is_text() && row.content(cell).len() > text.len() {
                    column.padded.get_or_insert_with(|| Sample::new(row.line, &row.content(cell)));
                }
            }
        }
    }
    columns.resize_with(rows.names.len(), Column::new);
    if let Some(problem) = row.problem.filter(|_| columns.is_empty()) {
        return Err(file_error(format!("no row can be read; line {}: {problem}", row.line)));
    }
    if !(1..=COLUMNS_MAX).contains(&columns.len()) {
        return Err(file_error(format!("the file has {} columns; a table has 1 to {COLUMNS_MAX}", columns.len())));
    }
    let mut header_notes = Vec::from_iter(rows.header.as_ref().and_then(|header| header.doubt.clone()));
    let names = names::new_columns(&rows.names, &mut header_notes);
    let mut inferred = InferredTable { columns: Vec::new(), notes: Vec::new() };
    for (at, (given, name)) in given_types(&names, options)?.into_iter().zip(names).enumerate() {
        let ty = match given {
            Some(ty) => ty,
            None => {
                let decision = columns[at].decide(options, rows.prefers_decimal_point()).map_err(|error| {
                    let hint = error.hint.as_deref().unwrap_or_default();
                    let hint = format!("{hint}; --type {name}=text keeps the values as they are");
                    error.with_hint(hint)
                })?;
                inferred.notes.extend(decision.note(&name));
                decision.ty.to_string()
            }
        };
        inferred.columns.push(InferredColumn { name, name_in_file: rows.names[at].clone(), ty });
    }
    if !inferred.notes.is_empty() {
        inferred.notes.push("--type NAME=TYPE gives a column another type".to_owned());
    }
    inferred.notes.append(&mut header_notes);
    Ok(inferred)
}
