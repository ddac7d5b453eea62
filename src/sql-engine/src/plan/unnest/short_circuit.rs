//! Restricts a subquery to the outer rows that need it. In `CASE WHEN t.a <> 0 THEN (SELECT 1 / t.a) END`, the subquery
//! is computed only for rows where the condition holds, so that it does not fail for the others.

use crate::plan::semantics::evaluation_order::{guard_with_case, may_fail, may_fail_by_itself};
use crate::plan::semantics::shared_values::is_volatile;
use crate::plan::unnest::{PARTIAL_FUNCTION, TOTAL_FUNCTION, Unnester, has_subquery, outer_names_of, subquery_of};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, JoinType};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Filter, LogicalPlan, Operator, binary_expr, lit};
use generics::{Plan, Tree};
use std::sync::Arc;

/// The rule by which an expression decides whether to evaluate its next operand.
#[derive(Clone, Copy)]
pub enum ShortCircuit {
    Never,
    /// AND and OR: the second operand is evaluated unless the first has this value.
    Unless(bool),
    /// `coalesce`: an operand is evaluated only if all earlier ones are NULL.
    WhileNull,
    /// `CASE WHEN` with this number of branches.
    ByBranch(usize),
    /// `CASE TRUE WHEN` with this number of branches, as `guard_with_case` builds it.
    ByBranchOfTrue(usize),
}

impl ShortCircuit {
    pub fn of(expr: &Expr) -> Self {
        match expr {
            Expr::BinaryExpr(BinaryExpr { op: Operator::And, .. }) => Self::Unless(false),
            Expr::BinaryExpr(BinaryExpr { op: Operator::Or, .. }) => Self::Unless(true),
            Expr::ScalarFunction(call) if call.func.name() == "coalesce" => Self::WhileNull,
            Expr::Case(case) if case.expr.is_none() => Self::ByBranch(case.when_then_expr.len()),
            Expr::Case(case) if case.expr.as_deref() == Some(&lit(true)) => {
                Self::ByBranchOfTrue(case.when_then_expr.len())
            }
            _ => Self::Never,
        }
    }

    /// Returns the conditions under which the operand after `before` is evaluated.
    pub fn conditions_to_reach_operand(self, before: &[Expr]) -> Vec<Expr> {
        let is_not = |expr: &Expr, value: bool| binary_expr(expr.clone(), Operator::IsDistinctFrom, lit(value));
        match self {
            Self::Never => Vec::new(),
            Self::Unless(value) => before.iter().map(|first| is_not(first, value)).collect(),
            Self::WhileNull => before.iter().cloned().map(Expr::is_null).collect(),
            Self::ByBranchOfTrue(branches) => {
                Self::ByBranch(branches).conditions_to_reach_operand(before.get(1..).unwrap_or_default())
            }
            Self::ByBranch(branches) => {
                let of_branch = |branch: &[Expr]| match branch {
                    [chosen] => split_conjunction(chosen).into_iter().cloned().collect(),
                    passed => vec![is_not(&passed[0], true)],
                };
                before.chunks(2).take(branches).flat_map(of_branch).collect()
            }
        }
    }
}

/// The input of a node, which gets columns for the node's subqueries.
pub(super) struct InputWithSubqueries {
    pub plan: LogicalPlan,
    /// The subqueries already joined unconditionally, each with the expression that replaces it, so that equal
    /// subqueries get the same replacement.
    joined: Vec<(Expr, Expr)>,
}

impl InputWithSubqueries {
    pub fn new(plan: LogicalPlan) -> Self {
        Self { plan, joined: Vec::new() }
    }
}

impl Unnester {
    /// Replaces the subqueries of an expression. Its value is used only for rows where all of `needed` hold.
    pub(super) fn unnest_expression(
        &mut self,
        expr: Expr,
        input: &mut InputWithSubqueries,
        needed: &[Expr],
    ) -> DfResult<Expr> {
        let (reads, mut before) = (ShortCircuit::of(&expr), Vec::new());
        let changed = expr.map_children(&mut |operand| {
            let operand = match has_subquery(&operand) {
                true => self.unnest_expression(
                    operand,
                    input,
                    &[needed, &reads.conditions_to_reach_operand(&before)].concat(),
                )?,
                false => operand,
            };
            before.push(operand.clone());
            Ok(Transformed::yes(operand))
        })?;
        let mut expr = changed.data;
        if subquery_of(&expr).is_none() {
            return Ok(expr);
        }
        let condition = self.infallible_conjunction(needed, input.plan.schema())?;
        // The left operand becomes the key of a join, which is computed for all rows.
        if let Expr::InSubquery(InSubquery { expr: operand, .. })
        | Expr::SetComparison(SetComparison { expr: operand, .. }) = &mut expr
            && let Some(condition) = condition.clone().filter(|_| may_fail(operand, input.plan.schema()))
        {
            **operand = guard_with_case(condition, std::mem::take(operand), None);
        }
        let Some(subquery) = subquery_of(&expr) else { return Ok(expr) };
        if let Some((_, value)) = input.joined.iter().find(|(known, _)| *known == expr) {
            return Ok(value.clone());
        }
        let mut read = outer_names_of(&subquery.subquery)?;
        let condition = if has_fallible_expr(&subquery.subquery)? { condition } else { None };
        let is_correlated = !read.is_empty();
        read.extend(condition.iter().flat_map(Expr::column_refs).cloned());
        if is_correlated {
            self.stabilize(&mut input.plan, read.clone())?;
        }
        let rows = condition.map(|condition| rows_where(condition, &input.plan, &read)).transpose()?;
        let is_shared = rows.is_none() && !is_volatile(&subquery.subquery);
        let value = self.unnest_subquery(expr.clone(), &rows.unwrap_or_else(|| input.plan.clone()), &mut input.plan)?;
        if is_shared {
            input.joined.push((expr, value.clone()));
        }
        Ok(value)
    }

