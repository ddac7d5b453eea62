//! Rewrites the standard's `INT ARRAY` and `INT ARRAY[3]` as `INT[]` and `INT[3]`, the only forms that the parser knows.

use crate::parse::word_is;
use sql_syntax::types::is_built_in;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The last word of each type whose name has several words.
const LAST_WORDS: [&str; 3] = ["precision", "varying", "zone"];

pub(crate) fn array_keyword_to_brackets(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.iter().any(|token| word_is(Some(token), "array")) {
        return;
    }
    let defines_table = word_is(tokens.get(1), "table");
    let mut written = Vec::with_capacity(tokens.len());
    let mut rest = std::mem::take(tokens).into_iter().peekable();
    while let Some(token) = rest.next() {
        let follows_type = word_is(Some(&token), "array") && ends_with_type(&written, defines_table);
        match rest.peek().map(|next| &next.token) {
            Some(Token::LBracket) if follows_type => {}
            _ if follows_type => {
                written.extend([Token::LBracket, Token::RBracket].map(|it| TokenWithSpan::new(it, token.span)));
            }
            _ => written.push(token),
        }
    }
    *tokens = written;
}

/// Whether the last tokens are a type. A quoted name is taken for one only in the definition of a table, because the
/// word after it can be an alias elsewhere.
fn ends_with_type(tokens: &[TokenWithSpan], defines_table: bool) -> bool {
    let [.., before, last] = without_modifier(tokens) else { return false };
    let Token::Word(name) = &last.token else { return false };
    if name.quote_style.is_some() {
        return defines_table && matches!(before.token, Token::Word(_) | Token::Period);
    }
    let name = name.value.to_lowercase();
    let is_placed = matches!(before.token, Token::Word(_) | Token::DoubleColon) && !word_is(Some(before), "select");
    is_placed && (is_built_in(&name) || LAST_WORDS.contains(&name.as_str()))
}

/// Returns the tokens without a type modifier at their end, such as `(10)` or `(10, 2)`.
fn without_modifier(tokens: &[TokenWithSpan]) -> &[TokenWithSpan] {
    let [inner @ .., TokenWithSpan { token: Token::RParen, .. }] = tokens else { return tokens };
    match inner.iter().rposition(|it| !matches!(it.token, Token::Number(..) | Token::Comma)) {
        Some(at) if inner[at].token == Token::LParen => &inner[..at],
        _ => tokens,
    }
}
