//! Assignment to a part of an array: `SET a[i] = x` and `SET a[i:j] = x`.
//!
//! It becomes an assignment of the whole column, with the value `assign_array_part(t.a, i, x)` or
//! `assign_array_part(t.a, i, j, x)`. TRUE stands for a bound that is left out. The same syntax assigns to `jsonb`, which
//! may have several subscripts: see `jsonb::ASSIGN_PART`.

use crate::call::builtin_call;
use crate::jsonb::ASSIGN_PART;
use model::{Code, Error, Result};
use sqlparser::ast::{AccessExpr, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Subscript, Value};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

/// The name that `parse::tokens::array_targets` writes before the subscripts.
pub const PART_MARK: &str = "pico$part";
pub const ASSIGN_FUNCTION: &str = "assign_array_part";

/// Parses `"pico$part"[subscripts] = value`, if it comes next.
pub(super) fn parse(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    if !matches!(&parser.peek_token_ref().token, Token::Word(word) if word.value == PART_MARK) {
        return None;
    }
    parser.advance_token();
    Some(parse_part_and_value(parser))
}

fn parse_part_and_value(parser: &mut Parser) -> Result<Expr, ParserError> {
    let part = parser.parse_compound_expr(Expr::value(Value::Null), Vec::new())?;
    parser.expect_token(&Token::Eq)?;
    let value = Box::new(Expr::Tuple(vec![part, parser.parse_expr()?]));
    Ok(Expr::Prefixed { prefix: Ident::new(PART_MARK), value })
}

/// Returns the subscripts and the value of what `parse` has returned; None for any other expression.
pub fn part_and_value(expr: &Expr) -> Option<(&[AccessExpr], &Expr)> {
    let Expr::Prefixed { prefix, value } = expr else { return None };
    let Expr::Tuple(pair) = &**value else { return None };
    let [Expr::CompoundFieldAccess { access_chain, .. }, value] = &pair[..] else { return None };
    (prefix.value == PART_MARK).then_some((&access_chain[..], value))
}

/// Builds the array that has `value` in place of a part.
///
/// Errors: `Unsupported` for a field, and for a slice beside other subscripts.
pub fn with_part(array: Expr, part: &[AccessExpr], value: Expr) -> Result<Expr> {
    let bound = |bound: &Option<Expr>| bound.clone().unwrap_or_else(|| Expr::value(Value::Boolean(true)));
    let bounds = match part {
        [AccessExpr::Subscript(Subscript::Index { index })] => vec![index.clone()],
        [AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, stride: None })] => {
            vec![bound(lower_bound), bound(upper_bound)]
        }
        _ => {
            let index = |access: &AccessExpr| match access {
                AccessExpr::Subscript(Subscript::Index { index }) => Ok(index.clone()),
                _ => Err(several_subscripts_error()),
            };
            let subscripts = part.iter().map(index).collect::<Result<Vec<Expr>>>()?;
            return Ok(builtin_call(ASSIGN_PART, [array, value].into_iter().chain(subscripts)));
        }
    };
    Ok(builtin_call(ASSIGN_FUNCTION, std::iter::once(array).chain(bounds).chain([value])))
}

pub fn several_subscripts_error() -> Error {
    Error::new(
        Code::Unsupported,
        "SET with several subscripts is supported only for JSONB, and without slices or fields",
    )
    .with_hint("a stored array has one dimension")
}

/// Whether `with_part` has built an expression.
pub fn is_assigned_part(expr: &Expr) -> bool {
    matches!(expr, Expr::Function(call) if [ASSIGN_FUNCTION, ASSIGN_PART].contains(&call.name.to_string().as_str()))
}

/// The operands of a call that `with_part` has built.
pub struct AssignedPart<'e> {
    pub array: &'e mut Expr,
    pub value: &'e mut Expr,
    pub is_slice: bool,
}

pub fn assigned_part(expr: &mut Expr) -> Option<AssignedPart<'_>> {
    use FunctionArg::Unnamed;
    let Expr::Function(call) = expr else { return None };
    let is_assignment = call.name.to_string() == ASSIGN_FUNCTION;
    let FunctionArguments::List(list) = &mut call.args else { return None };
    match &mut list.args[..] {
        [Unnamed(FunctionArgExpr::Expr(array)), bounds @ .., Unnamed(FunctionArgExpr::Expr(value))] => {
            is_assignment.then_some(AssignedPart { array, value, is_slice: bounds.len() > 1 })
        }
        _ => None,
    }
}
