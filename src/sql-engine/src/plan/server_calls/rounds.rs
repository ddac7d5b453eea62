//! Takes the next calls out of a node, and builds the input that has their results.
//!
//! A *round* is the calls that are made in one pass over the node's rows. Calls of interpreted functions share a round
//! unless one needs the result of another, so `SELECT f(x), g(x)` calls both for a row before it goes to the next. A
//! built-in function with an effect, and a subquery that has calls, each get a round of their own.

use super::constants::is_constant;
use super::sited::{is_sited, site_of};
use super::{
    columns_read, expr_calls, find_call_in_plan, has_calls, has_effect, is_observable, is_restricted, is_server_call,
    name_of, node_has_calls, plan_calls, visible_columns, with_inputs,
};
use crate::plan::replace::map_keeping_names;
use crate::plan::semantics::evaluation_order::guard_with_case;
use crate::plan::unnest::subquery_of;
use datafusion::arrow::array::{ArrayRef, AsArray, BooleanArray};
use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::datasource::{MemTable, provider_as_source};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    BinaryExpr, Case, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator, Projection, TableScan, cast, lit,
};
use datafusion::prelude::ident;
use generics::Tree;
use sql_functions::functions::interpreted::callee_of;
use sql_functions::functions::server::misplaced_call_error;
use sql_syntax::interpreted::Callee;
use sql_syntax::server_functions::{Effect, effect_of};
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

/// Begins the names of rounds and of stored rows.
pub const STORED_PREFIX: &str = "call:";
/// The maximum number of calls in a round. Each adds columns to the plan of its rows.
const CALLS_MAX: usize = 100;

/// The next calls of a node, with the rows to make them for.
pub struct Round {
    /// Unique in the query.
    pub name: String,
    /// At least one, in the order of evaluation.
    pub calls: Vec<Call>,
    /// Has the input columns that the node needs. For each call, its arguments follow, and whether the row reaches it.
    pub rows: LogicalPlan,
    /// The number of input columns in `rows`.
    width: usize,
    /// The node, with the columns of the results in place of the calls.
    node: LogicalPlan,
}

/// A call, or an expression whose subquery has calls.
pub struct Call {
    pub expr: Expr,
    /// The name of the result's column.
    pub result: String,
    /// Whether the result of one call holds for all rows.
    pub is_constant: bool,
    /// The conditions under which it is evaluated.
    conditions: Vec<Expr>,
    /// The positions of its arguments in `Round::rows`.
    arguments: Range<usize>,
}

/// Identifies a call in the text of a query, and so its copies in the plan.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Site {
    Routine(usize),
    BuiltIn(u64),
}

impl Call {
    /// None for a call that may be repeated, or whose copies cannot be recognised.
    pub fn site(&self) -> Option<Site> {
        match &self.expr {
            Expr::ScalarFunction(call) if is_restricted(call) && is_observable(call) => {
                site_of(call).map(Site::BuiltIn)
            }
            _ => self.callee()?.site.map(Site::Routine),
        }
    }

    /// The function, as errors name it.
    pub fn function_name(&self) -> String {
        if let Expr::ScalarFunction(call) = &self.expr { name_of(call) } else { "a function".to_owned() }
    }

    pub fn effect(&self) -> Option<Effect> {
        if let Expr::ScalarFunction(call) = &self.expr { effect_of(call.name()) } else { None }
    }

    pub fn callee(&self) -> Option<&Callee> {
        callee_of_expr(&self.expr)
    }

