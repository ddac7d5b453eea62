//! Accepts `(row).*`. The parser takes `.*` only after a name, so the star becomes the name of a field.

use crate::syntax::interpreted::ALL_FIELDS;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Writes `).*` as `)."*"`.
pub(in crate::front) fn quote_stars(tokens: &mut [TokenWithSpan]) {
    for at in 2..tokens.len() {
        let three = (&tokens[at - 2].token, &tokens[at - 1].token, &tokens[at].token);
        if matches!(three, (Token::RParen, Token::Period, Token::Mul)) {
            tokens[at].token = Token::make_word(ALL_FIELDS, Some('"'));
        }
    }
}
