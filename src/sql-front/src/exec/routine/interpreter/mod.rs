//! Runs a body step by step on the instance of the call.
//!
//! An `Interpreter` lasts for one call. Its statements run in the call's `RoutineScope`, which decides about their
//! privileges and their transaction.
//!
//! | | |
//! |---|---|
//! | `control`, `loops` | blocks, conditions and jumps; all loops |
//! | `expressions`, `assignments`, `appends` | read and write variables |
//! | `trees`, `calls`, `cache` | evaluate typed trees; call their functions; run steps without a lookup |
//! | `query_calls` | runs the functions that a query calls |
//! | `statements`, `dynamic`, `cursors` | SQL statements and their rows; EXECUTE; cursors |
//! | `writes`, `positioned` | compute the values of a write without a query; WHERE CURRENT OF |
//! | `record_types` | the types that a RECORD takes from a statement |
//! | `signature_types` | domains and the catalog's types in results and variables |
//! | `errors` | RAISE, handlers and diagnostics |
//! | `results`, `void_results` | the rows that the routine returns |
//! | `triggers` | the variables and the transition tables of a trigger |
//! | `memory` | the limits on what a call holds |

mod appends;
mod assignments;
mod cache;
mod calls;
mod control;
mod cursors;
mod dynamic;
mod errors;
mod expressions;
mod loops;
mod memory;
mod positioned;
mod query_calls;
mod record_types;
mod results;
mod signature_types;
mod statements;
mod trees;
mod triggers;
mod void_results;
mod writes;

pub(super) use cache::ExpressionCache;
pub(super) use expressions::holds;
pub(in crate::exec) use query_calls::FunctionCalls;

use super::call_stack::CallFrame;
use super::scope::RoutineScope;
use crate::body::datum::{Datum, Scalar};
use crate::body::{Body, Jump, Place, Target};
use crate::exec::Execution;
use crate::expand::variables::Input;
use crate::routine::Procedure;
use crate::routine::compiled::{CompiledBody, StoredType};
use crate::routine::formula::BodyKind;
use crate::routine::formula::Inputs;
use crate::routine::values::{needs_no_conversion, record_of};
use crate::trigger_call::TriggerCall;
use cursors::Cursors;
use errors::HandledError;
use memory::Memory;
use model::routine::{Language, Routine};
use model::rules::SqlRules;
use model::{ColumnType, Result, Value};
use results::ResultRows;
use scalar::text_format::split_row;
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use std::sync::Arc;

/// The way in which a step or a list of steps has ended, other than by an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Next,
    Jump(Jump),
    Return,
}

pub(super) struct Interpreter<'a> {
    scope: &'a RoutineScope<'a>,
    routine: &'a Routine,
    compiled: &'a CompiledBody,
    trigger: Option<&'a TriggerCall<'a>>,
    variables: Vec<Datum>,
    cursors: Cursors,
    result: ResultRows,
    /// The value after RETURN.
    returned: Option<Datum>,
    /// The errors whose handlers are running, innermost last.
    handled: Vec<HandledError>,
    memory: Memory,
    cache: &'a mut ExpressionCache,
    /// The rows of the last statement.
    row_count: u64,
    /// The rows that all statements have changed.
    changed: u64,
    frame: CallFrame<'a>,
    now_us: i64,
    /// Whether the caller is a PostgreSQL client.
    has_session: bool,
    /// The rules of its expressions, apart from the session's settings.
    rules: Rules,
}

/// The caller's state at the beginning of a call.
#[derive(Clone, Copy)]
struct Start {
    rules: Rules,
    now_us: i64,
    has_session: bool,
}

impl Start {
    fn of(caller: &Execution<'_>, procedure: &Procedure) -> Self {
        let schema = caller.cluster.schema();
        let has_session = schema.client_session().is_some();
        Self { rules: procedure.rules_for(&*schema), now_us: schema.now_us(), has_session }
    }

    /// Only PostgreSQL's clients have a clock that stands still in a transaction.
    fn for_next_call(self) -> Self {
        if self.has_session { self } else { Self { now_us: postgres::session::now_us(), ..self } }
    }
}

impl<'a> Interpreter<'a> {
    /// Prepares a call in which all parameters are NULL. `caller` is the statement that makes it.
    pub fn new(
        caller: &Execution<'_>,
        scope: &'a RoutineScope<'a>,
        procedure: &'a Procedure,
        cache: &'a mut ExpressionCache,
    ) -> Self {
        Self::with_cache(scope, procedure, Start::of(caller, procedure), cache)
    }

    /// `cache` is new, or that of an earlier call of the same procedure.
    fn with_cache(
        scope: &'a RoutineScope<'a>,
        procedure: &'a Procedure,
        Start { rules, now_us, has_session }: Start,
        cache: &'a mut ExpressionCache,
    ) -> Self {
        let compiled = &procedure.compiled;
        let mut variables: Vec<Datum> = compiled.types.iter().map(StoredType::null).collect();
        set_implicit_variables(&compiled.body, &mut variables, &scope.execution("", &[]));
        Self {
            scope,
            routine: &procedure.routine,
            compiled,
            trigger: None,
            variables,
            cursors: Cursors::default(),
            result: ResultRows::default(),
            returned: None,
            handled: Vec::new(),
            memory: Memory::default(),
            cache,
            row_count: 0,
            changed: 0,
            frame: CallFrame { routine: &procedure.routine, place: Place::START, caller: scope.frame },
            now_us,
            has_session,
            rules,
        }
    }

