//! Maps between picodata's column types and the Arrow types that DataFusion computes with.
//!
//! | column                    | Arrow                       | note |
//! |---------------------------|-----------------------------|------|
//! | smallint, integer, bigint | Int16, Int32, Int64         |      |
//! | unsigned                  | Int64                       | arithmetic of UInt64 with Int64 would not give an integer |
//! | real, double              | Float32, Float64            |      |
//! | decimal(p, s)             | Decimal128(p, s)            |      |
//! | numeric of any size       | BinaryView                  | see `functions::packed_numbers` |
//! | char, varchar, text       | Utf8View                    |      |
//! | interval                  | Interval(MonthDayNano)      |      |
//! | array                     | List                        | the list has the mark of its elements |
//! | json, jsonb, inet, enum   | Utf8View                    | marked in the field's metadata |
//! | bit, bit varying          | Utf8View                    | marked as bit varying without a length |
//! | uuid                      | Utf8View                    | lower case with hyphens, marked; orders as its bytes do |
//! | varbinary                 | BinaryView                  |      |
//! | date, time                | Date32, Time64(us)          |      |
//! | timestamp, timestamptz    | Timestamp(us), with +00:00  |      |
//!
//! UUIDs are strings here, so that comparisons with literals, LIKE and drivers' string parameters work without special
//! cases. A type mark in the field's metadata lets results show them as UUIDs again.

use datafusion::arrow::datatypes::{DataType, Field, Fields, IntervalUnit, Schema, SchemaRef, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Expr;
use model::enums::EnumDefinition;
use model::temporal::{narrow_date, widen_date};
use model::value::parse_uuid;
use model::{Code, ColumnType, Decimal, Error, Result, Table, Value};
use postgres::types::Type;
use sql_cluster::result::ResultType;
use sql_syntax::parameter::ParameterType;
use std::sync::Arc;

/// The field metadata key that holds the column type of a string field: UUID, JSON or CHAR(n).
pub const TYPE_MARK: &str = "picodata.type";
/// The key that holds the type of a result's column whose values are already MessagePack. Arrow has no type for a
/// NUMERIC with a scale for each value, or for arrays of any dimensions.
pub const ENCODED_MARK: &str = "picodata.encoded";
/// The key that holds the OID of a field's type, where its Arrow type does not tell it.
pub const POSTGRES_TYPE_MARK: &str = "picodata.pg_type";
pub const UTC: &str = "+00:00";

#[deny(clippy::wildcard_enum_match_arm)]
pub fn arrow_type(ty: ColumnType) -> DataType {
    use ColumnType as T;
    match ty {
        T::Boolean => DataType::Boolean,
        T::SmallInt => DataType::Int16,
        T::Integer => DataType::Int32,
        T::BigInt | T::Unsigned => DataType::Int64,
        T::Real => DataType::Float32,
        T::Double => DataType::Float64,
        T::Decimal { precision, scale } => DataType::Decimal128(precision, scale as i8),
        T::Char { .. }
        | T::Varchar { .. }
        | T::Text
        | T::Json
        | T::Jsonb
        | T::Uuid
        | model::canonical_text_types!() => DataType::Utf8View,
        T::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
        T::Array(element) => DataType::new_list(arrow_type(element.into()), true),
        T::Varbinary | T::Numeric { .. } => DataType::BinaryView,
        T::Date => DataType::Date32,
        T::Time => DataType::Time64(TimeUnit::Microsecond),
        T::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
        T::TimestampTz => DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into())),
    }
}

/// Returns the Arrow schema of a table's columns, without the bucket id.
pub fn table_schema(table: &Table) -> SchemaRef {
    let fields = table
        .columns
        .iter()
        .map(|column| with_type_mark(Field::new(&column.name, arrow_type(column.ty), column.nullable), column.ty));
    Arc::new(Schema::new(fields.collect::<Fields>()))
}

/// Adds the type mark to a field whose values or elements Arrow sees as plain strings, although they are not text.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn with_type_mark(field: Field, ty: ColumnType) -> Field {
    use ColumnType as T;
    let is_marked = match ty.scalar() {
        T::Uuid | T::Json | T::Jsonb | model::canonical_text_types!() => true,
        // CHAR(n) needs a mark only outside arrays, because array elements have no padding.
        T::Char { .. } => ty.element().is_none(),
        T::Boolean | T::SmallInt | T::Integer | T::BigInt | T::Unsigned | T::Real | T::Double => false,
        T::Decimal { .. } | T::Numeric { .. } | T::Varchar { .. } | T::Text | T::Varbinary => false,
        T::Date | T::Time | T::Timestamp | T::TimestampTz | T::Interval | T::Array(_) => false,
    };
    if is_marked {
        field.with_metadata([(TYPE_MARK.to_owned(), type_text(ty.with_bits_as_varbit()))].into())
    } else {
        field
    }
}

