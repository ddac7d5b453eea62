//! Basic bodies: one block with scalar variables of built-in types, assignments, IF, RAISE EXCEPTION and static SQL.
//!
//! Only the basic body of a procedure or a DO block can become a script. Nothing in it can change the meaning of a name,
//! so all its variables are replaced by placeholders in advance (`expand::variables`), and its statements are checked
//! when the procedure is created.

use super::raise::Raise;
use crate::statement::Statement;
use model::ColumnType;
use sqlparser::ast::{Expr, Query};

/// A basic body. `$1` is the first variable.
#[derive(Debug)]
pub struct Body {
    /// The parameters, FOUND, CURRENT_USER, and then the declared variables.
    pub variables: Vec<Variable>,
    pub steps: Vec<Step>,
    /// Whether a statement of PL/pgSQL returns rows that have no destination, which no other body may have.
    pub drops_rows: bool,
}

#[derive(Debug)]
pub struct Variable {
    pub ty: ColumnType,
    /// The initial value. Parameters get theirs from the call.
    pub initial: Option<Expr>,
}

#[derive(Debug)]
pub enum Step {
    Statement {
        statement: Box<Statement>,
        into: Option<IntoTarget>,
    },
    Assign {
        to: usize,
        value: Box<Expr>,
    },
    If {
        /// IF, ELSIF, ...: each condition, and the steps to run if it is the first that holds.
        branches: Vec<(Expr, Vec<Step>)>,
        otherwise: Vec<Step>,
    },
    Raise(Box<Raise<Expr>>),
    Return,
    /// Adds rows to the result.
    ReturnQuery(Box<Query>),
}

/// The variables that take the first row of a statement.
#[derive(Debug)]
pub struct IntoTarget {
    pub variables: Vec<usize>,
    /// Anything but one row is an error.
    pub is_strict: bool,
}
