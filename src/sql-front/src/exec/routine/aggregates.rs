//! Computes a user's aggregate for one group: folds the rows that `expand::aggregates` has had collected.
//!
//! A transition function that is one expression runs as a PL/pgSQL function that returns it, so that the interpreter
//! evaluates it without a query for each row.

use super::interpreter::{ExpressionCache, Interpreter};
use super::scope::RoutineEntry;
use crate::body::datum::{Scalar, plain_type, unconstrained_type};
use crate::ddl::aggregates::rights_on_functions;
use crate::exec::Execution;
use crate::exec::search_path::key_of_body;
use crate::expand::aggregates::{DistinctKey, DistinctOrder};
use crate::expand::function::without_modifiers;
use crate::expand::inlining::inlinable_query;
use crate::routine::Procedure;
use crate::routine::operands::{argument_of, as_operand};
use crate::routine::values::{as_column, convert, exact_value};
use model::aggregate::{Aggregate, BuiltInTransition, Operation, Transition};
use model::interval::Interval;
use model::routine::{Language, Parameter, ParameterMode, Returns, Routine, RoutineKind};
use model::{Code, ColumnType, Error, Result, Value, canonical_text, jsonb};
use sql_cluster::Schema;
use sql_syntax::call::{ExprRewriteHazards, expression_of};
use sql_syntax::printing::to_sql;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

/// The way in which a row changes the state.
enum Step {
    /// These two change the state in place. A call would copy it for each row.
    Append,
    Concatenate,
    Call(Arc<Procedure>),
}

impl Execution<'_> {
    /// Returns the result of an aggregate, as the only one of `columns`. `arguments` are those of `fold_arguments`.
    ///
    /// Errors: those of its functions; `AccessDenied` if its owner may no longer execute them.
    pub(crate) async fn fold(
        &self,
        routine: &Routine,
        aggregate: &Aggregate,
        arguments: Vec<Value>,
        columns: &[(String, ColumnType)],
    ) -> Result<Value> {
        let schema = self.cluster.schema();
        if !routine.depends_on.is_empty() {
            let owner = self.cluster.as_role(&schema.owner_of_routine(&routine.name))?;
            owner.as_ref().unwrap_or(self.cluster).schema().authorize(&rights_on_functions(routine))?;
        }
        let ty = without_modifiers(aggregate.state);
        let (step, is_strict) = self.step_of(routine, aggregate, &*schema)?;
        let state_column = [(String::new(), ty)];
        let mut state = initial_state(aggregate, &*schema)?;
        for row in rows_of(routine, arguments)? {
            self.check_interrupts().await?;
            if is_strict && row.iter().any(Value::is_null) {
                continue;
            }
            state = Some(match (state, &step) {
                (None, _) if is_strict => first_value(row, ty, &*schema)?,
                // A NULL that a strict function has returned is not replaced.
                (Some(Value::Null), _) if is_strict => Value::Null,
                (state, Step::Append) => {
                    let element = first_value(row, ty.scalar(), &*schema)?;
                    concatenate(state.unwrap_or(Value::Null), Value::Array(vec![element]))
                }
                (state, Step::Concatenate) => {
                    concatenate(state.unwrap_or(Value::Null), first_value(row, ty, &*schema)?)
                }
                (state, Step::Call(function)) => {
                    let arguments = std::iter::once(state.unwrap_or(Value::Null)).chain(row).collect();
                    self.call_compiled(function, arguments, &state_column).await?
                }
            });
        }
        let state = state.unwrap_or(Value::Null);
        let Some(name) = &aggregate.final_function else { return Ok(state) };
        let function = self.compiled_function(name, &*schema)?;
        if function.routine.is_strict && state.is_null() {
            return Ok(Value::Null);
        }
        self.call_compiled(&function, vec![state], columns).await
    }

    async fn call_compiled(
        &self,
        function: &Procedure,
        arguments: Vec<Value>,
        columns: &[(String, ColumnType)],
    ) -> Result<Value> {
        let scope = self.enter_routine(&function.routine, RoutineEntry::Function).await?;
        let mut cache = ExpressionCache::default();
        let mut interpreter = Interpreter::new(self, &scope, function, &mut cache);
        let rows = interpreter.run_function(arguments, columns, self.cluster.schema().uses_binder()).await?;
        Ok(rows.into_iter().flatten().next().unwrap_or(Value::Null))
    }

    /// Returns the transition, and whether it is strict.
    fn step_of(&self, routine: &Routine, aggregate: &Aggregate, schema: &dyn Schema) -> Result<(Step, bool)> {
        let built_in = match &aggregate.transition {
            Transition::BuiltIn(name) => BuiltInTransition::find(name).ok_or_else(|| missing_function(name))?,
            Transition::Function(name) => {
                let function = self.compiled_function(name, schema)?;
                let is_strict = function.routine.is_strict;
                return Ok((Step::Call(function), is_strict));
            }
        };
        let step = match built_in.operation {
            Operation::Append => Step::Append,
            Operation::Concatenate => Step::Concatenate,
            Operation::Binary(expression) | Operation::Unary(expression) => {
                let types = vec![aggregate.state; 1 + routine.parameters.len()];
                let returns = Returns::Value(aggregate.state);
                let function = || Ok(Routine { returns: returns.clone(), ..returning(expression, &types, routine) });
                Step::Call(self.compiled_variant(routine, schema, &function)?)
            }
        };
        Ok((step, built_in.is_strict()))
    }

    fn compiled_function(&self, name: &str, schema: &dyn Schema) -> Result<Arc<Procedure>> {
        let function = schema.routine(name).ok_or_else(|| missing_function(name))?;
        self.compiled_variant(&function, schema, &|| {
            let query = if function.needs.is_empty() { inlinable_query(&function, schema)? } else { None };
            let expression = query.as_deref().and_then(expression_of).filter(|expr| {
                let hazards = ExprRewriteHazards::of(expr, &|_| false);
                !hazards.has_subquery && !hazards.returns_rows
            });
            let Some(expression) = expression else { return Ok(Routine::clone(&function)) };
            let types: Vec<ColumnType> = function.inputs().map(|input| input.ty).collect();
            Ok(returning(&to_sql(expression.clone())?, &types, &function))
        })
    }

    /// Returns the compiled form of the function that `variant` makes of a stored routine.
    fn compiled_variant(
        &self,
        stored: &Routine,
        schema: &dyn Schema,
        variant: &dyn Fn() -> Result<Routine>,
    ) -> Result<Arc<Procedure>> {
        let key = format!("\0fold\0{}", key_of_body(stored, schema));
        let known = self.executor.cached_procedure(&key, schema);
        if let Some(known) = known.filter(|known| known.routine.version == stored.version) {
            return Ok(known);
        }
        let compiled = Arc::new(Procedure::compile(Arc::new(variant()?), schema)?);
        self.executor.cache_procedure(&key, schema, &compiled);
        Ok(compiled)
    }
}

