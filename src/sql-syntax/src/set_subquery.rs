//! Parses a subquery whose first operand is in parentheses: `((SELECT 1) UNION (SELECT 2))`.
//!
//! The parser takes a parenthesis for that of a subquery only if SELECT or WITH follows it. Here the choice is made by
//! looking ahead, because trying both readings would take exponential time in nested parentheses.

use sqlparser::ast::Expr;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

/// Parses a subquery whose first operand is in parentheses, if its own opening parenthesis is the next token. After ANY
/// and ALL that was the last token, and the caller reads the closing one.
pub(super) fn parse(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    if parser.peek_token_ref().token != Token::LParen {
        return None;
    }
    let token = |at: usize| Some(&parser.token_at(at).token).filter(|token| !matches!(token, Token::Whitespace(_)));
    let ahead = (parser.index()..usize::MAX).filter_map(token).take_while(|token| **token != Token::EOF);
    if (0..parser.index()).rev().find_map(token) == Some(&Token::LParen) && is_set_operation(ahead.clone()) {
        return Some(parser.parse_query().map(Expr::Subquery));
    }
    is_set_operation(ahead.skip(1)).then(|| {
        parser.advance_token();
        let query = parser.parse_query()?;
        parser.expect_token(&Token::RParen).map(|_| Expr::Subquery(query))
    })
}

/// Whether the tokens begin with a query in parentheses and a set operator.
fn is_set_operation<'t>(mut ahead: impl Iterator<Item = &'t Token> + Clone) -> bool {
    let is_one_of = |token: Option<&Token>, keywords: &[Keyword]| match token {
        Some(Token::Word(word)) => keywords.contains(&word.keyword),
        _ => false,
    };
    if !is_one_of(ahead.clone().find(|token| **token != Token::LParen), &[Keyword::SELECT, Keyword::WITH]) {
        return false;
    }
    let mut depth = 0;
    let is_closed = ahead.any(|token| {
        depth += i32::from(*token == Token::LParen) - i32::from(*token == Token::RParen);
        depth == 0
    });
    is_closed && is_one_of(ahead.next(), &[Keyword::UNION, Keyword::INTERSECT, Keyword::EXCEPT])
}
