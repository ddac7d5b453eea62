//! Calls of aggregates and window functions. Each is taken out of its expression, which then reads a new column.
//!
//! An aggregate belongs to the innermost level whose columns it reads. So in `SELECT (SELECT max(t.a)) FROM t` it is
//! the outer query that has one row.

use super::calls::{argument_list, check_plain_call};
use super::hypothetical_sets::is_hypothetical_set;
use super::reads_any;
use crate::errors::{WINDOWING_ERROR, invalid, malformed, refuse_present, unsupported};
use crate::overloads::syntax_entry;
use crate::relation::{AggregateCall, Computed, Output, SortKey, WindowCall};
use crate::scope::Clause;
use crate::{Binder, RoutineDescription};
use model::{Error, Result, sqlstate};
use scalar::table::Kind;
use scalar::{Base, ColumnId, Expr, Operation, Type, builtins};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments};

fn misused(name: &str, fault: &str) -> Error {
    invalid(sqlstate::WRONG_OBJECT_TYPE, format!("{name} {fault}"))
}

/// Returns whether the arguments have DISTINCT, and their ORDER BY.
fn argument_clauses(function: &ast::Function) -> Result<(bool, &[ast::OrderByExpr])> {
    let FunctionArguments::List(list) = &function.args else { return Ok((false, &[])) };
    let is_distinct = list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct);
    match &list.clauses[..] {
        clauses if !function.within_group.is_empty() && (is_distinct || !clauses.is_empty()) => {
            Err(malformed("WITHIN GROUP cannot be combined with DISTINCT or another ORDER BY"))
        }
        [] => Ok((is_distinct, &[])),
        [FunctionArgumentClause::OrderBy(keys)] => Ok((is_distinct, keys)),
        _ => Err(unsupported("this clause of an aggregate")),
    }
}

impl<'a> Binder<'a> {
    pub(super) fn aggregate_or_window(&mut self, name: &str, function: &'a ast::Function) -> Result<Expr> {
        if is_hypothetical_set(name, function) {
            return self.in_arguments(function, |binder| binder.hypothetical_set(name, function));
        }
        let start = self.references.len();
        let (call, ty, base) = self.in_arguments(function, |binder| binder.aggregate_call(name, function))?;
        self.take_out(name, function, call, ty, start).and_then(|result| self.with_result_base(result, base))
    }

    /// Binds the call of a user's function or aggregate in an expression.
    pub(super) fn user_call(&mut self, function: &'a ast::Function, routines: &[RoutineDescription]) -> Result<Expr> {
        let name = routines.first().map(|routine| routine.label.clone()).unwrap_or_default();
        // The routines of a name are either all aggregates, or none.
        if routines.iter().any(|routine| routine.is_aggregate) {
            return self.in_arguments(function, |binder| binder.user_aggregate(&name, function, routines));
        }
        check_plain_call(function, &name)?;
        let arguments = self.arguments(argument_list(function)?)?;
        let call = self.routine_call(&name, routines, arguments)?;
        if matches!(call.ty, Type::Base(Base::RECORD, _)) {
            let error = unsupported("a record without declared columns outside FROM");
            return Err(error.with_hint("call the function in FROM, and list its columns"));
        }
        self.inlined_value(call).and_then(|value| self.value_of_call(value))
    }

    /// `array_agg` collects the arguments of each row, and the routine gets them all in one call.
    fn user_aggregate(
        &mut self,
        name: &str,
        function: &'a ast::Function,
        routines: &[RoutineDescription],
    ) -> Result<Expr> {
        let (start, written) = (self.references.len(), argument_list(function)?);
        let (is_distinct, order) = argument_clauses(function)?;
        if !function.within_group.is_empty() {
            return Err(misused(name, "takes no WITHIN GROUP"));
        }
        let has_star = matches!(written, [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]) && !is_distinct;
        let arguments = self.arguments(if has_star { &[] } else { written })?;
        refuse_present([(!arguments.names.is_empty(), "a named argument of an aggregate")])?;
        let Expr { operation, operands: mut values, ty: result } = self.routine_call(name, routines, arguments)?;
        if written.is_empty() {
            return Err(misused(name, "has no arguments: call it with (*)"));
        }
        let order = self.sort_keys(order)?;
        if is_distinct {
            self.check_distinct(&values, &order)?;
        }
        values.extend(values.is_empty().then(|| Expr::boolean(true)));
        let row = self.record(values.into_iter().map(|value| Output { name: String::new(), value }).collect())?;
        let (ty, entry) = (row.ty.clone().array(), syntax_entry("array_agg(anynonarray)")?);
        let call = AggregateCall { entry, arguments: vec![row], is_distinct, order, filter: self.filter_of(function)? };
        Ok(Expr::new(operation, [self.take_out(name, function, call, ty, start)?], result))
    }