/// Errors: `WrongType` and `ValueOutOfRange` for an INITCOND that is not a value of the state's type.
pub(super) fn initial_state(aggregate: &Aggregate, schema: &dyn Schema) -> Result<Option<Value>> {
    let read = |text: &String| stored(Scalar::text(text), without_modifiers(aggregate.state), schema);
    aggregate.initial.as_ref().map(read).transpose().map_err(|error| error.with_subject("INITCOND"))
}

fn missing_function(name: &str) -> Error {
    Error::new(Code::NoSuchFunction, format!("function \"{name}\" does not exist"))
}

/// Builds a function that returns an SQL expression of `$1`, `$2` and so on, with the attributes of another routine.
fn returning(expression: &str, types: &[ColumnType], like: &Routine) -> Routine {
    let parameter = |(at, ty): (usize, &ColumnType)| Parameter {
        name: format!("${}", at + 1),
        ty: *ty,
        default: None,
        default_expression: None,
        mode: ParameterMode::In,
        row_type: None,
        declared: None,
    };
    Routine {
        kind: RoutineKind::Function,
        language: Language::Plpgsql,
        parameters: types.iter().enumerate().map(parameter).collect(),
        body: format!("BEGIN RETURN ({expression}); END"),
        aggregate: None,
        ..like.clone()
    }
}

/// Converts a value to the form in which the caller's queries have those of a type.
fn stored(value: Scalar, ty: ColumnType, schema: &dyn Schema) -> Result<Value> {
    if !schema.uses_binder() {
        return as_column(convert(value, &plain_type(ty), &schema.style())?, ty);
    }
    let declared = unconstrained_type(ty);
    match exact_value(&value, &declared) {
        Some(number) => Ok(number),
        None => as_operand(Cow::Owned(convert(value, &declared, &schema.style())?), ty).map(Cow::into_owned),
    }
}

