//! Point statements: those on one or a few primary keys, compiled once and executed on the tx thread without the
//! engine.
//!
//! `recognise` compiles a parsed statement to a `PointPlan`, which is cached by SQL text and catalog version. For each
//! execution, `bind` turns raw MessagePack parameters into `crud::wire` operations, each with the bucket that the
//! router sends it to. A plan must give the same result as the engine, so `bind` hands the statement to the engine
//! whenever the parameters leave that in doubt.

mod bind;
mod exact;
mod recognise;
#[cfg(test)]
mod tests;

pub use bind::{BindOutcome, BoundPlan};
pub use exact::{ExactMatch, encode_if_lossless};
pub use recognise::recognise;

use crud::request::Projection;
use crud::wire::OpKind;
use crud::{Layout, selection::Operator};
use model::ColumnType;
use sql_cluster::result::ResultColumns;
use std::sync::Arc;

/// The maximum number of keys in an `IN` list. The engine reads longer lists more efficiently.
pub const KEYS_MAX: usize = 64;
/// The maximum number of rows in a point INSERT.
pub const ROWS_MAX: usize = 1000;

/// A compiled statement. Valid for the catalog version that its `layout` was read at.
#[derive(Debug)]
pub struct PointPlan {
    pub layout: Arc<Layout>,
    pub params_count: usize,
    pub action: PointAction,
}

#[derive(Debug)]
pub enum PointAction {
    Select(Select),
    /// `OpKind::Insert`, `InsertOrSkip` or `Replace` of whole rows.
    Insert {
        verb: OpKind,
        rows: Vec<Vec<ValueSource>>,
    },
    Update {
        key: Vec<ValueSource>,
        assignments: Vec<Assignment>,
    },
    Delete {
        keys: Vec<Vec<ValueSource>>,
    },
}

#[derive(Debug)]
pub struct Select {
    /// The keys, each a whole primary key.
    pub keys: Vec<Vec<ValueSource>>,
    pub filters: Vec<Filter>,
    /// The stored columns that the result has; None for all in their order.
    pub projection: Option<Projection>,
    /// The columns of the result, as the engine would return them.
    pub columns: ResultColumns,
}

/// The source of a value: a parameter or a constant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueSource {
    /// The parameter at this index, from 0.
    Param(usize),
    /// MessagePack: in a key or a filter as the column stores it, elsewhere as users write it.
    Constant(Vec<u8>),
}

/// A further condition on the row, checked where the response arrives.
#[derive(Debug)]
pub struct Filter {
    pub column: usize,
    pub ty: ColumnType,
    pub operator: Operator,
    pub value: ValueSource,
}

/// `column = value`, or `column = column + value` (`-`).
#[derive(Debug)]
pub struct Assignment {
    pub column: usize,
    /// `=`, `+` or `-`, as in Tarantool's update operations.
    pub operator: &'static str,
    pub value: ValueSource,
}

impl PointPlan {
    pub fn is_write(&self) -> bool {
        !matches!(self.action, PointAction::Select(_))
    }

    /// Whether a session in this time zone may use the plan, which reads all times in UTC.
    pub fn is_valid_in_zone(&self, zone: zones::TimeZone) -> bool {
        zone.is_utc() || self.layout.table.columns.iter().all(|column| column.ty.scalar() != ColumnType::TimestampTz)
    }

    /// The columns of the result; None for a statement that returns a count.
    pub fn columns(&self) -> Option<&ResultColumns> {
        match &self.action {
            PointAction::Select(select) => Some(&select.columns),
            _ => None,
        }
    }
}
