//! Functions that touch one row.

use super::{ResultShape, RowForm, atomic, read_options, rights_for, serve, table_of};
use crate::host::{Call, Deadline};
use crate::interactive::binding;
use crate::router::coordinator::StatementScope;
use crate::router::execute::{Reply, Request};
use crate::router::scatter::SelectOutput;
use crate::router::{self, TableRoute, global};
use crud::Selection;
use crud::request::Args;
use crud::result_set::write_result;
use crud::retry::RequestKind;
use crud::update;
use crud::wire::{FLAG_CHECK_TYPES, FLAG_NO_RETURN, OpKind, write_op_head};
use model::msgpack::Reader;
use model::{BucketId, LockMode, LockWait, Result, Rights, Value};
use sql::cluster::LockRequest;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

/// The initial capacity of a request's buffer.
const OPERATION_BYTES: usize = 256;

pub fn insert(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Insert), |call, scope| write_row(call, scope, OpKind::Insert, RowForm::Tuple))
}

pub fn insert_object(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Insert), |call, scope| write_row(call, scope, OpKind::Insert, RowForm::Object))
}

pub fn replace(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Replace), |call, scope| write_row(call, scope, OpKind::Replace, RowForm::Tuple))
}

pub fn replace_object(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Replace), |call, scope| write_row(call, scope, OpKind::Replace, RowForm::Object))
}

pub fn upsert(call: &mut Call<'_>) -> Result<()> {
    serve(call, 3, rights_for(OpKind::Upsert), |call, scope| upsert_row(call, scope, RowForm::Tuple))
}

pub fn upsert_object(call: &mut Call<'_>) -> Result<()> {
    serve(call, 3, rights_for(OpKind::Upsert), |call, scope| upsert_row(call, scope, RowForm::Object))
}

/// An operation that is ready to send, and the form of its result.
struct PreparedOperation<'s> {
    scope: Option<&'s StatementScope>,
    route: Rc<TableRoute>,
    operation: Vec<u8>,
    bucket: BucketId,
    deadline: Deadline,
    shape: ResultShape,
}

impl<'s> PreparedOperation<'s> {
    fn new(route: Rc<TableRoute>, scope: Option<&'s StatementScope>, deadline: Deadline, shape: ResultShape) -> Self {
        Self { scope, route, operation: Vec::with_capacity(OPERATION_BYTES), bucket: 0, deadline, shape }
    }

    fn write_header(&mut self, verb: OpKind, flags: u8, elements: usize) {
        write_op_head(&mut self.operation, verb, flags, &self.route.layout.table, elements);
    }

    /// Runs the operation in the fiber's transaction if it has one, otherwise on the master that owns its bucket.
    fn execute(&self, kind: RequestKind) -> Result<Reply> {
        atomic::check_bucket(&self.route.layout.table, self.bucket)?;
        if let Some(answer) = atomic::run_in_current_transaction(&self.route.layout.table, &self.operation) {
            return answer.map(Reply::new);
        }
        router::get()?.execute(&Request {
            route: &self.route,
            bucket: self.bucket,
            is_write: matches!(kind, RequestKind::Write),
            operation: &self.operation,
            deadline: self.deadline,
            scope: self.scope,
        })
    }

    /// Whether a write goes to a global table, and needs no transaction.
    fn is_plain_global_write(&self) -> bool {
        self.route.tier.is_none() && self.scope.is_none() && self.route.layout.table.constraints.is_empty()
    }

    /// Replies with a result of one row or none.
    fn reply(&self, call: &mut Call<'_>, tuple: Option<&[u8]>) -> Result<()> {
        if self.shape.noreturn {
            return Ok(());
        }
        let layout = &self.route.layout;
        let mut out = Vec::with_capacity(layout.metadata.len() + tuple.map_or(0, <[u8]>::len) + 32);
        write_result(layout, self.shape.projection.as_ref(), tuple.into_iter(), &mut out)?;
        call.reply(&out)
    }
}

