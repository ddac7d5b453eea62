//! Converts the values of an interpreted body: for assignments, to and from the rows of results, and to text and JSON.
//!
//! Variables hold a CHAR without its padding. A NUMERIC without a precision keeps the scale of its value.

use crate::body::datum::{EXACT_NUMERIC, Field, Record, RowType, Scalar, plain_type, unconstrained_type};
use crate::body::raise::display_text;
use crate::dml::{SourceCasts, has_styles, needs_typed_cast, typed_cast};
use crate::plain_numeric::{PADDED_SCALE, PLAIN_NUMERIC};
use crate::routine::operands::{as_operand, operand_type};
use crate::routine::unpadded;
use crate::statement::DeclaredType;
use model::array::ELEMENTS_MAX;
use model::msgpack::Reader;
use model::types::TypeSpelling;
use model::{Code, ColumnType, Decimal, Error, Result, Value, conversion, json, precision, text};
use postgres::local_time::{convert_for_assignment, format_instant};
use postgres::values::Style;
use scalar::call::IntoValue;
use scalar::numeric::Rounding;
use scalar::{Numeric, text_format};
use sql_cluster::result::{ResultColumn, ResultType, RowSet};
use std::borrow::Cow;

/// The largest scale of a NUMERIC without a precision. The product of two such values still has a type.
const EXACT_SCALE_MAX: u8 = 18;

/// Whether a NUMERIC without a precision is held as a decimal.
fn is_exact(ty: &DeclaredType) -> bool {
    ty.ty == PLAIN_NUMERIC && ty.spelling == Some(TypeSpelling::Numeric)
}

/// Brings a value that already has this type into the form in which a variable holds it.
pub(crate) fn settle(value: Value, ty: &DeclaredType) -> Value {
    match value {
        Value::Decimal(number) if is_exact(ty) && (number.scale == PADDED_SCALE || number.scale > EXACT_SCALE_MAX) => {
            let number = number.normalized();
            Value::Decimal(number.rescaled(number.scale.min(EXACT_SCALE_MAX)).unwrap_or(number))
        }
        other => unpadded(other, ty.ty),
    }
}

/// The inverse of `settle`: returns the value that a column of this type holds.
pub(crate) fn as_column(value: Value, ty: ColumnType) -> Result<Value> {
    if matches!(ty, ColumnType::Char { .. } | ColumnType::Decimal { .. } | ColumnType::Numeric { .. }) {
        value.coerce(ty)
    } else {
        Ok(value)
    }
}

/// Whether an assignment leaves a value as it is. Only the most common cases are recognised.
pub(crate) fn needs_no_conversion(source: &Scalar, to: &DeclaredType) -> bool {
    let is_kept = match (&source.value, to.ty) {
        (Value::Null, _) | (Value::Boolean(_), ColumnType::Boolean) => true,
        (Value::Integer(number), _) => keeps_integer(*number, to),
        (Value::Text(_), ColumnType::Text) => source.ty == ColumnType::Text,
        (Value::Array(items), ColumnType::Array(_)) if source.ty == to.ty && items.len() <= ELEMENTS_MAX => {
            items.iter().all(|item| match item {
                Value::Integer(_) => to.ty.scalar().is_integer(),
                Value::Text(_) => to.ty.scalar() == ColumnType::Text,
                other => other.is_null(),
            })
        }
        _ => false,
    };
    is_kept && to.domain.is_none()
}

/// Like `needs_no_conversion`, for an integer.
#[inline]
pub(crate) fn keeps_integer(number: i64, to: &DeclaredType) -> bool {
    let fits =
        matches!(to.ty, ColumnType::BigInt) || matches!(to.ty, ColumnType::Integer) && i32::try_from(number).is_ok();
    fits && to.domain.is_none()
}

/// Returns a value as an `EXACT_NUMERIC`, if a variable of this type keeps it as one.
pub(crate) fn exact_value(source: &Scalar, to: &DeclaredType) -> Option<Value> {
    match &source.value {
        _ if !is_exact(to) || to.domain.is_some() => None,
        value if matches!(source.ty, ColumnType::Numeric { .. }) => Some(value.clone()),
        Value::Text(text) => text.parse::<Numeric>().ok().map(Numeric::into_value),
        Value::Double(float) => {
            Some(float_digits(*float, source.ty).parse::<Numeric>().ok()?.trim_scale().into_value())
        }
        _ => None,
    }
}

