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
use model::routine::{Language, Parameter, Routine};
use postgres::types::Type;
use sql_cluster::Schema;

#[derive(Clone, Copy)]
pub(crate) struct CallFrame<'a> {
    pub routine: &'a Routine,
    /// The statement that is running.
    pub place: Place,
    pub caller: Option<&'a CallFrame<'a>>,
}

/// Leaves out the schema of a stored name if the search path has it.
fn shown<'n>(name: &'n str, schema: &dyn Schema) -> &'n str {
    let (namespace, bare) = schema.split_name(name);
    if schema.search_path().existing().any(|it| it == namespace) { bare } else { name }
}

impl CallFrame<'_> {
    /// Describes this call alone.
    pub(super) fn describe(&self, schema: &dyn Schema) -> String {
        let (name, Place { line, number, statement }) = (self.routine.sql_name(), self.place);
        let type_name = |input: &Parameter| match input.own_type_name() {
            Some(own) => shown(own, schema).to_owned(),
            None => Type::of_column(input.ty).0.to_string(),
        };
        let function = match (schema.client_session(), name) {
            (None, "") => return format!("block line {line}"),
            (None, _) => return format!("{} {name} line {line}", self.routine.kind),
            (_, "") => "inline_code_block".to_owned(),
            _ if self.routine.language == Language::Sql => {
                return format!("SQL function \"{}\" statement {number}", schema.split_name(name).1);
            }
            _ => format!("{}({})", shown(name, schema), Vec::from_iter(self.routine.inputs().map(type_name)).join(",")),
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
