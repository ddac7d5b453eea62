//! Calls Lua procedures: routes each call to the master chosen by its ON TABLE clause, and serves `picodata.peer.lua`.

use super::scripts::{routine_of, schema_at_version};
use super::{lua_calls, schema};
use crate::access;
use crate::host::{Call, Deadline, Session, audit};
use crate::interactive::binding;
use crate::router::coordinator::StatementScope;
use crate::router::{self, execute::RemoteFunction};
use crate::storage::procedure::FunctionMode;
use crate::storage::{self, procedure::mark_not_retryable, programs};
use model::access::ADMIN;
use model::msgpack::{self, Reader};
use model::routine::{Language, Routine};
use model::{BucketId, Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, RoleId, TableId, Value};
use sql::front::routine::lua::{bind_arguments, decode_result};
use sql::result::StatementResult;

pub const LUA_RPC: &str = "picodata.peer.lua";

/// Runs a procedure with the privileges of a role. `definitions` is the schema version in which the call was
/// authorized.
///
/// Errors: those of its body; `SchemaChanged` when the schema version has changed.
pub fn run(routine: &Routine, definitions: u64, values: &[Value], role: RoleId, deadline: Deadline) -> Result<Vec<u8>> {
    let place = target_bucket(routine, values)?;
    let mut args = Vec::with_capacity(128);
    msgpack::write_array_len(&mut args, 7);
    msgpack::write_uint(&mut args, definitions);
    msgpack::write_str(&mut args, &routine.name);
    msgpack::write_uint(&mut args, role.into());
    match place {
        Some((_, bucket)) => msgpack::write_uint(&mut args, bucket.into()),
        None => msgpack::write_nil(&mut args),
    }
    msgpack::write_array_len(&mut args, values.len());
    values.iter().for_each(|value| value.write_external(&mut args));
    msgpack::write_uint(&mut args, (deadline.left_s() * 1e3) as u64);
    match audit::client() {
        Some(client) => msgpack::write_bin(&mut args, client.as_bytes()),
        None => msgpack::write_nil(&mut args),
    }
    let result = match place {
        Some((table, bucket)) => {
            let function = RemoteFunction { endpoint: LUA_RPC, local: execute, is_write: true };
            router::get()?.run_at_owner(table, bucket, &function, &args, deadline)
        }
        None => execute(&args),
    };
    result.map_err(|error| match error.code {
        Code::Conflict => Error { code: Code::SchemaChanged, ..error },
        _ => error,
    })
}

/// Runs a procedure as a part of the statement that calls it, in an open transaction. It runs on this instance whatever
/// its ON TABLE says, because the coordinator of the transaction must make its calls.
///
/// Errors: those of its body, which fail the statement; `SchemaChanged` when the schema version has changed.
pub fn run_in_transaction(
    caller: &StatementScope,
    routine: &Routine,
    definitions: u64,
    values: Vec<Value>,
    role: RoleId,
    deadline: Deadline,
) -> Result<Vec<u8>> {
    if caller.transaction.has_draft() {
        let message = "a Lua procedure cannot be called in a transaction that has changed the schema";
        return Err(
            Error::new(Code::Unsupported, message).with_hint("commit first: Lua sees only committed definitions")
        );
    }
    if schema::current().is_none_or(|schema| schema.state.schema.version != definitions) {
        return Err(Error::new(Code::SchemaChanged, "the schema has changed since the call was authorized"));
    }
    let (mut args, bound) = (Vec::new(), caller.clone());
    Value::Array(values).write_external(&mut args);
    let result =
        programs::run_on_new_fiber(routine, &args, role, deadline, |body| binding::run_procedure(bound, body))?;
    // The changes of an interrupted body are rolled back, so its outcome is known.
    let code = if deadline.has_passed() { Code::Timeout } else { Code::Cancelled };
    let result = result.map_err(|error| if error.code == Code::Unknown { Error { code, ..error } } else { error });
    result.map_err(|error| caller.fail_if_open(error)).and_then(|rows| caller.check().map(|()| rows))
}

