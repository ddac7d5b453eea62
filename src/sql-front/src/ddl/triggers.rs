//! Builds the changes of triggers, and those that triggers require of their columns and functions.
//!
//! The catalog does not parse SQL. So a trigger lists the columns and functions that its condition names, and the
//! rename of a column brings the new text of the condition with it.

use crate::ddl::constraints::alter_table_change;
use crate::names::NameResolver;
use crate::parse::ddl::check_text::identifier;
use model::routine::RoutineKind;
use model::trigger::{
    SUPPRESS_REDUNDANT_UPDATES, Trigger, TriggerChange, TriggerLevel, TriggerSelection, missing_error,
};
use model::{Alteration, Code, Error, Result, SchemaChange, Table, sqlstate};
use sql_cluster::Schema;
use sql_syntax::balance::balance;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::position::from_parser_error;
use sql_syntax::printing::to_sql;
use sql_syntax::walk;
use sql_syntax::{Name, fold_case};
use sqlparser::ast::{AccessExpr, Expr, Ident, Value, ValueWithSpan};
use sqlparser::parser::Parser;
use std::sync::Arc;

/// PostgreSQL's unsupported trigger functions in C, including those of its common extensions.
const BUILT_IN_FUNCTIONS: [&str; 5] =
    ["autoinc", "insert_username", "moddatetime", "tsvector_update_trigger", "tsvector_update_trigger_column"];

/// Looks up the table of a change of triggers.
///
/// Errors: those of `NameResolver::table`; for a view, which has no triggers, those that PostgreSQL has.
pub(crate) fn table_of_triggers(name: &Name, change: &TriggerChange, names: NameResolver<'_>) -> Result<Arc<Table>> {
    match change {
        _ if names.schema.view(&name.text).is_none() => names.table(name),
        TriggerChange::Create { trigger, .. } if trigger.level == TriggerLevel::Statement => {
            Err(Error::new(Code::Unsupported, "a trigger on a view is not supported")
                .with_hint("views cannot be written: create it on a table"))
        }
        TriggerChange::Drop { name: trigger } | TriggerChange::Rename { from: trigger, .. } => {
            Err(missing_error(&name.text, trigger))
        }
        _ => names.table(name),
    }
}

/// Builds the alteration. A missing trigger is reported here, so that IF EXISTS works before format 13.
pub(super) fn trigger_alteration(table: &Table, change: &TriggerChange) -> Result<Alteration> {
    if let TriggerChange::Drop { name }
    | TriggerChange::Rename { from: name, .. }
    | TriggerChange::SetEnabled { triggers: TriggerSelection::Named(name), .. } = change
    {
        table.require_trigger(name)?;
    }
    Ok(Alteration::Trigger(change.clone()))
}

/// Returns the catalog's name of the function without parameters that CREATE TRIGGER names. The catalog checks its
/// return type.
///
/// Errors: `NoSuchFunction`; `Unsupported` for a function that PostgreSQL has built in.
pub(crate) fn resolve_function(name: &str, schema: &dyn Schema) -> Result<String> {
    match schema.routines_named(name).into_iter().find(|routine| routine.inputs().next().is_none()) {
        Some(routine) if routine.kind == RoutineKind::Function => Ok(routine.name.clone()),
        None if SUPPRESS_REDUNDANT_UPDATES.strip_prefix("pg_catalog.") == Some(name) => {
            Ok(SUPPRESS_REDUNDANT_UPDATES.to_owned())
        }
        None if BUILT_IN_FUNCTIONS.contains(&name) => {
            Err(Error::new(Code::Unsupported, format!("the trigger function {name} is not supported"))
                .with_hint("write a function in PL/pgSQL that RETURNS trigger"))
        }
        _ => Err(Error::new(Code::NoSuchFunction, format!("function {name}() does not exist"))
            .with_hint("a trigger's function has no parameters, and RETURNS trigger")),
    }
}

