//! Rewrites `f(x) AS (a INT)` as `f(x) AS f (a INT)`, because the parser wants an alias before the definitions.

use crate::parse::tokens::parentheses::TokenInsertions;
use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The words that can follow `name (column, ...) AS (` in a WITH query, a view or a table.
const STATEMENTS: [&str; 8] = ["select", "values", "with", "table", "insert", "update", "delete", "merge"];

pub fn add_aliases(tokens: &mut Vec<TokenWithSpan>) {
    let is_word = |at: usize| matches!(tokens.get(at).map(|token| &token.token), Some(Token::Word(_)));
    let has_definitions = |closed: usize| {
        word_is(tokens.get(closed + 1), "as")
            && tokens.get(closed + 2).is_some_and(|token| token.token == Token::LParen)
            && is_word(closed + 3)
            && is_word(closed + 4)
            && !STATEMENTS.iter().any(|word| word_is(tokens.get(closed + 3), word))
    };
    if !(0..tokens.len()).any(|at| tokens[at].token == Token::RParen && has_definitions(at)) {
        return;
    }
    let (mut opened, mut aliases) = (Vec::<usize>::new(), Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        match token.token {
            Token::LParen => opened.push(at),
            Token::RParen => {
                let name = opened.pop().and_then(|open| open.checked_sub(1));
                let name = name.filter(|name| is_word(*name) && has_definitions(at));
                aliases.extend(name.map(|name| (at + 2, tokens[name].token.clone())));
            }
            _ => {}
        }
    }
    TokenInsertions(aliases).insert_into(tokens);
}
