//! PostgreSQL's rules for the types of expressions.

use model::Value;
use model::user_type::UserType;
use postgres::types::{Field, NO_MODIFIER, Type};
use sql_cluster::Schema;
use sql_syntax::types::{cast_type, dimensions_and_element, spelling, user_type_name};
use sqlparser::ast::{BinaryOperator, DataType, Expr};

/// The type of a string literal, of NULL and of a new parameter, until their context decides it.
pub const UNTYPED: Type = Type::UNKNOWN;
/// The type of an expression that these rules do not cover.
pub const NOT_INFERRED: Type = Type::UNSPECIFIED;

/// In these lists, each type is implicitly converted to the later ones.
const NUMBERS: [Type; 6] = [Type::INT2, Type::INT4, Type::INT8, Type::NUMERIC, Type::FLOAT4, Type::FLOAT8];
const MOMENTS: [Type; 3] = [Type::DATE, Type::TIMESTAMP, Type::TIMESTAMPTZ];

/// The type of an expression, with the parts of a `Field` that depend on the expression.
#[derive(Clone, Copy, Debug)]
pub struct InferredType {
    pub ty: Type,
    pub modifier: i32,
    pub source: Option<(u32, i16)>,
    /// See `Field::is_padded`.
    pub is_padded: bool,
    /// The domain whose base type is `ty`. Only `pg_typeof` shows it.
    pub domain: Option<Type>,
}

impl InferredType {
    pub fn of(ty: Type) -> Self {
        Self { ty, modifier: NO_MODIFIER, source: None, is_padded: false, domain: None }
    }

    pub fn with_modifier(ty: Type, modifier: i32) -> Self {
        Self { modifier, ..Self::of(ty) }
    }

    pub fn of_field(field: &Field) -> Self {
        Self { source: field.source, is_padded: field.is_padded, ..Self::with_modifier(field.ty, field.modifier) }
    }
}

pub fn is_known(ty: Type) -> bool {
    ty != UNTYPED && ty != NOT_INFERRED
}

pub fn is_integer(ty: Type) -> bool {
    matches!(ty, Type::INT2 | Type::INT4 | Type::INT8)
}

pub fn is_number(ty: Type) -> bool {
    NUMBERS.contains(&ty)
}

pub fn is_float(ty: Type) -> bool {
    matches!(ty, Type::FLOAT4 | Type::FLOAT8)
}

pub fn is_date_or_timestamp(ty: Type) -> bool {
    MOMENTS.contains(&ty)
}

pub fn text_if_untyped(ty: Type) -> Type {
    if ty == UNTYPED { Type::TEXT } else { ty }
}

pub fn element_type(array: Type) -> Type {
    array.element().unwrap_or(if array == UNTYPED { UNTYPED } else { NOT_INFERRED })
}

pub fn array_type(element: Type) -> Type {
    text_if_untyped(element).array().unwrap_or(NOT_INFERRED)
}

/// Returns the type whose operators and functions apply to a value. VARCHAR has none of its own.
pub fn operand_type(ty: Type) -> Type {
    match ty {
        Type::VARCHAR => Type::TEXT,
        ty if ty.is_oid_alias() => Type::OID,
        ty => ty,
    }
}

/// Returns the type of a literal with an optional sign; None for any other expression.
pub fn literal_type(expr: &Expr) -> Option<Type> {
    Some(match sql_syntax::literal::constant_value(expr)?.ok()? {
        Value::Null | Value::Text(_) => UNTYPED,
        Value::Boolean(_) => Type::BOOL,
        Value::Integer(integer) if i32::try_from(integer).is_ok() => Type::INT4,
        Value::Integer(_) => Type::INT8,
        Value::Decimal(_) => Type::NUMERIC,
        Value::Double(_) => Type::FLOAT8,
        Value::Bytes(_) => Type::BYTEA,
        _ => return None,
    })
}

/// Returns the type that a CAST names.
pub fn cast_target_type(written: &DataType, schema: &dyn Schema) -> InferredType {
    let (dimensions, element) = dimensions_and_element(written);
    let name = element.to_string().to_lowercase();
    let mut domain = None;
    let (ty, modifier) = match (element, cast_type(element)) {
        (DataType::Interval { .. }, _) => (Type::INTERVAL, NO_MODIFIER),
        (DataType::Custom(..), _) if name == "bpchar" => (Type::BPCHAR, NO_MODIFIER),
        (_, Ok(ty)) => Type::of_spelling(ty, spelling(element)),
        _ => match user_type_name(element).and_then(|name| schema.user_type(&name)) {
            Some(UserType::Enum(definition)) => (Type::of_user_type(&definition.name), NO_MODIFIER),
            Some(UserType::Domain(definition)) => {
                domain = (dimensions == 0).then(|| Type::of_user_type(&definition.name));
                Type::of_spelling(definition.ty, definition.spelling)
            }
            None => (Type::by_name(&name).unwrap_or(NOT_INFERRED), NO_MODIFIER),
        },
    };
    InferredType { domain, ..InferredType::with_modifier(if dimensions > 0 { array_type(ty) } else { ty }, modifier) }
}

