//! The order of the values of each type, which comparisons, GREATEST and the functions of arrays share.

use crate::call::from_value;
use crate::errors::type_mismatch;
use crate::{Base, Numeric, Type, array, single_byte};
use model::inet::Inet;
use model::interval::Interval;
use model::jsonb::Jsonb;
use model::{Code, Error, Result, Value};
use std::cmp::Ordering;

/// Errors: `NoSuchFunction` if the values of a type cannot be compared.
pub fn check_comparable(ty: &Type) -> Result<()> {
    match ty {
        Type::Base(Base::JSON | Base::JSONPATH | Base::VOID, _) => {
            Err(Error::new(Code::NoSuchFunction, format!("values of the type {ty} cannot be compared")))
        }
        Type::Array(element) => check_comparable(element),
        Type::Record(fields) => fields.iter().try_for_each(|field| check_comparable(&field.ty)),
        Type::Base(..) | Type::Enum(_) => Ok(()),
    }
}

/// Compares two values of one type. NULL equals NULL, and follows all other values.
///
/// Errors: those of `check_comparable`.
pub fn compare(left: &Value, right: &Value, ty: &Type) -> Result<Ordering> {
    use Value as V;
    Ok(match (left, right) {
        (V::Integer(a), V::Integer(b))
        | (V::Date(a), V::Date(b))
        | (V::Time(a), V::Time(b))
        | (V::Timestamp(a), V::Timestamp(b))
        | (V::TimestampTz(a), V::TimestampTz(b)) => a.cmp(b),
        (V::Null, _) | (_, V::Null) => left.is_null().cmp(&right.is_null()),
        (V::Boolean(a), V::Boolean(b)) => a.cmp(b),
        (V::Double(a), V::Double(b)) => a.partial_cmp(b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan())),
        (V::Decimal(a), V::Decimal(b)) => a.cmp(b),
        (V::Bytes(a), V::Bytes(b)) => a.cmp(b),
        (V::Uuid(a), V::Uuid(b)) => a.cmp(b),
        (V::Array(a), V::Array(b)) => compare_lists(a, b, ty)?,
        _ if matches!(ty, Type::Base(Base::NUMERIC, _)) => from_value::<Numeric>(left)?.cmp(&from_value(right)?),
        (V::Text(a), V::Text(b)) => compare_texts(a, b, ty)?,
        _ => return Err(type_mismatch()),
    })
}

fn compare_texts(a: &str, b: &str, ty: &Type) -> Result<Ordering> {
    Ok(match ty {
        Type::Enum(definition) => definition.position(a)?.cmp(&definition.position(b)?),
        Type::Base(Base::BPCHAR, _) => a.trim_end_matches(' ').cmp(b.trim_end_matches(' ')),
        Type::Base(Base::CHAR, _) => single_byte::read(a).cmp(&single_byte::read(b)),
        Type::Base(Base::INTERVAL, _) => a.parse::<Interval>()?.length_us().cmp(&b.parse::<Interval>()?.length_us()),
        Type::Base(Base::INET, _) => a.parse::<Inet>()?.sort_key().cmp(&b.parse::<Inet>()?.sort_key()),
        Type::Base(Base::JSONB, _) => Jsonb::parse(a)?.sort_key().cmp(&Jsonb::parse(b)?.sort_key()),
        // Only a lenient binder lets JSON be a key.
        Type::Base(Base::JSON, _) => a.cmp(b),
        _ => check_comparable(ty).map(|()| a.cmp(b))?,
    })
}

fn compare_lists(a: &[Value], b: &[Value], ty: &Type) -> Result<Ordering> {
    if let Type::Record(fields) = ty {
        return first_difference(a.iter().zip(b).zip(&**fields).map(|((a, b), field)| compare(a, b, &field.ty)));
    }
    if ty.base().is_vector() {
        // Of two `oidvector`s the shorter one comes first.
        let by_length = if ty.base() == Base::OIDVECTOR { a.len().cmp(&b.len()) } else { Ordering::Equal };
        return Ok(by_length.then(compare_lists(a, b, &Type::INT8.array())?));
    }
    let element = ty.element().ok_or_else(type_mismatch)?;
    let pairs = array::elements(a, ty).zip(array::elements(b, ty));
    let shape = |items| {
        let lengths = array::dimensions(items, ty);
        (array::elements(items, ty).count(), lengths.len(), lengths)
    };
    Ok(first_difference(pairs.map(|(a, b)| compare(a, b, element)))?.then_with(|| shape(a).cmp(&shape(b))))
}

fn first_difference(mut orders: impl Iterator<Item = Result<Ordering>>) -> Result<Ordering> {
    orders.find(|order| !matches!(order, Ok(Ordering::Equal))).unwrap_or(Ok(Ordering::Equal))
}
