//! The extended query protocol: Parse, Bind, Describe, Execute and Close. The statements up to a Sync form one implicit
//! transaction.

use super::execution::{CommandOutcome, ExecutionOptions};
use super::messages::{self, BodylessMessage};
use super::portals::{Portal, PortalState};
use super::prepared::Prepared;
use super::simple::with_leading_comments;
use super::{Session, state_error};
use crate::error::protocol_violation;
use model::msgpack::write_array_len;
use model::{Code, Error, Result, sqlstate};
use pgwire::messages::extendedquery::{Bind, Close, Describe, Execute, Parse};
use postgres::command::Command;
use postgres::control::Control;
use postgres::errors::shift_position_by_prefix;
use postgres::objects::ObjectKind;
use postgres::split::Statements;
use postgres::types::{Format, Type};
use postgres::values;
use std::sync::Arc;

/// The byte with which Describe and Close name a prepared statement instead of a portal.
const STATEMENT: u8 = b'S';

impl Session<'_> {
    pub(super) async fn on_parse(&mut self, parse: Parse) -> Result<()> {
        let (name, text) = (parse.name.unwrap_or_default(), parse.query);
        let given: Vec<Type> = parse.type_oids.into_iter().map(Type).collect();
        self.client.activity.begin_statement(&text);
        if name.is_empty() {
            let recent = self.statements.take_recent(&text, &given, self.backend.schema_version());
            self.statements.remove("");
            let statement = match recent {
                Some(same) => self.check_not_failed(&same.command).map(|()| same)?,
                None => Arc::new(Box::pin(self.parse_statement(&text, given)).await?),
            };
            self.statements.set_unnamed(statement);
        } else {
            let statement = Box::pin(self.parse_statement(&text, given)).await?;
            self.add_statement(name, statement, None)?;
        }
        messages::write_bodyless(self.transport.output(), BodylessMessage::ParseComplete);
        Ok(())
    }

    async fn parse_statement(&mut self, text: &str, given: Vec<Type>) -> Result<Prepared> {
        let mut statements = Statements::new(text);
        let (start, statement) = statements.next().unwrap_or((text.len(), ""));
        if !statements.is_empty() {
            return Err(Error::new(Code::Syntax, "cannot insert multiple commands into a prepared statement"));
        }
        let (prefix, statement) = with_leading_comments(text, start, statement);
        let command = Command::parse(statement).map_err(|error| shift_position_by_prefix(error, prefix))?;
        self.check_not_failed(&command)?;
        self.prepare(text, command, given).await.map_err(|error| shift_position_by_prefix(error, prefix))
    }

    pub(super) async fn on_bind(&mut self, bind: Bind) -> Result<()> {
        let statement = self.statements.get(bind.statement_name.as_deref().unwrap_or_default())?;
        self.check_not_failed(&statement.command)?;
        let values = self.read_parameters(&bind, &statement.parameters)?;
        self.revalidate(&statement).await?;
        let formats = read_formats(&bind.result_column_format_codes)?;
        if formats.len() > 1
            && let Some(fields) = self.fields_of(&statement).filter(|fields| fields.len() != formats.len())
        {
            let (formats, columns) = (formats.len(), fields.len());
            let message = format!("bind message has {formats} result formats but query has {columns} columns");
            return Err(protocol_violation(message));
        }
        let name = bind.portal_name.unwrap_or_default();
        let mut portal = Portal::new(statement, formats, PortalState::Bound(values), self.transaction.savepoints.len());
        if !name.is_empty() {
            self.portals.check_can_add(&name)?;
            let kind = ObjectKind::Cursor { is_holdable: false, is_binary: false };
            portal.listed = Some(self.client.objects.add(&name, Arc::clone(&portal.statement.text), kind));
        }
        self.portals.insert(name, portal);
        messages::write_bodyless(self.transport.output(), BodylessMessage::BindComplete);
        Ok(())
    }

    /// Converts the parameters to a MessagePack array.
    fn read_parameters(&self, bind: &Bind, types: &[Type]) -> Result<Vec<u8>> {
        let (formats, count) = (read_formats(&bind.parameter_format_codes)?, bind.parameters.len());
        if formats.len() > 1 && formats.len() != count {
            let message = format!("bind message has {} parameter formats but {count} parameters", formats.len());
            return Err(protocol_violation(message));
        }
        if count != types.len() {
            let (name, required) = (bind.statement_name.as_deref().unwrap_or_default(), types.len());
            let message = format!(
                "bind message supplies {count} parameters, but prepared statement \"{name}\" requires {required}"
            );
            return Err(protocol_violation(message));
        }
        if count == 0 {
            return Ok(Vec::new());
        }
        let (style, mut out) =
            (self.input_style().with_encoding(self.transport.encoding), Vec::with_capacity(16 * count));
        write_array_len(&mut out, count);
        for (at, (value, ty)) in bind.parameters.iter().zip(types).enumerate() {
            values::write_parameter(value.as_deref(), *ty, Format::of_column(&formats, at), &style, &mut out)
                .map_err(|error| error.with_context(format!("parameter ${}", at + 1)))?;
        }
        Ok(out)
    }

    pub(super) async fn on_describe(&mut self, describe: Describe) -> Result<()> {
        let name = describe.name.as_deref().unwrap_or_default();
        if describe.target_type != STATEMENT {
            let portal = self.portals.get(name).map_err(|error| self.failed_transaction_error_or(error))?;
            let fields = portal.fields().or_else(|| self.fields_of(&portal.statement));
            if fields.is_some() {
                self.check_not_failed(&portal.statement.command)?;
            }
            messages::write_row_description(
                self.transport.encoding,
                self.transport.output(),
                fields.as_deref(),
                &portal.formats,
            );
            return Ok(());
        }
        let statement = self.statements.get(name)?;
        let fields = self.fields_of(&statement);
        if fields.is_some() {
            self.check_not_failed(&statement.command)?;
            self.revalidate(&statement).await?;
        }
        messages::write_parameter_description(self.transport.output(), &statement.parameters);
        messages::write_row_description(self.transport.encoding, self.transport.output(), fields.as_deref(), &[]);
        Ok(())
    }

    pub(super) async fn on_execute(&mut self, execute: Execute) -> Result<()> {
        let name = execute.name.unwrap_or_default();
        let rows_max = u64::try_from(execute.max_rows).ok().filter(|rows| *rows > 0).unwrap_or(u64::MAX);
        // A portal that fails is not put back.
        let mut portal = self.portals.take(&name).map_err(|error| self.failed_transaction_error_or(error))?;
        if let Err(error) = self.check_not_failed(&portal.statement.command) {
            self.portals.insert(name, portal);
            return Err(error);
        }
        if portal.statement.command == Command::Empty {
            messages::write_bodyless(self.transport.output(), BodylessMessage::EmptyQuery);
        } else {
            self.client.activity.check()?;
            self.begin_statement(&portal.statement.text);
            self.run_portal(&name, &mut portal, rows_max).await?;
        }
        if !self.has_ended_itself(&portal) {
            self.portals.insert(name, portal);
        }
        Ok(())
    }

    /// Whether a portal that has just run has ended the transaction or the savepoint in which it was created.
    fn has_ended_itself(&self, portal: &Portal) -> bool {
        match &portal.statement.command {
            Command::Control(Control::Commit | Control::Rollback, _) | Command::Chain(_) => true,
            Command::Control(Control::RollbackTo(_), _) => portal.savepoints >= self.transaction.savepoints.len(),
            _ => false,
        }
    }

    async fn run_portal(&mut self, name: &str, portal: &mut Portal, rows_max: u64) -> Result<()> {
        match &mut portal.progress {
            PortalState::Bound(values) => {
                // The schema may have changed since Bind, and a change of rows must not fail after it has committed.
                self.revalidate(&portal.statement).await?;
                let parameters = portal.statement.bind(std::mem::take(values))?;
                let is_last = self.is_sync_next(&portal.statement.command).await?;
                let invocation = ExecutionOptions { parameters, is_last, is_resumable: rows_max != u64::MAX };
                let outcome = self.run_command(&portal.statement.command, invocation).await?;
                portal.progress =
                    PortalState::Started(outcome.with_described_fields(portal.statement.fields.as_ref())?);
            }
            PortalState::Started(CommandOutcome::Done(..)) => {
                let message = format!("portal \"{name}\" cannot be run");
                return Err(state_error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            PortalState::Started(_) => {}
        }
        let PortalState::Started(outcome) = &mut portal.progress else { return Ok(()) };
        let (tag, count, is_suspended) = match outcome {
            CommandOutcome::Done(tag, count) => (tag, *count, false),
            CommandOutcome::Rows(tag, rows) => {
                let count = self.send_rows(rows, Some(&portal.formats), rows_max).await?;
                (tag, count, count == rows_max)
            }
            CommandOutcome::Fetch(tag, cursor, left) => {
                let count = self.read_cursor(cursor, Some(&portal.formats), rows_max.min(*left)).await?;
                *left -= count;
                (tag, count, count == rows_max)
            }
        };
        self.send_notices();
        match is_suspended {
            true => messages::write_bodyless(self.transport.output(), BodylessMessage::PortalSuspended),
            false => messages::write_command_complete(self.transport.output(), tag, count),
        }
        Ok(())
    }

    /// Whether the implicit transaction ends after this Execute. The client can expect no answer before it has sent
    /// another message, so waiting for that delays nothing. COPY FROM is different: it asks for its data at once.
    async fn is_sync_next(&mut self, command: &Command) -> Result<bool> {
        if !matches!(command, Command::Sql(_) | Command::Execute { .. }) || !self.can_autocommit() {
            return Ok(false);
        }
        match self.transport.await_type().await {
            Ok(message_type) => Ok(message_type == b'S'),
            Err(error) => Err(self.on_read_error(error)),
        }
    }

    pub(super) fn on_close(&mut self, close: Close) {
        let name = close.name.as_deref().unwrap_or_default();
        if close.target_type == STATEMENT {
            self.statements.remove(name);
        } else {
            self.portals.remove(name);
        }
        messages::write_bodyless(self.transport.output(), BodylessMessage::CloseComplete);
    }
}

/// Reads the format codes of Bind. A single code for text becomes an empty list, which means the same and needs no
/// allocation.
fn read_formats(codes: &[i16]) -> Result<Vec<Format>> {
    let format = |code: &i16| match code {
        0 => Ok(Format::Text),
        1 => Ok(Format::Binary),
        _ => Err(Error::new(Code::Argument, format!("unsupported format code: {code}"))),
    };
    if codes == [0] { Ok(Vec::new()) } else { codes.iter().map(format).collect() }
}
