//! Tells the statements that a session runs by itself from those that it passes to the SQL engine, and parses the former.

mod cursors;
#[cfg(test)]
mod tests;

pub use cursors::{CursorDeclaration, Fetch, FetchDirection};

use crate::control::{self, Control};
use crate::refusals;
use crate::split::has_more_tokens_than;
use crate::tag::Tag;
use crate::types::Type;
use crate::variables;
use crate::words::Words;
use model::{Code, Error, Result, sqlstate};
use std::sync::Arc;

/// The maximum number of tokens in a session command, because a parsed list takes far more memory than its text. The
/// SQL engine's limit on a text admits no more tokens either.
const TOKENS_MAX: usize = 1 << 20;

/// A statement of a PostgreSQL client: one that its session runs by itself, or one for the SQL engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Empty,
    Sql(SqlStatement),
    Copy(SqlStatement),
    Control(Control, SqlStatement),
    /// COMMIT or ROLLBACK with AND CHAIN.
    Chain(Control),
    Variables(variables::Command),
    Prepare {
        name: String,
        types: Vec<Type>,
        body: SqlStatement,
        /// The whole statement.
        text: Arc<str>,
    },
    Execute {
        name: String,
        arguments: Vec<Argument>,
    },
    /// None stands for ALL, here and in `Close`.
    Deallocate(Option<String>),
    Declare(CursorDeclaration),
    Fetch(Fetch),
    Close(Option<String>),
    DiscardAll,
    DiscardSequences,
    DiscardTemporary,
    /// UNLISTEN, which pools send for every connection. Only a session that has run LISTEN passes it on.
    Unlisten(SqlStatement),
    /// DISCARD of something that no session has.
    NothingToDo(&'static str),
}

/// An argument of EXECUTE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Argument {
    /// The value of a string constant, or the digits of a whole number.
    Constant(String),
    Expression(String),
}

/// A statement for the SQL engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlStatement {
    pub text: Arc<str>,
    pub tag: Tag,
    pub is_schema_change: bool,
    /// The number of characters of the enclosing statement that precede the text.
    pub offset: u32,
}

impl SqlStatement {
    pub fn new(text: &str, tag: Tag) -> Self {
        Self { text: text.into(), tag, is_schema_change: false, offset: 0 }
    }

    /// Makes the position of an error in the text relative to the enclosing statement.
    pub fn locate(&self, error: Error) -> Error {
        match error.position() {
            Some(position) => error.with_position(position.saturating_add(self.offset)),
            None => error,
        }
    }

    /// Returns the rest of a statement such as PREPARE, if it is a query, INSERT, UPDATE, DELETE or MERGE.
    fn body(text: &str, words: Words<'_>) -> Option<Self> {
        let body = words.rest();
        let offset = text[..text.len() - body.len()].chars().count() as u32;
        Some(Self { offset, ..Self::new(body, Tag::of_data_statement(body)?) })
    }
}

impl Command {
    /// Parses a text that has one statement, without a semicolon at its end.
    ///
    /// Errors: `Syntax` and `Unsupported`, but never for a statement that the SQL engine parses; `LimitExceeded`.
    pub fn parse(text: &str) -> Result<Self> {
        if let Some(tag) = Tag::of_data_statement(text) {
            let is_schema_change = tag == Tag::SELECT && control::is_select_into(text);
            return Ok(Self::Sql(SqlStatement { is_schema_change, ..SqlStatement::new(text, tag) }));
        }
        if has_more_tokens_than(text.as_bytes(), TOKENS_MAX) {
            return Err(Error::new(Code::LimitExceeded, format!("a statement has at most {TOKENS_MAX} tokens")));
        }
        if let Some(command) = variables::parse(text) {
            return command.map(Self::Variables);
        }
        if let Some(end) = chained_end(text) {
            return Ok(Self::Chain(end));
        }
        if let Some(control) = control::parse(text).transpose()? {
            let sql = SqlStatement::new(text, control_tag(&control, text));
            return Ok(Self::Control(control, sql));
        }
        let mut words = Words::new(text);
        let command = match words.skip().to_ascii_lowercase().as_str() {
            "" => Self::Empty,
            "copy" => return Ok(Self::Copy(SqlStatement::new(text, Tag::counting("COPY")))),
            "prepare" => return prepare(text, words),
            "declare" => return cursors::parse_declare(text, words).map(Self::Declare),
            "execute" => Self::Execute { name: words.name()?, arguments: arguments(&mut words)? },
            "deallocate" => deallocate(&mut words)?,
            "fetch" => Self::Fetch(cursors::parse_fetch(&mut words)?),
            "move" => Self::Fetch(Fetch { is_move: true, ..cursors::parse_fetch(&mut words)? }),
            "close" => Self::Close(name_or_all(&mut words)?),
            "discard" => discard(&mut words)?,
            "unlisten" => {
                if !words.take_symbol('*') {
                    words.name()?;
                }
                Self::Unlisten(SqlStatement::new(text, Tag::plain("UNLISTEN")))
            }
            "create" | "alter" | "drop" if words.take_any(&["publication", "subscription"]) => {
                return Err(refusals::replication_error());
            }
            _ => {
                let sql = SqlStatement::new(text, Tag::of_utility_statement(text));
                return Ok(Self::Sql(SqlStatement { is_schema_change: control::is_schema_change(text), ..sql }));
            }
        };
        if words.is_at_end() { Ok(command) } else { words.expected("the end of the statement") }
    }

    /// Whether a failed transaction accepts the command.
    pub fn is_allowed_in_failed_transaction(&self) -> bool {
        match self {
            Self::Control(control, _) => {
                matches!(control, Control::Commit | Control::Rollback | Control::RollbackTo(_))
            }
            other => matches!(other, Self::Empty | Self::Chain(_)),
        }
    }

