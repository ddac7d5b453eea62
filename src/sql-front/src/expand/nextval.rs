//! Replaces `nextval('sequence')`, `currval('sequence')` and `lastval()` with their values before the engine sees a
//! statement.
//!
//! This works only where an expression is evaluated once, such as in VALUES or a SELECT without FROM. A query that needs
//! a value for each row is left to the engine, if the order of its calls does not matter.
//!
//! Only the engine can evaluate `setval`, a computed name, or a call in a branch. A query that has one is left to it,
//! because the order of all its calls matters. So is each query that the binder plans.

use model::temporary;
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, Value};
use sql_cluster::{Cluster, Schema, SequenceCall, require_sequence};
use sql_syntax::call::{ExprRewriteHazards, called_function_body};
use sql_syntax::literal;
use sql_syntax::nextval::{named_sequence, sequence_function_of};
use sql_syntax::parts::quoted;
use sql_syntax::server_functions::SequenceFunction;
use sql_syntax::{has_only_body, plain_select, walk};
use sqlparser::ast::{
    CastKind, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Query, Select, SelectItem, SetExpr,
};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

/// Checks a query that is stored in the definition of `object`. The catalog does not know the sequences that it names.
///
/// Errors: `InvalidStatement` for a temporary sequence, unless the object is in the same schema.
pub(crate) fn reject_temporary_sequences(query: &Query, object: &str) -> Result<()> {
    struct Checker<'a>(&'a str);
    impl walk::ReadingVisitor for Checker<'_> {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            let named = sequence_function_of(expr).and_then(|(_, arguments)| named_sequence(arguments.get(..1)?));
            let Some(name) = named.filter(|name| temporary::is_temporary(name)) else { return Ok(()) };
            if temporary::schema_of(&name) == temporary::schema_of(self.0) {
                return Ok(());
            }
            let message = format!("\"{}\" cannot refer to the temporary sequence \"{name}\"", self.0);
            Err(temporary::definition_error(message).with_hint("make both temporary, or neither"))
        }
    }
    walk::read(query, &mut Checker(object))
}

/// Replaces the calls in a query with their values.
///
/// Errors: `NoSuchTable` for an unknown sequence, `Unsupported` for calls in each row that the engine cannot make, and
/// those of `DataWriter::next_sequence_values` and `DataReader::call_sequence`.
pub(crate) async fn evaluate_nextval(
    query: &mut Query,
    schema: &dyn Schema,
    cluster: &Arc<dyn Cluster>,
    deadline: Instant,
) -> Result<()> {
    if schema.uses_binder() {
        return Ok(());
    }
    let found = Finder::of(query, false)?;
    if found.is_empty() {
        return Ok(());
    }
    if found.iter().any(Call::is_nextval) && !is_computed_once(&query.body) {
        return if are_independent(&found) { Ok(()) } else { Err(for_each_row()) };
    }
    if !found.iter().any(|call| call.in_function) && has_conditional_call(query)? {
        return Ok(());
    }
    walk::change(query, &mut UnreachedCalls)?;
    let found = Finder::of(query, false)?;
    let mut numbers = VecDeque::with_capacity(found.len());
    for Call { call, in_function } in found {
        let name = match call {
            SequenceCall::Next { name } => name,
            other => {
                numbers.push_back(cluster.call_sequence(other, deadline).await?);
                continue;
            }
        };
        let sequence = require_sequence(schema, &name)?;
        // The name may have been a parameter, which the statement's privilege check did not see. A function's
        // privileges, which may be its owner's, were checked with the statement's.
        if !in_function {
            cluster.authorize(&[RequiredRights { on: PrivilegeTarget::Sequence(name), rights: Rights::USAGE }])?;
        }
        numbers.extend(cluster.next_sequence_values(&sequence, 1, deadline).await?);
    }
    walk::change(query, &mut Filler(numbers))
}

/// Replaces the call in `coalesce($1, nextval(...))` with a number of the same type, if a constant precedes it.
struct UnreachedCalls;