    /// With DISTINCT, the keys of an aggregate's ORDER BY are looked up among its arguments.
    fn in_arguments<T>(&mut self, function: &ast::Function, step: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let (is_distinct, order) = argument_clauses(function)?;
        let had_keys = self.level.has_keys;
        self.level.has_keys |= is_distinct && !order.is_empty();
        let result = step(self);
        self.level.has_keys = had_keys;
        result
    }

    pub(super) fn filter_of(&mut self, function: &'a ast::Function) -> Result<Option<Expr>> {
        let bind = |condition| self.in_clause(Clause::Plain("FILTER"), |binder| binder.condition(condition, "FILTER"));
        function.filter.as_deref().map(bind).transpose()
    }

    /// Returns the column of a call's result. `start` is the position in `references` at which the call began.
    pub(super) fn take_out(
        &mut self,
        name: &str,
        function: &'a ast::Function,
        call: AggregateCall,
        ty: Type,
        start: usize,
    ) -> Result<Expr> {
        call.exprs().try_for_each(|expr| self.refuse_set_calls(expr, name))?;
        if call.exprs().any(|expr| reads_any(expr, &self.level.windows)) {
            let state = if function.over.is_some() { WINDOWING_ERROR } else { sqlstate::GROUPING_ERROR };
            return Err(invalid(state, format!("the arguments of {name} cannot call a window function")));
        }
        let is_always_null = self.returns_null_text(&call);
        let result = match &function.over {
            Some(window) => self.add_window_call(call, ty, window),
            None if call.entry.kind == Kind::Window => Err(misused(name, "needs OVER")),
            None => self.add_aggregate(call, ty, start),
        }?;
        if let Operation::Column(id) = result.operation {
            self.columns[id.0].is_always_null = is_always_null;
        }
        Ok(result)
    }

    /// Returns the call, its type, and the type that the dialect gives to its result.
    fn aggregate_call(
        &mut self,
        name: &str,
        function: &'a ast::Function,
    ) -> Result<(AggregateCall, Type, Option<Base>)> {
        let (is_distinct, order) = argument_clauses(function)?;
        let written = argument_list(function)?;
        let has_star = matches!(written, [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]) && !is_distinct;
        let mut arguments = self.arguments(if has_star { &[] } else { written })?;
        self.widen_arguments(name, written, &mut arguments.values)?;
        let base = self.adapt_to_dialect(name, &mut arguments.values)?;
        let mut within_group = self.sort_keys(&function.within_group)?;
        let (is_lenient, as_aggregate) = (self.catalog.is_lenient(), format!("{name}_agg"));
        // `percentile_cont(x, 0.5)` is `percentile_cont(0.5) WITHIN GROUP (ORDER BY x)`.
        if is_lenient && name.contains("percentile_cont") && within_group.is_empty() && arguments.values.len() > 1 {
            within_group.push(SortKey {
                value: arguments.values.remove(0),
                is_descending: false,
                are_nulls_first: false,
            });
        }
        let is_aggregate =
            is_lenient && function.over.is_none() && builtins().lenient_by_name(&as_aggregate).next().is_some();
        let name = if is_aggregate { &as_aggregate } else { name };
        arguments.values.extend(within_group.iter().map(|key| key.value.clone()));
        let resolved = self.choose_function(name, &mut arguments)?;
        let entry = resolved.entry;
        match (entry.kind, within_group.len()) {
            (Kind::Aggregate, _) if written.is_empty() && !is_lenient => {
                return Err(misused(name, "needs an argument or *"));
            }
            (Kind::OrderedSetAggregate, 1) | (Kind::Aggregate | Kind::Window, 0) => {}
            (Kind::OrderedSetAggregate, _) => return Err(misused(name, "needs WITHIN GROUP with one key")),
            _ => return Err(misused(name, "takes no WITHIN GROUP")),
        }
        let Expr { operands: mut arguments, ty, .. } = self.apply(resolved, arguments)?;
        let ordered = arguments.split_off(arguments.len() - within_group.len());
        within_group.iter_mut().zip(ordered).for_each(|(key, value)| key.value = value);
        let order = if within_group.is_empty() { self.sort_keys(order)? } else { within_group };
        if is_distinct {
            self.check_distinct(&arguments, &order)?;
        }
        Ok((AggregateCall { entry, arguments, is_distinct, order, filter: self.filter_of(function)? }, ty, base))
    }

