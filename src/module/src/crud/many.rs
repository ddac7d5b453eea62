//! Functions that write many rows of a table.
//!
//! Every row is validated before anything is sent, so bad input changes nothing. Each replicaset then gets its rows as
//! one operation and writes them in one transaction. If some rows fail, the others are still written unless the options
//! say otherwise. The call then raises an error that names the failed rows, or lists them in its result.

use super::{RowForm, read_options, rights_for, serve, table_of};
use crate::host::{Call, Deadline, TimeSlice};
use crate::router::changes::EncodedChanges;
use crate::router::coordinator::{LocksOnRollback, ReadLocks, StatementScope};
use crate::router::scatter::EncodedRows;
use crate::router::{self, TableRoute, global};
use crud::batch::ROWS_MAX;
use crud::request::{Args, Options};
use crud::result_set::write_many_result;
use crud::update;
use crud::wire::{FLAG_CHECK_TYPES, FailedRow, OnRowError, OpKind, write_op_head};
use model::msgpack::{self, Reader};
use model::{Code, Error, Result};
use std::collections::HashSet;
use std::ops::Range;
use std::rc::Rc;

/// Maximum number of failed rows named in the error message.
const REPORTED_ROWS_MAX: usize = 10;

pub fn insert_many(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Insert), |call, scope| write_many(call, scope, OpKind::Insert, RowForm::Tuple))
}

pub fn insert_object_many(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Insert), |call, scope| write_many(call, scope, OpKind::Insert, RowForm::Object))
}

pub fn replace_many(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Replace), |call, scope| write_many(call, scope, OpKind::Replace, RowForm::Tuple))
}

pub fn replace_object_many(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Replace), |call, scope| write_many(call, scope, OpKind::Replace, RowForm::Object))
}

pub fn upsert_many(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Upsert), |call, scope| write_many(call, scope, OpKind::Upsert, RowForm::Tuple))
}

pub fn upsert_object_many(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, rights_for(OpKind::Upsert), |call, scope| write_many(call, scope, OpKind::Upsert, RowForm::Object))
}

/// `*_many(table, rows[, opts])`, where a row of an upsert is `{row, operations}`.
fn write_many(call: &mut Call<'_>, scope: Option<&StatementScope>, verb: OpKind, form: RowForm) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let route = table_of(call.session(), &mut args, rights_for(verb))?;
    let list = args.required("the rows")?;
    let options = args.options()?;
    let mode = mode_of(&options);
    let (deadline, shape) = read_options(&options, &route, scope)?;
    let written = read_rows(&route, list, verb, mode, form, deadline)?;
    if written.tuples.is_empty() {
        return Err(Error::new(Code::Argument, format!("{} takes at least one row", call.name())));
    }
    let return_errors = options.return_errors;
    let rows = Rc::new(EncodedRows { scope: scope.cloned(), ..written.rows });
    let failures = match &route.tier {
        _ if !route.layout.table.constraints.is_empty() || route.tier.is_none() && scope.is_some() => {
            match write_in_transactions(&route, &rows, deadline) {
                Err(error) if return_errors && is_of_row(&error) && route.tier.is_some() => {
                    attribute_to_row(&route, &rows, error, deadline)?
                }
                result => result?,
            }
        }
        Some(_) => {
            let router = router::get()?;
            router.check_row_sizes(&route, &rows, deadline)?;
            router.write_rows(Rc::clone(&rows), deadline)
        }
        None => write_global(&route, &rows, deadline)?,
    };
    if !return_errors {
        fail_if_any(rows.spans.len(), &failures)?;
        if shape.noreturn {
            return Ok(());
        }
    }
    let is_shown = verb != OpKind::Upsert && !shape.noreturn;
    let tuples = if is_shown { written_tuples(&rows, written.tuples, &failures) } else { Vec::new() };
    let mut out = Vec::with_capacity(route.layout.metadata.len() + rows.bytes.len());
    let failures = return_errors.then_some(failures.as_slice());
    write_many_result(&route.layout, shape.projection.as_ref(), &tuples, failures, &mut out)?;
    call.reply(&out)
}