    /// The size of its parsed lists, which can be many times that of their text.
    pub fn parsed_lists_bytes(&self) -> usize {
        match self {
            Self::Execute { arguments, .. } => size_of_val(arguments.as_slice()),
            Self::Control(Control::SetConstraints { names: Some(names), .. }, _) => size_of_val(names.as_slice()),
            Self::Variables(variables::Command::Set { assignments, .. }) => size_of_val(assignments.as_slice()),
            _ => 0,
        }
    }

    /// The statement that the command's parameters belong to.
    pub fn statement_with_parameters(&self) -> Option<&SqlStatement> {
        match self {
            Self::Sql(sql) | Self::Declare(CursorDeclaration { query: sql, .. }) => Some(sql),
            _ => None,
        }
    }
}

fn chained_end(text: &str) -> Option<Control> {
    let mut words = Words::new(text);
    let end = match words.take_any(&["commit", "end"]) {
        true => Control::Commit,
        false => words.take_any(&["rollback", "abort"]).then_some(Control::Rollback)?,
    };
    words.take_any(&["transaction", "work"]);
    (words.take_all(&["and", "chain"]) && words.is_at_end()).then_some(end)
}

fn control_tag(control: &Control, text: &str) -> Tag {
    Tag::plain(match control {
        Control::Begin(_) if Words::new(text).take("start") => "START TRANSACTION",
        Control::Begin(_) => "BEGIN",
        Control::Commit => "COMMIT",
        Control::Rollback | Control::RollbackTo(_) => "ROLLBACK",
        Control::Savepoint(_) => "SAVEPOINT",
        Control::Release(_) => "RELEASE",
        Control::SetTransaction(_) | Control::SetSnapshot(_) | Control::SetLockTimeout(_) => "SET",
        Control::SetConstraints { .. } => "SET CONSTRAINTS",
    })
}

fn prepare(text: &str, mut words: Words<'_>) -> Result<Command> {
    let (name, mut types) = (words.name()?, Vec::new());
    if words.take_symbol('(') {
        while types.is_empty() || words.take_symbol(',') {
            types.push(type_name(&mut words)?);
        }
        if !words.take_symbol(')') {
            return words.expected(", or )");
        }
    }
    if !words.take("as") {
        return words.expected("AS");
    }
    match SqlStatement::body(text, words) {
        Some(body) => Ok(Command::Prepare { name, types, body, text: text.into() }),
        None => words.expected("SELECT, INSERT, UPDATE, DELETE or VALUES"),
    }
}

/// Parses the type of a parameter. As in PostgreSQL, a length or precision has no effect there.
fn type_name(words: &mut Words<'_>) -> Result<Type> {
    if words.take("pg_catalog") && !words.take_symbol('.') {
        return words.expected(".");
    }
    let mut name = words.name()?;
    loop {
        if words.rest().starts_with('(') {
            words.skip();
        } else if words.take_symbol('[') {
            words.number();
            if !words.take_symbol(']') {
                return words.expected("]");
            }
            name += "[]";
        } else if !words.peek().is_empty() {
            name.push(' ');
            name += &words.name()?;
        } else {
            let unknown = || format!("type \"{name:.64}\" does not exist");
            return Type::by_name(&name)
                .ok_or_else(|| Error::precise(Code::InvalidStatement, sqlstate::UNDEFINED_OBJECT, unknown()));
        }
    }
}

fn arguments(words: &mut Words<'_>) -> Result<Vec<Argument>> {
    let mut arguments = Vec::new();
    if !words.take_symbol('(') {
        return Ok(arguments);
    }
    while arguments.is_empty() || words.take_symbol(',') {
        arguments.push(argument(words)?);
    }
    if words.take_symbol(')') { Ok(arguments) } else { words.expected(", or )") }
}

fn argument(words: &mut Words<'_>) -> Result<Argument> {
    let (mut start, mut brackets) = (*words, 0_usize);
    while !words.is_at_end() && (brackets > 0 || !words.rest().starts_with([',', ')'])) {
        match words.skip() {
            "[" => brackets += 1,
            "]" => brackets = brackets.saturating_sub(1),
            _ => {}
        }
    }
    let text = &start.rest()[..start.rest().len() - words.rest().len()];
    if text.is_empty() {
        return words.expected("an expression");
    }
    let is_whole = |number: &&str| !number.contains('.') && (*number == "0" || !number.starts_with('0'));
    let constant = start.string().or_else(|| start.number().filter(is_whole).map(str::to_owned));
    let constant = constant.filter(|_| start.rest().len() == words.rest().len());
    Ok(constant.map_or_else(|| Argument::Expression(text.to_owned()), Argument::Constant))
}

/// Parses `[PREPARE] name`. The name may itself be `prepare`.
fn deallocate(words: &mut Words<'_>) -> Result<Command> {
    if words.take("prepare") && words.is_at_end() {
        return Ok(Command::Deallocate(Some("prepare".into())));
    }
    name_or_all(words).map(Command::Deallocate)
}

fn name_or_all(words: &mut Words<'_>) -> Result<Option<String>> {
    if words.take("all") { Ok(None) } else { words.name().map(Some) }
}

fn discard(words: &mut Words<'_>) -> Result<Command> {
    if words.take("all") {
        Ok(Command::DiscardAll)
    } else if words.take("plans") {
        Ok(Command::NothingToDo("DISCARD PLANS"))
    } else if words.take("sequences") {
        Ok(Command::DiscardSequences)
    } else if words.take_any(&["temp", "temporary"]) {
        Ok(Command::DiscardTemporary)
    } else {
        words.expected("ALL, PLANS, SEQUENCES or TEMP")
    }
}