    /// `start` is the position in `references` at which the call began.
    fn add_aggregate(&mut self, call: AggregateCall, ty: Type, start: usize) -> Result<Expr> {
        let used: Vec<_> = self.references_since(start).collect();
        let number = used.iter().map(|reference| reference.level).max().unwrap_or(self.level_number());
        // A subquery around the call depends on its result, and not on the rows that it aggregates.
        self.references.truncate(start);
        self.references.extend(used.into_iter().filter(|reference| reference.level < number));

        let (new_column, is_stable) = (ColumnId(self.columns.len()), call.exprs().all(|expr| self.is_stable(expr)));
        let level = self.outer_levels.get_mut(number).unwrap_or(&mut self.level);
        if !matches!(level.clause, Clause::Select | Clause::Having | Clause::WindowDefinition) {
            let message = format!("aggregate functions are not allowed in {}", level.clause.name());
            return Err(invalid(sqlstate::GROUPING_ERROR, message));
        }
        if call.exprs().any(|expr| reads_any(expr, &level.aggregates)) {
            return Err(invalid(sqlstate::GROUPING_ERROR, "aggregate function calls cannot be nested"));
        }
        let column = match level.aggregates.iter().find(|it| it.value == call && is_stable) {
            Some(equal) => equal.column,
            None => {
                level.aggregates.push(Computed { column: new_column, value: call });
                self.new_column(ty)
            }
        };
        Ok(self.refer_to(number, column))
    }

    fn add_window_call(&mut self, call: AggregateCall, ty: Type, window: &'a ast::WindowType) -> Result<Expr> {
        if self.level.clause != Clause::Select {
            return Err(invalid(
                WINDOWING_ERROR,
                format!("window functions are not allowed in {}", self.level.clause.name()),
            ));
        }
        let allows_distinct = call.entry.kind != Kind::Window && self.catalog.is_lenient();
        refuse_present([
            (call.is_distinct && !allows_distinct, "DISTINCT in a window function"),
            (!call.order.is_empty(), "an ordered aggregate with OVER"),
            (call.entry.signature.name == "grouping", "GROUPING with OVER"),
            (call.filter.is_some() && call.entry.kind == Kind::Window, "FILTER of a window function"),
        ])?;
        let value =
            WindowCall { window: self.in_clause(Clause::WindowDefinition, |binder| binder.window(window))?, call };
        if let Some(equal) =
            self.level.windows.iter().find(|it| it.value == value && value.call.exprs().all(|it| self.is_stable(it)))
        {
            return Ok(self.column(equal.column));
        }
        let column = self.new_column(ty);
        self.level.windows.push(Computed { column, value });
        Ok(self.column(column))
    }

    fn check_distinct(&self, arguments: &[Expr], order: &[SortKey]) -> Result<()> {
        // The overload may have added a cast to the argument.
        let is_listed = |key: &SortKey| {
            arguments
                .iter()
                .any(|it| *it == key.value || it.cast_operand().is_some_and(|operand| *operand == key.value))
        };
        if !order.iter().all(is_listed) {
            let message = "in an aggregate with DISTINCT, the keys of ORDER BY must be among the arguments";
            return Err(invalid(sqlstate::INVALID_COLUMN_REFERENCE, message));
        }
        arguments.iter().try_for_each(|argument| self.check_comparable(&argument.ty))
    }
}
