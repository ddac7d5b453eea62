//! Keeps DataFusion's filter pushdown from inferring conditions that may fail.
//!
//! From `a.code = b.code AND a.code::int > 5` the rule infers `b.code::int > 5`, and so computes it for rows of `b` that
//! have no partner. Such conditions are taken out again. The query does not need them, since it has their originals.

use crate::plan::replace::replace_exprs;
use crate::plan::semantics::evaluation_order::may_fail;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction, split_conjunction_owned};
use datafusion::logical_expr::{Expr, Join, LogicalPlan};
use generics::Tree;
use std::sync::Arc;

/// The conditions that may fail, and that the rule may infer for the sides of a join.
pub struct FallibleInferences {
    conditions: Vec<Expr>,
    /// The sides before the rule has run, which tell its new filters from the query's own.
    sides: [Arc<LogicalPlan>; 2],
}

impl FallibleInferences {
    /// Returns None unless the plan is a join with such conditions, possibly below a chain of filters.
    pub fn of(mut plan: &LogicalPlan) -> DfResult<Option<Self>> {
        let mut written = Vec::new();
        while let LogicalPlan::Filter(filter) = plan {
            written.extend(split_conjunction(&filter.predicate));
            plan = &filter.input;
        }
        let LogicalPlan::Join(join) = plan else { return Ok(None) };
        written.extend(join.filter.iter().flat_map(split_conjunction));
        if join.on.is_empty() || written.is_empty() {
            return Ok(None);
        }
        let (schema, mut conditions) = (merge_schema(&plan.inputs()), Vec::new());
        for condition in written.iter().copied().filter(|condition| may_fail(condition, &schema)) {
            // In the ON of an outer join, the rule replaces the keys of only one side.
            for replaced in [[true, true], [true, false], [false, true]] {
                conditions.push(replace_exprs(condition.clone(), &|part| partner_key(part, join, replaced))?);
            }
        }
        conditions.retain(|condition| !written.contains(&condition));
        let sides = [Arc::clone(&join.left), Arc::clone(&join.right)];
        Ok((!conditions.is_empty()).then_some(Self { conditions, sides }))
    }

    /// `plan` is the result of the rule.
    pub fn remove_from(&self, plan: LogicalPlan) -> DfResult<LogicalPlan> {
        let LogicalPlan::Join(mut join) = plan else {
            return Ok(plan.map_children(&mut |input| self.remove_from(input).map(Transformed::yes))?.data);
        };
        for (side, before) in [&mut join.left, &mut join.right].into_iter().zip(&self.sides) {
            if !Arc::ptr_eq(side, before)
                && let LogicalPlan::Filter(filter) = &**side
                && Arc::ptr_eq(&filter.input, before)
            {
                let mut filter = filter.clone();
                let all = split_conjunction_owned(filter.predicate).into_iter();
                *side = match conjunction(all.filter(|condition| !self.conditions.contains(condition))) {
                    Some(predicate) => {
                        filter.predicate = predicate;
                        Arc::new(LogicalPlan::Filter(filter))
                    }
                    None => filter.input,
                };
            }
        }
        Ok(LogicalPlan::Join(join))
    }
}

/// Returns the column that a join equates with one of its left or right side, if the keys of that side are replaced.
fn partner_key(column: &Expr, join: &Join, [replaces_left, replaces_right]: [bool; 2]) -> Option<Expr> {
    join.on.iter().find_map(|keys| match keys {
        (left @ Expr::Column(_), right @ Expr::Column(_)) if replaces_left && column == left => Some(right.clone()),
        (left @ Expr::Column(_), right @ Expr::Column(_)) if replaces_right && column == right => Some(left.clone()),
        _ => None,
    })
}