/// Calls a Lua procedure without using worker threads. Returns None when the name is not a Lua procedure, or when the
/// schema has changed meanwhile.
///
/// Errors: `AccessDenied`; as `run`.
pub fn call(session: &Session, name: &str, params: &[u8], deadline: Deadline) -> Result<Option<StatementResult>> {
    let Some(schema) = schema::current() else { return Ok(None) };
    let state = &schema.state;
    // An overloaded name is left to CALL, which chooses by the arguments.
    let is_only = || state.schema.routines_named(name).len() == 1;
    let routine = state.schema.routines.get(name).filter(|routine| routine.language == Language::Lua && is_only());
    let Some(routine) = routine else { return Ok(None) };
    let caller = access::caller(session)?;
    if let Some(caller) = &caller {
        caller.check_privileges(
            state,
            &[RequiredRights { on: PrivilegeTarget::Routine(name.to_owned()), rights: Rights::EXECUTE }],
        )?;
    }
    let role = match routine.as_owner {
        true => state.access.role(state.owner_of_routine(name))?.id,
        false => caller.map_or(ADMIN, |caller| caller.identity.role),
    };
    let mut reader = Reader::new(params);
    let count = if params == [0x80] { 0 } else { reader.array_len()? };
    let values = (0..count).map(|_| reader.value()).collect::<Result<Vec<_>>>()?;
    let arguments = bind_arguments(routine, values)?;
    let returned =
        match lua_calls::run_on_current_fiber(|| run(routine, state.schema.version, &arguments, role, deadline)) {
            Err(error) if error.code == Code::SchemaChanged => return Ok(None),
            returned => returned?,
        };
    decode_result(routine, &returned).map(Some)
}

/// The bucket of the key that ON TABLE names.
///
/// Errors: `SchemaChanged` when the table has changed; errors for values that are not a valid key.
fn target_bucket(routine: &Routine, values: &[Value]) -> Result<Option<(TableId, BucketId)>> {
    let Some(place) = &routine.place else { return Ok(None) };
    let snapshot = router::get()?.routes();
    let route = snapshot.table(&place.table)?;
    let table = &route.layout.table;
    let key = table.sharding_key().filter(|key| key.len() == place.parameters.len()).ok_or_else(|| {
        let message =
            format!("the sharding key of \"{}\" does not match ON TABLE of procedure \"{}\"", table.name, routine.name);
        Error::new(Code::InvalidStatement, message).with_hint("CREATE OR REPLACE the procedure")
    })?;
    let mut stored = Vec::with_capacity(key.len());
    for (name, column) in place.parameters.iter().zip(key) {
        let at = routine.parameters.iter().position(|parameter| parameter.name == *name);
        let value = at.and_then(|at| values.get(at)).cloned().unwrap_or(Value::Null);
        let mut bytes = Vec::new();
        let column = &table.columns[*column];
        model::precision::fit(value.coerce(column.ty)?, column.spelling)?.write_stored(&mut bytes);
        stored.push(bytes);
    }
    let stored: Vec<&[u8]> = stored.iter().map(Vec::as_slice).collect();
    Ok(Some((table.id, route.writer().bucket_of_stored_values(&stored)?)))
}

/// `picodata.peer.lua(definitions, name, role, bucket or nil, arguments[, milliseconds, client or nil])`
pub fn serve_peer_procedure_call(call: &mut Call<'_>) -> Result<()> {
    let args = call.copy_args();
    let reply = execute(&args)?;
    call.reply(&reply)
}

fn execute(args: &[u8]) -> Result<Vec<u8>> {
    let mut reader = Reader::new(args);
    let has_client = reader.array_len()? > 6;
    let schema = schema_at_version(model::DatabaseId::MAIN, reader.uint()?)?;
    let routine = routine_of(&schema, reader.str()?)?;
    let role = RoleId::try_from(reader.uint()?).map_err(|_| Error::internal("a role id is out of range"))?;
    let bucket = if reader.take_nil() { None } else { BucketId::try_from(reader.uint()?).ok() };
    let arguments = reader.raw()?;
    // Older builds send no timeout.
    let deadline = if reader.is_empty() { Deadline::NEVER } else { Deadline::after_ms(reader.uint()?) };
    let run =
        || programs::run_on_new_fiber(&routine, arguments, role, deadline, |body| body())?.map_err(mark_not_retryable);
    let client = if has_client && !reader.take_nil() { Some(audit::Client::from_bytes(reader.bin()?)) } else { None };
    let run = || audit::with_client(client.clone(), run);
    match bucket {
        Some(bucket) => storage::get()?.run_function(bucket, schema.state.placement.switched, FunctionMode::Write, run),
        None => run(),
    }
}
