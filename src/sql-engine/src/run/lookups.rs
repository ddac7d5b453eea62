//! Index lookup joins. The keys of a hash join's build side become index ranges of its probe side, which then need not
//! be scanned in full.
//!
//! The choice is made at run time, where the join runs, because only then is the number of keys known:
//!
//! 1. A `CollectKeysExec` above the build side records its keys.
//! 2. The join then polls the scan of the probe side.
//! 3. The scan looks the keys up if they are few compared with a full scan, and if a sample shows few rows per key.
//!
//! The join itself is unchanged, so extra rows from the scan do no harm.

use crate::plan::physical::inputs::with_children;
use crate::plan::workarounds::hide_properties::HidePropertiesExec;
use crate::run::gather::GatherExec;
use crate::run::ranges::{self, AccessPath, bucket_of_range, index_columns};
use crate::run::scan::ScanExec;
use crate::run::site::ExecutionSite;
use datafusion::arrow::array::{Array, ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{JoinType, NullEquality, ScalarValue};
use datafusion::error::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::EmitTo;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::aggregates::group_values::{GroupValues, new_group_values};
use datafusion::physical_plan::aggregates::order::GroupOrdering;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::StreamExt;
use generics::Tree;
use model::{ColumnType, Distribution, Table, Value};
use sql_cluster::{Bound, KeyRange};
use sql_functions::types::{arrow_type, value_of};
use std::cmp::Ordering;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The maximum number of keys to look up.
const KEYS_MAX: usize = 1 << 16;
/// The cost of looking up one row, in scanned rows.
pub const LOOKUP_COST_IN_ROWS: u64 = 16;
/// The cost of looking up one row, in rows scanned from a columnar copy.
pub const LOOKUP_COST_IN_COLUMNAR_ROWS: u64 = 128;

/// The keys of a join's build side, shared with the scan of its probe side.
#[derive(Debug)]
pub struct LookupKeys {
    /// Positions of the key columns in the build side, in index order.
    columns: Vec<usize>,
    pub index: u32,
    /// Whether there is at most one row per key.
    pub is_unique: bool,
    table: Arc<Table>,
    bucket_count: u32,
    /// The estimated number of rows that a full scan would read on this instance.
    pub rows: u64,
    found: Mutex<CollectedKeys>,
}

enum CollectedKeys {
    /// The distinct keys so far: the build side is still being read.
    Partial(Box<dyn GroupValues>),
    /// The columns of all distinct keys.
    Complete(Vec<ArrayRef>),
    TooMany,
}

impl fmt::Debug for CollectedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CollectedKeys")
    }
}

impl LookupKeys {
    fn max(&self) -> usize {
        usize::try_from(self.rows / LOOKUP_COST_IN_ROWS).map_or(KEYS_MAX, |max| max.min(KEYS_MAX))
    }

    fn lock(&self) -> MutexGuard<'_, CollectedKeys> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keys stay in Arrow's form until lookups are chosen: most large joins never need them as values.
    fn record(&self, batch: &RecordBatch) -> DfResult<()> {
        let mut found = self.lock();
        let CollectedKeys::Partial(keys) = &mut *found else { return Ok(()) };
        let columns: Vec<ArrayRef> = self.columns.iter().map(|at| batch.column(*at).clone()).collect();
        keys.intern(&columns, &mut Vec::with_capacity(batch.num_rows()))?;
        if keys.len() > self.max() {
            *found = CollectedKeys::TooMany;
        }
        Ok(())
    }

    fn complete(&self) -> DfResult<()> {
        let mut found = self.lock();
        if let CollectedKeys::Partial(keys) = &mut *found {
            *found = CollectedKeys::Complete(if keys.is_empty() { Vec::new() } else { keys.emit(EmitTo::All)? });
        }
        Ok(())
    }

    /// Returns the number of keys; None if they are too many, or not all known yet.
    pub fn count(&self) -> Option<usize> {
        let CollectedKeys::Complete(columns) = &*self.lock() else { return None };
        Some(columns.first().map_or(0, |column| column.len()))
    }

    /// Returns an index range for each key, or for a sample of `count_max` keys. Returns None like `count`, and if the
    /// index cannot be searched for one of them.
    pub fn ranges(&self, count_max: usize) -> Option<Vec<KeyRange>> {
        let count = self.count()?;
        let CollectedKeys::Complete(columns) = &*self.lock() else { return None };
        let key = |row: usize| -> Option<Vec<Value>> {
            let types = index_columns(&self.table, self.index).iter().map(|at| self.table.columns[*at].ty);
            let value = |(column, ty)| value_of(&ScalarValue::try_from_array(column, row).ok()?, ty);
            columns.iter().map(|column| &**column).zip(types).map(value).collect()
        };
        // Skip keys with a NULL, which match no row.
        let is_null = |row: usize| columns.iter().any(|column| column.is_null(row));
        let rows = (0..count).step_by(count.div_ceil(count_max).max(1)).filter(|row| !is_null(*row));
        let mut keys: Vec<Vec<Value>> = rows.map(key).collect::<Option<_>>()?;
        keys.sort_by(|a, b| compare(a, b));
        keys.dedup_by(|a, b| compare(a, b).is_eq());
        keys.into_iter().map(|key| self.range(key)).collect()
    }

