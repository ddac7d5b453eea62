//! Columns of arrays. A value has one dimension, and is stored as a MessagePack array of its elements' stored forms.
//!
//! UUIDs are strings in an array, and CHAR(n) has no padding, as in the arrays that queries compute.

mod literal;

use crate::conversion::float_text;
use crate::enums::EnumType;
use crate::numeric::column::DeclaredDigits;
use crate::{Code, ColumnType, Error, Result, Value, text};
pub use literal::{
    DIMENSIONS_MAX, ELEMENTS_MAX, not_rectangular_error, parse, print, quote_if_needed, too_many_dimensions,
    too_many_elements,
};
use serde::{Deserialize, Serialize};

/// Defines `ElementType` with these variants of `ColumnType`, and the conversions between the two.
macro_rules! element_types {
    ($($name:ident $({ $($field:ident: $ty:ty),+ })?),+) => {
        /// Any column type but an array. `ColumnType` is `Copy`, and so cannot contain itself.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum ElementType {
            Enum(EnumType),
            $($name $({ $($field: $ty),+ })?),+
        }

        impl From<ElementType> for ColumnType {
            fn from(element: ElementType) -> Self {
                match element {
                    ElementType::Enum(ty) => Self::Enum(ty),
                    $(ElementType::$name $({ $($field),+ })? => Self::$name $({ $($field),+ })?),+
                }
            }
        }

        impl ColumnType {
            /// The type of an array of this type. For an array it is the same type.
            pub fn array(self) -> Self {
                Self::Array(match self {
                    Self::Array(element) => element,
                    Self::Enum(ty) => ElementType::Enum(ty),
                    $(Self::$name $({ $($field),+ })? => ElementType::$name $({ $($field),+ })?),+
                })
            }
        }
    };
}

element_types! {
    Boolean, SmallInt, Integer, BigInt, Unsigned, Real, Double, Decimal { precision: u8, scale: u8 },
    Char { length: u32 }, Varchar { length: u32 }, Text, Varbinary, Uuid, Date, Time, Timestamp, TimestampTz, Json,
    Jsonb, Interval, Inet, Bit { length: Option<u32>, is_varying: bool }, Numeric { digits: Option<DeclaredDigits> }
}

impl ColumnType {
    /// The type of an array's elements; None for other types.
    pub fn element(self) -> Option<Self> {
        if let Self::Array(element) = self { Some(element.into()) } else { None }
    }

    /// The type of an array's elements, and any other type as it is.
    pub fn scalar(self) -> Self {
        self.element().unwrap_or(self)
    }
}

/// Makes a value of the array type `ty`, with `cast` for each element.
///
/// Errors: `Unsupported` for several dimensions, `LimitExceeded`, and those of `cast`.
pub(crate) fn convert(
    items: Vec<Value>,
    ty: ColumnType,
    cast: &dyn Fn(Value, ColumnType) -> Result<Value>,
) -> Result<Value> {
    if items.len() > ELEMENTS_MAX {
        return Err(too_many_elements());
    }
    let element = |item: Value| {
        Ok(match (item, ty.scalar()) {
            (Value::Array(_), _) => return Err(multidimensional_array_error()),
            // Cast to VARCHAR, because a cast to CHAR would pad each element with spaces that are then trimmed.
            (item, ColumnType::Char { length }) => match cast(item, ColumnType::Varchar { length })? {
                Value::Text(text) => Value::Text(text.trim_end_matches(' ').to_owned()),
                null => null,
            },
            (item, ty) => match cast(item, ty)? {
                uuid @ Value::Uuid(_) => Value::Text(uuid.to_string()),
                other => other,
            },
        })
    };
    items.into_iter().map(element).collect::<Result<_>>().map(Value::Array)
}

pub fn multidimensional_array_error() -> Error {
    Error::new(Code::Unsupported, "an array of several dimensions cannot be stored").with_hint("use JSONB")
}

/// Parses an array whose elements stay strings.
///
/// Errors: `WrongType`, `LimitExceeded`.
pub fn parse_strings(literal: &str) -> Result<Vec<Value>> {
    parse(literal, &|item| Ok(Value::Text(item.to_owned())))
}

/// Parses a value of the array type `ty`.
pub(crate) fn read(literal: &str, ty: ColumnType) -> Result<Value> {
    convert(parse_strings(literal)?, ty, &text::assignment_cast)
}

/// Prints an array as PostgreSQL does. `is_real`: its floats have 32 bits.
pub fn to_text(items: &[Value], is_real: bool) -> String {
    print(items, |item| match item {
        Value::Text(text) => text.clone(),
        Value::Boolean(truth) => if *truth { "t" } else { "f" }.to_owned(),
        Value::Double(number) => float_text(*number, is_real),
        Value::Bytes(bytes) => bytes.iter().fold("\\x".to_owned(), |text, byte| text + &format!("{byte:02x}")),
        other => other.to_string(),
    })
}
