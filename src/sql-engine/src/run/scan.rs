//! The table scan: reads the stored tuples of one table in this process and decodes the projected columns.
//!
//! For a sharded table it reads the buckets that its site lists; for a global table it reads all rows. The next slice
//! of tuples is requested while the current one is decoded and processed.

use crate::run::decode::Decoder;
use crate::run::lookups::{self, LOOKUP_COST_IN_COLUMNAR_ROWS, LOOKUP_COST_IN_ROWS, LookupKeys};
use crate::run::ranges::{AccessPath, index_columns, merge_buckets};
use crate::run::site::ExecutionSite;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr, PhysicalExprRef};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::metrics::{BaselineMetrics, Count, ExecutionPlanMetricsSet, MetricBuilder, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use futures::future::BoxFuture;
use futures::{FutureExt, Stream};
use light::statistics::TableStatistics;
use model::{Error, Result, Table, Value};
use sql_cluster::{Bound, BucketRange, ColumnarCopyState, KeyRange, ReadView, Scan, ScanRequest, TupleBatch};
use sql_functions::errors::to_datafusion_error;
use sql_functions::types::table_schema;
use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

/// The estimated rows per key of a non-unique index.
const ROWS_PER_KEY: u64 = 100;
/// The number of keys sampled to estimate rows per key, and the row count at which sampling gives up.
const SAMPLE_KEYS: usize = 16;
const SAMPLE_ROWS_MAX: usize = 2048;
/// The metric that counts keys that were looked up.
const LOOKUPS: &str = "lookups";
/// The metric that counts rows served from the storage's column cache.
const COLUMNAR_ROWS: &str = "columnar_rows";
/// The maximum number of rows in a batch without columns.
const COUNTED_ROWS_MAX: usize = 8192;

/// Reads one table.
#[derive(Clone, Debug)]
pub struct ScanExec {
    pub table: Arc<Table>,
    /// The number of this scan in its statement.
    pub id: u32,
    /// Positions of the table's columns that are read.
    pub projection: Vec<usize>,
    pub access: AccessPath,
    pub fetch: Option<usize>,
    /// The estimated number of rows in the whole table.
    pub table_rows: Option<u64>,
    /// Only the router has them, and EXPLAIN does not show them.
    pub statistics: Option<Arc<ScanStatistics>>,
    /// The keys to look up, if this scan is the probe side of a join.
    keys: Option<Arc<LookupKeys>>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

/// The statistics of a scan's table, for the estimates of the planner.
pub struct ScanStatistics {
    pub table: Arc<TableStatistics>,
    /// The share of the rows that are in the scan's ranges.
    pub range_share: f64,
    /// The selectivities of the conditions that were tried on the sample so far. Planning asks for each many times.
    pub shares: Mutex<Vec<(PhysicalExprRef, Option<f64>)>>,
}

/// Leaves out the values, which not every user may see.
impl fmt::Debug for ScanStatistics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ScanStatistics")
    }
}

impl ScanExec {
    pub fn try_new(
        table: Arc<Table>,
        id: u32,
        projection: Vec<usize>,
        access: AccessPath,
        fetch: Option<usize>,
    ) -> DfResult<Self> {
        let schema: SchemaRef = Arc::new(table_schema(&table).project(&projection)?);
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Ok(Self {
            table,
            id,
            projection,
            access,
            fetch,
            table_rows: None,
            statistics: None,
            keys: None,
            properties: Arc::new(properties),
            metrics: ExecutionPlanMetricsSet::new(),
        })
    }

    /// Sets the estimated number of rows in the table.
    pub fn with_table_rows(self, table_rows: Option<u64>) -> Self {
        Self { table_rows, ..self }
    }

    /// Makes the scan the probe side of a lookup join, with new metrics.
    pub fn with_lookup_keys(self, keys: Arc<LookupKeys>) -> Self {
        Self { keys: Some(keys), metrics: ExecutionPlanMetricsSet::new(), ..self }
    }

