//! Parses CREATE TABLE ... AS query, and SELECT ... INTO, which means the same.

use crate::parse::StatementParser;
use crate::parse::clauses;
use crate::parse::ddl::finish_statement;
use crate::parse::ddl::options::parse_with_options;
use crate::parse::ddl::temporary::{on_commit_of, parse_on_commit};
use crate::statement::{SchemaAction, SchemaStatement, UNLOGGED};
use model::Result;
use sql_syntax::balance::balance;
use sql_syntax::{Name, fold_case};
use sqlparser::ast::{Query, SelectInto, SetExpr};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// Whether the table name is followed by AS, a clause or a list of bare column names, and not by column definitions.
pub(crate) fn is_table_as(source: &StatementParser) -> bool {
    if source.parser.peek_token_ref().token != Token::LParen {
        return !matches!(source.parser.peek_token_ref().token, Token::EOF | Token::SemiColon);
    }
    matches!(source.parser.peek_nth_token_ref(2).token, Token::Comma | Token::RParen)
}

/// Parses what follows the table's name.
pub(crate) fn create_table_as(
    source: &mut StatementParser,
    name: Name,
    if_not_exists: bool,
) -> Result<SchemaStatement> {
    let mut columns = Vec::new();
    if source.parser.consume_token(&Token::LParen) {
        columns =
            source.parse_with(|p| p.parse_comma_separated(Parser::parse_identifier))?.iter().map(fold_case).collect();
        source.parse_with(|p| p.expect_token(&Token::RParen).map(|_| ()))?;
    }
    let (mut clauses, mut storage_parameters) = (String::new(), Vec::new());
    let mut on_commit = None;
    while !source.is_word("AS") {
        if matches!(source.parser.peek_token_ref().token, Token::EOF | Token::SemiColon) {
            return source.expected("AS and a query");
        }
        if source.is_word("WITH") {
            let options = parse_with_options(source)?;
            clauses.extend(options.durability.map(|level| format!("WITH (durability = '{}') ", level.name())));
            storage_parameters.extend(options.storage_parameters);
        } else if source.is_word("ON") && on_commit.is_none() {
            on_commit = Some(parse_on_commit(source)?);
        } else {
            source.reject_if(source.is_word("ON"), "a second ON COMMIT")?;
            clauses.push_str(&format!("{} ", source.parser.next_token()));
        }
    }
    source.expect_word("AS")?;
    let mut query = source.parse_with(Parser::parse_query)?;
    prepare_query(source, &mut query)?;
    let on_commit = on_commit_of(&name, on_commit)?;
    let with_data = !source.parser.parse_keywords(&[Keyword::WITH, Keyword::NO, Keyword::DATA]);
    if with_data && source.parser.parse_keyword(Keyword::WITH) {
        source.expect_word("DATA")?;
    }
    let action = SchemaAction::CreateTableAs { name, if_not_exists, columns, clauses, query, with_data };
    Ok(SchemaStatement { storage_parameters, on_commit, ..finish_statement(source, action)? })
}

fn prepare_query(source: &StatementParser, query: &mut Box<Query>) -> Result<()> {
    clauses::reject_unsupported(query, &source.calls)?;
    let changes =
        matches!(&*query.body, SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_));
    source.reject_if(changes, "CREATE TABLE AS with a data-modifying statement")?;
    balance(query);
    Ok(())
}

/// Removes the INTO from the first SELECT of a query.
pub(crate) fn take_into(query: &mut Query) -> Option<SelectInto> {
    let mut body = &mut *query.body;
    loop {
        match body {
            SetExpr::SetOperation { left, .. } => body = &mut **left,
            SetExpr::Select(select) => return select.into.take(),
            _ => return None,
        }
    }
}

/// Builds the statement for a query that had this INTO.
pub(crate) fn select_into(
    source: &mut StatementParser,
    into: &SelectInto,
    mut query: Box<Query>,
) -> Result<SchemaStatement> {
    let name = source.new_relation_name(&into.name, into.temporary)?;
    prepare_query(source, &mut query)?;
    let (columns, clauses) = (Vec::new(), String::new());
    let action = SchemaAction::CreateTableAs { name, if_not_exists: false, columns, clauses, query, with_data: true };
    let storage_parameters = Vec::from_iter(into.unlogged.then(|| UNLOGGED.to_owned()));
    Ok(SchemaStatement { storage_parameters, ..finish_statement(source, action)? })
}
