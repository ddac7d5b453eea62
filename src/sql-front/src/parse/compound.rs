//! Converts a statement whose WITH changes rows to its parts.

use crate::parse::StatementParser;
use crate::statement::{Compound, Statement};
use model::Result;
use model::table::TASK_VIEW_NAME;
use sqlparser::ast::{Cte, SetExpr, TableAlias, With};

/// Whether a WITH has an INSERT, an UPDATE or a DELETE.
pub(super) fn changes_rows(with: &With) -> bool {
    let is_change = |cte: &Cte| matches!(*cte.query.body, SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_));
    with.cte_tables.iter().any(is_change)
}

impl StatementParser<'_> {
    /// Converts the queries of a WITH, each with its name.
    pub(super) fn convert_ctes(&self, ctes: Vec<Cte>) -> Result<Vec<(Option<TableAlias>, Statement)>> {
        ctes.into_iter().map(|cte| Ok((Some(cte.alias), self.convert_query(*cte.query)?))).collect()
    }

    /// Combines the WITH queries and the main statement into a compound statement.
    ///
    /// Errors: `Unsupported` for an INSERT that cannot be a part; those of `Compound::new`.
    pub(super) fn compound(&self, parts: Vec<(Option<TableAlias>, Statement)>, is_recursive: bool) -> Result<Compound> {
        self.reject_if(self.replaces, "DO REPLACE in a part of a statement")?;
        let submits =
            |part: &Statement| matches!(part, Statement::Insert(insert) if insert.table.text == TASK_VIEW_NAME);
        self.reject_if(parts.iter().any(|(_, part)| submits(part)), "submitting tasks in a part of a statement")?;
        Compound::new(parts, is_recursive)
    }
}
