//! The types of expressions. `model::ColumnType` is the stored form of some of them.
//!
//! A value does not know its type. These types share a variant of `Value`:
//!
//! | type                                        | value                                                     |
//! |---------------------------------------------|-----------------------------------------------------------|
//! | integers, OIDs                              | `Integer`                                                 |
//! | `real`, `double precision`                  | `Double`                                                  |
//! | `numeric`                                   | `Decimal` if it fits, and otherwise `Text`                |
//! | strings                                     | `Text`; a CHAR(n) has its padding                         |
//! | intervals, JSON, `inet`, bit strings, enums | `Text`, as PostgreSQL prints it by default                |
//! | arrays                                      | `Array`, nested for each dimension; subscripts begin at 1 |
//! | records                                     | `Array` of the fields; an array of them has one dimension |

use model::ColumnType;
use model::enums::EnumType;
use model::interval::IntervalUnitName;
use model::types::TypeSpelling;
use std::fmt;
use std::sync::Arc;

/// A type without its modifier and its parts, as clients know it.
pub use postgres::types::Type as Base;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// A built-in type that is no array. `Base::RECORD` is a record whose fields are not known.
    Base(Base, Modifier),
    Enum(EnumType),
    /// Of any number of dimensions. The element is no array.
    Array(Arc<Type>),
    Record(Arc<[Field]>),
}

/// The part of a type's name in parentheses. A cast applies it, and functions and operators ignore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Modifier {
    None,
    /// In characters or bits.
    Length(u32),
    Decimal {
        precision: u16,
        scale: i16,
    },
    /// The number of digits after the seconds.
    Precision(u8),
    /// The smallest unit of an interval, as in `INTERVAL DAY TO MINUTE`.
    LastUnit(IntervalUnitName),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub name: String,
    pub ty: Type,
}

/// The letter of PostgreSQL's `typcategory`. Only types of one category can have a common type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Category(char);

impl Category {
    pub const STRING: Self = Self('S');
    pub const PSEUDO: Self = Self('P');
}

impl From<Base> for Type {
    fn from(base: Base) -> Self {
        match base.element().filter(|_| base.is_array()) {
            Some(element) => Self::plain(element).array(),
            None => Self::plain(base),
        }
    }
}

impl Type {
    /// The type of a quoted literal, a NULL or a parameter, until its context gives it one.
    pub const UNKNOWN: Self = Self::plain(Base::UNKNOWN);
    pub const BOOL: Self = Self::plain(Base::BOOL);
    pub const INT4: Self = Self::plain(Base::INT4);
    pub const INT8: Self = Self::plain(Base::INT8);
    pub const NUMERIC: Self = Self::plain(Base::NUMERIC);
    pub const TEXT: Self = Self::plain(Base::TEXT);

    const fn plain(base: Base) -> Self {
        Self::Base(base, Modifier::None)
    }

    /// The type with which a column was declared.
    pub fn of_column(stored: ColumnType, spelling: Option<TypeSpelling>) -> Self {
        let modifier = match (stored, spelling) {
            (ColumnType::Array(element), _) => return Self::of_column(element.into(), spelling).array(),
            (ColumnType::Enum(definition), _) => return Self::Enum(definition),
            (_, Some(TypeSpelling::Numeric)) => Modifier::None,
            (_, Some(TypeSpelling::Precision(digits))) => Modifier::Precision(digits),
            (ColumnType::Decimal { precision, scale }, _) => {
                Modifier::Decimal { precision: precision.into(), scale: scale.into() }
            }
            (ColumnType::Numeric { digits: Some(it) }, _) => {
                Modifier::Decimal { precision: it.precision, scale: it.scale }
            }
            (ColumnType::Char { length } | ColumnType::Varchar { length }, _)
            | (ColumnType::Bit { length: Some(length), .. }, _) => Modifier::Length(length),
            _ => Modifier::None,
        };
        Self::Base(Base::of_spelling(stored, spelling).0, modifier)
    }

