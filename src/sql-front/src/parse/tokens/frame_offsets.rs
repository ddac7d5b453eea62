//! Puts the offset in `'1 day'::interval PRECEDING` in parentheses. The parser takes a string at the start of an offset
//! for an interval, and expects no cast after it.

use super::parentheses::TokenInsertions;
use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The maximum number of tokens in the name of a type, as in `numeric(10, 2)`.
const TYPE_TOKENS_MAX: usize = 6;

pub(crate) fn enclose_casts(tokens: &mut Vec<TokenWithSpan>) {
    let mut insertions: Vec<(usize, Token)> = Vec::new();
    for end in 0..tokens.len() {
        if !word_is(tokens.get(end), "preceding") && !word_is(tokens.get(end), "following") {
            continue;
        }
        let begins_offset =
            |at: &usize| ["range", "rows", "groups", "between", "and"].iter().any(|it| word_is(tokens.get(*at), it));
        if let Some(before) = (end.saturating_sub(TYPE_TOKENS_MAX + 3)..end).rev().find(begins_offset)
            && let [string, cast, _, ..] = &tokens[before + 1..end]
            && matches!((&string.token, &cast.token), (Token::SingleQuotedString(_), Token::DoubleColon))
            && insertions.last().is_none_or(|(last, _)| *last < before)
        {
            insertions.extend([(before + 1, Token::LParen), (end, Token::RParen)]);
        }
    }
    TokenInsertions(insertions).insert_into(tokens);
}