    /// Returns the arguments in a batch of `Round::rows`.
    pub fn arguments<'b>(&self, batch: &'b RecordBatch) -> &'b [ArrayRef] {
        &batch.columns()[self.arguments.clone()]
    }

    /// Returns for each row of such a batch whether it reaches the call, which is never NULL.
    pub fn reached<'b>(&self, batch: &'b RecordBatch) -> &'b BooleanArray {
        batch.column(self.arguments.end).as_boolean()
    }

    pub fn reached_count(&self, batches: &[RecordBatch]) -> usize {
        batches.iter().map(|batch| self.reached(batch).true_count()).sum()
    }

    pub(super) fn reached_column(&self) -> String {
        format!("{}:reached", self.result)
    }

    /// Whether an expression is a copy of this call, as BETWEEN makes of its operand.
    fn is_copied_by(&self, expr: &Expr) -> bool {
        match self.callee() {
            Some(callee) if callee.site.is_some() => callee_of_expr(expr) == Some(callee),
            _ if matches!(expr, Expr::ScalarFunction(call) if is_sited(call)) => self.expr == *expr,
            _ => self.effect().is_none() && self.expr == *expr,
        }
    }

    /// Returns the value of a copy. It stays a call for the rows that reach it without reaching the original.
    fn value_of_copy(&self, copy: Expr, reached: &[Expr]) -> Expr {
        match conjunction(self.conditions.clone()).filter(|_| !reached.starts_with(&self.conditions)) {
            Some(was_made) => guard_with_case(was_made, ident(&self.result), Some(copy)),
            None => ident(&self.result),
        }
    }

    /// Returns the arguments, which like the call are evaluated only under its conditions.
    fn guarded_arguments(&self, schema: &DFSchema) -> DfResult<Vec<Expr>> {
        let Expr::ScalarFunction(call) = &self.expr else { return Ok(Vec::new()) };
        let mut arguments = call.args.clone();
        if has_effect(call) {
            let given = arguments.iter().map(|argument| argument.get_type(schema)).collect::<DfResult<Vec<_>>>()?;
            let typed = arguments.into_iter().zip(call.func.coerce_types(&given)?);
            arguments = typed.map(|(argument, ty)| cast(argument, ty)).collect();
        }
        let Some(condition) = conjunction(self.conditions.clone()) else { return Ok(arguments) };
        Ok(arguments.into_iter().map(|argument| guard_with_case(condition.clone(), argument, None)).collect())
    }
}

fn callee_of_expr(expr: &Expr) -> Option<&Callee> {
    if let Expr::ScalarFunction(call) = expr { callee_of(&call.func) } else { None }
}

/// Finds the first calls of a node whose inputs have none. `name` must be unique in the query.
pub fn next_round(node: &LogicalPlan, name: String) -> DfResult<Option<Round>> {
    if !node_has_calls(node) {
        return Ok(None);
    }
    let misplaced = |place: &str| -> DfResult<Option<Round>> {
        Err(misplaced_call_error(&find_call_in_plan(node, is_server_call)?.unwrap_or_default(), place))
    };
    if matches!(node, LogicalPlan::Values(_)) {
        return misplaced("in VALUES");
    }
    let [input] = node.inputs()[..] else { return misplaced("in this condition of a FULL, semi or anti join") };
    let mut extractor = Extractor { name: &name, found: Vec::new(), is_closed: false };
    let is_filter = matches!(node, LogicalPlan::Filter(_));
    let rest = map_keeping_names(node.clone(), &mut |expr| {
        extractor.extract(if is_filter { with_calls_last(expr) } else { expr }, &[])
    })?;
    let mut calls = extractor.found;
    if calls.is_empty() {
        return misplaced("here");
    }
    let mut columns = needed_columns(node, input)?;
    let width = columns.len();
    for call in &mut calls {
        let (first, arguments) = (columns.len(), call.guarded_arguments(input.schema())?);
        columns.extend(arguments.into_iter().enumerate().map(|(at, it)| it.alias(format!("{}:{at}", call.result))));
        call.arguments = first..columns.len();
        columns.push(conjunction(call.conditions.clone()).unwrap_or_else(|| lit(true)).alias(call.reached_column()));
    }
    let rows = LogicalPlan::Projection(Projection::try_new(columns, Arc::new(input.clone()))?);
    Ok(Some(Round { name, calls, rows, width, node: rest }))
}

/// Whether a node's output has all columns of its input.
pub fn passes_input_on(node: &LogicalPlan) -> bool {
    !matches!(node, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_))
}

fn needed_columns(node: &LogicalPlan, input: &LogicalPlan) -> DfResult<Vec<Expr>> {
    let mut columns = visible_columns(input);
    if !passes_input_on(node) {
        let mut read = HashSet::new();
        for expr in node.expressions() {
            read.extend(columns_read(&expr)?.into_iter().map(|column| column.name));
        }
        columns.retain(|column| read.contains(&column.name));
    }
    Ok(columns.into_iter().map(Expr::Column).collect())
}

