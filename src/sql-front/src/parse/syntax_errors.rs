//! Improves syntax errors where the parser's own message points to the wrong cause.

use model::{Code, Error};
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::position::{Position, error_at, from_parser_error};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The maximum depth of nested subqueries that are reparsed to find an error.
const SUBQUERIES_MAX: usize = 4;

/// The error to report for a statement at which `parser` has stopped.
pub(crate) fn refine_error(error: Error, text: &str, parser: Parser<'_>, recursion_max: usize) -> Error {
    if error.code != Code::Syntax {
        return error;
    }
    let stopped = parser.index();
    let tokens = parser.into_tokens();
    let feature = (0..tokens.len()).find_map(|at| unsupported(text, &tokens[at..]));
    feature.or_else(|| in_subquery(text, &tokens, stopped, recursion_max)).unwrap_or(error)
}

fn keyword(token: Option<&TokenWithSpan>) -> Keyword {
    match token.map(|token| &token.token) {
        Some(Token::Word(word)) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

/// Returns an `Unsupported` error if the tokens begin with a feature that the parser knows only partly or not at all.
fn unsupported(text: &str, tokens: &[TokenWithSpan]) -> Option<Error> {
    use Keyword as K;
    let refuse = |what: &str, hint: &str| {
        let at = Position::of(tokens[0].span.start);
        Some(error_at(Code::Unsupported, format!("{what} is not supported"), text, at).with_hint(hint))
    };
    match (&tokens.first()?.token, &tokens.get(1)?.token) {
        (Token::Word(event), Token::Word(set))
            if (event.keyword, set.keyword) == (K::UPDATE, K::SET)
                && matches!(keyword(tokens.get(2)), K::NULL | K::DEFAULT)
                && tokens.get(3)?.token == Token::LParen =>
        {
            refuse("a column list in ON UPDATE", "leave it out: the action sets all columns of the key")
        }
        _ => match [0, 1, 2].map(|at| keyword(tokens.get(at))) {
            [K::GROUP, K::BY, K::DISTINCT] => refuse("GROUP BY DISTINCT", "list the GROUPING SETS once each"),
            _ => None,
        },
    }
}

/// Returns the error of the subquery in which the parser stopped. For a subquery in FROM, the parser discards the real
/// error, rereads the parenthesis as a join of a table called SELECT, and reports why that fails.
fn in_subquery(text: &str, mut tokens: &[TokenWithSpan], mut stopped: usize, recursion_max: usize) -> Option<Error> {
    let mut found = None;
    for _ in 0..SUBQUERIES_MAX {
        let Some(start) = open_subquery(tokens, stopped) else { break };
        tokens = &tokens[start..];
        let mut parser = Parser::new(&PicodataDialect)
            .with_recursion_limit(recursion_max)
            .with_tokens_with_locations(tokens.to_vec());
        let Err(error) = parser.parse_query().and_then(|_| parser.expect_token(&Token::RParen)) else { break };
        let near = Position::of(parser.peek_token_ref().span.start).unwrap_or_else(|| Position::end(text));
        found = Some(from_parser_error(error, text, Some(near)));
        stopped = parser.index();
    }
    found
}

/// Returns the start of the innermost subquery whose parenthesis is still open at the token `stopped`.
fn open_subquery(tokens: &[TokenWithSpan], stopped: usize) -> Option<usize> {
    let mut open = Vec::new();
    for (at, token) in tokens.iter().enumerate().take(stopped) {
        match token.token {
            Token::LParen => open.push(at + 1),
            Token::RParen => open.truncate(open.len().saturating_sub(1)),
            _ => {}
        }
    }
    open.into_iter().rfind(|start| matches!(keyword(tokens.get(*start)), Keyword::SELECT | Keyword::WITH))
}
