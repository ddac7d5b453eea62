//! `picodata.call`: a procedure of the cluster by its name, or a Lua function on the master that owns a key.

use super::{ClusterAdapter, SqlRuntime, lua, run_alone, run_on_threads, schema};
use crate::access;
use crate::crud;
use crate::host::{Call, Deadline};
use crate::interactive;
use ::crud::request::Args;
use model::msgpack::Reader;
use model::routine::{PARAMETERS_MAX, RoutineKind};
use model::{Code, Error, Result};
use std::time::Duration;

/// `call(table, key, 'read'|'write', name, args[, opts])`. A procedure is routed by its own definition, so the key is
/// ignored for it. Only `admin` may call Lua functions.
pub fn serve_routed_function_call(call: &mut Call<'_>) -> Result<()> {
    let session = call.session();
    let mut args = Args::new(call.name(), call.args())?;
    for _ in 0..3 {
        args.optional()?;
    }
    let name = args.optional()?.and_then(|bytes| Reader::new(bytes).str().ok());
    let Some(name) = name.filter(|name| is_procedure(name)) else {
        access::require_admin(session, call.name())?;
        return crud::call::call(call);
    };
    let quoted = name.replace('"', "\"\"");
    let params = args.optional()?.unwrap_or(&[0x90]).to_vec();
    let options = args.options().map_err(|error| interactive::fail_call(session, &call.copy_args(), error))?;
    let (timeout, transaction) =
        (Duration::from_millis(options.timeout_ms()), interactive::find(session, options.transaction)?);
    let wrong = || Error::new(Code::Argument, "argument 5 of picodata.call, the arguments, must be an array");
    let count = if params == [0x80] { 0 } else { Reader::new(&params).array_len().map_err(|_| wrong())? };
    if count > PARAMETERS_MAX {
        let message = format!("a procedure takes at most {PARAMETERS_MAX} arguments, {count} are given");
        return Err(Error::new(Code::Argument, message));
    }
    if transaction.is_none()
        && let Some(result) = lua::call(session, name, &params, Deadline::after(timeout))?
    {
        return call.reply(&result.into_map());
    }
    let text = format!("CALL \"{quoted}\"({})", vec!["?"; count].join(", "));
    let params = if count == 0 { &[][..] } else { &params };
    let (sql, deadline) = (SqlRuntime::get()?, Deadline::after(timeout));
    let run = |statement: &_| {
        run_on_threads(sql, session, &text, params, ClusterAdapter::for_session(session, statement)?, None, deadline)
    };
    let result = transaction.map_or_else(|| run_alone(session, deadline, run), |it| it.run(session, deadline, run))?;
    call.reply(&result.into_map())
}

fn is_procedure(name: &str) -> bool {
    let Some(schema) = schema::current() else { return false };
    let routines = schema.state.schema.routines_named(name);
    routines.iter().any(|routine| routine.kind == RoutineKind::Procedure)
}
