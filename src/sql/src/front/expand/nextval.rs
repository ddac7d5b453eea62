//! Replaces each `nextval('sequence')` in a statement with the sequence's next value before the engine sees it.
//!
//! So `nextval` is allowed only where an expression is evaluated once, such as in VALUES or a SELECT without FROM. It
//! is rejected where each row would need its own value; a column default serves that purpose.

use crate::cluster::{Cluster, Schema};
use crate::syntax::call::called_function_body;
use crate::syntax::literal;
use crate::syntax::nextval::nextval_of;
use generics::walk;
use model::error::closest_name;
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, Value};
use sqlparser::ast::{Expr, Query, SetExpr};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

/// Replaces every `nextval` in a query with a newly allocated value.
///
/// Errors: `NoSuchTable` for an unknown sequence, `Unsupported` where it would be evaluated per row, and those of
/// `DataWriter::next_sequence_values`.
pub(in crate::front) async fn evaluate_nextval(
    query: &mut Query,
    schema: &dyn Schema,
    cluster: &Arc<dyn Cluster>,
    deadline: Instant,
) -> Result<()> {
    let found = Finder::of(query, false)?;
    if found.is_empty() {
        return Ok(());
    }
    if !is_computed_once(&query.body) {
        return Err(for_each_row());
    }
    let mut numbers = VecDeque::with_capacity(found.len());
    for Call { sequence: name, in_function } in found {
        let sequence = schema.sequence(&name).ok_or_else(|| no_such_sequence(&name, schema))?;
        // The name may have been a parameter, which the statement's privilege check did not see. A function's
        // privileges, which may be its owner's, were checked with the statement's.
        if !in_function {
            cluster.authorize(&[RequiredRights { on: PrivilegeTarget::Sequence(name), rights: Rights::USAGE }])?;
        }
        numbers.extend(cluster.next_sequence_values(&sequence, 1, deadline).await?);
    }
    walk::change(query, &mut Filler(numbers))
}

/// Replaces every `nextval` with 1, in a query that is only planned.
///
/// Errors: `NoSuchTable` and `Unsupported`, as for `evaluate_nextval`.
pub(in crate::front) fn stub_nextval(query: &mut Query, schema: &dyn Schema) -> Result<()> {
    let number = |call: Call| match schema.sequence(&call.sequence) {
        Some(_) => Ok(1),
        None => Err(no_such_sequence(&call.sequence, schema)),
    };
    let numbers = Finder::of(query, true)?.into_iter().map(number).collect::<Result<_>>()?;
    walk::change(query, &mut Filler(numbers))
}

pub(in crate::front) fn has_nextval(query: &Query) -> Result<bool> {
    Ok(!Finder::of(query, true)?.is_empty())
}

fn for_each_row() -> Error {
    Error::new(Code::Unsupported, "nextval for each row of a query is not supported")
        .with_hint("make it the DEFAULT of a column, or call it in VALUES or a SELECT without FROM")
}

fn no_such_sequence(name: &str, schema: &dyn Schema) -> Error {
    let error = Error::new(Code::NoSuchTable, format!("sequence \"{name}\" does not exist"));
    let names = schema.sequence_names();
    match closest_name(name, names.iter().map(String::as_str)) {
        Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
        None => error,
    }
}

/// Whether every expression of the query is computed for one row only.
fn is_computed_once(body: &SetExpr) -> bool {
    match body {
        SetExpr::Values(_) => true,
        SetExpr::Select(select) => select.from.is_empty() && select.selection.is_none(),
        SetExpr::Query(query) => is_computed_once(&query.body),
        _ => false,
    }
}

/// One `nextval`.
struct Call {
    sequence: String,
    in_function: bool,
}

/// Finds the calls, in the order of the walk.
struct Finder {
    found: Vec<Call>,
    /// For each enclosing query: whether it is part of a function, and whether it is evaluated once.
    around: Vec<(bool, bool)>,
    /// Whether the next query is a function's.
    is_function_next: bool,
}

impl Finder {
    /// Returns the `nextval` calls of a query.
    ///
    /// Errors: `Unsupported` for a call inside a function that would be evaluated once per row.
    fn of(query: &Query, is_function: bool) -> Result<Vec<Call>> {
        let mut finder = Finder { found: Vec::new(), around: Vec::new(), is_function_next: is_function };
        walk::read(query, &mut finder)?;
        Ok(finder.found)
    }
}

impl walk::ReadingVisitor for Finder {
    fn enter_query(&mut self, query: &Query) -> Result<()> {
        let (in_function, is_once) = self.around.last().copied().unwrap_or((false, true));
        let is_function = std::mem::take(&mut self.is_function_next);
        self.around.push((in_function || is_function, is_once && is_computed_once(&query.body)));
        Ok(())
    }

    fn leave_query(&mut self, _: &Query) -> Result<()> {
        self.around.pop();
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        self.is_function_next |= called_function_body(expr).is_some();
        let Some(sequence) = nextval_of(expr) else { return Ok(()) };
        let (in_function, is_once) = self.around.last().copied().unwrap_or((false, true));
        if in_function && !is_once {
            return Err(for_each_row());
        }
        self.found.push(Call { sequence, in_function });
        Ok(())
    }
}

/// Replaces the `nextval` calls with these values, in the order in which `Finder` found them.
struct Filler(VecDeque<i64>);

impl walk::RewritingVisitor for Filler {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if nextval_of(expr).is_some()
            && let Some(number) = self.0.pop_front()
        {
            *expr = literal::expression_not_ordinal(&Value::Integer(number));
        }
        Ok(())
    }
}
