//! `picodata.import_rows`: inserts a batch of rows as INSERT does, but rejects bad rows one by one, and can be repeated.
//!
//! A worker thread converts the rows, fills in their defaults and encodes them. Then the router writes them. A client
//! can send the next batch meanwhile: with the option `after`, it is converted at once but written in its turn.

use super::batches::{self, BatchId, ImportBatch};
use super::sequences::ExplicitSequenceValues;
use super::{bytes_of, chosen_columns, deadline_of, table_route};
use crate::access;
use crate::bridge;
use crate::host::{Call, Deadline, Event, random};
use crate::node;
use crate::query;
use crate::router::changes::EncodedChange;
use crate::router::{self, TableRoute};
use crud::change::RowChange;
use crud::request::Args;
use crud::wire::FailedRow;
use crud::{Layout, RowWriter};
use model::msgpack::{Reader, write_array_len, write_map_len, write_str, write_uint};
use model::options::Options;
use model::{Code, Error, Generated, Result, Rights, Value};
use sql::front::dml::bulk::{self, GivenRows};
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const OPTIONS: &[&str] = &["database", "columns", "idempotency_key", "after", "overriding_system_value", "timeout"];

tx_local! {
    /// The batches that calls on this instance are importing.
    static RUNNING: RefCell<Vec<BatchId>> = const { RefCell::new(Vec::new()) };
    static ENDED: OnceCell<Rc<Event>> = const { OnceCell::new() };
}

/// Lists a batch as running until it is dropped.
struct RunningBatch {
    id: BatchId,
    ended: Rc<Event>,
}

impl RunningBatch {
    fn new(id: BatchId) -> Result<Self> {
        let new = Rc::new(Event::new()?);
        RUNNING.with_borrow_mut(|running| running.push(id));
        Ok(Self { id, ended: ENDED.with(|ended| Rc::clone(ended.get_or_init(|| new))) })
    }

    /// Waits for the batch that must be written before this one.
    ///
    /// Errors: `IdempotencyMismatch` if that is not written, and not running here.
    fn await_turn(&self, after: Option<BatchId>, deadline: Deadline) -> Result<()> {
        let Some(after) = after else { return Ok(()) };
        let has_ended = || RUNNING.with_borrow(|running| !running.contains(&after)).then_some(());
        self.ended.wait_until(deadline, "the previous batch", has_ended)?;
        if batches::is_imported(router::get()?, after, deadline)? {
            return Ok(());
        }
        Err(Error::new(Code::IdempotencyMismatch, "the cluster has no record of the previous batch")
            .with_hint("it has failed, or is over 7 days old, or the table was truncated or created again since"))
    }
}

impl Drop for RunningBatch {
    fn drop(&mut self) {
        RUNNING.with_borrow_mut(|running| running.iter().position(|id| *id == self.id).map(|at| running.remove(at)));
        self.ended.notify_all();
    }
}

/// The rows of a call, converted for their table.
#[derive(Default)]
struct PreparedRows {
    changes: Vec<EncodedChange>,
    /// The position in the call of each of `changes`.
    positions: Vec<usize>,
    failures: Vec<FailedRow>,
    ids: Vec<ExplicitSequenceValues>,
    digest: u64,
}

/// A key is private to its user, and to the table's rows since it was created or truncated.
fn batch_id(key: &str, user: u32, route: &TableRoute) -> Result<BatchId> {
    let table = route.layout.table.id;
    let truncation = node::get()?.state().schema.truncated.get(&table).copied().unwrap_or(0);
    Ok(BatchId(xxh3_64(format!("{user} {table} {truncation} {key}").as_bytes())))
}

/// `picodata.import_rows(table, rows[, opts])`: returns `{row_count=, errors=, metadata=[, warnings=]}`.
pub fn serve_import_rows(call: &mut Call<'_>) -> Result<()> {
    let (session, bytes) = (call.session(), call.copy_args());
    let mut args = Args::new(call.name(), &bytes)?;
    let (name, rows, options) = (args.text("the name of a table")?, args.required("the rows")?, args.optional()?);
    let route = table_route(session, name, options, Rights::INSERT)?;
    let options = Options::read(options, &[OPTIONS])?;
    args.end()?;
    route.layout.table.check_no_trigger_missed(Rights::INSERT)?;
    let role = access::role(session)?;
    let id_in = |option| options.short_string(option)?.map(|key| batch_id(key, session.user(), &route)).transpose();
    let (id, after) = (id_in("idempotency_key")?.unwrap_or_else(|| BatchId(random::number() as u64)), id_in("after")?);
    if after == Some(id) {
        return Err(Error::new(Code::Argument, "a batch cannot be after itself"));
    }
    let (running, deadline) = (RunningBatch::new(id)?, deadline_of(&options)?);
    let (router, layout) = (router::get()?, &route.layout);
    router.ensure_task_table(deadline)?;
    // Wait for the previous batch, so that an identity column is numbered in the order of the batches.
    if layout
        .visible
        .iter()
        .any(|at| layout.table.columns[*at].generated.as_ref().and_then(Generated::sequence).is_some())
    {
        running.await_turn(after, deadline)?;
    }
    let PreparedRows { changes, positions, mut failures, ids, digest } = prepare(&route, rows, &options, deadline)?;
    let batch = ImportBatch { id, route: Rc::clone(&route), changes, deadline };
    let plan = batches::plan_import(router, &batch, digest)?;
    running.await_turn(after, deadline)?;
    let refused = batches::write_batch(router, batch, &plan).map_err(as_unknown)?;
    let row_count = positions.len() - refused.len();
    failures.extend(refused.into_iter().map(|it| FailedRow { position: positions[it.position], ..it }));
    failures.sort_by_key(|failure| failure.position);
    let is_written = |position| failures.binary_search_by_key(&position, |failure| failure.position).is_err();
    let warnings = ids.iter().filter_map(|ids| ids.advance(&layout.table, is_written, role, deadline).transpose());
    let warnings = warnings.collect::<Result<Vec<_>>>().map_err(as_unknown)?;
    call.reply(&encode_result(layout, row_count, &failures, &warnings))
}

