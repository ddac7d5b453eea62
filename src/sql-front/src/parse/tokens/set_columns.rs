//! Moves the column list of `ON DELETE SET NULL (a, b)` and `ON DELETE SET DEFAULT (a, b)`, which the parser lacks, to
//! the end of the referenced columns of its foreign key, after a mark.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Separates the referenced columns from those that the action sets.
pub(crate) const SET_COLUMNS_MARK: &str = "pico$set";

pub(crate) fn move_set_columns(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.iter().any(|token| word_is(Some(token), "references")) {
        return;
    }
    let mut out: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    // The position in `out` of the last REFERENCES that has no list yet.
    let (mut references, mut at) = (None, 0);
    while let Some(token) = tokens.get(at) {
        if token.token == Token::LParen
            && ends_with_set_action(&out)
            && let Some(start) = references.take()
            && let Some(length) = tokens[at..].iter().position(|token| token.token == Token::RParen)
        {
            append_to_referenced_columns(&mut out, start, &tokens[at..=at + length]);
            at += length + 1;
            continue;
        }
        if word_is(Some(token), "references") {
            references = Some(out.len());
        }
        out.push(token.clone());
        at += 1;
    }
    *tokens = out;
}

fn ends_with_set_action(tokens: &[TokenWithSpan]) -> bool {
    let [.., event, set, value] = tokens else { return false };
    let is = |token, word| word_is(Some(token), word);
    is(event, "delete") && is(set, "set") && (is(value, "null") || is(value, "default"))
}

/// `list` includes its parentheses.
fn append_to_referenced_columns(out: &mut Vec<TokenWithSpan>, references: usize, list: &[TokenWithSpan]) {
    let is = |at: usize, token: Token| out.get(at).is_some_and(|found| found.token == token);
    let mut after_table = references + 2;
    while is(after_table, Token::Period) {
        after_table += 2;
    }
    let end = is(after_table, Token::LParen).then(|| (after_table..out.len()).find(|at| is(*at, Token::RParen)));
    let (replaced, first) = match end.flatten() {
        Some(end) => (end..end + 1, Token::Comma),
        None => (after_table.min(out.len())..after_table.min(out.len()), Token::LParen),
    };
    let generated = [first, Token::make_word(SET_COLUMNS_MARK, Some('"')), Token::Comma];
    let generated = generated.map(|token| TokenWithSpan::new(token, list[0].span));
    out.splice(replaced, generated.into_iter().chain(list[1..].iter().cloned()));
}
