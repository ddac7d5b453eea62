//! Replaces CURRENT_USER and its synonyms with a hidden parameter that is bound to the caller's name.
//!
//! In a view or a default they stay calls, since they mean the user who later reads or writes.

use crate::parse::tokens::parentheses::TokenInsertions;
use crate::parse::tokens::select_lists;
use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The role name that stands for the caller. No real role has this name.
pub const CURRENT_USER: &str = "current_user";

const WORDS: [&str; 3] = [CURRENT_USER, "session_user", "current_role"];
/// The statements in which CURRENT_USER and its synonyms are role names, not expressions.
const ABOUT_ROLES: [&str; 5] = ["grant", "revoke", "reassign", "alter", "drop"];
const BEFORE_TABLES: [&str; 8] = ["table", "view", "exists", "from", "join", "update", "into", "using"];

/// Replaces each of these words with a placeholder numbered after the last parameter. Returns whether any was found.
pub(crate) fn replace_with_parameter(tokens: &mut [TokenWithSpan], params_count: usize) -> bool {
    let creates_schema = word_is(tokens.first(), "create") && word_is(tokens.get(1), "schema");
    let is_alteration =
        word_is(tokens.first(), "alter") && ["table", "domain"].iter().any(|kind| word_is(tokens.get(1), kind));
    let is_stored = is_alteration || stores_expressions(tokens);
    if creates_schema || !is_stored && ABOUT_ROLES.iter().any(|word| word_is(tokens.first(), word)) {
        return false;
    }
    let mut found = false;
    for at in 0..tokens.len() {
        let is_name = follows_name(&tokens[at + 1..]) || at > 0 && precedes_name(&tokens[at - 1], tokens.get(at + 1));
        if is_name || !WORDS.iter().any(|word| word_is(tokens.get(at), word)) {
            continue;
        }
        if is_stored {
            // The parser would take this synonym for a column.
            let is_value = !is_alteration || word_is(tokens.get(at - 1), "default") || !is_word(&tokens[at - 1]);
            if is_value && word_is(tokens.get(at), "current_role") {
                tokens[at].token = Token::make_keyword("CURRENT_USER");
            }
        } else {
            tokens[at].token = Token::Placeholder(format!("${}", params_count + 1));
            found = true;
        }
    }
    found
}

fn is_word(token: &TokenWithSpan) -> bool {
    matches!(token.token, Token::Word(_))
}

/// False for CREATE TABLE AS, whose query runs at once.
fn stores_expressions(tokens: &[TokenWithSpan]) -> bool {
    const MODIFIERS: [&str; 8] = ["or", "replace", "global", "local", "temp", "temporary", "unlogged", "recursive"];
    let kind = tokens.iter().skip(1).find(|token| !MODIFIERS.iter().any(|word| word_is(Some(token), word)));
    let mut depth = 0;
    let has_query = |token: &TokenWithSpan| {
        depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        depth == 0 && word_is(Some(token), "as")
    };
    word_is(tokens.first(), "create")
        && (word_is(kind, "view") || word_is(kind, "domain") || word_is(kind, "table") && !tokens.iter().any(has_query))
}

/// Names an output column after such a word. The placeholder would leave it without a name.
pub(crate) fn name_output_columns(tokens: &mut Vec<TokenWithSpan>) {
    let word_at = |at: usize| WORDS.into_iter().find(|word| word_is(tokens.get(at), word));
    if (0..tokens.len()).all(|at| word_at(at).is_none()) {
        return;
    }
    let items = select_lists::items_of_one_token(tokens).into_iter();
    let aliases = items.filter_map(|(at, after)| Some((after, word_at(at)?))).flat_map(|(after, word)| {
        [Token::make_keyword("AS"), Token::make_word(word, Some('"'))].map(|token| (after, token))
    });
    TokenInsertions(aliases.collect()).insert_into(tokens);
}

/// Whether these tokens make the word before them a qualifier, a function, or the name of a WITH query or a window.
fn follows_name(after: &[TokenWithSpan]) -> bool {
    let is_token = |at: usize, expected: Token| after.get(at).is_some_and(|token| token.token == expected);
    let begins_definition =
        is_token(1, Token::LParen) || ["materialized", "not"].iter().any(|word| word_is(after.get(1), word));
    is_token(0, Token::Period) || is_token(0, Token::LParen) || word_is(after.first(), "as") && begins_definition
}

fn precedes_name(before: &TokenWithSpan, after: Option<&TokenWithSpan>) -> bool {
    let is_table = word_is(after, "as") && BEFORE_TABLES.iter().any(|word| word_is(Some(before), word));
    before.token == Token::Period || word_is(Some(before), "as") || is_table
}