    /// Joins those of the conditions that cannot fail, or can be made so. As filters they could be pushed down to rows
    /// for which the query never evaluates them. Where it does, the expression that has a condition reports its error.
    fn infallible_conjunction(&self, conditions: &[Expr], schema: &DFSchema) -> DfResult<Option<Expr>> {
        let mut usable = Vec::new();
        for condition in conditions {
            let condition = condition.clone().transform_up(&mut |part| self.without_error(part, schema))?.data;
            let is_boolean = condition.get_type(schema).is_ok_and(|ty| ty == DataType::Boolean);
            let is_risky = |part: &Expr| may_fail_by_itself(part, schema) && !is_unchecked(part, schema);
            if is_boolean && !condition.is_volatile() && !condition.exists(&mut |part| Ok(is_risky(part)))? {
                usable.push(condition);
            }
        }
        Ok(conjunction(usable))
    }

    /// Replaces a call with one that gives some value where the call would fail.
    fn without_error(&self, expr: Expr, schema: &DFSchema) -> DfResult<Transformed<Expr>> {
        let Expr::ScalarFunction(call) = &expr else { return Ok(Transformed::no(expr)) };
        let operator = match (call.name(), &self.or_null) {
            (PARTIAL_FUNCTION | TOTAL_FUNCTION, Some(or_null)) => {
                return Ok(Transformed::yes(or_null.call(call.args.clone())));
            }
            ("integer_add" | "float_add", _) => Operator::Plus,
            ("integer_subtract" | "float_subtract", _) => Operator::Minus,
            ("integer_multiply" | "float_multiply", _) => Operator::Multiply,
            _ => return Ok(Transformed::no(expr)),
        };
        let (Ok(ty), [left, right]) = (expr.get_type(schema), &call.args[..]) else { return Ok(Transformed::no(expr)) };
        let [left, right] = [left, right].map(|operand| operand.clone().cast_to(&ty, schema));
        Ok(Transformed::yes(binary_expr(left?, operator, right?)))
    }
}

/// DataFusion's own operators on integers and floats do not fail on an overflow.
fn is_unchecked(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(expr, Expr::BinaryExpr(BinaryExpr { op: Operator::Plus | Operator::Minus | Operator::Multiply, .. }))
        && expr.get_type(schema).is_ok_and(|ty| ty.is_integer() || ty.is_floating())
}

/// Returns the rows of `input` for which a subquery must be computed, with at least the columns in `read`.
fn rows_where(condition: Expr, input: &LogicalPlan, read: &[Column]) -> DfResult<LogicalPlan> {
    Filter::try_new(condition, Arc::new(smallest_subplan_for_columns(input, read).clone())).map(LogicalPlan::Filter)
}

/// Returns the smallest subplan that has the same combinations of values in these columns. In particular it skips the
/// subqueries that were joined earlier; otherwise each further subquery would at least double the plan.
pub(super) fn smallest_subplan_for_columns<'p>(plan: &'p LogicalPlan, columns: &[Column]) -> &'p LogicalPlan {
    match plan {
        LogicalPlan::Join(join)
            if join.join_type == JoinType::Left
                && columns.iter().all(|column| join.left.schema().has_column(column)) =>
        {
            smallest_subplan_for_columns(&join.left, columns)
        }
        LogicalPlan::Projection(list)
            if columns.iter().all(|column| list.expr.iter().any(|expr| expr.try_as_col() == Some(column))) =>
        {
            smallest_subplan_for_columns(&list.input, columns)
        }
        _ => plan,
    }
}

pub fn has_fallible_expr(plan: &LogicalPlan) -> DfResult<bool> {
    let search = plan.apply_deep(&mut |node| {
        let schema = merge_schema(&node.inputs());
        let is_found = node.expressions().iter().any(|expr| may_fail(expr, &schema));
        Ok(if is_found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(search == TreeNodeRecursion::Stop)
}
