//! The typed tree of a write. It is the last step of a query whose outputs are those of RETURNING.
//!
//! `UPDATE t SET b = b + 1 WHERE a = 5 RETURNING b` becomes:
//!
//! ```text
//! Output b: #3
//!   Write t old [#0, #1] returned [#2, #3]: update b = +(#1, 1:int4)
//!     Filter =(#0, 5:int4)
//!       Scan t #0 #1
//! ```

use crate::TableDescription;
use crate::relation::Computed;
use scalar::{ColumnId, Expr};
use std::sync::Arc;

/// Changes a table for each row of its input.
#[derive(Debug)]
pub struct Write {
    pub table: Arc<TableDescription>,
    /// The stored row: the columns of its scan in the input, or the row that ON CONFLICT DO UPDATE has found. Empty for
    /// other INSERTs. An assignment to a subscript reads its column even if that is not marked as used.
    pub old_row: Vec<ColumnId>,
    /// The row as it has been written or deleted. Empty without RETURNING.
    pub returned_row: Vec<ColumnId>,
    /// The `xmax` that the RETURNING of an INSERT reads: a `bigint` that is 0 unless the row has had a conflict.
    pub xmax: Option<ColumnId>,
    pub action: Action,
}

#[derive(Debug)]
pub enum Action {
    Insert(NewRows, Option<Box<OnConflict>>),
    Update(Assignments),
    Delete,
    /// The first clause that applies to a row decides. `is_matched` is NULL for a row of the source without a partner.
    Merge {
        is_matched: ColumnId,
        clauses: Vec<MergeClause>,
    },
}

/// A value of the column's type, or None for its default. That of a generated column is its expression.
/// A value has the constraints of the column's domain written out, and the executor applies them to a default.
pub type NewValue = Option<Expr>;

/// The rows to insert for each row of the input. The other columns get their defaults.
#[derive(Debug)]
pub struct NewRows {
    /// In the table, for each value of a row.
    pub positions: Vec<usize>,
    pub rows: Vec<Vec<NewValue>>,
}

#[derive(Debug, Default)]
pub struct Assignments {
    /// The records that `SET (a, b) = (SELECT ...)` computes, once for each changed row. `values` read their fields.
    pub records: Vec<Computed>,
    /// Each with its position in the table. No position is repeated.
    pub values: Vec<(usize, NewValue)>,
}

#[derive(Debug)]
pub struct OnConflict {
    /// The names of the unique keys whose violation is a conflict.
    pub arbiters: Vec<String>,
    pub action: ConflictAction,
}

#[derive(Debug)]
pub enum ConflictAction {
    Nothing,
    /// picodata's DO REPLACE: the new row, with its defaults, takes the place of the one with its primary key.
    Replace,
    Update(ConflictUpdate),
}

#[derive(Debug)]
pub struct ConflictUpdate {
    /// The row that was to be inserted.
    pub excluded: Vec<ColumnId>,
    pub assignments: Assignments,
    pub condition: Option<Expr>,
}

#[derive(Debug)]
pub struct MergeClause {
    pub is_matched: bool,
    pub condition: Option<Expr>,
    /// None for DO NOTHING. It is never a MERGE, and has no ON CONFLICT.
    pub action: Option<Action>,
}
