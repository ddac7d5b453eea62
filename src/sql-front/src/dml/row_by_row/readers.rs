//! Finds the parts of an expression that read the table which its statement changes.

use crate::expand::calls::WrittenCall;
use crate::expand::function::called_functions;
use crate::expand::table_use::TableUse;
use crate::expand::views::referenced_relations;
use model::{Column, PrivilegeTarget, Result, Table};
use sql_cluster::Schema;
use sql_syntax::call::ExprRewriteHazards;
use sql_syntax::parts::select;
use sql_syntax::walk::{self, ReadingVisitor};
use sqlparser::ast::{Expr, Query, SelectItem};
use std::collections::BTreeMap;

pub(super) struct Readers<'a> {
    table: &'a Table,
    pub schema: &'a dyn Schema,
    /// The functions that were met so far, by their names in the catalog.
    functions: BTreeMap<String, FunctionUse>,
}

#[derive(Clone, Copy)]
struct FunctionUse {
    reads: bool,
    writes: bool,
    is_volatile: bool,
    returns_set: bool,
}

impl<'a> Readers<'a> {
    pub fn new(table: &'a Table, schema: &'a dyn Schema) -> Self {
        Self { table, schema, functions: BTreeMap::new() }
    }

    /// Whether a value must be computed after the earlier rows are written, and can be computed by itself.
    pub fn is_late(&mut self, value: &Expr) -> bool {
        if !self.has_volatile_reader(value) {
            return false;
        }
        let hazards = ExprRewriteHazards::of(value, &|_| false);
        let returns_rows = hazards.returns_rows || self.calls_of(value).iter().any(|function| function.returns_set);
        !hazards.has_subquery && !returns_rows && !self.has_other_reader(value)
    }

    pub fn has_volatile_reader(&mut self, expr: &Expr) -> bool {
        self.calls_of(expr).iter().any(|function| function.reads && function.is_volatile)
    }

    /// Whether a subquery reads the table, or a function that is not VOLATILE.
    pub fn has_other_reader(&mut self, expr: &Expr) -> bool {
        let Ok(relations) = referenced_relations(&query_of(expr)) else { return true };
        TableUse::of(relations.into_iter().map(PrivilegeTarget::Table), self.schema).reads.contains(&self.table.name)
            || self.calls_of(expr).iter().any(|function| function.reads && !function.is_volatile)
    }

    /// Whether the default of a column reads the table, and only through VOLATILE functions.
    pub fn is_read_by_default(&mut self, column: &Column) -> bool {
        let needs = column.queried_default().and_then(|default| default.query_needs()).unwrap_or_default();
        let called = needs.iter().filter_map(|need| match &need.on {
            PrivilegeTarget::Routine(name) => Some(self.function(name)),
            _ => None,
        });
        let readers: Vec<FunctionUse> = called.filter(|function| function.reads).collect();
        !readers.is_empty() && readers.iter().all(|function| function.is_volatile)
    }

    /// Whether a function of the expressions so far may write to the table.
    pub fn has_seen_writer(&self) -> bool {
        self.functions.values().any(|function| function.writes)
    }

    fn calls_of(&mut self, expr: &Expr) -> Vec<FunctionUse> {
        // Most values have no call, and are not worth a copy.
        let may_call = |part: &Expr| {
            matches!(part, Expr::Subquery(_) | Expr::Exists { .. }) || WrittenCall::of_expr(part, self.schema).is_some()
        };
        if !has_part(expr, &may_call) {
            return Vec::new();
        }
        let called = called_functions(&query_of(expr), self.schema).unwrap_or_default();
        called.iter().map(|called| self.function(&called.name)).collect()
    }

    fn function(&mut self, name: &str) -> FunctionUse {
        *self.functions.entry(name.to_owned()).or_insert_with(|| {
            let (used, routine) = (TableUse::of_routine(name, self.schema), self.schema.routine(name));
            FunctionUse {
                reads: used.reads.contains(&self.table.name),
                writes: used.writes.contains(&self.table.name),
                is_volatile: routine.as_ref().is_some_and(|it| it.is_volatile() && it.aggregate.is_none()),
                returns_set: routine.is_some_and(|it| it.returns.is_set()),
            }
        })
    }
}

fn query_of(expr: &Expr) -> Query {
    select(vec![SelectItem::UnnamedExpr(expr.clone())], Vec::new(), None)
}

pub(super) fn has_part(expr: &Expr, is_wanted: &dyn Fn(&Expr) -> bool) -> bool {
    struct Finder<'f>(&'f dyn Fn(&Expr) -> bool, bool);
    impl ReadingVisitor for Finder<'_> {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.1 = self.1 || (self.0)(expr);
            Ok(())
        }
    }
    let mut finder = Finder(is_wanted, false);
    walk::read(expr, &mut finder).is_ok() && finder.1
}