/// Gives an `EXACT_NUMERIC` a type that statements and programs know. Other values stay as they are.
///
/// Errors: `ValueOutOfRange`.
pub(crate) fn narrowed(source: Scalar) -> Result<Scalar> {
    if !source.ty.has_wide_numbers() {
        return Ok(source);
    }
    if source.ty.element().is_some() {
        let ty = source.ty.with_numeric_as_decimal();
        return Ok(Scalar { value: source.value.coerce(ty)?, ty });
    }
    let value = match source.value {
        Value::Text(text) => Value::Decimal(rounded(&text, &[EXACT_SCALE_MAX, PADDED_SCALE, 0])?.normalized()),
        Value::Decimal(number) if number.scale > EXACT_SCALE_MAX => {
            settle(source.value, &unconstrained_type(PLAIN_NUMERIC))
        }
        other => other,
    };
    Ok(Scalar::new(value, PLAIN_NUMERIC))
}

/// Like `narrowed`, without rounding more than an assignment to this type does.
fn narrowed_for(source: Scalar, to: &DeclaredType) -> Result<Scalar> {
    let text = match source.value {
        value if to.ty.has_wide_numbers() && source.ty == PLAIN_NUMERIC.array() => {
            return Ok(Scalar { value: as_operand(Cow::Owned(value), source.ty)?.into_owned(), ty: to.ty });
        }
        _ if to.ty.has_wide_numbers() || source.ty.element().is_some() => return Ok(source),
        Value::Text(text) if matches!(to.ty, ColumnType::Decimal { .. }) && !is_exact(to) && is_wide_text(&text) => {
            text
        }
        _ if !source.ty.has_wide_numbers() || is_exact(to) => return narrowed(source),
        Value::Text(text) => text,
        other => return Ok(Scalar::new(other, PLAIN_NUMERIC)),
    };
    let scale = match to.ty {
        ColumnType::Decimal { scale, .. } => scale,
        ty if ty.is_integer() => 0,
        _ => return Ok(Scalar::text(text)),
    };
    Ok(Scalar::new(Value::Decimal(rounded(&text, &[scale])?), PLAIN_NUMERIC))
}

fn is_wide_text(text: &str) -> bool {
    text.parse::<Numeric>().is_ok_and(|number| number.to_decimal().is_none())
}

/// Rounds a number that no decimal holds, to the first of these scales with which one does.
fn rounded(text: &str, scales: &[u8]) -> Result<Decimal> {
    let number = text.parse::<Numeric>()?;
    scales.iter().find_map(|scale| number.round((*scale).into(), Rounding::Nearest).ok()?.to_decimal()).ok_or_else(
        || {
            Error::new(Code::ValueOutOfRange, "numeric field overflow")
                .with_hint("outside variables, a NUMERIC must be finite and have at most 38 digits")
        },
    )
}

/// Converts a value that is assigned.
///
/// Errors: `WrongType`, `ValueOutOfRange`; those of a domain's constraints.
pub(crate) fn convert(source: Scalar, to: &DeclaredType, style: &Style) -> Result<Value> {
    let source = narrowed_for(source, to)?;
    let value = match () {
        () if source.value.is_null() => Value::Null,
        () if is_exact(to) => exact_number(source)?,
        () => precision::fit(cast(source, to.ty, style)?, to.spelling)?,
    };
    let value = settle(value, to);
    to.domain.as_ref().map_or(Ok(()), |domain| domain.check(&value)).map(|()| value)
}

/// Applies the assignment cast. As in PL/pgSQL, a value that has none is converted through its text.
fn cast(source: Scalar, to: ColumnType, style: &Style) -> Result<Value> {
    let from = source.ty;
    if needs_typed_cast(from, to) {
        let value = as_operand(Cow::Owned(source.value), from)?.into_owned();
        return text::assignment_cast(typed_cast(value, from, to, style)?, to);
    }
    let mut row = [source.value];
    SourceCasts::new(&[Some(from)], &[Some(to)]).apply(&mut row)?;
    let [value] = row;
    let through_text = |value: Value| {
        let written = output_text(&Scalar { value, ty: from }, style)?;
        text::assignment_cast(written.map_or(Value::Null, Value::Text), to)
    };
    match convert_for_assignment(value, to, style.time_zone)? {
        value @ (Value::Double(_) | Value::Bytes(_) | Value::Array(_)) if text::is_text(to) => through_text(value),
        value @ (Value::Text(_) | Value::Bytes(_) | Value::Array(_)) => text::assignment_cast(value, to),
        value => match text::assignment_cast(value.clone(), to) {
            Err(error) if error.code == Code::WrongType => through_text(value),
            converted => converted,
        },
    }
}

/// As a NUMERIC, a float keeps only the digits that every value of its type has.
fn float_digits(float: f64, ty: ColumnType) -> String {
    let digits = if ty == ColumnType::Real { f32::DIGITS } else { f64::DIGITS };
    format!("{float:.*e}", digits as usize - 1)
}

