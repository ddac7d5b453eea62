//! Accepts `(row).*`. The parser takes `.*` only after a name, so the star becomes the name of a field.
//! Also accepts `t.*::text` at the start of an item, where the parser stops at the star.

use super::parentheses::TokenInsertions;
use sql_syntax::interpreted::ALL_FIELDS;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Writes `).*` as `)."*"`.
pub(crate) fn quote_stars(tokens: &mut [TokenWithSpan]) {
    for at in 2..tokens.len() {
        let three = (&tokens[at - 2].token, &tokens[at - 1].token, &tokens[at].token);
        if matches!(three, (Token::RParen, Token::Period, Token::Mul)) {
            tokens[at].token = Token::make_word(ALL_FIELDS, Some('"'));
        }
    }
}

/// Writes `t.*::text` as `(t.*)::text`.
pub(crate) fn enclose_cast_rows(tokens: &mut Vec<TokenWithSpan>) {
    let is_cast_row = |five: &[TokenWithSpan]| {
        five[0].token != Token::Period
            && matches!(
                [&five[1].token, &five[2].token, &five[3].token, &five[4].token],
                [Token::Word(_), Token::Period, Token::Mul, Token::DoubleColon]
            )
    };
    let found = tokens.windows(5).enumerate().filter(|(_, five)| is_cast_row(five));
    let insertions = found.flat_map(|(at, _)| [(at + 1, Token::LParen), (at + 4, Token::RParen)]).collect();
    TokenInsertions(insertions).insert_into(tokens);
}