impl walk::RewritingVisitor for UnreachedCalls {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        fn has_value(expr: &Expr) -> bool {
            match expr {
                Expr::Nested(inner) | Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: inner, .. } => {
                    has_value(inner)
                }
                _ => matches!(literal::constant_value(expr), Some(Ok(Value::Integer(_)))),
            }
        }
        let Expr::Function(call) = expr else { return Ok(()) };
        if let FunctionArguments::List(list) = &mut call.args
            && let [
                FunctionArg::Unnamed(FunctionArgExpr::Expr(first)),
                FunctionArg::Unnamed(FunctionArgExpr::Expr(second)),
            ] = &mut list.args[..]
            && has_value(first)
            && call.name.to_string().eq_ignore_ascii_case("coalesce")
            && matches!(constant_call(second), Some(SequenceCall::Next { .. }))
        {
            *second = literal::expression_not_ordinal(&Value::Integer(1));
        }
        Ok(())
    }
}

/// Whether a call is within CASE or `coalesce`, where only the engine knows whether it is reached, and all calls are in
/// the select list, where the engine can make them.
fn has_conditional_call(query: &Query) -> Result<bool> {
    #[derive(Default)]
    struct Branches {
        depth: usize,
        has_call: bool,
        query_depth: usize,
        has_nested_call: bool,
    }
    fn has_branches(expr: &Expr) -> bool {
        match expr {
            Expr::Function(call) => call.name.to_string().eq_ignore_ascii_case("coalesce"),
            other => matches!(other, Expr::Case { .. }),
        }
    }
    impl walk::ReadingVisitor for Branches {
        fn enter_query(&mut self, _: &Query) -> Result<()> {
            self.query_depth += 1;
            Ok(())
        }

        fn leave_query(&mut self, _: &Query) -> Result<()> {
            self.query_depth -= 1;
            Ok(())
        }

        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.depth += usize::from(has_branches(expr));
            if matches!(sequence_function_of(expr), Some((SequenceFunction::Next, _))) {
                self.has_call |= self.depth > 0;
            }
            self.has_nested_call |= self.query_depth > 1 && sequence_function_of(expr).is_some();
            Ok(())
        }

        fn leave_expr(&mut self, expr: &Expr) -> Result<()> {
            self.depth -= usize::from(has_branches(expr));
            Ok(())
        }
    }
    let mut branches = Branches::default();
    walk::read(query, &mut branches)?;
    Ok(branches.has_call && !branches.has_nested_call && has_only_body(query) && plain_select(query).is_some())
}

/// Replaces the calls with 1, in a query that is only planned.
///
/// Errors: `NoSuchTable`; `Unsupported` for a function that calls `nextval` for each row.
pub(crate) fn stub_nextval(query: &mut Query, schema: &dyn Schema) -> Result<()> {
    if schema.uses_binder() {
        return Ok(());
    }
    let number = |found: Call| match found.call {
        SequenceCall::Next { name } => require_sequence(schema, &name).map(|_| 1),
        _ => Ok(1),
    };
    let numbers = Finder::of(query, false)?.into_iter().map(number).collect::<Result<_>>()?;
    walk::change(query, &mut Filler(numbers))
}

/// Whether a query has a call that `evaluate_nextval` replaces.
pub(crate) fn has_nextval(query: &Query) -> Result<bool> {
    Ok(!Finder::of(query, false)?.is_empty())
}

/// Errors: `Unsupported` if the query calls `nextval` for each row, which that of a view or a function may not.
pub(crate) fn reject_nextval_for_each_row(query: &Query) -> Result<()> {
    Finder::of(query, true).map(drop)
}

/// Whether each call takes a number from a sequence of its own. The engine makes one call for all rows before the next
/// one, and with the privileges of the statement's user.
fn are_independent(calls: &[Call]) -> bool {
    let mut sequences = BTreeSet::new();
    calls.iter().all(|it| !it.in_function && matches!(&it.call, SequenceCall::Next { name } if sequences.insert(name)))
}

fn for_each_row() -> Error {
    Error::new(Code::Unsupported, "nextval for each row of a query is not supported here")
        .with_hint("call it once for each sequence, without currval or lastval, and outside views and SQL functions")
}