fn exact_number(source: Scalar) -> Result<Value> {
    let written = match source.value {
        Value::Decimal(number) => return Ok(Value::Decimal(number)),
        Value::Integer(number) => return Ok(Value::Decimal(Decimal::from(number))),
        Value::Double(float) => float_digits(float, source.ty).parse::<f64>().unwrap_or(float).to_string(),
        other => display_text(&other),
    };
    written.trim().parse::<Decimal>().map(Value::Decimal).or_else(|_| text::read(&written, PLAIN_NUMERIC))
}

/// Converts the fields of a record by position. Missing ones become NULL, and further ones are dropped.
pub(crate) fn convert_record(record: Record, to: &RowType, style: &Style) -> Result<Record> {
    let Record { ty: from, values } = record;
    let Some(values) = values else { return Ok(Record { ty: Some(to.clone()), values: None }) };
    let (from, mut values) = (from.as_deref().unwrap_or_default(), values.into_iter());
    let mut converted = Vec::with_capacity(to.len());
    for (at, field) in to.iter().enumerate() {
        let value = values.next().unwrap_or(Value::Null);
        converted.push(match from.get(at) {
            Some(own) if own.ty == field.ty => value,
            own => convert(Scalar::new(value, own.map_or(ColumnType::Text, |own| own.ty.ty)), &field.ty, style)?,
        });
    }
    Ok(Record { ty: Some(to.clone()), values: Some(converted) })
}

/// Builds the record of `ROW(...)`, whose fields are called `f1`, `f2` and so on.
pub(crate) fn record_of(items: Vec<Scalar>, style: &Style) -> Result<Record> {
    let (mut fields, mut values) = (Vec::with_capacity(items.len()), Vec::with_capacity(items.len()));
    for (at, item) in items.into_iter().enumerate() {
        let ty = unconstrained_type(item.ty);
        values.push(convert(item, &ty, style)?);
        fields.push(Field::new(format!("f{}", at + 1), ty));
    }
    Ok(Record { ty: Some(fields.into()), values: Some(values) })
}

/// The row type of a result, in a routine that has or lacks `EXACT_NUMERIC` values in its statements.
pub(crate) fn row_type_of_result(set: &RowSet, has_exact_numbers: bool) -> RowType {
    let declared = |ty: ResultType| match ty {
        ResultType::Decimal { is_padded: false } if has_exact_numbers => plain_type(EXACT_NUMERIC),
        ResultType::Decimal { .. } => unconstrained_type(PLAIN_NUMERIC),
        ResultType::Integer => plain_type(ColumnType::Integer),
        ResultType::Char { length: length @ 1.. } => plain_type(ColumnType::Char { length }),
        ResultType::Enum(ty) => plain_type(ColumnType::Enum(ty)),
        ResultType::Array(ty) => plain_type(ty.unwrap_or(ColumnType::Text.array())),
        ResultType::Jsonb => plain_type(ColumnType::Jsonb),
        other => plain_type(ColumnType::from_name(other.name()).unwrap_or(ColumnType::Text)),
    };
    let field = |it: &ResultColumn| Field {
        name: it.name.clone(),
        ty: declared(it.ty),
        is_any_char: it.ty == ResultType::ANY_CHAR,
        record_type: None,
    };
    set.columns.iter().map(field).collect()
}

/// Removes the padding from the numbers of a row, and gives them the type that keeps their digits.
pub(crate) fn with_exact_numbers(mut record: Record) -> Record {
    let (Some(fields), Some(values)) = (&record.ty, &mut record.values) else { return record };
    if fields.iter().any(|field| is_exact(&field.ty)) {
        let exact = |(field, value): (&Field, &mut Value)| {
            if !is_exact(&field.ty) || field.ty.domain.is_some() {
                return field.clone();
            }
            if let Value::Decimal(number @ Decimal { scale: PADDED_SCALE, .. }) = value {
                *number = number.normalized();
            }
            Field::new(field.name.clone(), plain_type(EXACT_NUMERIC))
        };
        record.ty = Some(fields.iter().zip(values).map(exact).collect());
    }
    record
}

/// Reads the next row of a result, which holds dates and times as strings.
pub(crate) fn read_row(reader: &mut Reader<'_>, ty: &RowType) -> Result<Record> {
    if reader.array_len()? != ty.len() {
        return Err(Error::internal("a row of a result has an unexpected number of values"));
    }
    let mut values = Vec::with_capacity(ty.len());
    for Field { ty, .. } in ty.iter() {
        let (value, element) = (reader.value()?, ty.ty.scalar());
        let is_spelled = element.is_temporal() || element == ColumnType::Uuid;
        values.push(if is_spelled { value.coerce(ty.ty)? } else { unpadded(value, ty.ty) });
    }
    Ok(Record { ty: Some(ty.clone()), values: Some(values) })
}

