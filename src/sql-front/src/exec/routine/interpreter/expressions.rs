//! Evaluates expressions: as typed trees, or else as programs, or else as queries.

use super::Interpreter;
use super::memory::{check_retried_size, check_value_size, row_bytes};
use super::record_types::refined;
use super::trees::{Evaluated, Parameters};
use crate::body::Expression;
use crate::body::datum::{Datum, Record, Scalar, plain_type};
use crate::body::raise::display_text;
use crate::exec::routine::nested_statements::Nested;
use crate::exec::routine::scope::is_catchable;
use crate::expand::variables::{Computation, Environment, Expected, Input, TransitionTables};
use crate::routine::compiled::Bound;
use crate::routine::formula::{Formula, Inputs, Program};
use crate::routine::typed_tree::{TypedTree, has_postgres_meaning, uuid_of};
use crate::routine::values::{convert_record, first_row, record_of, record_text};
use crate::statement::Statement;
use light::value::heap_bytes;
use model::jsonb::TOO_MANY_PARTS;
use model::program::{EvalContext, Step};
use model::{Code, ColumnType, Error, Result, Value, sqlstate, text};
use postgres::values::Style;
use sql_cluster::Cluster;
use sql_cluster::result::StatementResult;
use std::sync::Arc;

pub(super) type BoundExpression = Bound<Computation<Formula>>;

/// The operands of a program.
struct Operands<'a> {
    values: &'a [Value],
    now_us: i64,
    cluster: &'a dyn Cluster,
}

impl EvalContext for Operands<'_> {
    fn column(&self, position: usize) -> Result<Value> {
        self.values.get(position).cloned().ok_or_else(|| Error::internal("a body reads a variable that does not exist"))
    }

    fn now(&self) -> Result<i64> {
        Ok(self.now_us)
    }

    fn new_uuid(&self) -> Result<[u8; 16]> {
        self.cluster.random().map(uuid_of)
    }
}

/// Whether a condition holds. As in PL/pgSQL, a non-boolean value is formatted and parsed as a boolean.
pub(in crate::exec::routine) fn holds(condition: Value) -> Result<bool> {
    let truth = match condition {
        Value::Null | Value::Boolean(_) => condition,
        other => {
            text::read(&display_text(&other), ColumnType::Boolean).map_err(|error| error.with_subject("a condition"))?
        }
    };
    Ok(truth == Value::Boolean(true))
}

/// Takes the last field off the row of a `Computation::Call`.
fn without_null_flag(Record { ty, mut values }: Record) -> Record {
    let is_null = values.as_mut().and_then(Vec::pop) == Some(Value::Boolean(true));
    let ty = ty.map(|fields| fields[..fields.len().saturating_sub(1)].into());
    Record { ty, values: values.filter(|_| !is_null) }
}