/// Gives the columns of a result the type marks that they had when the query was planned. Optimisation loses some, as
/// when a subquery becomes a literal, and adds others, as when `coalesce` becomes its first argument.
pub fn with_type_marks_of(planned: &Schema, result: &Schema) -> SchemaRef {
    let marked = result.fields().iter().zip(planned.fields()).map(|(field, planned)| {
        let unmarked = Field::new(field.name(), field.data_type().clone(), field.is_nullable());
        match column_type_from_metadata(planned).filter(|ty| can_have_mark(field.data_type(), *ty)) {
            Some(ty) => with_type_mark(unmarked, ty),
            None if encoded_type(planned).is_some() => unmarked.with_metadata(planned.metadata().clone()),
            None => unmarked,
        }
    });
    Arc::new(Schema::new(marked.collect::<Fields>()))
}

/// Returns the SQL type (UUID, JSON or CHAR(n)) recorded in the metadata of an Arrow string field; None if there is
/// none.
pub fn column_type_from_metadata(field: &Field) -> Option<ColumnType> {
    field.metadata().get(TYPE_MARK).and_then(|mark| parse_type(mark))
}

fn encoded_type(field: &Field) -> Option<ColumnType> {
    field.metadata().get(ENCODED_MARK).and_then(|mark| parse_type(mark))
}

/// Whether a mark can be that of a field of this type. A CAST passes the mark of its operand on to any type.
pub fn can_have_mark(ty: &DataType, mark: ColumnType) -> bool {
    match ty {
        DataType::List(item) => mark.element().is_some() && item.data_type().is_string(),
        other => mark.element().is_none() && other.is_string(),
    }
}

/// Returns the type of a column that holds the values of a field.
pub fn stored_type(field: &Field) -> Option<ColumnType> {
    column_type_from_metadata(field)
        .filter(|ty| can_have_mark(field.data_type(), *ty))
        .or_else(|| encoded_type(field))
        .or_else(|| stored_type_of(field.data_type()))
}

/// Like `column_type_of`, but also for intervals and arrays.
pub fn stored_type_of(ty: &DataType) -> Option<ColumnType> {
    match ty {
        DataType::Interval(_) => Some(ColumnType::Interval),
        DataType::List(item) if !item.data_type().is_nested() => {
            stored_type_of(item.data_type()).map(ColumnType::array)
        }
        other => column_type_of(other),
    }
}

/// Returns the column type that corresponds to an Arrow type; None for intervals and arrays.
pub fn column_type_of(ty: &DataType) -> Option<ColumnType> {
    Some(match ty {
        DataType::Boolean => ColumnType::Boolean,
        DataType::Int16 => ColumnType::SmallInt,
        DataType::Int32 => ColumnType::Integer,
        DataType::Int64 => ColumnType::BigInt,
        DataType::Float32 => ColumnType::Real,
        DataType::Float64 => ColumnType::Double,
        DataType::Decimal128(precision, scale) => {
            ColumnType::Decimal { precision: *precision, scale: u8::try_from(*scale).ok()? }
        }
        DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8 => ColumnType::Text,
        DataType::Binary | DataType::BinaryView | DataType::LargeBinary => ColumnType::Varbinary,
        DataType::Date32 => ColumnType::Date,
        DataType::Time64(_) => ColumnType::Time,
        DataType::Timestamp(_, None) => ColumnType::Timestamp,
        DataType::Timestamp(_, Some(_)) => ColumnType::TimestampTz,
        _ => return None,
    })
}

