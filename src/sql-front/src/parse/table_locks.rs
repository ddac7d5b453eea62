//! Parses LOCK TABLE.

use crate::parse::StatementParser;
use crate::statement::Statement;
use model::Result;
use model::table_lock::TableLockMode;
use sqlparser::tokenizer::Token;

pub(super) fn parse_lock_table(source: &mut StatementParser) -> Result<Statement> {
    source.expect_word("LOCK")?;
    source.take_word("TABLE");
    let mut tables = Vec::new();
    while tables.is_empty() || source.parser.consume_token(&Token::Comma) {
        // ONLY and `*` have no effect, because there is no table inheritance.
        source.take_word("ONLY");
        tables.push(source.object_name()?);
        _ = source.parser.consume_token(&Token::Mul);
    }
    let mut mode = TableLockMode::AccessExclusive;
    if source.take_word("IN") {
        let is_next =
            |name: &str| name.split(' ').chain(["MODE"]).enumerate().all(|(at, word)| source.is_word_at(at, word));
        // Without a match, the words of the first mode give the syntax error.
        let (found, name) =
            TableLockMode::NAMES.into_iter().find(|(_, name)| is_next(name)).unwrap_or(TableLockMode::NAMES[0]);
        name.split(' ').chain(["MODE"]).try_for_each(|word| source.expect_word(word))?;
        mode = found;
    }
    let waits = !source.take_word("NOWAIT");
    Ok(Statement::LockTables { tables, mode, waits })
}
