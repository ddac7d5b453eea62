//! Prepared statements, which Parse and PREPARE create under the same names.
//!
//! A prepared statement is a text with its description. Plans are not kept here, but in the instance's cache.

use super::execution::{CommandOutcome, ExecutionOptions};
use super::{Session, state_error};
use crate::backend::Parameters;
use crate::error::changed_result_error;
use model::msgpack::{Reader, write_array_len};
use model::{Code, ColumnType, Error, Result, sqlstate};
use postgres::command::{Argument, Command, SqlStatement};
use postgres::objects::{ListingGuard, ObjectKind};
use postgres::tag::Tag;
use postgres::types::{Description, Field, Format, Type};
use postgres::values::{self, Style};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The limits on the named statements of a session: their number, and their total size.
const STATEMENTS_MAX: usize = 10_000;
const BYTES_MAX: usize = 64 << 20;
/// The limits on the earlier unnamed statements that are kept: their number, and the size of each.
const RECENT_MAX: usize = 16;
const RECENT_BYTES_MAX: usize = 4 << 10;

/// A prepared statement: its text, its parsed command and its description.
pub struct Prepared {
    /// The client's whole text, including a PREPARE or DECLARE.
    pub text: Arc<str>,
    pub command: Command,
    /// The types that the client has chosen.
    given: Vec<Type>,
    pub parameters: Arc<[Type]>,
    /// The number of parameters that the text takes.
    used_count: usize,
    typed_text: Option<Arc<str>>,
    sized_parameters: Vec<(usize, ColumnType)>,
    /// None if it returns no rows, and for EXECUTE and FETCH, whose results depend on other objects.
    pub fields: Option<Arc<[Field]>>,
    /// The version of the schema in which it was described.
    described_version: u64,
    /// The last version of the schema in which it is known to have these fields, given these parameters.
    checked_version: AtomicU64,
}

impl Prepared {
    /// Creates a statement that is not described, because it has no parameters or has already run.
    pub fn of_command(text: Arc<str>, command: Command) -> Self {
        Self {
            text,
            command,
            given: Vec::new(),
            parameters: Arc::default(),
            used_count: 0,
            typed_text: None,
            sized_parameters: Vec::new(),
            fields: None,
            described_version: 0,
            checked_version: 0.into(),
        }
    }

    /// Returns the parameters of an execution, given their values as a MessagePack array.
    pub fn bind(&self, values: Vec<u8>) -> Result<Parameters> {
        self.check_sizes(&values)?;
        let (types, typed_text) = (Some(Arc::clone(&self.parameters)), self.typed_text.clone());
        let values =
            if self.used_count < self.parameters.len() { first_values(&values, self.used_count)? } else { values };
        Ok(Parameters { types, typed_text, has_fields: self.fields.is_some(), values })
    }

    fn check_sizes(&self, values: &[u8]) -> Result<()> {
        if self.sized_parameters.is_empty() {
            return Ok(());
        }
        let (mut reader, mut sized) = (Reader::new(values), self.sized_parameters.iter().peekable());
        for position in 0..reader.array_len()? {
            match sized.next_if(|(at, _)| *at == position) {
                Some((_, ty)) => _ = reader.value()?.coerce(*ty)?,
                None => _ = reader.raw()?,
            }
        }
        Ok(())
    }

    /// Whether preparing this text would give the same statement.
    fn is_current(&self, text: &str, given: &[Type], schema_version: u64) -> bool {
        *self.text == *text && self.given == given && self.described_version == schema_version
    }

    pub fn bytes(&self) -> usize {
        let fields = self.fields.as_deref().unwrap_or_default();
        self.text.len()
            + self.command.parsed_lists_bytes()
            + self.typed_text.as_deref().map_or(0, str::len)
            + size_of_val(&*self.parameters)
            + size_of_val(&*self.sized_parameters)
            + size_of_val(fields)
    }
}

#[derive(Default)]
pub struct PreparedStatements {
    unnamed: Option<Arc<Prepared>>,
    /// Earlier unnamed statements, the latest first. Many drivers parse a statement again for each execution, which then
    /// needs no call to the backend.
    recent: VecDeque<Arc<Prepared>>,
    named: HashMap<String, (Arc<Prepared>, ListingGuard)>,
    named_bytes: usize,
}

impl PreparedStatements {
    pub fn get(&self, name: &str) -> Result<Arc<Prepared>> {
        let found = if name.is_empty() { self.unnamed.as_ref() } else { self.named.get(name).map(|it| &it.0) };
        found.cloned().ok_or_else(|| {
            let message = match name {
                "" => "unnamed prepared statement does not exist".to_owned(),
                _ => format!("prepared statement \"{name}\" does not exist"),
            };
            state_error(sqlstate::INVALID_SQL_STATEMENT_NAME, message)
        })
    }

