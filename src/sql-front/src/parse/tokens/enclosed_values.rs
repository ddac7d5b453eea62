//! Removes the parentheses in `INSERT INTO t (VALUES (1))`. The parser would take them for a list of columns, and after
//! such a list for a subquery, which cannot have DEFAULT.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) fn remove_parentheses(tokens: &mut Vec<TokenWithSpan>) {
    let mut removed = Vec::new();
    for at in (0..tokens.len()).filter(|at| word_is(tokens.get(*at), "insert") && word_is(tokens.get(at + 1), "into")) {
        let open = start_of_source(tokens, at + 2);
        removed.extend(closing_after_values(tokens, open).into_iter().flat_map(|close| [open, close]));
    }
    removed.sort_unstable();
    let mut positions = 0..;
    tokens.retain(|_| positions.next().is_none_or(|at| removed.binary_search(&at).is_err()));
}

fn is(tokens: &[TokenWithSpan], at: usize, expected: Token) -> bool {
    tokens.get(at).is_some_and(|token| token.token == expected)
}

/// Returns the position after the name of the table that begins at `at`, its alias and its list of columns.
fn start_of_source(tokens: &[TokenWithSpan], mut at: usize) -> usize {
    while is(tokens, at + 1, Token::Period) {
        at += 2;
    }
    at += if word_is(tokens.get(at + 1), "as") { 3 } else { 1 };
    let mut last = at;
    while is(tokens, last, if last == at { Token::LParen } else { Token::Comma }) {
        last += 2;
    }
    if is(tokens, last, Token::RParen) { last + 1 } else { at }
}

/// Returns the position of the parenthesis that closes `(VALUES (...))`, if that is the whole source of the rows.
fn closing_after_values(tokens: &[TokenWithSpan], open: usize) -> Option<usize> {
    if !(is(tokens, open, Token::LParen) && word_is(tokens.get(open + 1), "values")) {
        return None;
    }
    let mut depth = 0;
    let length = tokens[open..].iter().position(|token| {
        depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        depth == 0
    })?;
    let ends_source = |next: &TokenWithSpan| {
        !matches!(next.token, Token::Word(_)) || word_is(Some(next), "on") || word_is(Some(next), "returning")
    };
    tokens.get(open + length + 1).is_none_or(ends_source).then_some(open + length)
}
