//! The interpreted routines that are running, for the context of an error and for PG_CONTEXT.
//!
//! Each call has a frame that borrows that of its caller, so a call costs nothing until a text is needed. Programs find
//! the name of a function in such a text by a pattern, so a PostgreSQL client gets PostgreSQL's wording:
//!
//! ```text
//! PL/pgSQL function check_stock(integer) line 4 at RAISE
//! PL/pgSQL function place_order() line 7 at PERFORM
//! ```
//!
//! PostgreSQL also quotes the statement between two calls. That would show a part of a body to a caller who may not
//! read it.

use crate::body::Place;
use model::ColumnType;
use model::routine::{Language, Parameter, Routine};
use pgcatalog::names::identifier;
use postgres::types::Type;
use sql_cluster::Schema;

#[derive(Clone, Copy)]
pub(crate) struct CallFrame<'a> {
    pub routine: &'a Routine,
    /// The statement that is running.
    pub place: Place,
    pub caller: Option<&'a CallFrame<'a>>,
}

/// Writes a stored name as SQL. It has a schema unless a search among the names that `exists` knows finds it without one.
fn shown(name: &str, schema: &dyn Schema, exists: impl Fn(&str) -> bool) -> String {
    let (namespace, bare) = schema.split_name(name);
    match schema.search_path().find(bare, |stored| stored == name || exists(stored)) {
        Some(found) if found == name => identifier(bare),
        _ => format!("{}.{}", identifier(namespace), identifier(bare)),
    }
}

fn type_name(input: &Parameter, schema: &dyn Schema) -> String {
    let user_type = |name: &str| shown(name, schema, |it| schema.user_type(it).is_some() || schema.has_relation(it));
    match (Type::of_catalog(input.declared.as_ref()), input.own_type_name(), input.ty.scalar()) {
        (Some(ty), ..) => ty.to_string(),
        (_, Some(name), _) => user_type(name),
        (.., ColumnType::Enum(definition)) => {
            user_type(&definition.name) + if input.ty.element().is_some() { "[]" } else { "" }
        }
        _ => Type::of_column(input.ty).0.to_string(),
    }
}

/// The text of a function's `regprocedure`.
fn signature(routine: &Routine, schema: &dyn Schema) -> String {
    let hides = |name: &str| schema.routines_named(name).iter().any(|it| it.input_types() == routine.input_types());
    let types: Vec<String> = routine.inputs().map(|input| type_name(input, schema)).collect();
    format!("{}({})", shown(routine.sql_name(), schema, hides), types.join(","))
}

impl CallFrame<'_> {
    /// Describes this call alone.
    pub(super) fn describe(&self, schema: &dyn Schema) -> String {
        let (name, Place { line, number, statement }) = (self.routine.sql_name(), self.place);
        let function = match (schema.client_session(), name) {
            (None, "") => return format!("block line {line}"),
            (None, _) => return format!("{} {name} line {line}", self.routine.kind),
            (_, "") => "inline_code_block".to_owned(),
            _ if self.routine.language == Language::Sql => {
                return format!("SQL function \"{}\" statement {number}", schema.split_name(name).1);
            }
            _ => signature(self.routine, schema),
        };
        let (word, action) = match statement {
            Place::BLOCK => ("during", "statement block local variable initialization"),
            _ => ("at", statement),
        };
        format!("PL/pgSQL function {function} line {line} {word} {action}")
    }

    /// Describes this call and those around it, one in a line.
    pub(super) fn describe_stack(&self, schema: &dyn Schema) -> String {
        let frames = std::iter::successors(Some(self), |frame| frame.caller);
        frames.map(|frame| frame.describe(schema)).collect::<Vec<_>>().join("\n")
    }
}
