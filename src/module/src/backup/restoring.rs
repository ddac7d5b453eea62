//! `picodata.restore_step(step, options)`: the steps of a restore, each of which may be repeated.
//!
//! `catalog::restore` describes their effects on the catalog.

use super::{cancelling, loading, read_step, required_bytes, required_number, unknown_step_error};
use crate::host::{Call, Deadline, failpoint};
use crate::node::{self, Node, propose, schema_change};
use crate::roles;
use crate::storage::spaces;
use catalog::op::FORMAT_WITH_OPERATIONS;
use catalog::restore::{Overrides, Restore, RestoreOp, RestoreRequest};
use catalog::{CasGuard, Op, State};
use model::options::{Options, string_map};
use model::{Code, Error, Result, SchemaChange, Table};
use serde::Serialize;
use wire::message::encode;

const STEP_MS: u64 = 30_000;

#[derive(Serialize)]
struct Begun {
    #[serde(flatten)]
    record: Restore,
    /// The lines that the command prints when the restore is finished.
    remarks: Vec<String>,
}

pub fn serve_restore_step(call: &mut Call<'_>) -> Result<()> {
    let (node, args, deadline) = (node::get()?, call.copy_args(), Deadline::after_ms(STEP_MS));
    let (step, options) = read_step(&args)?;
    let read = |known: &[&str]| Options::read(Some(options), &[known]);
    let propose = |op| node.propose(Op::Restore(op), deadline).map(drop);
    match step {
        "begin" => call.reply(&begin(node, &read(&["backup", "catalog", "files", "table", "as", "tiers"])?, deadline)?),
        "resume" => call.reply(&resume(node, required_number(&read(&["id"])?, "id")?, deadline)?),
        "rows" => {
            let options = read(&["id", "table", "rows"])?;
            let (id, table) = (required_number(&options, "id")?, required_number(&options, "table")?);
            loading::load(id, table, required_bytes(&options, "rows")?, deadline)
        }
        "loaded" => {
            let options = read(&["id", "file"])?;
            propose(RestoreOp::Loaded {
                id: required_number(&options, "id")?,
                file: required_number(&options, "file")?,
            })?;
            failpoint::trigger("restore.loaded");
            Ok(())
        }
        "reload" => propose(RestoreOp::Reload { id: required_number(&read(&["id"])?, "id")? }),
        "finish" => {
            let id = required_number(&read(&["id"])?, "id")?;
            if !node.state().restores.last.as_ref().is_some_and(|last| last.id == id && last.is_finished) {
                failpoint::trigger("restore.finishing");
                propose(RestoreOp::Finish { id })?;
            }
            roles::await_roles_everywhere(node, deadline)?;
            // Catch up, so that the roles' status, which is read next, includes failures on other instances.
            node.catch_up(deadline)
        }
        "cancel" => {
            read(&[])?;
            call.reply(&encode(&cancelling::cancel(node, deadline)?)?)
        }
        _ => Err(unknown_step_error(step, &["begin", "resume", "rows", "loaded", "reload", "finish", "cancel"])),
    }
}

/// Begins a restore, unless the last one has the same options. Returns as `resume` does, with remarks.
fn begin(node: &'static Node, options: &Options<'_>, deadline: Deadline) -> Result<Vec<u8>> {
    let request = read_request(options)?;
    propose::await_format(node, FORMAT_WITH_OPERATIONS, deadline)?;
    node.catch_up(deadline)?;
    let find = || node.state().restores.last.clone().filter(|last| last.request == request);
    let (state, catalog) = (node.state(), required_bytes(options, "catalog")?);
    let backup = state.decode_backup(catalog)?;
    let vshard_ids = state.check_restored_vshard_ids(&backup, &request);
    if find().is_none() {
        let (steps, after) = state.plan_restore(&request, catalog)?;
        if !node.config.compat.is_empty() {
            vshard_ids.clone()?;
        }
        if request.table.is_none() && state.restores.cancelled.is_some() {
            cancelling::await_cleared(node, &state, deadline)?;
        }
        let mut restored = after.all_tables().filter(|table| state.table_named_like(table).is_none());
        restored.try_for_each(|table| check_space_is_free(table, &state.in_database(table.location.database)))?;
        for step in steps {
            match step {
                RestoreOp::Begin(_) => propose_begin(node, &step, &state, deadline)?,
                _ => drop(node.propose(Op::Restore(step), deadline)?),
            }
        }
    }
    schema_change::await_spaces(node, deadline)?;
    let mut remarks = match &request.table {
        Some((name, new_name)) => table_remarks(&backup, name, &node.state(), new_name)?,
        None => state.restore_remarks(&backup, &request),
    };
    remarks.extend(vshard_ids.err().map(|error| error.message));
    encode(&find().map(|record| Begun { record, remarks }))
}

