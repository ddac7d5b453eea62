//! Widens the column types of WITH RECURSIVE.
//!
//! The planner casts the recursive term to the types of the first term, which rounds `n + 0.25` after a first `1.0`.
//! Such casts are found in the plan, and the query is planned again with a first term of the wider types.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Projection, RecursiveQuery};
use generics::Plan;
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, Error, Result};
use sql_functions::errors::from_datafusion_error;
use sql_syntax::fold_case;
use sql_syntax::parts::{alias, column, derived_table, query, quoted, select, without_joins};
use sql_syntax::walk;
use sqlparser::ast::{self, CastKind, ExactNumberInfo, Query, SelectItem, SetExpr, TimezoneInfo};
use std::collections::HashMap;

/// The scale of a column whose scale grows with each step, as in a product. It is that of DECIMAL without (p,s).
const GROWING_SCALE: i8 = 10;
/// The largest scale that leaves room for every BIGINT.
const SCALE_MAX: i8 = 19;
/// The maximum number of times a query is planned. Each round can widen columns that are computed from widened ones.
const ROUNDS_MAX: usize = 8;
/// The alias of a first term whose columns are cast.
const FIRST_TERM_ALIAS: &str = "__first";

/// The columns of each recursive CTE, by the CTE's name in the plan, each with the type that it is widened to.
#[derive(Default)]
pub struct WidenedColumns {
    columns: HashMap<String, Vec<(String, Option<ast::DataType>)>>,
    rounds: usize,
}

impl WidenedColumns {
    /// Records the columns that lose digits or the time of day in this plan, and returns whether there are any.
    ///
    /// Errors: `WrongType` when there still are after `ROUNDS_MAX` plans.
    pub fn record_narrow_columns(&mut self, plan: &LogicalPlan) -> Result<bool> {
        let mut is_changed = false;
        plan.apply_deep(&mut |node| {
            if let LogicalPlan::RecursiveQuery(query) = node {
                is_changed |= self.add(query)?;
            }
            Ok(TreeNodeRecursion::Continue)
        })
        .map_err(from_datafusion_error)?;
        self.rounds += 1;
        if is_changed && self.rounds >= ROUNDS_MAX {
            let error = Error::new(Code::WrongType, "the column types of WITH RECURSIVE differ between its terms");
            return Err(error.with_hint("CAST the columns of the first term to the types of the second"));
        }
        Ok(is_changed)
    }

    fn add(&mut self, query: &RecursiveQuery) -> DfResult<bool> {
        let LogicalPlan::Projection(term) = &*query.recursive_term else { return Ok(false) };
        let fields = query.static_term.schema().fields();
        let unchanged = || fields.iter().map(|field| (field.name().clone(), None)).collect();
        let mut is_changed = false;
        for (at, (expr, field)) in term.expr.iter().zip(fields.iter()).enumerate() {
            let Some(computed) = type_before_cast(expr, term)? else { continue };
            let was_widened = self.columns.get(&query.name).is_some_and(|columns| columns[at].1.is_some());
            if let Some(ty) = wider_type(field.data_type(), &computed, was_widened) {
                self.columns.entry(query.name.clone()).or_insert_with(unchanged)[at].1 = Some(ty);
                is_changed = true;
            }
        }
        Ok(is_changed)
    }

    /// Casts the first terms in a resolved query to the recorded types.
    pub fn apply(&mut self, query: &mut Query) -> Result<()> {
        if self.columns.is_empty() { Ok(()) } else { walk::change(query, self) }
    }
}

/// Returns the type that a projected column had before the planner cast it; None if it was not cast.
fn type_before_cast(expr: &Expr, projection: &Projection) -> DfResult<Option<DataType>> {
    match expr {
        Expr::Alias(named) => type_before_cast(&named.expr, projection),
        Expr::Cast(cast) => cast.expr.get_type(projection.input.schema()).map(Some),
        // Look inside a scalar subquery: the planner casts its output column instead of the subquery itself.
        Expr::ScalarSubquery(scalar) => match &*scalar.subquery {
            LogicalPlan::Projection(inner) => inner.expr.first().map_or(Ok(None), |expr| type_before_cast(expr, inner)),
            _ => Ok(None),
        },
        _ => Ok(None),
    }
}

/// Returns a wider type for a column of the first term; None if its type already holds the computed values.
fn wider_type(first: &DataType, computed: &DataType, was_widened: bool) -> Option<ast::DataType> {
    let scale = match (first, computed) {
        (DataType::Date32, DataType::Timestamp(_, zone)) => {
            let zone = if zone.is_some() { TimezoneInfo::WithTimeZone } else { TimezoneInfo::None };
            return Some(ast::DataType::Timestamp(None, zone));
        }
        (DataType::Float32, DataType::Float64) => return Some(ast::DataType::DoublePrecision),
        (DataType::Decimal128(_, scale), _) => *scale,
        _ if first.is_integer() => 0,
        _ => return None,
    };
    match computed {
        DataType::Decimal128(_, needed) if *needed > scale && scale < GROWING_SCALE => {
            let least = if was_widened { GROWING_SCALE } else { 0 };
            let scale = (*needed).clamp(least, SCALE_MAX);
            Some(ast::DataType::Decimal(ExactNumberInfo::PrecisionAndScale(DECIMAL_PRECISION_MAX.into(), scale.into())))
        }
        // Widen to DOUBLE PRECISION only below `GROWING_SCALE`: a column with more fractional digits is meant to stay a
        // decimal, as the results of `sqrt` and `power` do in PostgreSQL.
        DataType::Float32 | DataType::Float64 if scale < GROWING_SCALE => Some(ast::DataType::DoublePrecision),
        _ => None,
    }
}

impl walk::RewritingVisitor for WidenedColumns {
    fn leave_query(&mut self, outer: &mut Query) -> Result<()> {
        for cte in outer.with.iter_mut().filter(|with| with.recursive).flat_map(|with| &mut with.cte_tables) {
            let (Some(columns), SetExpr::SetOperation { left, .. }) =
                (self.columns.get(&fold_case(&cte.alias.name).text), &mut *cte.query.body)
            else {
                continue;
            };
            let item = |(name, ty): &(String, Option<ast::DataType>)| match ty.clone() {
                Some(data_type) => {
                    let expr = Box::new(column(FIRST_TERM_ALIAS, name));
                    let expr = ast::Expr::Cast { kind: CastKind::Cast, expr, data_type, array: false, format: None };
                    SelectItem::ExprWithAlias { expr, alias: quoted(name) }
                }
                None => SelectItem::UnnamedExpr(column(FIRST_TERM_ALIAS, name)),
            };
            let first = derived_table(query((**left).clone()), alias(FIRST_TERM_ALIAS));
            *left = select(columns.iter().map(item).collect(), vec![without_joins(first)], None).body;
        }
        Ok(())
    }
}
