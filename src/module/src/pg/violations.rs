//! Turns the key of a unique or foreign key violation into the DETAIL of its error.
//!
//! ORMs parse that text, so it has PostgreSQL's form. As there, it has values only for a user who may read their table.

use crate::access;
use crate::host::Session;
use crate::query::schema;
use model::msgpack::Reader;
use model::{Error, KeyFault, Rights, Table, Value, ViolatedKey};
use postgres::types::{Format, Type};
use postgres::values::{Style, write_value};

/// Moves the violated key of an error into its DETAIL. Runs on a fiber, and may yield.
pub fn with_key_as_detail(error: Error, session: &Session, style: &Style) -> Error {
    let error = with_schema_of_table(error, session);
    let key = error.details.as_ref().and_then(|details| details.key.as_ref());
    match key.and_then(|key| detail(key, session, style)) {
        Some(detail) => error.with_detail(detail),
        None => error,
    }
}

/// Splits the stored name of the error's table, which clients expect in two fields.
fn with_schema_of_table(mut error: Error, session: &Session) -> Error {
    if let Some(details) = error.details.as_mut().filter(|details| details.schema.is_none())
        && let Some((current, stored)) = schema::of_session(session).zip(details.table.take())
    {
        let (schema, table) = current.state.schema.namespaces.split_name(&stored);
        (details.schema, details.table) = (Some(schema.to_owned()), Some(table.to_owned()));
    }
    error
}

/// Returns the text of the DETAIL; None if there is nothing to say, or if a table has been dropped meanwhile.
fn detail(key: &ViolatedKey, session: &Session, style: &Style) -> Option<String> {
    let current = schema::of_session(session)?;
    let schema = &current.state.schema;
    let table = schema.table_by_id(key.table)?;
    let shown = access::check(session, table, Rights::SELECT).ok().and_then(|()| key_text(key, table, style));
    let (fault, other) = match key.fault {
        KeyFault::Duplicate => return shown.map(|shown| format!("Key {shown} already exists.")),
        KeyFault::MissingFrom(parent) => ("is not present in", parent),
        KeyFault::ReferencedFrom(child) => ("is still referenced from", child),
    };
    let subject = shown.map_or_else(|| "Key".to_owned(), |shown| format!("Key {shown}"));
    let (_, other) = schema.namespaces.split_name(&schema.table_by_id(other)?.name);
    Some(format!("{subject} {fault} table \"{other}\"."))
}

/// Returns `(a, b)=(1, 2)`; None for a hidden key.
fn key_text(key: &ViolatedKey, table: &Table, style: &Style) -> Option<String> {
    let (mut names, mut values) = (Vec::new(), Vec::new());
    let is_predicate =
        |at: &usize| table.indexes.iter().any(|it| it.predicate().is_some() && it.columns.first() == Some(at));
    for (position, stored) in key.parts.iter().filter(|(at, _)| !is_predicate(at)) {
        let column = table.columns.get(*position).filter(|column| !column.hidden || column.expression.is_some())?;
        // PostgreSQL quotes the columns of an index, but not those of a foreign key.
        names.push(match key.fault {
            KeyFault::Duplicate if !column.hidden => pgcatalog::names::identifier(&column.name),
            _ => column.label().to_owned(),
        });
        let (mut external, mut text) = (Vec::new(), Vec::new());
        let (ty, shown_as) = match column.keyed_type() {
            Some(ty) => (ty, Type::of_column(ty).0),
            None => (column.ty, Type::of_declared(column).0),
        };
        Value::read_stored(&mut Reader::new(stored), ty).ok()?.write_external(&mut external);
        write_value(&mut Reader::new(&external), shown_as, Format::Text, style, &mut text).ok()?;
        values.push(String::from_utf8(text).ok()?);
    }
    Some(format!("({})=({})", names.join(", "), values.join(", ")))
}
