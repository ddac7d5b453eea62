//! DECLARE, FETCH and MOVE. A cursor's query starts at DECLARE, which fixes the rows that it sees, and moves only forward.

use super::execution::{Invocation, Outcome};
use super::portals::{Lifetime, Portal, Progress};
use super::prepared::Prepared;
use super::rows::Rows;
use super::transaction::outside_block_error;
use super::writes::may_write;
use super::{Session, state_error};
use crate::backend::Parameters;
use model::{Code, Error, Result, sqlstate};
use postgres::command::{Command, Declaration, Direction, Fetch};
use postgres::objects::ObjectKind;
use postgres::tag::Tag;
use postgres::types::Format;
use std::sync::Arc;

impl Session<'_> {
    pub(super) async fn run_declare(&mut self, declaration: &Declaration, parameters: Parameters) -> Result<Outcome> {
        let Declaration { name, is_binary, is_holdable, query, text } = declaration;
        if !is_holdable && !self.transaction.is_block() {
            return Err(outside_block_error("DECLARE CURSOR"));
        }
        if may_write(query) {
            let error = Error::new(Code::Unsupported, "the query of a cursor cannot change rows in WITH");
            return Err(error.with_hint("run it without DECLARE"));
        }
        self.portals.check_room(name)?;
        let outcome = self.run_sql(query, Invocation { parameters, is_last: false, is_resumable: true }).await?;
        let statement = Arc::new(Prepared::of_command(Arc::clone(text), Command::Sql(query.clone())));
        let formats = if *is_binary { vec![Format::Binary] } else { Vec::new() };
        let mut portal = Portal::new(statement, formats, Progress::Started(outcome), self.transaction.savepoints.len());
        let kind = ObjectKind::Cursor { is_holdable: *is_holdable, is_binary: *is_binary };
        portal.listed = Some(self.client.objects.add(name, Arc::clone(text), kind));
        if *is_holdable {
            portal.lifetime = Lifetime::SessionIfCommitted;
        }
        self.portals.insert(name.clone(), portal);
        Ok(Outcome::done("DECLARE CURSOR"))
    }

    /// Moves to the first row that FETCH returns, or as far as MOVE asks.
    pub(super) async fn run_fetch(&mut self, fetch: &Fetch) -> Result<Outcome> {
        let Fetch { cursor, direction, is_move } = fetch;
        self.start_bound_portal(cursor).await?;
        let (position, is_on_row) = match &self.portals.cursor(cursor)?.progress {
            Progress::Started(Outcome::Rows(_, rows)) => (rows.position, rows.position > 0 && !rows.is_past_end),
            _ => return Err(not_a_query_error(cursor)),
        };
        let (skipped, count) = match *direction {
            Direction::Forward(0) if *is_move => return Ok(Outcome::Done(Tag::counting("MOVE"), is_on_row.into())),
            Direction::Forward(count) if count > 0 || !is_on_row => (0, count),
            Direction::Relative(ahead) => (ahead - 1, 1),
            Direction::Absolute(0) if position == 0 => (0, 0),
            Direction::Absolute(number) if number > position => (number - position - 1, 1),
            _ => {
                let error = state_error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward");
                return Err(error.with_hint("declare the cursor again to go back"));
            }
        };
        self.read_cursor(cursor, None, skipped).await?;
        match is_move {
            true => Ok(Outcome::Done(Tag::counting("MOVE"), self.read_cursor(cursor, None, count).await?)),
            false => Ok(Outcome::Fetch(Tag::counting("FETCH"), cursor.clone(), count)),
        }
    }

    /// Starts the query of a portal that Bind has created, and that a client reads with FETCH or MOVE.
    async fn start_bound_portal(&mut self, name: &str) -> Result<()> {
        let portal = self.portals.cursor(name)?;
        let statement = Arc::clone(&portal.statement);
        let (Progress::Bound(values), Command::Sql(sql), Some(_)) =
            (&portal.progress, &statement.command, &statement.fields)
        else {
            return Ok(());
        };
        let parameters = statement.bind(values.clone())?;
        let mut portal = self.portals.take(name)?;
        let outcome = self.run_sql(sql, Invocation { parameters, is_last: false, is_resumable: true }).await?;
        portal.progress = Progress::Started(outcome.described_as(statement.fields.as_ref())?);
        self.portals.insert(name.to_owned(), portal);
        Ok(())
    }

    /// Like `send_rows`, for the rows of a cursor. An error closes the cursor.
    pub(super) async fn read_cursor(&mut self, name: &str, formats: Option<&[Format]>, rows_max: u64) -> Result<u64> {
        let mut portal = self.portals.take(name)?;
        let count = self.send_rows(rows_of(&mut portal, name)?, formats, rows_max).await?;
        self.portals.insert(name.to_owned(), portal);
        Ok(count)
    }
}

fn rows_of<'p>(portal: &'p mut Portal, name: &str) -> Result<&'p mut Rows> {
    match &mut portal.progress {
        Progress::Started(Outcome::Rows(_, rows)) => Ok(rows),
        _ => Err(not_a_query_error(name)),
    }
}

fn not_a_query_error(name: &str) -> Error {
    state_error(sqlstate::INVALID_CURSOR_STATE, format!("portal \"{name}\" has no rows to fetch"))
}