/// Returns the type to which CASE, UNION and the like convert two values.
pub fn common_type(first: Type, second: Type) -> Type {
    let later = |types: &[Type]| {
        let rank = |ty: Type| types.iter().position(|known| *known == ty);
        Some(types[rank(first)?.max(rank(second)?)])
    };
    match (first, second) {
        (NOT_INFERRED, _) | (_, NOT_INFERRED) => NOT_INFERRED,
        (UNTYPED, other) | (other, UNTYPED) => other,
        _ if first == second => first,
        _ if is_integer(first) && operand_type(second) == Type::OID => second,
        _ if first.is_array() && second.is_array() => {
            array_type(common_type(element_type(first), element_type(second)))
        }
        _ => later(&NUMBERS).or_else(|| later(&MOMENTS)).unwrap_or(first),
    }
}

/// Like `common_type`, for any number of values. It has a modifier only if they all have the same.
pub fn common_inferred_type(values: impl IntoIterator<Item = InferredType>) -> InferredType {
    let both =
        |first: InferredType, second: InferredType| match (first.ty, first.modifier) == (second.ty, second.modifier) {
            true => InferredType {
                is_padded: first.is_padded || second.is_padded,
                domain: first.domain.filter(|_| first.domain == second.domain),
                ..first
            },
            false => InferredType {
                is_padded: first.is_padded || second.is_padded,
                ..InferredType::of(common_type(first.ty, second.ty))
            },
        };
    InferredType { source: None, ..values.into_iter().reduce(both).unwrap_or(InferredType::of(UNTYPED)) }
}

/// Returns the type that an untyped operand of `+ - * / %` takes, given the type of the other one.
pub fn arithmetic_operand(op: &BinaryOperator, other: Type) -> Type {
    match (op, other) {
        (BinaryOperator::Plus, Type::DATE) => Type::INT4,
        (BinaryOperator::Plus, Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ) => Type::INTERVAL,
        (BinaryOperator::Multiply | BinaryOperator::Divide, Type::INTERVAL) => Type::FLOAT8,
        _ => other,
    }
}

/// Returns the type of the result of `+ - * / %`.
pub fn arithmetic_result(left: Type, right: Type) -> Type {
    match (left, right) {
        _ if is_number(left) && is_number(right) => match common_type(left, right) {
            Type::FLOAT4 if left != right => Type::FLOAT8,
            common => common,
        },
        (Type::DATE, Type::DATE) => Type::INT4,
        (Type::DATE, days) | (days, Type::DATE) if is_integer(days) => Type::DATE,
        (Type::DATE, Type::INTERVAL | Type::TIME) | (Type::INTERVAL | Type::TIME, Type::DATE) => Type::TIMESTAMP,
        (Type::INTERVAL, factor) | (factor, Type::INTERVAL) if is_number(factor) => Type::INTERVAL,
        (Type::INTERVAL, other) | (other, Type::INTERVAL) if is_known(other) => other,
        _ if is_date_or_timestamp(left) && is_date_or_timestamp(right) || (left, right) == (Type::TIME, Type::TIME) => {
            Type::INTERVAL
        }
        _ => NOT_INFERRED,
    }
}

/// Whether the values that the engine computes for one type keep their meaning as values of another. An integer that
/// is too large for it is an error when it is sent, as it would have been in PostgreSQL when it was computed.
pub fn can_be_sent_as(planned: Type, wanted: Type) -> bool {
    let is_held_in_string = |ty: Type| {
        ty.is_string()
            || ty.is_oid_alias()
            || ty.is_enum()
            || matches!(ty, Type::INET | Type::BIT | Type::VARBIT)
            || matches!(ty, Type::CHAR | Type::JSON | Type::JSONB | Type::JSONPATH | Type::UUID)
    };
    match planned {
        _ if planned == wanted => true,
        UNTYPED => true,
        Type::INT2 | Type::INT4 | Type::INT8 | Type::OID => is_number(wanted) || wanted == Type::OID,
        Type::NUMERIC | Type::FLOAT4 => wanted == Type::FLOAT8,
        Type::JSON | Type::JSONB => matches!(wanted, Type::JSON | Type::JSONB) || wanted.is_string(),
        Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME => is_held_in_string(wanted),
        Type::CHAR | Type::UUID => wanted.is_string(),
        Type::VARBIT => wanted == Type::BIT,
        _ => planned.is_array() && wanted.is_array() && can_be_sent_as(element_type(planned), element_type(wanted)),
    }
}
