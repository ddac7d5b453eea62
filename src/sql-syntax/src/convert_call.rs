//! PostgreSQL's `convert(bytes, from, to)`, which the parser would take for the cast of other dialects.

use sqlparser::ast::{Expr, ObjectName};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

/// Parses the call if it comes next. The cast has at most two arguments, and views of earlier releases may have it.
pub(super) fn parse(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    (parser.peek_keyword(Keyword::CONVERT) && has_three_arguments(parser)).then(|| {
        let name = parser.parse_identifier()?;
        parser.parse_function(ObjectName::from(vec![name]))
    })
}

fn has_three_arguments(parser: &Parser) -> bool {
    let tokens = (parser.index()..).map(|at| &parser.token_at(at).token);
    let (mut depth, mut commas) = (0, 0);
    for token in tokens.filter(|token| !matches!(token, Token::Whitespace(_))).skip(1) {
        match token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => depth -= 1,
            Token::Comma if depth == 1 => commas += 1,
            Token::EOF => return false,
            _ => {}
        }
        if depth <= 0 {
            break;
        }
    }
    commas == 2
}
