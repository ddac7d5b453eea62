//! Writes `public.t.c` as `t.c` in a write. The queries that it becomes know the changed table only by an alias.
//!
//! `query_names` does the same for all schemas, but does not run while `public` is the only one.

use model::Result;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{Expr, Query, TableFactor};
use std::collections::BTreeSet;

pub(super) fn drop_schema(tree: &mut impl walk::Tree) -> Result<()> {
    let mut visitor = Visitor::default();
    walk::change(tree, &mut visitor)?;
    if visitor.has_column {
        visitor.is_rewriting = true;
        walk::change(tree, &mut visitor)?;
    }
    Ok(())
}

#[derive(Default)]
struct Visitor {
    is_rewriting: bool,
    has_column: bool,
    /// The number of enclosing queries.
    depth: usize,
    /// The names in the FROM of subqueries, which could hide a table of the write.
    inner_names: BTreeSet<String>,
}

impl RewritingVisitor for Visitor {
    fn enter_query(&mut self, _: &mut Query) -> Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, _: &mut Query) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        use TableFactor as F;
        let name = match &*factor {
            _ if self.depth == 0 => None,
            F::Table { alias: Some(alias), .. }
            | F::Function { alias: Some(alias), .. }
            | F::UNNEST { alias: Some(alias), .. }
            | F::Derived { alias: Some(alias), .. }
            | F::NestedJoin { alias: Some(alias), .. } => Some(&alias.name),
            F::Table { name, .. } | F::Function { name, .. } => name.0.last().and_then(|part| part.as_ident()),
            _ => None,
        };
        self.inner_names.extend(name.map(|name| fold_case(name).text));
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::CompoundIdentifier(parts) = expr
            && let [schema, table, _] = &parts[..]
            && fold_case(schema).text == PUBLIC_SCHEMA
        {
            self.has_column = true;
            if self.is_rewriting && (self.depth == 0 || !self.inner_names.contains(&fold_case(table).text)) {
                parts.remove(0);
            }
        }
        Ok(())
    }
}
