//! Lowers the sources, joins and steps of a query.

use super::comparisons::has_plain_equality;
use super::{Lowered, Lowering};
use crate::exprs::Purpose;
use crate::forms::{Digits, mismatch};
use binder::TableDescription;
use binder::relation::{Computed, JoinKind, Query, Recursion, Relation, SetOperator, SortKey, Source, Step};
use light::building;
use light::planner::unsupported;
use light::relation::{JoinKind as LightJoin, RecursiveUnion, RowRange, SortKey as LightSortKey};
use light::{Expr as LightExpr, Relation as LightRelation, Slot};
use model::types::TypeSpelling;
use model::{ColumnType, Result};
use scalar::{Base, ColumnId, Expr, Operation};

/// A lowered relation.
pub(super) struct Rows {
    pub relation: LightRelation,
    /// The slots before this one belong to other relations, so an outer join does not set them to NULL.
    first_slot: Slot,
}

impl Rows {
    pub fn map(self, add: impl FnOnce(LightRelation) -> LightRelation) -> Self {
        Self { relation: add(self.relation), ..self }
    }
}

fn conjuncts(condition: &Expr) -> Vec<&Expr> {
    match condition.operation {
        Operation::And => condition.operands.iter().flat_map(conjuncts).collect(),
        _ => vec![condition],
    }
}

