//! RAISE, which builds an error or a notice, and the conditions by which a handler selects errors.

use model::{Code, Error, Result, Value, sqlstate};
use postgres::conditions;
use postgres::session::Severity;
use sql_syntax::PUBLIC_SCHEMA;

/// A RAISE statement whose expressions have the type `E`.
#[derive(Clone, Debug, PartialEq)]
pub struct Raise<E> {
    /// None for EXCEPTION.
    pub severity: Option<Severity>,
    /// The message fragments around the arguments: one more than there are arguments, or none without a message.
    pub texts: Vec<String>,
    pub arguments: Vec<E>,
    /// Each occurs at most once. A condition name or SQLSTATE in place of the message is the option ERRCODE.
    pub options: Vec<(RaiseOption, E)>,
}

/// An option after USING.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaiseOption {
    Errcode,
    Message,
    Detail,
    Hint,
    Schema,
    Table,
    Column,
    Constraint,
}

impl<E> Raise<E> {
    pub fn expressions(&self) -> impl Iterator<Item = &E> {
        self.arguments.iter().chain(self.options.iter().map(|(_, expr)| expr))
    }
}

/// Builds the error of RAISE EXCEPTION from the values of its expressions.
pub fn raised_error(texts: &[String], values: &[Value], options: &[(RaiseOption, Value)]) -> Error {
    raised_message(None, texts, values, options).unwrap_or_else(|invalid| invalid)
}

/// Builds an error or a notice. Its code is always `Procedure`: ERRCODE sets only the SQLSTATE.
///
/// Errors: the same message for an invalid option, which is then reported in the SQLSTATE and the detail.
pub fn raised_message(
    severity: Option<Severity>,
    texts: &[String],
    values: &[Value],
    options: &[(RaiseOption, Value)],
) -> Result<Error> {
    let option = |wanted: RaiseOption| {
        options.iter().find(|(option, value)| *option == wanted && !value.is_null()).map(|it| display_text(&it.1))
    };
    let (errcode, detail) = (option(RaiseOption::Errcode), option(RaiseOption::Detail));
    let usual_state = match severity {
        None => sqlstate::RAISE_EXCEPTION,
        Some(Severity::Warning) => sqlstate::WARNING,
        Some(_) => sqlstate::SUCCESSFUL_COMPLETION,
    };
    let mut message = String::new();
    for (at, text) in texts.iter().enumerate() {
        message.push_str(text);
        message.extend(values.get(at).map(display_text));
    }
    if texts.is_empty() {
        message = option(RaiseOption::Message).or_else(|| errcode.clone()).unwrap_or_else(|| usual_state.to_owned());
    }
    // IPROTO has no field for a detail, so it shows that in place of the missing hint of an error.
    let hint = option(RaiseOption::Hint).or_else(|| detail.clone().filter(|_| severity.is_none()));
    let table = option(RaiseOption::Table).map(|table| match option(RaiseOption::Schema) {
        Some(schema) if schema != PUBLIC_SCHEMA => format!("{schema}.{table}"),
        _ => table,
    });
    let error = Error { hint, ..Error::new(Code::Procedure, message) };
    let error = detail.into_iter().fold(error, Error::with_detail);
    let error = table.into_iter().fold(error, Error::with_table);
    let error = option(RaiseOption::Column).into_iter().fold(error, Error::with_column);
    let error = option(RaiseOption::Constraint).into_iter().fold(error, Error::with_constraint);
    if options.iter().any(|(_, value)| value.is_null()) {
        return Err(error.with_sqlstate(sqlstate::NULL_VALUE_NOT_ALLOWED).with_detail("an option of RAISE is NULL"));
    }
    let Some(errcode) = errcode else {
        return Ok(if severity.is_some() { error.with_sqlstate(usual_state) } else { error });
    };
    match conditions::sqlstate_of(&errcode) {
        Some(known) => Ok(error.with_sqlstate(known)),
        None => Err(error
            .with_sqlstate(sqlstate::UNDEFINED_OBJECT)
            .with_detail(format!("ERRCODE \"{errcode:.64}\" is neither a SQLSTATE nor the name of a condition"))),
    }
}

/// Formats a value as a string, without quotes.
pub fn display_text(value: &Value) -> String {
    match value {
        Value::Text(text) => text.clone(),
        other => other.to_string(),
    }
}

/// A condition after WHEN in an EXCEPTION section.
#[derive(Debug)]
pub enum Condition {
    Others,
    /// A SQLSTATE. One that ends in `000` stands for its whole class.
    Sqlstate(String),
}

impl Condition {
    pub fn matches(&self, state: &str) -> bool {
        match self {
            Self::Others => ![sqlstate::QUERY_CANCELED, sqlstate::ASSERT_FAILURE].contains(&state),
            Self::Sqlstate(own) => own.strip_suffix("000").map_or(own == state, |class| state.starts_with(class)),
        }
    }
}
