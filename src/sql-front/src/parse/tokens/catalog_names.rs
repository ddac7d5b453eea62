//! Removes the schema from the names of built-in functions, types, collations and operators. Clients write
//! `pg_catalog.lower(a::pg_catalog.text)`, and the parser knows types and some functions only by their bare keywords.
//!
//! Names of relations and columns keep their schema.

use crate::parse::word_is;
use postgres::types::TYPES;
use sql_syntax::fold_case;
use sql_syntax::set_functions::EXPAND_ARRAY;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Words after which `name (` is a table with a list of columns.
const BEFORE_TABLES: [&str; 4] = ["into", "copy", "table", "references"];

pub(crate) fn remove_schemas(tokens: &mut Vec<TokenWithSpan>) {
    let mut removed: Vec<usize> = Vec::new();
    for at in 0..tokens.len().saturating_sub(2) {
        if tokens[at + 1].token != Token::Period {
            continue;
        }
        let (before, after) = (at.checked_sub(1).map(|before| &tokens[before]), tokens.get(at + 3));
        if is_name(&tokens[at], "information_schema") && is_name(&tokens[at + 2], EXPAND_ARRAY) {
            removed.extend([at, at + 1]);
        } else if !is_name(&tokens[at], "pg_catalog") || is(before, &Token::Period) {
            continue;
        } else if at >= 2 && word_is(tokens.get(at - 2), "operator") && is(before, &Token::LParen) {
            // The parser accepts only a bare operator before ANY and ALL.
            let is_quantified = ["any", "some", "all"].iter().any(|word| word_is(tokens.get(at + 4), word));
            match is_quantified && is(after, &Token::RParen) {
                true => removed.extend([at - 2, at - 1, at, at + 1, at + 3]),
                false => removed.extend([at, at + 1]),
            }
        } else if is(before, &Token::DoubleColon) || word_is(before, "as") || after.is_some_and(is_string) {
            spell_type(&mut tokens[at + 2].token);
            removed.extend([at, at + 1]);
        } else if word_is(before, "collate")
            || is(after, &Token::LParen) && !BEFORE_TABLES.iter().any(|word| word_is(before, word))
        {
            removed.extend([at, at + 1]);
        }
    }
    let mut positions = 0..;
    tokens.retain(|_| positions.next().is_none_or(|at| removed.binary_search(&at).is_err()));
}

/// Writes `::"int4"` as `::int4`, as drivers quote the names of types like any others.
pub(crate) fn unquote_types(tokens: &mut [TokenWithSpan]) {
    for at in 1..tokens.len() {
        if tokens[at - 1].token == Token::DoubleColon && is_quoted_type(&tokens[at].token) {
            spell_type(&mut tokens[at].token);
        }
    }
}

fn is_quoted_type(token: &Token) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_some() && TYPES.iter().any(|info| info.name == word.value))
}

fn is(token: Option<&TokenWithSpan>, expected: &Token) -> bool {
    token.is_some_and(|token| token.token == *expected)
}

fn is_name(token: &TokenWithSpan, name: &str) -> bool {
    matches!(&token.token, Token::Word(word) if fold_case(&word.to_ident(token.span)).text == name)
}

fn is_string(token: &TokenWithSpan) -> bool {
    matches!(token.token, Token::SingleQuotedString(_))
}

/// Spells a type of `pg_catalog` as the parser knows it without a schema. `pg_catalog.char` is the one-byte type
/// `"char"`, and `"bit"` has no default length. Other quoted names, such as `pg_catalog."varchar"`, are the keywords.
fn spell_type(token: &mut Token) {
    let Token::Word(word) = token else { return };
    let name = if word.quote_style.is_some() { word.value.clone() } else { word.value.to_lowercase() };
    if name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_') {
        let needs_quotes = name == "char" || name == "bit" && word.quote_style.is_some();
        *token = Token::make_word(&name, needs_quotes.then_some('"'));
    }
}
