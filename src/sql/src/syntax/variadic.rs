//! `VARIADIC array`, the last argument of a call that passes its variable arguments as one array.
//!
//! It is parsed as an expression with a prefix, which is printed as it was written.

use sqlparser::ast::{Expr, Ident};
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

/// Returns the array of `VARIADIC array`; None for any other expression.
pub fn variadic_array(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::Prefixed { prefix, value } if prefix.value == PREFIX => Some(&**value),
        _ => None,
    }
}