    /// Estimates the number of rows that this scan reads in the whole cluster.
    pub fn estimated_rows(&self) -> Option<u64> {
        let table_rows = self.table_rows?;
        let by_key = match self.access.rows_max {
            Some(rows) => Some(rows as u64),
            None if self.access.ranges.iter().all(is_key) => Some(self.access.ranges.len() as u64 * ROWS_PER_KEY),
            None => None,
        };
        let fetch = self.fetch.map_or(u64::MAX, |fetch| fetch as u64);
        Some(table_rows.min(by_key.unwrap_or(u64::MAX)).min(fetch))
    }

    /// Builds the storage requests for these ranges and buckets. There is one request, unless several ranges of the
    /// primary index could be in any bucket: that index begins with the bucket, so each range needs its own request.
    fn requests(&self, index: u32, ranges: &[KeyRange], buckets: &[BucketRange]) -> VecDeque<ScanRequest> {
        let is_global = self.table.is_global();
        let is_here = |range: &&KeyRange| match range.bucket {
            _ if is_global => true,
            Some(bucket) => buckets.iter().any(|b| b.contains(bucket)),
            None => !buckets.is_empty(),
        };
        let mut ranges: Vec<KeyRange> = ranges.iter().filter(is_here).cloned().collect();
        let by_bucket = index == 0 && !is_global;
        let request = |ranges: Vec<KeyRange>| ScanRequest {
            table: self.table.clone(),
            index,
            buckets: if is_global { Vec::new() } else { buckets_of(&ranges).unwrap_or_else(|| buckets.to_vec()) },
            ranges,
            descending: false,
            rows_max: self.fetch,
            count_only: self.projection.is_empty(),
            columns: self.projection.clone(),
        };
        if self.is_split(index, &ranges) {
            return ranges.into_iter().map(|range| request(vec![range])).collect();
        }
        ranges.sort_by(|a, b| {
            let by_key = lookups::compare(first_key(a), first_key(b));
            if by_bucket { a.bucket.cmp(&b.bucket).then(by_key) } else { by_key }
        });
        if ranges.is_empty() { VecDeque::new() } else { VecDeque::from([request(ranges)]) }
    }
}

impl ScanExec {
    /// Whether each range needs its own request.
    fn is_split(&self, index: u32, ranges: &[KeyRange]) -> bool {
        let by_bucket = index == 0 && !self.table.is_global();
        by_bucket && ranges.len() > 1 && ranges.iter().any(|range| range.bucket.is_none())
    }

    /// Returns the number of storage scans, which must all use one read view.
    pub fn storage_scan_count(&self) -> usize {
        if self.is_split(self.access.index, &self.access.ranges) { self.access.ranges.len() } else { 1 }
    }

