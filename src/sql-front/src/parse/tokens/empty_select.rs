//! Gives `EXISTS (SELECT FROM ...)` a column, so that it has the same plan and stored text as `EXISTS (SELECT NULL ...)`.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Writes `EXISTS (SELECT FROM` as `EXISTS (SELECT NULL FROM`.
pub(crate) fn add_column(tokens: &mut Vec<TokenWithSpan>) {
    let is_empty_test = |words: &[TokenWithSpan]| {
        words[1].token == Token::LParen
            && [(0, "exists"), (2, "select"), (3, "from")].iter().all(|(at, word)| word_is(words.get(*at), word))
    };
    let mut checked = 0;
    while let Some(found) = tokens[checked..].windows(4).position(is_empty_test) {
        model::budget::checkpoint();
        checked += found + 3;
        tokens.insert(checked, TokenWithSpan::new(Token::make_keyword("NULL"), tokens[checked].span));
    }
}