/// Orders the conjuncts of a condition so that a call is made only for rows that pass the others.
fn with_calls_last(condition: Expr) -> Expr {
    let mut conjuncts = split_conjunction_owned(condition);
    conjuncts.sort_by_key(has_calls);
    conjunction(conjuncts).unwrap_or_else(|| lit(true))
}

/// Replaces the first calls in the order of evaluation with columns.
struct Extractor<'n> {
    name: &'n str,
    found: Vec<Call>,
    /// Whether a call has been left to the next round. So are then all later ones.
    is_closed: bool,
}

impl Extractor<'_> {
    /// `reached` has the conditions under which `expr` is evaluated.
    fn extract(&mut self, expr: Expr, reached: &[Expr]) -> DfResult<Expr> {
        if !has_calls(&expr) {
            return Ok(expr);
        }
        let also = |reached: &[Expr], more: Expr| -> Vec<Expr> { reached.iter().cloned().chain([more]).collect() };
        let has_effects = expr_calls(&expr, has_effect);
        Ok(match expr {
            Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
                let left = self.extract(*left, reached)?;
                let is_open =
                    if op == Operator::And { left.clone().is_not_false() } else { left.clone().is_not_true() };
                let right = self.extract(*right, &also(reached, is_open))?;
                Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)))
            }
            Expr::Case(Case { expr: base, when_then_expr, else_expr }) => {
                let base = base.map(|base| self.extract(*base, reached)).transpose()?;
                let (mut reached, mut branches) = (reached.to_vec(), Vec::new());
                for (when, then) in when_then_expr {
                    let when = self.extract(*when, &reached)?;
                    let test = base.clone().map_or_else(|| when.clone(), |base| base.eq(when.clone()));
                    let then = self.extract(*then, &also(&reached, test.clone().is_true()))?;
                    branches.push((Box::new(when), Box::new(then)));
                    reached.push(test.is_not_true());
                }
                let otherwise = else_expr.map(|otherwise| self.extract(*otherwise, &reached)).transpose()?;
                Expr::Case(Case::new(base.map(Box::new), branches, otherwise.map(Box::new)))
            }
            Expr::ScalarFunction(mut call) if call.func.short_circuits() => {
                if !["coalesce", "nvl"].contains(&call.name()) {
                    return Err(misplaced_call_error("a function with an effect", &format!("within {}", call.name())));
                }
                let mut reached = reached.to_vec();
                for argument in &mut call.args {
                    *argument = self.extract(std::mem::take(argument), &reached)?;
                    reached.push(argument.clone().is_null());
                }
                Expr::ScalarFunction(call)
            }
            // The arguments have a copy of the FILTER as their condition, and only interpreted calls can be copied.
            Expr::AggregateFunction(call) if has_effects && call.params.filter.is_some() => {
                return Err(misplaced_call_error("a function with an effect", "in an aggregate with FILTER"));
            }
            other => {
                let other = other.map_children(&mut |child| self.extract(child, reached).map(Transformed::yes))?;
                self.add(other.data, reached)?
            }
        })
    }

    /// Adds an expression to the round if it is a call and can be part of it. Returns what takes its place.
    fn add(&mut self, expr: Expr, reached: &[Expr]) -> DfResult<Expr> {
        let name = match (&expr, subquery_of(&expr)) {
            (Expr::ScalarFunction(call), _) if is_server_call(call) => name_of(call),
            (_, Some(subquery)) if plan_calls(&subquery.subquery, is_server_call) => "a function".to_owned(),
            _ => return Ok(expr),
        };
        if let Some(original) = self.found.iter().find(|call| call.is_copied_by(&expr)) {
            return Ok(original.value_of_copy(expr, reached));
        }
        self.is_closed = self.is_closed || !self.has_room_for(&expr, reached);
        if self.is_closed {
            return Ok(expr);
        }
        if reached.iter().any(Expr::is_volatile) {
            return Err(misplaced_call_error(&name, "under a condition that has a random value"));
        }
        let result = format!("{}:{}", self.name, self.found.len());
        let column = ident(&result);
        self.found.push(Call {
            is_constant: is_constant(&expr),
            expr,
            result,
            conditions: reached.to_vec(),
            arguments: 0..0,
        });
        Ok(column)
    }

    fn has_room_for(&self, expr: &Expr, reached: &[Expr]) -> bool {
        let Some(first) = self.found.first() else { return true };
        let mut read = reached.iter().chain([expr]).flat_map(Expr::column_refs);
        let needs_result = read.any(|column| self.found.iter().any(|call| call.result == column.name));
        first.callee().is_some() && callee_of_expr(expr).is_some() && !needs_result && self.found.len() < CALLS_MAX
    }
}

