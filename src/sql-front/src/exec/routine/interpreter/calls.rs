//! Calls users' functions from an expression, without a query.
//!
//! No statement of the caller is running then. So a callee with the same role and settings shares the caller's
//! `Cluster`, and the caller keeps the callee's compiled body and cache for its next call.

use super::cache::ExpressionCache;
use super::{Interpreter, Start};
use crate::body::datum::Scalar;
use crate::exec::routine::nested_statements::on_deep_stack;
use crate::exec::routine::scope::RoutineEntry;
use crate::routine::Procedure;
use crate::routine::typed_tree::CalledRoutine;
use futures::future::BoxFuture;
use model::{Code, Error, Result, Routine, Value};
use sql_cluster::rules::Rules;
use std::sync::{Arc, MutexGuard, PoisonError};

/// A function that the body has called.
pub(super) struct Callee {
    procedure: Arc<Procedure>,
    rules: Rules,
    /// The generation in which it was looked up.
    generation: u64,
    cache: Box<ExpressionCache>,
}

enum Lookup {
    InSameScope(Callee),
    /// The function has SECURITY DEFINER or a SET clause.
    InOwnScope(Arc<Routine>),
}

impl Interpreter<'_> {
    /// Returns the result as an operand of a typed tree.
    pub(super) async fn call_routine(&self, called: &CalledRoutine, arguments: Vec<Scalar>) -> Result<Value> {
        if self.cache.progress.is_check_due() {
            self.check_interrupts().await?;
        }
        let lookup = self.look_up(&called.name)?;
        let has_null = arguments.iter().any(|argument| argument.value.is_null());
        match lookup {
            Lookup::InSameScope(mut callee) => {
                let result = match callee.procedure.routine.is_strict && has_null {
                    true => Ok(Value::Null),
                    false => on_deep_stack(self.call_in_same_scope(&mut callee, called, arguments)).await,
                };
                self.callees().push(callee);
                result
            }
            Lookup::InOwnScope(routine) if routine.is_strict && has_null => Ok(Value::Null),
            Lookup::InOwnScope(routine) => on_deep_stack(self.call_in_own_scope(&routine, called, arguments)).await,
        }
    }

    fn callees(&self) -> MutexGuard<'_, Vec<Callee>> {
        self.cache.callees.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn look_up(&self, name: &str) -> Result<Lookup> {
        let (generation, mut callees) = (self.cache.progress.generation(), self.callees());
        let known = callees.iter().position(|it| it.procedure.routine.name == name).map(|at| callees.swap_remove(at));
        drop(callees);
        let stale = match known {
            Some(callee) if callee.generation == generation => return Ok(Lookup::InSameScope(callee)),
            other => other,
        };
        let schema = self.schema();
        let missing = || Error::new(Code::NoSuchFunction, format!("function \"{name}\" does not exist"));
        let routine = schema.routine(name).ok_or_else(missing)?;
        if routine.as_owner || !routine.settings.is_empty() {
            return Ok(Lookup::InOwnScope(routine));
        }
        let procedure = self.scope.execution("", &[]).executor.procedure(&routine, &*schema)?;
        let cache = match stale {
            Some(stale) if Arc::ptr_eq(&stale.procedure, &procedure) => stale.cache,
            _ => Box::new(ExpressionCache::new(Arc::clone(&self.cache.progress))),
        };
        Ok(Lookup::InSameScope(Callee { rules: procedure.rules_for(&*schema), procedure, generation, cache }))
    }

    fn call_in_same_scope<'s>(
        &'s self,
        callee: &'s mut Callee,
        called: &'s CalledRoutine,
        arguments: Vec<Scalar>,
    ) -> BoxFuture<'s, Result<Value>> {
        Box::pin(async move {
            let scope = self.scope.enter_callee(&callee.procedure.routine, &self.frame)?;
            let start =
                Start { rules: callee.rules, now_us: self.now_us, has_session: self.has_session }.for_next_call();
            let mut interpreter = Interpreter::with_cache(&scope, &callee.procedure, start, &mut callee.cache);
            interpreter.run_for_expression(arguments, called.result).await
        })
    }

    fn call_in_own_scope<'s>(
        &'s self,
        routine: &'s Arc<Routine>,
        called: &'s CalledRoutine,
        arguments: Vec<Scalar>,
    ) -> BoxFuture<'s, Result<Value>> {
        Box::pin(async move {
            let caller = self.execution();
            let scope = caller.enter_routine(routine, RoutineEntry::Function).await?;
            let procedure = caller.executor.procedure(routine, &*scope.cluster().schema())?;
            let mut cache = ExpressionCache::default();
            let mut interpreter = Interpreter::new(&caller, &scope, &procedure, &mut cache);
            interpreter.run_for_expression(arguments, called.result).await
        })
    }
}
