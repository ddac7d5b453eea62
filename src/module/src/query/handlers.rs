//! SQL inside a task's transaction: statements that address rows by primary key, and procedures that serve as task
//! handlers.

use super::arguments::Arguments;
use super::{point, point_plan, schema, scripts};
use crate::access::temporary;
use crate::crud::atomic;
use crate::host::lua::script::LuaError;
use crate::host::session::Settings;
use crate::host::{Deadline, clock, random, session};
use crate::node::{self, TIMEOUT_DEFAULT};
use crate::router::{self, sequences};
use crate::storage::programs;
use crud::Layout;
use model::access::ADMIN;
use model::msgpack::Reader;
use model::options::items;
use model::routine::Language;
use model::{BucketId, Code, Error, ExecutorChoice, Result, Rights, RoleId, Routine, Value};
use sql::cluster::ScriptInput;
use sql::front::exec::transaction::read_result;
use sql::front::point::{BindOutcome, BoundPlan};
use sql::front::routine::{Procedure, ScriptStorage, lua};
use sql::result::StatementResult;
use std::sync::Arc;

/// Runs a statement with the privileges of a role; `args` are those of `picodata.sql`. Never waits.
///
/// Errors: `Unsupported` unless it addresses rows by primary key; `AccessDenied`; the statement's own.
pub fn run_point_statement(args: &[u8], by: RoleId) -> Result<StatementResult> {
    let Arguments { text, params, settings, database } = Arguments::read(args, Settings::default())?;
    if settings.executor == ExecutorChoice::DataFusion {
        return Err(Error::new(Code::Unsupported, "DataFusion cannot run a statement in the transaction of a task"));
    }
    if database.is_some() {
        return Err(atomic::forbidden_in_task("the option database was used"));
    }
    if settings.transaction.is_some() {
        return Err(atomic::forbidden_in_task("another transaction was used"));
    }
    let snapshot = router::get()?.routes();
    let not_by_key = || {
        let message = "the transaction of a task takes only valid statements that address rows by primary key";
        Error::new(Code::Unsupported, message).with_hint(
            "try it between BEGIN and COMMIT, which takes the same; run other statements, and those that fire \
             triggers, in `compute`, and submit tasks with tx.submit",
        )
    };
    let compiled = point_plan(None, text, snapshot.schema_version).ok_or_else(not_by_key)?;
    let plan = compiled.as_ref().as_ref().ok_or_else(not_by_key)?;
    temporary::check_use(None, &plan.layout.table.name, Rights::NONE)?;
    if by != ADMIN {
        let state = node::get()?.state();
        state.check_table_privileges(&state.caller_identity(by)?, &plan.layout.table, point::required_rights(plan))?;
    }
    let mut bound = BoundPlan::default();
    let writer = snapshot.table_by_id(plan.layout.table.id)?.writer();
    if plan.bind(params, &writer, &mut bound)? == BindOutcome::NeedsEngine {
        return Err(not_by_key().with_hint("pass values of the columns' own types"));
    }
    // Send one operation, so that a statement on several rows fails as a whole.
    let mut operation = Vec::new();
    crud::wire::write_transaction_head(&mut operation, bound.len());
    for at in 0..bound.len() {
        atomic::check_bucket(&plan.layout.table, bound.item(at).1)?;
        plan.write_operation(&bound, at, &mut operation);
    }
    let responses = step(&plan.layout, &operation)?;
    let mut responses = Reader::new(&responses);
    responses.array_len().and_then(|_| responses.array_len())?;
    read_result(plan, &bound, &mut responses)
}

/// Runs an operation in the task's transaction. No write check is needed: plans and scripts never write global tables.
fn step(layout: &Layout, operation: &[u8]) -> Result<Vec<u8>> {
    atomic::check_table_allowed(&layout.table, Rights::NONE)?;
    atomic::run_in_current_transaction(&layout.table, operation)
        .unwrap_or_else(|| Err(Error::internal("no transaction is running")))
}

struct TaskSite;

impl ScriptStorage for TaskSite {
    fn operate(&mut self, layout: &Layout, bucket: BucketId, operation: &[u8], response: &mut Vec<u8>) -> Result<()> {
        atomic::check_bucket(&layout.table, bucket)?;
        step(layout, operation).map(|bytes| response.extend(bytes))
    }
}

/// A prepared procedure call: everything that may yield has already been done.
pub enum ProcedureCall {
    Script(Arc<Procedure>, ScriptInput),
    Lua { routine: Arc<Routine>, args: Vec<u8>, role: RoleId },
}

impl ProcedureCall {
    /// Prepares a call as `by` would make it, with a MessagePack array of arguments. May yield.
    ///
    /// Errors: those of CALL; `Unsupported` for a procedure that is not one transaction.
    pub fn prepare(name: &str, args: &[u8], by: RoleId) -> Result<Self> {
        let schema = schema::current()
            .ok_or_else(|| Error::new(Code::NotReady, "this instance is not part of a cluster yet"))?;
        let state = Arc::clone(&schema.state);
        let routine = state.schema.routine(name)?.arc();
        let values = items(args)?.into_iter().map(|value| Reader::new(value).value()).collect::<Result<_>>()?;
        let arguments = lua::bind_arguments(&routine, values)?;
        let id_of = |role: Option<&str>| role.map_or(Ok(by), |role| state.access.role(role).map(|role| role.id));
        if routine.language == Language::Lua {
            let (mut args, role) = (Vec::new(), id_of(routine.as_owner.then(|| state.owner_of_routine(name)))?);
            Value::Array(arguments).write_external(&mut args);
            return Ok(Self::Lua { routine, args, role });
        }
        let procedure = scripts::compiled_procedure(&routine, schema)?;
        let script = procedure.script.as_ref().ok_or_else(|| {
            Error::new(
                Code::Unsupported,
                format!("procedure \"{name}\" is not one transaction, so it cannot handle tasks"),
            )
            .with_hint(
                "use only statements by primary key that fire no trigger, or call it from the `compute` of a role",
            )
        })?;
        for (role, needs) in &script.needs {
            temporary::check_needs(None, needs)?;
            state.check_privileges(&state.caller_identity(id_of(role.as_deref())?)?, needs)?;
        }
        let uuids = (0..script.uuid_count()).map(|_| random::bytes()).collect::<Result<Vec<_>>>()?.concat();
        let take = |(_, sequence): &(usize, _)| {
            sequences::next_values(sequence, 1, None, None, Deadline::after(TIMEOUT_DEFAULT))
        };
        let numbers = script.sequences.iter().map(take).collect::<Result<Vec<_>>>()?.concat();
        let user = state.access.name_of(by).to_owned();
        Ok(Self::Script(procedure, ScriptInput { arguments, user, now_us: clock::wall_us(), uuids, numbers }))
    }

    /// Runs the procedure and returns the same result as CALL.
    pub fn run(&self) -> Result<StatementResult, LuaError> {
        Ok(match self {
            Self::Script(procedure, input) => scripts::script_of(procedure)?.run(input, &mut TaskSite)?,
            Self::Lua { routine, args, role } => {
                lua::decode_result(routine, &session::acting_as(*role, || programs::run(routine, args))?)?
            }
        })
    }
}
