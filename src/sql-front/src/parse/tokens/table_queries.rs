//! Writes the query `TABLE name` as `SELECT * FROM name`. The parser's own form loses quotes and the tokens after it.

use super::parentheses::TokenInsertions;
use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The words that can precede a query.
const BEFORE: [&str; 8] = ["all", "analyze", "as", "distinct", "except", "explain", "intersect", "union"];
/// The words that can follow `TABLE name`.
const AFTER: [&str; 11] =
    ["except", "fetch", "for", "intersect", "limit", "offset", "on", "order", "returning", "union", "with"];

pub(crate) fn tables_to_selects(tokens: &mut Vec<TokenWithSpan>) {
    let mut insertions = Vec::new();
    // In a definition, `(table int)` is a list of columns.
    let mut is_definition = false;
    for at in 0..tokens.len() {
        let is = |word| word_is(tokens.get(at), word);
        let begins_statement = at == 0 || tokens[at - 1].token == Token::SemiColon;
        if begins_statement || is("as") {
            is_definition = is("create") || is("alter");
        }
        if is("table") && !is_definition && may_begin_query(&tokens[..at]) && is_name_and_end(&tokens[at + 1..]) {
            insertions.extend([(at, Token::make_keyword("SELECT")), (at, Token::Mul)]);
            tokens[at].token = Token::make_keyword("FROM");
        }
    }
    TokenInsertions(insertions).insert_into(tokens);
}

fn may_begin_query(before: &[TokenWithSpan]) -> bool {
    let Some(last) = before.last() else { return true };
    // `INSERT INTO [[database.]schema.]name`
    let follows_target = [3, 5, 7].iter().any(|back| word_is(before.iter().nth_back(back - 1), "insert"));
    matches!(last.token, Token::LParen | Token::RParen | Token::SemiColon)
        || BEFORE.iter().any(|word| word_is(Some(last), word))
        || follows_target && !word_is(Some(last), "into") && !word_is(Some(last), "on")
}

fn is_name_and_end(tokens: &[TokenWithSpan]) -> bool {
    let token = |at: usize| tokens.get(at).map_or(&Token::EOF, |token| &token.token);
    let name = usize::from(word_is(tokens.first(), "only") && matches!(token(1), Token::Word(_)));
    let qualifiers = [1, 3].iter().take_while(|offset| *token(name + **offset) == Token::Period).count();
    let end = name + 2 * qualifiers + 1;
    matches!(token(name), Token::Word(_))
        && (matches!(token(end), Token::EOF | Token::RParen | Token::SemiColon)
            || AFTER.iter().any(|word| word_is(tokens.get(end), word)))
}
