//! Replaces CURRENT_USER and its synonyms with a hidden parameter that is bound to the caller's name.

use crate::front::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The role name that stands for the caller. No real role has this name.
pub const CURRENT_USER: &str = "current_user";

const WORDS: [&str; 3] = [CURRENT_USER, "session_user", "current_role"];
/// The statements in which CURRENT_USER and its synonyms are role names, not expressions.
const ABOUT_ROLES: [&str; 5] = ["grant", "revoke", "reassign", "alter", "drop"];

/// Replaces each of these words with a placeholder numbered after the last parameter. Returns whether any was found.
pub(in crate::front) fn replace_with_parameter(tokens: &mut [TokenWithSpan], params_count: usize) -> bool {
    if ABOUT_ROLES.iter().any(|word| word_is(tokens.first(), word)) {
        return false;
    }
    let is_part = |token: Option<&TokenWithSpan>| {
        token.is_some_and(|token| matches!(token.token, Token::Period | Token::LParen)) || word_is(token, "as")
    };
    let mut found = false;
    for at in 0..tokens.len() {
        let is_name = is_part(tokens.get(at + 1)) || at > 0 && precedes_name(&tokens[at - 1]);
        if !is_name && WORDS.iter().any(|word| word_is(tokens.get(at), word)) {
            tokens[at].token = Token::Placeholder(format!("${}", params_count + 1));
            found = true;
        }
    }
    found
}

fn precedes_name(before: &TokenWithSpan) -> bool {
    before.token == Token::Period || word_is(Some(before), "as")
}