/// Whether every expression of the query is computed for one row only.
fn is_computed_once(body: &SetExpr) -> bool {
    match body {
        SetExpr::Values(_) => true,
        SetExpr::Select(select) => select.from.is_empty() && select.selection.is_none() && !numbers_set_of_rows(select),
        SetExpr::Query(query) => is_computed_once(&query.body),
        _ => false,
    }
}

/// Whether a select list calls `nextval` beside a function that returns rows.
fn numbers_set_of_rows(select: &Select) -> bool {
    struct Numbers(bool);
    impl walk::ReadingVisitor for Numbers {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.0 |= matches!(sequence_function_of(expr), Some((SequenceFunction::Next, _)));
            Ok(())
        }
    }
    let (mut has_set, mut numbers) = (false, Numbers(false));
    for item in &select.projection {
        let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item else { continue };
        let found = ExprRewriteHazards::of(expr, &|_| false);
        has_set |= found.returns_rows;
        if found.is_volatile && !found.returns_rows && !found.has_subquery {
            // This visitor never fails.
            walk::read(expr, &mut numbers).unwrap_or_default();
        }
    }
    has_set && numbers.0
}

struct Call {
    call: SequenceCall,
    in_function: bool,
}

impl Call {
    fn is_nextval(&self) -> bool {
        matches!(self.call, SequenceCall::Next { .. })
    }
}

/// Returns the call if it needs no engine.
fn constant_call(expr: &Expr) -> Option<SequenceCall> {
    match sequence_function_of(expr)? {
        (SequenceFunction::Next, arguments) => Some(SequenceCall::Next { name: named_sequence(arguments)? }),
        (SequenceFunction::Current, arguments) => Some(SequenceCall::Current { name: named_sequence(arguments)? }),
        (SequenceFunction::Last, []) => Some(SequenceCall::Last),
        _ => None,
    }
}

/// Finds the calls, in the order of the walk.
#[derive(Default)]
struct Finder {
    found: Vec<Call>,
    /// For each enclosing query: whether it is part of a function, and whether it is evaluated once.
    around: Vec<(bool, bool)>,
    /// Whether the next query is a function's.
    is_function_next: bool,
    needs_engine: bool,
    /// Whether a function calls `nextval` for each row.
    has_repeated_nextval: bool,
}

impl Finder {
    /// Returns the calls of a query; none if they are left to the engine.
    ///
    /// Errors: `Unsupported` for a call inside a function that would be evaluated once per row.
    fn of(query: &Query, is_function: bool) -> Result<Vec<Call>> {
        let mut finder = Finder { is_function_next: is_function, ..Finder::default() };
        walk::read(query, &mut finder)?;
        if finder.needs_engine {
            return Ok(Vec::new());
        }
        if finder.has_repeated_nextval { Err(for_each_row()) } else { Ok(finder.found) }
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
        let Some(call) = constant_call(expr) else {
            self.needs_engine |= sequence_function_of(expr).is_some();
            return Ok(());
        };
        let (in_function, is_once) = self.around.last().copied().unwrap_or((false, true));
        let found = Call { call, in_function };
        self.has_repeated_nextval |= found.is_nextval() && in_function && !is_once;
        self.found.push(found);
        Ok(())
    }
}

/// Replaces the calls with these values, in the order in which `Finder` found them.
struct Filler(VecDeque<i64>);

impl walk::RewritingVisitor for Filler {
    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && let Some(name) = column_name(expr)
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(name) };
            }
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if constant_call(expr).is_some()
            && let Some(number) = self.0.pop_front()
        {
            *expr = literal::expression_not_ordinal(&Value::Integer(number));
        }
        Ok(())
    }
}

/// The name that an output column takes from a call, if it does. The name must outlast the call's replacement.
fn column_name(expr: &Expr) -> Option<&'static str> {
    match expr {
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => column_name(inner),
        _ => sequence_function_of(expr).map(|(function, _)| function.name()),
    }
}
