//! Finds the parts of a query that use the privileges of the role which runs the whole statement.
//!
//! The tables of an inlined SECURITY DEFINER function are authorized for its owner in advance. These parts are checked
//! only when they run, so a function that has one must be interpreted.

use crate::names::Relation;
use model::Result;
use pgcatalog::functions::{FUNCTIONS, RECORD_FUNCTIONS};
use sql_cluster::Schema;
use sql_syntax::functions::is_catalog_function;
use sql_syntax::nextval::nextval_of;
use sql_syntax::server_functions::{Effect, effect_of};
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, fold_case, interpreted};
use sqlparser::ast::{Expr, ObjectName, ObjectNamePart, Query, TableFactor};

/// The calls and the views of the query must be expanded.
pub(super) fn depends_on_current_role(query: &mut Query, schema: &dyn Schema) -> Result<bool> {
    let mut finder = Finder { schema, has_found: false };
    walk::change(query, &mut finder).map(|()| finder.has_found)
}

struct Finder<'a> {
    schema: &'a dyn Schema,
    has_found: bool,
}

impl RewritingVisitor for Finder<'_> {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        self.has_found |= match factor {
            TableFactor::Table { name, args: None, .. } => match Relation::named(name)? {
                Relation::Information => true,
                Relation::Unqualified(name) | Relation::Public(name) | Relation::WithHiddenColumns(name) => {
                    // The view of tasks filters an internal table by its reader.
                    self.schema.system_columns(PUBLIC_SCHEMA, &name.text).is_some()
                        || self.schema.table(&name.text).is_some_and(|table| table.is_internal())
                }
            },
            TableFactor::Table { name, .. } | TableFactor::Function { name, .. } => uses_role(name),
            _ => false,
        };
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        // A sequence that `nextval` names with a constant is authorized like a table.
        self.has_found |= matches!(&*expr, Expr::Function(call) if uses_role(&call.name)) && nextval_of(expr).is_none();
        Ok(())
    }
}

fn uses_role(function: &ObjectName) -> bool {
    let Some(name) = function.0.last().and_then(ObjectNamePart::as_ident).map(fold_case) else { return false };
    match name.text.as_str() {
        _ if interpreted::is_call(function) => true,
        "current_user" | "user" | "current_schema" | "current_schemas" => true,
        "pg_typeof" | "pg_size_pretty" => false,
        name => {
            is_catalog_function(name)
                || FUNCTIONS.iter().chain(RECORD_FUNCTIONS).any(|function| function.name == name)
                || matches!(effect_of(name), Some(Effect::Sequence(_) | Effect::Cancel | Effect::Terminate))
        }
    }
}