/// Returns the changes that drop all triggers that call a function, in their condition too.
pub(crate) fn drop_triggers_calling(function: &str, schema: &dyn Schema) -> Vec<SchemaChange> {
    let tables = schema.table_names().into_iter().filter_map(|name| schema.table(&name));
    tables.flat_map(|table| drop_triggers(&table, |trigger| trigger.calls(function))).collect()
}

/// Returns the changes that drop some triggers of a table.
pub(super) fn drop_triggers(table: &Table, is_dropped: impl Fn(&Trigger) -> bool) -> Vec<SchemaChange> {
    let names = table.triggers.iter().filter(|trigger| is_dropped(trigger)).map(|trigger| trigger.name.clone());
    names.map(|name| alter_table_change(&table.name, Alteration::Trigger(TriggerChange::Drop { name }))).collect()
}

/// Parses the text of a trigger's condition.
///
/// Errors: `Syntax`; `InvalidStatement` if it has a placeholder.
pub(crate) fn parse_condition(text: &str) -> Result<Expr> {
    let parsed = Parser::new(&PicodataDialect).try_with_sql(text).and_then(|mut parser| parser.parse_expr());
    let mut condition = parsed.map_err(|error| from_parser_error(error, text, None))?;
    balance(&mut condition);
    walk::read(&condition, &mut NoPlaceholders).map(|()| condition)
}

struct NoPlaceholders;

impl walk::ReadingVisitor for NoPlaceholders {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if !matches!(expr, Expr::Value(ValueWithSpan { value: Value::Placeholder(_), .. })) {
            return Ok(());
        }
        let message = "the condition of a trigger takes no parameters";
        Err(Error::precise(Code::InvalidStatement, sqlstate::UNDEFINED_PARAMETER, message))
    }
}

/// Returns the columns of OLD and NEW that a condition names, each once.
pub(crate) fn columns_of_condition(mut condition: Expr) -> Result<Vec<String>> {
    let mut columns = Vec::new();
    let mut collect = |column: &mut Ident| columns.push(fold_case(column).text);
    walk::change(&mut condition, &mut RowColumns(&mut collect))?;
    columns.sort_unstable();
    columns.dedup();
    Ok(columns)
}

/// Returns the old and the new text of each condition that names a column, when that is renamed.
pub(super) fn conditions_after_column_rename(table: &Table, from: &str, to: &str) -> Result<Vec<(String, String)>> {
    let readers = table.triggers.iter().filter(|trigger| trigger.condition_columns.iter().any(|name| name == from));
    let mut texts = Vec::new();
    for text in readers.filter_map(|trigger| trigger.condition.as_ref()) {
        let mut condition = parse_condition(text)?;
        let mut rename = |column: &mut Ident| {
            if fold_case(column).text == from {
                *column = identifier(to);
            }
        };
        walk::change(&mut condition, &mut RowColumns(&mut rename))?;
        texts.push((text.clone(), to_sql(condition)?));
    }
    Ok(texts)
}

/// Visits the name of each column of OLD and NEW. A name without one of these would be ambiguous.
struct RowColumns<'a>(&'a mut dyn FnMut(&mut Ident));

impl walk::RewritingVisitor for RowColumns<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        match expr {
            Expr::CompoundIdentifier(parts) => {
                if let [row, column, ..] = &mut parts[..]
                    && is_row_name(row)
                {
                    (self.0)(column);
                }
            }
            // The parser reads `new.tags[1]` and `(new).id` like this.
            Expr::CompoundFieldAccess { root, access_chain } => {
                if is_row(root)
                    && let Some(AccessExpr::Dot(Expr::Identifier(column))) = access_chain.first_mut()
                {
                    (self.0)(column);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn is_row(mut expr: &Expr) -> bool {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    matches!(expr, Expr::Identifier(name) if is_row_name(name))
}

fn is_row_name(name: &Ident) -> bool {
    matches!(fold_case(name).text.as_str(), "old" | "new")
}