/// Returns the type that results show for a field.
pub fn result_type(field: &Field) -> ResultType {
    if let Some(ty @ (ColumnType::Uuid | ColumnType::Json | ColumnType::Jsonb | model::canonical_text_types!())) =
        column_type_from_metadata(field)
    {
        return ty.into();
    }
    if let Some(ty) = encoded_type(field) {
        return ty.into();
    }
    match field.data_type() {
        DataType::Boolean => ResultType::Boolean,
        DataType::Int8 | DataType::Int16 | DataType::UInt8 => ResultType::SmallInt,
        DataType::Int32 | DataType::UInt16 => ResultType::Integer,
        DataType::Int64 | DataType::UInt32 => ResultType::BigInt,
        DataType::UInt64 => ResultType::Unsigned,
        DataType::Float16 | DataType::Float32 => ResultType::Real,
        DataType::Float64 => ResultType::Double,
        DataType::Decimal128(..) | DataType::Decimal256(..) | DataType::Decimal32(..) | DataType::Decimal64(..) => {
            ResultType::Decimal { is_padded: true }
        }
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_) => {
            ResultType::Varbinary
        }
        DataType::Date32 | DataType::Date64 => ResultType::Date,
        DataType::Time32(_) | DataType::Time64(_) => ResultType::Time,
        DataType::Timestamp(_, None) => ResultType::Timestamp,
        DataType::Timestamp(_, Some(_)) => ResultType::TimestampTz,
        DataType::Interval(_) | DataType::Duration(_) => ResultType::Interval,
        DataType::List(_) | DataType::LargeList(_) | DataType::FixedSizeList(..) => {
            ResultType::Array(stored_type(field))
        }
        _ => match stored_type(field) {
            Some(padded @ ColumnType::Char { .. }) => padded.into(),
            _ => ResultType::Text,
        },
    }
}

/// Returns the type in which a PostgreSQL client can receive a field; `unknown` for a NULL without a type.
pub fn postgres_type(field: &Field) -> Type {
    let marked = field.metadata().get(POSTGRES_TYPE_MARK).and_then(|oid| oid.parse().ok()).map(Type);
    let column = stored_type(field).filter(|ty| {
        matches!(ty, ColumnType::Enum(_) | ColumnType::Array(_)) && field.metadata().contains_key(TYPE_MARK)
    });
    match (marked.or(column.map(|ty| Type::of_column(ty).0)), field.data_type()) {
        (Some(ty), _) => ty,
        (_, DataType::Null) => Type::UNKNOWN,
        (_, DataType::UInt32) => Type::OID,
        (_, DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _)) => {
            postgres_type(item).array().unwrap_or(Type::TEXT_ARRAY)
        }
        _ if matches!(column_type_from_metadata(field), Some(ColumnType::Char { .. })) => Type::BPCHAR,
        _ if column_type_from_metadata(field) == Some(ColumnType::Jsonb) => Type::JSONB,
        _ => result_type(field).postgres_type(),
    }
}

/// The names of the fields of placeholders whose Arrow type does not say everything about them.
const INTEGER_PARAMETER: &str = "integer";
const TEXT_PARAMETER_PREFIX: &str = "text with fraction ";
const PLAIN_OPERAND_PREFIX: &str = "plain ";

/// Returns the field of a placeholder. Its Arrow type is that of a literal with the same value.
pub fn parameter_field(ty: ParameterType) -> Field {
    let (name, ty) = match ty {
        ParameterType::Integer => (INTEGER_PARAMETER.to_owned(), DataType::Int64),
        ParameterType::Text { fraction_digits, is_plain_operand } => {
            let plain = if is_plain_operand { PLAIN_OPERAND_PREFIX } else { "" };
            (format!("{plain}{TEXT_PARAMETER_PREFIX}{fraction_digits}"), DataType::Utf8)
        }
        ParameterType::Unknown => (String::new(), DataType::Null),
        ParameterType::Boolean => (String::new(), DataType::Boolean),
        ParameterType::BigInt => (String::new(), DataType::Int64),
        ParameterType::Double => (String::new(), DataType::Float64),
        ParameterType::Decimal { precision, scale } => (String::new(), DataType::Decimal128(precision, scale as i8)),
        ParameterType::Bytes => (String::new(), DataType::BinaryView),
        ParameterType::Date => (String::new(), arrow_type(ColumnType::Date)),
        ParameterType::Time => (String::new(), arrow_type(ColumnType::Time)),
        ParameterType::Timestamp => (String::new(), arrow_type(ColumnType::Timestamp)),
        ParameterType::TimestampTz | ParameterType::StatementTime | ParameterType::ClientStatementTime => {
            (String::new(), arrow_type(ColumnType::TimestampTz))
        }
    };
    Field::new(name, ty, true)
}

/// Whether a placeholder's field is that of `ParameterType::Integer`.
pub fn is_integer_parameter(field: &Field) -> bool {
    field.name() == INTEGER_PARAMETER
}

