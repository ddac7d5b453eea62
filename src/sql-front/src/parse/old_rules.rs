//! Rewrites the SQL of a view or a routine, so that it keeps its meaning within a query that has other rules.
//!
//! Regular expressions keep their dialect, and before format 11 JSONB is JSON. Without the binder's rules,
//! `RETURNING *` has only the changed table. All else follows the query.

use crate::statement::Statement;
use crate::statement::returning::omit_joined_columns;
use crate::statement::traversal::walk_whole_statement;
use model::rules::SqlRules;
use model::{Result, Routine};
use sql_syntax::jsonb::spell_node_as_json;
use sql_syntax::patterns::{POSIX_MARK, RUST_MARK, mark_pattern};
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{Expr, Query};

/// The rules that a body keeps for all callers; None for that of DO or EXECUTE, which its caller has written.
pub(crate) fn rules_of_body(routine: &Routine) -> Option<SqlRules> {
    (!routine.name.is_empty()).then(|| routine.rules.unwrap_or(SqlRules::FORMAT_11))
}

/// Adapts a statement of a body to the result of `rules_of_body`.
pub(crate) fn keep_meaning(mut statement: Statement, rules: Option<SqlRules>) -> Result<Statement> {
    if let Some(rules) = rules {
        walk_whole_statement(&mut statement, &mut Adapter { rules, marks_patterns: true })?;
        if !rules.uses_binder() {
            omit_joined_columns(&mut statement);
        }
    }
    Ok(statement)
}

/// Adapts the query of a view for a reader.
pub(crate) fn keep_meaning_of_view(
    query: &mut Query,
    written: Option<SqlRules>,
    reader: Option<SqlRules>,
) -> Result<()> {
    let [rules, reader] = [written, reader].map(|rules| rules.unwrap_or(SqlRules::FORMAT_11));
    // A mark keeps an expression from matching an index, so it is left out where it has no effect.
    walk::change(query, &mut Adapter { rules, marks_patterns: mark_of(rules) != mark_of(reader) })
}

fn mark_of(rules: SqlRules) -> &'static str {
    if rules.is_postgres && rules.has_format_17() { POSIX_MARK } else { RUST_MARK }
}

struct Adapter {
    rules: SqlRules,
    marks_patterns: bool,
}

impl RewritingVisitor for Adapter {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if !self.rules.has_jsonb() {
            // A function that was not built in at that time is a user's, and stays.
            _ = spell_node_as_json(expr);
        }
        if self.marks_patterns {
            mark_pattern(expr, mark_of(self.rules));
        }
        Ok(())
    }
}
