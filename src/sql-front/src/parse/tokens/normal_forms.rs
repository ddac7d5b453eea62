//! Quotes the form in `normalize(text, NFC)`. Views and the definitions of tables would look it up as a column.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

const FORMS: [&str; 4] = ["NFC", "NFD", "NFKC", "NFKD"];

pub(crate) fn quote_forms(tokens: &mut [TokenWithSpan]) {
    if !tokens.iter().any(|token| word_is(Some(token), "normalize")) {
        return;
    }
    // For each open parenthesis, whether it belongs to `normalize`.
    let mut open = Vec::new();
    for at in 1..tokens.len() {
        if tokens[at].token == Token::LParen {
            open.push(word_is(tokens.get(at - 1), "normalize"));
        } else if tokens[at].token == Token::RParen
            && open.pop() == Some(true)
            && tokens[at - 2].token == Token::Comma
            && let Some(form) = FORMS.into_iter().find(|form| word_is(tokens.get(at - 1), &form.to_lowercase()))
        {
            tokens[at - 1].token = Token::SingleQuotedString(form.to_owned());
        }
    }
}
