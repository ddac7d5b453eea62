//! The names and types of a result's columns.

use super::encode;
use model::enums::EnumType;
use model::types::TypeSpelling;
use model::{Column, ColumnType};
use postgres::types::{Field, Type};
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

/// The type of a result column. Unlike `ColumnType` it has no precisions and no length of a VARCHAR, which the engine
/// does not keep: a statement's result must not depend on its execution path. It also has the types that only
/// expressions can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultType {
    Boolean,
    SmallInt,
    Integer,
    BigInt,
    Unsigned,
    Real,
    Double,
    Decimal {
        /// Whether zeros at the end of a value may be padding, and not digits that PostgreSQL would show.
        is_padded: bool,
    },
    Text,
    /// Its values are padded to the length, or each to its own if that is 0. Clients of IPROTO know it as `text`.
    Char {
        length: u32,
    },
    Varbinary,
    Uuid,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Interval,
    Json,
    /// Clients of IPROTO know it as `json`.
    Jsonb,
    Inet,
    /// A bit string of any length.
    Bit,
    /// Clients of IPROTO know it as `text`.
    Enum(EnumType),
    /// With its type as a column, if a column can have it.
    Array(Option<ColumnType>),
}

impl ResultType {
    /// That of an expression such as `coalesce(a, b)` of two lengths.
    pub const ANY_CHAR: Self = Self::Char { length: 0 };

    /// The name that clients see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::SmallInt => "smallint",
            Self::Integer => "integer",
            Self::BigInt => "bigint",
            Self::Unsigned => "unsigned",
            Self::Real => "real",
            Self::Double => "double",
            Self::Decimal { .. } => "decimal",
            Self::Text | Self::Char { .. } | Self::Enum(_) => "text",
            Self::Varbinary => "varbinary",
            Self::Uuid => "uuid",
            Self::Date => "date",
            Self::Time => "time",
            Self::Timestamp => "timestamp",
            Self::TimestampTz => "timestamptz",
            Self::Interval => "interval",
            Self::Json | Self::Jsonb => "json",
            Self::Inet => "inet",
            Self::Bit => "varbit",
            Self::Array(_) => "array",
        }
    }

    /// The same type, for values that have the scales which PostgreSQL gives them.
    pub fn without_padding(self) -> Self {
        match self {
            _ if !self.is_padded() => self,
            Self::Array(_) => Self::Array(Some(ColumnType::NUMERIC.array())),
            _ => Self::Decimal { is_padded: false },
        }
    }

    /// Whether the zeros at the end of a number, also in an array, may be padding.
    pub fn is_padded(self) -> bool {
        match self {
            Self::Array(Some(ty)) => ty.scalar() == ColumnType::NUMERIC.with_numeric_as_decimal(),
            other => other == Self::Decimal { is_padded: true },
        }
    }

    /// The PostgreSQL type that holds all values of this one.
    pub fn postgres_type(self) -> Type {
        match self {
            Self::Interval => Type::INTERVAL,
            Self::Array(_) => Type::TEXT_ARRAY,
            Self::Integer => Type::INT4,
            other => ColumnType::from_name(other.name()).map_or(Type::TEXT, |ty| Type::of_column(ty).0),
        }
    }
}

impl From<ColumnType> for ResultType {
    fn from(ty: ColumnType) -> Self {
        match ty {
            ColumnType::Boolean => Self::Boolean,
            ColumnType::SmallInt => Self::SmallInt,
            ColumnType::Integer => Self::Integer,
            // The engine reads an unsigned column as a bigint.
            ColumnType::BigInt | ColumnType::Unsigned => Self::BigInt,
            ColumnType::Real => Self::Real,
            ColumnType::Double => Self::Double,
            ColumnType::Decimal { .. } => Self::Decimal { is_padded: true },
            ColumnType::Numeric { .. } => Self::Decimal { is_padded: false },
            ColumnType::Char { length } => Self::Char { length },
            ColumnType::Varchar { .. } | ColumnType::Text => Self::Text,
            ColumnType::Varbinary => Self::Varbinary,
            ColumnType::Uuid => Self::Uuid,
            ColumnType::Date => Self::Date,
            ColumnType::Time => Self::Time,
            ColumnType::Timestamp => Self::Timestamp,
            ColumnType::TimestampTz => Self::TimestampTz,
            ColumnType::Json => Self::Json,
            ColumnType::Jsonb => Self::Jsonb,
            ColumnType::Interval => Self::Interval,
            ColumnType::Inet => Self::Inet,
            ColumnType::Bit { .. } => Self::Bit,
            ColumnType::Enum(ty) => Self::Enum(ty),
            ColumnType::Array(_) => Self::Array(Some(match ty.scalar() {
                ColumnType::Char { .. } | ColumnType::Varchar { .. } => ColumnType::Text.array(),
                ColumnType::Unsigned => ColumnType::BigInt.array(),
                _ => ty.with_bits_as_varbit(),
            })),
        }
    }
}

impl fmt::Display for ResultType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultColumn {
    pub name: String,
    pub ty: ResultType,
}

impl ResultColumn {
    /// For the values of a table's column as they are stored.
    pub fn stored(name: String, column: &Column) -> Self {
        let ty = ResultType::from(column.ty);
        Self { name, ty: if column.spelling == Some(TypeSpelling::Numeric) { ty } else { ty.without_padding() } }
    }
}

/// The columns of a result. Clones share them, so a cached plan gives them to each of its results without a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultColumns(Arc<SharedColumns>);

#[derive(Debug)]
struct SharedColumns {
    columns: Vec<ResultColumn>,
    /// Encoded in advance, so that a cached plan does not encode its columns again for each reply.
    metadata: Vec<u8>,
    fields: OnceLock<Arc<[Field]>>,
}

impl PartialEq for SharedColumns {
    fn eq(&self, other: &Self) -> bool {
        self.columns == other.columns
    }
}

impl Eq for SharedColumns {}

impl ResultColumns {
    /// The result columns for values of these names and declared types.
    pub fn of_declared(columns: &[(String, ColumnType)]) -> Self {
        columns.iter().map(|(name, ty)| ResultColumn { name: name.clone(), ty: (*ty).into() }).collect()
    }

    /// MessagePack of `[{name=, type=}, ...]`.
    pub fn metadata(&self) -> &[u8] {
        &self.0.metadata
    }

    /// The columns for a PostgreSQL client. A statement's description has more exact types.
    pub fn fields(&self) -> &Arc<[Field]> {
        self.0.fields.get_or_init(|| self.iter().map(|it| Field::new(&it.name, it.ty.postgres_type())).collect())
    }
}

impl FromIterator<ResultColumn> for ResultColumns {
    fn from_iter<I: IntoIterator<Item = ResultColumn>>(columns: I) -> Self {
        let columns = Vec::from_iter(columns);
        let metadata = encode::metadata(&columns);
        Self(Arc::new(SharedColumns { columns, metadata, fields: OnceLock::new() }))
    }
}

impl Default for ResultColumns {
    fn default() -> Self {
        Self::of_declared(&[])
    }
}

impl Deref for ResultColumns {
    type Target = [ResultColumn];

    fn deref(&self) -> &[ResultColumn] {
        &self.0.columns
    }
}