/// `insert(table, row[, opts])`, `replace(table, row[, opts])` and their forms with objects.
fn write_row(call: &mut Call<'_>, scope: Option<&StatementScope>, verb: OpKind, form: RowForm) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let route = table_of(call.session(), &mut args, rights_for(verb))?;
    let row = args.required(if form == RowForm::Object { "the object" } else { "the row" })?;
    let (deadline, shape) = read_options(&args.options()?, &route, scope)?;
    let mut prepared = PreparedOperation::new(route, scope, deadline, shape);
    prepared.write_header(verb, 0, 1);
    let tuple = append_row(&mut prepared, row, form)?;
    let tuple = &prepared.operation[tuple];
    if prepared.is_plain_global_write() {
        global::write_rows(&prepared.route.layout, verb, std::iter::once(tuple), prepared.deadline)?;
    } else {
        prepared.execute(RequestKind::Write)?;
    }
    prepared.reply(call, Some(tuple))
}

/// Appends the tuple of a row or an object to the operation and sets the bucket. Returns the tuple's byte range.
fn append_row(prepared: &mut PreparedOperation<'_>, row: &[u8], form: RowForm) -> Result<Range<usize>> {
    let start = prepared.operation.len();
    let (writer, mut reader) = (prepared.route.writer(), Reader::new(row));
    prepared.bucket = match form {
        RowForm::Object => writer.write_tuple_from_map(&mut reader, &mut prepared.operation)?,
        RowForm::Tuple => writer.row(&mut reader, &mut prepared.operation)?,
    };
    Ok(start..prepared.operation.len())
}

/// Appends the primary key to the operation and sets the bucket. Returns the key's byte range; None when no row can
/// have it.
fn append_key(prepared: &mut PreparedOperation<'_>, key: &[u8]) -> Result<Option<Range<usize>>> {
    let start = prepared.operation.len();
    let bucket = prepared.route.writer().key(&mut Reader::new(key), &mut prepared.operation)?;
    prepared.bucket = bucket.unwrap_or_default();
    Ok(bucket.map(|_| start..prepared.operation.len()))
}

/// `get(table, key[, opts])`
pub fn get(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, Rights::SELECT, |call, scope| {
        let mut args = Args::new(call.name(), call.args())?;
        let route = table_of(call.session(), &mut args, Rights::SELECT)?;
        let key = args.required("the key")?;
        let options = args.options()?;
        let ((deadline, shape), reads) = (read_options(&options, &route, scope)?, options.reads);
        let mut prepared = PreparedOperation::new(route, scope, deadline, shape);
        prepared.write_header(OpKind::Get, 0, 1);
        let Some(key) = append_key(&mut prepared, key)? else { return prepared.reply(call, None) };
        if prepared.route.tier.is_none() && scope.is_none() {
            let mut row = Vec::new();
            let layout = &prepared.route.layout;
            let is_found = global::read(layout, &prepared.operation[key], &mut row, prepared.deadline)?;
            return prepared.reply(call, is_found.then_some(row.as_slice()));
        }
        if reads.allows_replicas() && scope.is_none() && !atomic::is_running() {
            let selection = Selection::of_stored_key(&prepared.route.layout, &prepared.operation[key])?;
            let found = router::get()?.select(&prepared.route, selection, SelectOutput::Rows, None, reads, deadline)?;
            return prepared.reply(call, found.tuples.first().map(Vec::as_slice));
        }
        if let Some(statement) = scope.filter(|_| binding::locks_reads()) {
            lock_row(statement, &prepared.route, &prepared.operation[key], prepared.deadline)?;
        }
        let answer = prepared.execute(RequestKind::Read)?;
        prepared.reply(call, answer.decode()?.first)
    })
}

/// Locks the row of a stored key, so that `picodata.atomic` in a caller's transaction is as isolated as by itself.
fn lock_row(statement: &StatementScope, route: &TableRoute, key: &[u8], deadline: Deadline) -> Result<()> {
    if route.tier.is_none() || statement.transaction.is_read_only() {
        return Ok(());
    }
    let (table, mut reader) = (Arc::clone(&route.layout.table), Reader::new(key));
    // A stored key begins with the bucket.
    for _ in table.primary_key.len()..reader.array_len()? {
        reader.raw()?;
    }
    let key = table.primary_key.iter().map(|at| Value::read_stored(&mut reader, table.columns[*at].ty));
    let keys = vec![key.collect::<Result<_>>()?];
    let request =
        LockRequest { table, keys, mode: LockMode::NoKeyUpdate, wait: LockWait::Wait, count_max: 1, is_ordered: false };
    statement.lock_rows(&request, deadline).map(drop)
}

