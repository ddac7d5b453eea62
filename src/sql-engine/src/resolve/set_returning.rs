//! Moves what must be computed for each row of a set-returning function in a select list to an enclosing query.
//!
//! The planner computes the other items of the list before the function, so all its rows would share one result of
//! `gen_random_uuid()`. Nor can the planner add sort keys above the function.

use crate::resolve::Resolver;
use crate::resolve::order::{SortColumn, sort_columns_of};
use crate::resolve::outputs::Output;
use model::{Error, Result};
use sql_syntax::call::ExprRewriteHazards;
use sql_syntax::parts::{self, alias, column, derived_table, quoted, without_joins};
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{Expr, GroupByExpr, OrderByExpr, OrderByKind, Query, Select, SelectItem, SetExpr};

impl Resolver<'_> {
    /// Wraps a resolved SELECT with a set-returning function in another, if it has volatile items or sort keys that are
    /// not in the result.
    pub(super) fn compute_above_set_returning_call(&self, query: &mut Query, outputs: &[Output]) {
        let SetExpr::Select(select) = &*query.body else { return };
        let returns_rows = |item: &SelectItem| match item {
            SelectItem::ExprWithAlias { expr, .. } => ExprRewriteHazards::of(expr, self.is_aggregate).returns_rows,
            _ => false,
        };
        if select.distinct.is_some() || !select.projection.iter().any(returns_rows) {
            return;
        }
        let mut inner = Query { order_by: query.order_by.clone(), ..parts::query((*query.body).clone()) };
        let (sorts, table) = (sort_columns_of(&mut inner), self.unique_table_name("__rows", &[]));
        let SetExpr::Select(select) = &mut *inner.body else { return };
        let volatile = self.take_volatile_items(select, &sorts, &table);
        let is_output = |name: &String| outputs.iter().any(|output| output.planned == *name);
        if volatile.is_empty() && sorts.iter().all(|(name, _)| is_output(name)) {
            return;
        }
        let taken = |name: &String| volatile.iter().find(|(own, _)| own == name).map(|(_, expr)| expr.clone());
        let item = |output: &Output| match taken(&output.planned) {
            Some(expr) => SelectItem::ExprWithAlias { expr, alias: quoted(&output.planned) },
            None => SelectItem::UnnamedExpr(column(&table, &output.planned)),
        };
        let sort = |(name, options): &SortColumn| OrderByExpr {
            expr: column(&table, name),
            options: *options,
            with_fill: None,
        };
        if let Some(order_by) = &mut query.order_by {
            order_by.kind = OrderByKind::Expressions(sorts.iter().map(sort).collect());
        }
        inner.order_by = None;
        let from = vec![without_joins(derived_table(inner, alias(&table)))];
        query.body = parts::select(outputs.iter().map(item).collect(), from, None).body;
    }

    /// Replaces the volatile items with the columns that they read. Returns their names, and their expressions for a
    /// query that knows this one as `table`. Sort keys stay, because PostgreSQL too computes them before the function.
    fn take_volatile_items(&self, select: &mut Select, sorts: &[SortColumn], table: &str) -> Vec<(String, Expr)> {
        let is_grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
        let (mut inputs, mut taken) = (Inputs { table, items: Vec::new() }, Vec::new());
        select.projection.retain(|item| {
            let SelectItem::ExprWithAlias { expr, alias } = item else { return true };
            let found = ExprRewriteHazards::of(expr, self.is_aggregate);
            let is_for_each_row = found.is_volatile && sorts.iter().all(|(key, _)| *key != alias.value);
            if !is_for_each_row || found.returns_rows || found.has_subquery || found.reads_other_rows {
                return true;
            }
            let (mut moved, count) = (expr.clone(), inputs.items.len());
            // A column by itself may not be a key of the groups.
            if walk::change(&mut moved, &mut inputs).is_err() || is_grouped && inputs.items.len() > count {
                inputs.items.truncate(count);
                return true;
            }
            taken.push((alias.value.clone(), moved));
            false
        });
        select.projection.extend(inputs.items);
        taken
    }
}

/// Makes an expression read its columns from `table`, and collects the items that must provide them.
struct Inputs<'a> {
    table: &'a str,
    items: Vec<SelectItem>,
}

impl RewritingVisitor for Inputs<'_> {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        match expr {
            Expr::Identifier(_) => Err(Error::internal("a name may be part of a column's")),
            Expr::CompoundIdentifier(_) => {
                let name = format!("__input_{}", self.items.len());
                let expr = std::mem::replace(expr, column(self.table, &name));
                self.items.push(SelectItem::ExprWithAlias { expr, alias: quoted(&name) });
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