    /// Chooses the requests of a join's probe side: lookups of the keys, or a full scan if that is cheaper.
    fn choose_requests(
        &self,
        keys: Arc<LookupKeys>,
        buckets: Vec<BucketRange>,
        site: &Arc<ExecutionSite>,
        read_view: &Arc<ReadView>,
        partition: usize,
    ) -> BoxFuture<'static, Result<VecDeque<ScanRequest>>> {
        let (scan, site, read_view) = (self.clone(), site.clone(), read_view.clone());
        let lookups = MetricBuilder::new(&self.metrics).counter(LOOKUPS, partition);
        async move {
            if scan.is_lookup_cheaper(&keys, &buckets, &site, &read_view).await?
                && let Some(ranges) = keys.ranges(usize::MAX)
            {
                let requests = scan.requests(keys.index, &ranges, &buckets);
                lookups.add(requests.iter().map(|request| request.ranges.len()).sum());
                return Ok(requests);
            }
            Ok(scan.requests(scan.access.index, &scan.access.ranges, &buckets))
        }
        .boxed()
    }

    /// Whether looking up the keys is cheaper than the full scan.
    async fn is_lookup_cheaper(
        &self,
        keys: &LookupKeys,
        buckets: &[BucketRange],
        site: &ExecutionSite,
        read_view: &Arc<ReadView>,
    ) -> Result<bool> {
        let Some(looked_up) = self.rows_to_look_up(keys, buckets, site, read_view).await? else { return Ok(false) };
        let is_cheaper = |cost_in_rows: u64| looked_up.saturating_mul(cost_in_rows) <= keys.rows;
        if is_cheaper(LOOKUP_COST_IN_COLUMNAR_ROWS) || !is_cheaper(LOOKUP_COST_IN_ROWS) {
            return Ok(is_cheaper(LOOKUP_COST_IN_ROWS));
        }
        match self.requests(self.access.index, &self.access.ranges, buckets).pop_front() {
            Some(full_scan) => Ok(!site.cluster.is_columnar(full_scan).await?),
            None => Ok(false),
        }
    }

    /// Estimates the seeks and rows of the lookups, from a sample of the keys. Returns None if they are far too many.
    async fn rows_to_look_up(
        &self,
        keys: &LookupKeys,
        buckets: &[BucketRange],
        site: &ExecutionSite,
        read_view: &Arc<ReadView>,
    ) -> Result<Option<u64>> {
        let key_count = keys.count().map(|count| count as u64);
        if keys.is_unique {
            return Ok(key_count);
        }
        let Some((key_count, sample)) = key_count.zip(keys.ranges(SAMPLE_KEYS)) else { return Ok(None) };
        let (mut rows, count) = (0, sample.len().max(1) as u64);
        for request in self.requests(keys.index, &sample, buckets) {
            let request = ScanRequest { rows_max: Some(SAMPLE_ROWS_MAX), count_only: false, ..request };
            let mut scan = site.cluster.scan(request, read_view.clone()).await?;
            while let Some(slice) = scan.next().await? {
                rows += slice.rows() as u64;
            }
        }
        Ok((rows < SAMPLE_ROWS_MAX as u64).then(|| key_count * (1 + rows / count)))
    }
}

/// Whether a range is an equality on a key or a key prefix.
fn is_key(range: &KeyRange) -> bool {
    range.lower.is_some() && range.lower == range.upper
}

/// Returns the lower bound of a range.
fn first_key(range: &KeyRange) -> &[Value] {
    range.lower.as_ref().map_or(&[], |bound| &bound.values)
}

/// Returns the buckets of the ranges, sorted and merged; None unless each range has a bucket.
fn buckets_of(ranges: &[KeyRange]) -> Option<Vec<BucketRange>> {
    ranges.iter().map(|range| range.bucket).collect::<Option<_>>().map(merge_buckets)
}

impl DisplayAs for ScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.table.is_global() { "global" } else { "sharded" };
        write!(f, "Scan {} ({kind})", self.table.name)?;
        let names = self.projection.iter().map(|at| self.table.columns[*at].name.as_str()).collect::<Vec<_>>();
        write!(f, ": columns=[{}]", names.join(", "))?;
        if self.access != AccessPath::full() {
            write!(f, ", index={}", index_name(&self.table, self.access.index))?;
            write_ranges(f, &self.table, &self.access)?;
        }
        if let Some(buckets) = &self.access.buckets {
            let list = buckets.iter().map(show_buckets).collect::<Vec<_>>();
            write!(f, ", buckets=[{}]", shorten(&list))?;
        }
        if let Some(fetch) = self.fetch {
            write!(f, ", fetch={fetch}")?;
        }
        if let Some(keys) = &self.keys {
            let index = index_name(&self.table, keys.index);
            match self.metrics.clone_inner().sum_by_name(LOOKUPS) {
                Some(count) => write!(f, ", lookups={} by {index}", count.as_usize())?,
                None => write!(f, ", may look up by {index}")?,
            }
        }
        match self.estimated_rows() {
            Some(rows) => write!(f, ", rows~{rows}"),
            None => Ok(()),
        }
    }
}

fn show_buckets(range: &BucketRange) -> String {
    if range.first == range.last { range.first.to_string() } else { range.to_string() }
}

/// Formats a list for display: its first items and, if there are more, the total count.
fn shorten(list: &[String]) -> String {
    const SHOWN_MAX: usize = 8;
    let shown = list.iter().take(SHOWN_MAX).cloned().collect::<Vec<_>>().join(", ");
    if list.len() > SHOWN_MAX { format!("{shown}, ... {} in all", list.len()) } else { shown }
}

