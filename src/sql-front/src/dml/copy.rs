//! Executes COPY FROM STDIN: completes the client's rows by the rules of INSERT, and stages them in the transaction.
//!
//! This thread decodes and encodes the next batch while the masters take the previous one. Foreign keys and global
//! unique indexes are checked when the statement ends, so a row may reference a later one.

use crate::dml::DmlExecution;
use crate::dml::defaults::check_complete_row;
use crate::names::NameResolver;
use crate::parse::copy::needs_postgres_client_error;
use crate::parse::ddl::check_text;
use crate::program::{AllowedSteps, columns_of};
use crate::statement::CopyFrom;
use crud::change::{coerce_to_column, encode_insert};
use crud::{Layout, RowWriter};
use futures::FutureExt;
use model::computed::CompleteRow;
use model::{BucketId, Code, CompiledExpression, Distribution, Error, Result, Table, Value};
use postgres::copy::{CopyRows, CopySource, line_context};
use sql_cluster::{RowChange, check_fires_no_trigger};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::vec::IntoIter;

/// The limits of a batch. A master inserts rows in the order of their buckets, which is faster if each bucket has many
/// rows.
const BATCH_ROWS: usize = 1 << 16;
const BATCH_BYTES: usize = 8 << 20;

/// The table of a COPY, and the way its rows are completed.
struct Target {
    layout: Layout,
    bucket_count: u32,
    /// The positions of the columns that the data has.
    columns: Vec<usize>,
    condition: Option<CompiledExpression>,
    /// The columns whose defaults are computed after the earlier rows are written: see `row_by_row`.
    late_defaults: Vec<usize>,
}

/// Encoded insertions, in the order of the data.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    rows: Vec<BatchRow>,
    is_last: bool,
}

struct BatchRow {
    bucket: BucketId,
    bytes: Range<usize>,
    line: u64,
}

/// Decoded rows that are in no batch yet.
#[derive(Default)]
struct UnreadRows {
    lines: IntoIter<u64>,
    values: IntoIter<Value>,
    /// The values of each generated column that the data lacks, with its position.
    generated: Vec<(usize, IntoIter<Value>)>,
}

/// The data of a COPY that takes its rows one by one, for its triggers or its late defaults.
pub(crate) struct CopyInput {
    target: Target,
    source: Box<dyn CopySource>,
    unread: UnreadRows,
}

impl CopyInput {
    pub fn table(&self) -> &Arc<Table> {
        &self.target.layout.table
    }
}

impl Target {
    /// Whether a row satisfies the condition.
    fn accepts(&self, row: &[Value]) -> Result<bool> {
        let Some(condition) = &self.condition else { return Ok(true) };
        Ok(condition.evaluate(&CompleteRow(row))? == Value::Boolean(true))
    }

    fn constant_defaults(&self) -> Vec<Value> {
        self.layout.table.columns.iter().map(|column| column.default.clone().unwrap_or(Value::Null)).collect()
    }
}

impl UnreadRows {
    /// Moves the next row's values into a row that has the constant defaults.
    fn fill(&mut self, target: &Target, row: &mut [Value]) -> Result<()> {
        for (position, values) in &mut self.generated {
            row[*position] = values.next().unwrap_or(Value::Null);
        }
        for (position, value) in target.columns.iter().zip(&mut self.values) {
            row[*position] = coerce_to_column(&target.layout.table, *position, value)?;
        }
        Ok(())
    }
}

impl Batch {
    /// Checks and adds a complete row, unless the condition leaves it out.
    fn add(&mut self, target: &Target, row: &mut [Value], line: u64) -> Result<()> {
        if !target.accepts(row)? {
            return Ok(());
        }
        check_complete_row(&target.layout.table, row)?;
        let start = self.bytes.len();
        let bucket = encode_insert(&RowWriter::new(&target.layout, target.bucket_count), row, &mut self.bytes)?;
        self.rows.push(BatchRow { bucket, bytes: start..self.bytes.len(), line });
        Ok(())
    }
}

