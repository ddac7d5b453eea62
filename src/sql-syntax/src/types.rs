//! Maps SQL type names to column types.
//!
//! Both the standard and the PostgreSQL spellings are accepted. A type that Tarantool cannot store is rejected with an
//! error that names it.

use crate::dialect::PicodataDialect;
use crate::{PUBLIC_SCHEMA, fold_case};
use model::error::closest_name;
use model::namespace::{is_system_schema, stored_name};
use model::numeric::column::DeclaredDigits;
use model::precision::{DIGITS_MAX, rounded_digits};
use model::types::{DECIMAL_PRECISION_MAX, TypeSpelling};
use model::{Code, ColumnType, Error, Result, sqlstate};
use postgres::types::{TYPES, Type};
use sqlparser::ast::{
    BinaryLength, CharLengthUnits, CharacterLength, DataType, ExactNumberInfo, ObjectNamePart, TimezoneInfo,
};
use sqlparser::parser::Parser;

/// The maximum n in CHAR(n) and VARCHAR(n).
pub const LENGTH_MAX: u64 = 10_485_760;
/// The maximum p in NUMERIC(p,s).
const POSTGRES_PRECISION_MAX: u64 = 1000;

/// Type names to suggest in hints. Names that are too short to misspell are omitted.
const NAMES: &[&str] = &[
    "boolean",
    "smallint",
    "integer",
    "bigint",
    "unsigned",
    "real",
    "double precision",
    "decimal",
    "numeric",
    "char",
    "varchar",
    "text",
    "varbinary",
    "uuid",
    "date",
    "time",
    "timestamp",
    "timestamptz",
    "json",
    "jsonb",
    "interval",
    "inet",
    "bit",
    "varbit",
];

