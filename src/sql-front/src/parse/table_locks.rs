//! Parses LOCK TABLE. The modes are ACCESS SHARE, which `pg_dump` uses, and SHARE UPDATE EXCLUSIVE, with which
//! migration tools exclude each other. The stronger ones would have to block writers.

use crate::parse::StatementParser;
use crate::statement::Statement;
use model::Result;
use sqlparser::tokenizer::Token;

pub(super) fn parse_lock_table(source: &mut StatementParser) -> Result<Statement> {
    source.expect_word("LOCK")?;
    source.take_word("TABLE");
    let mut tables = Vec::new();
    while tables.is_empty() || source.parser.consume_token(&Token::Comma) {
        // ONLY has no effect, because there is no table inheritance.
        source.take_word("ONLY");
        tables.push(source.object_name()?);
    }
    let has_one_holder = source.is_word_at(1, "SHARE");
    let words = if has_one_holder { "IN SHARE UPDATE EXCLUSIVE MODE" } else { "IN ACCESS SHARE MODE" };
    if !words.split(' ').all(|word| source.take_word(word)) {
        let error = source.unsupported("LOCK TABLE in another mode than ACCESS SHARE or SHARE UPDATE EXCLUSIVE", None);
        return Err(error.with_hint("use SELECT ... FOR UPDATE, or pg_advisory_xact_lock"));
    }
    let waits = !source.take_word("NOWAIT");
    Ok(Statement::LockTables { tables, has_one_holder, waits })
}
