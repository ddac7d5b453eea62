//! Evaluates a typed tree for each row of a batch, with the same code as everywhere else.

use crate::forms;
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::ColumnarValue;
use model::budget::{Meter, with_work_limit};
use model::msgpack::{Reader, write_bool, write_int, write_nil, write_str};
use model::{Code, Error, Result, Value};
use postgres::datetime::DateOrder;
use postgres::values::{ByteaOutput, IntervalStyle, Style};
use scalar::evaluate::Inputs;
use scalar::{Expr, Operation, encoding};
use sql_functions::errors::to_datafusion_error;
use sql_functions::limits::value_size::is_folding;

/// A constant that needs more work, or has more than 4 MiB, is computed when its plan runs. Plans copy their constants.
pub const FOLDING_WORK_MAX: usize = 16 << 20;
/// A row may take long, so the budget is checked after a few.
const STEPS_PER_ROW: usize = 256;

/// Encodes a tree with the session's settings. Its `ColumnId`s are positions among the call's columns.
pub fn definition(expr: &Expr, style: &Style) -> Vec<u8> {
    let mut out = Vec::new();
    encoding::write_expr(expr, &mut out);
    write_str(&mut out, &style.time_zone.to_string());
    write_str(&mut out, style.date_order.map_or("", DateOrder::name));
    match style.now_us {
        Some(now_us) => write_int(&mut out, now_us),
        None => write_nil(&mut out),
    }
    write_int(&mut out, style.extra_float_digits.into());
    write_bool(&mut out, style.bytea_output == ByteaOutput::Escape);
    write_bool(&mut out, style.interval_style == IntervalStyle::Iso8601);
    out
}

/// A `definition` for a plan of DataFusion. That prints only the first bytes, so these are a hash.
pub fn call_definition(expr: &Expr, style: &Style) -> Vec<u8> {
    let definition = definition(expr, style);
    [&xxhash_rust::xxh3::xxh3_64(&definition).to_le_bytes(), &definition[..]].concat()
}

pub fn read_call_definition(bytes: &[u8]) -> Result<(Expr, Style)> {
    read_definition(bytes.get(size_of::<u64>()..).unwrap_or_default())
}

/// Needs the stack of a query thread.
///
/// Errors: `Argument`; `Unsupported` for an entry that this build lacks.
pub fn read_definition(definition: &[u8]) -> Result<(Expr, Style)> {
    let mut reader = Reader::new(definition);
    Ok((encoding::read_expr(&mut reader)?, read_style(&mut reader)?))
}

fn read_style(reader: &mut Reader<'_>) -> Result<Style> {
    let unknown = || Error::new(Code::Argument, "a fragment has a setting that this instance does not know");
    Ok(Style {
        time_zone: zones::TimeZone::parse(reader.str()?).ok_or_else(unknown)?,
        date_order: DateOrder::of_style(reader.str()?),
        now_us: if reader.take_nil() { None } else { Some(reader.int()?) },
        extra_float_digits: reader.int()?.try_into().map_err(|_| unknown())?,
        bytea_output: if reader.bool()? { ByteaOutput::Escape } else { ByteaOutput::Hex },
        interval_style: if reader.bool()? { IntervalStyle::Iso8601 } else { IntervalStyle::Postgres },
        ..Style::default()
    })
}

pub fn evaluate(
    definition: &[u8],
    inputs: &[ColumnarValue],
    rows: usize,
    form: &DataType,
    hides_errors: bool,
) -> DfResult<ArrayRef> {
    // A constant stays a column of one value.
    let column = |input: &ColumnarValue| match input {
        ColumnarValue::Scalar(constant) => constant.to_array(),
        ColumnarValue::Array(column) => Ok(column.clone()),
    };
    let arrays = inputs.iter().map(column).collect::<DfResult<Vec<_>>>()?;
    let run = || evaluate_arrays(definition, &arrays, rows, form, hides_errors);
    if is_folding() { with_work_limit(FOLDING_WORK_MAX, run) } else { run() }.map_err(to_datafusion_error)
}

fn evaluate_arrays(
    definition: &[u8],
    arrays: &[ArrayRef],
    rows: usize,
    form: &DataType,
    hides_errors: bool,
) -> Result<ArrayRef> {
    let (expr, style) = read_call_definition(definition)?;
    let mut columns = vec![Vec::new().into_iter(); arrays.len()];
    for node in expr.nodes() {
        if let Operation::Column(id) = node.operation
            && let Some(column) = columns.get_mut(id.0).filter(|column| column.len() == 0)
        {
            *column = forms::read(&arrays[id.0], &node.ty)?.into_iter();
        }
    }
    let (mut row, mut results) = (vec![Value::Null; columns.len()], Vec::with_capacity(rows));
    let mut meter = Meter::default();
    for _ in 0..rows {
        meter.add(STEPS_PER_ROW)?;
        for (cell, column) in row.iter_mut().zip(&mut columns) {
            if let Some(value) = column.next() {
                *cell = value;
            }
        }
        results.push(match Inputs::new(&row, &[], &style).evaluate(&expr) {
            Err(error) if hides_errors && error.is_data_exception() => Value::Null,
            value => value?.into_owned(),
        });
    }
    forms::write_owned(results, &expr.ty, form)
}