/// The column type that an SQL type stands for. The precision of a time is not part of it: see `spelling`.
///
/// Errors: `Unsupported` for types of the standard or of PostgreSQL that no column can have, `InvalidStatement` for
/// lengths and precisions out of range and for unknown names.
pub fn column_type(ty: &DataType) -> Result<ColumnType> {
    use ColumnType as T;
    use DataType as D;
    Ok(match ty {
        D::Boolean | D::Bool => T::Boolean,
        D::SmallInt(None) | D::Int2(None) => T::SmallInt,
        D::Int(None) | D::Integer(None) | D::Int4(None) => T::Integer,
        D::BigInt(None) | D::Int8(None) => T::BigInt,
        D::Unsigned | D::UnsignedInteger | D::BigIntUnsigned(None) => T::Unsigned,
        D::IntUnsigned(None) | D::IntegerUnsigned(None) => T::Unsigned,
        D::Real | D::Float4 => T::Real,
        D::DoublePrecision | D::Float8 | D::Double(ExactNumberInfo::None) => T::Double,
        D::Float(info) => float(info)?,
        D::Decimal(info) | D::Numeric(info) | D::Dec(info) => decimal(info)?,
        D::Char(length) | D::Character(length) => T::Char { length: characters(length)?.unwrap_or(1) },
        D::Varchar(length) | D::CharVarying(length) | D::CharacterVarying(length) | D::Nvarchar(length) => {
            characters(length)?.map_or(T::Text, |length| T::Varchar { length })
        }
        D::Text | D::String(None) | D::Clob(None) | D::CharacterLargeObject(None) | D::CharLargeObject(None) => T::Text,
        D::Bytea | D::Blob(None) | D::Varbinary(None | Some(BinaryLength::Max)) | D::Bytes(None) => T::Varbinary,
        D::Varbinary(Some(_)) | D::Binary(_) => return Err(unsupported(ty, "VARBINARY without a length")),
        D::Uuid => T::Uuid,
        D::Date => T::Date,
        D::Time(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => T::Time,
        D::Timestamp(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => T::Timestamp,
        D::Timestamp(_, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => T::TimestampTz,
        D::Time(_, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => {
            return Err(unsupported(ty, "TIME or TIMESTAMPTZ"));
        }
        D::Bit(length) => T::Bit { length: Some(bit_length(*length)?.unwrap_or(1)), is_varying: false },
        D::BitVarying(length) | D::VarBit(length) => T::Bit { length: bit_length(*length)?, is_varying: true },
        D::JSON => T::Json,
        D::JSONB => T::Jsonb,
        D::Custom(name, modifiers) if name.to_string().eq_ignore_ascii_case("bpchar") => bpchar(modifiers)?,
        D::Custom(name, _) if name.to_string() == "\"char\"" => return Err(unsupported(ty, "CHAR(1)")),
        D::Custom(name, modifiers) if modifiers.is_empty() => type_by_name(&name.to_string())?,
        D::Interval { fields: None, precision: None | Some(6..) } => T::Interval,
        D::Interval { .. } => return Err(unsupported(ty, "INTERVAL without fields and a precision")),
        D::TsVector | D::TsQuery => {
            return Err(Error::new(Code::Unsupported, format!("{ty}: full-text search is not supported")));
        }
        D::Array(_) => match dimensions_and_element(ty) {
            (1, element) => check_no_time_rounding(element, "in an array").and_then(|()| column_type(element))?.array(),
            _ => return Err(model::array::multidimensional_array_error()),
        },
        other => return Err(Error::new(Code::Unsupported, format!("columns cannot have the type {other}"))),
    })
}

/// Returns the declared type if it is one of PostgreSQL's that `column_type` maps to another.
pub fn spelling(ty: &DataType) -> Option<TypeSpelling> {
    use DataType as D;
    match ty {
        D::Array(_) => match dimensions_and_element(ty) {
            (1, element) if time_rounding(element).is_none() => spelling(element),
            _ => None,
        },
        D::Varchar(None) | D::CharVarying(None) | D::CharacterVarying(None) => Some(TypeSpelling::Varchar),
        // As in PostgreSQL, a larger precision means the maximum.
        D::Time(Some(digits), _) | D::Timestamp(Some(digits), _) => {
            Some(TypeSpelling::Precision(u8::try_from(*digits).unwrap_or(DIGITS_MAX).min(DIGITS_MAX)))
        }
        D::Decimal(ExactNumberInfo::None) | D::Numeric(ExactNumberInfo::None) | D::Dec(ExactNumberInfo::None) => {
            Some(TypeSpelling::Numeric)
        }
        _ => None,
    }
}

/// The number of digits after the seconds, if the type is a time or a timestamp that rounds microseconds.
pub fn time_rounding(ty: &DataType) -> Option<u8> {
    rounded_digits(spelling(ty))
}

/// Returns a time or a timestamp without its precision, and any other type as it is.
pub fn without_time_precision(ty: &DataType) -> DataType {
    match ty {
        DataType::Time(_, zone) => DataType::Time(None, *zone),
        DataType::Timestamp(_, zone) => DataType::Timestamp(None, *zone),
        other => other.clone(),
    }
}

/// Refuses a type that rounds times, in a place that would not round them.
///
/// Errors: `Unsupported`.
pub fn check_no_time_rounding(ty: &DataType, place: &str) -> Result<()> {
    if time_rounding(ty).is_none() {
        return Ok(());
    }
    let message = format!("the type {ty} is not supported {place}");
    Err(Error::new(Code::Unsupported, message).with_hint("use the type without a precision"))
}

/// Whether the type is NUMERIC without a precision, under any of its names.
pub fn is_plain_numeric(ty: &DataType) -> bool {
    matches!(spelling(ty), Some(TypeSpelling::Numeric))
}

/// Returns the type if it is one of those that only the catalog has, such as `regclass` or `name[]`.
pub fn catalog_type(ty: &DataType) -> Option<Type> {
    let (depth, element) = dimensions_and_element(ty);
    let element = match element {
        DataType::Regclass => Type::REGCLASS,
        DataType::Custom(name, modifiers) if modifiers.is_empty() => {
            let [ObjectNamePart::Identifier(name)] = &name.0[..] else { return None };
            let name = fold_case(name).text;
            TYPES.iter().find(|info| info.name == name)?.ty
        }
        _ => return None,
    };
    let is_plain = matches!(element, Type::OID | Type::XID | Type::NAME | Type::CHAR);
    match depth {
        0 if is_plain || element.is_oid_alias() || element.is_vector() => Some(element),
        1 if is_plain || element.is_oid_alias() => element.array(),
        _ => None,
    }
}

/// The type that holds the values of a catalog's type in routines; None if they cannot have it.
pub fn held_as(ty: Type) -> Option<ColumnType> {
    match ty {
        Type::NAME | Type::CHAR => Some(ColumnType::Text),
        ty if ty == Type::OID || ty.is_oid_alias() => Some(ColumnType::BigInt),
        // An element that a routine reads would lose its type.
        ty if ty.is_array() => held_as(ty.element().filter(|it| !it.is_oid_alias())?).map(ColumnType::array),
        _ => None,
    }
}

/// Whether a name without quotes means a built-in type. `jsonpath` does only if no user's type has that name, as one of
/// an earlier release may.
pub fn is_built_in(name: &str) -> bool {
    let is_reserved = |ty: Type| ty != Type::JSONPATH && ty != Type::JSONPATH_ARRAY;
    name == name.to_lowercase()
        && (ColumnType::from_name(name).is_some() || Type::by_name(name).is_some_and(is_reserved))
}

/// Returns the stored name of a type, or of an array's elements, if it can only be that of an enum or a domain.
pub fn user_type_name(ty: &DataType) -> Option<String> {
    let DataType::Custom(name, modifiers) = dimensions_and_element(ty).1 else { return None };
    let parts = name.0.iter().map(|part| Some(fold_case(part.as_ident()?).text)).collect::<Option<Vec<_>>>()?;
    let (name, schema) = parts.split_last()?;
    let schema = match schema {
        [] => PUBLIC_SCHEMA,
        [schema] if !is_system_schema(schema) => schema.as_str(),
        _ => return None,
    };
    (modifiers.is_empty() && !is_built_in(name)).then(|| stored_name(schema, name))
}

/// Like `column_type`, for a type that may also be one of the enums among `known`, or an array of it.
pub fn column_type_among(ty: &DataType, known: impl IntoIterator<Item = ColumnType>) -> Result<ColumnType> {
    let is_named =
        |known: &ColumnType| matches!(known, ColumnType::Enum(it) if user_type_name(ty).as_ref() == Some(&it.name));
    match (known.into_iter().map(ColumnType::scalar).find(is_named), dimensions_and_element(ty).0) {
        (Some(found), 0) => Ok(found),
        (Some(found), 1) => Ok(found.array()),
        _ => column_type(ty),
    }
}

/// Returns a column type as a CAST names it.
pub fn data_type_of(ty: ColumnType) -> Result<DataType> {
    let parsed = Parser::new(&PicodataDialect).try_with_sql(&ty.to_string()).and_then(|mut it| it.parse_data_type());
    parsed.map_err(|error| Error::internal(format!("the type {ty}: {error}")))
}

/// Returns the number of array dimensions of a type, and its element type.
pub fn dimensions_and_element(ty: &DataType) -> (usize, &DataType) {
    use sqlparser::ast::ArrayElemTypeDef as Of;
    match ty {
        DataType::Array(Of::AngleBracket(inner) | Of::SquareBracket(inner, _) | Of::Parenthesis(inner)) => {
            let (depth, element) = dimensions_and_element(inner);
            (depth + 1, element)
        }
        element => (0, element),
    }
}

/// The inverse of `dimensions_and_element`.
pub fn array_type(element: DataType, depth: usize) -> DataType {
    use sqlparser::ast::ArrayElemTypeDef as Of;
    (0..depth).fold(element, |inner, _| DataType::Array(Of::SquareBracket(Box::new(inner), None)))
}

fn unsupported(ty: &DataType, instead: &str) -> Error {
    Error::new(Code::Unsupported, format!("columns cannot have the type {ty}")).with_hint(format!("use {instead}"))
}

fn out_of_range(message: String) -> Error {
    Error::new(Code::InvalidStatement, message)
}

/// FLOAT(p): p counts binary digits, as the standard has it.
fn float(info: &ExactNumberInfo) -> Result<ColumnType> {
    match info {
        ExactNumberInfo::None | ExactNumberInfo::Precision(25..=53) => Ok(ColumnType::Double),
        ExactNumberInfo::Precision(1..=24) => Ok(ColumnType::Real),
        _ => Err(out_of_range("the precision of FLOAT must be 1 to 53 binary digits".into())),
    }
}

/// Like `column_type`, where NUMERIC means what it does in PostgreSQL. None unless that is a `ColumnType::Numeric`.
pub fn wide_numeric_type(ty: &DataType) -> Option<Result<ColumnType>> {
    let (dimensions, element) = dimensions_and_element(ty);
    let (DataType::Decimal(info) | DataType::Numeric(info) | DataType::Dec(info)) = element else { return None };
    let of = |digits| {
        Some(Ok(if dimensions > 0 { ColumnType::Numeric { digits }.array() } else { ColumnType::Numeric { digits } }))
    };
    let (precision, scale) = match *info {
        ExactNumberInfo::None => return of(None),
        _ if decimal(info).is_ok() => return None,
        ExactNumberInfo::Precision(precision) => (precision, 0),
        ExactNumberInfo::PrecisionAndScale(precision, scale) => (precision, scale),
    };
    let max = POSTGRES_PRECISION_MAX;
    if (1..=max).contains(&precision) && scale.unsigned_abs() <= max {
        return of(Some(DeclaredDigits { precision: precision as u16, scale: scale as i16 }));
    }
    let message = format!("{element}: the precision must be from 1 to {max}, and the scale from -{max} to {max}");
    Some(Err(out_of_range(message).with_sqlstate(sqlstate::INVALID_PARAMETER_VALUE)))
}

/// Like `column_type`, for the type of a cast that the binder does not plan.
pub fn cast_type(ty: &DataType) -> Result<ColumnType> {
    let mut limited = ty.clone();
    limit_cast_precision(&mut limited);
    column_type(&limited)
}

/// Lowers the precision in a cast to the largest one here, if only PostgreSQL has it. Clients write `numeric(1000,15)`
/// to set just the scale. A value that fits is the same, and any other fails.
pub fn limit_cast_precision(ty: &mut DataType) {
    if let DataType::Numeric(info) | DataType::Decimal(info) | DataType::Dec(info) = ty
        && let ExactNumberInfo::Precision(precision) | ExactNumberInfo::PrecisionAndScale(precision, _) = info
        && *precision <= POSTGRES_PRECISION_MAX
    {
        *precision = u64::from(DECIMAL_PRECISION_MAX).min(*precision);
    }
}

fn decimal(info: &ExactNumberInfo) -> Result<ColumnType> {
    let max = u64::from(DECIMAL_PRECISION_MAX);
    let (precision, scale) = match info {
        ExactNumberInfo::None => (max, 10),
        ExactNumberInfo::Precision(precision) => (*precision, 0),
        ExactNumberInfo::PrecisionAndScale(precision, scale) => (*precision, *scale),
    };
    let checked = (1..=max).contains(&precision).then_some(precision).zip(u64::try_from(scale).ok());
    let checked = checked.filter(|(precision, scale)| scale <= precision);
    let checked = checked.and_then(|(p, s)| Some((u8::try_from(p).ok()?, u8::try_from(s).ok()?)));
    let (precision, scale) = checked.ok_or_else(|| {
        out_of_range(format!(
            "DECIMAL({precision},{scale}): the precision must be from 1 to {max}, and the scale from 0 to the precision"
        ))
    })?;
    Ok(ColumnType::Decimal { precision, scale })
}

fn characters(length: &Option<CharacterLength>) -> Result<Option<u32>> {
    match length {
        None | Some(CharacterLength::Max) => Ok(None),
        Some(CharacterLength::IntegerLength { unit: Some(CharLengthUnits::Octets), .. }) => {
            let error = Error::new(Code::Unsupported, "a length in OCTETS is not supported");
            Err(error.with_hint("lengths count characters; CHECK (octet_length(column) <= n) counts bytes"))
        }
        Some(CharacterLength::IntegerLength { length, .. }) => u32::try_from(*length)
            .ok()
            .filter(|n| (1..=LENGTH_MAX).contains(&u64::from(*n)))
            .map(Some)
            .ok_or_else(|| out_of_range(format!("invalid length {length}: it must be from 1 to {LENGTH_MAX}"))),
    }
}

fn bit_length(length: Option<u64>) -> Result<Option<u32>> {
    let max = model::bits::LENGTH_MAX;
    let checked = |length: u64| {
        let valid = u32::try_from(length).ok().filter(|length| (1..=max).contains(length));
        valid.ok_or_else(|| out_of_range(format!("invalid length {length}: it must be from 1 to {max}")))
    };
    length.map(checked).transpose()
}

/// PostgreSQL's internal name for CHAR, which pg_dump writes. Without a length it accepts strings of any length.
fn bpchar(modifiers: &[String]) -> Result<ColumnType> {
    let length = match modifiers {
        [] => None,
        [length] if length.parse::<u64>().is_ok() => length.parse().ok(),
        _ => return Err(out_of_range("BPCHAR takes one length".into())),
    };
    let length = characters(&length.map(|length| CharacterLength::IntegerLength { length, unit: None }))?;
    Ok(length.map_or(ColumnType::Text, |length| ColumnType::Char { length }))
}

/// Resolves a type name that is not a keyword: Tarantool's own type names, as used from Lua.
fn type_by_name(name: &str) -> Result<ColumnType> {
    if name.eq_ignore_ascii_case("jsonpath") {
        let error = Error::new(Code::Unsupported, "the type jsonpath is supported only in a CAST");
        return Err(error.with_hint("keep the path as TEXT"));
    }
    ColumnType::from_name(name).ok_or_else(|| {
        let message = format!("there is no type \"{name}\"");
        let error = Error::precise(Code::InvalidStatement, sqlstate::UNDEFINED_OBJECT, message);
        match (name.to_lowercase().ends_with("serial"), closest_name(name, NAMES.iter().copied())) {
            (true, _) => Error::new(Code::Unsupported, format!("the type {name} is not supported"))
                .with_hint("use BIGINT and give the values yourself"),
            (false, Some(near)) => error.with_hint(format!("did you mean \"{near}\"?")),
            (false, None) => error,
        }
    })
}
