//! Estimates how many rows conditions keep, from the statistics of tables and the values of the statement's arguments.
//!
//! Conditions on different columns are taken to be independent. Each estimate that depends on an argument is recorded as
//! a `Probe`, with which a later execution finds out whether the plan suits its own arguments.

use super::PlanningContext;
use super::restrictions::{Restrictions, restriction};
use crate::expr::Slots;
use crate::plan::{KeyValues, Range};
use crate::probes::{ColumnTest, Probe, rows_needed};
use crate::relation::RowRange;
use crate::statistics::{ColumnStatistics, TableStatistics};
use crate::{Expr, Relation, Slot};
use foldhash::HashMap;
use model::Table;
use model::program::Comparison;
use std::sync::Arc;

/// The guesses for what statistics do not cover.
const LIMIT_ROWS: f64 = 20.0;
const LIST_LENGTH: f64 = 10.0;
const SMALL_TABLE_ROWS: f64 = 100.0;
const EQUALITY_SHARE: f64 = 0.01;
const PATTERN_SHARE: f64 = 0.03;
const BOUND_SHARE: f64 = 1.0 / 3.0;
const UNKNOWN_SHARE: f64 = 1.0 / 3.0;
const SHARE_MIN: f64 = 0.000_1;
/// The maximum number of probes of a plan. Each multiplies the number of plans that a statement may need.
const PROBES_MAX: usize = 4;

pub(super) struct Estimator<'e> {
    context: &'e PlanningContext<'e>,
    constants: &'e [(Slot, Expr)],
    /// The tables of the query, each with its statistics if it has any.
    pub tables: Vec<(Arc<Table>, Option<Arc<TableStatistics>>)>,
    /// The statistics of the table that fills a slot, and the position of the column.
    columns: HashMap<Slot, (Arc<TableStatistics>, usize)>,
    /// The slots of the columns that hold the expressions and conditions of indexes.
    key_columns: Slots,
    /// The estimated rows of the subquery whose result a slot holds.
    pub subquery_rows: HashMap<Slot, f64>,
    pub probes: Vec<Probe>,
    /// The number of conditions so far whose selectivity was only guessed.
    pub guess_count: usize,
}

impl<'e> Estimator<'e> {
    pub fn new(context: &'e PlanningContext<'e>, constants: &'e [(Slot, Expr)]) -> Self {
        let (columns, subquery_rows) = Default::default();
        Self {
            context,
            constants,
            tables: Vec::new(),
            columns,
            key_columns: Slots::new(),
            subquery_rows,
            probes: Vec::new(),
            guess_count: 0,
        }
    }

    pub fn add_tables(&mut self, relation: &Relation) {
        relation.visit(&mut |relation| {
            let Relation::Table { table, columns } = relation else { return };
            if self.tables.iter().all(|(known, _)| known.id != table.id) {
                self.tables.push((Arc::clone(table), (self.context.statistics)(table)));
            }
            let statistics = self.statistics(table).cloned();
            for (position, slot) in columns {
                self.columns.extend(statistics.clone().map(|statistics| (*slot, (statistics, *position))));
                self.key_columns.extend(table.columns[*position].is_key_column().then_some(slot));
            }
        });
    }

    fn statistics(&self, table: &Table) -> Option<&Arc<TableStatistics>> {
        self.tables.iter().find(|(known, _)| known.id == table.id)?.1.as_ref()
    }

    /// Without a large table, a query is planned by fixed guesses that suit large ones.
    pub fn has_large_table(&self) -> bool {
        self.tables.iter().any(|(_, statistics)| statistics.as_ref().is_some_and(|it| it.is_large()))
    }

    /// The rows of a table, if it is large.
    pub fn table_rows(&self, table: &Table) -> Option<f64> {
        self.statistics(table).filter(|statistics| statistics.is_large()).map(|statistics| statistics.rows as f64)
    }

    /// The rows of a table that is small, if the query also has a large one.
    pub fn small_table_rows(&self, table: &Table) -> Option<f64> {
        let rows = self.statistics(table).map_or(SMALL_TABLE_ROWS, |statistics| statistics.rows.max(1) as f64);
        (self.has_large_table() && self.table_rows(table).is_none()).then_some(rows)
    }

    pub fn column(&self, slot: Slot) -> Option<&ColumnStatistics> {
        let (statistics, position) = self.columns.get(&slot).filter(|_| self.has_large_table())?;
        statistics.column(*position)
    }

    /// Rewrites an expression to read only arguments; None if it also reads rows.
    fn of_arguments(&self, expr: &Expr) -> Option<Expr> {
        let mut expr = expr.clone();
        expr.replace_slots(&|slot| self.constants.iter().find(|(own, _)| *own == slot).map(|(_, value)| value));
        expr.reads_only(&|slot| slot < self.context.arguments.len()).then_some(expr)
    }

    fn record(&mut self, probe: Probe) {
        if self.probes.len() < PROBES_MAX && probe.depends_on_arguments() && !self.probes.contains(&probe) {
            self.probes.push(probe);
        }
    }

