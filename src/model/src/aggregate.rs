//! Users' aggregates: routines that fold the rows of a group into a state, with one call of a function for each row.

use crate::routine::signature_type;
use crate::types::ColumnType;
use serde::{Deserialize, Serialize};

/// The clauses of CREATE AGGREGATE. The arguments and the result are those of its `Routine`. Since format 14.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Aggregate {
    /// SFUNC: takes the state and the arguments of a row, and returns the next state.
    pub transition: Transition,
    /// STYPE
    pub state: ColumnType,
    /// INITCOND: the text of the first state. Without it, that is NULL.
    pub initial: Option<String>,
    /// FINALFUNC, by its name in the catalog: turns the last state into the result.
    pub final_function: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transition {
    /// A user's function, by its name in the catalog.
    Function(String),
    /// One of `BUILT_IN_TRANSITIONS`, by its name.
    BuiltIn(String),
}

/// A function of PostgreSQL that can be a transition function. Most of them cannot be called otherwise.
#[derive(Clone, Copy, Debug)]
pub struct BuiltInTransition {
    pub name: &'static str,
    /// The type of the state as `signature_type` names it; empty for any array.
    state: &'static str,
    pub operation: Operation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Adds an element to an array.
    Append,
    /// Joins two arrays, or two texts.
    Concatenate,
    /// An SQL expression of the state `$1` and a value `$2` of the same type.
    Binary(&'static str),
    /// An SQL expression of the state alone.
    Unary(&'static str),
}

const ADD: Operation = Operation::Binary("$1 + $2");
const MULTIPLY: Operation = Operation::Binary("$1 * $2");
const LARGER: Operation = Operation::Binary("greatest($1, $2)");
const SMALLER: Operation = Operation::Binary("least($1, $2)");

const fn built_in(name: &'static str, state: &'static str, operation: Operation) -> BuiltInTransition {
    BuiltInTransition { name, state, operation }
}

pub const BUILT_IN_TRANSITIONS: &[BuiltInTransition] = &[
    built_in("array_append", "", Operation::Append),
    built_in("array_cat", "", Operation::Concatenate),
    built_in("textcat", "text", Operation::Concatenate),
    built_in("jsonb_concat", "jsonb", Operation::Binary("$1 || $2")),
    built_in("booland_statefunc", "boolean", Operation::Binary("$1 AND $2")),
    built_in("boolor_statefunc", "boolean", Operation::Binary("$1 OR $2")),
    built_in("int8inc", "bigint", Operation::Unary("$1 + 1")),
    built_in("int4pl", "integer", ADD),
    built_in("int8pl", "bigint", ADD),
    built_in("float8pl", "double precision", ADD),
    built_in("numeric_add", "numeric", ADD),
    built_in("int4mul", "integer", MULTIPLY),
    built_in("int8mul", "bigint", MULTIPLY),
    built_in("float8mul", "double precision", MULTIPLY),
    built_in("numeric_mul", "numeric", MULTIPLY),
    built_in("int4larger", "integer", LARGER),
    built_in("int8larger", "bigint", LARGER),
    built_in("int4smaller", "integer", SMALLER),
    built_in("int8smaller", "bigint", SMALLER),
];

impl Aggregate {
    /// The users' functions that it calls, by their names in the catalog.
    pub fn functions(&self) -> impl Iterator<Item = &String> {
        let transition = if let Transition::Function(name) = &self.transition { Some(name) } else { None };
        transition.into_iter().chain(&self.final_function)
    }
}

impl BuiltInTransition {
    pub fn find(name: &str) -> Option<Self> {
        BUILT_IN_TRANSITIONS.iter().find(|known| known.name == name).copied()
    }

    /// Those of arrays take NULL for an empty array.
    pub fn is_strict(self) -> bool {
        !self.state.is_empty()
    }

    /// Whether it takes this state, and arguments whose types `signature_type` names so.
    pub fn takes(self, state: ColumnType, arguments: &[String]) -> bool {
        let expected = match self.operation {
            Operation::Append => vec![signature_type(state.scalar())],
            Operation::Concatenate | Operation::Binary(_) => vec![signature_type(state)],
            Operation::Unary(_) => Vec::new(),
        };
        let takes_state =
            if self.state.is_empty() { state.element().is_some() } else { signature_type(state) == self.state };
        takes_state && arguments == expected
    }
}
