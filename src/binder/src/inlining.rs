//! Binds the query of a user's function in the place of its call, so that it runs wherever the statement does.
//!
//! Like that of a view, the query gets a binder of its own. Each placeholder becomes a copy of its argument, whose
//! columns count as those of an enclosing query. A call stays a call if its query cannot be bound in this way. The
//! interpreter then runs it, or reports its error.

use crate::Binder;
use crate::coercion::can_coerce;
use crate::errors::unsupported;
use crate::relation::{Query, Step};
use crate::scope::{Clause, Reference};
use model::{Code, Result, Value};
use scalar::table::CastContext;
use scalar::{Expr, Operation, Type};
use sqlparser::ast;

/// The maximum size of an argument that is copied. Each level of nested calls can multiply it.
const COPIED_NODES_MAX: usize = 200;

/// The query of a function that may be inlined.
#[derive(Debug)]
pub struct RoutineBody {
    /// Differs from the names of views and of other functions.
    pub signature: String,
    /// Its placeholders are the function's inputs. For a function of one value, it has at most one row.
    pub query: ast::Query,
    pub is_strict: bool,
    /// Whether its rows end in `Step::Barrier`.
    pub is_barrier: bool,
    /// The `RoutineDescription::name` of each function that it may call.
    pub calls: Vec<String>,
}

pub struct InlinedCall {
    arguments: Vec<Argument>,
    pub calls: Vec<String>,
}

struct Argument {
    value: Expr,
    /// Otherwise it can be read only once, and not in a subquery.
    is_copyable: bool,
    is_used: bool,
}

