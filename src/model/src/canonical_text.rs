//! The column types whose values are canonical texts: `inet`, enums and bit strings.
//!
//! Such a value is a string in storage and in plans, and equal values have equal strings. So keys, hashing and `=` need
//! to know nothing of the type; only input and order are its own. Other crates name all these types at once with
//! `canonical_text_types!`, and a type that joins the list gets their behaviour.

use crate::inet::Inet;
use crate::{ColumnType, Error, Result, bits};

/// A pattern for the types whose values are canonical texts. Unlike a guard, it keeps a `match` exhaustive.
#[macro_export]
macro_rules! canonical_text_types {
    () => {
        $crate::ColumnType::Inet | $crate::ColumnType::Enum(_) | $crate::ColumnType::Bit { .. }
    };
}

impl ColumnType {
    /// Whether this is one of `canonical_text_types!`.
    pub fn is_canonical_text(self) -> bool {
        matches!(self, canonical_text_types!())
    }
}

/// Returns the canonical text of a value of type `ty`, from any text that stands for it.
///
/// Errors: `WrongType` if the text is not such a value; `ValueOutOfRange` for a bit string of the wrong length.
pub fn normalize(text: impl AsRef<str> + Into<String>, ty: ColumnType) -> Result<String> {
    match ty {
        ColumnType::Inet => Ok(text.as_ref().parse::<Inet>()?.to_string()),
        ColumnType::Enum(ty) => {
            ty.position(text.as_ref())?;
            Ok(text.into())
        }
        ColumnType::Bit { .. } => bits::normalize(text.as_ref(), ty),
        other => Err(Error::internal(format!("the type {other} has no canonical text"))),
    }
}

/// Returns a string without spaces whose bytes have PostgreSQL's order of the type.
///
/// Errors: `WrongType` if the text is not a value of the type.
pub fn sort_key(text: &str, ty: ColumnType) -> Result<String> {
    match ty {
        ColumnType::Inet => Ok(text.parse::<Inet>()?.sort_key()),
        ColumnType::Enum(ty) => Ok(format!("{:04x}", ty.position(text)?)),
        ColumnType::Bit { .. } => bits::parse(text),
        other => Err(Error::internal(format!("the type {other} has no sort key"))),
    }
}
