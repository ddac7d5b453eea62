//! Computes a value once per row when it is read in several places. This applies to arguments of user-defined
//! functions, and to volatile operands that the optimiser duplicates, as in `random() BETWEEN 0.1 AND 0.2` or
//! `coalesce`.
//!
//! Each such value becomes a column of a projection below the node that reads it. `resolve::calls` marks the arguments:
//! `with_arguments(body, id, value, ...)` means `body`, in which `argument(NULL, id)` stands for `value`. By then the
//! planner has moved aggregates, window functions and `unnest` in the values to the caller's nodes.
//!
//! A subquery that reads such a column is correlated, and `unnest` reads the outer rows of a correlated subquery twice.
//! So these rows are materialized first (`materialize`), as are all volatile outer rows of a correlated subquery. A
//! volatile subquery that is correlated, or part of a function, also reads a random key of the outer row. This makes it
//! run for each row, and not once for all rows with equal outer values.

use crate::plan::distinct_on::SplitDistinctOn;
use crate::plan::replace::{map_keeping_names, replace_exprs, replace_in_plan, replace_in_subqueries};
use crate::plan::semantics::evaluation_order::{guard_with_case, may_fail};
use crate::plan::semantics::materialize::{self, is_self_contained, reads_work_table};
use crate::plan::server_calls::{may_write, plan_calls};
use crate::plan::unnest::{
    OuterColumn, ShortCircuit, columns_read_by_subqueries, has_subquery, lateral_subquery_of, outer_columns_of,
    subquery_of, with_subquery,
};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, Spans, TableReference};
use datafusion::error::Result as DfResult;
use datafusion::functions::string::uuid;
use datafusion::logical_expr::expr::Case;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Distinct, Expr, ExprSchemable, Filter, Join, LogicalPlan, LogicalPlanBuilder, Operator,
    Subquery,
};
use generics::{Plan, Tree};
use sql_functions::functions::markers::{ARGUMENT_FUNCTION, WITH_ARGUMENTS_FUNCTION, not_computable_once_error};
use std::sync::Arc;

/// The name prefix of the columns added to a plan for values that must be computed once per row.
const COLUMN_PREFIX: &str = "__argument_";
/// The name prefix of a volatile subquery in a function's body.
const CALL_PREFIX: &str = "__call_";
/// An argument with more expression nodes than this becomes a column instead of being copied to each use.
const COPIED_NODES_MAX: usize = 32;

/// Adds a column to the plan for each value that must be computed once per row.
///
/// Errors: `Unsupported` if a subquery reads such a value from rows that cannot be materialized.
pub fn compute_once_per_row(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    if !any_expr(&plan, &|part| part.is_volatile_node() || is_shared(part))? {
        return Ok(plan);
    }
    let mut binder = Binder { name_count: 0, conditions: Vec::new(), added: Vec::new() };
    let plan = plan.transform_down_deep(&mut |node| binder.split_distinct_on(node))?.data;
    let plan = plan.transform_up_deep(&mut |node| binder.bind_node(node).map(Transformed::yes))?.data;
    let plan = plan.transform_up_deep(&mut |node| binder.with_row_key(node).map(Transformed::yes))?.data;
    let plan = plan.transform_up_deep(&mut |node| binder.with_stable_inputs(node))?.data;
    plan.apply_deep(&mut |node| check_materialized(node).map(|()| TreeNodeRecursion::Continue))?;
    Ok(plan)
}

/// Whether a column holds a function argument. An aggregate over only such columns belongs to the function's query.
pub fn is_function_argument(column: &Column) -> bool {
    column.relation.is_none() && column.name.starts_with(COLUMN_PREFIX)
}