/// The tuples of the rows that did not fail.
fn written_tuples<'r>(rows: &'r EncodedRows, tuples: Vec<Range<usize>>, failures: &[FailedRow]) -> Vec<&'r [u8]> {
    let failed: HashSet<usize> = failures.iter().map(|failure| failure.position).collect();
    let written = tuples.into_iter().enumerate().filter(|(position, _)| !failed.contains(position));
    written.map(|(_, tuple)| &rows.bytes[tuple]).collect()
}

fn mode_of(options: &Options<'_>) -> OnRowError {
    match (options.rollback_on_error, options.stop_on_error) {
        (true, _) => OnRowError::Atomic,
        (false, true) => OnRowError::Stop,
        (false, false) => OnRowError::Continue,
    }
}

struct ParsedRows {
    rows: EncodedRows,
    /// The byte range of each row's tuple in `rows.bytes`.
    tuples: Vec<Range<usize>>,
}

fn read_rows(
    route: &Rc<TableRoute>,
    list: &[u8],
    verb: OpKind,
    mode: OnRowError,
    form: RowForm,
    deadline: Deadline,
) -> Result<ParsedRows> {
    // Computing columns may take long, and the arguments of a call do not outlast a yield.
    let (copy, mut slice) = (route.layout.has_computed_columns().then(|| list.to_vec()), TimeSlice::default());
    let mut reader = Reader::new(copy.as_deref().unwrap_or(list));
    let count = reader.array_len().map_err(|_| Error::new(Code::Argument, "the rows must be an array"))?;
    if count > ROWS_MAX {
        return Err(Error::new(
            Code::LimitExceeded,
            format!("{count} rows in one call, at most {ROWS_MAX} are allowed"),
        ));
    }
    let mut rows = EncodedRows::new(&route.layout, verb, mode);
    rows.bytes.reserve(list.len() + count * 4);
    rows.spans.reserve(count);
    let mut tuples = Vec::with_capacity(count);
    for position in 0..count {
        if copy.is_some() {
            slice.yield_if_over(deadline)?;
        }
        let tuple = read_row(route, &mut reader, &mut rows, form).map_err(|mut error| {
            error.message = format!("row {}: {}", position + 1, error.message);
            error
        })?;
        tuples.push(tuple);
    }
    Ok(ParsedRows { rows, tuples })
}

/// Appends one row to `rows`; returns the byte range of its tuple.
fn read_row(
    route: &TableRoute,
    reader: &mut Reader<'_>,
    rows: &mut EncodedRows,
    form: RowForm,
) -> Result<Range<usize>> {
    let writer = route.writer();
    let start = rows.bytes.len();
    let is_upsert = rows.verb == OpKind::Upsert;
    if is_upsert {
        let malformed = || Error::new(Code::Argument, "a row to upsert must be {row, operations}");
        if reader.array_len().map_err(|_| malformed())? != 2 {
            return Err(malformed());
        }
        msgpack::write_array_len(&mut rows.bytes, 4);
    }
    let tuple_start = rows.bytes.len();
    let bucket = match form {
        RowForm::Object => writer.write_tuple_from_map(reader, &mut rows.bytes)?,
        RowForm::Tuple => writer.row(reader, &mut rows.bytes)?,
    };
    let tuple = tuple_start..rows.bytes.len();
    if is_upsert {
        let mut tail = Vec::new();
        writer.key_of_stored(&rows.bytes[tuple.clone()], &mut tail)?;
        let check = update::to_tarantool_operations(&route.layout, reader, &mut tail)?;
        msgpack::write_bool(&mut tail, check);
        rows.bytes.append(&mut tail);
    }
    rows.spans.push((start..rows.bytes.len(), bucket));
    Ok(tuple)
}