    fn range(&self, values: Vec<Value>) -> Option<KeyRange> {
        let bound = Some(Bound { values, inclusive: true });
        let mut range = KeyRange { lower: bound.clone(), upper: bound, bucket: None };
        if let (Distribution::Sharded { key, .. }, 0) = (&self.table.distribution, self.index) {
            range.bucket = Some(bucket_of_range(&self.table, self.index, key, &range, self.bucket_count)?);
        }
        Some(range)
    }
}

/// Compares keys in index order.
pub fn compare(a: &[Value], b: &[Value]) -> Ordering {
    a.iter().zip(b).map(|(a, b)| ranges::compare(a, b)).find(|order| order.is_ne()).unwrap_or(a.len().cmp(&b.len()))
}

/// Enables index lookups in those joins of a plan that can use them on this instance.
pub fn enable_lookups(plan: Arc<dyn ExecutionPlan>, site: &ExecutionSite) -> DfResult<Arc<dyn ExecutionPlan>> {
    let prepared = plan.transform_up(&mut |node| match join_with_lookup(&node, site)? {
        Some(join) => Ok(Transformed::yes(join)),
        None => Ok(Transformed::no(node)),
    })?;
    Ok(prepared.data)
}

/// Enables index lookups in the fragments of a router's plan, so that EXPLAIN shows them.
pub fn enable_lookups_for_explain(
    plan: Arc<dyn ExecutionPlan>,
    site: &ExecutionSite,
) -> DfResult<Arc<dyn ExecutionPlan>> {
    let shown = plan.transform_up(&mut |node| {
        if !node.is::<GatherExec>() {
            return Ok(Transformed::no(node));
        }
        let mut children: Vec<_> = node.children().into_iter().cloned().collect();
        if let Some(fragment) = children.first_mut() {
            *fragment = enable_lookups(fragment.clone(), site)?;
        }
        with_children(&node, children).map(Transformed::yes)
    })?;
    Ok(shown.data)
}

fn join_with_lookup(node: &Arc<dyn ExecutionPlan>, site: &ExecutionSite) -> DfResult<Option<Arc<dyn ExecutionPlan>>> {
    let Some(join) = node.downcast_ref::<HashJoinExec>() else { return Ok(None) };
    // The join must drop right rows that match no left row. NOT IN depends on them: on whether there are any, and
    // whether one is NULL.
    let drops = matches!(
        join.join_type(),
        JoinType::Inner
            | JoinType::Left
            | JoinType::LeftSemi
            | JoinType::LeftAnti
            | JoinType::LeftMark
            | JoinType::RightSemi
    );
    if !drops || join.null_aware || join.null_equality() != NullEquality::NullEqualsNothing {
        return Ok(None);
    }
    let pairs = join.on().iter().filter_map(|(left, right)| {
        let (left, right) = (column_of(left)?, column_of(right)?);
        let [l, r] = [join.left().schema(), join.right().schema()];
        (l.field(left).data_type() == r.field(right).data_type()).then_some((left, right))
    });
    let Some((right, keys)) = with_lookup_scan(join.right(), pairs.collect(), site)? else { return Ok(None) };
    let left = Arc::new(CollectKeysExec { input: join.left().clone(), keys });
    with_children(node, vec![left, right]).map(Some)
}

fn column_of(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    expr.downcast_ref::<Column>().map(Column::index)
}

type LookupScan = Option<(Arc<dyn ExecutionPlan>, Arc<LookupKeys>)>;

/// Makes the scan on a join's right side use lookups. `pairs` are the columns that must be equal, on the left and in
/// this plan.
fn with_lookup_scan(
    plan: &Arc<dyn ExecutionPlan>,
    pairs: Vec<(usize, usize)>,
    site: &ExecutionSite,
) -> DfResult<LookupScan> {
    if let Some(scan) = plan.downcast_ref::<ScanExec>() {
        return Ok(scan_by_keys(scan, &pairs, site));
    }
    let below: Vec<Option<usize>> = if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        projection.expr().iter().map(|expr| column_of(&expr.expr)).collect()
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        match filter.projection() {
            Some(kept) => kept.iter().map(|at| Some(*at)).collect(),
            None => (0..plan.schema().fields().len()).map(Some).collect(),
        }
    } else if plan.is::<CooperativeExec>() || plan.is::<HidePropertiesExec>() {
        (0..plan.schema().fields().len()).map(Some).collect()
    } else {
        return Ok(None);
    };
    let pairs = pairs.into_iter().filter_map(|(left, right)| Some((left, (*below.get(right)?)?))).collect();
    let Some(input) = plan.children().first().copied().cloned() else { return Ok(None) };
    match with_lookup_scan(&input, pairs, site)? {
        Some((input, keys)) => Ok(Some((with_children(plan, vec![input])?, keys))),
        None => Ok(None),
    }
}