    /// Takes an earlier unnamed statement that preparing this text would give again.
    pub fn take_recent(&mut self, text: &str, given: &[Type], schema_version: u64) -> Option<Arc<Prepared>> {
        let is_same = |statement: &Arc<Prepared>| statement.is_current(text, given, schema_version);
        let last = self.unnamed.take_if(|it| is_same(it));
        last.or_else(|| self.recent.iter().position(is_same).and_then(|at| self.recent.remove(at)))
    }

    pub fn set_unnamed(&mut self, statement: Arc<Prepared>) {
        self.unnamed = Some(statement);
    }

    fn insert(&mut self, name: String, statement: Arc<Prepared>, listed: ListingGuard) -> Result<()> {
        if self.named.contains_key(&name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(state_error(sqlstate::DUPLICATE_PREPARED_STATEMENT, message));
        }
        let bytes = self.named_bytes + name.len() + statement.bytes();
        if self.named.len() >= STATEMENTS_MAX || bytes > BYTES_MAX {
            let mib = BYTES_MAX >> 20;
            let message = format!("a session has at most {STATEMENTS_MAX} prepared statements, of {mib} MiB together");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("DEALLOCATE those that are not needed"));
        }
        self.named_bytes = bytes;
        self.named.insert(name, (statement, listed));
        Ok(())
    }

    pub fn remove(&mut self, name: &str) {
        if let Some(statement) = self.unnamed.take_if(|_| name.is_empty()).filter(|it| it.bytes() <= RECENT_BYTES_MAX) {
            self.recent.truncate(RECENT_MAX - 1);
            self.recent.push_front(statement);
        } else if let Some((statement, _)) = self.named.remove(name) {
            self.named_bytes -= name.len() + statement.bytes();
        }
    }

    pub fn remove_named(&mut self) {
        *self = Self { unnamed: self.unnamed.take(), ..Self::default() };
    }
}

