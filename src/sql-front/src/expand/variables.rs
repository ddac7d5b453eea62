//! Resolves the names of variables in the SQL of a body, replacing them with the placeholders `$1`, `$2`, ...
//!
//! As in PostgreSQL, a name that is also that of a visible column is an error in PL/pgSQL, unless `#variable_conflict`
//! decides, and means the column in LANGUAGE sql.
//!
//! | | |
//! |---|---|
//! | `binder` | replaces the names in expressions |
//! | `arrays` | reads elements and lengths without a copy of the array |
//! | `queries` | walks statements and queries, and tracks the columns that each part sees |
//! | `records` | rewrites the operations on whole records, for which the engine has no type |
//! | `sightings` | reports the columns that are visible where a name is written |

mod arrays;
mod binder;
mod queries;
mod records;
mod sightings;

pub(crate) use arrays::Measure;
pub(crate) use binder::{Binder, Environment, Input, Reads, RecordView, TransitionTables};
pub(crate) use records::{Computation, Expected};
pub(crate) use sightings::{Sighting, sightings};

use crate::body::datum::ANY_CHAR;
use crate::body::raise::{Raise, RaiseOption};
use crate::body::{Action, Body, Destination, Expression, Fragment, Source, Step, Target, VariableType, basic};
use crate::parse::body::parse_body;
use crate::plain_numeric::PLAIN_NUMERIC;
use crate::statement::Statement;
use model::precision::rounded_digits;
use model::routine::{Language, ParameterMode, Routine, RoutineKind};
use model::rules::SqlRules;
use model::{ColumnType, Error, Result};
use sql_cluster::Schema;
use sqlparser::ast::{Expr, Query};

/// The one query of a LANGUAGE sql body, with `$1`, `$2`, ... for the input parameters, and a higher number for
/// CURRENT_USER. None for any other body.
///
/// Errors: those of `parse_body`.
pub(crate) fn single_query(routine: &Routine, schema: &dyn Schema) -> Result<Option<Box<Query>>> {
    if routine.language != Language::Sql {
        return Ok(None);
    }
    let body = parse_body(routine, schema)?;
    let [Step { action: Action::Run { source: Source::Sql(sql), destination }, .. }] = &body.block.steps[..] else {
        return Ok(None);
    };
    if matches!(destination, Destination::Into { .. }) {
        return Ok(None);
    }
    Ok(if let Statement::Query(query) = bound_statement(&body, sql, schema)? { Some(query) } else { None })
}

/// A statement of a body that does not run, with `$1`, `$2`, ... for its scalar variables.
///
/// Errors: those of `Binder::statement`.
pub(crate) fn bound_statement(body: &Body, sql: &Fragment<Statement>, schema: &dyn Schema) -> Result<Statement> {
    let mut statement = Statement::clone(&sql.tree);
    Binder::by_position(body, schema, sql.scope).statement(&mut statement).map(|()| statement)
}

/// Binds all variables of a procedure's body in advance. Returns None unless it is a basic body.
///
/// Errors: `InvalidStatement` for an ambiguous name in a basic body.
pub(crate) fn bind_basic(routine: &Routine, body: &Body, schema: &dyn Schema) -> Result<Option<basic::Body>> {
    let has_plain_signature = routine.kind == RoutineKind::Procedure
        && routine.settings.is_empty()
        && !routine.has_row_parameters()
        && routine.parameters.iter().all(|parameter| parameter.mode == ParameterMode::In);
    // An older instance could not compile the script of such a body.
    let is_too_new = body.needs_format_13 && !schema.supports_format_13();
    let needs_interpreter = body.block.handlers.is_some() || body.session_user.is_some() || !body.positioned.is_empty();
    if !has_plain_signature || is_too_new || needs_interpreter {
        return Ok(None);
    }
    let mut lowering = BasicLowering { body, schema, language: routine.language, error: None, drops_rows: false };
    let lowered = lowering.variables(routine).zip(lowering.steps(&body.block.steps));
    let Some((variables, steps)) = lowered else { return Ok(None) };
    // A basic body would round such a variable. But no other body may drop the rows of a query.
    let has_plain_numeric =
        variables.iter().any(|variable| matches!(variable.ty.scalar(), PLAIN_NUMERIC | ColumnType::Numeric { .. }));
    if has_plain_numeric && routine.rules.is_some_and(SqlRules::has_wide_numbers) && !lowering.drops_rows {
        return Ok(None);
    }
    lowering.error.map_or(Ok(Some(basic::Body { variables, steps, drops_rows: lowering.drops_rows })), Err)
}

