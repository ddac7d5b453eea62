//! Subqueries in expressions, in the four forms that the engine turns into joins: scalar, EXISTS, IN, and ANY or ALL.

use super::native::comparison;
use super::{Lowered, call};
use crate::relations::{Rows, subquery_of};
use crate::{Planner, expected};
use binder::relation::{AggregateCall, Computed, Subquery, SubqueryKind};
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::{self as df, LogicalPlan, Operator, lit};
use datafusion::scalar::ScalarValue;
use model::{Code, Error};
use scalar::{Expr, Operation, Type, builtins};
use sql_functions::errors::to_datafusion_error;

/// The most subqueries within one another that are each planned twice.
const DOUBLINGS_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Use {
    Value,
    /// NULL counts as false.
    Condition,
}

fn exists(plan: LogicalPlan) -> DfResult<df::Expr> {
    Ok(df::Expr::Exists(Exists::new(subquery_of(plan)?, false)))
}

impl Planner<'_> {
    pub(super) fn subquery(&mut self, position: usize, node: &Expr, input: &DFSchema, used: Use) -> DfResult<Lowered> {
        let subquery = &self.query.subqueries[position];
        let first_output = || expected(subquery.query.outputs.first().map(|it| &it.value), "an output");
        let test = || expected(node.operands.first(), "a comparison");
        let condition = match subquery.kind {
            SubqueryKind::Scalar => {
                let rows = self.relation(&subquery.query.relation)?;
                return self.scalar_subquery(rows, first_output()?);
            }
            SubqueryKind::Array => return self.array_subquery(subquery, first_output()?, &node.ty),
            SubqueryKind::Row => {
                let rows = self.subquery_rows(subquery)?;
                return self.scalar_subquery(rows, test()?);
            }
            SubqueryKind::Exists => {
                let rows = self.relation(&subquery.query.relation)?;
                exists(self.project(rows.plan, &[Lowered::general(lit(true), Type::BOOL)])?.0)?
            }
            SubqueryKind::Any | SubqueryKind::All => self.quantified(subquery, test()?, input, used)?,
        };
        Ok(Lowered::general(condition, Type::BOOL))
    }

    fn subquery_rows(&mut self, subquery: &Subquery) -> DfResult<Rows> {
        let derived = self.derived(&subquery.query)?;
        Ok(self.rows_of(derived, &subquery.columns))
    }

    fn scalar_subquery(&mut self, rows: Rows, value: &Expr) -> DfResult<Lowered> {
        let mut value = self.lower(value, rows.plan.schema())?;
        // DataFusion would take the subquery of a column without NULLs for one that always finds a row.
        if !df::ExprSchemable::nullable(&value.expr, rows.plan.schema())? {
            value.expr = sql_engine::planning::guard_with_case(lit(true), value.expr, None);
        }
        let (plan, _) = self.project(rows.plan, std::slice::from_ref(&value))?;
        Ok(Lowered::new(df::Expr::ScalarSubquery(subquery_of(plan)?), value.ty, value.form))
    }

    fn array_subquery(&mut self, subquery: &Subquery, item: &Expr, ty: &Type) -> DfResult<Lowered> {
        let entry = expected(builtins().by_id("array_agg(anynonarray)"), "array_agg")?;
        let value =
            AggregateCall { entry, arguments: vec![item.clone()], is_distinct: false, order: Vec::new(), filter: None };
        let (rows, column) = (self.relation(&subquery.query.relation)?, self.new_id());
        let rows = self.aggregate(rows, &[], None, &[Computed { column, value: (&value, ty.clone()) }])?;
        let operands = [Expr::column(column, ty.clone()), call("array(any)", [], ty.clone())?];
        self.scalar_subquery(rows, &Expr::new(Operation::Coalesce, operands, ty.clone()))
    }

    fn quantified(&mut self, subquery: &Subquery, test: &Expr, input: &DFSchema, used: Use) -> DfResult<df::Expr> {
        let (is_any, rows) = (matches!(subquery.kind, SubqueryKind::Any), self.subquery_rows(subquery)?);
        if let (Operation::Call(entry), [left, right]) = (&test.operation, &test.operands[..])
            && let Some((op, purpose)) = comparison(entry)
        {
            let (left, right) = (self.lower(left, input)?, self.lower(right, rows.plan.schema())?);
            if let Some([left, key]) = self.comparable(&left, &right, purpose)? {
                let (expr, subquery) =
                    (Box::new(left), subquery_of(self.project(rows.plan, &[Lowered { expr: key, ..right }])?.0)?);
                let quantifier = if is_any { SetQuantifier::Any } else { SetQuantifier::All };
                return Ok(match (op, is_any) {
                    (Operator::Eq, true) | (Operator::NotEq, false) => {
                        df::Expr::InSubquery(InSubquery::new(expr, subquery, !is_any))
                    }
                    _ => df::Expr::SetComparison(SetComparison { expr, subquery, op, quantifier }),
                });
            }
        }
        // One row that passes decides ANY, and one that fails decides ALL. Otherwise a NULL makes the result NULL.
        let is_decided = exists(self.filter(rows.plan, &test.clone().negated_if(!is_any))?)?;
        if is_any && used == Use::Condition {
            return Ok(is_decided);
        }
        let is_unknown = self.has_row_with_null(subquery, test)?;
        let is_decided = is_decided.or(is_unknown.and(lit(ScalarValue::Boolean(None))));
        Ok(if is_any { is_decided } else { !is_decided })
    }

    /// Plans the subquery a second time, so a plan doubles with each level of such subqueries.
    fn has_row_with_null(&mut self, subquery: &Subquery, test: &Expr) -> DfResult<df::Expr> {
        if self.doublings == DOUBLINGS_MAX {
            let message = format!("comparisons of rows with subqueries are nested more than {DOUBLINGS_MAX} deep");
            return Err(to_datafusion_error(Error::new(Code::LimitExceeded, message).with_hint("use EXISTS")));
        }
        self.doublings += 1;
        let rows = self.subquery_rows(subquery)?;
        let plan = self.filter(rows.plan, &Expr::predicate(Operation::IsNull, [test.clone()]))?;
        self.doublings -= 1;
        exists(plan)
    }
}
