//! Passes values to the body of a function as Rust's types, and converts its result.
//!
//! ```text
//! table.function("repeat(text, int4) -> text", body!(|text: &str, count: i32| repeat(text, count)?));
//! ```
//!
//! Each parameter of the closure takes the next argument. These take something else:
//!
//! | parameter           | gets                                                     |
//! |---------------------|----------------------------------------------------------|
//! | `Option<T>`         | None for NULL, or if this overload has no such argument  |
//! | `Typed`             | the next argument with its type                          |
//! | `Vec<Typed>`        | all remaining arguments, for `VARIADIC any`              |
//! | `&Call`, `TimeZone` | no argument, but the call itself or the session's zone   |

use crate::errors::type_mismatch;
use crate::{Expr, Numeric, Type};
use model::inet::Inet;
use model::interval::Interval;
use model::{Result, Value};
use postgres::values::Style;
use std::borrow::Cow;
use zones::TimeZone;

pub type Body = fn(&Call<'_>) -> Result<Value>;

/// One evaluation of a function.
pub struct Call<'a> {
    pub values: &'a [Cow<'a, Value>],
    /// The call's node in the typed tree, with the types of the arguments and of the result.
    pub node: &'a Expr,
    /// The session's settings, and the start of its transaction.
    pub style: &'a Style,
}

impl Call<'_> {
    pub fn result_type(&self) -> &Type {
        &self.node.ty
    }
}

/// An argument of a polymorphic function.
#[derive(Clone, Copy)]
pub struct Typed<'a> {
    pub value: &'a Value,
    pub ty: &'a Type,
}

/// Makes a `Body` of a closure over Rust's types. It may use `?`.
macro_rules! body {
    (|| $result:expr) => {
        |_| Ok($crate::call::IntoValue::into_value($result))
    };
    (|$($name:ident $(: $ty:ty)?),+ $(,)?| $result:expr) => {
        |call| {
            let mut position = 0;
            $(let $name $(: $ty)? = $crate::call::Argument::take(call, &mut position)?;)+
            Ok($crate::call::IntoValue::into_value($result))
        }
    };
}
pub(crate) use body;

pub trait FromValue<'a>: Sized {
    /// None for a value of another type.
    fn from_value(value: &'a Value) -> Option<Self>;
}

pub trait IntoValue {
    fn into_value(self) -> Value;
}

/// The type of a parameter of `body!`.
pub trait Argument<'a>: Sized {
    fn take(call: &'a Call<'a>, position: &mut usize) -> Result<Self>;
}

/// Converts a value whose type is known, such as an element of an array.
///
/// Errors: `Internal`.
#[inline]
pub fn from_value<'a, T: FromValue<'a>>(value: &'a Value) -> Result<T> {
    T::from_value(value).ok_or_else(type_mismatch)
}

impl<'a, T: FromValue<'a>> Argument<'a> for T {
    #[inline]
    fn take(call: &'a Call<'a>, position: &mut usize) -> Result<Self> {
        *position += 1;
        from_value(call.values.get(*position - 1).map_or(&Value::Null, |value| value))
    }
}

impl<'a> Argument<'a> for Typed<'a> {
    fn take(call: &'a Call<'a>, position: &mut usize) -> Result<Self> {
        let ty = &call.node.operands.get(*position).ok_or_else(type_mismatch)?.ty;
        Ok(Self { value: Argument::take(call, position)?, ty })
    }
}

impl<'a> Argument<'a> for Vec<Typed<'a>> {
    fn take(call: &'a Call<'a>, position: &mut usize) -> Result<Self> {
        (*position..call.values.len()).map(|_| Argument::take(call, position)).collect()
    }
}

impl<'a> Argument<'a> for &'a Call<'a> {
    fn take(call: &'a Call<'a>, _: &mut usize) -> Result<Self> {
        Ok(call)
    }
}

impl<'a> Argument<'a> for TimeZone {
    fn take(call: &'a Call<'a>, _: &mut usize) -> Result<Self> {
        Ok(call.style.time_zone)
    }
}

macro_rules! from_values {
    ($($ty:ty: $pattern:pat => $result:expr;)*) => {$(
        impl<'a> FromValue<'a> for $ty {
            #[inline]
            fn from_value(value: &'a Value) -> Option<Self> {
                if let $pattern = value { $result } else { None }
            }
        }
    )*};
}

from_values! {
    bool: Value::Boolean(truth) => Some(*truth);
    i16: Value::Integer(integer) => (*integer).try_into().ok();
    i32: Value::Integer(integer) => (*integer).try_into().ok();
    i64: Value::Integer(integer) => Some(*integer);
    f32: Value::Double(float) => Some(*float as f32);
    f64: Value::Double(float) => Some(*float);
    &'a str: Value::Text(text) => Some(text);
    &'a [u8]: Value::Bytes(bytes) => Some(bytes);
    &'a [Value]: Value::Array(items) => Some(items);
    Interval: Value::Text(text) => text.parse().ok();
    Inet: Value::Text(text) => text.parse().ok();
}

impl<'a> FromValue<'a> for &'a Value {
    #[inline]
    fn from_value(value: &'a Value) -> Option<Self> {
        Some(value)
    }
}

impl<'a, T: FromValue<'a>> FromValue<'a> for Option<T> {
    #[inline]
    fn from_value(value: &'a Value) -> Option<Self> {
        if value.is_null() { Some(None) } else { T::from_value(value).map(Some) }
    }
}

impl FromValue<'_> for Numeric {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Integer(integer) => Some((*integer).into()),
            Value::Decimal(decimal) => Some((*decimal).into()),
            Value::Text(text) => text.parse().ok(),
            _ => None,
        }
    }
}

macro_rules! into_values {
    ($($($ty:ty),+: $name:ident => $result:expr;)*) => {$($(
        impl IntoValue for $ty {
            #[inline]
            fn into_value(self) -> Value {
                let $name = self;
                $result
            }
        }
    )+)*};
}

into_values! {
    Value: value => value;
    &Value: value => value.clone();
    bool: truth => Value::Boolean(truth);
    i64: integer => Value::Integer(integer);
    f64: float => Value::Double(float);
    String: text => Value::Text(text);
    Vec<u8>: bytes => Value::Bytes(bytes);
    i16, i32: integer => Value::Integer(integer.into());
    usize: count => Value::Integer(count as i64);
    f32: float => Value::Double(float.into());
    &str, Cow<'_, str>: text => Value::Text(text.into());
    &[u8]: bytes => Value::Bytes(bytes.into());
    Vec<Value>: items => Value::Array(items);
    Interval, Inet: value => Value::Text(value.to_string());
    Numeric: number => number.into();
}

impl<T: IntoValue> IntoValue for Option<T> {
    #[inline]
    fn into_value(self) -> Value {
        self.map_or(Value::Null, T::into_value)
    }
}
