//! Protects expressions that DataFusion's simplifier gets wrong.
//!
//! **Two IN lists on the same expression.** The rule turns `x IN (1, 2) AND x IN (3, 4)` into FALSE, and `x NOT IN (1,
//! 2) OR x NOT IN (3, 4)` into TRUE, although the result is NULL if x is. Among the conjuncts of a filter this makes no
//! difference. Elsewhere one list is wrapped in `hide_from_optimizer` until the plan is optimised.
//!
//! **A decimal multiplied or divided by 0 or 1.** The rule replaces the operation with an operand, which has fewer
//! digits, so a comparison that was planned with the product's type fails. So the operation is wrapped in a CAST to its
//! type.
//!
//! **`x # x`.** The rule turns it into 0, and `x # y # x` into `y`, even if x is NULL. So the right side of each `#` is
//! wrapped in `hide_from_optimizer`.
//!
//! **A boolean CASE.** The rule turns `CASE WHEN a THEN b ELSE c END` into ANDs and ORs, whose operands are evaluated
//! for all rows. If one may fail, the expression becomes `CASE TRUE WHEN a`, which the rule leaves alone.

use crate::plan::semantics::evaluation_order;
use crate::plan::workarounds::functional_dependencies::{hide_from_optimizer, is_opaque};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{Case, Cast, InList};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, cast, lit};
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use datafusion::scalar::ScalarValue;
use generics::{Plan, Tree};
use std::sync::Arc;

/// Wraps DataFusion's rule that simplifies expressions.
#[derive(Debug)]
pub struct GuardedSimplify(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for GuardedSimplify {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        if !has_candidates(&plan)? {
            return self.0.rewrite(plan, config);
        }
        let schema = merge_schema(&plan.inputs());
        let is_filter = matches!(plan, LogicalPlan::Filter(_));
        let names = NamePreserver::new(&plan);
        let plan = plan.map_exprs(&mut |expr| {
            if !is_filter {
                let name = names.save(&expr);
                return Ok(protect(expr, &schema)?.update_data(|expr| name.restore(expr)));
            }
            let conjuncts = split_conjunction_owned(expr.clone()).into_iter().map(|expr| protect(expr, &schema));
            let conjuncts = conjuncts.collect::<DfResult<Vec<_>>>()?;
            if !conjuncts.iter().any(|conjunct| conjunct.transformed) {
                return Ok(Transformed::no(expr));
            }
            let together = conjunction(conjuncts.into_iter().map(|conjunct| conjunct.data));
            Ok(Transformed::yes(together.unwrap_or(expr)))
        })?;
        plan.transform_data(|plan| self.0.rewrite(plan, config))
    }
}

/// Whether a node has an expression that DataFusion's simplifier may get wrong. Most nodes have none.
fn has_candidates(plan: &LogicalPlan) -> DfResult<bool> {
    let mut found = false;
    plan.apply_exprs(&mut |expr| {
        found |= expr.exists(&mut |part| {
            Ok(merged_lists(part).is_some() || has_zero_or_one_operand(part) || is_xor(part) || is_searched_case(part))
        })?;
        Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(found)
}

fn protect(expr: Expr, schema: &DFSchema) -> DfResult<Transformed<Expr>> {
    expr.transform_down(&mut |part| {
        if let Expr::Cast(Cast { expr, field }) = &part
            && has_zero_or_one_operand(expr)
            && expr.get_type(schema).is_ok_and(|ty| ty == *field.data_type())
        {
            // The operation is already wrapped in a CAST to its own type, so do not wrap it again.
            return Ok(Transformed::new(part, false, TreeNodeRecursion::Jump));
        }
        if has_zero_or_one_operand(&part)
            && let Ok(ty @ DataType::Decimal128(..)) = part.get_type(schema)
        {
            return Ok(Transformed::new(cast(part, ty), true, TreeNodeRecursion::Jump));
        }
        if is_searched_case(&part)
            && part.get_type(schema).is_ok_and(|ty| ty == DataType::Boolean)
            && evaluation_order::may_fail(&part, schema)
            && let Expr::Case(case) = part
        {
            return Ok(Transformed::yes(Expr::Case(Case { expr: Some(Box::new(lit(true))), ..case })));
        }
        let may_be_null = merged_lists(&part).is_some_and(|list| list.expr.nullable(schema).unwrap_or(true));
        let may_be_null = may_be_null || is_xor(&part);
        match part {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) if may_be_null => {
                let right = Box::new(hide_from_optimizer(*right));
                Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr { left, op, right })))
            }
            part => Ok(Transformed::no(part)),
        }
    })
}

/// Returns the first of two IN lists that the rule would intersect or subtract, which may leave an empty list.
fn merged_lists(expr: &Expr) -> Option<&InList> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = expr else { return None };
    let (Expr::InList(l), Expr::InList(r)) = (&**left, &**right) else { return None };
    let cuts = match op {
        Operator::And => !l.negated || !r.negated,
        Operator::Or => l.negated && r.negated,
        _ => false,
    };
    (cuts && l.expr == r.expr).then_some(l)
}

fn is_xor(expr: &Expr) -> bool {
    matches!(expr, Expr::BinaryExpr(BinaryExpr { op: Operator::BitwiseXor, right, .. }) if !is_opaque(right))
}

/// Whether the expression is a searched CASE: `CASE WHEN`, without an operand.
fn is_searched_case(expr: &Expr) -> bool {
    matches!(expr, Expr::Case(case) if case.expr.is_none())
}

/// Whether the expression is a multiplication, division or modulo with an operand of 0 or 1.
fn has_zero_or_one_operand(expr: &Expr) -> bool {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = expr else { return false };
    let is_neutral = |side: &Expr| {
        let inner = match side {
            Expr::Cast(cast) => &cast.expr,
            side => side,
        };
        let Expr::Literal(value, _) = inner else { return false };
        matches!(value.cast_to(&DataType::Float64), Ok(ScalarValue::Float64(Some(0.0 | 1.0))))
    };
    matches!(op, Operator::Multiply | Operator::Divide | Operator::Modulo) && (is_neutral(left) || is_neutral(right))
}