/// Returns the fraction digits of a placeholder of `ParameterType::Text`; None for any other expression.
pub fn text_parameter_fraction_digits(expr: &Expr) -> Option<usize> {
    let Expr::Placeholder(placeholder) = expr else { return None };
    placeholder.field.as_ref()?.name().split_once(TEXT_PARAMETER_PREFIX)?.1.parse().ok()
}

/// Whether an operand of `||` is a string literal or a string parameter that is not JSON.
pub fn is_plain_operand(operand: &Expr) -> bool {
    match operand {
        Expr::Placeholder(placeholder) => {
            placeholder.field.as_ref().is_some_and(|field| field.name().starts_with(PLAIN_OPERAND_PREFIX))
        }
        _ => operand.as_literal().and_then(|value| value.try_as_str()?).is_some_and(|text| !model::json::is_json(text)),
    }
}

/// Whether a field is an `int2vector` or an `oidvector`.
pub fn is_vector(field: &Field) -> bool {
    matches!(field.metadata().get(POSTGRES_TYPE_MARK).map(String::as_str), Some("22" | "30"))
}

/// Turns -0.0 into 0.0. DataFusion distinguishes them in sorts, ranks and distinct counts, and SQL does not. So this is
/// applied to all input floats, and to results of computations that may give -0.0.
pub fn normalize_zero(value: f64) -> f64 {
    value + 0.0
}

/// Converts a parameter to a DataFusion literal.
///
/// Errors: `Unsupported` for an array of mixed types, `ValueOutOfRange` for a date outside DataFusion's range.
pub fn scalar_of(value: &Value) -> Result<ScalarValue> {
    Ok(match value {
        Value::Null => ScalarValue::Null,
        Value::Boolean(b) => ScalarValue::Boolean(Some(*b)),
        Value::Integer(i) => ScalarValue::Int64(Some(*i)),
        Value::Double(d) => ScalarValue::Float64(Some(normalize_zero(*d))),
        Value::Decimal(d) => {
            let digits = d.unscaled.unsigned_abs().checked_ilog10().map_or(1, |log| log as u8 + 1);
            ScalarValue::Decimal128(Some(d.unscaled), digits.max(d.scale).max(1), d.scale as i8)
        }
        Value::Text(s) => ScalarValue::Utf8View(Some(s.clone())),
        Value::Bytes(b) => ScalarValue::BinaryView(Some(b.clone())),
        Value::Uuid(_) => ScalarValue::Utf8View(Some(value.to_string())),
        Value::Date(d) => ScalarValue::Date32(Some(
            narrow_date(*d).ok_or_else(|| Error::new(Code::ValueOutOfRange, format!("day {d} is out of range")))?,
        )),
        Value::Time(t) => ScalarValue::Time64Microsecond(Some(*t)),
        Value::Timestamp(t) => ScalarValue::TimestampMicrosecond(Some(*t), None),
        Value::TimestampTz(t) => ScalarValue::TimestampMicrosecond(Some(*t), Some(UTC.into())),
        Value::Array(items) => {
            let items = items.iter().map(scalar_of).collect::<Result<Vec<_>>>()?;
            let ty = items.iter().map(ScalarValue::data_type).find(|ty| !ty.is_null()).unwrap_or(DataType::Null);
            if items.iter().any(|item| !item.is_null() && item.data_type() != ty) {
                return Err(Error::new(Code::Unsupported, "an array parameter holds values of different types"));
            }
            ScalarValue::List(ScalarValue::new_list_nullable(&items, &ty))
        }
    })
}

