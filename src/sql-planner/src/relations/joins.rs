//! Joins, and the conditions that apply before a LATERAL one.
//!
//! The engine computes the right side of a LATERAL join for a second reading of the left side, and its optimizer pushes
//! WHERE only into the first. So `FROM event, jsonb_array_elements(data) WHERE kind = 'list'` would read every event,
//! and fail for those of other kinds. The conditions on the left side are therefore copied into it here.

use super::{Rows, subquery_of};
use crate::Planner;
use crate::exprs::is_server_call;
use binder::relation::{JoinKind, Relation};
use datafusion::common::{DFSchema, JoinConstraint, JoinType, NullEquality};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Join, LogicalPlan, lit};
use scalar::table::Volatility;
use scalar::{Expr, Operation};
use sql_engine::planning::outer_columns_of;
use std::sync::Arc;

/// The parts of a condition that all must hold, and that give the same result when they are computed twice.
pub(super) fn repeatable_conjuncts(condition: &Expr) -> Vec<&Expr> {
    let is_repeatable = |node: &Expr| match node.operation {
        Operation::Subquery(_) => false,
        Operation::Call(entry) if entry.volatility == Volatility::Volatile => false,
        _ => !is_server_call(node),
    };
    match condition.operation {
        Operation::And => condition.operands.iter().flat_map(repeatable_conjuncts).collect(),
        _ => Vec::from_iter(condition.nodes().all(is_repeatable).then_some(condition)),
    }
}

impl Planner<'_> {
    /// Like `relation`, for a caller that keeps only the rows for which all of `conjuncts` hold.
    pub(super) fn relation_below(&mut self, relation: &Relation, conjuncts: &[&Expr]) -> DfResult<Rows> {
        match relation {
            Relation::Join { kind, left, right, condition } => {
                self.join(*kind, [left, right], condition.as_ref(), conjuncts)
            }
            _ => self.relation(relation),
        }
    }

    fn join(
        &mut self,
        kind: JoinKind,
        sides: [&Relation; 2],
        condition: Option<&Expr>,
        conjuncts: &[&Expr],
    ) -> DfResult<Rows> {
        let own = condition.filter(|_| kind == JoinKind::Inner).map(repeatable_conjuncts).unwrap_or_default();
        let all = [conjuncts, &own].concat();
        // A row that is removed from the nullable side comes back as NULLs.
        let (kind, of_left, of_right) = match kind {
            JoinKind::Inner => (JoinType::Inner, &all[..], &all[..]),
            JoinKind::Left => (JoinType::Left, &all[..], &[][..]),
            JoinKind::Right => (JoinType::Right, &[][..], &all[..]),
            JoinKind::Full => (JoinType::Full, &[][..], &[][..]),
        };
        let mut left = self.relation_below(sides[0], of_left)?.plan;
        let mut right = self.relation_below(sides[1], of_right)?.plan;
        if outer_columns_of(&right)?.iter().any(|(_, name)| left.schema().has_column(name)) {
            let early: Vec<Expr> =
                of_left.iter().copied().filter(|it| self.reads_only(it, left.schema())).cloned().collect();
            if !early.is_empty() {
                left = self.filter(left, &Expr::predicate(Operation::And, early))?;
            }
            right = LogicalPlan::Subquery(subquery_of(right)?);
        }
        let filter = match condition {
            Some(condition) => Some(self.lower_condition(condition, &left.schema().join(right.schema())?)?.expr),
            None => (kind != JoinType::Inner).then(|| lit(true)),
        };
        let (left, right, nulls) = (Arc::new(left), Arc::new(right), NullEquality::NullEqualsNothing);
        Ok(LogicalPlan::Join(Join::try_new(left, right, Vec::new(), filter, kind, JoinConstraint::On, nulls, false)?)
            .into())
    }

    fn reads_only(&self, expr: &Expr, input: &DFSchema) -> bool {
        expr.nodes().all(|node| {
            let Operation::Column(id) = node.operation else { return true };
            self.columns.get(&id).and_then(|it| it.expr.try_as_col()).is_some_and(|name| input.has_column(name))
        })
    }
}