impl Session<'_> {
    pub(super) async fn prepare(&mut self, text: &str, command: Command, given: Vec<Type>) -> Result<Prepared> {
        let described_version = self.backend.schema_version();
        let Description { parameters, used_count, fields, typed_text, sized_parameters } =
            match (command.statement_with_parameters(), &command) {
                (Some(sql), _) => self.describe(sql, given.clone()).await?,
                (None, other) => Description {
                    parameters: given
                        .iter()
                        .map(|ty| if *ty == Type::UNSPECIFIED { Type::TEXT } else { *ty })
                        .collect(),
                    fields: if let Command::Variables(command) = other {
                        command.fields().map(Arc::from)
                    } else {
                        None
                    },
                    used_count: given.len(),
                    typed_text: None,
                    sized_parameters: Vec::new(),
                },
            };
        if parameters.len() > usize::from(u16::MAX) {
            return Err(Error::new(Code::LimitExceeded, format!("a statement has at most {} parameters", u16::MAX)));
        }
        let fields = fields.filter(|_| !matches!(command, Command::Declare(_)));
        let same_text =
            command.statement_with_parameters().map(|sql| Arc::clone(&sql.text)).filter(|same| **same == *text);
        let text = same_text.unwrap_or_else(|| text.into());
        let (parameters, checked_version) = (Arc::from(parameters), AtomicU64::new(described_version));
        Ok(Prepared {
            text,
            command,
            given,
            parameters,
            used_count,
            typed_text,
            sized_parameters,
            fields,
            described_version,
            checked_version,
        })
    }

    async fn describe(&mut self, sql: &SqlStatement, given: Vec<Type>) -> Result<Description> {
        let description = self.backend.describe(Arc::clone(&sql.text), given, self.variables());
        self.wait(description).await.map_err(|error| sql.locate(self.reword_statement_timeout(error)))
    }

    /// Checks that a change of the schema has left the statement's result as the client knows it.
    pub(super) async fn revalidate(&mut self, statement: &Prepared) -> Result<()> {
        let (Command::Sql(sql), Some(known)) = (&statement.command, &statement.fields) else { return Ok(()) };
        let version = self.backend.schema_version();
        if statement.checked_version.load(Ordering::Relaxed) == version {
            return Ok(());
        }
        let fields = Box::pin(self.describe(sql, statement.parameters.to_vec())).await?.fields.unwrap_or_default();
        let is_same =
            |(new, old): (&Field, &Field)| new.name == old.name && (new.ty, new.modifier) == (old.ty, old.modifier);
        if fields.len() != known.len() || !fields.iter().zip(known.iter()).all(is_same) {
            return Err(changed_result_error());
        }
        statement.checked_version.store(version, Ordering::Relaxed);
        Ok(())
    }

    /// The columns that a statement would return now; None if it returns no rows.
    pub(super) fn fields_of(&self, statement: &Prepared) -> Option<Arc<[Field]>> {
        match &statement.command {
            Command::Execute { name, .. } => self.statements.get(name).ok()?.fields.clone(),
            Command::Fetch(fetch) if !fetch.is_move => self.portals.get(&fetch.cursor).ok()?.fields(),
            _ => statement.fields.clone(),
        }
    }

    /// Keeps a statement under a name. `source` is the text of its PREPARE, if it has one.
    pub(super) fn add_statement(&mut self, name: String, statement: Prepared, source: Option<&Arc<str>>) -> Result<()> {
        let statement = Prepared { text: Arc::clone(source.unwrap_or(&statement.text)), ..statement };
        let parameters = Arc::clone(&statement.parameters);
        let kind = ObjectKind::Statement { parameters, is_from_sql: source.is_some() };
        let listed = self.client.objects.add(&name, Arc::clone(&statement.text), kind);
        self.statements.insert(name, Arc::new(statement), listed)
    }

    pub(super) async fn run_execute(
        &mut self,
        name: &str,
        arguments: &[Argument],
        invocation: ExecutionOptions,
    ) -> Result<CommandOutcome> {
        let statement = self.statements.get(name)?;
        if matches!(statement.command, Command::Execute { .. }) {
            return Err(Error::new(Code::Unsupported, "EXECUTE cannot run another EXECUTE"));
        }
        let parameters = match statement.parameters.len() {
            // As in PostgreSQL, a statement without parameters ignores its arguments.
            0 => Ok(Vec::new()),
            count if count == arguments.len() => self.evaluate(arguments, &statement.parameters).await,
            count => Err(wrong_count_error(name, count, arguments.len())),
        };
        let run = async {
            let parameters = statement.bind(parameters?)?;
            self.revalidate(&statement).await?;
            Box::pin(self.run_command(&statement.command, ExecutionOptions { parameters, ..invocation })).await
        };
        run.await.map_err(Error::without_position)?.with_described_fields(statement.fields.as_ref())
    }

    /// Converts the arguments of EXECUTE to its parameters by way of their text. One query computes all expressions.
    async fn evaluate(&mut self, arguments: &[Argument], types: &[Type]) -> Result<Vec<u8>> {
        let cast = |(argument, ty): (&Argument, &Type)| match argument {
            Argument::Constant(_) => None,
            // CHAR without a length would keep one character.
            Argument::Expression(text) if *ty == Type::BPCHAR => Some(format!("CAST({text} AS text)")),
            Argument::Expression(text) => Some(format!("CAST({text} AS {ty})")),
        };
        let casts: Vec<String> = arguments.iter().zip(types).filter_map(cast).collect();
        let mut computed = if casts.is_empty() { Vec::new() } else { self.compute(&casts).await? }.into_iter();
        let (style, mut out) = (self.input_style(), Vec::new());
        write_array_len(&mut out, types.len());
        for (argument, ty) in arguments.iter().zip(types) {
            let text = match argument {
                Argument::Constant(text) => Some(text.clone().into_bytes()),
                Argument::Expression(_) => computed.next().flatten(),
            };
            values::write_parameter(text.as_deref(), *ty, Format::Text, &style, &mut out)?;
        }
        Ok(out)
    }

    /// Returns the values of expressions as text that loses no digits.
    async fn compute(&mut self, expressions: &[String]) -> Result<Vec<Option<Vec<u8>>>> {
        let query = SqlStatement::new(&format!("VALUES ({})", expressions.join(", ")), Tag::SELECT);
        let CommandOutcome::Rows(_, mut rows) = self.run_sql(&query, ExecutionOptions::default()).await? else {
            return Err(Error::internal("VALUES returned no rows"));
        };
        let row = self.next_batch(&mut rows).await?.unwrap_or_default().bytes;
        let (style, mut reader) = (Style { extra_float_digits: 1, ..self.variables().style() }, Reader::new(&row));
        reader.array_len()?;
        let text_of = |field: &Field| {
            let mut text = Vec::new();
            Ok(values::write_value(&mut reader, field.ty, Format::Text, &style, &mut text)?.then_some(text))
        };
        rows.fields.iter().map(text_of).collect()
    }
}

/// Returns a MessagePack array with only the first `count` values.
fn first_values(values: &[u8], count: usize) -> Result<Vec<u8>> {
    let (mut reader, mut out) = (Reader::new(values), Vec::new());
    reader.array_len()?;
    write_array_len(&mut out, count);
    for _ in 0..count {
        out.extend_from_slice(reader.raw()?);
    }
    Ok(out)
}

fn wrong_count_error(name: &str, expected: usize, given: usize) -> Error {
    Error::new(Code::Syntax, format!("wrong number of parameters for prepared statement \"{name}\""))
        .with_detail(format!("Expected {expected} parameters but got {given}."))
}
