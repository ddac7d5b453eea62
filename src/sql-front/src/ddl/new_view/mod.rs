//! Builds the definition of a new view: the text of its query, its columns, and the objects that it depends on.
//!
//! On the PostgreSQL port the binder qualifies the names. The engine's passes do that elsewhere, before format 25, and
//! for a query that needs the row type of a table, which they write out.

mod row_types;

use crate::expand::views::{parse_view_query, referenced_relations, walk_tables};
use crate::expand::{cast_calls, function, function_tables, nextval, overloads};
use crate::queries::QueryEngine;
use model::rules::SqlRules;
use model::{Code, Error, Result, View};
use sql_cluster::rules::Rules;
use sql_cluster::{Schema, SystemColumns};
use sql_syntax::frame_exclusion::has_exclusion;
use sql_syntax::parts::quoted;
use sql_syntax::printing::to_sql;
use sql_syntax::qualified::QualifiedQuery;
use sql_syntax::{Name, PUBLIC_SCHEMA};
use sqlparser::ast::{Query, TableFactor};

/// Leaves the query in the form that its readers get, so that the caller can check it. `given` are the names of the
/// first columns.
///
/// Errors: name errors; `InvalidStatement` for duplicate column names.
pub(crate) fn define_view(
    name: &Name,
    given: &[Name],
    query: &mut Query,
    engine: &dyn QueryEngine,
    schema: &dyn Schema,
) -> Result<View> {
    if schema.uses_binder() && !schema.supports_format_28() && has_exclusion(query)? {
        let error = Error::new(Code::Unsupported, "EXCLUDE in the frame of a view is not supported before format 28");
        return Err(error.with_hint("upgrade all instances first"));
    }
    let may_use_binder = schema.uses_binder() && schema.supports_format_25();
    let for_binder = if may_use_binder { row_types::without_row_types(query, schema)? } else { None };
    let uses_binder = for_binder.is_some();
    if let Some(replaced) = for_binder {
        *query = replaced;
    }
    let QualifiedQuery { mut columns, calls } =
        if uses_binder { qualify(query, engine, schema)? } else { resolve(query, engine, schema)? };
    nextval::reject_temporary_sequences(query, &name.text)?;
    if given.len() > columns.len() {
        let message = format!("the query has {} columns, but {} are named", columns.len(), given.len());
        return Err(Error::new(Code::InvalidStatement, message));
    }
    columns.iter_mut().zip(given).for_each(|((_, own), given)| own.clone_from(&given.text));
    let giving_rows = calls.iter().filter(|(_, is_in_from)| uses_binder || **is_in_from).map(|(name, _)| name);
    let view = View {
        name: name.text.clone(),
        columns,
        text: to_sql(with_casts(query, schema)?)?,
        uses: used_relations(query, giving_rows, schema)?,
        calls: calls.into_keys().collect(),
        rules: if uses_binder { Some(SqlRules::FORMAT_25) } else { Rules::of_definition(schema).recorded },
        version: 0,
    };
    view.validate()?;
    // A view whose stored SQL does not parse could never be used.
    let stored = parse_view_query(&view)?;
    if uses_binder {
        *query = *stored;
    }
    Ok(view)
}

fn qualify(query: &mut Query, engine: &dyn QueryEngine, schema: &dyn Schema) -> Result<QualifiedQuery> {
    let qualified = engine.qualify(schema, query)?;
    function_tables::qualify_calls_in_from(query, schema)?;
    super::object_literals::qualify(query, schema)?;
    // A relation of the catalog must keep its meaning when a user creates a table with the same name.
    walk_tables(query, |factor, table| {
        if let TableFactor::Table { name, .. } = factor
            && let Some(SystemColumns::Catalog(known)) = schema.system_columns(PUBLIC_SCHEMA, &table)
        {
            *name = vec![quoted(known.schema), quoted(known.name)].into();
        }
        Ok(())
    })?;
    Ok(qualified)
}

fn resolve(query: &mut Query, engine: &dyn QueryEngine, schema: &dyn Schema) -> Result<QualifiedQuery> {
    function_tables::name_columns_for_view(query, schema)?;
    let mut resolved = QualifiedQuery { columns: engine.resolve(schema, query)?, ..QualifiedQuery::default() };
    let mut chosen = with_casts(query, schema)?;
    overloads::choose_in_statement(&mut chosen, &[], schema)?;
    for called in function::called_functions(&chosen, schema)? {
        *resolved.calls.entry(called.name).or_default() |= called.in_from;
    }
    Ok(resolved)
}

/// Returns the query with a CAST for each call of a type's name, which a later function could take over.
fn with_casts(query: &Query, schema: &dyn Schema) -> Result<Query> {
    let mut lowered = query.clone();
    cast_calls::lower_all(&mut lowered, schema).map(|()| lowered)
}

/// Errors: `Unsupported` for a sequence.
fn used_relations<'n>(
    query: &Query,
    giving_rows: impl Iterator<Item = &'n String>,
    schema: &dyn Schema,
) -> Result<Vec<String>> {
    let mut relations = referenced_relations(query)?;
    // The view relies on the names and positions of a function's columns, so a table that defines them must keep them.
    let functions = giving_rows.filter_map(|name| schema.routine(name));
    relations.extend(functions.filter_map(|function| function.row_type_table().map(str::to_owned)));
    let is_sequence =
        |name: &&String| matches!(schema.system_columns(PUBLIC_SCHEMA, name), Some(SystemColumns::Sequence));
    if let Some(sequence) = relations.iter().find(is_sequence) {
        let message = format!("a view that reads sequence \"{sequence}\" is not supported");
        return Err(Error::new(Code::Unsupported, message).with_hint("read pg_sequences"));
    }
    Ok(relations.into_iter().filter(|name| schema.system_columns(PUBLIC_SCHEMA, name).is_none()).collect())
}
