//! Tracks sharding keys up a plan: the output columns of a subplan that determine which storage a row is on.

use crate::distribution::RowDistribution;
use crate::run::scan::ScanExec;
use datafusion::arrow::datatypes::DataType;
use datafusion::physical_expr::expressions::{CastExpr, Column};
use datafusion::physical_expr::{PhysicalExpr, PhysicalExprRef};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::ProjectionExec;
use model::ColumnType;
use std::sync::Arc;

/// A sharding key: the output positions and declared types of its columns, in key order.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ShardingKeyColumns {
    pub columns: Vec<usize>,
    pub types: Vec<ColumnType>,
}

impl ShardingKeyColumns {
    /// Returns the sharding key of a scan, if the scan reads all its columns.
    pub fn of_scan(scan: &ScanExec, key: &[usize]) -> Option<Self> {
        let columns = key.iter().map(|at| scan.projection.iter().position(|p| p == at)).collect::<Option<_>>()?;
        Some(Self { columns, types: key.iter().map(|at| scan.table.columns[*at].ty).collect() })
    }

    /// Maps the key's columns to new positions; None if one is dropped.
    pub fn remap(&self, to: impl Fn(usize) -> Option<usize>) -> Option<Self> {
        let columns = self.columns.iter().map(|at| to(*at)).collect::<Option<_>>()?;
        Some(Self { columns, types: self.types.clone() })
    }

    fn hashes_like(&self, other: &Self) -> bool {
        self.types.len() == other.types.len()
            && self.types.iter().zip(&other.types).all(|(a, b)| a.is_hash_compatible(*b))
    }
}

/// Returns the positions of the sharding keys in the output of a node that keeps only the input columns in
/// `projection`.
pub(super) fn keys_after_column_selection(
    keys: &[ShardingKeyColumns],
    projection: Option<&[usize]>,
) -> Vec<ShardingKeyColumns> {
    match projection {
        None => keys.to_vec(),
        Some(kept) => keys.iter().filter_map(|key| key.remap(|at| kept.iter().position(|k| *k == at))).collect(),
    }
}

/// Returns the keys above a projection. A column may be output several times, also through value-preserving casts; each
/// combination is a key.
pub(super) fn keys_after_projection(
    keys: &[ShardingKeyColumns],
    projection: &ProjectionExec,
) -> Vec<ShardingKeyColumns> {
    const COMBINATIONS_MAX: usize = 8;
    let input = &**projection.input();
    let sources: Vec<Option<usize>> = projection.expr().iter().map(|e| exact_column_of(&e.expr, input)).collect();
    let mut out = Vec::new();
    for key in keys {
        let mut combinations: Vec<Vec<usize>> = vec![Vec::new()];
        for column in &key.columns {
            let places = || sources.iter().enumerate().filter(|(_, from)| **from == Some(*column)).map(|(to, _)| to);
            combinations = combinations
                .iter()
                .flat_map(|prefix| places().map(|to| [prefix.as_slice(), &[to]].concat()))
                .take(COMBINATIONS_MAX)
                .collect();
        }
        out.extend(combinations.into_iter().map(|columns| ShardingKeyColumns { columns, types: key.types.clone() }));
    }
    out
}

/// Whether the expressions include all columns of a key, so that rows with equal values are on one storage.
pub(super) fn covers_key(keys: &[ShardingKeyColumns], exprs: &[Arc<dyn PhysicalExpr>]) -> bool {
    let has = |at: &usize| exprs.iter().any(|expr| column_of(expr) == Some(*at));
    keys.iter().any(|key| key.columns.iter().all(has))
}

/// Returns the distribution of the union of two inputs.
pub(super) fn union_distribution(a: RowDistribution, b: RowDistribution) -> RowDistribution {
    let same_tier = a.is_tiered_like(&b);
    let has =
        |key: &ShardingKeyColumns| b.keys.iter().any(|other| other.columns == key.columns && other.hashes_like(key));
    let keys = if same_tier { a.keys.iter().filter(|key| has(key)).cloned().collect() } else { Vec::new() };
    RowDistribution {
        tiered_like: a.tiered_like.filter(|_| same_tier),
        keys,
        limit: None,
        broadcasts: [a.broadcasts, b.broadcasts].concat(),
    }
}

/// Whether a join on these column pairs finds all matches of a row on the row's own storage.
pub(super) fn are_colocated(
    left: &RowDistribution,
    right: &RowDistribution,
    on: &[(PhysicalExprRef, PhysicalExprRef)],
    inputs: [&dyn ExecutionPlan; 2],
) -> bool {
    if !left.is_tiered_like(right) {
        return false;
    }
    let pairs: Vec<(usize, usize)> =
        on.iter().filter_map(|(l, r)| Some((exact_column_of(l, inputs[0])?, exact_column_of(r, inputs[1])?))).collect();
    let joined = |l: &ShardingKeyColumns, r: &ShardingKeyColumns| {
        l.hashes_like(r) && l.columns.iter().zip(&r.columns).all(|(l, r)| pairs.contains(&(*l, *r)))
    };
    left.keys.iter().any(|l| right.keys.iter().any(|r| joined(l, r)))
}

fn column_of(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    expr.downcast_ref::<Column>().map(Column::index)
}

/// Returns the column that an expression refers to, looking through value-preserving casts.
pub(super) fn exact_column_of(expr: &Arc<dyn PhysicalExpr>, input: &dyn ExecutionPlan) -> Option<usize> {
    let Some(cast) = expr.downcast_ref::<CastExpr>() else { return column_of(expr) };
    let at = exact_column_of(cast.expr(), input)?;
    keeps_values(&cast.expr().data_type(&input.schema()).ok()?, cast.cast_type()).then_some(at)
}

/// Whether a cast preserves every number. Whether the two types hash alike is checked separately, on the key types.
fn keeps_values(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        // Narrowing fails on overflow, so any value that passes is unchanged.
        (DataType::Int16 | DataType::Int32 | DataType::Int64, DataType::Int16 | DataType::Int32 | DataType::Int64) => {
            true
        }
        (DataType::Int16 | DataType::Int32 | DataType::Int64, DataType::Decimal128(..)) => true,
        (DataType::Decimal128(_, from), DataType::Decimal128(_, to)) => to >= from,
        (DataType::Float32, DataType::Float64) => true,
        (from, to) => from == to,
    }
}
