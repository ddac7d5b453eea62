//! Calls the functions and the conditions of triggers.
//!
//! Compiled bodies share the executor's cache with procedures. Those of triggers are compiled for each table, because
//! the fields of NEW and OLD are part of their bound statements.

use super::interpreter::{ExpressionCache, Interpreter, holds};
use super::scope::RoutineEntry;
use crate::body::Action;
use crate::body::datum::{Datum, Record, Scalar, row_type_of};
use crate::exec::Execution;
use crate::exec::search_path::key_of_body;
use crate::expand::variables::{Binder, Computation, Environment, Expected, Input};
use crate::expand::{nextval, views};
use crate::params::substitute;
use crate::parse::body::{anonymous_routine, parse_trigger_condition};
use crate::routine::compiled::CompiledBody;
use crate::routine::formula::{Formula, Inputs};
use crate::routine::triggers::parse_condition;
use crate::routine::typed::with_variable_casts;
use crate::routine::{self, Procedure};
use crate::statement::Statement;
use crate::trigger_call::TriggerCall;
use futures::future::BoxFuture;
use model::routine::{Language, Routine};
use model::trigger::{Trigger, TriggerEvent, TriggerLevel, TriggerTiming};
use model::{Code, Error, Result, Table, Value, sqlstate};
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::call::ExprRewriteHazards;
use sql_syntax::literal;
use sqlparser::ast::Expr;
use std::sync::Arc;

impl Execution<'_> {
    /// Evaluates the WHEN of a trigger; true if it has none.
    pub(crate) fn trigger_applies<'s>(&'s self, call: &'s TriggerCall<'s>) -> BoxFuture<'s, Result<bool>> {
        Box::pin(async move {
            let Some(text) = &call.trigger.condition else { return Ok(true) };
            let schema = self.cluster.schema();
            let key = format!("{}\0when\0{}", call.table.name, call.trigger.name);
            let condition = self.compiled_for_table(&key, call.table, &|known| known.body == *text, &|| {
                let routine =
                    Arc::new(Routine { rules: call.trigger.rules, ..anonymous_routine(text, Language::Plpgsql) });
                let body = parse_condition(&routine, call.trigger, &*schema)?;
                let compiled = CompiledBody::for_table(body, call.table, &*schema)?;
                Ok(Procedure::interpreted(routine, compiled))
            })?;
            // The condition is not within the trigger yet, as `pg_trigger_depth` shows.
            let scope = self.enter_routine(&condition.routine, RoutineEntry::Function).await?;
            let mut cache = ExpressionCache::default();
            let mut interpreter = Interpreter::new(self, &scope, &condition, &mut cache);
            interpreter.set_trigger_rows(call)?;
            interpreter.run().await?;
            match interpreter.take_returned()? {
                Datum::Scalar(truth) => holds(truth.value),
                Datum::Record(_) => Err(not_boolean_error()),
            }
        })
    }

    /// Runs the function of a trigger, without looking at its WHEN. Returns the visible columns of the row that it has
    /// returned, or None for NULL.
    pub(crate) fn call_trigger<'s>(&'s self, call: &'s TriggerCall<'s>) -> BoxFuture<'s, Result<Option<Vec<Value>>>> {
        Box::pin(async move {
            if call.trigger.is_built_in() {
                return call.suppress_redundant_update();
            }
            let name = &call.trigger.function;
            let missing = || Error::new(Code::NoSuchFunction, format!("function \"{name}\" does not exist"));
            let function = self.cluster.schema().routine(name).ok_or_else(missing)?;
            let scope = self.enter_routine(&function, RoutineEntry::Trigger).await?;
            let schema = scope.execution("", &[]).cluster.schema();
            let key = format!("{}\0function\0{}", call.table.name, key_of_body(&function, &*schema));
            let procedure =
                self.compiled_for_table(&key, call.table, &|known| known.version == function.version, &|| {
                    let compiled = CompiledBody::for_table(routine::parse(&function, &*schema)?, call.table, &*schema)?;
                    Ok(Procedure::interpreted(Arc::clone(&function), compiled))
                })?;
            let mut cache = ExpressionCache::default();
            let mut interpreter = Interpreter::new(self, &scope, &procedure, &mut cache);
            interpreter.run_trigger(call).await
        })
    }

    /// Returns the cached body of a routine that `is_current`, or else compiles and caches it. The key has a character
    /// that the name of no procedure has.
    fn compiled_for_table(
        &self,
        key: &str,
        table: &Arc<Table>,
        is_current: &dyn Fn(&Routine) -> bool,
        compile: &dyn Fn() -> Result<Procedure>,
    ) -> Result<Arc<Procedure>> {
        let schema = self.cluster.schema();
        let has_table = |known: &Procedure| {
            known.compiled.table.as_ref().is_some_and(|(own, _)| Arc::ptr_eq(own, table) || own == table)
        };
        let known = self.executor.cached_procedure(key, &*schema);
        if let Some(known) = known.filter(|known| is_current(&known.routine) && has_table(known)) {
            return Ok(known);
        }
        let compiled = Arc::new(compile()?);
        self.executor.cache_procedure(key, &*schema, &compiled);
        Ok(compiled)
    }

    /// Checks the WHEN of a new trigger.
    ///
    /// Errors: invalid names and types; `Unsupported` for a subquery; `InvalidStatement` for a row that the trigger
    /// does not have.
    pub(crate) async fn check_trigger_condition(&self, table: &Arc<Table>, trigger: &Trigger) -> Result<()> {
        let Some(text) = &trigger.condition else { return Ok(()) };
        let schema = self.cluster.schema();
        let (condition, inputs) = bind_condition(text, table, trigger, &*schema)?;
        let hazards = ExprRewriteHazards::of(&condition, &|name| self.executor.engine.is_aggregate(name));
        if hazards.has_subquery || hazards.returns_rows {
            let message = "a subquery or a set-returning function in the WHEN of a trigger is not supported";
            return Err(Error::new(Code::Unsupported, message).with_hint("test it in the trigger's function"));
        }
        if hazards.reads_other_rows {
            let message = "the WHEN of a trigger cannot have an aggregate or a window function";
            return Err(Error::precise(Code::InvalidStatement, sqlstate::GROUPING_ERROR, message));
        }
        if let Some(Ok(constant @ (Value::Null | Value::Text(_)))) = literal::constant_value(&condition) {
            return holds(constant).map(drop);
        }
        let typed = with_variable_casts(
            &Formula::new(condition).query(),
            &inputs.types,
            &inputs.values,
            &*self.cluster.schema(),
        )?;
        let Statement::Query(mut query) = typed else { return Err(Error::internal("a condition is not a query")) };
        substitute(&mut query, &inputs.values);
        views::expand(&mut query, &*schema)?;
        nextval::stub_nextval(&mut query, &*schema)?;
        match self.executor.engine.fields(&schema, &query)?.first().map(|field| field.ty) {
            Some(Type::BOOL | Type::UNKNOWN) => Ok(()),
            _ => Err(not_boolean_error()),
        }
    }
}

