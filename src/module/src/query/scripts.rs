//! Runs SQL procedures that compile to a single transaction (scripts), and serves `picodata.peer.script`.
//!
//! The instance that receives the call runs the script up to its first sharded row, to find that row's owner. The
//! owner's master then runs the whole script as one box transaction. If that meets a lock, a constraint or a row of
//! another replicaset, the script runs again on the first instance, step by step in an open transaction.

use super::SqlRuntime;
use super::databases;
use super::schema::{self, CatalogSchema};
use crate::bridge;
use crate::host::{Call, Deadline, TimeSlice};
use crate::router;
use crate::router::coordinator::{ReadLocks, StatementScope};
use crate::router::execute::RemoteFunction;
use crate::router::operations::{needs_transaction, needs_transaction_error};
use crate::storage;
use ::wire::message::{decode, encode};
use crud::Layout;
use crud::batch::StepRunner;
use crud::wire::{self, OpResponse};
use model::msgpack::{Reader, write_bin, write_nil, write_str, write_uint};
use model::{BucketId, Code, DatabaseId, Error, Result, Routine, TableId};
use sql::cluster::ScriptInput;
use sql::front::routine::{Procedure, Script, ScriptStorage};
use sql::result::StatementResult;
use std::sync::Arc;

pub const SCRIPT_RPC: &str = "picodata.peer.script";

/// The timeout for compiling a procedure.
const COMPILE_MS: u64 = 10_000;

/// Runs a procedure's script and returns its result. `definitions` is the schema version that it was compiled for.
///
/// Errors: those of its statements; `SchemaChanged` when the schema version has changed, after which the statement is
/// authorized again.
pub fn run(
    statement: &StatementScope,
    routine: &Arc<Routine>,
    database: DatabaseId,
    definitions: u64,
    input: &ScriptInput,
    deadline: Deadline,
) -> Result<StatementResult> {
    let in_transaction = || {
        let procedure = compiled_procedure(routine, schema_at_version(database, definitions)?)?;
        statement.open(deadline)?;
        let script = script_of(&procedure)?;
        let mut site = TransactionSite {
            statement,
            script,
            deadline,
            unchecked: None,
            operations: 0,
            slice: TimeSlice::default(),
        };
        script.run(input, &mut site).and_then(|result| statement.check_constraints(deadline).map(|()| result))
    };
    let result = match (!statement.is_open()).then(|| run_at_rows(routine, database, definitions, input, deadline)) {
        Some(Err(error)) if needs_transaction(&error) => in_transaction(),
        result => result.unwrap_or_else(in_transaction),
    };
    result.map_err(|error| match error.code {
        Code::Conflict => Error { code: Code::SchemaChanged, ..error },
        _ => error,
    })
}

const OPERATIONS_PER_YIELD: usize = 256;

/// Runs each step of a script on the owner of its row, in an open transaction.
struct TransactionSite<'s> {
    statement: &'s StatementScope,
    script: &'s Script,
    deadline: Deadline,
    /// The table of the inserts whose constraints are not checked yet. The rows of one INSERT may refer to each other.
    unchecked: Option<TableId>,
    operations: usize,
    slice: TimeSlice,
}

impl ScriptStorage for TransactionSite<'_> {
    fn operate(&mut self, layout: &Layout, bucket: BucketId, operation: &[u8], response: &mut Vec<u8>) -> Result<()> {
        let inserts_into = (operation.get(1) == Some(&(wire::OpKind::Insert as u8))).then_some(layout.table.id);
        if inserts_into.is_none() || self.unchecked != inserts_into {
            self.statement.check_constraints(self.deadline)?;
        }
        self.unchecked = inserts_into;
        // A client's transaction may keep its locks for long, so the privilege to read must not be enough to take them.
        let transaction = &self.statement.transaction;
        let locks_reads = !transaction.is_interactive || self.script.changes_rows_of(layout.table.id);
        let is_get = operation.get(1) == Some(&(wire::OpKind::Get as u8));
        response.extend(if is_get && transaction.has_snapshot() && (!locks_reads || transaction.is_read_only()) {
            router::get()?.get_at_snapshot(self.statement, &layout.table, bucket, operation, self.deadline)?
        } else {
            let read_locks = if locks_reads { ReadLocks::Take } else { ReadLocks::Skip };
            self.statement.run_step(&layout.table, bucket, operation, read_locks, self.deadline)?
        });
        // An operation on this instance's own rows does not yield by itself.
        self.operations += 1;
        if self.operations.is_multiple_of(OPERATIONS_PER_YIELD) {
            crate::host::fiber::sleep_zero();
        }
        self.slice.yield_if_over(self.deadline)
    }

    fn yields(&self) -> bool {
        true
    }
}

