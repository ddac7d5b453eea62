//! Rewrites locking clauses into the forms that the parser knows: FOR UPDATE and FOR SHARE of one table, after LIMIT.

use crate::parse::word_is;
use sql_syntax::locks::WEAKER_LOCK_MODE_MARK;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The keywords of each row lock mode, and whether sqlparser lacks that mode.
const MODES: [(&[&str], bool); 4] =
    [(&["update"], false), (&["share"], false), (&["no", "key", "update"], true), (&["key", "share"], true)];

pub(crate) fn normalize_locking_clauses(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.iter().any(|token| word_is(Some(token), "for")) {
        return;
    }
    let mut out = Vec::with_capacity(tokens.len());
    // For each open parenthesis, the clauses that wait for the end of its query.
    let mut postponed: Vec<Vec<TokenWithSpan>> = vec![Vec::new()];
    let mut at = 0;
    while let Some(token) = tokens.get(at) {
        let mut clauses = Vec::new();
        while let Some(length) = rewrite_clause(&tokens[at..], &mut clauses) {
            at += length;
        }
        if !clauses.is_empty() {
            let precedes_limit = ["limit", "offset", "fetch"].iter().any(|word| word_is(tokens.get(at), word));
            postponed.last_mut().filter(|_| precedes_limit).unwrap_or(&mut out).append(&mut clauses);
            continue;
        }
        let ends_query = matches!(token.token, Token::RParen | Token::SemiColon | Token::EOF)
            || ["on", "returning"].iter().any(|word| word_is(Some(token), word));
        if ends_query && let Some(clauses) = postponed.last_mut() {
            out.append(clauses);
        }
        match token.token {
            Token::LParen => postponed.push(Vec::new()),
            Token::RParen if postponed.len() > 1 => drop(postponed.pop()),
            _ => {}
        }
        out.push(token.clone());
        at += 1;
    }
    out.extend(postponed.into_iter().flatten());
    *tokens = out;
}

/// If the tokens begin with a locking clause, appends one clause for each of its tables and returns its length.
fn rewrite_clause(tokens: &[TokenWithSpan], out: &mut Vec<TokenWithSpan>) -> Option<usize> {
    let has_words = |from: usize, words: &[&str]| (from..).zip(words).all(|(at, word)| word_is(tokens.get(at), word));
    let (mode, is_weaker) = MODES.into_iter().find(|(mode, _)| has_words(0, &["for"]) && has_words(1, mode))?;
    let mut end = 1 + mode.len();
    let mut tables = Vec::new();
    let is_name = |at: usize| tokens.get(at).is_some_and(|token| matches!(token.token, Token::Word(_)));
    let is_comma = |at: usize| tokens.get(at).is_some_and(|token| token.token == Token::Comma);
    while (if tables.is_empty() { has_words(end, &["of"]) } else { is_comma(end) }) && is_name(end + 1) {
        tables.push(Some(&tokens[end + 1]));
        end += 2;
    }
    if tables.is_empty() {
        tables.push(None);
    }
    let waits: [&[&str]; 2] = [&["nowait"], &["skip", "locked"]];
    let wait = &tokens[end..end + waits.into_iter().find(|words| has_words(end, words)).map_or(0, <[_]>::len)];
    let generated = |token| TokenWithSpan::new(token, tokens[0].span);
    for table in tables {
        out.extend([tokens[0].clone(), tokens[mode.len()].clone()]);
        out.extend((is_weaker || table.is_some()).then(|| generated(Token::make_keyword("OF"))));
        out.extend(is_weaker.then(|| generated(Token::make_word(WEAKER_LOCK_MODE_MARK, Some('"')))));
        out.extend((is_weaker && table.is_some()).then(|| generated(Token::Period)));
        out.extend(table.into_iter().chain(wait).cloned());
    }
    Some(end + wait.len())
}
