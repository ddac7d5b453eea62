//! Proposes a table for a file: each column gets the narrowest kind of type that holds all its values.

use crate::conventions::{Conventions, Evidence, Readings, Sample, date_readings, number_readings};
use crate::options::{DateOrder, DecimalMark, ReadOptions};
use crate::rows::{CellKind, Row, Rows};
use crate::{file_error, names, numbers};
use model::table::COLUMNS_MAX;
use model::types::DECIMAL_PRECISION_MAX;
use model::{ColumnType, Result, temporal, value};
use serde::Serialize;
use std::io::{Read, Seek};

/// A decimal column gets at least this precision, so that later rows can have larger values.
const PRECISION_MIN: usize = 18;
/// Numbers with more digits after the point are taken for floating-point numbers, if a double has all their digits.
const SCALE_MAX: usize = 9;
/// A double keeps any number with the first count of significant digits, and some with up to the second.
const DOUBLE_DIGITS: (usize, usize) = (15, 17);

#[derive(Debug, Serialize)]
pub struct Inferred {
    pub columns: Vec<InferredColumn>,
    pub notes: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct InferredColumn {
    pub name: String,
    pub name_in_file: String,
    /// As SQL writes it.
    #[serde(rename = "type")]
    pub ty: String,
}

/// The largest numbers of digits in a column.
#[derive(Clone, Copy, Default)]
struct Digits {
    whole: usize,
    fraction: usize,
    exceeds_bigint: bool,
    exceeds_double: bool,
    is_floating: bool,
}

fn significant_digits(number: &str) -> impl Iterator<Item = u8> {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit)
}

/// Whether the double that is nearest to a number has all its digits.
fn fits_double(number: &str) -> bool {
    let Ok(double) = number.parse::<f64>() else { return false };
    let is_same = |written: String| significant_digits(&written).eq(significant_digits(number));
    match significant_digits(number).count() {
        0 => true,
        count if count <= DOUBLE_DIGITS.0 && double.is_normal() => true,
        count if count > DOUBLE_DIGITS.1 => false,
        // Programs write either the shortest form, or a fixed number of digits.
        count => is_same(format!("{double:e}")) || is_same(format!("{double:.*e}", count - 1)),
    }
}

impl Digits {
    /// None for a number with leading zeros, which is a code and must keep them.
    fn with(self, number: &str) -> Option<Self> {
        let exceeds_double = self.exceeds_double || !fits_double(number);
        if number.contains(['e', 'E']) {
            return (!exceeds_double).then_some(Self { is_floating: true, whole: self.whole.max(1), ..self });
        }
        let unsigned = number.trim_start_matches('-');
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        (whole.len() < 2 || !whole.starts_with('0')).then(|| Self {
            whole: self.whole.max(whole.len()),
            fraction: self.fraction.max(fraction.len()),
            exceeds_double,
            exceeds_bigint: self.exceeds_bigint || whole.len() > 18 && number.parse::<i64>().is_err(),
            ..self
        })
    }

    fn column_type(self) -> Option<ColumnType> {
        let (precision, fits_double) = (self.whole + self.fraction, !self.exceeds_double);
        if self.is_floating || self.fraction > SCALE_MAX && fits_double {
            // Without any digit, "Nan" is more likely a name.
            return (fits_double && precision > 0).then_some(ColumnType::Double);
        }
        if self.fraction == 0 && !self.exceeds_bigint {
            return Some(ColumnType::BigInt);
        }
        (precision <= DECIMAL_PRECISION_MAX.into())
            .then(|| ColumnType::Decimal { precision: precision.max(PRECISION_MIN) as u8, scale: self.fraction as u8 })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    Date,
    Timestamp,
    TimestampTz,
}

impl Moment {
    fn of(text: &str) -> Option<Self> {
        // SQL reads 20240131 as a date, but in a file it is more likely a number.
        temporal::parse_timestamp(text).ok().filter(|_| !text.bytes().all(|byte| byte.is_ascii_digit()))?;
        Some(match text.split_once(':') {
            None => Self::Date,
            Some((_, time)) if time.contains(['+', '-', 'Z', 'z']) => Self::TimestampTz,
            Some(_) => Self::Timestamp,
        })
    }