/// `delete(table, key[, opts])`
pub fn delete(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Delete), |call, scope| {
        let mut args = Args::new(call.name(), call.args())?;
        let route = table_of(call.session(), &mut args, rights_for(OpKind::Delete))?;
        let key = args.required("the key")?;
        let (deadline, shape) = read_options(&args.options()?, &route, scope)?;
        let mut prepared = PreparedOperation::new(route, scope, deadline, shape);
        let flags = if prepared.shape.noreturn { FLAG_NO_RETURN } else { 0 };
        prepared.write_header(OpKind::Delete, flags, 1);
        let Some(key) = append_key(&mut prepared, key)? else { return prepared.reply(call, None) };
        if prepared.is_plain_global_write() {
            let old = global::delete(&prepared.route.layout, &prepared.operation[key], prepared.deadline)?;
            return prepared.reply(call, old.as_deref());
        }
        let answer = prepared.execute(RequestKind::Write)?;
        prepared.reply(call, answer.decode()?.first)
    })
}

/// `update(table, key, operations[, opts])`
pub fn update(call: &mut Call<'_>) -> Result<()> {
    serve(call, 3, rights_for(OpKind::Update), |call, scope| {
        let mut args = Args::new(call.name(), call.args())?;
        let route = table_of(call.session(), &mut args, rights_for(OpKind::Update))?;
        let (key, operations) = (args.required("the key")?, args.required("the operations")?);
        let (deadline, shape) = read_options(&args.options()?, &route, scope)?;
        let mut translated = Vec::new();
        let check = update::to_tarantool_operations(&route.layout, &mut Reader::new(operations), &mut translated)?;
        let mut prepared = PreparedOperation::new(route, scope, deadline, shape);
        let flags = if check { FLAG_CHECK_TYPES } else { 0 } | if prepared.shape.noreturn { FLAG_NO_RETURN } else { 0 };
        prepared.write_header(OpKind::Update, flags, 2);
        let Some(key) = append_key(&mut prepared, key)? else { return prepared.reply(call, None) };
        if prepared.is_plain_global_write() {
            let key = &prepared.operation[key];
            let new = global::update(&prepared.route.layout, key, &translated, check, prepared.deadline)?;
            return prepared.reply(call, new.as_deref());
        }
        prepared.operation.append(&mut translated);
        let answer = prepared.execute(RequestKind::Write)?;
        prepared.reply(call, answer.decode()?.first)
    })
}

/// `upsert(table, row, operations[, opts])`. Returns no rows, because it is not known whether it inserted or updated.
fn upsert_row(call: &mut Call<'_>, scope: Option<&StatementScope>, form: RowForm) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let route = table_of(call.session(), &mut args, rights_for(OpKind::Upsert))?;
    let row = args.required(if form == RowForm::Object { "the object" } else { "the row" })?;
    let operations = args.required("the operations")?;
    let (deadline, shape) = read_options(&args.options()?, &route, scope)?;
    let mut translated = Vec::new();
    let check = update::to_tarantool_operations(&route.layout, &mut Reader::new(operations), &mut translated)?;
    let mut prepared = PreparedOperation::new(route, scope, deadline, shape);
    prepared.write_header(OpKind::Upsert, if check { FLAG_CHECK_TYPES } else { 0 }, 3);
    let tuple = append_row(&mut prepared, row, form)?;
    let mut key = Vec::new();
    prepared.route.writer().key_of_stored(&prepared.operation[tuple.clone()], &mut key)?;
    if prepared.is_plain_global_write() {
        let row = &prepared.operation[tuple];
        global::upsert(&prepared.route.layout, row, &key, &translated, check, prepared.deadline)?;
        return prepared.reply(call, None);
    }
    prepared.operation.append(&mut key);
    prepared.operation.append(&mut translated);
    prepared.execute(RequestKind::Write)?;
    prepared.reply(call, None)
}