impl Lowering<'_> {
    pub(super) fn relation(&mut self, relation: &Relation) -> Result<Rows> {
        model::budget::checkpoint();
        // A WITH query is lowered for each of its readers, so a short text can have very many operators.
        building::charge(&mut self.expr_bytes, size_of::<LightRelation>())?;
        let first_slot = self.slot_count;
        let relation = match relation {
            Relation::OneRow => LightRelation::Single,
            Relation::Source(source, ids) => self.source(source, ids)?,
            Relation::Join { kind, left, right, condition } => self.join(*kind, [left, right], condition.as_ref())?,
            Relation::Step(input, step) => self.relation(input).and_then(|rows| self.step(rows, step))?.relation,
        };
        Ok(Rows { relation, first_slot })
    }

    fn step(&mut self, rows: Rows, step: &Step) -> Result<Rows> {
        match step {
            Step::Filter(condition) => {
                Ok(Rows { relation: self.filter(rows.relation, Some(condition))?, first_slot: rows.first_slot })
            }
            Step::Compute(computed) => {
                let values = computed.iter().map(|it| Ok((it.column, self.lower(&it.value)?)));
                values.collect::<Result<_>>().and_then(|values| self.define(rows, values))
            }
            Step::Mark(column) => {
                self.step(rows, &Step::Compute(vec![Computed { column: *column, value: Expr::boolean(true) }]))
            }
            Step::Aggregate { keys, sets: None, calls } => self.aggregate(rows, keys, calls),
            Step::Aggregate { .. } => Err(unsupported("it has grouping sets")),
            Step::Window(calls) => self.windows(rows, calls),
            Step::Distinct(keys) => {
                let id = |key: &Expr| if let Operation::Column(id) = key.operation { Some(id) } else { None };
                self.distinct(rows, &keys.iter().map(id).collect::<Option<Vec<_>>>().ok_or_else(mismatch)?)
            }
            Step::DistinctOn { keys, order } => self.distinct_on(rows, keys, order),
            Step::Sort(keys) => Ok(self.sort(rows, keys)?.0),
            Step::Limit { with_ties: true, .. } => Err(unsupported("it has WITH TIES")),
            Step::Limit { offset, count, .. } => {
                self.choice_count += 1;
                let range = RowRange { offset: self.row_count(offset)?, count: self.row_count(count)? };
                Ok(rows.map(|input| LightRelation::Limit { input: Box::new(input), rows: range }))
            }
            Step::Expand { .. } => Err(unsupported("it has a set-returning function")),
            Step::Lock(_) | Step::Write(_) => Err(unsupported("it locks or writes rows")),
            // The executor's planner never moves a condition that may fail, so all readers can share one plan.
            Step::Barrier => Ok(rows),
        }
    }

    fn row_count(&mut self, count: &Option<Expr>) -> Result<LightExpr> {
        let count = count.as_ref().map_or(Ok(LightExpr::NULL), |count| self.value(count).map(|it| it.expr))?;
        match count.reads_only(&|slot| self.is_argument(slot)) {
            true => self.checked(count),
            false => Err(unsupported("its LIMIT or OFFSET is not constant")),
        }
    }

    /// Whether an expression is a slot that these rows fill.
    pub(super) fn is_column_of(&self, rows: &Rows, expr: &LightExpr) -> bool {
        matches!(*expr, LightExpr::Slot(slot) if slot >= rows.first_slot && !self.is_fixed(slot))
    }

    /// Returns a slot for each value, and the rows that fill them. A column of these rows keeps its slot.
    pub(super) fn compute_into_slots(&mut self, rows: Rows, values: Vec<LightExpr>) -> Result<(Rows, Vec<Slot>)> {
        let (mut slots, mut computed) = (Vec::new(), Vec::new());
        for value in values {
            slots.push(match value {
                LightExpr::Slot(slot) if self.is_column_of(&rows, &value) => slot,
                _ => {
                    computed.push((self.new_slot(), self.checked(value)?));
                    self.slot_count - 1
                }
            });
        }
        Ok((rows.map(|relation| self.with_subqueries(relation).compute(computed)), slots))
    }

    fn in_slots(&mut self, rows: Rows, values: &[Lowered]) -> Result<(Rows, Vec<Lowered>)> {
        let (rows, slots) = self.compute_into_slots(rows, values.iter().map(|it| it.expr.clone()).collect())?;
        Ok((rows, values.iter().zip(slots).map(|(value, slot)| value.in_slot(slot)).collect()))
    }

    /// Computes new columns.
    pub(super) fn define(&mut self, rows: Rows, columns: Vec<(ColumnId, Lowered)>) -> Result<Rows> {
        let (ids, values): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
        let (rows, values) = self.in_slots(rows, &values)?;
        self.columns.extend(ids.into_iter().zip(values));
        Ok(rows)
    }

    /// Joins the subqueries of the expressions that were just lowered.
    pub(super) fn with_subqueries(&mut self, relation: LightRelation) -> LightRelation {
        relation.with_subqueries(self.pending.drain(..))
    }

    /// Also returns the slots of the keys.
    pub(super) fn sort(&mut self, rows: Rows, keys: &[SortKey]) -> Result<(Rows, Vec<Slot>)> {
        let values = keys.iter().map(|key| self.lower(&key.value).and_then(|value| self.key(value, Purpose::Order)));
        let (rows, slots) = values.collect::<Result<_>>().and_then(|values| self.compute_into_slots(rows, values))?;
        let key = |(slot, key): (&Slot, &SortKey)| LightSortKey {
            slot: *slot,
            descending: key.is_descending,
            nulls_first: key.are_nulls_first,
        };
        let keys: Vec<_> = slots.iter().zip(keys).map(key).collect();
        let sorted = |input| if keys.is_empty() { input } else { LightRelation::Sort { input: Box::new(input), keys } };
        Ok((rows.map(sorted), slots))
    }

    fn filter(&mut self, relation: LightRelation, condition: Option<&Expr>) -> Result<LightRelation> {
        let mut lowered = Vec::new();
        for conjunct in condition.into_iter().flat_map(conjuncts) {
            let test = self.lower(conjunct).and_then(|test| self.checked(test.expr))?;
            lowered.push((std::mem::take(&mut self.pending), test));
        }
        Ok(relation.filter_in_safe_order(lowered))
    }

    fn join(&mut self, kind: JoinKind, sides: [&Relation; 2], condition: Option<&Expr>) -> Result<LightRelation> {
        let (left, right) = (self.relation(sides[0])?.relation, self.relation(sides[1])?.relation);
        match kind {
            JoinKind::Inner => self.filter(left.join(right, LightJoin::Inner), condition),
            JoinKind::Left => Ok(left.join(self.filter(right, condition)?, LightJoin::Left)),
            JoinKind::Right => Ok(right.join(self.filter(left, condition)?, LightJoin::Left)),
            JoinKind::Full => Err(unsupported("it has FULL JOIN")),
        }
    }

    /// Also returns the outputs, each in a slot of the rows.
    pub(super) fn derived(&mut self, query: &Query) -> Result<(Rows, Vec<Lowered>)> {
        let rows = self.relation(&query.relation)?;
        let values = query.outputs.iter().map(|output| self.lower(&output.value)).collect::<Result<Vec<_>>>()?;
        self.in_slots(rows, &values)
    }

    fn named(&mut self, query: &Query, ids: &[ColumnId]) -> Result<LightRelation> {
        let (rows, columns) = self.derived(query)?;
        self.columns.extend(ids.iter().copied().zip(columns));
        self.note_correlation(&rows.relation);
        Ok(rows.relation)
    }

    fn source(&mut self, source: &Source, ids: &[ColumnId]) -> Result<LightRelation> {
        match source {
            Source::Table(table) => self.scan(table, ids),
            Source::Derived(query) => self.named(query, ids),
            Source::With(position) => self.with_query(*position, ids),
            Source::Values(rows) => self
                .append(rows.iter().map(|row| Branch { input: &Relation::OneRow, values: row.iter().collect() }), ids),
            Source::SetOperation { operator: SetOperator::Union, is_all, operands } => {
                let first_slot = self.slot_count;
                let rows = Rows { relation: self.append(operands.iter().map(branch_of), ids)?, first_slot };
                Ok(if *is_all { rows } else { self.distinct(rows, ids)? }.relation)
            }
            Source::SetOperation { .. } => Err(unsupported("it has INTERSECT or EXCEPT")),
            Source::WorkTable(position) => {
                let (_, slots) = self.work_table.take_if(|it| it.0 == *position).ok_or_else(unsupported_recursion)?;
                self.name_slots(ids, &slots);
                Ok(LightRelation::WorkTable { slots })
            }
        }
    }

    fn scan(&mut self, description: &TableDescription, ids: &[ColumnId]) -> Result<LightRelation> {
        let table = self.schema.table(&description.name).ok_or_else(|| unsupported("it reads a system table"))?;
        building::check_table(&table)?;
        let mut columns = Vec::new();
        for (id, field) in ids.iter().zip(&description.columns) {
            let position = table.columns.iter().position(|it| it.name == field.name).ok_or_else(mismatch)?;
            let slot = self.new_slot();
            let mut value = Lowered::new(LightExpr::Slot(slot), field.ty.clone());
            value.is_padded = table.columns[position].spelling == Some(TypeSpelling::Numeric);
            if let ColumnType::Decimal { precision, scale } = table.columns[position].ty {
                value.digits = Some(Digits { whole: precision - scale, scale });
            }
            // The elements of a stored array have no padding.
            if field.ty.element().is_none_or(|element| element.base() != Base::BPCHAR) {
                self.columns.insert(*id, value);
            }
            columns.push((position, slot));
        }
        Ok(LightRelation::Table { table, columns })
    }

    /// Lowers rows that must fill these slots. Also returns their values.
    fn branch(&mut self, branch: Branch<'_>, slots: &[Slot]) -> Result<(LightRelation, Vec<Lowered>)> {
        let rows = self.relation(branch.input)?;
        let values = branch.values.into_iter().map(|value| self.value(value)).collect::<Result<Vec<_>>>()?;
        let computed = slots.iter().zip(&values).map(|(slot, value)| Ok((*slot, self.checked(value.expr.clone())?)));
        let computed = computed.collect::<Result<_>>()?;
        Ok((self.with_subqueries(rows.relation).compute(computed), values))
    }

    fn append<'t>(&mut self, branches: impl Iterator<Item = Branch<'t>>, ids: &[ColumnId]) -> Result<LightRelation> {
        let slots = self.new_slots(ids.len());
        let (inputs, rows): (Vec<_>, Vec<_>) = branches.map(|it| self.branch(it, &slots)).collect::<Result<_>>()?;
        for (position, (id, slot)) in ids.iter().zip(slots).enumerate() {
            let (ty, values) = (self.query.columns[id.0].ty.clone(), rows.iter().map(|row| &row[position]));
            self.columns.insert(*id, Lowered::one_of(LightExpr::Slot(slot), ty, values));
        }
        Ok(LightRelation::Append(inputs))
    }

    fn with_query(&mut self, position: usize, ids: &[ColumnId]) -> Result<LightRelation> {
        let (with, choice_count) = (&self.query.with_queries[position], self.choice_count);
        let relation = match &with.recursion {
            Some(recursion) => self.recursive_query(position, recursion, ids)?,
            None => self.named(&with.query, ids)?,
        };
        if !self.read_with_queries.insert(position) && self.choice_count > choice_count {
            return Err(unsupported("a part of it must be computed once and read several times"));
        }
        Ok(relation)
    }

    /// DataFusion refuses most correlated subqueries in a recursive term. They must not work only while short.
    fn recursive_query(&mut self, position: usize, recursion: &Recursion, ids: &[ColumnId]) -> Result<LightRelation> {
        let (slots, work_slots) = (self.new_slots(ids.len()), self.new_slots(ids.len()));
        let (first, _) = self.branch(branch_of(&self.query.with_queries[position].query), &slots)?;
        let (enclosing, correlated_count) =
            (self.work_table.replace((position, work_slots.clone())), self.correlated_count);
        let (step, _) = self.branch(branch_of(&recursion.query), &slots)?;
        self.work_table = enclosing;
        self.name_slots(ids, &slots);
        let is_distinct = !recursion.is_all;
        if self.note_correlation(&step)
            || self.correlated_count > correlated_count
            || ids.is_empty()
            || is_distinct && !ids.iter().all(|id| has_plain_equality(&self.columns[id]))
        {
            return Err(unsupported_recursion());
        }
        Ok(LightRelation::Recursive(Box::new(RecursiveUnion { first, step, slots, work_slots, is_distinct })))
    }
}

/// A branch of a union or a row of VALUES: a relation, and the values that it gives.
struct Branch<'t> {
    input: &'t Relation,
    values: Vec<&'t Expr>,
}

fn branch_of(query: &Query) -> Branch<'_> {
    Branch { input: &query.relation, values: query.outputs.iter().map(|output| &output.value).collect() }
}

fn unsupported_recursion() -> model::Error {
    unsupported("only DataFusion implements this form of recursion")
}
