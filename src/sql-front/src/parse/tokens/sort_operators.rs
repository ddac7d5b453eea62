//! Writes `USING <` and `USING >` after a key of ORDER BY as ASC and DESC, which they mean for every built-in type.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) fn operators_to_directions(tokens: &mut Vec<TokenWithSpan>) {
    let mut follows_period = [false; 2];
    tokens.dedup_by(|operator, using| {
        follows_period = [follows_period[1], using.token == Token::Period];
        let direction = match operator.token {
            Token::Lt => "ASC",
            Token::Gt => "DESC",
            _ => return false,
        };
        // In `t.using < 1` the word is a column.
        let is_sort = word_is(Some(using), "using") && !follows_period[0];
        if is_sort {
            using.token = Token::make_keyword(direction);
        }
        is_sort
    });
}