/// Its methods return None for anything that a basic body cannot have.
struct BasicLowering<'a> {
    body: &'a Body,
    schema: &'a dyn Schema,
    language: Language,
    /// The first error of a name. It is reported only for a basic body: in others, tables may change before it matters.
    error: Option<Error>,
    /// See `basic::Body::drops_rows`.
    drops_rows: bool,
}

impl BasicLowering<'_> {
    fn note(&mut self, bound: Result<()>) {
        self.error = self.error.take().or(bound.err());
    }

    fn expression(&mut self, expression: &Expression) -> Expr {
        let mut expr = Expr::clone(&expression.tree);
        self.note(Binder::by_position(self.body, self.schema, expression.scope).expression(&mut expr));
        expr
    }

    fn variables(&mut self, routine: &Routine) -> Option<Vec<basic::Variable>> {
        let (body, mut variables) = (self.body, Vec::new());
        for (at, variable) in body.variables.iter().enumerate() {
            let VariableType::Scalar(declared) = &variable.ty else { return None };
            let has_rules = variable.is_constant || variable.is_not_null || rounded_digits(declared.spelling).is_some();
            let ty = routine.parameters.get(at).filter(|_| routine.ignores_modifiers()).map_or(declared.ty, |it| it.ty);
            if has_rules || variable.cursor.is_some() || ty == ANY_CHAR {
                return None;
            }
            let ty = if self.schema.supports_jsonb() { ty } else { ty.with_jsonb_as_json() };
            variables.push(basic::Variable { ty, initial: variable.initial.as_ref().map(|it| self.expression(it)) });
        }
        Some(variables)
    }

    fn steps(&mut self, steps: &[Step]) -> Option<Vec<basic::Step>> {
        steps.iter().map(|step| self.step(&step.action)).collect()
    }

    fn step(&mut self, action: &Action) -> Option<basic::Step> {
        Some(match action {
            Action::Run { source: Source::Sql(sql), destination } => self.statement(sql, destination)?,
            Action::Assign { to: Target { variable, field: None }, subscripts, value } if subscripts.is_empty() => {
                basic::Step::Assign { to: *variable, value: Box::new(self.expression(value)) }
            }
            Action::If { branches, otherwise: Some(otherwise) } => {
                let mut bound = Vec::with_capacity(branches.len());
                for (condition, steps) in branches {
                    bound.push((self.expression(condition), self.steps(steps)?));
                }
                basic::Step::If { branches: bound, otherwise: self.steps(otherwise)? }
            }
            Action::Raise(raise) => basic::Step::Raise(Box::new(self.raise(raise)?)),
            Action::Return(None) => basic::Step::Return,
            _ => return None,
        })
    }

    fn raise(&mut self, raise: &Raise<Expression>) -> Option<Raise<Expr>> {
        use RaiseOption::{Detail, Errcode, Hint, Message};
        let has_basic_options = raise.options.iter().all(|(it, _)| matches!(it, Errcode | Message | Detail | Hint));
        (raise.severity.is_none() && has_basic_options).then(|| Raise {
            severity: None,
            texts: raise.texts.clone(),
            arguments: raise.arguments.iter().map(|value| self.expression(value)).collect(),
            options: raise.options.iter().map(|(option, value)| (*option, self.expression(value))).collect(),
        })
    }

    fn statement(&mut self, sql: &Fragment<Statement>, destination: &Destination) -> Option<basic::Step> {
        if matches!(*sql.tree, Statement::Schema(_) | Statement::Explain { .. }) || self.returns_outputs(&sql.tree) {
            return None;
        }
        let is_query = matches!(*sql.tree, Statement::Query(_));
        self.drops_rows |= is_query && matches!(destination, Destination::Nowhere) && self.language != Language::Sql;
        let mut statement = Statement::clone(&sql.tree);
        self.note(Binder::by_position(self.body, self.schema, sql.scope).statement(&mut statement));
        let (statement, into) = match (statement, destination) {
            (Statement::Query(query), Destination::Result) => return Some(basic::Step::ReturnQuery(query)),
            (_, Destination::Result) if self.language != Language::Sql => return None,
            (statement, Destination::Into { targets, is_strict }) => {
                let variables = targets.iter().map(|target| target.variable).collect();
                (statement, Some(basic::IntoTarget { variables, is_strict: *is_strict }))
            }
            (statement, _) => (statement, None),
        };
        Some(basic::Step::Statement { statement: Box::new(statement), into })
    }

    /// Whether a statement may call a procedure that assigns its arguments.
    fn returns_outputs(&self, statement: &Statement) -> bool {
        let Statement::Call(call) = statement else { return false };
        self.schema.routines_named(&call.name.text).iter().any(|callee| callee.outputs().next().is_some())
    }
}
