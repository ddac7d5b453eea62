//! Removes the storage clauses of PRIMARY KEY and UNIQUE, which the parser does not know: `WITH (fillfactor = 80)` and
//! `USING INDEX TABLESPACE pg_default`. Neither can change a result.

use crate::parse::ddl::options::{STORAGE_PARAMETERS, is_default_tablespace};
use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) fn remove_storage_clauses(tokens: &mut Vec<TokenWithSpan>) {
    if !["create", "alter"].iter().any(|verb| word_is(tokens.first(), verb)) {
        return;
    }
    let are = |at: usize, words: &[&str]| words.iter().zip(at..).all(|(word, at)| word_is(tokens.get(at), word));
    let mut is_kept = vec![true; tokens.len()];
    for key in (1..tokens.len()).filter(|at| are(*at, &["unique"]) || are(at - 1, &["primary", "key"])) {
        let start = key + 1 + flat_list(&tokens[key + 1..]).map_or(0, |columns| columns.len() + 2);
        let mut end = start;
        if are(end, &["with"])
            && let Some(list) = flat_list(&tokens[end + 1..])
            && list.split(|it| it.token == Token::Comma).all(is_storage_parameter)
        {
            end += list.len() + 3;
        }
        if are(end, &["using", "index", "tablespace"]) && tokens.get(end + 3).is_some_and(is_default_tablespace) {
            end += 4;
        }
        is_kept[start..end].fill(false);
    }
    let mut is_kept = is_kept.into_iter();
    tokens.retain(|_| is_kept.next().unwrap_or(true));
}

fn is_storage_parameter(option: &[TokenWithSpan]) -> bool {
    STORAGE_PARAMETERS.iter().any(|name| word_is(option.first(), name))
}

/// The tokens within the parentheses that `tokens` begin with, unless there are nested ones.
fn flat_list(tokens: &[TokenWithSpan]) -> Option<&[TokenWithSpan]> {
    let (_, rest) = tokens.split_first().filter(|(first, _)| first.token == Token::LParen)?;
    let length = rest.iter().position(|it| matches!(it.token, Token::LParen | Token::RParen))?;
    (rest[length].token == Token::RParen).then(|| &rest[..length])
}
