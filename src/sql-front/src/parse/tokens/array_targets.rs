//! Moves the subscripts of `SET a[i] = x` into the value, because the parser takes only a name as the target. It writes
//! `SET a = "pico$part"[i] = x`, whose value `sql_syntax::array_assignment` parses.

use super::parentheses::TokenInsertions;
use crate::parse::word_is;
use sql_syntax::array_assignment::PART_MARK;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) fn move_subscripts(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.iter().any(|token| token.token == Token::LBracket) {
        return;
    }
    let mut insertions = Vec::new();
    // For each depth of parentheses and brackets, whether it has the list of a SET.
    let (mut outer, mut is_in_set) = (Vec::new(), false);
    for (at, token) in tokens.iter().enumerate() {
        let is = |back: usize, word| word_is(tokens.get(at.wrapping_sub(back)), word);
        match token.token {
            Token::LParen | Token::LBracket => {
                let is_target = is_in_set
                    && token.token == Token::LBracket
                    && matches!(tokens[at - 1].token, Token::Word(_))
                    && (is(2, "set") || tokens.get(at.wrapping_sub(2)).is_some_and(|it| it.token == Token::Comma));
                if is_target {
                    insertions.extend([(at, Token::Eq), (at, Token::make_word(PART_MARK, Some('"')))]);
                }
                outer.push(std::mem::take(&mut is_in_set));
            }
            Token::RParen | Token::RBracket => is_in_set = outer.pop().unwrap_or_default(),
            Token::SemiColon => is_in_set = false,
            // UPDATE is followed by at most `schema.table AS alias`.
            _ if is(0, "set") => is_in_set = is_in_set || (1..=6).any(|back| is(back, "update")),
            _ if is(0, "returning") => is_in_set = false,
            _ => {}
        }
    }
    TokenInsertions(insertions).insert_into(tokens);
}
