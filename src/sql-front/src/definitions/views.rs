//! Prints the query of a view as PostgreSQL does, if it has only tables, joins, WHERE and GROUP BY, and otherwise as it
//! is stored.

use super::expressions::Printer;
use super::names::{NamePrinter, spell_out_information_schema};
use crate::expand::binder_functions;
use crate::expand::views::{rewritten_text, standard_forms};
use crate::names::Relation;
use crate::parse::parse_stored;
use crate::statement::Statement;
use model::{Table, View};
use pgcatalog::names::identifier;
use sql_cluster::Schema;
use sql_syntax::extension_calls::set_public_prefix;
use sql_syntax::{fold_case, plain_select};
use sqlparser::ast::{
    Expr, GroupByExpr, Join, JoinConstraint, JoinOperator, Query, SelectItem, SetExpr, TableFactor, TableWithJoins,
};
use std::sync::Arc;

fn unqualify_built_in_calls(query: &mut Query, view: &View, schema: &dyn Schema) -> model::Result<bool> {
    binder_functions::unqualify(query, &|name| view.calls.iter().any(|called| called == name), schema)
}

/// Prints a view's stored query. It has the planner's names for its columns, so an outer query renames those that
/// differ from the view's.
pub fn print_stored(view: &View, names: NamePrinter<'_>) -> String {
    let qualifies_names = names.qualifies_public
        || !names.schema.namespaces().has_only_public()
        || model::temporary::is_temporary(&view.name);
    let finish = |query: &mut Query| {
        unqualify_built_in_calls(query, view, names.schema)?;
        if qualifies_names {
            names.spell_out_schemas(query)?;
        }
        if view.is_qualified() { spell_out_information_schema(query) } else { standard_forms::restore(query) }
    };
    let rewritten = rewritten_text(view, qualifies_names, finish).ok();
    let query = rewritten.as_deref().unwrap_or(&view.text);
    if view.columns.iter().all(|(inner, outer)| inner == outer) {
        return format!(" {query}");
    }
    let item = |(inner, outer): &(String, String)| format!("{} AS {}", identifier(inner), identifier(outer));
    let items: Vec<String> = view.columns.iter().map(item).collect();
    format!(" SELECT {} FROM ({query}) {}", items.join(", "), identifier(names.schema.split_name(&view.name).1))
}

pub fn print(view: &View, names: NamePrinter<'_>, is_pretty: bool) -> Option<String> {
    let schema = names.schema;
    let Statement::Query(mut query) = parse_stored(&view.text).ok()? else { return None };
    set_public_prefix(&mut query, names.qualifies_public).ok()?;
    unqualify_built_in_calls(&mut query, view, schema).ok()?;
    let SetExpr::Select(select) = &mut *query.body else { return None };
    let GroupByExpr::Expressions(groups, _) = &mut select.group_by else { return None };
    let groups = std::mem::take(groups);
    let select = plain_select(&query).filter(|_| query.limit_clause.is_none())?;
    if select.projection.len() != view.columns.len() || groups.iter().any(|key| matches!(key, Expr::Value(_))) {
        return None;
    }
    let factors =
        select.from.iter().flat_map(|from| [&from.relation].into_iter().chain(from.joins.iter().map(|j| &j.relation)));
    let tables = factors.map(|factor| table_of(factor, schema)).collect::<Option<Vec<_>>>()?;
    let tables = tables.iter().map(|(alias, table)| (alias.clone(), &**table)).collect();
    let printer = Printer { tables, is_qualified: true, is_pretty, names };
    let items = select.projection.iter().zip(&view.columns).map(|(item, (_, name))| select_item(&printer, item, name));
    let items = items.collect::<Option<Vec<_>>>()?;
    let from = select.from.iter().map(|from| joined(&printer, from, schema)).collect::<Option<Vec<_>>>()?;
    let conditions = select.selection.iter().map(|expr| printer.print(expr)).collect::<Option<Vec<_>>>()?;
    let groups = groups.iter().map(|expr| printer.print(expr)).collect::<Option<Vec<_>>>()?;
    let clauses = [
        (" SELECT", items, ",\n    "),
        ("   FROM", from, ",\n    "),
        ("  WHERE", conditions, ""),
        ("  GROUP BY", groups, ", "),
    ];
    let clauses = clauses.into_iter().filter(|(_, parts, _)| !parts.is_empty());
    Some(clauses.map(|(head, parts, between)| format!("{head} {}", parts.join(between))).collect::<Vec<_>>().join("\n"))
}

/// Returns a stored table with the name under which the query knows it.
fn table_of(factor: &TableFactor, schema: &dyn Schema) -> Option<(String, Arc<Table>)> {
    let TableFactor::Table { name, alias, args: None, .. } = factor else { return None };
    let (Relation::Unqualified(name) | Relation::Public(name)) = Relation::named(name).ok()? else { return None };
    let table = schema.table(&name.text).filter(|_| alias.iter().all(|alias| alias.columns.is_empty()))?;
    Some((alias.as_ref().map_or(name.text, |alias| fold_case(&alias.name).text), table))
}

fn select_item(printer: &Printer<'_>, item: &SelectItem, name: &str) -> Option<String> {
    let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item else { return None };
    let is_named_so =
        matches!(expr, Expr::CompoundIdentifier(parts) if parts.last().is_some_and(|last| last.value == name));
    let text = printer.print(expr)?;
    Some(if is_named_so { text } else { format!("{text} AS {}", identifier(name)) })
}

fn joined(printer: &Printer<'_>, from: &TableWithJoins, schema: &dyn Schema) -> Option<String> {
    let named = |factor: &TableFactor| {
        let (alias, table) = table_of(factor, schema)?;
        Some(
            printer.names.print(&table.name)
                + &if alias == schema.split_name(&table.name).1 {
                    String::new()
                } else {
                    format!(" {}", identifier(&alias))
                },
        )
    };
    let add = |left: String, join: &Join| {
        use JoinOperator as J;
        let (kind, JoinConstraint::On(condition)) = (match &join.join_operator {
            J::Join(on) | J::Inner(on) => ("", on),
            J::Left(on) | J::LeftOuter(on) => ("LEFT ", on),
            J::Right(on) | J::RightOuter(on) => ("RIGHT ", on),
            J::FullOuter(on) => ("FULL ", on),
            _ => return None,
        }) else {
            return None;
        };
        let (right, condition) = (named(&join.relation)?, printer.print(condition)?);
        Some(match printer.is_pretty {
            true => format!("{left}\n     {kind}JOIN {right} ON {condition}"),
            false => format!("({left}\n     {kind}JOIN {right} ON ({condition}))"),
        })
    };
    from.joins.iter().try_fold(named(&from.relation)?, add)
}