impl Interpreter<'_> {
    /// Calls `bind` with the state on which the meaning of the body's names depends.
    pub(super) fn with_environment<T>(&self, bind: impl FnOnce(Environment<'_>) -> T) -> T {
        let schema = self.schema();
        let find = |name: &str| self.transition_table(name);
        let find: TransitionTables<'_> = &find;
        let transition_tables = self.has_transition_tables().then_some(find);
        bind(Environment { body: &self.compiled.body, schema: &*schema, variables: &self.variables, transition_tables })
    }

    pub(super) fn bind(&self, expression: &Expression, expected: Expected) -> Result<Arc<BoundExpression>> {
        self.with_environment(|environment| self.compiled.expression(expression, expected, environment))
    }

    pub(super) async fn evaluate(&self, expression: &Expression, expected: Expected) -> Result<Datum> {
        if let Some((bound, tree)) = self.cached_tree(expression)
            && let Evaluated::Value(value) =
                self.tree_value(tree, Parameters::new(&bound.reads.inputs), self.style()).await?
        {
            return Ok(Datum::Scalar(value));
        }
        Box::pin(self.bind_and_evaluate(expression, expected)).await
    }

    async fn bind_and_evaluate(&self, expression: &Expression, expected: Expected) -> Result<Datum> {
        self.cache.progress.add_unknown_work();
        let bound = self.bind(expression, expected)?;
        let parameters = Parameters::new(&bound.reads.inputs);
        Ok(match &bound.tree {
            Computation::Variable(variable) => self.variables[*variable].clone(),
            Computation::Scalar(formula) => Datum::Scalar(self.compute(formula, parameters).await?),
            Computation::Choice(formula) => match self.compute(formula, parameters).await?.value {
                Value::Integer(variable) => self.variables[variable as usize].clone(),
                _ => Datum::Record(Record::default()),
            },
            Computation::Row { items, ty } => {
                let (mut values, mut bytes) = (Vec::with_capacity(items.len()), 0);
                for item in items {
                    let item = self.compute(item, parameters).await?;
                    bytes += heap_bytes(&item.value);
                    check_value_size(bytes)?;
                    values.push(item);
                }
                let row = record_of(values, &self.style())?;
                Datum::Record(match ty {
                    Some(ty) if ty.len() != items.len() => {
                        let message = format!("a row of {} values cannot be cast to one of {}", items.len(), ty.len());
                        return Err(Error::precise(Code::WrongType, sqlstate::CANNOT_COERCE, message));
                    }
                    Some(ty) => convert_record(row, ty, &self.style())?,
                    None => row,
                })
            }
            Computation::Call { query, has_null_flag } => {
                let inputs = self.read_inputs(parameters)?;
                let row = Box::pin(self.only_row(query, bound.id, inputs)).await?;
                let row = if *has_null_flag { without_null_flag(row) } else { row };
                let described = self.describe_bound(&bound, query)?;
                Datum::Record(Record { ty: row.ty.map(|ty| refined(ty, &described)), ..row })
            }
        })
    }

    pub(super) fn tree_of(&self, formula: &Formula, inputs: &[Input], style: &Style) -> Option<Arc<TypedTree>> {
        let is_postgres = has_postgres_meaning(self.rules, self.routine);
        self.uses_binder().then(|| self.with_environment(|it| formula.tree(inputs, *style, is_postgres, it)))?
    }

    /// Errors: `AccessDenied` unless the caller may execute all functions of the tree.
    pub(super) fn admit(&self, tree: &TypedTree) -> Result<()> {
        if tree.needs.is_empty() { Ok(()) } else { self.scope.cluster().admit(&|_| Ok(tree.needs.clone())) }
    }

    /// Returns None if the formula has no tree.
    pub(super) async fn compute_by_tree(
        &self,
        formula: &Formula,
        parameters: Parameters<'_>,
    ) -> Result<Option<Evaluated>> {
        let style = self.style();
        let Some(tree) = self.tree_of(formula, parameters.inputs, &style) else { return Ok(None) };
        self.admit(&tree)?;
        self.tree_value(&tree, parameters, style).await.map(Some)
    }

    pub(super) async fn compute(&self, formula: &Formula, parameters: Parameters<'_>) -> Result<Scalar> {
        let rejection = match self.compute_by_tree(formula, parameters).await? {
            Some(Evaluated::Value(value)) => return Ok(value),
            Some(Evaluated::Rejected(error)) => Some(error),
            None => None,
        };
        self.cache.progress.add_unknown_work();
        // Of two errors about the arguments, the tree's has PostgreSQL's SQLSTATE, and the other the wording of queries.
        self.compute_without_tree(formula, parameters).await.map_err(|error| match rejection {
            Some(own) if own.sqlstate() != error.sqlstate() && is_catchable(&error) => own,
            _ => error,
        })
    }

    /// The type of a formula's value; None if that is not known in advance.
    pub(super) fn result_type(&self, formula: &Formula, parameters: Parameters<'_>) -> Result<Option<ColumnType>> {
        let style = self.style();
        Ok(match self.tree_of(formula, parameters.inputs, &style) {
            Some(tree) => Some(tree.ty),
            None => self.program(formula, &self.read_inputs(parameters)?).ty,
        })
    }

    fn read_inputs(&self, parameters: Parameters<'_>) -> Result<Inputs> {
        self.inputs((0..).map_while(|position| parameters.get(position)), &self.variables)
    }

    async fn compute_without_tree(&self, formula: &Formula, parameters: Parameters<'_>) -> Result<Scalar> {
        let inputs = self.read_inputs(parameters)?;
        let program = self.program(formula, &inputs);
        match self.run_program(&program, &inputs.values) {
            // A query has the same limit on a `jsonb` value.
            Some(Err(error)) if error.message == Error::from(TOO_MANY_PARTS).message => return Err(error),
            // A query has higher limits, but it would take seconds to plan with large values.
            Some(Err(error)) if error.code == Code::LimitExceeded && !self.is_basic() => {
                check_retried_size(row_bytes(&inputs.values))?;
            }
            Some(Err(error)) if error.code == Code::LimitExceeded => {}
            Some(Err(error)) if error.code == Code::ValueOutOfRange && !self.is_basic() => {
                let shorter = inputs.with_shorter_fractions();
                let again = shorter.and_then(|it| self.run_program(&self.program(formula, &it), &it.values));
                return again.and_then(Result::ok).ok_or(error);
            }
            Some(result) => return result,
            None => {}
        }
        // It runs as a statement, so that its privileges are checked.
        let (query, id) = formula.cached_query();
        let id = (!self.has_transition_tables()).then_some(*id);
        Ok(Box::pin(self.only_row(query, id, inputs)).await?.field(0))
    }

    pub(super) fn program(&self, formula: &Formula, inputs: &Inputs) -> Arc<Program> {
        formula.program(&inputs.types, self.rules.in_zone(self.style().time_zone), self.compiled.kind)
    }

    /// Returns None if the program's formula needs a query.
    pub(super) fn run_program(&self, program: &Program, values: &[Value]) -> Option<Result<Scalar>> {
        // Only this instance runs the program, so the cluster's format matters only for the meaning of JSONB.
        let steps = program.steps.as_ref().filter(|it| !it.uses_jsonb() || self.schema().supports_jsonb())?;
        if self.has_own_formats() && steps.steps.iter().any(|step| matches!(step, Step::Sql(_))) {
            return None;
        }
        let operands = Operands { values, now_us: self.now_us, cluster: self.scope.cluster() };
        Some(steps.evaluate(&operands).map(|value| program.result(value)))
    }

    /// The row of an expression's query; NULLs if it has none.
    async fn only_row(&self, query: &Statement, id: Option<u64>, inputs: Inputs) -> Result<Record> {
        match self.execute_cached(Nested::plain(query), id, &[], &|| query.clone(), inputs).await? {
            StatementResult::Rows(set) if set.count <= 1 => {
                first_row(&set, &self.row_type(&set)).map(|row| self.with_own_numbers(row))
            }
            _ => {
                let message = "an expression returned more than one row";
                Err(Error::precise(Code::InvalidStatement, sqlstate::CARDINALITY_VIOLATION, message))
            }
        }
    }

    /// Evaluates an expression. A record becomes its text.
    pub(super) async fn scalar(&self, expression: &Expression) -> Result<Scalar> {
        let datum = self.evaluate(expression, Expected::Any).await?;
        self.scalar_of(datum)
    }

    pub(super) fn scalar_of(&self, datum: Datum) -> Result<Scalar> {
        Ok(match datum {
            Datum::Scalar(scalar) => scalar,
            Datum::Record(record) => {
                Scalar::literal(record_text(&record, &self.style())?.map_or(Value::Null, Value::Text))
            }
        })
    }

    pub(super) async fn condition(&self, expression: &Expression) -> Result<bool> {
        holds(self.scalar(expression).await?.value)
    }

    /// Evaluates an expression as an INTEGER. `place` names it in the error for NULL.
    pub(super) async fn integer(&self, expression: &Expression, place: &str) -> Result<i64> {
        let value = self.scalar(expression).await?;
        match self.assigned_value(value, &plain_type(ColumnType::Integer))? {
            Value::Integer(number) => Ok(number),
            _ => Err(Error::precise(Code::Procedure, sqlstate::NULL_VALUE_NOT_ALLOWED, format!("{place} is NULL"))),
        }
    }
}
