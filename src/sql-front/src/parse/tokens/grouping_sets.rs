//! Writes the items of a nested GROUPING SETS into the one around it, which means the same.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Parenthesis {
    Sets,
    NestedSets,
    Other,
}

pub(crate) fn flatten(tokens: &mut Vec<TokenWithSpan>) {
    let names_sets = |pair: &[TokenWithSpan]| word_is(pair.first(), "grouping") && word_is(pair.get(1), "sets");
    if tokens.windows(2).filter(|pair| names_sets(pair)).count() < 2 {
        return;
    }
    let (mut out, mut open) = (Vec::<TokenWithSpan>::with_capacity(tokens.len()), Vec::new());
    for token in tokens.drain(..) {
        let name = out.len().saturating_sub(2);
        match token.token {
            Token::LParen if !names_sets(&out[name..]) => open.push(Parenthesis::Other),
            Token::LParen if open.last().is_none_or(|it| *it == Parenthesis::Other) => open.push(Parenthesis::Sets),
            Token::LParen => {
                open.push(Parenthesis::NestedSets);
                out.truncate(name);
                continue;
            }
            Token::RParen if open.pop() == Some(Parenthesis::NestedSets) => continue,
            _ => {}
        }
        out.push(token);
    }
    *tokens = out;
}