fn index_name(table: &Table, index: u32) -> &str {
    table.indexes.iter().find(|i| i.id == index).map_or("primary key", |i| i.name.as_str())
}

fn write_ranges(f: &mut fmt::Formatter<'_>, table: &Table, access: &AccessPath) -> fmt::Result {
    let columns: Vec<&str> = index_columns(table, access.index).iter().map(|at| table.columns[*at].label()).collect();
    let shown = access.ranges.iter().filter_map(|range| show_range(&columns, range)).collect::<Vec<_>>();
    if access.ranges.is_empty() {
        return f.write_str(", ranges=[none]");
    }
    if shown.is_empty() { Ok(()) } else { write!(f, ", ranges=[{}]", shorten(&shown)) }
}

fn show_range(columns: &[&str], range: &KeyRange) -> Option<String> {
    let show = |bound: &Bound| {
        let values: Vec<String> = bound.values.iter().map(ToString::to_string).collect();
        match values.as_slice() {
            [one] => (columns[0].to_owned(), one.clone()),
            many => (format!("({})", columns[..many.len()].join(", ")), format!("({})", many.join(", "))),
        }
    };
    let op = |bound: &Bound, sign: char| if bound.inclusive { format!("{sign}=") } else { sign.to_string() };
    match (&range.lower, &range.upper) {
        (Some(lower), Some(upper)) if lower == upper => {
            let (names, values) = show(lower);
            Some(format!("{names} = {values}"))
        }
        (None, None) => None,
        (lower, upper) => {
            let lower = lower.as_ref().map(|bound| (show(bound), op(bound, '>')));
            let upper = upper.as_ref().map(|bound| (show(bound), op(bound, '<')));
            let parts = lower.into_iter().chain(upper).map(|((names, values), op)| format!("{names} {op} {values}"));
            Some(parts.collect::<Vec<_>>().join(" and "))
        }
    }
}

impl ExecutionPlan for ScanExec {
    fn name(&self) -> &str {
        "ScanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Arc<dyn ExecutionPlan>>) -> DfResult<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn supports_limit_pushdown(&self) -> bool {
        false
    }

    fn with_fetch(&self, fetch: Option<usize>) -> Option<Arc<dyn ExecutionPlan>> {
        Some(Arc::new(Self { fetch, ..self.clone() }))
    }

    fn fetch(&self) -> Option<usize> {
        self.fetch
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        let site = ExecutionSite::of(&context)?;
        let buckets = site.buckets.get(&self.id).map_or(&[][..], Vec::as_slice);
        let read_view =
            site.read_view.clone().ok_or_else(|| to_datafusion_error(Error::internal("a scan has no read view")))?;
        let (requests, choice) = match &self.keys {
            Some(keys) => (
                VecDeque::new(),
                Some(self.choose_requests(keys.clone(), buckets.to_vec(), &site, &read_view, partition)),
            ),
            None => (self.requests(self.access.index, &self.access.ranges, buckets), None),
        };
        let stream = ScanStream {
            requests,
            choice,
            read_view,
            decoder: Decoder::new(&self.table, &self.projection, self.schema()),
            rows_left: self.fetch.unwrap_or(usize::MAX),
            counted: 0,
            metrics: BaselineMetrics::new(&self.metrics, partition),
            columnar_rows: MetricBuilder::new(&self.metrics).counter(COLUMNAR_ROWS, partition),
            pending: None,
            site,
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream)))
    }
}

/// The next slice with the scan that returned it; None at the end of the scan.
type Slice = Result<Option<(Box<dyn Scan>, TupleBatch)>>;