/// The first row of a result; a row of NULLs if it has none.
pub(crate) fn first_row(set: &RowSet, ty: &RowType) -> Result<Record> {
    if set.count == 0 { Ok(null_row(ty)) } else { read_row(&mut Reader::new(&set.rows), ty) }
}

pub(crate) fn null_row(ty: &RowType) -> Record {
    Record { ty: Some(ty.clone()), values: Some(vec![Value::Null; ty.len()]) }
}

/// Formats a value as PostgreSQL prints it; None for NULL.
pub(crate) fn output_text(scalar: &Scalar, style: &Style) -> Result<Option<String>> {
    Ok(Some(match &scalar.value {
        Value::Null => return Ok(None),
        Value::Boolean(truth) => if *truth { "t" } else { "f" }.to_owned(),
        value if has_styles(scalar.ty) => text_format::write(value, &operand_type(scalar.ty), style)?.into_owned(),
        value @ Value::Bytes(_) => text_format::write(value, &operand_type(ColumnType::Varbinary), style)?.into_owned(),
        Value::TimestampTz(instant) => format_instant(*instant, style.time_zone, false)?,
        value @ (Value::Double(_) | Value::Array(_)) => {
            let local = convert_for_assignment(value.clone(), ColumnType::Text.array(), style.time_zone)?;
            display_text(&conversion::convert(local, Some(scalar.ty), ColumnType::Text)?)
        }
        value @ Value::Text(_) if matches!(scalar.ty, ColumnType::Char { .. }) => {
            display_text(&as_column(value.clone(), scalar.ty)?)
        }
        other => display_text(other),
    }))
}

/// Formats a record as PostgreSQL prints it, as in `(1,"a b",)`; None for NULL.
pub(crate) fn record_text(record: &Record, style: &Style) -> Result<Option<String>> {
    let Some(values) = &record.values else { return Ok(None) };
    let needs_quotes =
        |text: &str| text.is_empty() || text.contains(|c: char| c.is_whitespace() || "(),\"\\".contains(c));
    let mut fields = Vec::with_capacity(values.len());
    for at in 0..values.len() {
        fields.push(match output_text(&record.field(at), style)? {
            Some(text) if needs_quotes(&text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\"\"")),
            text => text.unwrap_or_default(),
        });
    }
    Ok(Some(format!("({})", fields.join(","))))
}

/// Formats a record as `row_to_json` does; None for NULL.
pub(crate) fn record_json(record: &Record, style: &Style) -> Result<Option<String>> {
    if record.values.is_none() {
        return Ok(None);
    }
    let mut out = String::from("{");
    for (at, field) in record.fields().iter().enumerate() {
        out.push_str(if at > 0 { "," } else { "" });
        json::write_string(&field.name, &mut out);
        out.push(':');
        write_json(record.field(at), style, &mut out)?;
    }
    Ok(Some(out + "}"))
}

fn write_json(scalar: Scalar, style: &Style, out: &mut String) -> Result<()> {
    let is_plain = match scalar.value {
        Value::Array(items) => {
            out.push('[');
            for (at, value) in items.into_iter().enumerate() {
                out.push_str(if at > 0 { "," } else { "" });
                write_json(Scalar { value, ty: scalar.ty.scalar() }, style, out)?;
            }
            out.push(']');
            return Ok(());
        }
        Value::Null | Value::Boolean(_) | Value::Integer(_) | Value::Decimal(_) => true,
        // JSON has no numbers for NaN and infinity.
        Value::Double(number) => number.is_finite(),
        Value::Text(ref number) if scalar.ty.has_wide_numbers() => number.ends_with(|it: char| it.is_ascii_digit()),
        _ => scalar.ty.is_json(),
    };
    let written = match &scalar.value {
        Value::Boolean(truth) => truth.to_string(),
        Value::TimestampTz(instant) => format_instant(*instant, style.time_zone, true)?,
        timestamp @ Value::Timestamp(_) => timestamp.to_string().replacen(' ', "T", 1),
        _ => output_text(&scalar, style)?.unwrap_or_else(|| "null".to_owned()),
    };
    if is_plain {
        out.push_str(&written)
    } else {
        json::write_string(&written, out)
    }
    Ok(())
}

/// Settles the fields of a row of a result, before a variable takes it with the result's row type.
pub(crate) fn settle_record(mut record: Record) -> Record {
    if let (Some(fields), Some(values)) = (&record.ty, &mut record.values) {
        for (value, field) in values.iter_mut().zip(fields.iter()) {
            *value = settle(std::mem::replace(value, Value::Null), &field.ty);
        }
    }
    record
}
