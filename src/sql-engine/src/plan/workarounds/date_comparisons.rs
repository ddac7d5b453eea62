//! Compares a date column with a timestamp constant as dates.
//!
//! For `day < DATE '2024-01-01' + INTERVAL '1' MONTH`, DataFusion would cast every row's date to a timestamp.
//! Converting the constant to a date instead leaves the column as it is, so the comparison can use an index range.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{BinaryExpr, Cast};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Operator, binary_expr, lit};
use datafusion::scalar::ScalarValue;
use generics::{Plan, Tree};
use model::temporal::{self, MICROS_PER_DAY};

/// Rewrites comparisons of a date column with a timestamp constant as comparisons of dates, in an optimised plan.
pub fn compare_as_dates(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let rewritten = plan.transform_up(&mut |node| {
        // Output columns are named after their expressions, so only nodes that produce no columns are changed.
        let schema = match &node {
            LogicalPlan::TableScan(scan) => scan.source.schema().as_ref().clone().try_into()?,
            LogicalPlan::Filter(_) | LogicalPlan::Join(_) => merge_schema(&node.inputs()),
            _ => return Ok(Transformed::no(node)),
        };
        let is_date = |expr: &Expr| matches!(expr, Expr::Column(_)) && is_date(expr, &schema);
        node.map_exprs(&mut |expr| expr.transform_up(&mut |part| Ok(to_date_comparison(part, &is_date))))
    })?;
    Ok(rewritten.data)
}

fn is_date(expr: &Expr, schema: &DFSchema) -> bool {
    // Drop an unknown qualifier: a scan's filters name columns with their table, but its source's schema does not.
    let expr = match expr {
        Expr::Column(column) if !schema.has_column(column) => {
            Expr::Column(Column::new_unqualified(column.name.clone()))
        }
        other => other.clone(),
    };
    expr.get_type(schema).is_ok_and(|ty| ty == DataType::Date32)
}

fn to_date_comparison(expr: Expr, is_date: &impl Fn(&Expr) -> bool) -> Transformed<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = &expr else { return Transformed::no(expr) };
    let sides = match (day_of(left, is_date), timestamp_of(right)) {
        (Some(day), Some(timestamp)) => Some((day, *op, timestamp)),
        _ => match (day_of(right, is_date), timestamp_of(left), op.swap()) {
            (Some(day), Some(timestamp), Some(op)) => Some((day, op, timestamp)),
            _ => None,
        },
    };
    let Some((day, op, timestamp)) = sides else { return Transformed::no(expr) };
    let is_midnight = timestamp.rem_euclid(MICROS_PER_DAY) == 0 || temporal::is_infinite(timestamp);
    // A date is earlier than a timestamp after midnight if it is that timestamp's date or an earlier one.
    let op = match op {
        Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq | Operator::Eq | Operator::NotEq
            if is_midnight =>
        {
            op
        }
        Operator::Lt | Operator::LtEq => Operator::LtEq,
        Operator::Gt | Operator::GtEq => Operator::Gt,
        _ => return Transformed::no(expr),
    };
    match temporal::narrow_date(temporal::day_of(timestamp)) {
        Some(days) => Transformed::yes(binary_expr(day.clone(), op, lit(ScalarValue::Date32(Some(days))))),
        None => Transformed::no(expr),
    }
}

/// Returns the date operand of a cast to a timestamp.
fn day_of<'a>(expr: &'a Expr, is_date: &impl Fn(&Expr) -> bool) -> Option<&'a Expr> {
    let Expr::Cast(Cast { expr, field }) = expr else { return None };
    let is_timestamp = matches!(field.data_type(), DataType::Timestamp(TimeUnit::Microsecond, None));
    (is_timestamp && is_date(expr)).then_some(expr)
}

/// Returns the value of a timestamp literal, in microseconds.
fn timestamp_of(expr: &Expr) -> Option<i64> {
    match expr {
        Expr::Literal(ScalarValue::TimestampMicrosecond(Some(micros), None), _) => Some(*micros),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::logical_expr::{cast, col};

    const DAY: i64 = 19_723;

    fn condition(op: Operator, micros: i64) -> Expr {
        let timestamp = lit(ScalarValue::TimestampMicrosecond(Some(micros), None));
        binary_expr(cast(col("day"), DataType::Timestamp(TimeUnit::Microsecond, None)), op, timestamp)
    }

    fn rewritten(op: Operator, micros: i64) -> String {
        to_date_comparison(condition(op, micros), &|expr| *expr == col("day")).data.to_string()
    }

    #[test]
    fn midnight_is_compared_as_its_date() {
        let by = [(Operator::Lt, "<"), (Operator::GtEq, ">="), (Operator::Eq, "="), (Operator::NotEq, "!=")];
        for (op, sign) in by {
            assert_eq!(rewritten(op, DAY * MICROS_PER_DAY), format!("day {sign} Date32(\"2024-01-01\")"));
        }
    }

    #[test]
    fn a_timestamp_after_midnight_is_later_than_its_date() {
        let noon = DAY * MICROS_PER_DAY + MICROS_PER_DAY / 2;
        for (op, sign) in [(Operator::Lt, "<="), (Operator::LtEq, "<="), (Operator::Gt, ">"), (Operator::GtEq, ">")] {
            assert_eq!(rewritten(op, noon), format!("day {sign} Date32(\"2024-01-01\")"));
        }
        assert_eq!(rewritten(Operator::Lt, -1), "day <= Date32(\"1969-12-31\")");
        assert_eq!(rewritten(Operator::Eq, noon), condition(Operator::Eq, noon).to_string());
    }
}