impl Binder<'_> {
    /// Returns the value of a placeholder. None outside the query of a function.
    pub(crate) fn inlined_argument(&mut self, position: usize) -> Option<Result<Expr>> {
        let is_nested = self.level_number() > 0;
        let argument = self.inlined.as_mut()?.arguments.get_mut(position);
        let Some(argument) = argument.filter(|it| it.is_copyable || !it.is_used && !is_nested) else {
            return Some(Err(unsupported("a copy of this argument")));
        };
        argument.is_used = true;
        let value = argument.value.clone();
        let column = |node: &Expr| if let Operation::Column(id) = node.operation { Some(id) } else { None };
        self.references.extend(value.nodes().filter_map(column).map(|id| Reference { level: 0, id }));
        Some(self.count_nodes(value.nodes().count()).map(|()| value))
    }

    /// Replaces the call of a function that returns one value, if it can.
    pub(crate) fn inlined_value(&mut self, call: Expr) -> Result<Expr> {
        let Operation::Routine(number) = call.operation else { return Ok(call) };
        if self.result_shape(&call).is_set || matches!(call.ty, Type::Record(_)) {
            return Ok(call);
        }
        let Some(body) = self.catalog.routine_body(number)? else { return Ok(call) };
        let subquery;
        let written = match sql_syntax::call::expression_of(&body.query) {
            Some(expr) => expr,
            None => {
                subquery = ast::Expr::Subquery(Box::new(body.query.clone()));
                &subquery
            }
        };
        // A subquery equals no other, so it could not be found among the keys. It also needs the plain columns.
        let meets_keys = self.level.has_keys && !matches!(self.level.clause, Clause::Plain(_));
        let allows_subquery = !meets_keys && self.level.clause != Clause::Standalone;
        let mut inner = Box::new(Binder::new(self.catalog, self.style, Vec::new()));
        inner.level.clause = if allows_subquery { Clause::Plain("a function") } else { Clause::Standalone };
        let value = self.within(&mut inner, &call, &body, |inner| {
            let value = inner.expr(written).and_then(|value| inner.converted_result(value, &call.ty))?;
            let Some(guard) = inner.strictness_guard(&call, &body)? else { return Ok(value) };
            Ok(Expr::new(
                Operation::Case,
                [guard, value, Expr::constant(Value::Null, call.ty.clone())],
                call.ty.clone(),
            ))
        })?;
        Ok(value.unwrap_or(call))
    }

    /// Returns the query of a function in FROM that returns a set or a row, with the types of the call's columns.
    pub(crate) fn inlined_rows(&mut self, call: &Expr) -> Result<Option<Query>> {
        let types: Vec<&Type> = match &call.ty {
            Type::Record(fields) => fields.iter().map(|field| &field.ty).collect(),
            ty if self.result_shape(call).is_set => vec![ty],
            _ => return Ok(None),
        };
        let Operation::Routine(number) = call.operation else { return Ok(None) };
        let Some(body) = self.catalog.routine_body(number)? else { return Ok(None) };
        let mut inner = Box::new(Binder::new(self.catalog, self.style, Vec::new()));
        inner.level.clause = Clause::Plain("a function");
        self.within(&mut inner, call, &body, |inner| {
            let mut query = inner.untyped_query(&body.query)?;
            if query.outputs.len() != types.len() {
                return Err(unsupported("a query with other columns than its function"));
            }
            for (output, ty) in query.outputs.iter_mut().zip(types) {
                output.value =
                    inner.converted_result(std::mem::replace(&mut output.value, Expr::boolean(false)), ty)?;
            }
            // The relation is evaluated for each row to its left, as a subquery is.
            query.relation = query.relation.filtered(inner.in_new_level(|it| it.strictness_guard(call, &body))?);
            if body.is_barrier {
                query.relation = query.relation.then(Step::Barrier);
            }
            Ok(query)
        })
    }

    /// Runs a step of the binder for a function's query. If it fails, the statement is left as it was.
    fn within<'b, T>(
        &mut self,
        inner: &mut Binder<'b>,
        call: &Expr,
        body: &RoutineBody,
        step: impl FnOnce(&mut Binder<'b>) -> Result<T>,
    ) -> Result<Option<T>> {
        if self.views.contains(&body.signature) {
            return Ok(None);
        }
        let argument = |value: &Expr| Argument {
            value: value.clone(),
            is_copyable: self.is_stable(value) && value.nodes().count() <= COPIED_NODES_MAX,
            is_used: false,
        };
        let arguments = call.operands.iter().map(argument).collect();
        inner.inlined = Some(InlinedCall { arguments, calls: body.calls.clone() });
        let sizes = [self.columns.len(), self.subqueries.len(), self.with_queries.len(), self.table_uses.len()];
        self.exchange_statement(inner);
        inner.views.push(body.signature.clone());
        let result = inner.nested(step);
        inner.views.pop();
        self.exchange_statement(inner);
        match result {
            Ok(bound) => return Ok(Some(bound)),
            Err(error) if error.code == Code::LimitExceeded => return Err(error),
            Err(_) => {}
        }
        self.columns.truncate(sizes[0]);
        self.subqueries.truncate(sizes[1]);
        self.with_queries.truncate(sizes[2]);
        self.table_uses.truncate(sizes[3]);
        Ok(None)
    }

    fn converted_result(&mut self, value: Expr, ty: &Type) -> Result<Expr> {
        let is_assignable = can_coerce(&value.ty, ty, CastContext::Assignment);
        self.coerce(value, ty, if is_assignable { CastContext::Assignment } else { CastContext::Explicit })
    }

    /// The condition that no argument of a STRICT function is NULL. None if that is known.
    fn strictness_guard(&mut self, call: &Expr, body: &RoutineBody) -> Result<Option<Expr>> {
        let mut tests = Vec::new();
        for (position, operand) in call.operands.iter().enumerate().filter(|_| body.is_strict) {
            if operand.as_constant().is_none_or(Value::is_null)
                && let Some(value) = self.inlined_argument(position)
            {
                tests.push(Expr::predicate(Operation::IsNull, [value?]).negated_if(true));
            }
        }
        Ok(if tests.len() > 1 { Some(Expr::predicate(Operation::And, tests)) } else { tests.pop() })
    }
}
