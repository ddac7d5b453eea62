//! `VARIADIC array`, the last argument of a call that passes its variable arguments as one array.
//!
//! It is parsed as an expression with a prefix, which is printed as it was written.

use crate::fold_case;
use sqlparser::ast::{Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectNamePart};
use sqlparser::keywords::{Keyword, RESERVED_FOR_COLUMN_ALIAS};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

const PREFIX: &str = "VARIADIC";

/// Parses the argument if it comes next. Unless an operand follows the word, that is the name of a column.
pub(super) fn parse(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    use Keyword as K;
    const AFTER_COLUMN: [Keyword; 13] =
        [K::AS, K::AND, K::OR, K::IS, K::IN, K::NOT, K::LIKE, K::ILIKE, K::BETWEEN, K::ASC, K::DESC, K::THEN, K::ELSE];
    if !parser.peek_keyword(K::VARIADIC) {
        return None;
    }
    let has_operand = match &parser.peek_nth_token_ref(1).token {
        Token::Word(word) => {
            !RESERVED_FOR_COLUMN_ALIAS.contains(&word.keyword) && !AFTER_COLUMN.contains(&word.keyword)
        }
        token => matches!(token, Token::Placeholder(_) | Token::SingleQuotedString(_) | Token::LParen),
    };
    has_operand.then(|| {
        parser.advance_token();
        parser.parse_expr().map(|array| Expr::Prefixed { prefix: Ident::new(PREFIX), value: Box::new(array) })
    })
}

/// Lists the steps in `jsonb_extract_path(a, VARIADIC ARRAY[b, c])` and its kin, which is how `pg_dump` writes them.
pub fn list_steps_of_path(function: &mut Function) {
    const FUNCTIONS: [&str; 4] =
        ["json_extract_path", "json_extract_path_text", "jsonb_extract_path", "jsonb_extract_path_text"];
    if let ([ObjectNamePart::Identifier(name)], FunctionArguments::List(list)) =
        (&function.name.0[..], &mut function.args)
        && let [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(last))] = &list.args[..]
        && let Some(Expr::Array(steps)) = variadic_array(last)
        && FUNCTIONS.contains(&fold_case(name).text.as_str())
    {
        let steps = steps.elem.clone();
        list.args.truncate(1);
        list.args.extend(steps.into_iter().map(|step| FunctionArg::Unnamed(FunctionArgExpr::Expr(step))));
    }
}

/// Returns the array of `VARIADIC array`; None for any other expression.
pub fn variadic_array(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::Prefixed { prefix, value } if prefix.value == PREFIX => Some(&**value),
        _ => None,
    }
}
