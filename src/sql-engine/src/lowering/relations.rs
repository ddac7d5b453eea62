//! Lowers the operators of a logical plan.

use super::{Lowering, Scope};
use crate::run::provider::ClusterTable;
use datafusion::common::NullEquality;
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{self as logical, Distinct, JoinType, LogicalPlan, TableScan};
use light::planner::unsupported;
use light::relation::{JoinKind, RowRange, SortKey};
use light::{Expr, Relation, Slot};
use model::Result;
use model::program::Comparison;
use std::sync::Arc;

impl Lowering<'_> {
    /// Lowers the plan whose rows are the statement's result. Also returns the scope that has its columns.
    pub(super) fn lower_result(&mut self, plan: &LogicalPlan) -> Result<(Relation, Scope)> {
        self.lower_operator(plan, true)
    }

    /// Lowers the input of an operator, or a subquery. Also returns the scope that has its columns.
    pub(super) fn lower_input(&mut self, plan: &LogicalPlan) -> Result<(Relation, Scope)> {
        self.lower_operator(plan, false)
    }

    /// Lowers a branch of a union, which must fill these slots.
    pub(super) fn lower_into(&mut self, plan: &LogicalPlan, slots: &[Slot]) -> Result<Relation> {
        let (relation, input) = self.lower_input(plan)?;
        Ok(relation.compute(slots.iter().copied().zip(input.slots.into_iter().map(Expr::Slot)).collect()))
    }

    fn lower_operator(&mut self, plan: &LogicalPlan, is_result: bool) -> Result<(Relation, Scope)> {
        let scope = |slots| Scope { schema: plan.schema().clone(), slots };
        Ok(match plan {
            LogicalPlan::TableScan(scan) => self.table(scan)?,
            LogicalPlan::EmptyRelation(empty) if empty.produce_one_row && empty.schema.fields().is_empty() => {
                (Relation::Single, scope(Vec::new()))
            }
            LogicalPlan::SubqueryAlias(logical::SubqueryAlias { input, .. })
            | LogicalPlan::Subquery(logical::Subquery { subquery: input, .. }) => {
                let (relation, input) = self.lower_input(input)?;
                (relation, scope(input.slots))
            }
            LogicalPlan::Projection(projection) => {
                let (relation, input) = self.lower_input(&projection.input)?;
                self.is_output = is_result;
                let (relation, slots) = self.compute_into_slots(relation, projection.expr.iter(), &input)?;
                self.is_output = false;
                (relation, scope(slots))
            }
            LogicalPlan::Filter(filter) => {
                let (relation, input) = self.lower_input(&filter.input)?;
                (self.filter(relation, &filter.predicate, &input)?, input)
            }
            LogicalPlan::Join(join) => self.join(join)?,
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => {
                let (relation, input) = self.lower_input(&sort.input)?;
                (self.sort(relation, &sort.expr, &input)?, input)
            }
            LogicalPlan::Limit(limit) => {
                let (relation, input) = self.lower_operator(&limit.input, is_result)?;
                let rows = RowRange {
                    offset: self.row_count(&limit.skip, &input)?,
                    count: self.row_count(&limit.fetch, &input)?,
                };
                (Relation::Limit { input: Box::new(relation), rows }, input)
            }
            LogicalPlan::Aggregate(aggregate) => self.aggregate(aggregate)?,
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let (relation, input) = self.lower_input(input)?;
                let groups = input.slots.clone();
                (Relation::Aggregate { input: Box::new(relation), groups, aggregates: Vec::new() }, input)
            }
            LogicalPlan::Union(union) => {
                let output = self.new_scope(&union.schema);
                let branch = |plan: &Arc<LogicalPlan>| self.lower_into(plan, &output.slots);
                (Relation::Append(union.inputs.iter().map(branch).collect::<Result<_>>()?), output)
            }
            LogicalPlan::Values(values) => self.values(values)?,
            LogicalPlan::Window(window) => self.window(window)?,
            LogicalPlan::Distinct(Distinct::On(on)) => self.distinct_on(on)?,
            LogicalPlan::Unnest(_) => return Err(unsupported("it has a set-returning function")),
            LogicalPlan::RecursiveQuery(query) => self.recursive_query(query, plan.schema())?,
            _ => return Err(unsupported("it has an operator that only DataFusion implements")),
        })
    }

    pub(super) fn sort(&mut self, relation: Relation, keys: &[logical::SortExpr], scope: &Scope) -> Result<Relation> {
        let (relation, slots) = self.compute_into_slots(relation, keys.iter().map(|key| &key.expr), scope)?;
        let key = |(slot, key): (Slot, &logical::SortExpr)| SortKey {
            slot,
            descending: !key.asc,
            nulls_first: key.nulls_first,
        };
        Ok(Relation::Sort { input: Box::new(relation), keys: slots.into_iter().zip(keys).map(key).collect() })
    }

    fn table(&mut self, scan: &TableScan) -> Result<(Relation, Scope)> {
        let provider = source_as_provider(&scan.source).ok();
        let source = provider.as_ref().and_then(|provider| provider.downcast_ref::<ClusterTable>());
        let is_whole = scan.projection.is_none() && scan.filters.is_empty() && scan.fetch.is_none();
        if is_whole && provider.as_ref().is_some_and(|provider| provider.downcast_ref::<CteWorkTable>().is_some()) {
            return self.work_table(scan);
        }
        let Some(source) = source.filter(|_| is_whole) else {
            return Err(unsupported("it reads a system table or a table function"));
        };
        light::building::check_table(&source.table)?;
        let scope = self.new_scope(&scan.projected_schema);
        let columns = source.columns.iter().copied().zip(scope.slots.iter().copied()).collect();
        Ok((Relation::Table { table: Arc::clone(&source.table), columns }, scope))
    }

    /// Joins the subqueries of the expressions that were just lowered.
    pub(super) fn with_subqueries(&mut self, relation: Relation) -> Relation {
        relation.with_subqueries(self.pending.drain(..))
    }

    /// Returns a slot for each expression, and the relation that fills them. A plain column keeps its slot.
    pub(super) fn compute_into_slots<'e>(
        &mut self,
        relation: Relation,
        exprs: impl Iterator<Item = &'e logical::Expr>,
        scope: &Scope,
    ) -> Result<(Relation, Vec<Slot>)> {
        let (mut slots, mut computed) = (Vec::new(), Vec::new());
        for expr in exprs {
            slots.push(match self.expr(expr, scope)? {
                Expr::Slot(slot) if scope.slots.contains(&slot) => slot,
                value => {
                    computed.push((self.new_slot(), value));
                    self.slot_count - 1
                }
            });
        }
        Ok((self.with_subqueries(relation).compute(computed), slots))
    }

    fn filter(&mut self, relation: Relation, predicate: &logical::Expr, scope: &Scope) -> Result<Relation> {
        let mut conditions = Vec::new();
        for conjunct in split_conjunction(predicate) {
            let condition = self.expr(conjunct, scope)?;
            conditions.push((std::mem::take(&mut self.pending), condition));
        }
        Ok(relation.filter_in_safe_order(conditions))
    }

    fn join(&mut self, join: &logical::Join) -> Result<(Relation, Scope)> {
        let is_plain = join.null_equality == NullEquality::NullEqualsNothing && !join.null_aware;
        if !is_plain || !matches!(join.join_type, JoinType::Inner | JoinType::Left | JoinType::Right) {
            return Err(unsupported("it has FULL JOIN, INTERSECT or EXCEPT"));
        }
        let (left, left_scope) = self.lower_input(&join.left)?;
        let is_lateral = match &*join.right {
            LogicalPlan::SubqueryAlias(alias) => matches!(*alias.input, LogicalPlan::Subquery(_)),
            right => matches!(right, LogicalPlan::Subquery(_)),
        };
        let enclosing = self.outer.len();
        self.outer.extend(is_lateral.then(|| left_scope.clone()));
        let (right, right_scope) = self.lower_input(&join.right)?;
        self.outer.truncate(enclosing);
        let scope = Scope { schema: join.schema.clone(), slots: [&left_scope.slots[..], &right_scope.slots].concat() };
        if scope.slots.len() != scope.schema.fields().len() || is_lateral && join.join_type == JoinType::Right {
            return Err(unsupported("it has a join that only DataFusion implements"));
        }
        let mut equalities = Vec::new();
        for (a, b) in &join.on {
            let (a, b) = (self.operand(a, &left_scope)?, self.operand(b, &right_scope)?);
            equalities.push(Expr::Compare(Comparison::Equal, Box::new(a), Box::new(b)));
        }
        let mut matching = |relation: Relation| {
            let relation = self.with_subqueries(relation).filter(Expr::all(std::mem::take(&mut equalities)));
            join.filter.iter().try_fold(relation, |relation, predicate| self.filter(relation, predicate, &scope))
        };
        let relation = match join.join_type {
            JoinType::Inner => matching(left.join(right, JoinKind::Inner))?,
            JoinType::Left => left.join(matching(right)?, JoinKind::Left),
            _ => right.join(matching(left)?, JoinKind::Left),
        };
        Ok((relation, scope))
    }

    fn values(&mut self, values: &logical::Values) -> Result<(Relation, Scope)> {
        let output = self.new_scope(&values.schema);
        let nothing = Scope { schema: Arc::new(datafusion::common::DFSchema::empty()), slots: Vec::new() };
        let mut rows = Vec::with_capacity(values.values.len());
        for row in &values.values {
            let mut cells = Vec::with_capacity(row.len());
            for ((cell, slot), field) in row.iter().zip(&output.slots).zip(values.schema.fields()) {
                let cell =
                    super::checked(logical::ExprSchemable::cast_to(cell.clone(), field.data_type(), &*nothing.schema))?;
                cells.push((*slot, self.expr(&cell, &nothing)?));
            }
            rows.push(self.with_subqueries(Relation::Single).compute(cells));
        }
        Ok((Relation::Append(rows), output))
    }

    /// Lowers the argument of LIMIT or OFFSET.
    fn row_count(&mut self, expr: &Option<Box<logical::Expr>>, scope: &Scope) -> Result<Expr> {
        let count = expr.as_ref().map_or(Ok(Expr::NULL), |expr| self.expr(expr, scope))?;
        match count.reads_only(&|slot| self.is_argument(slot)) {
            true => Ok(count),
            false => Err(unsupported("its LIMIT or OFFSET is not constant")),
        }
    }
}
