//! Parses an expression or a statement of a body again, with the names that it has when it runs.
//!
//! The earlier statements of a body may change the search path, or create an object that hides another. So the trees
//! of the first parse are used only while all names mean objects of `public`.

use super::reader::name_of;
use super::sql::selected_expression;
use crate::body::{Body, Expression, Fragment};
use crate::parse::old_rules::keep_meaning;
use crate::parse::type_scope::TypeScope;
use crate::parse::{TextKind, parse_tokens};
use crate::statement::Statement;
use model::namespace::SearchPath;
use model::{Error, Result};
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sqlparser::ast::Expr;
use sqlparser::tokenizer::TokenWithSpan;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The search path on which the names of a running body depend; None if its trees have the right names.
pub(crate) fn current_path(body: &Body, schema: &dyn Schema) -> Option<SearchPath> {
    let written = body.written.as_ref()?;
    let depends = written.has_used_path || written.creates_temporary || !schema.has_plain_names();
    let mut path = depends.then(|| schema.search_path())?;
    // Sessions that have no temporary schema yet must not share the statement that creates it.
    if let Some(client) = schema.client_session().filter(|_| written.creates_temporary) {
        path.add_temporary(client.temporary.name());
    }
    Some(path)
}

/// The names at one moment of a call.
pub(crate) struct CurrentNames<'a> {
    pub body: &'a Body,
    pub schema: &'a dyn Schema,
    pub is_transition_table: &'a dyn Fn(&str) -> bool,
}

impl CurrentNames<'_> {
    /// Errors: those of the parser for names, such as a missing schema.
    pub fn statement(&self, sql: &Fragment<Statement>) -> Result<Statement> {
        Ok(self.parse(&sql.tokens)?.unwrap_or_else(|| Statement::clone(&sql.tree)))
    }

    /// Errors: as `statement`.
    pub fn expression<'e>(&self, expression: &'e Expression) -> Result<Cow<'e, Expr>> {
        let Some(select) = self.parse(&expression.tokens)? else { return Ok(Cow::Borrowed(&*expression.tree)) };
        selected_expression(select).map(Cow::Owned).ok_or_else(|| Error::internal("an expression has changed its form"))
    }

    fn parse(&self, tokens: &[TokenWithSpan]) -> Result<Option<Statement>> {
        let (Some(written), Some(path)) = (&self.body.written, current_path(self.body, self.schema)) else {
            return Ok(None);
        };
        let mut types = TypeScope::in_path(self.schema, path);
        if !types.names.searches_only_public() {
            let mut words: BTreeSet<String> = tokens.iter().filter_map(|token| name_of(Some(token))).collect();
            words.retain(|word| (self.is_transition_table)(word));
            types.names.transition_tables = words;
        }
        let (tokens, rules) = (tokens.to_vec(), Rules::of_definition(self.schema));
        let parsed = parse_tokens(&written.text, tokens, TextKind::General, &written.shadowed, Some(&types), rules)?;
        keep_meaning(parsed, written.rules).map(Some)
    }
}
