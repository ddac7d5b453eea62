//! Rewrites an outer join whose ON has a subquery that reads both sides.
//!
//! `l LEFT JOIN r ON c` has the rows of `l LEFT JOIN LATERAL (SELECT * FROM r WHERE c) ON true`. There the subquery is
//! in a WHERE, and the join with the domain gives it the columns of both sides.

use crate::plan::unnest::{Unnester, column_exprs, outer_names_of, same_keys};
use datafusion::common::JoinType;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, Filter, Join, LogicalPlan, LogicalPlanBuilder};
use generics::Tree;
use model::{Code, Error};
use sql_functions::errors::to_datafusion_error;
use std::sync::Arc;

impl Unnester {
    /// Errors: `Unsupported` unless it is a LEFT or a RIGHT join.
    pub(super) fn join_laterally(&mut self, join: &Join, condition: Expr) -> DfResult<LogicalPlan> {
        let (mut kept, other) = match join.join_type {
            JoinType::Left => (join.left.as_ref().clone(), &join.right),
            JoinType::Right => (join.right.as_ref().clone(), &join.left),
            _ => {
                let message = "a subquery in ON of a FULL, SEMI or ANTI join cannot reference both sides of the join";
                return Err(to_datafusion_error(Error::new(Code::Unsupported, message)));
            }
        };
        let condition = join.on.iter().map(|(left, right)| left.clone().eq(right.clone())).fold(condition, Expr::and);
        let condition = condition.transform_up(&mut |part| match part {
            Expr::Column(column) if kept.schema().has_column(&column) => {
                let field = Arc::clone(kept.schema().qualified_field_from_column(&column)?.1);
                Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
            }
            other => Ok(Transformed::no(other)),
        })?;
        let matches = LogicalPlan::Filter(Filter::try_new(condition.data, Arc::clone(other))?);
        self.stabilize(&mut kept, outer_names_of(&matches)?)?;
        let (matches, keys, outer) = self.dependent_join(&kept, &matches)?;
        let same = conjunction(same_keys(&outer, &keys, kept.schema(), matches.schema())?);
        let joined = LogicalPlanBuilder::from(kept).join_on(matches, JoinType::Left, same)?;
        joined.project(column_exprs(&join.schema.columns()))?.build()
    }
}
