//! Converts between the values of variables and those of typed trees.
//!
//! | type                        | in a variable               | in a tree               |
//! |-----------------------------|-----------------------------|-------------------------|
//! | CHAR(n), also in an array   | without its padding         | with it                 |
//! | a plain NUMERIC in an array | ten digits after the point  | no zeros at the end     |
//! | a UUID in an array          | text                        | bytes                   |
//! | dates and timestamps        | infinite, or in 1 to 9999   | of any year             |

use super::formula::{read_exact_input, stored_value};
use super::values::{as_column, settle};
use crate::body::datum::{ANY_CHAR, Datum, EXACT_NUMERIC, Scalar, unconstrained_type};
use crate::expand::variables::Input;
use crate::plain_numeric::PLAIN_NUMERIC;
use model::{Code, ColumnType, Error, Result, Value, sqlstate};
use postgres::values::Style;
use scalar::{Base, Type};
use std::borrow::Cow;

/// The type that the values of a variable, a parameter or a result have in a tree.
pub(crate) fn operand_type(stored: ColumnType) -> Type {
    Type::of_column(stored, None).without_modifier()
}

/// The type of an input in a tree. It is the same for all values of the variables.
pub(crate) fn input_type(input: &Input, variables: &[Datum]) -> Result<Type> {
    Ok(match input {
        Input::Field { record, position } if is_any_char(variables, *record, *position) => operand_type(ANY_CHAR),
        Input::Variable(_) | Input::Field { .. } => operand_type(stored_value(input, variables)?.1),
        Input::Length { .. } => Type::INT4,
        _ => operand_type(read_exact_input(input, variables, &Style::default())?.ty),
    })
}

fn is_any_char(variables: &[Datum], record: usize, position: usize) -> bool {
    let field = variables.get(record).and_then(Datum::as_record).and_then(|record| record.fields().get(position));
    field.is_some_and(|field| field.is_any_char)
}

/// The value of an input in a tree. That of a variable or a field is rarely copied.
#[inline]
pub(crate) fn input_value<'v>(input: &Input, variables: &'v [Datum], style: &Style) -> Result<Cow<'v, Value>> {
    if let Input::Variable(_) | Input::Field { .. } = input {
        let (value, ty) = stored_value(input, variables)?;
        return as_operand(Cow::Borrowed(value), ty);
    }
    let Scalar { value, ty } = read_exact_input(input, variables, style)?;
    match input {
        Input::Element { .. } => element_operand(value, ty).map(Cow::Owned),
        _ => as_operand(Cow::Owned(value), ty),
    }
}

#[inline]
pub(crate) fn as_operand(value: Cow<'_, Value>, ty: ColumnType) -> Result<Cow<'_, Value>> {
    match ty {
        ColumnType::Char { .. } => as_column(value.into_owned(), ty).map(Cow::Owned),
        ColumnType::Array(_) if matches!(ty.scalar(), ColumnType::Char { .. } | ColumnType::Uuid | PLAIN_NUMERIC) => {
            element_operand(value.into_owned(), ty.scalar()).map(Cow::Owned)
        }
        _ => Ok(value),
    }
}

/// Converts an element of this type, or all elements of an array.
fn element_operand(value: Value, ty: ColumnType) -> Result<Value> {
    match (value, ty) {
        (Value::Array(items), _) => {
            items.into_iter().map(|item| element_operand(item, ty)).collect::<Result<_>>().map(Value::Array)
        }
        (value, ColumnType::Char { .. } | ColumnType::Uuid) => value.coerce(ty),
        (number, PLAIN_NUMERIC) => Ok(settle(number, &unconstrained_type(ty))),
        (other, _) => Ok(other),
    }
}

fn with_uuids_as_text(value: Value) -> Value {
    match value {
        Value::Array(items) => Value::Array(items.into_iter().map(with_uuids_as_text).collect()),
        uuid @ Value::Uuid(_) => Value::Text(uuid.to_string()),
        other => other,
    }
}

/// The type of a variable that can hold the values of a tree; None if there is none. A CHAR has no length yet.
pub(crate) fn stored_type(ty: &Type) -> Option<ColumnType> {
    match ty {
        Type::Array(element) => match stored_type(element)? {
            ColumnType::Char { .. } => None,
            other => Some(other.array()),
        },
        Type::Base(Base::NUMERIC, _) => Some(EXACT_NUMERIC),
        Type::Base(Base::BPCHAR, _) => Some(ANY_CHAR),
        other => other.column_type(),
    }
}

/// Converts a value of a tree, whose type has this `stored_type`.
///
/// Errors: `ValueOutOfRange` for a date that no variable can hold.
#[inline]
pub(crate) fn as_scalar(value: Value, ty: ColumnType) -> Result<Scalar> {
    match (value, ty) {
        (value @ (Value::Integer(_) | Value::Boolean(_)), _) => Ok(Scalar { value, ty }),
        (array @ Value::Array(_), _) if ty.scalar() == ColumnType::Uuid => {
            Ok(Scalar { value: with_uuids_as_text(array), ty })
        }
        (Value::Text(text), ColumnType::Char { .. }) => Ok(Scalar::padded(&text)),
        (value, ColumnType::Char { .. }) => Ok(Scalar { value, ty: ColumnType::Text }),
        (value, _) if ty.scalar().is_temporal() && !is_in_calendar(&value) => {
            let message = format!("a value of type {} is out of range", ty.scalar());
            let error = Error::precise(Code::ValueOutOfRange, sqlstate::DATETIME_FIELD_OVERFLOW, message);
            Err(error.with_hint("dates must be in the years 1 to 9999"))
        }
        (value, _) => Ok(Scalar { value, ty }),
    }
}

/// Converts a value of a tree for a parameter that is declared with this type.
///
/// Errors: as `as_scalar`.
pub(crate) fn argument_of(value: Value, declared: ColumnType) -> Result<Scalar> {
    as_scalar(value, stored_type(&operand_type(declared)).unwrap_or(declared))
}

fn is_in_calendar(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().all(is_in_calendar),
        other => other.is_in_calendar_range(),
    }
}