fn table_remarks(backup: &State, name: &str, state: &State, new_name: &str) -> Result<Vec<String>> {
    let ((from, name), (to, new_name)) = (backup.split_table_path(name), state.split_table_path(new_name));
    let backup = &backup.in_database(from);
    let saved = backup.schema.table(name)?;
    let mut statements = pgcatalog::dependents::dependent_statements(backup, saved);
    if let Some(restored) = state.schema_in(to).tables.get(new_name) {
        statements.extend(pgcatalog::dependents::missing_triggers(backup, saved, restored));
    }
    let title = (!statements.is_empty()).then(|| format!("not restored with table \"{name}\":"));
    Ok(title.into_iter().chain(statements.iter().map(|statement| format!("    {statement};"))).collect())
}

/// Proposes `Begin`, provided that the cluster still has the uploaded overrides. They cannot change afterwards.
///
/// Errors: `Conflict` if they have changed, or another restore was cancelled meanwhile; the command then begins again.
fn propose_begin(node: &Node, begin: &RestoreOp, planned_on: &State, deadline: Deadline) -> Result<()> {
    loop {
        let state = node.state();
        if state.restores.cancelled != planned_on.restores.cancelled {
            return Err(Error::new(Code::Conflict, "another restore was cancelled while this one began"));
        }
        if Overrides::of(&state) != Overrides::of(planned_on) {
            return Err(Error::new(Code::Conflict, "queues or privileges were changed while the restore began"));
        }
        let guard = Some(CasGuard::Catalog(state.version));
        match propose::with_cas_guard(guard, || node.propose(Op::Restore(begin.clone()), deadline)) {
            // Retry if the catalog has changed: an unrelated entry, such as a bucket move, fails the guard too.
            Err(error) if error.code == Code::Conflict && !deadline.has_passed() => {
                node.catch_up(deadline)?;
                if node.state().version == state.version {
                    return Err(error);
                }
            }
            outcome => return outcome.map(drop),
        }
    }
}

/// Returns the record of a restore, when the masters have its spaces; nil if it was cancelled.
fn resume(node: &'static Node, id: u64, deadline: Deadline) -> Result<Vec<u8>> {
    node.catch_up(deadline)?;
    schema_change::await_spaces(node, deadline)?;
    encode(&node.state().restores.last.as_ref().filter(|last| last.id == id))
}

/// A restore is not rolled back when a master cannot create a space, so it must not begin.
fn check_space_is_free(table: &Table, state: &State) -> Result<()> {
    let hint = "drop or rename that space on all masters; --as renames a single table";
    let named = node::names::check_schema_change(&SchemaChange::CreateTable { table: table.clone() }, state);
    named.map_err(|error| if error.code == Code::AlreadyExists { error.with_hint(hint) } else { error })?;
    let Some(space) = spaces::find_space(table.id)? else { return Ok(()) };
    let message =
        format!("table \"{}\" needs id {}, which space \"{}\" has", table.name, table.id, spaces::name_of(&space)?);
    Err(Error::new(Code::AlreadyExists, message).with_hint("drop that space on all masters, and run the command again"))
}

fn read_request(options: &Options<'_>) -> Result<RestoreRequest> {
    let table = match (options.short_string("table")?, options.short_string("as")?) {
        (None, Some(_)) => return Err(Error::new(Code::Argument, "option \"as\" needs option \"table\"")),
        (name, new_name) => name.map(|name| (name.to_owned(), new_name.unwrap_or(name).to_owned())),
    };
    let tiers = options.raw("tiers").map(string_map).transpose()?.unwrap_or_default();
    Ok(RestoreRequest {
        backup: options.required_name("backup")?.to_owned(),
        files: required_number(options, "files")?,
        table,
        tiers: tiers.into_iter().map(|(from, to)| (from.into(), to.into())).collect(),
    })
}
