//! The syntax tree of a procedure body: PL/pgSQL statements with embedded SQL.

use crate::front::statement::Statement;
use model::{ColumnType, Value};
use sqlparser::ast::{Expr, Query};

/// A parsed body. Its names are not resolved yet; `$1` is the first variable.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Body {
    /// The parameters, FOUND, CURRENT_USER, and then the declared variables.
    pub variables: Vec<Variable>,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Variable {
    pub name: String,
    pub ty: ColumnType,
    /// The initial value. Parameters get theirs from the call.
    pub initial: Option<Expr>,
}

/// The variable that says whether the last statement found a row.
pub const FOUND_VARIABLE: &str = "found";

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Statement {
        statement: Box<Statement>,
        into: Option<IntoTarget>,
    },
    Assign {
        to: usize,
        value: Expr,
    },
    If {
        /// IF, ELSIF, ...: each condition, and the steps to run if it is the first that holds.
        branches: Vec<(Expr, Vec<Step>)>,
        otherwise: Vec<Step>,
    },
    Raise(Raise),
    Return,
    /// Adds rows to the result.
    ReturnQuery(Box<Query>),
}

/// The variables that take the first row of a statement.
#[derive(Clone, Debug, PartialEq)]
pub struct IntoTarget {
    pub variables: Vec<usize>,
    /// Anything but one row is an error.
    pub is_strict: bool,
}

/// Whether a statement changes rows and returns them.
pub fn has_returning(statement: &Statement) -> bool {
    match statement {
        Statement::Insert(insert) => insert.returning.is_some(),
        Statement::Update(update) => update.returning.is_some(),
        Statement::Delete(delete) => delete.returning.is_some(),
        _ => false,
    }
}

/// RAISE EXCEPTION
#[derive(Clone, Debug, PartialEq)]
pub struct Raise {
    /// The message fragments around the arguments: one more than there are arguments.
    pub texts: Vec<String>,
    pub arguments: Vec<Expr>,
    pub hint: Option<Expr>,
}

impl Raise {
    /// The message with these values in it.
    pub fn message(texts: &[String], values: &[Value]) -> String {
        let mut message = String::new();
        for (at, text) in texts.iter().enumerate() {
            message.push_str(text);
            message.extend(values.get(at).map(display_text));
        }
        message
    }
}

/// Formats a value as a string, without quotes.
pub fn display_text(value: &Value) -> String {
    match value {
        Value::Text(text) => text.clone(),
        other => other.to_string(),
    }
}