/// An index in which a scan can look up the keys of a join.
struct LookupIndex {
    id: u32,
    /// The columns of the build side that give its first columns.
    columns: Vec<usize>,
    is_unique: bool,
}

/// Chooses the index for a join. `key_of` gives the column of the build side that a column of the table must equal.
fn lookup_index(scan: &ScanExec, key_of: &dyn Fn(usize) -> Option<usize>) -> Option<LookupIndex> {
    if scan.access.ranges != AccessPath::full().ranges || scan.fetch.is_some() {
        return None;
    }
    let table = &scan.table;
    let known = |column: &usize| {
        key_of(*column).filter(|_| !matches!(table.columns[*column].ty, ColumnType::Double | ColumnType::Real))
    };
    let primary = (0, &table.primary_key, true);
    let secondary = table.built_indexes().map(|index| (index.id, &index.columns, index.unique));
    let usable = std::iter::once(primary).chain(secondary).filter_map(|(id, columns, unique)| {
        let prefix: Vec<usize> = columns.iter().map_while(known).collect();
        let has_bucket = match &table.distribution {
            Distribution::Sharded { key, .. } if id == 0 => {
                key.iter().all(|column| columns[..prefix.len()].contains(column))
            }
            _ => true,
        };
        let is_unique = unique && prefix.len() == columns.len();
        (has_bucket && !prefix.is_empty()).then_some(LookupIndex { id, columns: prefix, is_unique })
    });
    // Among equally good indexes take the first: the primary index needs no second lookup.
    usable.reduce(|a, b| if (b.is_unique, b.columns.len()) > (a.is_unique, a.columns.len()) { b } else { a })
}

/// Whether a join on this column of the table could replace the scan with lookups.
pub fn can_look_up(scan: &ScanExec, column: usize) -> bool {
    lookup_index(scan, &|own| (own == column).then_some(0)).is_some()
}

fn scan_by_keys(scan: &ScanExec, pairs: &[(usize, usize)], site: &ExecutionSite) -> LookupScan {
    let key_of = |column| Some(pairs.iter().find(|(_, right)| scan.projection.get(*right) == Some(&column))?.0);
    let LookupIndex { id: index, columns, is_unique } = lookup_index(scan, &key_of)?;
    let (table, (rows, bucket_count)) = (&scan.table, rows_here(scan, site)?);
    // Both sides of the join have the same types, but only the build side's keys may be NULL.
    let field = |at: &usize| Field::new("", arrow_type(table.columns[*at].ty), true);
    let fields: Vec<Field> = index_columns(table, index)[..columns.len()].iter().map(field).collect();
    let distinct = new_group_values(Arc::new(Schema::new(fields)), &GroupOrdering::None).ok()?;
    let found = Mutex::new(CollectedKeys::Partial(distinct));
    let keys = Arc::new(LookupKeys { columns, index, is_unique, table: table.clone(), bucket_count, rows, found });
    Some((Arc::new(scan.clone().with_lookup_keys(keys.clone())), keys))
}

/// Returns the estimated number of rows that a scan reads on this instance, and the tier's bucket count.
fn rows_here(scan: &ScanExec, site: &ExecutionSite) -> Option<(u64, u32)> {
    let rows = scan.table_rows?;
    let Distribution::Sharded { tier, .. } = &scan.table.distribution else { return Some((rows, 1)) };
    let count = site.schema.bucket_count(tier)?;
    // A plan that is only explained has no buckets assigned.
    let Some(buckets) = site.buckets.get(&scan.id) else { return Some((rows, count)) };
    let here: u64 = buckets.iter().map(|range| u64::from(range.count())).sum();
    Some((rows.saturating_mul(here) / u64::from(count.max(1)), count))
}

/// Passes rows through, and records their join keys.
#[derive(Debug)]
pub struct CollectKeysExec {
    input: Arc<dyn ExecutionPlan>,
    keys: Arc<LookupKeys>,
}

impl CollectKeysExec {
    pub const NAME: &str = "KeysOfJoin";
}

impl DisplayAs for CollectKeysExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAME)
    }
}

impl ExecutionPlan for CollectKeysExec {
    fn name(&self) -> &str {
        "TapExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let input = children.pop().unwrap_or_else(|| self.input.clone());
        Ok(Arc::new(Self { input, keys: self.keys.clone() }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let (input, keys) = (self.input.execute(partition, context)?, self.keys.clone());
        let noted = input.map(Some).chain(futures::stream::iter([None])).filter_map(move |batch| {
            let passed = match batch {
                Some(Ok(batch)) => Some(keys.record(&batch).map(|()| batch)),
                Some(Err(error)) => Some(Err(error)),
                None => keys.complete().err().map(Err),
            };
            std::future::ready(passed)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), noted)))
    }
}
