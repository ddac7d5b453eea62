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

use crate::body::{Body, Place};
use model::routine::{Language, Parameter, Routine};
use postgres::types::Type;

#[derive(Clone, Copy)]
pub(crate) struct CallFrame<'a> {
    pub routine: &'a Routine,
    pub body: &'a Body,
    /// The statement that is running.
    pub place: Place,
    pub caller: Option<&'a CallFrame<'a>>,
}

#[derive(Clone, Copy)]
pub(super) enum Wording {
    Own,
    Postgres,
}

fn type_name(input: &Parameter) -> String {
    input.own_type_name().map_or_else(|| Type::of_column(input.ty).0.to_string(), str::to_owned)
}

impl CallFrame<'_> {
    /// Describes this call alone.
    pub(super) fn describe(&self, wording: Wording) -> String {
        let (name, Place { line, statement }) = (self.routine.sql_name(), self.place);
        let function = match (wording, name) {
            (Wording::Own, "") => return format!("block line {line}"),
            (Wording::Own, _) => return format!("{} {name} line {line}", self.routine.kind),
            (Wording::Postgres, "") => "inline_code_block".to_owned(),
            (Wording::Postgres, _) if self.routine.language == Language::Sql => {
                let earlier = self.body.block.steps.iter().take_while(|step| step.place.line < line).count();
                return format!("SQL function \"{name}\" statement {}", earlier + 1);
            }
            (Wording::Postgres, _) => {
                format!("{name}({})", self.routine.inputs().map(type_name).collect::<Vec<_>>().join(","))
            }
        };
        match statement {
            Place::BLOCK => {
                format!("PL/pgSQL function {function} line {line} during statement block local variable initialization")
            }
            _ => format!("PL/pgSQL function {function} line {line} at {statement}"),
        }
    }

    /// Describes this call and those around it, one in a line.
    pub(super) fn describe_stack(&self, wording: Wording) -> String {
        let frames = std::iter::successors(Some(self), |frame| frame.caller);
        frames.map(|frame| frame.describe(wording)).collect::<Vec<_>>().join("\n")
    }
}