    /// Assigns the arguments, one for each input parameter.
    pub fn set_arguments(&mut self, arguments: Vec<Value>) -> Result<()> {
        let routine = self.routine;
        let passed = |ty| {
            if matches!(ty, ColumnType::Char { .. }) && routine.ignores_modifiers() { ColumnType::Text } else { ty }
        };
        let typed = arguments.into_iter().zip(routine.inputs()).map(|(value, it)| Scalar::new(value, passed(it.ty)));
        self.set_typed_arguments(typed)
    }

    pub fn set_typed_arguments(&mut self, arguments: impl Iterator<Item = Scalar>) -> Result<()> {
        let routine = self.routine;
        // A body in LANGUAGE sql has no variables for its output parameters.
        let parameters = routine.parameters.iter().filter(|it| it.mode.is_input() || routine.language != Language::Sql);
        let inputs = parameters.enumerate().filter(|(_, parameter)| parameter.mode.is_input());
        for ((variable, parameter), value) in inputs.zip(arguments) {
            if let (StoredType::Scalar(declared), Datum::Scalar(stored)) =
                (&self.compiled.types[variable], &mut self.variables[variable])
                && matches!(value.value, Value::Integer(_))
                && needs_no_conversion(&value, declared)
            {
                stored.value = value.value;
                continue;
            }
            self.argument(variable, value)
                .and_then(|argument| self.assign(&Target::whole(variable), argument))
                .map_err(|error| error.with_subject(format_args!("parameter \"{}\"", parameter.name)))?;
        }
        Ok(())
    }

    /// A parameter or a variable of a row type gets a computed row as its text.
    fn argument(&self, variable: usize, given: Scalar) -> Result<Datum> {
        let (StoredType::Row(ty), Value::Text(row)) = (&self.compiled.types[variable], &given.value) else {
            return Ok(Datum::Scalar(given));
        };
        let fields = split_row(row, ty.len())?.into_iter().map(Scalar::literal).collect();
        record_of(fields, &self.style()).map(Datum::Record)
    }

    /// Runs the body to its end or to a RETURN.
    pub async fn run(&mut self) -> Result<()> {
        let compiled = self.compiled;
        if !compiled.needs_of_types.is_empty() {
            self.schema().authorize(&compiled.needs_of_types)?;
        }
        match self.block(&compiled.body.block).await {
            // A basic body fails as its script does, which calls no function.
            Err(error) if !self.is_basic() || errors::has_context(&error) => Err(self.with_context(error)),
            ended => ended.map(drop),
        }
    }

    fn is_basic(&self) -> bool {
        self.compiled.kind == BodyKind::Basic
    }

    /// Whether its expressions get typed trees. Those of older routines, and of basic ones, must keep their results.
    fn uses_binder(&self) -> bool {
        !self.is_basic() && self.rules.recorded.is_some_and(SqlRules::has_format_17)
    }

    /// Whether the binder plans both its expressions and its statements, so that a NUMERIC is never rounded.
    fn has_exact_numbers(&self) -> bool {
        self.uses_binder() && self.rules.uses_binder() && self.schema().uses_binder()
    }

    /// Whether the session prints some values otherwise than scripts and programs do.
    fn has_own_formats(&self) -> bool {
        self.rules.uses_binder() && !self.style().has_default_formats()
    }

    fn inputs<'i>(&self, inputs: impl IntoIterator<Item = &'i Input>, variables: &[Datum]) -> Result<Inputs> {
        match self.has_exact_numbers() {
            true => Inputs::read_exact(inputs, variables, &self.style()),
            false => Inputs::read(inputs, variables, &self.style()),
        }
    }

    async fn check_interrupts(&self) -> Result<()> {
        self.cache.progress.begin_generation();
        self.scope.execution("", &[]).check_interrupts().await
    }

    /// The execution of a statement of the body that has no placeholders.
    fn execution(&self) -> Execution<'_> {
        self.execution_of(&self.routine.body, &[])
    }

    fn execution_of<'s>(&'s self, text: &'s str, params: &'s [Value]) -> Execution<'s> {
        self.cache.progress.begin_generation();
        self.cache.progress.add_unknown_work();
        Execution { frame: Some(&self.frame), ..self.scope.execution(text, params) }
    }

    fn schema(&self) -> Arc<dyn Schema> {
        self.scope.cluster().schema()
    }

    fn name_of(&self, variable: usize) -> &'a str {
        let compiled = self.compiled;
        &compiled.body.variables[variable].name
    }

    fn set_found(&mut self, is_found: bool) {
        self.variables[self.compiled.body.found] = Datum::Scalar(Scalar::literal(Value::Boolean(is_found)));
    }
}

/// Sets FOUND, CURRENT_USER and SESSION_USER.
fn set_implicit_variables(body: &Body, variables: &mut [Datum], own: &Execution<'_>) {
    variables[body.found] = Datum::Scalar(Scalar::literal(Value::Boolean(false)));
    variables[body.found + 1] = Datum::Scalar(Scalar::text(own.cluster.user()));
    if let Some(variable) = body.session_user {
        variables[variable] = Datum::Scalar(Scalar::text(own.context.call.session_user(&**own.cluster)));
    }
}
