//! Writes `SUBSTRING(text SIMILAR pattern ESCAPE escape)` in its older form, with FROM and FOR, which the parser knows.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) fn similar_to_from(tokens: &mut [TokenWithSpan]) {
    if !tokens.iter().any(|token| word_is(Some(token), "similar")) {
        return;
    }
    // For each open parenthesis, whether it belongs to SUBSTRING, and the position of its SIMILAR.
    let mut open: Vec<(bool, Option<usize>)> = Vec::new();
    for at in 1..tokens.len() {
        let is = |at: usize, word| word_is(tokens.get(at), word);
        if tokens[at].token == Token::LParen {
            open.push((is(at - 1, "substring"), None));
        } else if tokens[at].token == Token::RParen {
            open.pop();
        } else if let Some((true, similar)) = open.last_mut() {
            if is(at, "similar") && !is(at + 1, "to") {
                *similar = Some(at);
            } else if is(at, "escape")
                && let Some(similar) = similar.take()
            {
                tokens[similar].token = Token::make_keyword("FROM");
                tokens[at].token = Token::make_keyword("FOR");
            }
        }
    }
}
