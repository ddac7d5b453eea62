//! The names and types of a result's columns.

use super::encode;
use model::ColumnType;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// The type of a result column. Unlike `ColumnType` it has no lengths or precisions, which the engine does not keep: a
/// statement's result must not depend on its execution path. It also has the types that only expressions can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultType {
    Boolean,
    SmallInt,
    Integer,
    BigInt,
    Unsigned,
    Real,
    Double,
    Decimal,
    Text,
    Varbinary,
    Uuid,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Interval,
    Json,
    Array,
}

impl ResultType {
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
            Self::Decimal => "decimal",
            Self::Text => "text",
            Self::Varbinary => "varbinary",
            Self::Uuid => "uuid",
            Self::Date => "date",
            Self::Time => "time",
            Self::Timestamp => "timestamp",
            Self::TimestampTz => "timestamptz",
            Self::Interval => "interval",
            Self::Json => "json",
            Self::Array => "array",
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
            ColumnType::Decimal { .. } => Self::Decimal,
            ColumnType::Char { .. } | ColumnType::Varchar { .. } | ColumnType::Text => Self::Text,
            ColumnType::Varbinary => Self::Varbinary,
            ColumnType::Uuid => Self::Uuid,
            ColumnType::Date => Self::Date,
            ColumnType::Time => Self::Time,
            ColumnType::Timestamp => Self::Timestamp,
            ColumnType::TimestampTz => Self::TimestampTz,
            ColumnType::Json => Self::Json,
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

/// The columns of a result. Clones share them, so a cached plan gives them to each of its results without a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultColumns(Arc<SharedColumns>);

#[derive(Debug, PartialEq, Eq)]
struct SharedColumns {
    columns: Vec<ResultColumn>,
    /// Encoded in advance, so that a cached plan does not encode its columns again for each reply.
    metadata: Vec<u8>,
}

impl ResultColumns {
    /// The result columns for values of these names and declared types.
    pub fn of_declared(columns: &[(String, ColumnType)]) -> Self {
        columns.iter().map(|(name, ty)| ResultColumn { name: name.clone(), ty: (*ty).into() }).collect()
    }

    /// MessagePack of `[{name=, type=}, ...]`.
    pub fn metadata(&self) -> &[u8] {
        &self.0.metadata
    }
}

impl FromIterator<ResultColumn> for ResultColumns {
    fn from_iter<I: IntoIterator<Item = ResultColumn>>(columns: I) -> Self {
        let columns = Vec::from_iter(columns);
        let metadata = encode::metadata(&columns);
        Self(Arc::new(SharedColumns { columns, metadata }))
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
