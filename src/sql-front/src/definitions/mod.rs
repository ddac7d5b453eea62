//! Describes the SQL text that the catalog stores to PostgreSQL's clients: conditions, defaults and views.
//!
//! PostgreSQL prints them from its own trees, with its own parentheses and casts, and tools compare or parse that text.
//! The common forms are printed in the same way here. Any other is shown as it is stored, which is valid SQL too.

mod expressions;
mod names;
mod views;

pub use crate::expand::views::for_binder::{ViewReader, check_for_binder};

use crate::describe::{argument_types, describe, placeholder_types};
use crate::parse::parse;
use crate::program::parse_expression;
use crate::queries::QueryEngine;
use expressions::Printer;
use model::namespace::SearchPath;
use model::{Error, Result, Table, View};
use names::NamePrinter;
use pgcatalog::SqlFrontEnd;
use postgres::types::Type;
use sql_cluster::{Schema, TypeInference};
use sql_syntax::extension_calls::set_public_prefix;
use sql_syntax::printing::to_sql;
use sqlparser::ast::Query;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Prints stored definitions for `pgcatalog`, and finds the types of views' columns and of calls' arguments.
pub struct Definitions {
    engine: &'static dyn QueryEngine,
    schema: Arc<dyn Schema>,
    path: SearchPath,
}

impl Definitions {
    pub fn new(engine: &'static dyn QueryEngine, schema: Arc<dyn Schema>) -> Self {
        Self { engine, schema, path: SearchPath::public() }
    }

    /// Chooses the search path in which the printed names must mean their objects.
    pub fn with_search_path(self, path: SearchPath) -> Self {
        Self { path, ..self }
    }

    fn names(&self, qualifies_public: bool) -> NamePrinter<'_> {
        NamePrinter { schema: &*self.schema, path: &self.path, qualifies_public }
    }
}

impl TypeInference for Definitions {
    fn argument_types(&self, probe: Query, placeholders: &[Type]) -> Result<BTreeMap<usize, Vec<Type>>> {
        argument_types(self.engine, &self.schema, probe, placeholders)
    }

    fn placeholder_types(&self, query: Query, count: usize) -> Result<Vec<Option<Type>>> {
        placeholder_types(self.engine, &self.schema, query, count)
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

fn print_text(text: &str, printer: &Printer<'_>) -> String {
    let Some(mut expr) = parse_expression(text) else { return text.to_owned() };
    let is_respelled = set_public_prefix(&mut expr, printer.names.qualifies_public).unwrap_or(false);
    let is_respelled = printer.names.unqualify_built_in_calls(&mut expr) || is_respelled;
    let printed = printer.print(&expr);
    let is_respelled = printer.names.spell_out_schemas(&mut expr).unwrap_or(false) || is_respelled;
    printed.or_else(|| to_sql(expr).ok().filter(|_| is_respelled)).unwrap_or_else(|| text.to_owned())
}

impl SqlFrontEnd for Definitions {
    fn print_expression(&self, text: &str, table: &Table, is_pretty: bool, qualifies_names: bool) -> String {
        let tables = vec![(self.schema.split_name(&table.name).1.to_owned(), table)];
        print_text(text, &Printer { tables, is_qualified: false, is_pretty, names: self.names(qualifies_names) })
    }

    fn print_trigger_condition(&self, text: &str, table: &Table, is_pretty: bool, qualifies_names: bool) -> String {
        let tables = vec![("old".to_owned(), table), ("new".to_owned(), table)];
        print_text(text, &Printer { tables, is_qualified: true, is_pretty, names: self.names(qualifies_names) })
    }

    fn print_with_schemas(&self, text: &str, qualifies_names: bool) -> String {
        let Some(mut expr) = parse_expression(text) else { return text.to_owned() };
        let has_public = set_public_prefix(&mut expr, qualifies_names).unwrap_or(false);
        let has_public = self.names(true).unqualify_built_in_calls(&mut expr) || has_public;
        let is_respelled = self.names(true).spell_out_schemas(&mut expr).unwrap_or(false) || has_public;
        to_sql(expr).ok().filter(|_| is_respelled).unwrap_or_else(|| text.to_owned())
    }

    fn print_view(&self, view: &View, is_pretty: bool, qualifies_names: bool) -> String {
        let names = self.names(qualifies_names);
        views::print(view, names, is_pretty).unwrap_or_else(|| views::print_stored(view, names))
    }

    fn view_types(&self, view: &View) -> Result<Vec<(Type, i32)>> {
        if IS_PLANNING.replace(true) {
            return Err(Error::internal("the columns of a view depend on those of the views in the catalog"));
        }
        let _planning = Planning;
        let text = format!("SELECT * FROM \"{}\"", view.name.replace('"', "\"\""));
        let described = describe(self.engine, &self.schema, &text, &parse(&text)?, &[])?;
        let fields = described.description.fields;
        Ok(fields.iter().flat_map(|fields| fields.iter()).map(|field| (field.ty, field.modifier)).collect())
    }
}