/// Whether any subexpression in a plan or its subqueries satisfies a predicate.
fn any_expr(plan: &LogicalPlan, is: &dyn Fn(&Expr) -> bool) -> DfResult<bool> {
    let mut found = false;
    plan.apply_deep(&mut |node| {
        node.apply_exprs(&mut |expr| {
            found = found || contains(expr, is);
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(found)
}

/// Whether a plan or one of its subqueries calls a volatile function.
pub fn is_volatile(plan: &LogicalPlan) -> bool {
    any_expr(plan, &Expr::is_volatile_node).unwrap_or(true)
}

fn contains(expr: &Expr, is: &dyn Fn(&Expr) -> bool) -> bool {
    expr.exists(&mut |part| Ok(is(part))).unwrap_or(true)
}

fn arguments_of<'e>(expr: &'e Expr, function: &str) -> Option<&'e [Expr]> {
    match expr {
        Expr::ScalarFunction(call) if call.func.name() == function => Some(&call.args),
        _ => None,
    }
}

/// Whether the expression reads a value several times that must be computed only once.
fn is_shared(expr: &Expr) -> bool {
    match expr {
        Expr::ScalarFunction(call) => match call.func.name() {
            WITH_ARGUMENTS_FUNCTION => true,
            "coalesce" | "nvl" | "nvl2" | "nullif" => call.args.iter().rev().skip(1).any(Expr::is_volatile),
            // These functions turn a boolean argument into a CASE, which reads it twice.
            "concat" | "concat_ws" => call.args.iter().any(|arg| is_condition(arg) && arg.is_volatile()),
            _ => false,
        },
        Expr::Between(between) => between.expr.is_volatile(),
        Expr::InList(list) => list.expr.is_volatile(),
        Expr::InSubquery(within) => within.expr.is_volatile(),
        Expr::SetComparison(comparison) => comparison.expr.is_volatile(),
        Expr::Case(case) => case.expr.as_deref().is_some_and(Expr::is_volatile),
        Expr::BinaryExpr(BinaryExpr { op: Operator::IsNotDistinctFrom, .. }) => expr.is_volatile(),
        _ => false,
    }
}

fn is_condition(expr: &Expr) -> bool {
    matches!(expr, Expr::BinaryExpr(BinaryExpr { op, .. }) if op.supports_propagation() || op.is_logic_operator())
}

fn has_shared(expr: &Expr) -> bool {
    contains(expr, &is_shared)
}

pub fn has_volatile_subquery(expr: &Expr) -> bool {
    contains(expr, &|part| subquery_of(part).is_some_and(|subquery| is_volatile(&subquery.subquery)))
}

fn has_correlated_subquery(expr: &Expr) -> bool {
    let is_correlated = |subquery: &Subquery| !outer_columns_of(&subquery.subquery).is_ok_and(|outer| outer.is_empty());
    contains(expr, &|part| subquery_of(part).is_some_and(is_correlated))
}

fn node_count(expr: &Expr) -> DfResult<usize> {
    let mut count = 0;
    expr.apply(&mut |_| {
        count += 1;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(count)
}

/// Returns the columns of a plan, without the internal column of grouping sets, which is removed once `grouping` is
/// resolved.
fn columns(plan: &LogicalPlan) -> Vec<Column> {
    plan.schema().columns().into_iter().filter(|column| column.name != Aggregate::INTERNAL_GROUPING_ID).collect()
}

struct Binder {
    /// The number of names generated so far.
    name_count: usize,
    /// The conditions of the CASE, AND, OR and `coalesce` around the current expression, under which it is computed.
    conditions: Vec<Expr>,
    /// The expressions that the current node's inputs compute as added columns: expression, input position and column.
    /// Equal expressions share a column.
    added: Vec<(Expr, usize, Column)>,
}

impl Binder {
    fn new_name(&mut self, prefix: &str) -> String {
        self.name_count += 1;
        format!("{prefix}{}", self.name_count)
    }

    /// Moves the subqueries of a DISTINCT ON to a projection. A key and its copy in ORDER BY would no longer be equal
    /// after each got its own columns.
    fn split_distinct_on(&mut self, node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
        match &node {
            LogicalPlan::Distinct(Distinct::On(on)) if node.expressions().iter().any(has_subquery) => {
                let split = SplitDistinctOn::new(on, &mut || self.new_name("__distinct_"))?;
                let input = split.projection.clone();
                split.build_over(input).map(Transformed::yes)
            }
            _ => Ok(Transformed::no(node)),
        }
    }

    fn bind_node(&mut self, node: LogicalPlan) -> DfResult<LogicalPlan> {
        if !node.expressions().iter().any(has_shared) {
            return Ok(node);
        }
        match node {
            // VALUES and LIMIT have no input that a column could be added to, so the expression becomes a subquery.
            LogicalPlan::Values(_) | LogicalPlan::Limit(_) => {
                map_keeping_names(node, &mut |expr| if has_shared(&expr) { self.as_subquery(expr) } else { Ok(expr) })
            }
            LogicalPlan::Filter(filter) => self.filter(filter.predicate, Arc::unwrap_or_clone(filter.input)),
            LogicalPlan::Join(join @ Join { join_type: JoinType::Inner, .. }) => match join.filter.clone() {
                Some(condition) => self.filter(condition, LogicalPlan::Join(Join { filter: None, ..join })),
                None => self.with_columns(LogicalPlan::Join(join)),
            },
            node => self.with_columns(node),
        }
    }

    fn as_subquery(&mut self, expr: Expr) -> DfResult<Expr> {
        let plan = LogicalPlanBuilder::empty(true).project([expr.alias(self.new_name("__value_"))])?.build()?;
        let plan = self.with_columns(plan)?;
        let outer_ref_columns = plan.all_out_ref_exprs();
        Ok(Expr::ScalarSubquery(Subquery { subquery: Arc::new(plan), outer_ref_columns, spans: Spans::new() }))
    }

    /// Builds a filter. Conditions without shared values go below: they may use an index, and leave fewer rows to
    /// materialize.
    fn filter(&mut self, predicate: Expr, input: LogicalPlan) -> DfResult<LogicalPlan> {
        let (shared, others): (Vec<Expr>, Vec<Expr>) =
            split_conjunction_owned(predicate).into_iter().partition(has_shared);
        self.with_columns(filtered(filtered(input, others)?, shared)?)
    }

    /// Rebuilds a node on inputs that compute its shared values as columns.
    fn with_columns(&mut self, node: LogicalPlan) -> DfResult<LogicalPlan> {
        let visible = columns(&node);
        let mut inputs: Vec<LogicalPlan> = node.inputs().into_iter().cloned().collect();
        let node = map_keeping_names(node, &mut |expr| self.bind_expr(expr, &mut inputs))?;
        self.added.clear();
        with_wider_inputs(node, inputs, visible)
    }

    /// Replaces the values that an expression must compute only once with columns of its inputs. Outer calls go first,
    /// because the arguments of inner calls may refer to their arguments.
    fn bind_expr(&mut self, expr: Expr, inputs: &mut [LogicalPlan]) -> DfResult<Expr> {
        if let Some([body, passed @ ..]) = arguments_of(&expr, WITH_ARGUMENTS_FUNCTION) {
            return self.bind_call(body.clone(), passed, inputs);
        }
        let is_shared = is_shared(&expr);
        let (reads, outer, mut before) = (ShortCircuit::of(&expr), self.conditions.len(), Vec::new());
        let changed = expr.map_children(&mut |mut operand| {
            if has_shared(&operand) {
                self.conditions.extend(reads.conditions_to_reach_operand(&before));
                operand = self.bind_expr(operand, inputs)?;
                self.conditions.truncate(outer);
            }
            before.push(operand.clone());
            Ok(Transformed::yes(operand))
        })?;
        if is_shared { self.without_volatile(changed.data, inputs) } else { Ok(changed.data) }
    }

    /// The value, computed only for the rows that reach the current expression. In `CASE WHEN n <> 0 THEN f(1 / n) END`
    /// the column of the argument must not fail for the others.
    fn guarded(&self, value: Expr, inputs: &[LogicalPlan]) -> Expr {
        let [input] = inputs else { return value };
        if !may_fail(&value, input.schema()) && !has_subquery(&value) {
            return value;
        }
        let can_be_copied = |condition: &&Expr| {
            let is_boolean = condition.get_type(input.schema()).is_ok_and(|ty| ty == DataType::Boolean);
            is_boolean && !condition.is_volatile() && !has_volatile_subquery(condition)
        };
        let conditions: Vec<&Expr> = self.conditions.iter().take_while(can_be_copied).collect();
        conditions.into_iter().rfold(value, |value, condition| guard_with_case(condition.clone(), value, None))
    }

    /// Replaces each volatile function call with a column. These functions take no arguments and cannot fail, so it is
    /// harmless to compute them for rows that a CASE skips.
    fn without_volatile(&mut self, expr: Expr, inputs: &mut [LogicalPlan]) -> DfResult<Expr> {
        let changed = expr.transform_up(&mut |part| match part.is_volatile_node() {
            true => Ok(Transformed::yes(Expr::Column(self.add_column(part, inputs)?.1))),
            false => Ok(Transformed::no(part)),
        })?;
        Ok(changed.data)
    }

    /// Substitutes a function call's arguments into its body. `passed` alternates argument ids and values.
    fn bind_call(&mut self, mut body: Expr, passed: &[Expr], inputs: &mut [LogicalPlan]) -> DfResult<Expr> {
        for pair in passed.as_chunks::<2>().0 {
            let is_meant =
                |part: &Expr| arguments_of(part, ARGUMENT_FUNCTION).is_some_and(|args| args.get(1) == pair.first());
            let value = self.bind_expr(pair[1].clone(), inputs)?;
            let mut value = self.without_volatile(value, inputs)?;
            if has_subquery(&body) {
                let (column, outer) = self.add_outer_column(self.guarded(value, inputs), inputs)?;
                body = replace_in_subqueries(body, &|part| is_meant(part).then(|| outer.clone()))?;
                value = Expr::Column(column);
            } else if has_subquery(&value) || node_count(&value)? > COPIED_NODES_MAX {
                value = Expr::Column(self.add_column(self.guarded(value, inputs), inputs)?.1);
            }
            // Skip nested calls that use the same argument ids: they may have been copied into the body with another
            // argument.
            let has_same_id =
                |part: &Expr| arguments_of(part, WITH_ARGUMENTS_FUNCTION).is_some_and(|args| args.contains(&pair[0]));
            body = replace_exprs(body, &|part| match has_same_id(part) {
                true => Some(part.clone()),
                false => is_meant(part).then(|| value.clone()),
            })?;
        }
        let body = self.bind_expr(body, inputs)?;
        let calls_volatile = |subquery: &Subquery| plan_calls(&subquery.subquery, may_write);
        if contains(&body, &|part| subquery_of(part).is_some_and(calls_volatile)) {
            let body = self.guarded(body, inputs);
            return self.for_each_row(body, inputs);
        }
        if has_volatile_subquery(&body) { self.for_each_row(body, inputs) } else { Ok(body) }
    }

    /// Adds a column that evaluates a body with volatile subqueries for each row, and returns it.
    fn for_each_row(&mut self, body: Expr, inputs: &mut [LogicalPlan]) -> DfResult<Expr> {
        let body = match inputs {
            // Give each subquery a unique alias; otherwise identical volatile subqueries would be evaluated only once.
            [input] if is_one_row(input) => {
                let renamed = body.transform_up(&mut |part| {
                    let Some(subquery) = subquery_of(&part) else { return Ok(Transformed::no(part)) };
                    let plan =
                        LogicalPlanBuilder::from(Arc::clone(&subquery.subquery)).alias(self.new_name(CALL_PREFIX))?;
                    Ok(Transformed::yes(with_subquery(part, plan.build()?)))
                })?;
                renamed.data
            }
            _ => {
                let (_, key) = self.add_outer_column(uuid().call(Vec::new()), inputs)?;
                replace_in_subqueries(body, &|part| depend_on_row_key(part, &key))?
            }
        };
        Ok(Expr::Column(self.add_column(body, inputs)?.1))
    }

    /// Adds a column to the input that has all columns which the value reads. Returns that input's position and the
    /// column.
    fn add_column(&mut self, value: Expr, inputs: &mut [LogicalPlan]) -> DfResult<(usize, Column)> {
        if let Some((_, at, column)) = self.added.iter().find(|(known, ..)| *known == value) {
            return Ok((*at, column.clone()));
        }
        let mut read = columns_read_by_subqueries(&value)?;
        read.extend(value.column_refs().into_iter().cloned());
        read.retain(|column| inputs.iter().any(|input| input.schema().has_column(column)));
        let Some(at) = inputs.iter().position(|input| read.iter().all(|column| input.schema().has_column(column)))
        else {
            return Err(not_computable_once_error(
                "a volatile function call in ON of an outer join cannot reference both sides of the join",
            ));
        };
        let name = self.new_name(COLUMN_PREFIX);
        if !value.is_volatile() && !has_volatile_subquery(&value) {
            self.added.push((value.clone(), at, Column::new_unqualified(&name)));
        }
        let exprs = columns(&inputs[at]).into_iter().map(Expr::Column).chain([value.alias(&name)]);
        inputs[at] = LogicalPlanBuilder::from(inputs[at].clone()).project(exprs)?.build()?;
        Ok((at, Column::new_unqualified(name)))
    }

    /// Adds a column for subqueries to read. Returns the column and an outer reference to it.
    fn add_outer_column(&mut self, value: Expr, inputs: &mut [LogicalPlan]) -> DfResult<(Column, Expr)> {
        let (at, column) = self.add_column(value, inputs)?;
        inputs[at] = self.materialize(inputs[at].clone())?;
        let (_, field) = Expr::Column(column.clone()).to_field(inputs[at].schema())?;
        Ok((column.clone(), Expr::OuterReferenceColumn(field, column)))
    }

    /// Makes the volatile correlated subqueries of a node run for each row of its input.
    fn with_row_key(&mut self, node: LogicalPlan) -> DfResult<LogicalPlan> {
        let is_needed = match &node {
            LogicalPlan::Join(join) => lateral_subquery_of(join).is_some_and(needs_row_key),
            node => node.expressions().iter().any(has_subquery_without_key),
        };
        match node.inputs().first() {
            Some(input) if is_needed && !is_one_row(input) && is_self_contained(input)? => {}
            _ => return Ok(node),
        }
        let visible = columns(&node);
        let node = match node {
            // The other conditions go first: they may choose an index, and leave fewer rows to materialize.
            LogicalPlan::Filter(filter) => {
                let (volatile, others): (Vec<Expr>, Vec<Expr>) =
                    split_conjunction_owned(filter.predicate).into_iter().partition(has_subquery_without_key);
                filtered(filtered(Arc::unwrap_or_clone(filter.input), others)?, volatile)?
            }
            node => node,
        };
        let mut inputs: Vec<LogicalPlan> = node.inputs().into_iter().cloned().collect();
        let (_, key) = self.add_outer_column(uuid().call(Vec::new()), &mut inputs[..1])?;
        if let [_, lateral] = &mut inputs[..] {
            *lateral = with_key_outside_ctes(lateral.clone(), &key)?;
            return with_wider_inputs(node, inputs, visible);
        }
        let mut in_subquery = |part: Expr| match subquery_of(&part).is_some_and(needs_row_key) {
            true => with_key_in_subquery(part, &key),
            false => Ok(Transformed::no(part)),
        };
        with_wider_inputs(
            map_keeping_names(node, &mut |expr| Ok(expr.transform_up(&mut in_subquery)?.data))?,
            inputs,
            visible,
        )
    }

    /// Materializes a node's input if it is volatile and the node has correlated subqueries.
    fn with_stable_inputs(&mut self, node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
        let is_lateral = matches!(&node, LogicalPlan::Join(join) if lateral_subquery_of(join).is_some());
        if !is_lateral && !node.expressions().iter().any(has_correlated_subquery) {
            return Ok(Transformed::no(node));
        }
        let node = match node {
            // Move the conditions without correlated subqueries to a separate filter below.
            LogicalPlan::Filter(filter) if filter.predicate.is_volatile() => {
                let (correlated, others): (Vec<Expr>, Vec<Expr>) =
                    split_conjunction_owned(filter.predicate).into_iter().partition(has_correlated_subquery);
                filtered(filtered(Arc::unwrap_or_clone(filter.input), others)?, correlated)?
            }
            node => node,
        };
        let node = node.map_children(&mut |input| {
            let is_possible = is_self_contained(&input)?;
            let is_needed = has_volatile_rows(&input)?;
            Ok(Transformed::yes(if is_possible && is_needed { self.materialize(input)? } else { input }))
        })?;
        node.map_data(LogicalPlan::recompute_schema)
    }

    /// Marks a plan to be computed before the rest of the query. Its columns keep their names.
    fn materialize(&mut self, plan: LogicalPlan) -> DfResult<LogicalPlan> {
        let table = TableReference::bare(self.new_name(materialize::ALWAYS_MATERIALIZED_PREFIX));
        let names = columns(&plan);
        let stored = names.iter().enumerate().map(|(at, name)| Expr::Column(name.clone()).alias(format!("c{at}")));
        let restored = names.iter().enumerate().map(|(at, name)| {
            let stored = Column::new(Some(table.clone()), format!("c{at}"));
            Expr::Column(stored).alias_qualified(name.relation.clone(), &name.name)
        });
        LogicalPlanBuilder::from(plan).project(stored)?.alias(table.clone())?.project(restored)?.build()
    }
}

/// Rebuilds a node on inputs that have extra columns. `visible` are the output columns that it must keep.
fn with_wider_inputs(node: LogicalPlan, inputs: Vec<LogicalPlan>, visible: Vec<Column>) -> DfResult<LogicalPlan> {
    let mut inputs = inputs.into_iter();
    let node = node.map_children(&mut |old| Ok(Transformed::yes(inputs.next().unwrap_or(old))))?;
    let node = node.data.recompute_schema()?;
    // A node that passes its input through also passes the new columns, so project them away.
    match columns(&node).len() == visible.len() {
        true => Ok(node),
        false => LogicalPlanBuilder::from(node).project(visible.into_iter().map(Expr::Column))?.build(),
    }
}

fn filtered(plan: LogicalPlan, conditions: Vec<Expr>) -> DfResult<LogicalPlan> {
    match conjunction(conditions) {
        Some(predicate) => Filter::try_new(predicate, Arc::new(plan)).map(LogicalPlan::Filter),
        None => Ok(plan),
    }
}

fn has_alias(node: &LogicalPlan, prefix: &str) -> bool {
    matches!(node, LogicalPlan::SubqueryAlias(alias) if alias.alias.table().starts_with(prefix))
}

fn is_materialized(node: &LogicalPlan) -> bool {
    has_alias(node, materialize::ALWAYS_MATERIALIZED_PREFIX)
}

/// Whether a plan may return different rows when it is read again.
fn has_volatile_rows(plan: &LogicalPlan) -> DfResult<bool> {
    let mut found = false;
    plan.apply(&mut |node| {
        found |= node.expressions().iter().any(|expr| expr.is_volatile() || has_volatile_subquery(expr));
        Ok(if is_materialized(node) { TreeNodeRecursion::Jump } else { TreeNodeRecursion::Continue })
    })?;
    Ok(found)
}

fn is_one_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(projection) => is_one_row(&projection.input),
        LogicalPlan::SubqueryAlias(alias) => is_one_row(&alias.input),
        other => matches!(other, LogicalPlan::EmptyRelation(_)),
    }
}

/// Makes a volatile call depend on the key of the outer row, so that it is evaluated for each row. Returns None for any
/// other expression.
fn depend_on_row_key(part: &Expr, key: &Expr) -> Option<Expr> {
    let branch = || vec![(Box::new(key.clone().is_not_null()), Box::new(part.clone()))];
    let is_write = matches!(part, Expr::ScalarFunction(call) if may_write(call));
    (is_write || part.is_volatile_node()).then(|| Expr::Case(Case::new(None, branch(), None)))
}

/// Applies `depend_on_row_key` to the calls that `is_volatile_outside_ctes` finds.
fn with_key_outside_ctes(plan: LogicalPlan, key: &Expr) -> DfResult<LogicalPlan> {
    let with_key = |part: &Expr| depend_on_row_key(part, key);
    if runs_before_query(&plan)? {
        return Ok(plan);
    }
    if is_function_body(&plan) {
        return replace_in_plan(plan, &with_key);
    }
    let node = plan.map_children(&mut |input| with_key_outside_ctes(input, key).map(Transformed::yes))?.data;
    let node = map_keeping_names(node, &mut |expr| {
        replace_exprs(expr.transform_up(&mut |part| with_key_in_subquery(part, key))?.data, &with_key)
    })?;
    node.recompute_schema()
}

fn with_key_in_subquery(expr: Expr, key: &Expr) -> DfResult<Transformed<Expr>> {
    let Some(subquery) = subquery_of(&expr) else { return Ok(Transformed::no(expr)) };
    let plan = with_key_outside_ctes(subquery.subquery.as_ref().clone(), key)?;
    Ok(Transformed::yes(with_subquery(expr, plan)))
}

fn runs_before_query(node: &LogicalPlan) -> DfResult<bool> {
    Ok(has_alias(node, materialize::NAME_PREFIX) && !is_materialized(node) && is_self_contained(node)?)
}

fn is_function_body(node: &LogicalPlan) -> bool {
    has_alias(node, CALL_PREFIX)
}

/// Whether a subquery is volatile and correlated, and still needs a reference to a key of the outer row. Subqueries of
/// user-defined functions already have one.
fn needs_row_key(subquery: &Subquery) -> bool {
    let is_without_key =
        |outer: Vec<OuterColumn>| !outer.is_empty() && !outer.iter().any(|(_, column)| is_function_argument(column));
    is_volatile_outside_ctes(&subquery.subquery).unwrap_or(true)
        && outer_columns_of(&subquery.subquery).is_ok_and(is_without_key)
}

/// Like `is_volatile`, without the CTEs that run once before the query. Those of a function run for each call.
fn is_volatile_outside_ctes(plan: &LogicalPlan) -> DfResult<bool> {
    let mut found = false;
    plan.apply_deep(&mut |node| {
        if runs_before_query(node)? {
            return Ok(TreeNodeRecursion::Jump);
        }
        found |= is_function_body(node) && is_volatile(node);
        found |= node.expressions().iter().any(Expr::is_volatile);
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}

fn has_subquery_without_key(expr: &Expr) -> bool {
    contains(expr, &|part| subquery_of(part).is_some_and(needs_row_key))
}

/// Rejects rows that are marked for materialization but depend on an outer query or on a recursive step. They cannot be
/// computed first, so they are read twice, which is correct only if they are not volatile.
fn check_materialized(node: &LogicalPlan) -> DfResult<()> {
    if !is_materialized(node) {
        return Ok(());
    }
    if reads_work_table(node)? {
        let message = "in WITH RECURSIVE, a function with a subquery cannot be volatile, nor take a volatile or \
                       aggregated argument";
        return Err(not_computable_once_error(message));
    }
    if !outer_columns_of(node)?.is_empty() && is_volatile(node) {
        let message = "in a correlated subquery, a function with a subquery cannot be volatile, nor take a volatile \
                       argument";
        return Err(not_computable_once_error(message));
    }
    Ok(())
}
