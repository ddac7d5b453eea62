//! Calls functions for the rows of a query.
//!
//! Entering a function costs several times as much as a short body. So its scope and its compiled expressions are kept
//! for the next row, until a statement or a check for interrupts begins a new generation (`cache`).

use super::cache::{ExpressionCache, Progress};
use super::{Interpreter, Start};
use crate::exec::Execution;
use crate::exec::routine::scope::{RoutineEntry, RoutineScope};
use crate::routine::{Procedure, has_object_ids};
use async_trait::async_trait;
use model::routine::{Returns, Routine, SignatureType};
use model::user_type::UserType;
use model::{Code, ColumnType, Error, Result, Value};
use sql_cluster::{CallSeries, Schema};
use std::sync::Arc;

pub(in crate::exec) struct FunctionCalls<'a> {
    caller: &'a Execution<'a>,
    progress: Arc<Progress>,
    /// The generation in which `entered` were prepared.
    generation: u64,
    entered: Vec<EnteredFunction<'a>>,
}

struct EnteredFunction<'a> {
    scope: RoutineScope<'a>,
    procedure: Arc<Procedure>,
    cache: ExpressionCache,
    start: Start,
    /// Whether the arguments and the results are the values of typed trees. No row then stands for NULL.
    has_operands: bool,
}

/// The result of a STRICT function for an argument that is NULL.
///
/// Errors: those of a domain that refuses NULL.
fn strict_result(routine: &Routine, arguments: &[Value], width: usize, schema: &dyn Schema) -> Result<Vec<Vec<Value>>> {
    for (_, input) in arguments.iter().zip(routine.inputs()).filter(|(value, _)| value.is_null()) {
        if let Some(SignatureType::Domain(name)) = &input.declared
            && let Some(UserType::Domain(domain)) = schema.user_type(name)
        {
            domain.check(&Value::Null)?;
        }
    }
    Ok(if routine.returns.is_set() || schema.uses_binder() { Vec::new() } else { vec![vec![Value::Null; width]] })
}

fn check_is_callable(routine: &Routine, has_operands: bool) -> Result<()> {
    if routine.returns == Returns::Trigger {
        let message = format!("function \"{}\" can be called only by a trigger", routine.sql_name());
        return Err(Error::new(Code::Unsupported, message).with_hint("use it in CREATE TRIGGER"));
    }
    if !has_operands && has_object_ids(routine) {
        let message = format!("function {} takes or returns an object of the catalog", routine.signature());
        return Err(Error::new(Code::Unsupported, message).with_hint("call it on the PostgreSQL port"));
    }
    Ok(())
}

impl<'a> FunctionCalls<'a> {
    pub fn new(caller: &'a Execution<'a>) -> Self {
        Self { caller, progress: Arc::default(), generation: 0, entered: Vec::new() }
    }

    fn take_entered(&mut self, name: &str) -> Option<EnteredFunction<'a>> {
        if self.progress.is_check_due() || self.generation != self.progress.generation() {
            self.entered.clear();
            self.generation = self.progress.generation();
        }
        self.entered.iter().position(|it| it.procedure.routine.name == name).map(|at| self.entered.swap_remove(at))
    }

    async fn enter(&self, routine: &Arc<Routine>, has_operands: bool) -> Result<EnteredFunction<'a>> {
        let scope = self.caller.enter_routine(routine, RoutineEntry::Function).await?;
        let procedure = self.caller.executor.procedure(routine, &*scope.cluster().schema())?;
        let (start, cache) = (Start::of(self.caller, &procedure), ExpressionCache::new(Arc::clone(&self.progress)));
        Ok(EnteredFunction { scope, procedure, cache, start, has_operands })
    }
}

#[async_trait]
impl CallSeries for FunctionCalls<'_> {
    async fn call(
        &mut self,
        name: &str,
        arguments: Vec<Value>,
        columns: &[(String, ColumnType)],
    ) -> Result<Vec<Vec<Value>>> {
        let (caller, has_null) = (self.caller, arguments.iter().any(Value::is_null));
        let mut function = match self.take_entered(name) {
            Some(function) => function,
            None => {
                caller.check_interrupts().await?;
                let missing = || Error::new(Code::NoSuchFunction, format!("function \"{name}\" does not exist"));
                let schema = caller.cluster.schema();
                let (routine, has_operands) = (schema.routine(name).ok_or_else(missing)?, schema.uses_binder());
                caller.context.call.effects.before_call(&**caller.cluster);
                if let Some(aggregate) = &routine.aggregate {
                    self.entered.clear();
                    return Ok(vec![vec![Box::pin(caller.fold(&routine, aggregate, arguments, columns)).await?]]);
                }
                check_is_callable(&routine, has_operands)?;
                if routine.is_strict && has_null {
                    return strict_result(&routine, &arguments, columns.len(), &*schema);
                }
                Box::pin(self.enter(&routine, has_operands)).await?
            }
        };
        let EnteredFunction { scope, procedure, cache, start, has_operands } = &mut function;
        let rows = if procedure.routine.is_strict && has_null {
            strict_result(&procedure.routine, &arguments, columns.len(), &*caller.cluster.schema())?
        } else {
            let mut interpreter = Interpreter::with_cache(scope, procedure, start.for_next_call(), cache);
            Box::pin(interpreter.run_function(arguments, columns, *has_operands)).await?
        };
        // The values of SET clauses end with each call.
        if procedure.routine.settings.is_empty() {
            self.entered.push(function);
        }
        Ok(rows)
    }
}
