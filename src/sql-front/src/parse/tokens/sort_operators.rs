//! Writes `USING <` and `USING >` after a key of ORDER BY as ASC and DESC, which they mean for every built-in type.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) fn operators_to_directions(tokens: &mut Vec<TokenWithSpan>) {
    tokens.dedup_by(|operator, using| {
        let direction = match operator.token {
            Token::Lt => "ASC",
            Token::Gt => "DESC",
            _ => return false,
        };
        let is_sort = word_is(Some(using), "using");
        if is_sort {
            using.token = Token::make_keyword(direction);
        }
        is_sort
    });
}
