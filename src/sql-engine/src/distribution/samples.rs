//! Estimates the share of a table's rows that meet a condition, by evaluating it for the table's sample.
//!
//! Unlike statistics of single columns, this covers patterns, functions and columns that depend on each other.

use super::conditions::{columns_of, is_infallible, selectivity, with_columns};
use crate::run::decode::Decoder;
use crate::run::scan::{ScanExec, ScanStatistics};
use datafusion::arrow::array::AsArray;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, InListExpr, Literal};
use datafusion::physical_expr::{PhysicalExprRef, conjunction, split_conjunction};
use datafusion::physical_plan::ExecutionPlan;
use sql_cluster::TupleBatch;
use std::sync::{Arc, PoisonError};

impl ScanStatistics {
    /// The share of all rows of the table that meet a condition on the scan's columns; None if it cannot be tried.
    pub(super) fn share_of(&self, condition: &PhysicalExprRef, scan: &ScanExec) -> Option<f64> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, share)) = shares.iter().find(|(known, _)| known == condition) {
            return *share;
        }
        let share = self.estimate(condition, scan);
        shares.push((Arc::clone(condition), share));
        share
    }

    fn estimate(&self, condition: &PhysicalExprRef, scan: &ScanExec) -> Option<f64> {
        let (schema, sampled) = (scan.schema(), self.table.sample.len() as f64);
        let (tried, guessed): (Vec<_>, Vec<_>) =
            split_conjunction(condition).into_iter().partition(|conjunct| is_infallible(&***conjunct, &schema));
        if tried.is_empty() || self.table.sample.is_empty() {
            return None;
        }
        let share = match self.count_matches(&conjunction(tried.iter().copied().cloned()), scan)? {
            // The sample only tells that such rows are rare.
            0 => tried.iter().map(|it| self.guess(it, scan)).product::<f64>().min(0.5 / sampled),
            matches => matches as f64 / sampled,
        };
        Some(guessed.iter().map(|conjunct| selectivity(&***conjunct)).product::<f64>() * share)
    }

    fn count_matches(&self, condition: &PhysicalExprRef, scan: &ScanExec) -> Option<usize> {
        let read = columns_of([condition]);
        let schema = Arc::new(scan.schema().project(&read).ok()?);
        let positions: Vec<usize> = read.iter().map(|at| scan.projection[*at]).collect();
        let mut tuples = TupleBatch::default();
        for tuple in &self.table.sample {
            tuples.bytes.extend_from_slice(tuple);
            tuples.ends.push(tuples.bytes.len() as u32);
        }
        let rows = Decoder::new(&scan.table, &positions, Arc::clone(&schema)).decode(&tuples).ok()?;
        let column = |old: usize| {
            let at = read.partition_point(|known| *known < old);
            Ok(Column::new(schema.field(at).name(), at))
        };
        let truths = with_columns(condition, &column).ok()?.evaluate(&rows).ok()?.into_array(rows.num_rows()).ok()?;
        Some(truths.as_boolean_opt()?.true_count())
    }

    /// Guesses the share of a condition that holds for few rows. Equalities follow from the number of distinct values.
    fn guess(&self, condition: &PhysicalExprRef, scan: &ScanExec) -> f64 {
        let equality = condition.downcast_ref::<BinaryExpr>().filter(|it| *it.op() == Operator::Eq);
        let list = condition.downcast_ref::<InListExpr>().filter(|it| !it.negated());
        let compared = equality.filter(|it| it.right().is::<Literal>()).map(|it| (it.left(), 1));
        let of_values = compared.or(list.map(|it| (it.expr(), it.list().len()))).and_then(|(operand, count)| {
            let column = self.table.column(*scan.projection.get(operand.downcast_ref::<Column>()?.index())?)?;
            Some(column.average_share() * count as f64)
        });
        of_values.unwrap_or_else(|| selectivity(&**condition)).min(1.0)
    }
}
