//! Binds the query of a user's function in the place of its call, so that it runs wherever the statement does.
//!
//! Like that of a view, the query gets a binder of its own. Each placeholder becomes a copy of its argument, whose
//! columns count as those of an enclosing query. An argument that is long or volatile, or has a subquery, is not
//! copied: a new column stands for it until its uses are known.
//!
//! A call stays a call if its query cannot be bound in this way. The interpreter then runs it, or reports its error.

use crate::Binder;
use crate::coercion::can_coerce;
use crate::errors::unsupported;
use crate::relation::{Computed, Output, Query, Relation, Step, Subquery, SubqueryKind};
use crate::scope::{Clause, Reference};
use model::{Code, Result, Value};
use scalar::table::CastContext;
use scalar::{ColumnId, Expr, Operation, Type};
use sqlparser::ast;
use std::collections::BTreeSet;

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
    arguments: Vec<Expr>,
    pub calls: Vec<String>,
}

fn column_of(node: &Expr) -> Option<ColumnId> {
    if let Operation::Column(id) = node.operation { Some(id) } else { None }
}

fn is_subquery(node: &Expr) -> bool {
    matches!(node.operation, Operation::Subquery(_))
}

fn replace_column(node: &mut Expr, id: ColumnId, value: &Expr) {
    match column_of(node) {
        Some(own) if own == id => node.clone_from(value),
        _ => node.operands.iter_mut().for_each(|operand| replace_column(operand, id, value)),
    }
}

/// Whether a node can be in the body of a `With` that one kernel evaluates, and leaves its subject visible.
fn is_plain(node: &Expr) -> bool {
    match node.operation {
        Operation::Call(entry) => entry.body.is_some(),
        Operation::With | Operation::ForEach | Operation::Routine(_) | Operation::Subquery(_) => false,
        _ => true,
    }
}

impl Binder<'_> {
    /// Returns the value of a placeholder. None outside the query of a function.
    pub(crate) fn inlined_argument(&mut self, position: usize) -> Option<Result<Expr>> {
        let Some(value) = self.inlined.as_ref()?.arguments.get(position).cloned() else {
            return Some(Err(unsupported("a placeholder that is no input of its function")));
        };
        self.references.extend(value.nodes().filter_map(column_of).map(|id| Reference { level: 0, id }));
        Some(self.count_nodes(value.nodes().count()).map(|()| value))
    }

    fn is_copyable(&self, argument: &Expr) -> bool {
        self.is_stable(argument) && argument.nodes().count() <= COPIED_NODES_MAX
    }

    /// Gives the arguments that cannot be copied their columns.
    fn set_arguments_aside(&mut self) -> Vec<Computed> {
        let (mut call, mut computed) = (self.inlined.take(), Vec::new());
        for argument in call.iter_mut().flat_map(|call| &mut call.arguments) {
            if !self.is_copyable(argument) {
                let column = self.new_column(argument.ty.clone());
                computed.push(Computed { column, value: std::mem::replace(argument, self.column(column)) });
            }
        }
        self.inlined = call;
        computed
    }

    /// Makes an expression compute the arguments that were set aside, each at most once.
    fn with_computed_arguments(&mut self, mut value: Expr, computed: Vec<Computed>) -> Result<Expr> {
        let mut shared = Vec::new();
        for argument in computed {
            let is_use = |node: &Expr| column_of(node) == Some(argument.column);
            let is_nested = value.nodes().any(|node| is_subquery(node) && node.operands.iter().any(is_use));
            if is_nested || value.nodes().filter(|node| is_use(node)).count() > 1 {
                shared.push(argument);
            } else {
                replace_column(&mut value, argument.column, &argument.value);
            }
        }
        match &shared[..] {
            [] => Ok(value),
            [only] if value.nodes().all(is_plain) => {
                replace_column(&mut value, only.column, &Expr::new(Operation::Subject, [], only.value.ty.clone()));
                let ty = value.ty.clone();
                Ok(Expr::new(Operation::With, [only.value.clone(), value], ty))
            }
            _ => self.over_row_of_arguments(value, shared),
        }
    }

    /// Builds `(SELECT value FROM (SELECT arguments))`. It does not run for each row, so nothing in it can be volatile.
    fn over_row_of_arguments(&mut self, value: Expr, arguments: Vec<Computed>) -> Result<Expr> {
        let parts = || arguments.iter().map(|argument| &argument.value).chain([&value]);
        let mut inner: BTreeSet<ColumnId> = arguments.iter().map(|argument| argument.column).collect();
        for node in parts().flat_map(Expr::nodes) {
            if let Operation::Subquery(position) = node.operation {
                inner.extend(&self.subqueries[position].columns);
            }
        }
        let has_subquery = parts().flat_map(Expr::nodes).any(is_subquery);
        if !has_subquery || self.level.clause == Clause::Standalone || parts().any(|it| self.has_volatile_call(it)) {
            return Err(unsupported("a copy of this argument"));
        }
        let read: BTreeSet<ColumnId> = parts().flat_map(Expr::nodes).filter_map(column_of).collect();
        let outer: Vec<Expr> = read.difference(&inner).map(|id| self.column(*id)).collect();
        let (ty, relation) = (value.ty.clone(), Relation::OneRow.then(Step::Compute(arguments)));
        let query = Query::new(relation, vec![Output { name: String::new(), value }]);
        let columns = vec![self.new_column(ty.clone())];
        self.subqueries.push(Subquery { kind: SubqueryKind::Scalar, query, columns });
        Ok(Expr::new(Operation::Subquery(self.subqueries.len() - 1), outer, ty))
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
            let computed = inner.set_arguments_aside();
            let mut value = inner.expr(written).and_then(|value| inner.converted_result(value, &call.ty))?;
            if let Some(guard) = inner.strictness_guard(&call, &body)? {
                let null = Expr::constant(Value::Null, call.ty.clone());
                value = Expr::new(Operation::Case, [guard, value, null], call.ty.clone());
            }
            inner.with_computed_arguments(value, computed)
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
        if !call.operands.iter().all(|argument| self.is_copyable(argument)) {
            return Ok(None);
        }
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
            query.relation = query.relation.filtered(inner.strictness_guard(call, &body)?);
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
        inner.inlined = Some(InlinedCall { arguments: call.operands.clone(), calls: body.calls.clone() });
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
