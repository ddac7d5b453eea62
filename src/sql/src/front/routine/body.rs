//! The body of a procedure as it was written: statements of SQL among those of PL/pgSQL.

use crate::front::statement::Statement;
use model::{ColumnType, Value};
use sqlparser::ast::{Expr, Query};

/// A body. Names in it are not looked up yet; `$1` is the first variable.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Body {
    /// The parameters, FOUND, the name of who calls, then what DECLARE names.
    pub variables: Vec<Variable>,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Variable {
    pub name: String,
    pub ty: ColumnType,
    /// What it begins with; parameters have what the call gives.
    pub initial: Option<Expr>,
}

/// The variable that says whether the last statement met a row.
pub const FOUND: &str = "found";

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
        /// IF, ELSIF, ...: a condition, and what is done when it is the first to hold.
        branches: Vec<(Expr, Vec<Step>)>,
        otherwise: Vec<Step>,
    },
    Raise(Raise),
    Return,
    /// Adds rows to the answer.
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
    /// What stands between the arguments: one text more than there are of these.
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
            message.extend(values.get(at).map(shown));
        }
        message
    }
}

/// A value as a text, without quotes.
pub fn shown(value: &Value) -> String {
    match value {
        Value::Text(text) => text.clone(),
        other => other.to_string(),
    }
}