/// Converts a DataFusion literal to the value that a column of type `ty` stores. Returns None if no stored value can
/// equal it, or if the two do not compare exactly; then no index is used.
pub fn value_of(scalar: &ScalarValue, ty: ColumnType) -> Option<Value> {
    use ScalarValue as S;
    let integer = |i: i64| Some(Value::Integer(i));
    let value = match scalar {
        S::Boolean(Some(b)) => Value::Boolean(*b),
        S::Int8(Some(i)) => integer((*i).into())?,
        S::Int16(Some(i)) => integer((*i).into())?,
        S::Int32(Some(i)) => integer((*i).into())?,
        S::Int64(Some(i)) => integer(*i)?,
        S::Float32(Some(d)) => Value::Double((*d).into()),
        S::Float64(Some(d)) => Value::Double(*d),
        S::Decimal128(Some(unscaled), _, scale) => {
            Value::Decimal(Decimal { unscaled: *unscaled, scale: u8::try_from(*scale).ok()? })
        }
        S::Utf8(Some(s)) | S::LargeUtf8(Some(s)) | S::Utf8View(Some(s)) if ty == ColumnType::Uuid => {
            let uuid = Value::Uuid(parse_uuid(s).ok()?);
            // Only the canonical spelling of a UUID is a key: another one is a different string, which equals no row.
            return (uuid.to_string() == *s).then_some(uuid);
        }
        S::Utf8(Some(s)) | S::LargeUtf8(Some(s)) | S::Utf8View(Some(s)) => return text_of(s, ty),
        S::Binary(Some(b)) | S::LargeBinary(Some(b)) | S::BinaryView(Some(b)) => Value::Bytes(b.clone()),
        S::Date32(Some(d)) => Value::Date(widen_date(*d)),
        S::Time64Microsecond(Some(t)) => Value::Time(*t),
        S::TimestampMicrosecond(Some(t), None) => Value::Timestamp(*t),
        S::TimestampMicrosecond(Some(t), Some(_)) => Value::TimestampTz(*t),
        _ => return None,
    };
    let exact = match (&value, ty) {
        (Value::Integer(_), _) => ty.is_integer(),
        (Value::Decimal(d), ColumnType::Decimal { scale, .. }) => d.rescaled(scale).is_some_and(|r| r == *d),
        (Value::Decimal(_), _) => false,
        // NaN and zeros cannot be index keys, because Tarantool orders them differently.
        (Value::Double(d), ColumnType::Real | ColumnType::Double) => d.is_finite() && *d != 0.0,
        (Value::Double(_), _) => false,
        (Value::Boolean(_), ColumnType::Boolean) | (Value::Bytes(_), ColumnType::Varbinary) => true,
        (Value::Date(_), ColumnType::Date) | (Value::Time(_), ColumnType::Time) => true,
        (Value::Timestamp(_), ColumnType::Timestamp) | (Value::TimestampTz(_), ColumnType::TimestampTz) => true,
        _ => false,
    };
    if exact { value.coerce(ty).ok() } else { None }
}

/// Strings are compared bytewise both here and in box, so the value is neither padded nor truncated.
fn text_of(text: &str, ty: ColumnType) -> Option<Value> {
    let is_text = model::text::is_text(ty) || ty.is_canonical_text();
    is_text.then(|| Value::Text(text.to_owned()))
}

/// Spells a type for a mark or an argument. An enum is `{name,label,...}`, so that any instance can read it without the
/// catalog.
pub fn type_text(ty: ColumnType) -> String {
    match ty {
        ColumnType::Array(element) => type_text(element.into()) + "[]",
        ColumnType::Enum(ty) => {
            let parts: Vec<Value> = [&ty.name].into_iter().chain(&ty.labels).cloned().map(Value::Text).collect();
            model::array::to_text(&parts, false)
        }
        other => other.to_string(),
    }
}

/// The inverse of `type_text`.
pub fn parse_type(text: &str) -> Option<ColumnType> {
    if text.ends_with("[]") {
        return parse_type(text.trim_end_matches("[]")).map(ColumnType::array);
    }
    if text.starts_with('{') {
        let mut parts = model::array::parse_strings(text)
            .ok()?
            .into_iter()
            .map(|part| if let Value::Text(text) = part { Some(text) } else { None });
        let definition = EnumDefinition { name: parts.next()??, labels: parts.collect::<Option<_>>()? };
        return Some(ColumnType::Enum(definition.intern()));
    }
    // In Tarantool, an integer has 64 bits.
    if text == "integer" {
        return Some(ColumnType::Integer);
    }
    let Some((name, rest)) = text.split_once('(') else { return ColumnType::from_name(text) };
    let numbers: Vec<u32> = rest.strip_suffix(')')?.split(',').map(|n| n.trim().parse().ok()).collect::<Option<_>>()?;
    Some(match (name, &numbers[..]) {
        ("char", [length]) => ColumnType::Char { length: *length },
        ("varchar", [length]) => ColumnType::Varchar { length: *length },
        ("bit" | "varbit", [length]) => ColumnType::Bit { length: Some(*length), is_varying: name == "varbit" },
        ("decimal", [precision, scale]) => {
            ColumnType::Decimal { precision: u8::try_from(*precision).ok()?, scale: u8::try_from(*scale).ok()? }
        }
        _ => return None,
    })
}
