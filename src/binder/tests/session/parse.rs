//! Parses a statement into the tree that the front end makes of it.
//!
//! The front end is above the binder, so some of its rewrites of tokens are compiled here too.
//! They expect this module as `crate::parse`.

#[path = "../../../sql-front/src/parse/tokens/array_targets.rs"]
mod array_targets;
#[path = "../../../sql-front/src/parse/tokens/column_definitions.rs"]
mod column_definitions;
#[path = "../../../sql-front/src/parse/tokens/conflict_targets.rs"]
mod conflict_targets;
#[path = "../../../sql-front/src/parse/tokens/fetch_counts.rs"]
mod fetch_counts;
#[path = "../../../sql-front/src/parse/tokens/locking.rs"]
mod locking;
#[path = "../../../sql-front/src/parse/tokens/only.rs"]
mod only;
#[path = "../../../sql-front/src/parse/tokens/search_and_cycle.rs"]
mod search_and_cycle;
#[path = "../../../sql-front/src/parse/tokens/table_queries.rs"]
mod table_queries;

pub mod tokens {
    pub use super::parentheses;
}

/// A session passes no scope to the rewrites.
pub mod name_scope {
    pub enum NameKind {
        Relation,
    }

    pub struct NameScope<'a>(&'a [String]);

    impl NameScope<'_> {
        pub fn find(&self, _: NameKind, name: &str) -> Option<&String> {
            self.0.iter().find(|known| *known == name)
        }
    }
}

pub mod parentheses {
    use sqlparser::tokenizer::{Token, TokenWithSpan};

    pub struct TokenInsertions(pub Vec<(usize, Token)>);

    impl TokenInsertions {
        pub fn insert_into(self, tokens: &mut Vec<TokenWithSpan>) {
            for (at, token) in self.0.into_iter().rev() {
                tokens.insert(at, TokenWithSpan::new(token, tokens[at].span));
            }
        }
    }
}

use model::{Code, Error, Result};
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::writes::{DetachedClauses, IndexTarget, take_overriding};
use sqlparser::ast::{ColumnDef, ObjectName, Query, Statement};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

pub fn word_is(token: Option<&TokenWithSpan>, spelled: &str) -> bool {
    token.is_some_and(|it| matches!(it.token, Token::Word(_)) && it.to_string().eq_ignore_ascii_case(spelled))
}

fn syntax_error(error: impl ToString) -> Error {
    Error::new(Code::Syntax, error.to_string())
}

fn tokens_of(text: &str) -> Result<Vec<TokenWithSpan>> {
    let mut tokens = Tokenizer::new(&PicodataDialect, text).tokenize_with_location().map_err(syntax_error)?;
    tokens.retain(|it| !matches!(it.token, Token::Whitespace(_)));
    Ok(tokens)
}

fn parse_all<T>(tokens: Vec<TokenWithSpan>, rule: impl FnOnce(&mut Parser) -> Result<T, ParserError>) -> Result<T> {
    let mut parser = Parser::new(&PicodataDialect).with_tokens_with_locations(tokens);
    let parsed = rule(&mut parser).map_err(syntax_error)?;
    while parser.consume_token(&Token::SemiColon) {}
    parser.expect_token(&Token::EOF).map(|_| parsed).map_err(syntax_error)
}

fn index_target(parser: &mut Parser) -> Result<IndexTarget, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let keys = parser.parse_comma_separated(Parser::parse_expr)?;
    parser.expect_token(&Token::RParen)?;
    let predicate = parser.parse_keyword(Keyword::WHERE).then(|| parser.parse_expr()).transpose()?;
    parser.expect_keyword(Keyword::DO).map(|_| IndexTarget { keys, predicate })
}

/// Whether MERGE INTO stands outside all parentheses.
fn is_merge(tokens: &[TokenWithSpan]) -> bool {
    let mut depth = 0;
    tokens.windows(2).any(|pair| {
        depth += i32::from(pair[0].token == Token::LParen) - i32::from(pair[0].token == Token::RParen);
        depth == 0 && word_is(pair.first(), "merge") && word_is(pair.last(), "into")
    })
}

pub fn definition(text: &str) -> Result<Statement> {
    let mut tokens = tokens_of(text)?;
    fetch_counts::counts_to_limits(&mut tokens);
    let mut statement = parse_all(tokens, |parser| parser.parse_statement())?;
    if let Statement::CreateView(view) = &mut statement {
        fetch_counts::restore_count(&mut view.query);
    }
    Ok(statement)
}

pub fn column(text: &str) -> Result<ColumnDef> {
    parse_all(tokens_of(text)?, |parser| parser.parse_column_def())
}

pub fn name(text: &str) -> Result<ObjectName> {
    parse_all(tokens_of(text)?, |parser| parser.parse_object_name(false))
}

/// Parses a query or a write.
pub fn statement(text: &str) -> Result<(Query, DetachedClauses)> {
    let mut tokens = tokens_of(text)?;
    let overriding = take_overriding(&mut tokens);
    table_queries::tables_to_selects(&mut tokens);
    column_definitions::add_aliases(&mut tokens);
    fetch_counts::counts_to_limits(&mut tokens);
    only::remove_only(&mut tokens, None);
    search_and_cycle::move_into_queries(&mut tokens);
    array_targets::move_subscripts(&mut tokens);
    locking::normalize_locking_clauses(&mut tokens);
    let targets = conflict_targets::take_conflict_targets(&mut tokens).into_iter();
    let conflict_targets =
        targets.map(|(at, target)| Ok((at, parse_all(target, index_target)?))).collect::<Result<_>>()?;
    let mut query = match is_merge(&tokens) {
        true => parse_all(tokens, sql_syntax::merge::parse)?,
        false => *parse_all(tokens, |parser| parser.parse_query())?,
    };
    fetch_counts::restore_count(&mut query);
    Ok((query, DetachedClauses { overriding, conflict_targets }))
}
