//! Finds the expressions of a statement whose values decide whether a partial or expression index applies.
//!
//! An index with `WHERE state = 'new'` serves `state = $1` only for one value, so that value must be part of the key of
//! the plan. All executions of a text share one list of such arguments, so values are ignored when the expressions are
//! compared. The bound of a range is the exception: it has too many values to get a plan for each.

use model::{PrivilegeTarget, RequiredRights, Result, Table};
use sql_cluster::Schema;
use sql_syntax::index_matching::{IndexPattern, implies, normal_form};
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{self, BinaryOperator as Op, Expr, ValueWithSpan};
use std::sync::Arc;

/// The expressions and conditions of the indexes of each table, as `without_values` leaves them.
pub(super) struct IndexedExpressions(Vec<(Arc<Table>, Vec<Expr>)>);

impl IndexedExpressions {
    /// `needs` names the statement's tables.
    pub fn new(needs: &[RequiredRights], schema: &dyn Schema) -> Self {
        let of_table = |need: &RequiredRights| {
            let PrivilegeTarget::Table(name) = &need.on else { return None };
            let table = schema.table(name)?;
            let is_expression = |key: &Expr| !matches!(key, Expr::Identifier(_));
            let parts =
                IndexPattern::all(&table).flat_map(|it| it.keys.into_iter().filter(is_expression).chain(it.conditions));
            let shapes: Vec<Expr> = parts.filter_map(without_values).collect();
            (!shapes.is_empty()).then_some((table, shapes))
        };
        Self(needs.iter().filter_map(of_table).collect())
    }

    pub fn may_match(&self, expr: &Expr) -> bool {
        self.0.iter().any(|(table, shapes)| {
            let own = normal_form(expr, table, None).and_then(without_values);
            own.is_some_and(|own| shapes.iter().any(|shape| is_like(&own, shape)))
        })
    }
}

fn is_like(own: &Expr, shape: &Expr) -> bool {
    match shape {
        // Any comparison of the operand implies IS NOT NULL, whatever the other side is.
        Expr::IsNotNull(operand) => own == &**operand,
        // `done = $1` has one of these normal forms once it has its value.
        Expr::UnaryOp { op: ast::UnaryOperator::Not, expr } if own != shape => is_like(own, expr),
        Expr::Identifier(_) => matches!(own, Expr::BinaryOp { left, op: Op::Eq, .. } if **left == *shape),
        _ => implies(own, shape),
    }
}

/// Replaces every value with NULL.
struct Blanking;

impl RewritingVisitor for Blanking {
    fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
        value.value = ast::Value::Null;
        Ok(())
    }
}

fn without_values(mut normal: Expr) -> Option<Expr> {
    match &normal {
        Expr::Value(_) => None,
        Expr::BinaryOp { op: Op::Lt | Op::LtEq | Op::Gt | Op::GtEq, .. } | Expr::Between { .. } => Some(normal),
        _ => walk::change(&mut normal, &mut Blanking).ok().map(|()| normal),
    }
}