    fn column_type(self) -> ColumnType {
        match self {
            Self::Date => ColumnType::Date,
            Self::Timestamp => ColumnType::Timestamp,
            Self::TimestampTz => ColumnType::TimestampTz,
        }
    }
}

/// The types that all values of a column have had so far.
#[derive(Clone)]
struct Column {
    values: u64,
    /// BOOLEAN, TIME, UUID or JSON.
    simple: Option<ColumnType>,
    /// For each reading of numbers, and of dates.
    numbers: [Option<Digits>; 2],
    dates: [Option<Moment>; 2],
    marks: Evidence,
    orders: Evidence,
    has_json_structure: bool,
    /// The value that made the column text, after others that had a type.
    outlier: Option<Sample>,
}

fn simple_type(text: &str, kind: CellKind) -> Option<ColumnType> {
    let is_time = || text.find(':') == Some(2) && !text.contains(['+', '-']) && temporal::parse_time(text).is_ok();
    let is_boolean = text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false");
    match text {
        _ if is_boolean && kind != CellKind::JsonString => Some(ColumnType::Boolean),
        _ if text.len() == 36 && value::parse_uuid(text).is_ok() => Some(ColumnType::Uuid),
        _ => is_time().then_some(ColumnType::Time),
    }
}

impl Column {
    fn new() -> Self {
        Self {
            values: 0,
            simple: None,
            numbers: [Some(Digits::default()); 2],
            dates: [Some(Moment::Date); 2],
            marks: Evidence::default(),
            orders: Evidence::default(),
            has_json_structure: false,
            outlier: None,
        }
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

    fn observe(&mut self, text: &str, kind: CellKind, line: u64, (options, prefers_point): (&ReadOptions, bool)) {
        self.has_json_structure |= kind == CellKind::Json && text.starts_with(['{', '[']);
        if self.is_text() {
            return;
        }
        if self.values == 0 || self.simple.is_some() {
            self.simple = simple_type(text, kind).filter(|ty| self.values == 0 || self.simple == Some(*ty));
        }
        if numbers::is_special(text) {
            self.numbers.iter_mut().flatten().for_each(|digits| digits.is_floating = true);
        } else if self.is_numeric() {
            let readings: Readings<'_> = match kind {
                CellKind::Json => [(); 2].map(|()| numbers::respell(text, DecimalMark::Point)),
                // A plus sign begins a telephone number.
                _ if kind == CellKind::JsonString || text.starts_with('+') => [None, None],
                _ => number_readings(text, options),
            };
            if kind != CellKind::Json {
                self.marks.observe_number(&readings, line, text, prefers_point);
            }
            self.numbers = [0, 1].map(|at| self.numbers[at]?.with(readings[at].as_ref()?));
        }
        if self.is_temporal() {
            let readings = date_readings(text, options);
            self.orders.observe(&readings, line, text);
            self.dates = [0, 1].map(|at| Some(self.dates[at]?.max(Moment::of(readings[at].as_ref()?)?)));
        }
        self.outlier = (self.is_text() && self.values > 0).then(|| Sample::new(line, text));
        self.values += 1;
    }

    fn column_type(&self, conventions: &Conventions) -> ColumnType {
        let [point, comma] = self.numbers;
        let digits = if conventions.mark == Some(DecimalMark::Comma) { comma.or(point) } else { point.or(comma) };
        let [dmy, mdy] = self.dates;
        let moment = if conventions.order == Some(DateOrder::Mdy) { mdy.or(dmy) } else { dmy.or(mdy) };
        let typed = self.simple.or(digits.and_then(Digits::column_type)).or(moment.map(Moment::column_type));
        let json = self.has_json_structure.then_some(ColumnType::Json);
        json.or(typed).filter(|_| self.values > 0).unwrap_or(ColumnType::Text)
    }
}

/// Reads a whole file, and returns the columns of a table for it.
///
/// Errors: `Argument` for a file that cannot be read, or is ambiguous.
pub fn infer_columns(source: impl Read + Seek, options: &ReadOptions) -> Result<Inferred> {
    let (mut rows, mut row, mut columns) = (Rows::open(source, options, None)?, Row::default(), Vec::new());
    while rows.read_checked(&mut row, options)? {
        columns.resize_with(rows.names.len(), Column::new);
        for cell in &row.cells {
            // Any type that is not a string gives the value without the spaces around it.
            if let Some(text) = row.value(cell, ColumnType::BigInt, options) {
                columns[cell.name].observe(&text, cell.kind, row.line, (options, rows.prefers_point()));
            }
        }
    }
    columns.resize_with(rows.names.len(), Column::new);
    if !(1..=COLUMNS_MAX).contains(&columns.len()) {
        return Err(file_error(format!("the file has {} columns; a table has 1 to {COLUMNS_MAX}", columns.len())));
    }
    let (mut marks, mut orders) = (Evidence::default(), Evidence::default());
    columns.iter().filter(|column| column.is_numeric()).for_each(|column| marks.merge(&column.marks));
    columns.iter().filter(|column| column.is_temporal()).for_each(|column| orders.merge(&column.orders));
    let conventions = Conventions::new(options, &marks, &orders, rows.prefers_point())?;
    let mut inferred = Inferred { columns: Vec::new(), notes: Vec::new() };
    for ((name, name_in_file), column) in names::new_columns(&rows.names).into_iter().zip(rows.names).zip(&columns) {
        let ty = column.column_type(&conventions);
        if let Some(outlier) = column.outlier.as_ref().filter(|_| ty == ColumnType::Text) {
            inferred.notes.push(format!("column {name:?} is text because of {outlier}"));
        }
        inferred.columns.push(InferredColumn { name, name_in_file, ty: ty.to_string() });
    }
    Ok(inferred)
}
