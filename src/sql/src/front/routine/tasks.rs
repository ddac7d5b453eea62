//! Procedures that submit tasks. A script cannot do that, so such a body runs like `BEGIN; ...; COMMIT`: its statements
//! are first bound to the values of the variables, and the master then runs them and stores the tasks in one
//! transaction.

use crate::cluster::Schema;
use crate::front::body::{Body, Step};
use crate::front::parse::Parsed;
use crate::front::point::recognise;
use crate::front::program::{Form, compile_over_variables, variable};
use crate::front::routine::typed::walk_statement;
use crate::front::statement::Statement;
use crate::front::submission::as_task_insert;
use generics::walk::{self, RewritingVisitor};
use model::routine::{Returns, Routine};
use model::{Code, ColumnType, Error, Result};
use sqlparser::ast::{Expr, Query};

/// The error of a body that submits a task and does more than a transaction can.
pub(in crate::front) fn unsupported(what: &str) -> Error {
    Error::new(Code::Unsupported, format!("a procedure that submits a task cannot have {what}")).with_hint(
        "use only statements that BEGIN ... COMMIT accepts; leave decisions to the task's handler, or to the \
         caller",
    )
}

/// Returns the statements of a procedure body that submits a task; None for other bodies.
///
/// Errors: `Unsupported`, naming the construct that prevents running them as one transaction.
pub(super) fn statements_if_submits_task(
    routine: &Routine,
    body: &Body,
    schema: &dyn Schema,
) -> Result<Option<Vec<Statement>>> {
    let submits =
        |step: &Step| matches!(step, Step::Statement { statement, .. } if as_task_insert(statement, schema).is_some());
    if !body.steps.iter().any(submits) {
        return Ok(None);
    }
    if routine.returns != Returns::Nothing {
        return Err(unsupported("RETURNS TABLE together with other statements"));
    }
    let types: Vec<ColumnType> = body.variables.iter().map(|variable| variable.ty).collect();
    let mut initials = body.variables.iter().filter_map(|variable| variable.initial.as_ref());
    if let Some(initial) = initials.find(|initial| compile_over_variables(initial, &types, Form::of(schema)).is_none())
    {
        return Err(unsupported(&format!("\"{initial}\" as the initial value of a variable")));
    }
    let statement = |step: &Step| match step {
        Step::Statement { statement, into: None } => {
            check(statement, routine.parameters.len(), types.len(), schema)?;
            Ok(statement.as_ref().clone())
        }
        Step::Statement { .. } => Err(unsupported("INTO")),
        Step::Assign { .. } => Err(unsupported("an assignment")),
        Step::If { .. } => Err(unsupported("IF")),
        Step::Raise(_) => Err(unsupported("RAISE")),
        Step::Return | Step::ReturnQuery(_) => Err(unsupported("RETURN")),
    };
    body.steps.iter().map(statement).collect::<Result<_>>().map(Some)
}

/// `found` is the position of the variable FOUND.
fn check(statement: &Statement, found: usize, params_count: usize, schema: &dyn Schema) -> Result<()> {
    let mut reads = Reads { found, is_found_read: false, has_query: false };
    for value in walk_statement(&mut statement.clone(), &mut reads)? {
        walk::change(value, &mut reads)?;
    }
    if reads.is_found_read {
        return Err(unsupported("FOUND"));
    }
    if as_task_insert(statement, schema).is_some() {
        return if reads.has_query { Err(unsupported("a query in the INSERT of the task")) } else { Ok(()) };
    }
    let parsed = Parsed { statement: statement.clone(), params_count, uses_current_user: false };
    match recognise(&parsed, schema) {
        Some(_) => Ok(()),
        None => Err(unsupported(&format!("this {}, which BEGIN ... COMMIT does not allow", statement.kind()))),
    }
}

/// Finds subqueries and uses of FOUND, which would be evaluated before the earlier statements have run.
struct Reads {
    found: usize,
    is_found_read: bool,
    has_query: bool,
}

impl RewritingVisitor for Reads {
    fn enter_query(&mut self, _: &mut Query) -> Result<()> {
        self.has_query = true;
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        self.is_found_read |= variable(expr) == Some(self.found);
        Ok(())
    }
}