    /// The share of the rows that pass a test of arguments; None if the column has no statistics, or a value fails.
    fn probe(&mut self, column: Slot, test: ColumnTest) -> Option<f64> {
        let (statistics, position) = self.columns.get(&column)?.clone();
        let share = test.share(statistics.column(position)?, self.context.arguments);
        self.record(Probe::Column { statistics, position, test });
        share
    }

    /// The number of rows up to the end of a LIMIT.
    pub fn rows_needed(&mut self, rows: &RowRange) -> f64 {
        let bounds = self.of_arguments(&rows.offset).zip(self.of_arguments(&rows.count));
        let Some((offset, count)) = bounds.filter(|_| self.has_large_table()) else { return LIMIT_ROWS };
        let rows = RowRange { offset, count };
        let needed = rows_needed(&rows, self.context.arguments);
        self.record(Probe::Limit(rows));
        needed.unwrap_or(LIMIT_ROWS)
    }

    pub fn list_length(&self, list: &Expr) -> f64 {
        let evaluated = || match crate::probes::value_of(&self.of_arguments(list)?, self.context.arguments)? {
            model::Value::Array(items) => Some(items.len() as f64),
            _ => None,
        };
        let of_subquery = || if let Expr::Slot(slot) = list { self.subquery_rows.get(slot).copied() } else { None };
        self.has_large_table().then(|| of_subquery().or_else(evaluated)).flatten().unwrap_or(LIST_LENGTH)
    }

    /// The share of the rows whose column has one of these values.
    pub fn values_share(&mut self, column: Slot, values: &KeyValues) -> f64 {
        let average = self.column(column).map_or(EQUALITY_SHARE, ColumnStatistics::average_share);
        let probed =
            self.of_arguments(values.expr()).and_then(|expr| self.probe(column, ColumnTest::Values(values.with(expr))));
        let share = probed.unwrap_or_else(|| match values {
            KeyValues::Any(list) => average * self.list_length(list),
            KeyValues::One(_) | KeyValues::NotDistinct(_) => average,
        });
        share.min(1.0)
    }

    /// The share of the rows whose column is in this range.
    pub fn range_share(&mut self, column: Slot, range: &Range) -> f64 {
        if range.is_open() {
            return 1.0;
        }
        let mut of_arguments = range.clone();
        let is_known = of_arguments.exprs_mut().all(|expr| self.of_arguments(expr).map(|new| *expr = new).is_some());
        is_known.then(|| self.probe(column, ColumnTest::Range(Box::new(of_arguments)))).flatten().unwrap_or(match range
        {
            Range { lower: Some(_), upper: Some(_), .. } | Range { pattern: Some(_), .. } => PATTERN_SHARE,
            Range { excludes_nulls: true, .. } => 1.0,
            _ => BOUND_SHARE,
        })
    }

    /// The share of the rows that meet all conditions. The `known` slots are the same for all rows.
    pub fn selectivity(&mut self, conditions: &[Expr], known: &Slots) -> f64 {
        let (mut share, mut restrictions) = (1.0, Restrictions(Vec::new()));
        // A condition on a key column repeats one on the columns that it is computed from.
        for condition in conditions {
            match restriction(condition, 0, known) {
                Some(found) if self.key_columns.contains(&found.column) => {}
                Some(found) if !self.subquery_rows.contains_key(&found.column) => restrictions.0.push(found),
                _ => share *= self.share_of(condition, known),
            }
        }
        for column in restrictions.0.iter().map(|restriction| restriction.column).collect::<Slots>() {
            self.guess_count += usize::from(self.column(column).is_none());
            share *= match restrictions.values(column) {
                Some((values, _)) => self.values_share(column, values),
                None => self.range_share(column, &restrictions.range(column, &mut Vec::new())),
            };
        }
        share
    }

    /// The share of the rows that meet a condition which restricts no single column.
    fn share_of(&mut self, condition: &Expr, known: &Slots) -> f64 {
        match condition {
            _ if condition.reads_only(&|slot| known.contains(&slot)) => 1.0,
            Expr::Or(branches) => {
                1.0 - branches.iter().map(|branch| 1.0 - self.selectivity(branch.conjuncts(), known)).product::<f64>()
            }
            Expr::Not(operand) => (1.0 - self.selectivity(operand.conjuncts(), known)).max(SHARE_MIN),
            Expr::Compare(Comparison::NotEqual, a, b) => {
                self.share_of(&Expr::Compare(Comparison::Equal, a.clone(), b.clone()).negated(), known)
            }
            Expr::Compare(Comparison::Equal, ..) => self.guess(EQUALITY_SHARE),
            Expr::Like { .. } => self.guess(PATTERN_SHARE),
            Expr::IsNull(operand) => {
                self.match_share(operand).map_or_else(|| self.guess(UNKNOWN_SHARE), |share| 1.0 - share)
            }
            _ => self.match_share(condition).unwrap_or_else(|| self.guess(UNKNOWN_SHARE)),
        }
    }

    fn guess(&mut self, share: f64) -> f64 {
        self.guess_count += 1;
        share
    }

    /// If the expression is the result of a subquery, the share of the outer rows for which that has rows.
    fn match_share(&self, result: &Expr) -> Option<f64> {
        let Expr::Slot(slot) = result else { return None };
        self.subquery_rows.get(slot).map(|rows| rows.min(0.9))
    }
}
