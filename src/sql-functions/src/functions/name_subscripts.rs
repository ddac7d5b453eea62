//! Plans `name[n]`, a byte of a value of the catalog's type `name`.
//!
//! The planner cannot tell a name from other strings. So in a query that uses the catalog, the subscript of any string
//! is planned in this way, and `plan::semantics::catalog_types` refuses those that are not names.

use crate::functions::catalog::{Operation, QueryCatalog};
use crate::functions::json;
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawFieldAccessExpr};
use datafusion::logical_expr::{ExprSchemable, GetFieldAccess};
use pgcatalog::functions::NAME_SUBSCRIPT;
use std::sync::Arc;

/// Returns the planners of a query: this one, and then those of the session.
pub fn planners(catalog: &Arc<QueryCatalog>, others: &[Arc<dyn ExprPlanner>]) -> Vec<Arc<dyn ExprPlanner>> {
    let own: Arc<dyn ExprPlanner> = Arc::new(NameSubscriptPlanner(Arc::clone(catalog)));
    std::iter::once(own).chain(others.iter().cloned()).collect()
}

#[derive(Debug)]
struct NameSubscriptPlanner(Arc<QueryCatalog>);

impl ExprPlanner for NameSubscriptPlanner {
    fn plan_field_access(
        &self,
        access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> DfResult<PlannerResult<RawFieldAccessExpr>> {
        let may_be_name = self.0.is_used()
            && access.expr.get_type(schema).is_ok_and(|ty| ty.is_string())
            && json::plan_subscript(&access, schema).is_none();
        Ok(match access {
            RawFieldAccessExpr { expr, field_access: GetFieldAccess::ListIndex { key } } if may_be_name => {
                PlannerResult::Planned(self.0.call(Operation::Call(&NAME_SUBSCRIPT), vec![expr, *key]))
            }
            access => PlannerResult::Original(access),
        })
    }
}