/// Writes rows that only an open transaction can write. All are tried together first. If that fails, and the options
/// let rows fail by themselves, each is written alone.
fn write_in_transactions(route: &TableRoute, rows: &EncodedRows, deadline: Deadline) -> Result<Vec<FailedRow>> {
    let (count, scope) = (rows.spans.len(), rows.scope.as_ref());
    let write = |positions: Range<usize>| {
        StatementScope::run_in_open_transaction(scope, deadline, |statement| {
            try_rows(statement, route, rows, positions.clone(), deadline)
        })
    };
    match write(0..count) {
        Err(error) if is_of_row(&error) && rows.mode != OnRowError::Atomic && route.tier.is_some() => {}
        result => return result.map(|()| Vec::new()),
    }
    let mut failures: Vec<FailedRow> = Vec::new();
    for position in 0..count {
        let is_skipped = rows.mode == OnRowError::Stop && !failures.is_empty();
        let written = if is_skipped { Err(skipped_error()) } else { write(position..position + 1) };
        failures.extend(written.err().map(|error| FailedRow { position, error }));
    }
    Ok(failures)
}

fn is_of_row(error: &Error) -> bool {
    !error.code.is_retryable() && !matches!(error.code, Code::Unknown | Code::TransactionAborted)
}

fn skipped_error() -> Error {
    Error::new(Code::Cancelled, "not written, because another row failed")
}

/// Lists all rows as failed, after they have failed together. Their constraints were checked together too, so the row
/// that has caused the error is found by staging them one by one, and rolling them back.
///
/// Errors: `error`, if no single row gives it.
fn attribute_to_row(route: &TableRoute, rows: &EncodedRows, error: Error, until: Deadline) -> Result<Vec<FailedRow>> {
    let count = rows.spans.len();
    let cause = StatementScope::run_in_open_transaction(rows.scope.as_ref(), until, |statement| {
        let (command, mut cause) = (statement.transaction.next_command(), None);
        for position in 0..count {
            match try_rows(statement, route, rows, position..position + 1, until) {
                Err(own) if own == error => {
                    cause = Some(position);
                    break;
                }
                Err(own) if !is_of_row(&own) => return Err(own),
                // Keep searching: a different error may only be that of a child row whose parent comes later.
                _ => crate::host::fiber::sleep_zero(),
            }
        }
        statement.rollback_to(command, LocksOnRollback::Release, until).map(|()| cause)
    });
    let Ok(Some(cause)) = cause else { return Err(error) };
    let error_at = |position| if position == cause { error.clone() } else { skipped_error() };
    Ok((0..count).map(|position| FailedRow { position, error: error_at(position) }).collect())
}

/// Like `stage_rows`, but leaves nothing after an error.
fn try_rows(
    statement: &StatementScope,
    route: &TableRoute,
    rows: &EncodedRows,
    positions: Range<usize>,
    deadline: Deadline,
) -> Result<()> {
    let command = statement.transaction.next_command();
    let staged = stage_rows(statement, route, rows, positions, deadline);
    staged.or_else(|error| statement.rollback_to(command, LocksOnRollback::Release, deadline).and(Err(error)))
}

fn stage_rows(
    statement: &StatementScope,
    route: &TableRoute,
    rows: &EncodedRows,
    positions: Range<usize>,
    deadline: Deadline,
) -> Result<()> {
    let table = &route.layout.table;
    let elements = rows.spans[positions].iter().map(|(place, bucket)| (*bucket, &rows.bytes[place.clone()]));
    if rows.verb != OpKind::Upsert {
        let changes = elements.map(|(bucket, tuple)| (bucket, [&[0x92, rows.verb as u8], tuple].concat())).collect();
        return statement
            .stage(table, EncodedChanges::keeping_keys(changes), deadline)
            .and_then(|_| statement.check_constraints(deadline));
    }
    for (bucket, element) in elements {
        let mut reader = Reader::new(element);
        reader.array_len()?;
        let (parts, check) = ([reader.raw()?, reader.raw()?, reader.raw()?], reader.bool()?);
        let mut operation = Vec::new();
        write_op_head(&mut operation, OpKind::Upsert, if check { FLAG_CHECK_TYPES } else { 0 }, table, parts.len());
        operation.extend(parts.concat());
        statement.run_step(table, bucket, &operation, ReadLocks::Skip, deadline)?;
        crate::host::fiber::sleep_zero();
    }
    statement.check_constraints(deadline)
}