    /// The type of a column for these values; None if there is none. A NUMERIC may have more digits than it holds.
    pub fn column_type(&self) -> Option<ColumnType> {
        match *self {
            Self::Enum(definition) => Some(ColumnType::Enum(definition)),
            Self::Array(ref element) => element.column_type().map(ColumnType::array),
            Self::Record(_) => None,
            Self::Base(Base::BPCHAR, Modifier::Length(length)) => Some(ColumnType::Char { length }),
            // The result of a function that returns nothing is an empty text.
            Self::Base(Base::NAME | Base::VOID, _) => Some(ColumnType::Text),
            Self::Base(Base::INTERVAL, _) => Some(ColumnType::Interval),
            Self::Base(Base::INET, _) => Some(ColumnType::Inet),
            Self::Base(Base::BIT | Base::VARBIT, _) => Some(ColumnType::Bit { length: None, is_varying: true }),
            Self::Base(other, _) => other.column_type(),
        }
    }

    pub fn base(&self) -> Base {
        match self {
            Self::Base(base, _) => *base,
            Self::Enum(definition) => Base::of_user_type(&definition.name),
            Self::Array(element) => element.base().array().unwrap_or(Base::ANYARRAY),
            Self::Record(_) => Base::RECORD,
        }
    }

    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Base(Base::UNKNOWN, _))
    }

    /// Whether two types differ at most in their modifiers, or in their fields if they are records.
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            // The OID of an enum is a hash of its name.
            (Self::Enum(first), Self::Enum(second)) => first.name == second.name,
            (Self::Array(first), Self::Array(second)) => first.is_same(second),
            _ => self.base() == other.base(),
        }
    }

    /// The type of an array of this type. For an array it is the same type.
    pub fn array(self) -> Self {
        if self.element().is_some() { self } else { Self::Array(Arc::new(self)) }
    }

    pub fn element(&self) -> Option<&Self> {
        if let Self::Array(element) = self { Some(element) } else { None }
    }

    /// An array has the modifier of its elements.
    pub fn modifier(&self) -> Modifier {
        match self {
            Self::Base(_, modifier) => *modifier,
            Self::Array(element) => element.modifier(),
            Self::Enum(_) | Self::Record(_) => Modifier::None,
        }
    }

    pub fn without_modifier(&self) -> Self {
        match self {
            Self::Base(base, _) => Self::plain(*base),
            Self::Array(element) if element.modifier() != Modifier::None => element.without_modifier().array(),
            other => other.clone(),
        }
    }

    pub fn category(&self) -> Category {
        match self {
            Self::Base(base, _) => Category(base.info().map_or('U', |info| info.category)),
            Self::Enum(_) => Category('E'),
            Self::Array(_) => Category('A'),
            Self::Record(_) => Category::PSEUDO,
        }
    }

    /// Whether this type wins if several of its category would do.
    pub fn is_preferred(&self) -> bool {
        use Base as B;
        matches!(
            self.base(),
            B::BOOL | B::FLOAT8 | B::OID | B::TEXT | B::TIMESTAMPTZ | B::INTERVAL | B::INET | B::VARBIT
        )
    }
}

/// The name in messages, such as `character varying`. The alternate form is the short name with its modifier.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Base(base, modifier) if f.alternate() => {
                f.write_str(base.info().map_or("?", |info| info.name))?;
                match modifier {
                    Modifier::None => Ok(()),
                    Modifier::Length(length) => write!(f, "({length})"),
                    Modifier::Decimal { precision, scale } => write!(f, "({precision},{scale})"),
                    Modifier::Precision(digits) => write!(f, "({digits})"),
                    Modifier::LastUnit(unit) => write!(f, " {}", format!("{unit:?}").to_lowercase()),
                }
            }
            Self::Base(base, _) => base.fmt(f),
            Self::Enum(definition) => (**definition).fmt(f),
            Self::Array(element) => element.fmt(f).and_then(|()| f.write_str("[]")),
            Self::Record(_) => f.write_str("record"),
        }
    }
}
