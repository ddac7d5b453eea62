//! Renames tables that the planner would mistake for columns of the same name.

use crate::resolve::from::planner_table_name;
use model::Result;
use sql_syntax::parts::{alias, quoted};
use sql_syntax::walk;
use sqlparser::ast::{Expr, Query, TableFactor};
use std::collections::BTreeSet;

/// Renames these tables wherever a resolved query references them.
pub fn rename_tables(query: &mut Query, names: &BTreeSet<String>) -> Result<()> {
    if names.is_empty() { Ok(()) } else { walk::change(query, &mut TableRenamer(names)) }
}

struct TableRenamer<'a>(&'a BTreeSet<String>);

fn new_table_name(name: &str) -> String {
    format!("{name}__table")
}

impl walk::RewritingVisitor for TableRenamer<'_> {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let Some(name) = planner_table_name(factor).filter(|name| self.0.contains(name)) else { return Ok(()) };
        match factor {
            TableFactor::Table { alias: table_alias, .. }
            | TableFactor::Derived { alias: table_alias, .. }
            | TableFactor::Function { alias: table_alias, .. }
            | TableFactor::UNNEST { alias: table_alias, .. } => {
                let table_alias = table_alias.get_or_insert_with(|| alias(&name));
                table_alias.name = quoted(&new_table_name(&name));
            }
            _ => {}
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::CompoundIdentifier(parts) = expr
            && let Some(table) = parts.first_mut().filter(|table| self.0.contains(&table.value))
        {
            *table = quoted(&new_table_name(&table.value));
        }
        Ok(())
    }
}
