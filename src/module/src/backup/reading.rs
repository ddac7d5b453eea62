//! `picodata.backup_step(step, options)`: reads one snapshot of the cluster, within a transaction of the caller.
//!
//! The snapshot ends with that transaction, and so also when the command dies, stalls or is cancelled.

use super::{missing_error, read_step, unknown_step_error};
use crate::bridge;
use crate::host::{Call, Deadline, Session};
use crate::interactive;
use crate::node::{self, propose};
use crate::router::coordinator::StatementScope;
use catalog::op::FORMAT_WITH_OPERATIONS;
use model::msgpack::{Reader, write_array_len};
use model::options::{Options, items};
use model::{Code, Error, InstanceName, Result, TableId};
use serde::Serialize;
use serde_bytes::ByteBuf;
use std::borrow::Cow;
use std::sync::Arc;
use wire::message::encode;

const STEP_MS: u64 = 15_000;
/// The most instances that one call reads from, which bounds the size of its result.
const SOURCES_MAX: usize = 16;

#[derive(Serialize)]
struct Begun<'a> {
    /// The instances to read from.
    sources: &'a [InstanceName],
    tables: Vec<TableEntry<'a>>,
    format: u8,
    /// Empty if only digests are read.
    catalog: ByteBuf,
}

#[derive(Serialize)]
struct TableEntry<'a> {
    id: TableId,
    /// See `State::table_path`.
    name: Cow<'a, str>,
}

pub fn serve_backup_step(call: &mut Call<'_>) -> Result<()> {
    let (args, deadline) = (call.copy_args(), Deadline::after_ms(STEP_MS));
    let reply = match read_step(&args)? {
        ("begin", options) => {
            let options = Options::read(Some(options), &[&["transaction", "digests_only", "table"]])?;
            in_transaction(call.session(), &options, deadline, |statement| begin(statement, &options, deadline))?
        }
        ("read", options) => {
            let options = Options::read(Some(options), &[&["transaction", "sources"]])?;
            in_transaction(call.session(), &options, deadline, |statement| read(statement, &options, deadline))?
        }
        (step, _) => return Err(unknown_step_error(step, &["begin", "read"])),
    };
    call.reply(&reply)
}

fn in_transaction(
    session: &Session,
    options: &Options<'_>,
    deadline: Deadline,
    step: impl FnOnce(&StatementScope) -> Result<Vec<u8>>,
) -> Result<Vec<u8>> {
    let scope = interactive::find(session, Some(options.required_name("transaction")?.parse()?))?;
    scope.ok_or_else(|| missing_error("transaction"))?.run(session, deadline, step)
}

fn begin(statement: &StatementScope, options: &Options<'_>, deadline: Deadline) -> Result<Vec<u8>> {
    propose::await_format(node::get()?, FORMAT_WITH_OPERATIONS, deadline)?;
    let only = options.integer("table", 0..=TableId::MAX.into())?;
    let with_rows = options.flag("digests_only")? != Some(true);
    let scans = statement.open_backup_scans(only, with_rows, deadline)?;
    let mut state = Arc::new(scans.state.without_transactions());
    if state.temporary_schemas().next().is_some() {
        state = Arc::new(bridge::run(deadline, async move { state.without_temporary_schemas() })?);
    }
    if let Some(restore) = state.restores.unfinished().filter(|_| with_rows) {
        return Err(restore.unfinished_error());
    }
    let tables = state.all_tables().filter(|table| only.is_none_or(|only| only == table.id));
    encode(&Begun {
        sources: &scans.instances,
        tables: tables.map(|table| TableEntry { id: table.id, name: state.table_path(table) }).collect(),
        format: state.format.0,
        catalog: if with_rows { state.to_bytes()?.into() } else { ByteBuf::new() },
    })
}

/// Returns an array with the next chunk of each source.
fn read(statement: &StatementScope, options: &Options<'_>, deadline: Deadline) -> Result<Vec<u8>> {
    let name = |item| Reader::new(item).str().map(InstanceName::from);
    let sources = items(options.array("sources")?)?.into_iter().map(name).collect::<Result<Vec<_>>>()?;
    if sources.len() > SOURCES_MAX {
        return Err(Error::new(Code::LimitExceeded, format!("one step reads at most {SOURCES_MAX} sources")));
    }
    let chunks = statement.read_backup_scans(sources, deadline)?;
    let mut reply = Vec::with_capacity(chunks.iter().map(Vec::len).sum::<usize>() + 3);
    write_array_len(&mut reply, chunks.len());
    chunks.iter().for_each(|chunk| reply.extend_from_slice(chunk));
    Ok(reply)
}
