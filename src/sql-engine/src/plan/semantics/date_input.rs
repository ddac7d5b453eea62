//! Lets the conversions of strings to dates and times read PostgreSQL's forms. It runs after our type rules.
//!
//! A literal is rewritten at once, so that it still bounds an index scan. A placeholder is left alone: if its value is
//! not in ISO 8601, the light executor hands the statement over, which is then planned with literals.

use crate::plan::replace::rewrite_expressions;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, lit};
use generics::{Plan, Tree};
use model::ColumnType;
use postgres::datetime::{DateContext, is_date_or_time};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::{arrays, convert, date_input};
use sql_functions::types::{column_type_of, parse_type};

/// `context` is called only if the plan needs it.
pub fn apply_date_input(plan: LogicalPlan, context: &dyn Fn() -> DateContext) -> DfResult<LogicalPlan> {
    let mut is_needed = false;
    plan.apply_deep(&mut |node| {
        node.apply_exprs(&mut |expr| {
            is_needed = is_needed || expr.exists(&mut |part| Ok(target_type(part).is_some()))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    if !is_needed {
        return Ok(plan);
    }
    let context = context();
    rewrite_expressions(plan, &|expr, schema| Ok(rewritten(expr, schema, context)))
}

/// Errors: `WrongType` for a literal that needs the current time or the date order of this session.
pub fn reject_session_dates(plan: &LogicalPlan, session: DateContext) -> DfResult<()> {
    let error_of = |expr: &Expr| {
        let (ty, Expr::ScalarFunction(call)) = (target_type(expr)?, expr) else { return None };
        let text = string_literal(call.args.first()?)?;
        session.to_iso(text, ty).ok()?;
        DateContext { zone: session.zone, ..DateContext::default() }.to_iso(text, ty).err()
    };
    plan.apply_deep(&mut |node| {
        node.apply_exprs(&mut |expr| {
            expr.exists(&mut |part| error_of(part).map_or(Ok(false), |error| Err(to_datafusion_error(error))))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(())
}

fn string_literal(expr: &Expr) -> Option<&str> {
    expr.as_literal()?.try_as_str()?
}

/// Returns the type of a conversion that may need a rewrite.
fn target_type(expr: &Expr) -> Option<ColumnType> {
    // Only a set operation still converts a string by a CAST of DataFusion.
    if let Expr::Cast(cast) = expr
        && matches!(*cast.expr, Expr::Column(_))
    {
        return column_type_of(cast.field.data_type()).filter(|ty| is_date_or_time(*ty));
    }
    let Expr::ScalarFunction(call) = expr else { return None };
    let (convert::NAME | arrays::NAME, [value, ty, ..]) = (call.name(), &call.args[..]) else { return None };
    let ty = parse_type(string_literal(ty)?).filter(|ty| is_date_or_time(*ty))?;
    let ty = if call.name() == arrays::NAME { ty.scalar().array() } else { ty };
    let is_settled = match value {
        Expr::Placeholder(_) => true,
        Expr::ScalarFunction(inner) => inner.name() == date_input::NAME,
        Expr::Literal(..) => string_literal(value).is_none_or(|text| model::text::read(text, ty).is_ok()),
        _ => false,
    };
    (!is_settled).then_some(ty)
}

fn rewritten(expr: &Expr, schema: &DFSchema, context: DateContext) -> Option<Expr> {
    let (ty, mut conversion) = (target_type(expr)?, expr.clone());
    let value = match &mut conversion {
        Expr::ScalarFunction(call) => call.args.first_mut()?,
        Expr::Cast(cast) => &mut *cast.expr,
        _ => return None,
    };
    let from = value.get_type(schema).ok().filter(date_input::has_strings)?;
    *value = match string_literal(value).map(|text| context.to_iso(text, ty)) {
        Some(Ok(iso)) => lit(iso?),
        // An invalid literal is an error only if it is evaluated.
        _ => date_input::to_iso(value.clone(), if from.is_string() { ty } else { ty.scalar() }, context),
    };
    Some(conversion)
}