fn first_value(row: Vec<Value>, ty: ColumnType, schema: &dyn Schema) -> Result<Value> {
    let value = row.into_iter().next().unwrap_or(Value::Null);
    stored(if schema.uses_binder() { argument_of(value, ty)? } else { Scalar::new(value, ty) }, ty, schema)
}

/// NULL counts as an empty array.
fn concatenate(state: Value, more: Value) -> Value {
    match (state, more) {
        (Value::Array(mut items), Value::Array(more)) => {
            items.extend(more);
            Value::Array(items)
        }
        (Value::Text(text), Value::Text(more)) => Value::Text(text + &more),
        (Value::Null, value) | (value, _) => value,
    }
}

/// Returns the arguments of each row, in the order in which they are folded.
fn rows_of(aggregate: &Routine, arguments: Vec<Value>) -> Result<Vec<Vec<Value>>> {
    let mut arguments = arguments.into_iter();
    let Some(Value::Array(rows)) = arguments.next() else { return Ok(Vec::new()) };
    let width = aggregate.parameters.len();
    let fields = |row: Value| match row {
        Value::Array(fields) => Ok(fields.into_iter().take(width).collect::<Vec<Value>>()),
        _ => Err(Error::internal("a row of an aggregate has no fields")),
    };
    let rows = rows.into_iter().map(fields).collect::<Result<Vec<_>>>()?;
    let Some(Value::Text(order)) = arguments.next() else { return Ok(rows) };
    let (DistinctOrder(order), mut keyed) = (DistinctOrder::from_text(&order), Vec::with_capacity(rows.len()));
    for row in rows {
        let keys = row.iter().zip(&aggregate.parameters).map(|(value, parameter)| SortKey::of(value, parameter.ty));
        keyed.push((keys.collect::<Result<Vec<_>>>()?, row));
    }
    keyed.sort_by(|(left, _), (right, _)| {
        let mut orderings = order.iter().map(|key| compare(left.get(key.at), right.get(key.at), *key));
        orderings.find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
    });
    // The engine has kept values that are equal and spelled differently, such as 30 days and a month.
    keyed.dedup_by(|(left, _), (right, _)| left == right);
    Ok(keyed.into_iter().map(|(_, row)| row).collect())
}

fn compare(left: Option<&SortKey>, right: Option<&SortKey>, key: DistinctKey) -> Ordering {
    let has_null = left == Some(&SortKey::Null) || right == Some(&SortKey::Null);
    let is_reversed = if has_null { key.has_nulls_first } else { key.is_descending };
    if is_reversed { right.cmp(&left) } else { left.cmp(&right) }
}

/// A value in a form that has the order of its type. NULL comes last.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Number(i128),
    Bytes(Vec<u8>),
    List(Vec<SortKey>),
    Null,
}

impl SortKey {
    fn of(value: &Value, ty: ColumnType) -> Result<Self> {
        Ok(match value {
            Value::Null => Self::Null,
            Value::Boolean(truth) => Self::Number((*truth).into()),
            Value::Integer(number)
            | Value::Date(number)
            | Value::Time(number)
            | Value::Timestamp(number)
            | Value::TimestampTz(number) => Self::Number((*number).into()),
            // The decimals of one column have the same scale.
            Value::Decimal(number) => Self::Number(number.unscaled),
            Value::Double(number) if number.is_nan() => Self::Number(i128::MAX),
            Value::Double(number) => {
                let magnitude = i128::from(number.abs().to_bits());
                Self::Number(if *number < 0.0 { -magnitude } else { magnitude })
            }
            Value::Text(text) => match ty {
                ColumnType::Interval => Self::Number(text.parse::<Interval>()?.length_us()),
                ColumnType::Jsonb => Self::Bytes(jsonb::Jsonb::parse(text)?.sort_key().into_bytes()),
                _ if ty.is_canonical_text() => Self::Bytes(canonical_text::sort_key(text, ty)?.into_bytes()),
                _ => Self::Bytes(text.clone().into_bytes()),
            },
            Value::Bytes(bytes) => Self::Bytes(bytes.clone()),
            Value::Uuid(bytes) => Self::Bytes(bytes.to_vec()),
            Value::Array(items) => {
                Self::List(items.iter().map(|item| Self::of(item, ty.scalar())).collect::<Result<_>>()?)
            }
        })
    }
}
