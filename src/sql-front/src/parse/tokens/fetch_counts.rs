//! Accepts an expression in `FETCH FIRST (count) ROWS`, where the parser takes only a literal or a parameter.
//!
//! | as written                           | as parsed                                          |
//! |--------------------------------------|----------------------------------------------------|
//! | `FETCH FIRST (n + 1) ROWS ONLY`      | `LIMIT (n + 1)`                                    |
//! | `FETCH FIRST (n + 1) ROWS WITH TIES` | `LIMIT (n + 1) FETCH FIRST a mark ROWS WITH TIES`  |
//!
//! `restore_count` then puts the count in place of the mark.

use crate::parse::word_is;
use sqlparser::ast::{Expr, LimitClause, Query, Value};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// A placeholder that the scan rejects in a user's text.
const MARK: &str = "$limit";

pub(crate) fn counts_to_limits(tokens: &mut Vec<TokenWithSpan>) {
    if !(0..tokens.len()).any(|at| begins_count(&tokens[at..])) {
        return;
    }
    let mut out: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    // For each open parenthesis, the position of FETCH in `out` if it encloses a count.
    let (mut open, mut at) = (Vec::new(), 0);
    while let Some(token) = tokens.get(at) {
        if begins_count(&tokens[at..]) {
            open.push(Some(out.len()));
            out.extend([token.clone(), tokens[at + 2].clone()]);
            at += 3;
            continue;
        }
        out.push(token.clone());
        at += 1;
        if token.token == Token::LParen {
            open.push(None);
        } else if token.token == Token::RParen
            && let Some(Some(fetch)) = open.pop()
            && (word_is(tokens.get(at), "row") || word_is(tokens.get(at), "rows"))
        {
            out[fetch].token = Token::make_keyword("LIMIT");
            if !word_is(tokens.get(at + 1), "with") {
                // The parser lets ONLY be left out after a literal too.
                at += 1 + usize::from(word_is(tokens.get(at + 1), "only"));
            } else {
                let clause =
                    [Token::make_keyword("FETCH"), Token::make_keyword("FIRST"), Token::Placeholder(MARK.into())];
                out.extend(clause.map(|word| TokenWithSpan::new(word, token.span)));
            }
        }
    }
    *tokens = out;
}

fn begins_count(tokens: &[TokenWithSpan]) -> bool {
    word_is(tokens.first(), "fetch")
        && (word_is(tokens.get(1), "first") || word_is(tokens.get(1), "next"))
        && tokens.get(2).is_some_and(|token| token.token == Token::LParen)
}

pub(crate) fn restore_count(query: &mut Query) {
    if let Some(fetch) = &mut query.fetch
        && let Some(Expr::Value(count)) = &fetch.quantity
        && matches!(&count.value, Value::Placeholder(name) if name == MARK)
        && let Some(LimitClause::LimitOffset { limit, .. }) = &mut query.limit_clause
    {
        fetch.quantity = limit.take();
    }
}
