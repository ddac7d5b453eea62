//! Recognizes procedures that only submit tasks and change rows by key. A script cannot submit tasks, but such a body
//! can still run like `BEGIN; ...; COMMIT`, in one request: its statements are first bound to the values of the
//! variables.

use crate::body::basic::{Body, Step};
use crate::parse::Parsed;
use crate::point::recognise;
use crate::program::{compile_over_variables, variable_of_placeholder};
use crate::routine::typed::walk_whole_statement;
use crate::statement::Statement;
use crate::submission::as_task_insert;
use model::routine::{Returns, Routine};
use model::{ColumnType, Result};
use sql_cluster::Schema;
use sql_syntax::walk::RewritingVisitor;
use sqlparser::ast::{Expr, Query};

/// Returns the statements of a body that submits a task and can run as one transaction; None for other bodies.
pub(super) fn statements_if_submits_task(
    routine: &Routine,
    body: &Body,
    schema: &dyn Schema,
) -> Option<Vec<Statement>> {
    let submits =
        |step: &Step| matches!(step, Step::Statement { statement, .. } if as_task_insert(statement, schema).is_some());
    if !body.steps.iter().any(submits) || routine.returns != Returns::Nothing {
        return None;
    }
    let types: Vec<ColumnType> = body.variables.iter().map(|variable| variable.ty).collect();
    let mut initials = body.variables.iter().filter_map(|variable| variable.initial.as_ref());
    if initials.any(|initial| compile_over_variables(initial, &types, super::steps_of_body(routine, schema)).is_none())
    {
        return None;
    }
    let statement = |step: &Step| match step {
        Step::Statement { statement, into: None } => {
            can_bind_early(statement, routine.parameters.len(), types.len(), schema).then(|| statement.as_ref().clone())
        }
        _ => None,
    };
    body.steps.iter().map(statement).collect()
}

/// `found` is the position of the variable FOUND.
fn can_bind_early(statement: &Statement, found: usize, params_count: usize, schema: &dyn Schema) -> bool {
    let mut reads = Reads { found, is_found_read: false, has_query: false };
    if walk_whole_statement(&mut statement.clone(), &mut reads).is_err() || reads.is_found_read {
        return false;
    }
    if as_task_insert(statement, schema).is_some() {
        return !reads.has_query;
    }
    recognise(&Parsed { statement: statement.clone(), params_count, uses_current_user: false }, schema).is_some()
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
        self.is_found_read |= variable_of_placeholder(expr) == Some(self.found);
        Ok(())
    }
}