fn not_boolean_error() -> Error {
    Error::precise(Code::WrongType, sqlstate::DATATYPE_MISMATCH, "the WHEN of a trigger must be a boolean condition")
}

/// Binds a condition to rows that are NULL, and checks that the trigger has the rows that it reads.
fn bind_condition(text: &str, table: &Table, trigger: &Trigger, schema: &dyn Schema) -> Result<(Expr, Inputs)> {
    let body = parse_trigger_condition(&anonymous_routine(text, Language::Plpgsql))?;
    let (Some(Action::Return(Some(condition))), Some(new_row)) =
        (body.block.steps.first().map(|step| &step.action), body.new_row)
    else {
        return Err(Error::internal("a trigger's condition is not an expression"));
    };
    let mut variables = vec![Datum::Scalar(Scalar::text("")); body.variables.len()];
    variables[new_row..=new_row + 1].fill(Datum::Record(Record { ty: Some(row_type_of(table)), values: None }));
    let environment = Environment { body: &body, schema, variables: &variables, transition_tables: None };
    let mut binder = Binder::new(environment, condition.scope);
    let Computation::Scalar(bound) = binder.computation(&condition.tree, Expected::Any, |expr| expr)? else {
        return Err(not_boolean_error());
    };
    let is_computed = |position: usize| {
        table.visible_positions().nth(position).is_some_and(|at| table.columns[at].expression.is_some())
    };
    for input in binder.reads.inputs.iter().flat_map(Input::sources) {
        let (record, reads_computed) = match *input {
            Input::Field { record, position } => (record, is_computed(position)),
            Input::Record(record, _) => (record, (0..table.columns.len()).any(is_computed)),
            _ => continue,
        };
        let (is_new, events) = (record == new_row, &trigger.events);
        let message = match () {
            () if trigger.level == TriggerLevel::Statement => {
                "the WHEN of a statement's trigger cannot read NEW or OLD"
            }
            () if !is_new && events.contains(&TriggerEvent::Insert) => "the WHEN of an INSERT trigger cannot read OLD",
            () if is_new && events.contains(&TriggerEvent::Delete) => "the WHEN of a DELETE trigger cannot read NEW",
            () if is_new && reads_computed && trigger.timing == TriggerTiming::Before => {
                "the WHEN of a BEFORE trigger cannot read the generated columns of NEW"
            }
            () => continue,
        };
        return Err(Error::precise(Code::InvalidStatement, sqlstate::INVALID_OBJECT_DEFINITION, message));
    }
    Ok((bound, Inputs::read(&binder.reads.inputs, &variables, &schema.style())?))
}