/// Writes rows to a global table: all or none in one Raft entry, except upserts, which run one by one. Returns the
/// failed rows.
fn write_global(route: &TableRoute, rows: &EncodedRows, deadline: Deadline) -> Result<Vec<FailedRow>> {
    let elements = rows.spans.iter().map(|(place, _)| &rows.bytes[place.clone()]);
    if rows.verb != OpKind::Upsert {
        let changes = global::encode_rows(rows.verb, elements);
        if crate::storage::global::is_slow_to_check(&route.layout, &changes)? {
            return write_in_transactions(route, rows, deadline);
        }
        return global::write(&route.layout.table, changes, deadline).map(|_| Vec::new());
    }
    if rows.mode == OnRowError::Atomic {
        let message = format!("upserts of the global table \"{}\" cannot be atomic", route.layout.table.name);
        return Err(
            Error::new(Code::Unsupported, message).with_hint("leave out rollback_on_error, or use replace_many")
        );
    }
    let mut failures: Vec<FailedRow> = Vec::new();
    for (position, element) in elements.enumerate() {
        if rows.mode == OnRowError::Stop && !failures.is_empty() {
            failures.push(FailedRow { position, error: skipped_error() });
            continue;
        }
        let mut reader = Reader::new(element);
        reader.array_len()?;
        let (row, key, operations, check) = (reader.raw()?, reader.raw()?, reader.raw()?, reader.bool()?);
        if let Err(error) = global::upsert(&route.layout, row, key, operations, check, deadline) {
            failures.push(FailedRow { position, error });
        }
    }
    Ok(failures)
}

/// Returns an error if some rows were not written. If others were, the error must not be retryable.
fn fail_if_any(count: usize, failures: &[FailedRow]) -> Result<()> {
    // Prefer the row that caused the failure to rows that were skipped because of it.
    let main = failures.iter().find(|failure| failure.error.code != Code::Cancelled).or(failures.first());
    let Some(main) = main else { return Ok(()) };
    let (is_whole, may_try_again) = (failures.len() == count, main.error.code.is_retryable());
    if is_whole && may_try_again && failures.iter().all(|failure| failure.error == main.error) {
        return Err(main.error.clone());
    }
    let mut causes: Vec<(&str, Vec<String>)> = Vec::new();
    for failure in failures.iter().take(REPORTED_ROWS_MAX) {
        let (row, cause) = ((failure.position + 1).to_string(), failure.error.message.as_str());
        match causes.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, rows)) => rows.push(row),
            None => causes.push((cause, vec![row])),
        }
    }
    let describe = |(cause, rows): &(&str, Vec<String>)| {
        format!("row{} {}: {cause}", if rows.len() > 1 { "s" } else { "" }, rows.join(", "))
    };
    let mut descriptions: Vec<String> = causes.iter().map(describe).collect();
    if failures.len() > REPORTED_ROWS_MAX {
        descriptions.push("...".into());
    }
    let message = format!("{} of {count} rows were not written: {}", failures.len(), descriptions.join("; "));
    let (mut code, mut hint) = (main.error.code, main.error.hint.clone());
    if !is_whole && may_try_again {
        (code, hint) = (Code::Unknown, Some("all other rows are written: write only these again".into()));
    }
    Err(Error { hint, ..Error::new(code, message) })
}