/// A stream that runs the storage requests of one scan in sequence.
struct ScanStream {
    requests: VecDeque<ScanRequest>,
    /// The pending choice of requests, made when the stream is first polled.
    choice: Option<BoxFuture<'static, Result<VecDeque<ScanRequest>>>>,
    site: Arc<ExecutionSite>,
    read_view: Arc<ReadView>,
    decoder: Decoder,
    rows_left: usize,
    /// Rows that the storage only counted, and that are yet to be returned.
    counted: usize,
    metrics: BaselineMetrics,
    columnar_rows: Count,
    pending: Option<BoxFuture<'static, Slice>>,
}

impl ScanStream {
    /// Requests the first slice of the next request; false if none is left.
    fn open_next(&mut self) -> bool {
        let Some(request) = self.requests.pop_front() else { return false };
        let (site, read_view) = (self.site.clone(), self.read_view.clone());
        self.pending = Some(
            async move {
                let scan = site.cluster.scan(request, read_view).await?;
                next_slice(scan).await
            }
            .boxed(),
        );
        true
    }

    /// Returns the next batch of counted rows, which has no columns.
    fn next_counted_batch(&mut self) -> DfResult<RecordBatch> {
        let rows = self.counted.min(COUNTED_ROWS_MAX).min(self.rows_left);
        self.counted -= rows;
        self.rows_left -= rows;
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(RecordBatch::try_new_with_options(self.decoder.schema(), Vec::new(), &options)?)
    }

    fn decode(&mut self, slice: &TupleBatch) -> DfResult<RecordBatch> {
        let timer = self.metrics.elapsed_compute().timer();
        if let Some(ColumnarCopyState::Complete(columns)) = &slice.columnar {
            self.columnar_rows.add(columns.rows());
        }
        let batch = self.decoder.decode(slice).map_err(to_datafusion_error)?;
        timer.done();
        let batch = if batch.num_rows() > self.rows_left { batch.slice(0, self.rows_left) } else { batch };
        self.rows_left -= batch.num_rows();
        Ok(batch)
    }
}

async fn next_slice(mut scan: Box<dyn Scan>) -> Slice {
    Ok(scan.next().await?.map(|slice| (scan, slice)))
}

impl Stream for ScanStream {
    type Item = Result<RecordBatch, DataFusionError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        loop {
            if this.rows_left == 0 {
                (this.pending, this.requests, this.counted) = (None, VecDeque::new(), 0);
            }
            if this.counted > 0 {
                let batch = this.next_counted_batch();
                return this.metrics.record_poll(Poll::Ready(Some(batch)));
            }
            if let Some(choice) = &mut this.choice {
                match choice.as_mut().poll(context) {
                    Poll::Pending => return Poll::Pending,
                    Poll::Ready(Ok(requests)) => (this.requests, this.choice) = (requests, None),
                    Poll::Ready(Err(error)) => {
                        this.choice = None;
                        return Poll::Ready(Some(Err(to_datafusion_error(error))));
                    }
                }
            }
            let Some(pending) = &mut this.pending else {
                if this.open_next() {
                    continue;
                }
                return this.metrics.record_poll(Poll::Ready(None));
            };
            match pending.as_mut().poll(context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Err(error)) => {
                    (this.pending, this.requests) = (None, VecDeque::new());
                    return Poll::Ready(Some(Err(to_datafusion_error(error))));
                }
                Poll::Ready(Ok(None)) => this.pending = None,
                Poll::Ready(Ok(Some((scan, slice)))) => {
                    this.counted = slice.counted;
                    this.site.rows_read.fetch_add((slice.rows() + slice.counted) as u64, Ordering::Relaxed);
                    if slice.rows() < this.rows_left {
                        let mut next = next_slice(scan).boxed();
                        // Polled once so that the storage works on it while this slice is decoded. A future that is
                        // done already must not be polled again, so its result is kept.
                        this.pending = Some(match next.as_mut().poll(context) {
                            Poll::Ready(result) => std::future::ready(result).boxed(),
                            Poll::Pending => next,
                        });
                    } else {
                        (this.pending, this.requests) = (None, VecDeque::new());
                    }
                    if slice.rows() == 0 {
                        continue;
                    }
                    let batch = this.decode(&slice);
                    return this.metrics.record_poll(Poll::Ready(Some(batch)));
                }
            }
        }
    }
}