impl DmlExecution<'_> {
    /// Returns the number of inserted rows.
    ///
    /// Errors: those of INSERT and of the data; `Unsupported` unless a PostgreSQL client has offered data.
    pub(crate) async fn copy(&self, copy: &CopyFrom, began_writing: &AtomicBool) -> Result<u64> {
        let target = self.copy_target(copy)?;
        check_fires_no_trigger(&target.layout.table, &[RowChange::Insert { row: Vec::new() }])?;
        // This opens the transaction, and fails if it is read only, before the client sends anything.
        self.stage_rows(&target, &Batch::default(), 0..0).await?;
        let mut source = self.request_data(&target, began_writing)?;
        self.load(&target, &mut *source).await
    }

    /// Asks the client for the rows of a COPY that takes them one by one. Errors: as `copy`.
    pub(crate) fn open_copy(
        &self,
        copy: &CopyFrom,
        late_defaults: Vec<usize>,
        began_writing: &AtomicBool,
    ) -> Result<CopyInput> {
        let target = Target { late_defaults, ..self.copy_target(copy)? };
        let source = self.request_data(&target, began_writing)?;
        Ok(CopyInput { target, source, unread: UnreadRows::default() })
    }

    /// Returns the next row that satisfies the condition, unchecked, with its line. Returns None after the last.
    pub(crate) async fn next_copied_row(&self, input: &mut CopyInput) -> Result<Option<(u64, Vec<Value>)>> {
        let CopyInput { target, source, unread } = input;
        loop {
            while let Some(line) = unread.lines.next() {
                let (table, mut row) = (&target.layout.table, target.constant_defaults());
                let at_line = |error: Error| error.with_context(line_context(&table.name, line));
                unread.fill(target, &mut row).map_err(at_line)?;
                for &position in &target.late_defaults {
                    let mut values = self.defaults(table, position, 1).await.map_err(at_line)?;
                    row[position] = values.pop().unwrap_or(Value::Null);
                }
                if target.accepts(&row).map_err(at_line)? {
                    return Ok(Some((line, row)));
                }
            }
            tokio::task::yield_now().await;
            let Some(rows) = source.read().await? else { return Ok(None) };
            *unread = self.with_generated_values(target, rows).await?;
        }
    }

    fn request_data(&self, target: &Target, began_writing: &AtomicBool) -> Result<Box<dyn CopySource>> {
        let source = self.cluster.client_session().and_then(|client| client.take_copy_source());
        let mut source = source.ok_or_else(needs_postgres_client_error)?;
        began_writing.store(true, Ordering::Relaxed);
        let columns = target.columns.iter().map(|at| &target.layout.table.columns[*at]);
        source.begin(columns.map(|column| (column.name.clone(), column.ty)).collect())?;
        Ok(source)
    }

    fn copy_target(&self, copy: &CopyFrom) -> Result<Target> {
        self.cluster.client_session().ok_or_else(needs_postgres_client_error)?;
        let schema = self.cluster.schema();
        let names = NameResolver { schema: &*schema, text: self.text };
        let table = names.table(&copy.table)?;
        let columns: Vec<usize> = match copy.columns.is_empty() {
            true => table.assignable_positions().collect(),
            false => names.columns(&table, &copy.columns)?,
        };
        let compile =
            |condition| check_text::compile(condition, &table.name, &columns_of(&table), AllowedSteps::of(&*schema));
        let condition = copy.condition.as_deref().map(compile).transpose();
        let condition = condition.map_err(|error| error.with_subject("WHERE of COPY has the limits of a CHECK"))?;
        let named = columns.iter().copied().chain(condition.iter().flat_map(CompiledExpression::columns));
        if let Some(at) = named.filter(|at| table.columns[*at].expression.is_some()).min() {
            let message = format!("generated column \"{}\" cannot be used in COPY FROM", table.columns[at].name);
            return Err(Error::precise(Code::InvalidStatement, model::sqlstate::INVALID_COLUMN_REFERENCE, message)
                .with_hint("leave it out"));
        }
        let bucket_count = match &table.distribution {
            Distribution::Sharded { tier, .. } => schema.bucket_count(tier).unwrap_or(0),
            Distribution::Global => 0,
        };
        Ok(Target { layout: Layout::new(table), bucket_count, columns, condition, late_defaults: Vec::new() })
    }

    async fn load(&self, target: &Target, source: &mut dyn CopySource) -> Result<u64> {
        let (mut unread, mut count) = (UnreadRows::default(), 0);
        let mut batch = self.next_batch(target, source, &mut unread).await?;
        let columns = target.layout.table.columns.iter().enumerate();
        let calls_functions =
            columns.filter(|(at, _)| !target.columns.contains(at)).any(|(_, it)| it.queried_default().is_some());
        // The statements of a default's functions must not run beside a write of their transaction.
        while calls_functions && !batch.is_last {
            count += self.stage_batch(target, &batch).await?;
            batch = self.next_batch(target, source, &mut unread).await?;
        }
        while !batch.is_last {
            // An error of this batch comes before one of the next, as its line does.
            let next = self.next_batch(target, source, &mut unread).map(Ok);
            let (staged, next) = futures::future::try_join(self.stage_batch(target, &batch), next).await?;
            (batch, count) = (next?, count + staged);
        }
        Ok(count + self.stage_batch(target, &batch).await?)
    }

    async fn next_batch(&self, target: &Target, source: &mut dyn CopySource, unread: &mut UnreadRows) -> Result<Batch> {
        let (table, mut batch) = (&target.layout.table, Batch::default());
        let mut row = target.constant_defaults();
        while batch.rows.len() < BATCH_ROWS && batch.bytes.len() < BATCH_BYTES && !batch.is_last {
            if let Some(line) = unread.lines.next() {
                let added = unread.fill(target, &mut row).and_then(|()| batch.add(target, &mut row, line));
                added.map_err(|error| error.with_context(line_context(&table.name, line)))?;
                continue;
            }
            tokio::task::yield_now().await;
            match source.read().await? {
                Some(rows) => *unread = self.with_generated_values(target, rows).await?,
                None => batch.is_last = true,
            }
        }
        Ok(batch)
    }

    async fn with_generated_values(&self, target: &Target, rows: CopyRows) -> Result<UnreadRows> {
        let (table, mut generated) = (&target.layout.table, Vec::new());
        for (position, column) in table.columns.iter().enumerate() {
            let is_early = !target.columns.contains(&position) && !target.late_defaults.contains(&position);
            if column.generated.is_some() && !rows.lines.is_empty() && is_early {
                generated.push((position, self.defaults(table, position, rows.lines.len()).await?.into_iter()));
            }
        }
        Ok(UnreadRows { lines: rows.lines.into_iter(), values: rows.values.into_iter(), generated })
    }

    async fn stage_batch(&self, target: &Target, batch: &Batch) -> Result<u64> {
        let mut failing = 0..batch.rows.len();
        let first_error = match self.stage_rows(target, batch, failing.clone()).await {
            Err(error) if error.code == Code::DuplicateKey => error,
            staged => return staged,
        };
        // Masters do not say which row is the duplicate, so bisect. The rows before `failing` are staged.
        while !failing.is_empty() {
            let half = failing.start..failing.start + failing.len().div_ceil(2);
            match self.stage_rows(target, batch, half.clone()).await {
                Ok(_) => failing.start = half.end,
                Err(error) if error.code != Code::DuplicateKey => break,
                Err(_) if half.len() > 1 => failing = half,
                Err(error) => {
                    return Err(
                        error.with_context(line_context(&target.layout.table.name, batch.rows[half.start].line))
                    );
                }
            }
        }
        Err(first_error)
    }

    async fn stage_rows(&self, target: &Target, batch: &Batch, rows: Range<usize>) -> Result<u64> {
        // Sorting here spares the tx thread most of its cache misses. It is stable, so the first of two equal keys wins.
        let mut sorted: Vec<&BatchRow> = batch.rows[rows].iter().collect();
        sorted.sort_by_key(|row| row.bucket);
        let changes = sorted.into_iter().map(|row| (row.bucket, batch.bytes[row.bytes.clone()].to_vec())).collect();
        self.cluster.stage(&target.layout.table, changes, self.deadline).await
    }
}
