//! Visits the expressions and queries of a statement.

use crate::statement::{InsertSource, OnConflict, Statement};
use model::Result;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::Expr;

/// Visits all expressions and queries of a SELECT, INSERT, UPDATE, DELETE or CALL.
pub(crate) fn walk_whole_statement(statement: &mut Statement, changer: &mut dyn RewritingVisitor) -> Result<()> {
    walk_statement(statement, changer)?.into_iter().try_for_each(|value| walk::change(value, changer))
}

/// Visits the expressions of a statement, except those assigned to a column or a parameter, which are returned instead.
pub(crate) fn walk_statement<'s>(
    statement: &'s mut Statement,
    changer: &mut dyn RewritingVisitor,
) -> Result<Vec<&'s mut Expr>> {
    let mut assigned: Vec<&mut Expr> = Vec::new();
    match statement {
        Statement::Query(query) => walk::change(query, changer)?,
        Statement::Insert(insert) => {
            match &mut insert.source {
                InsertSource::Defaults => {}
                InsertSource::Query(query) => walk::change(query, changer)?,
                InsertSource::Values(rows) => assigned.extend(rows.iter_mut().flatten().flatten()),
            }
            if let OnConflict::Update { assignments, selection } = &mut insert.on_conflict {
                assigned.extend(assignments.iter_mut().filter_map(|(_, value)| value.as_mut()));
                walk::change(selection, changer)?;
            }
            walk::change(&mut insert.returning, changer)?;
        }
        Statement::Update(update) => {
            assigned.extend(update.assignments.iter_mut().filter_map(|(_, value)| value.as_mut()));
            walk::change(&mut update.with, changer)?;
            walk::change(&mut update.from, changer)?;
            walk::change(&mut update.selection, changer)?;
            walk::change(&mut update.returning, changer)?;
        }
        Statement::Delete(delete) => {
            walk::change(&mut delete.with, changer)?;
            walk::change(&mut delete.using, changer)?;
            walk::change(&mut delete.selection, changer)?;
            walk::change(&mut delete.returning, changer)?;
        }
        Statement::Compound(compound) => {
            for part in &mut compound.parts {
                assigned.extend(walk_statement(&mut part.statement, changer)?);
            }
        }
        Statement::Call(call) => assigned.extend(call.arguments.iter_mut().map(|(_, value)| value)),
        _ => {}
    }
    Ok(assigned)
}
