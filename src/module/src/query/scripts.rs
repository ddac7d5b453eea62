//! Procedures that are one transaction: `picodata.peer.script`, and the way there.
//!
//! The instance that is asked runs the script up to its first row, to learn whose that is; the master of that row runs
//! all of it.

use super::Sql;
use super::schema::{self, CatalogSchema};
use crate::bridge;
use crate::host::{Call, Deadline};
use crate::router;
use crate::router::execute::Remote;
use crate::storage;
use ::wire::message::{decode, encode};
use crud::Layout;
use crud::batch::Steps;
use crud::wire::{self, Answer};
use model::msgpack::{Reader, write_array_len, write_bin, write_nil, write_str, write_uint};
use model::{BucketId, Code, Error, Result, Routine, TableId};
use sql::front::routine::{Given, Procedure, Site};
use std::sync::Arc;

pub const DOOR: &str = "picodata.peer.script";

/// How long a procedure may take to be compiled.
const COMPILE_MS: u64 = 10_000;

/// Runs a procedure's script, which was compiled for these definitions; returns its answer.
///
/// Errors: those of its statements; `SchemaChanged` when there are others by now: the statement is judged anew then;
/// `InvalidStatement` when its rows are on several replicasets.
pub fn run(routine: &Arc<Routine>, definitions: u64, given: &Given, deadline: Deadline) -> Result<Vec<u8>> {
    run_at_rows(routine, definitions, given, deadline).map_err(|error| match error.code {
        Code::Conflict => Error { code: Code::SchemaChanged, ..error },
        _ => error,
    })
}

fn run_at_rows(routine: &Arc<Routine>, definitions: u64, given: &Given, deadline: Deadline) -> Result<Vec<u8>> {
    let procedure = compiled(routine, at_definitions(definitions)?)?;
    let (mut out, mut search) = (Vec::new(), Search::default());
    let is_over = script_of(&procedure)?.run(given, &mut search, &mut out);
    let Some(place) = search.found else { return is_over.map(|()| out) };
    let mut args = Vec::with_capacity(128);
    write_array_len(&mut args, 8);
    write_uint(&mut args, definitions);
    write_str(&mut args, &routine.name);
    match routine.id {
        // `DO`: no catalog has it.
        0 => write_bin(&mut args, &encode(&**routine)?),
        _ => write_nil(&mut args),
    }
    given.write(&mut args);
    let function = Remote { door: DOOR, here: answer, is_write: true };
    router::get()?.run_at_owner(place, &function, &args, deadline)
}

/// The schema here, which has to have the definitions that the call was judged by.
///
/// Errors: `SchemaChanged` when it is older: they are on their way; `Conflict` when it is newer.
pub(super) fn at_definitions(definitions: u64) -> Result<Arc<CatalogSchema>> {
    let schema = schema::current().ok_or_else(|| Error::new(Code::NotReady, "this instance is no member yet"))?;
    let known = schema.state.schema.version;
    if known != definitions {
        let code = if known < definitions { Code::SchemaChanged } else { Code::Conflict };
        return Err(Error::new(code, "definitions have changed since the procedure was called"));
    }
    Ok(schema)
}

/// The procedure that a call names by these definitions.
pub(super) fn routine_of(schema: &CatalogSchema, name: &str) -> Result<Arc<Routine>> {
    let known = schema.state.schema.routines.get(name).map(catalog::Shared::arc);
    known.ok_or_else(|| Error::internal(format!("these definitions have no procedure \"{name}\"")))
}

/// The procedure as compiled for this schema. Yields while it is not.
pub(super) fn compiled(routine: &Arc<Routine>, schema: Arc<CatalogSchema>) -> Result<Arc<Procedure>> {
    let sql = Sql::get()?;
    let is_named = routine.id != 0;
    let known = if is_named { sql.executor.known_procedure(&routine.name, schema.state.version) } else { None };
    if let Some(known) = known.filter(|known| known.routine.version == routine.version) {
        return Ok(known);
    }
    let routine = Arc::clone(routine);
    bridge::run(Deadline::after_ms(COMPILE_MS), async move {
        match is_named {
            true => sql.executor.procedure(&routine, &*schema),
            false => Procedure::compile(routine, &*schema).map(Arc::new),
        }
    })
}

pub(super) fn script_of(procedure: &Procedure) -> Result<&sql::front::routine::Script> {
    procedure.script.as_ref().ok_or_else(|| Error::new(Code::SchemaChanged, "the procedure is no transaction any more"))
}

/// Looks for the first row of a script that lives somewhere.
#[derive(Default)]
struct Search {
    found: Option<(TableId, BucketId)>,
}

impl Site for Search {
    fn operate(&mut self, layout: &Layout, bucket: BucketId, operation: &[u8], answer: &mut Vec<u8>) -> Result<()> {
        if layout.is_sharded() {
            self.found = Some((layout.table.id, bucket));
            return Err(Error::internal("a script was not sent on"));
        }
        let read = storage::get()?.run_one(operation);
        if let Answer::Refused(error, _) = wire::read_answer(&mut Reader::new(&read))? {
            return Err(error);
        }
        answer.extend(read);
        Ok(())
    }
}

/// The master of the script's rows.
struct Master<'a, 'b> {
    steps: &'a mut Steps<'b>,
    first: Option<BucketId>,
}

impl Site for Master<'_, '_> {
    fn operate(&mut self, layout: &Layout, bucket: BucketId, operation: &[u8], answer: &mut Vec<u8>) -> Result<()> {
        let is_first = !layout.is_sharded() || *self.first.get_or_insert(bucket) == bucket;
        (self.steps)(operation, answer).map_err(|error| match error.code {
            Code::WrongBucket if !is_first => {
                let message = format!(
                    "the procedure's rows lie on several replicasets: one of table \"{}\" is not with the first",
                    layout.table.name
                );
                Error::new(Code::InvalidStatement, message)
                    .with_hint("tables with the same sharding key keep rows that belong together on one replicaset")
            }
            _ => error,
        })
    }
}

/// `picodata.peer.script(definitions, name, routine or nil, ...)`, with what `Given::write` writes.
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let args = call.copy();
    let reply = answer(&args)?;
    call.reply(&reply)
}

fn answer(args: &[u8]) -> Result<Vec<u8>> {
    let mut reader = Reader::new(args);
    reader.array_len()?;
    let schema = at_definitions(reader.uint()?)?;
    let name = reader.str()?;
    let routine = match reader.take_nil() {
        false => Arc::new(decode::<Routine>(reader.bin()?)?),
        true => routine_of(&schema, name)?,
    };
    let procedure = compiled(&routine, schema)?;
    let script = script_of(&procedure)?;
    let given = Given::read(&mut reader, script)?;
    let mut out = Vec::new();
    storage::get()?.run_steps(|steps| script.run(&given, &mut Master { steps, first: None }, &mut out))?;
    Ok(out)
}