fn run_at_rows(
    routine: &Arc<Routine>,
    database: DatabaseId,
    definitions: u64,
    input: &ScriptInput,
    deadline: Deadline,
) -> Result<StatementResult> {
    let procedure = compiled_procedure(routine, schema_at_version(database, definitions)?)?;
    let (script, mut search) = (script_of(&procedure)?, OwnerSearch::default());
    let local_result = script.run(input, &mut search);
    let Some(place) = search.found else { return local_result };
    let mut args = Vec::with_capacity(128);
    databases::begin_arguments(&mut args, database, 8);
    write_uint(&mut args, definitions);
    write_str(&mut args, &routine.name);
    match routine.id {
        // A `DO` block is not in the catalog, so it is sent with the call.
        0 => write_bin(&mut args, &encode(&**routine)?),
        _ => write_nil(&mut args),
    }
    input.write(&mut args);
    let (table, bucket) = place;
    let function = RemoteFunction { endpoint: SCRIPT_RPC, local: execute, is_write: true };
    script.decode_result(&router::get()?.run_at_owner(table, bucket, &function, &args, deadline)?)
}

/// Returns the local schema, which must have the version in which the call was authorized.
///
/// Errors: `SchemaChanged` when it is older and will catch up; `Conflict` when it is newer.
pub(super) fn schema_at_version(database: DatabaseId, definitions: u64) -> Result<Arc<CatalogSchema>> {
    let schema = schema::of_database(database).ok_or_else(schema::not_ready_error)?;
    let known = schema.state.schema.version;
    if known != definitions {
        let code = if known < definitions { Code::SchemaChanged } else { Code::Conflict };
        return Err(Error::new(code, "schema definitions have changed since the procedure was called"));
    }
    Ok(schema)
}

/// Looks up a procedure by name.
pub(super) fn routine_of(schema: &CatalogSchema, name: &str) -> Result<Arc<Routine>> {
    let known = schema.state.schema.routines.get(name).map(catalog::Shared::arc);
    known.ok_or_else(|| Error::internal(format!("this schema version has no procedure \"{name}\"")))
}

/// Returns the procedure compiled for this schema. Yields if it must be compiled first.
pub(super) fn compiled_procedure(routine: &Arc<Routine>, schema: Arc<CatalogSchema>) -> Result<Arc<Procedure>> {
    let sql = SqlRuntime::get()?;
    let is_named = routine.id != 0;
    let known = if is_named { sql.executor.cached_procedure(&routine.name, &*schema) } else { None };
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
    procedure
        .script
        .as_ref()
        .ok_or_else(|| Error::new(Code::SchemaChanged, "the procedure was changed and is no longer one transaction"))
}

/// Runs a script up to its first sharded row, and records that row's bucket.
#[derive(Default)]
struct OwnerSearch {
    found: Option<(TableId, BucketId)>,
}

impl ScriptStorage for OwnerSearch {
    fn operate(&mut self, layout: &Layout, bucket: BucketId, operation: &[u8], response: &mut Vec<u8>) -> Result<()> {
        if layout.is_sharded() {
            self.found = Some((layout.table.id, bucket));
            return Err(Error::internal("a procedure was not forwarded to the replicaset that owns its rows"));
        }
        let read = storage::get()?.run_one(operation);
        if let OpResponse::Refused(error, _) = wire::read_response(&mut Reader::new(&read))? {
            return Err(error);
        }
        response.extend(read);
        Ok(())
    }
}

/// Runs a script on the master that owns its rows.
struct MasterSite<'a, 'b> {
    steps: &'a mut StepRunner<'b>,
    first: Option<BucketId>,
}

impl ScriptStorage for MasterSite<'_, '_> {
    fn operate(&mut self, layout: &Layout, bucket: BucketId, operation: &[u8], response: &mut Vec<u8>) -> Result<()> {
        let is_first = !layout.is_sharded() || *self.first.get_or_insert(bucket) == bucket;
        (self.steps)(operation, response).map_err(|error| match error.code {
            Code::WrongBucket if !is_first => {
                let message = format!(
                    "the procedure's rows are on several replicasets: a row of table \"{}\" is not on the \
                     replicaset of the first row",
                    layout.table.name
                );
                needs_transaction_error(Error::new(Code::InvalidStatement, message))
            }
            _ => storage::locked_as_needs_transaction(error),
        })
    }
}

/// `picodata.peer.script(definitions, name, routine or nil, ...)`, where the rest is the call's encoded inputs.
/// Returns the result in the form of `picodata.sql`.
pub fn serve_run_script(call: &mut Call<'_>) -> Result<()> {
    let args = call.copy_args();
    let reply = execute(&args)?;
    call.reply(&reply)
}

fn execute(args: &[u8]) -> Result<Vec<u8>> {
    let mut reader = Reader::new(args);
    let schema = schema_at_version(databases::read_leading(&mut reader)?, reader.uint()?)?;
    let name = reader.str()?;
    let routine = match reader.take_nil() {
        false => Arc::new(decode::<Routine>(reader.bin()?)?),
        true => routine_of(&schema, name)?,
    };
    let procedure = compiled_procedure(&routine, schema)?;
    let script = script_of(&procedure)?;
    let input = script.read_input(&mut reader)?;
    let mut out = Vec::new();
    storage::get()?.run_steps(storage::BoxStore::for_routers(), |steps| {
        out = script.run(&input, &mut MasterSite { steps, first: None })?.into_map();
        Ok(())
    })?;
    Ok(out)
}
