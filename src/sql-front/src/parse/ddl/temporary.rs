//! Parses the words that make a table, a view or a sequence temporary, and the clause ON COMMIT.

use super::create_table;
use super::sequence::create_sequence;
use super::view::create_view;
use crate::parse::StatementParser;
use crate::statement::SchemaStatement;
use model::Result;
use model::temporary::{OnCommit, definition_error, is_meant_as_temporary, is_temporary};
use sql_syntax::Name;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{Query, TableFactor};

/// Consumes `[GLOBAL | LOCAL] TEMP[ORARY]`, if it comes next. As in PostgreSQL, the first word makes no difference.
pub(super) fn take_keywords(source: &mut StatementParser) -> bool {
    let at = usize::from(source.is_word("GLOBAL") || source.is_word("LOCAL"));
    let is_next = source.is_word_at(at, "TEMP") || source.is_word_at(at, "TEMPORARY");
    if is_next {
        (0..=at).for_each(|_| source.parser.advance_token());
    }
    is_next
}

/// Parses what follows `CREATE TEMPORARY`.
pub(super) fn create_temporary(source: &mut StatementParser) -> Result<SchemaStatement> {
    if source.take_word("TABLE") {
        create_table(source, true)
    } else if source.is_word("VIEW") || source.is_word("RECURSIVE") {
        create_view(source, false, true)
    } else if source.take_word("SEQUENCE") {
        create_sequence(source, true)
    } else {
        source.expected("TABLE, VIEW or SEQUENCE")
    }
}

/// Parses ON COMMIT and its action; None for PRESERVE ROWS.
pub(super) fn parse_on_commit(source: &mut StatementParser) -> Result<Option<OnCommit>> {
    ["ON", "COMMIT"].iter().try_for_each(|word| source.expect_word(word))?;
    if source.take_word("DROP") {
        Ok(Some(OnCommit::Drop))
    } else if source.take_word("DELETE") {
        source.expect_word("ROWS").map(|()| Some(OnCommit::DeleteRows))
    } else if source.take_word("PRESERVE") {
        source.expect_word("ROWS").map(|()| None)
    } else {
        source.expected("PRESERVE ROWS, DELETE ROWS or DROP")
    }
}

/// Returns `SchemaStatement::on_commit` for a table that may have the clause.
///
/// Errors: `InvalidStatement` if a permanent table has it.
pub(super) fn on_commit_of(table: &Name, clause: Option<Option<OnCommit>>) -> Result<Vec<(String, OnCommit)>> {
    if clause.is_some() && !is_meant_as_temporary(&table.text) {
        return Err(definition_error("only a temporary table can have ON COMMIT").with_hint("write CREATE TEMP TABLE"));
    }
    Ok(Vec::from_iter(clause.flatten().map(|action| (table.text.clone(), action))))
}

/// Whether a query, whose names are resolved, reads a temporary table or view.
pub(super) fn reads_temporary_relation(source: &StatementParser, query: &mut Query) -> bool {
    struct Finder(bool);
    impl RewritingVisitor for Finder {
        fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
            if let TableFactor::Table { name, args: None, .. } = factor {
                self.0 |= name.0.last().and_then(|part| part.as_ident()).is_some_and(|it| is_temporary(&it.value));
            }
            Ok(())
        }
    }
    let mut finder = Finder(false);
    let has_schema = source.calls.names.is_some_and(|names| names.path().temporary().is_some());
    has_schema && walk::change(query, &mut finder).is_ok() && finder.0
}
