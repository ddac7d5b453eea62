//! Executes CALL and DO on a worker thread: sends a script to its master, or interprets the body step by step.

use super::interpreter::{ExpressionCache, Interpreter};
use super::scope::RoutineEntry;
use crate::body::datum::{ANY_CHAR, Scalar};
use crate::dml::{SourceCasts, parse_timestamptz_columns};
use crate::exec::Execution;
use crate::expand::overloads::resolve_procedure;
use crate::params::substitute;
use crate::parse::template::select_expression;
use crate::routine::{Procedure, Script, coerce_argument};
use crate::statement::Call;
use futures::future::BoxFuture;
use model::msgpack::Reader;
use model::routine::{Language, Routine};
use model::{Code, ColumnType, Error, Result, Value};
use postgres::local_time::convert_for_assignment;
use postgres::types::Type;
use sql_cluster::ScriptInput;
use sql_cluster::result::{ResultType, RowSet, StatementResult};
use sql_cluster::rules::Rules;
use sql_syntax::literal;
use sql_syntax::stored_value::{built_in_type, cast_to};
use sql_syntax::time_zone::defer_instant_literal;
use sqlparser::ast::Expr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use zones::TimeZone;

impl Execution<'_> {
    /// Executes a CALL statement. The arguments of output parameters are not evaluated.
    pub(crate) async fn call(&self, call: &Call) -> Result<StatementResult> {
        let schema = self.cluster.schema();
        let (routine, given) = resolve_procedure(call, self.params, self.text, &*schema)?;
        let procedure = (routine.language != Language::Lua).then(|| self.executor.procedure(&routine, &*schema));
        let procedure = procedure.transpose()?;
        let mut arguments = Vec::with_capacity(routine.parameters.len());
        for (argument, parameter) in given.iter().zip(&routine.parameters) {
            let ty = procedure.as_ref().map_or(parameter.ty, |it| it.passed_type(parameter.ty, &*schema));
            let value = match (argument, parameter.default.clone()) {
                _ if !parameter.mode.is_input() => continue,
                // The name is looked up in the caller's search path.
                (Some(expr), _) if let Some(of_object) = Type::of_catalog(parameter.declared.as_ref()) => {
                    let value = cast_to(expr.clone(), built_in_type(of_object));
                    let value = if of_object.is_oid_alias() { cast_to(value, built_in_type(Type::OID)) } else { value };
                    self.assigned(&value, self.params, Some(ty)).await?
                }
                (Some(expr), _) => self.assigned(expr, self.params, Some(ty)).await?,
                (None, Some(Value::Decimal(padded))) if ty != parameter.ty && !routine.has_exact_defaults() => {
                    Value::Decimal(padded.normalized())
                }
                (None, default) => default.unwrap_or(Value::Null),
            };
            arguments.push(coerce_argument(self.in_zone(value, ty)?, &parameter.name, ty)?);
        }
        let Some(procedure) = procedure else {
            return self.call_lua(&routine, arguments, schema.definitions_version()).await;
        };
        self.run_procedure(&procedure, arguments, schema.definitions_version()).await
    }

    /// Runs the anonymous procedure of a `DO` statement.
    pub(crate) async fn run_block(&self, block: &Arc<Routine>) -> Result<StatementResult> {
        let schema = self.cluster.schema();
        let block = Routine { rules: Rules::of_definition(&*schema).recorded, ..Routine::clone(block) };
        let procedure = Procedure::compile(Arc::new(block), &*schema)?;
        self.run_procedure(&procedure, Vec::new(), schema.definitions_version()).await
    }

    async fn run_procedure(
        &self,
        procedure: &Procedure,
        mut arguments: Vec<Value>,
        definitions: u64,
    ) -> Result<StatementResult> {
        let routine = &procedure.routine;
        let schema = self.cluster.schema();
        let script = procedure.script_for(&*schema).filter(|_| !schema.has_draft());
        let Some(script) = script.filter(|script| procedure.convert_for_script(script, &mut arguments, &*schema))
        else {
            return self.interpret(procedure, arguments).await;
        };
        let again = (procedure.is_single && script.inserts_several_rows()).then(|| arguments.clone());
        match (self.script(routine, script, arguments, definitions).await, again) {
            // The rows span several replicasets of a cluster that is being upgraded, and none was written. A single
            // statement needs no enclosing transaction, so interpret the body instead.
            (Err(error), Some(arguments)) if error.code == Code::InvalidStatement => {
                self.interpret(procedure, arguments).await
            }
            (result, _) => result,
        }
    }

    /// Runs a script, compiled for this definitions version, on the master of its rows.
    async fn script(
        &self,
        routine: &Arc<Routine>,
        script: &Script,
        arguments: Vec<Value>,
        definitions: u64,
    ) -> Result<StatementResult> {
        for (role, needs) in &script.needs {
            let owner = role.as_ref().map(|role| self.cluster.as_role(role)).transpose()?.flatten();
            owner.as_ref().unwrap_or(self.cluster).authorize(needs)?;
            if self.cluster.lock_used_tables(needs, false, self.deadline).await? {
                self.refresh_schema()?;
                if self.cluster.schema().definitions_version() != definitions {
                    return Err(Error::new(
                        Code::SchemaChanged,
                        "the schema was changed while the call waited for a lock",
                    ));
                }
            }
        }
        let (user, now_us) = (self.cluster.user(), self.cluster.schema().now_us());
        let mut input = ScriptInput { arguments, user, now_us, uuids: Vec::new(), numbers: Vec::new() };
        for _ in 0..script.uuid_count() {
            input.uuids.extend(self.cluster.random()?);
        }
        for (_, sequence) in &script.sequences {
            input.numbers.extend(self.cluster.next_sequence_values(sequence, 1, self.deadline).await?);
        }
        // From here on only the router may retry, not the executor.
        self.context.began_writing.store(true, Ordering::Relaxed);
        self.cluster.run_script(routine, definitions, input, self.deadline).await
    }

    /// Interprets a procedure on this instance.
    fn interpret<'s>(
        &'s self,
        procedure: &'s Procedure,
        arguments: Vec<Value>,
    ) -> BoxFuture<'s, Result<StatementResult>> {
        Box::pin(async move {
            let scope = self.enter_routine(&procedure.routine, RoutineEntry::Procedure).await?;
            if procedure.writes_in_steps {
                scope.execution("", &[]).require_transaction().await?;
            }
            let mut cache = ExpressionCache::default();
            let mut interpreter = Interpreter::new(self, &scope, procedure, &mut cache);
            let passed = |ty| procedure.passed_type(ty, &*self.cluster.schema());
            let typed = arguments.into_iter().zip(procedure.routine.inputs()).map(|(value, it)| match passed(it.ty) {
                ANY_CHAR => Scalar::new(value, ColumnType::Text),
                ty => Scalar::new(value, ty),
            });
            interpreter.set_typed_arguments(typed)?;
            match &procedure.transaction {
                Some(statements) => interpreter.run_as_transaction(statements).await.map(StatementResult::Count),
                None => interpreter.run_procedure(passed).await,
            }
        })
    }

    /// The value of an expression without columns; `params` stand for its placeholders.
    pub(in crate::exec) async fn value(&self, expr: &Expr, params: &[Value]) -> Result<Value> {
        self.assigned(expr, params, None).await
    }

    /// Like `value`, for one that is assigned to the type `to`, if that is given.
    async fn assigned(&self, expr: &Expr, params: &[Value], to: Option<ColumnType>) -> Result<Value> {
        let mut expr = expr.clone();
        substitute(&mut expr, params);
        defer_instant_literal(&mut expr, self.time_zone());
        let read = if to == Some(ColumnType::NUMERIC) { literal::exact_constant } else { literal::constant_value };
        if let Some(value) = read(&expr) {
            return value;
        }
        let query = select_expression(expr)?;
        let row = match self.execute_query(self.bind_query(&query).await?).await? {
            StatementResult::Rows(set) if set.count == 1 => self.first_row(&set, &[to])?,
            _ => Vec::new(),
        };
        only(row)
    }

    fn time_zone(&self) -> TimeZone {
        self.cluster.schema().time_zone()
    }

    /// Does the part of an assignment to the type `ty` that depends on the session's time zone.
    pub(in crate::exec) fn in_zone(&self, value: Value, ty: ColumnType) -> Result<Value> {
        let (schema, mut value) = (self.cluster.schema(), value);
        schema.prepare_assignment(&mut value, ty)?;
        convert_for_assignment(value, ty, schema.time_zone())
    }

    /// `targets` are the types that the values are assigned to.
    fn first_row(&self, set: &RowSet, targets: &[Option<ColumnType>]) -> Result<Vec<Value>> {
        let mut row = read_row(&mut Reader::new(&set.rows), set, self.time_zone())?;
        source_casts(set, targets).apply(&mut row)?;
        Ok(row)
    }
}

/// The casts for the columns whose values do not show their types.
fn source_casts(set: &RowSet, targets: &[Option<ColumnType>]) -> SourceCasts {
    let sources = set.columns.iter().map(|column| match column.ty {
        ResultType::Char { length } => Some(ColumnType::Char { length }),
        ResultType::Real => Some(ColumnType::Real),
        ResultType::Timestamp => Some(ColumnType::Timestamp),
        ResultType::TimestampTz => Some(ColumnType::TimestampTz),
        _ => None,
    });
    SourceCasts::new(&sources.collect::<Vec<_>>(), targets)
}

fn only(row: Vec<Value>) -> Result<Value> {
    row.into_iter().next().ok_or_else(|| Error::new(Code::InvalidStatement, "an expression has no value"))
}

fn read_row(reader: &mut Reader<'_>, set: &RowSet, zone: TimeZone) -> Result<Vec<Value>> {
    match reader.value()? {
        Value::Array(mut row) => parse_timestamptz_columns(&mut row, &set.columns, zone).map(|()| row),
        other => Err(Error::internal(format!("the result has {} instead of a row", other.kind()))),
    }
}