/// A column that is stored with the rows of a plan.
#[derive(Clone)]
pub struct AddedColumn {
    pub field: Field,
    /// One for each batch.
    pub arrays: Vec<ArrayRef>,
}

impl Round {
    /// Returns the node's new input: the batches of `rows`, and a column of results for each call.
    pub fn input_with(&self, batches: &[RecordBatch], results: &[AddedColumn]) -> DfResult<LogicalPlan> {
        stored_rows(&self.name, self.rows.schema(), self.width, batches, results)
    }

    /// Returns the columns of that input for one batch.
    pub fn columns_with(&self, batch: &RecordBatch, results: &[AddedColumn]) -> Vec<ArrayRef> {
        batch.columns()[..self.width].iter().chain(results.iter().flat_map(|column| &column.arrays)).cloned().collect()
    }

    /// Returns the rest of the node, on an input that has the results of the calls.
    pub fn finish(&self, input: LogicalPlan) -> DfResult<LogicalPlan> {
        with_inputs(self.node.clone(), vec![input])
    }
}

/// Builds a plan that reads from memory the first `width` columns of a plan that has run, and the added ones.
pub fn stored_rows(
    name: &str,
    planned: &DFSchema,
    width: usize,
    batches: &[RecordBatch],
    added: &[AddedColumn],
) -> DfResult<LogicalPlan> {
    // Types are coerced after the plan was built, so the batches know them better.
    let known = batches.first().map_or_else(|| Arc::clone(planned.inner()), RecordBatch::schema);
    let fields = planned.iter().take(width).zip(known.fields()).map(|((_, planned), known)| {
        planned.as_ref().clone().with_data_type(known.data_type().clone()).with_nullable(true)
    });
    let fields = fields.chain(added.iter().map(|column| column.field.clone())).enumerate();
    let schema = Arc::new(Schema::new(fields.map(|(at, it)| it.with_name(format!("c{at}"))).collect::<Vec<_>>()));
    let batches = batches.iter().enumerate().map(|(at, batch)| {
        let more = added.iter().map(|column| Arc::clone(&column.arrays[at]));
        batch_of(Arc::clone(&schema), batch.columns()[..width].iter().cloned().chain(more).collect(), batch.num_rows())
    });
    let table = MemTable::try_new(Arc::clone(&schema), vec![batches.collect::<DfResult<_>>()?])?;
    let names = planned.iter().take(width).map(|(table, field)| (table.cloned(), field.name()));
    let names = names.chain(added.iter().map(|column| (None, column.field.name())));
    let columns = names.enumerate().map(|(at, (table, name))| ident(format!("c{at}")).alias_qualified(table, name));
    let scan = LogicalPlanBuilder::scan(name, provider_as_source(Arc::new(table)), None)?;
    scan.project(columns.collect::<Vec<Expr>>())?.build()
}

/// Whether a plan has a scan of `stored_rows`.
pub fn reads_stored_rows(plan: &LogicalPlan) -> bool {
    let is_stored = |scan: &TableScan| scan.table_name.table().starts_with(STORED_PREFIX);
    plan.exists(&mut |node| Ok(matches!(node, LogicalPlan::TableScan(scan) if is_stored(scan)))).unwrap_or(true)
}

/// The position of a column that the scan of `stored_rows` has.
pub fn stored_position(column: &Field) -> Option<usize> {
    column.name().strip_prefix('c')?.parse().ok()
}

/// Builds a batch that may have no columns.
pub fn batch_of(schema: SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> DfResult<RecordBatch> {
    Ok(RecordBatch::try_new_with_options(schema, columns, &RecordBatchOptions::new().with_row_count(Some(rows)))?)
}
