//! Rewrites the SQL of an old view or routine, so that it keeps its meaning within a query of today.

use crate::statement::Statement;
use crate::statement::traversal::walk_whole_statement;
use model::Result;
use model::rules::SqlRules;
use sql_syntax::jsonb::spell_node_as_json;
use sql_syntax::walk::RewritingVisitor;
use sqlparser::ast::Expr;

/// Adapts a statement of a definition that records these rules.
pub(crate) fn keep_meaning(mut statement: Statement, rules: Option<SqlRules>) -> Result<Statement> {
    if rules.is_some_and(|rules| !rules.has_jsonb()) {
        walk_whole_statement(&mut statement, &mut JsonbAsJson)?;
    }
    Ok(statement)
}

struct JsonbAsJson;

impl RewritingVisitor for JsonbAsJson {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        // A function that was not built in at that time is a user's, and stays.
        _ = spell_node_as_json(expr);
        Ok(())
    }
}
