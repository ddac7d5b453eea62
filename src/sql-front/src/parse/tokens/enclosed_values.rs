//! Removes the parentheses in `INSERT INTO t (VALUES (1))`, which the parser would take for a list of columns.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The tokens of `INSERT INTO database.schema.table AS alias`.
const TARGET_TOKENS_MAX: usize = 9;

pub(crate) fn remove_parentheses(tokens: &mut Vec<TokenWithSpan>) {
    let mut removed = Vec::new();
    for at in (0..tokens.len()).filter(|at| word_is(tokens.get(*at), "insert") && word_is(tokens.get(at + 1), "into")) {
        let is_name = |token: &&TokenWithSpan| {
            matches!(token.token, Token::Word(_) | Token::Period) && !word_is(Some(token), "select")
        };
        let open = at + tokens[at..].iter().take(TARGET_TOKENS_MAX).take_while(is_name).count();
        removed.extend(closing_after_values(tokens, open).into_iter().flat_map(|close| [open, close]));
    }
    removed.sort_unstable();
    let mut positions = 0..;
    tokens.retain(|_| positions.next().is_none_or(|at| removed.binary_search(&at).is_err()));
}

/// Returns the position of the parenthesis that closes `(VALUES (...))`, if that is the whole source of the rows.
fn closing_after_values(tokens: &[TokenWithSpan], open: usize) -> Option<usize> {
    let [first, word, second, ..] = &tokens[open..] else { return None };
    if first.token != Token::LParen || !word_is(Some(word), "values") || second.token != Token::LParen {
        return None;
    }
    let mut depth = 0;
    let close = open
        + tokens[open..].iter().position(|token| {
            depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
            depth == 0
        })?;
    let ends_source = |next: &TokenWithSpan| {
        !matches!(next.token, Token::Word(_)) || word_is(Some(next), "on") || word_is(Some(next), "returning")
    };
    tokens.get(close + 1).is_none_or(ends_source).then_some(close)
}