/// Converts the rows on a worker thread. They are an array, or a string with its MessagePack: a client in Lua can pass
/// that on without decoding it.
fn prepare(route: &TableRoute, rows: &[u8], options: &Options<'_>, deadline: Deadline) -> Result<PreparedRows> {
    let (layout, bucket_count, until) = (Arc::clone(&route.layout), route.writer().bucket_count, deadline.instant());
    let (columns, rows) = (chosen_columns(options, &layout)?, bytes_of(rows).unwrap_or(rows).to_vec());
    let overrides = options.flag("overriding_system_value")? == Some(true);
    bridge::run(deadline, async move {
        let digest = xxh3_64_with_seed(format!("{columns:?}").as_bytes(), xxh3_64(&rows));
        let given = GivenRows { rows: read_rows(&rows, &layout, &columns)?, columns, overrides };
        let mut ids = ExplicitSequenceValues::find(&layout.table, &given);
        let complete = bulk::complete(&query::value_source(), &layout.table, given, until).await?;
        ids.iter_mut().for_each(|ids| ids.read_values(&complete));
        Ok(PreparedRows { ids, ..encode_rows(RowWriter::new(&layout, bucket_count), complete, digest) })
    })
}

/// Turns a retryable error into `Unknown`: a retryable one would promise that nothing was written.
fn as_unknown(error: Error) -> Error {
    if !error.code.is_retryable() {
        return error;
    }
    Error::new(Code::Unknown, format!("the batch may be partly written: {}", error.message))
        .with_hint("send it again with the same idempotency_key")
}

/// Decodes rows that are arrays of the columns' values, or maps of some of their names to values.
fn read_rows(rows: &[u8], layout: &Layout, columns: &[usize]) -> Result<Vec<Vec<Option<Value>>>> {
    let mut reader = Reader::new(rows);
    let count = reader.array_len().map_err(|_| Error::new(Code::Argument, "the rows must be an array"))?;
    let rows_max = import::batch_rows_max(layout.visible.len());
    if count > rows_max {
        return Err(Error::new(
            Code::LimitExceeded,
            format!("{count} rows in one call, at most {rows_max} are allowed"),
        ));
    }
    let mut places = vec![None; layout.width()];
    columns.iter().enumerate().for_each(|(place, column)| places[*column] = Some(place));
    let mut read_row = || {
        let mut row = vec![None; columns.len()];
        if !matches!(reader.peek()?, 0x80..=0x8f | 0xde | 0xdf) {
            let found = reader.array_len()?;
            if found != row.len() {
                return Err(Error::new(Code::Argument, format!("expected {} values, found {found}", row.len())));
            }
            return row.iter_mut().try_for_each(|value| reader.value().map(|it| *value = Some(it))).map(|()| row);
        }
        for _ in 0..reader.map_len()? {
            let name = reader.str()?;
            let not_listed = || Error::new(Code::Argument, format!("option \"columns\" lacks \"{name}\""));
            row[places[layout.require_column(name)?].ok_or_else(not_listed)?] = Some(reader.value()?);
        }
        Ok(row)
    };
    (1..=count).map(|number| read_row().map_err(|error| error.with_subject(format_args!("row {number}")))).collect()
}

fn encode_rows(writer: RowWriter<'_>, rows: Vec<Result<Vec<Value>>>, digest: u64) -> PreparedRows {
    let (mut prepared, mut bytes) = (PreparedRows { digest, ..PreparedRows::default() }, Vec::new());
    for (position, row) in rows.into_iter().enumerate() {
        bytes.clear();
        match row.and_then(|row| RowChange::Insert { row }.encode(&writer, &mut bytes)) {
            Ok(bucket) => {
                prepared.changes.push((bucket, bytes.clone()));
                prepared.positions.push(position);
            }
            Err(error) => {
                // Include failed rows in the digest, so that a retry in which other rows fail is refused.
                prepared.digest = xxh3_64_with_seed(&(position as u64).to_le_bytes(), prepared.digest);
                prepared.failures.push(FailedRow { position, error });
            }
        }
    }
    prepared
}

fn encode_result(layout: &Layout, row_count: usize, failures: &[FailedRow], warnings: &[String]) -> Vec<u8> {
    let mut out = Vec::new();
    write_map_len(&mut out, 3 + usize::from(!warnings.is_empty()));
    if !warnings.is_empty() {
        write_str(&mut out, "warnings");
        write_array_len(&mut out, warnings.len());
        warnings.iter().for_each(|warning| write_str(&mut out, warning));
    }
    write_str(&mut out, "metadata");
    out.extend_from_slice(&layout.metadata);
    write_str(&mut out, "row_count");
    write_uint(&mut out, row_count as u64);
    write_str(&mut out, "errors");
    write_array_len(&mut out, failures.len());
    for FailedRow { position, error } in failures {
        write_map_len(&mut out, 3);
        write_str(&mut out, "row");
        write_uint(&mut out, *position as u64 + 1);
        write_str(&mut out, "code");
        write_uint(&mut out, error.number().into());
        write_str(&mut out, "message");
        write_str(&mut out, &error.message);
    }
    out
}
