//! Parses CREATE VIEW and ALTER VIEW.

use crate::parse::StatementParser;
use crate::parse::clauses;
use crate::parse::ddl::finish_statement;
use crate::parse::ddl::temporary::reads_temporary_relation;
use crate::statement::{SchemaAction, SchemaStatement};
use model::Result;
use sql_syntax::balance::balance;
use sql_syntax::{Name, fold_case, parts};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{Cte, Query, SelectItem, SetExpr, TableAlias, TableAliasColumnDef, With};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// Parses what follows `CREATE [OR REPLACE] [TEMPORARY]`, from `[RECURSIVE] VIEW` on.
pub(super) fn create_view(source: &mut StatementParser, replace: bool, is_temporary: bool) -> Result<SchemaStatement> {
    let is_recursive = source.take_word("RECURSIVE");
    source.expect_word("VIEW")?;
    if source.parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]) {
        return Err(source.unsupported("CREATE VIEW IF NOT EXISTS", None).with_hint("use CREATE OR REPLACE VIEW"));
    }
    let written = source.parse_with(|parser| parser.parse_object_name(false))?;
    let last_part = written.0.last().and_then(|part| part.as_ident()).map(|it| fold_case(it).text).unwrap_or_default();
    let mut columns = Vec::new();
    if source.parser.consume_token(&Token::LParen) {
        columns =
            source.parse_with(|p| p.parse_comma_separated(Parser::parse_identifier))?.iter().map(fold_case).collect();
        source.parse_with(|p| p.expect_token(&Token::RParen).map(|_| ()))?;
    }
    if is_recursive && columns.is_empty() {
        return source.expected("the columns of the recursive view");
    }
    if source.take_word("WITH") {
        options(source)?;
    }
    source.expect_word("AS")?;
    let mut query = source.parse_with(Parser::parse_query)?;
    if is_recursive {
        *query = read_recursively(&last_part, &columns, query.clone());
    }
    clauses::reject_unsupported(&mut query, &source.calls)?;
    let changes =
        matches!(&*query.body, SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_));
    source.reject_if(changes, "a view that changes data")?;
    if source.take_word("WITH") {
        return Err(source.unsupported("WITH CHECK OPTION or WITH NO DATA", None));
    }
    balance(&mut query);
    let is_implied = !is_temporary && reads_temporary_relation(source, &mut query);
    let name = source.new_relation_name(&written, is_temporary || is_implied)?;
    let bare = source.split_name(&name.text).1;
    let notices =
        Vec::from_iter(is_implied.then(|| format!("view \"{bare}\" is temporary, as it reads a temporary relation")));
    let statement = finish_statement(source, SchemaAction::CreateView { name, columns, query, replace })?;
    Ok(SchemaStatement { notices, ..statement })
}

/// Builds `WITH RECURSIVE name (columns) AS (query) SELECT columns FROM name`.
fn read_recursively(name: &str, columns: &[Name], query: Box<Query>) -> Query {
    let defined = |column: &Name| TableAliasColumnDef { name: parts::quoted(&column.text), data_type: None };
    let alias = TableAlias { explicit: false, columns: columns.iter().map(defined).collect(), ..parts::alias(name) };
    let cte = Cte { alias, query, from: None, materialized: None, closing_paren_token: AttachedToken::empty() };
    let with = With { with_token: AttachedToken::empty(), recursive: true, cte_tables: vec![cte] };
    let items = columns.iter().map(|column| SelectItem::UnnamedExpr(parts::column(name, &column.text))).collect();
    Query { with: Some(with), ..parts::select(items, vec![parts::table(&[name], name)], None) }
}

/// Parses what follows `ALTER VIEW`. SET SCHEMA and OWNER TO are parsed with those of other objects.
pub(super) fn alter_view(source: &mut StatementParser) -> Result<SchemaStatement> {
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let name = source.object_name()?;
    if !source.parser.parse_keywords(&[Keyword::RENAME, Keyword::TO]) {
        let error = source.unsupported("ALTER VIEW of anything but its name, schema or owner", source.position());
        return Err(error.with_hint("use CREATE OR REPLACE VIEW"));
    }
    let to = source.bare_name()?;
    let to = source.renamed(&name.text, to)?;
    finish_statement(source, SchemaAction::RenameView { name, to, if_exists })
}

/// Parses `(security_barrier [= value], ...)`. Nothing is stored: every view is a security barrier for a user who may
/// not read its tables, and other users can read the hidden rows anyway.
fn options(source: &mut StatementParser) -> Result<()> {
    source.parse_with(|p| p.expect_token(&Token::LParen).map(|_| ()))?;
    loop {
        let name = source.name()?;
        let value = match source.parser.consume_token(&Token::Eq) {
            true => source.parser.next_token().to_string().trim_matches('\'').to_lowercase(),
            false => "true".into(),
        };
        match (name.text.as_str(), value.as_str()) {
            ("security_barrier", "true" | "on" | "1") => {}
            ("security_barrier" | "security_invoker", "false" | "off" | "0") => {}
            _ => return Err(source.unsupported(&format!("the view option {} = {value}", name.text), name.at)),
        }
        if !source.parser.consume_token(&Token::Comma) {
            return source.parse_with(|p| p.expect_token(&Token::RParen).map(|_| ()));
        }
    }
}
