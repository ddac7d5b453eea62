//! The syntax tree of a procedure body: PL/pgSQL statements with embedded SQL.

use crate::front::statement::Statement;
use model::{Code, ColumnType, Error, Value, sqlstate};
use postgres::conditions;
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
        value: Box<Expr>,
    },
    If {
        /// IF, ELSIF, ...: each condition, and the steps to run if it is the first that holds.
        branches: Vec<(Expr, Vec<Step>)>,
        otherwise: Vec<Step>,
    },
    Raise(Box<Raise>),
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
        Statement::Compound(compound) => {
            compound.result().is_some_and(|main| !main.is_change() || has_returning(&main.statement))
        }
        _ => false,
    }
}

/// RAISE EXCEPTION
#[derive(Clone, Debug, PartialEq)]
pub struct Raise {
    /// The message fragments around the arguments: one more than there are arguments, or none without a message.
    pub texts: Vec<String>,
    pub arguments: Vec<Expr>,
    /// Each occurs at most once. A condition name or SQLSTATE in place of the message is the option ERRCODE.
    pub options: Vec<(RaiseOption, Expr)>,
}

/// An option after USING.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaiseOption {
    Errcode,
    Message,
    Detail,
    Hint,
}

impl Raise {
    pub fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.arguments.iter().chain(self.options.iter().map(|(_, expr)| expr))
    }

    /// Builds the error from the values of the expressions. Its code is always `Procedure`: ERRCODE sets only the
    /// SQLSTATE. An invalid option is reported in the SQLSTATE and the detail, so that the message is not lost.
    pub fn error(texts: &[String], values: &[Value], options: &[(RaiseOption, Value)]) -> Error {
        let option = |wanted: RaiseOption| {
            options.iter().find(|(option, value)| *option == wanted && !value.is_null()).map(|it| display_text(&it.1))
        };
        let (errcode, detail) = (option(RaiseOption::Errcode), option(RaiseOption::Detail));
        let mut message = String::new();
        for (at, text) in texts.iter().enumerate() {
            message.push_str(text);
            message.extend(values.get(at).map(display_text));
        }
        if texts.is_empty() {
            let given = option(RaiseOption::Message).or_else(|| errcode.clone());
            message = given.unwrap_or_else(|| sqlstate::RAISE_EXCEPTION.to_owned());
        }
        // IPROTO has no field for a detail, so it shows that in place of a missing hint.
        let hint = option(RaiseOption::Hint).or_else(|| detail.clone());
        let error = detail.into_iter().fold(Error { hint, ..Error::new(Code::Procedure, message) }, Error::with_detail);
        if options.iter().any(|(_, value)| value.is_null()) {
            return error.with_sqlstate(sqlstate::NULL_VALUE_NOT_ALLOWED).with_detail("an option of RAISE is NULL");
        }
        let Some(errcode) = errcode else { return error };
        match conditions::sqlstate_of(&errcode) {
            Some(known) => error.with_sqlstate(known),
            None => error
                .with_sqlstate(sqlstate::UNDEFINED_OBJECT)
                .with_detail(format!("ERRCODE \"{errcode:.64}\" is neither a SQLSTATE nor the name of a condition")),
        }
    }
}

/// Formats a value as a string, without quotes.
pub fn display_text(value: &Value) -> String {
    match value {
        Value::Text(text) => text.clone(),
        other => other.to_string(),
    }
}
