//! Parses the actions of ALTER TABLE that only tune PostgreSQL's storage, planner or logical replication. `pg_dump`
//! writes them, and none of them can change a result.

use crate::parse::StatementParser;
use model::Result;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// Parses an action of ALTER TABLE that only tunes PostgreSQL's storage, if one comes next. Returns the name of what it
/// sets.
pub(super) fn parse_tuning_action(source: &mut StatementParser) -> Result<Option<&'static str>> {
    if take_words(source, &["CLUSTER", "ON"]) {
        return source.name().map(|_| Some("cluster"));
    }
    if take_words(source, &["REPLICA", "IDENTITY"]) {
        match take_words(source, &["USING", "INDEX"]) {
            true => _ = source.name()?,
            false => expect_one_of(source, &["DEFAULT", "FULL", "NOTHING"])?,
        }
        return Ok(Some("replica identity"));
    }
    if take_column_setting(source, "STATISTICS") {
        let _ = source.parser.consume_token(&Token::Minus);
        return source.parse_with(Parser::parse_literal_uint).map(|_| Some("statistics"));
    }
    if take_column_setting(source, "STORAGE") {
        return expect_one_of(source, &["PLAIN", "EXTERNAL", "EXTENDED", "MAIN"]).map(|()| Some("storage"));
    }
    if take_column_setting(source, "COMPRESSION") {
        return expect_one_of(source, &["DEFAULT", "PGLZ", "LZ4"]).map(|()| Some("compression"));
    }
    if take_words(source, &["SET", "WITHOUT", "CLUSTER"]) {
        return Ok(Some("cluster"));
    }
    if take_words(source, &["SET", "WITHOUT", "OIDS"]) {
        return Ok(Some("oids"));
    }
    if source.is_word_at(1, "TABLESPACE") && source.take_word("SET") {
        return super::options::take_tablespace(source).map(|_| Some("tablespace"));
    }
    take_column_options(source)
}

/// Parses `ALTER [COLUMN] name {SET | RESET} (option [= number], ...)`, whose options are estimates for the planner.
fn take_column_options(source: &mut StatementParser) -> Result<Option<&'static str>> {
    let verb = if source.is_word_at(1, "COLUMN") { 3 } else { 2 };
    let has_verb = source.is_word_at(verb, "SET") || source.is_word_at(verb, "RESET");
    if !source.is_word("ALTER") || !has_verb || source.parser.peek_nth_token_ref(verb + 1).token != Token::LParen {
        return Ok(None);
    }
    skip(source, verb + 2);
    loop {
        expect_one_of(source, &["N_DISTINCT", "N_DISTINCT_INHERITED"])?;
        if source.parser.consume_token(&Token::Eq) {
            let _ = source.parser.consume_token(&Token::Minus);
            source.parse_with(Parser::parse_value)?;
        }
        if !source.parser.consume_token(&Token::Comma) {
            return source.parse_with(|p| p.expect_token(&Token::RParen).map(|_| Some("n_distinct")));
        }
    }
}

fn skip(source: &mut StatementParser, count: usize) {
    (0..count).for_each(|_| source.parser.advance_token());
}

fn take_words(source: &mut StatementParser, words: &[&str]) -> bool {
    let is_next = words.iter().enumerate().all(|(at, word)| source.is_word_at(at, word));
    skip(source, if is_next { words.len() } else { 0 });
    is_next
}

/// Consumes `ALTER [COLUMN] name SET setting`.
fn take_column_setting(source: &mut StatementParser, setting: &str) -> bool {
    let set = if source.is_word_at(1, "COLUMN") { 3 } else { 2 };
    let is_next = source.is_word("ALTER") && source.is_word_at(set, "SET") && source.is_word_at(set + 1, setting);
    skip(source, if is_next { set + 2 } else { 0 });
    is_next
}

fn expect_one_of(source: &mut StatementParser, words: &[&str]) -> Result<()> {
    if words.iter().any(|word| source.take_word(word)) { Ok(()) } else { source.expected(&words.join(" or ")) }
}
