//! Describes the SQL text that the catalog stores to PostgreSQL's clients: conditions, defaults and views.
//!
//! PostgreSQL prints them from its own trees, with its own parentheses and casts, and tools compare or parse that text.
//! The common forms are printed in the same way here. Any other is shown as it is stored, which is valid SQL too.

mod expressions;
mod views;

use crate::cluster::{Schema, TypeInference};
use crate::front::bridge::planning_engine;
use crate::front::describe::{argument_types, describe};
use crate::front::parse::parse;
use crate::front::program::to_sql;
use crate::syntax::dialect::PicodataDialect;
use crate::syntax::extension_calls::set_public_prefix;
use expressions::Printer;
use model::{Error, Result, Table, View};
use pgcatalog::SqlFrontEnd;
use postgres::types::Type;
use sqlparser::ast::Query;
use sqlparser::parser::Parser;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Prints stored definitions for `pgcatalog`, and finds the types of views' columns and of calls' arguments.
pub struct Definitions {
    schema: Arc<dyn Schema>,
}

impl Definitions {
    pub fn new(schema: Arc<dyn Schema>) -> Self {
        Self { schema }
    }
}

impl TypeInference for Definitions {
    fn argument_types(&self, probe: Query, placeholders: &[Type]) -> Result<BTreeMap<usize, Vec<Type>>> {
        argument_types(planning_engine(), &self.schema, probe, placeholders)
    }
}

thread_local! {
    /// Planning evaluates some constants, and one of them may ask for the columns of the view that is being planned.
    static IS_PLANNING: Cell<bool> = const { Cell::new(false) };
}

/// Clears `IS_PLANNING`, also after a panic.
struct Planning;

impl Drop for Planning {
    fn drop(&mut self) {
        IS_PLANNING.set(false);
    }
}

impl SqlFrontEnd for Definitions {
    fn print_expression(&self, text: &str, table: &Table, is_pretty: bool, qualifies_names: bool) -> String {
        let parsed = Parser::new(&PicodataDialect).try_with_sql(text).and_then(|mut parser| parser.parse_expr());
        let Ok(mut expr) = parsed else { return text.to_owned() };
        let is_respelled = set_public_prefix(&mut expr, qualifies_names).unwrap_or(false);
        let tables = vec![(table.name.clone(), table)];
        let printed = Printer { tables, is_qualified: false, is_pretty, qualifies_names }.print(&expr);
        printed.or_else(|| to_sql(expr).ok().filter(|_| is_respelled)).unwrap_or_else(|| text.to_owned())
    }

    fn print_view(&self, view: &View, is_pretty: bool, qualifies_names: bool) -> String {
        views::print(view, &*self.schema, is_pretty, qualifies_names)
            .unwrap_or_else(|| views::print_stored(view, qualifies_names))
    }

    fn view_types(&self, view: &View) -> Result<Vec<(Type, i32)>> {
        if IS_PLANNING.replace(true) {
            return Err(Error::internal("the columns of a view depend on those of the views in the catalog"));
        }
        let _planning = Planning;
        let text = format!("SELECT * FROM \"{}\"", view.name.replace('"', "\"\""));
        let described = describe(planning_engine(), &self.schema, &text, &parse(&text)?, &[])?;
        let fields = described.description.fields;
        Ok(fields.iter().flat_map(|fields| fields.iter()).map(|field| (field.ty, field.modifier)).collect())
    }
}
