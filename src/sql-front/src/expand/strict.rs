//! Makes the query of a STRICT function return NULL, or no rows, if an argument is NULL.

use sql_syntax::call::{self, ExprRewriteHazards, expression_of};
use sql_syntax::parts::{alias, derived_table, select, without_joins};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{BinaryOperator, CaseWhen, Expr, Query, SelectItem, WildcardAdditionalOptions};

/// Makes a STRICT function's query return no rows if an argument is NULL. `is_scalar`: the function returns one value,
/// which is then NULL.
pub(super) fn with_null_argument_guard(query: Box<Query>, parameter_count: usize, is_scalar: bool) -> Box<Query> {
    let and = |left, right| Expr::BinaryOp { left: Box::new(left), op: BinaryOperator::And, right: Box::new(right) };
    let tests = (0..parameter_count).map(|at| Expr::IsNotNull(Box::new(Expr::value(call::parameter(at)))));
    let Some(condition) = tests.reduce(and) else { return query };
    let is_plain = |value: &&Expr| is_scalar && !ExprRewriteHazards::of(value, &|_| false).returns_rows;
    // A body that is one expression stays an expression, so that procedures can inline it.
    if let Some(value) = expression_of(&query).filter(is_plain) {
        let value = Expr::Case {
            case_token: AttachedToken::empty(),
            end_token: AttachedToken::empty(),
            operand: None,
            conditions: vec![CaseWhen { condition, result: value.clone() }],
            else_result: None,
        };
        return Box::new(select(vec![SelectItem::UnnamedExpr(value)], Vec::new(), None));
    }
    let from = vec![without_joins(derived_table(*query, alias("strict")))];
    Box::new(select(vec![SelectItem::Wildcard(WildcardAdditionalOptions::default())], from, Some(condition)))
}
