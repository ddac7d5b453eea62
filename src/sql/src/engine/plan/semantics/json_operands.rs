//! Refuses keys and subscripts of JSON whose types PostgreSQL refuses. The functions would read their texts.
//!
//! Stored expressions are not checked, because those that have such operands must keep their results.

use crate::engine::errors::to_datafusion_error;
use crate::engine::functions::json_build::{JSON, JSON_MEMBER_FUNCTION};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use generics::{Plan, Tree};
use model::{Code, Error, sqlstate};

/// Checks a plan to which the type rules have been applied.
///
/// Errors: `WrongType`.
pub fn check(plan: &LogicalPlan) -> DfResult<()> {
    plan.apply_deep(&mut |node| {
        node.apply_exprs(&mut |expr| {
            expr.apply(&mut |part| {
                refusal_of(part, node).map_or(Ok(TreeNodeRecursion::Continue), |it| Err(to_datafusion_error(it)))
            })
        })
    })
    .map(drop)
}

fn refusal_of(expr: &Expr, node: &LogicalPlan) -> Option<Error> {
    let Expr::ScalarFunction(call) = expr else { return None };
    let has_type = |skipped: usize, step: usize, test: fn(&DataType) -> bool| {
        let schema = merge_schema(&node.inputs());
        call.args.iter().skip(skipped).step_by(step).any(|it| it.get_type(&schema).is_ok_and(|ty| test(&ty)))
    };
    match call.name() {
        "json_build_object" | JSON_MEMBER_FUNCTION if has_type(0, 2, |ty| ty.is_nested() || *ty == JSON) => {
            let message = "a key of a JSON object cannot be an array, a row or JSON";
            Some(
                Error::precise(Code::WrongType, sqlstate::INVALID_PARAMETER_VALUE, message)
                    .with_hint("CAST it to TEXT"),
            )
        }
        "json_extract_path" if has_type(1, 1, |ty| matches!(ty, DataType::Decimal128(_, 1..))) => {
            Some(Error::new(Code::WrongType, "a subscript of JSON must be an integer or a string"))
        }
        _ => None,
    }
}
