//! The simple query protocol: one message with any number of statements, which form one implicit transaction.

use super::execution::{CommandOutcome, ExecutionOptions};
use super::messages::{self, BodylessMessage};
use super::{Phase, Session};
use crate::backend::Parameters;
use model::Result;
use postgres::command::Command;
use postgres::errors::shift_position_by_prefix;
use postgres::split::Statements;
use postgres::types::Format;
use tokio::task::coop::consume_budget;

impl Session<'_> {
    pub(super) async fn on_query(&mut self, text: &str) {
        self.phase = Phase::BeforeSync;
        self.begin_statement(text);
        self.statements.remove("");
        self.portals.remove("");
        if let Err(error) = self.run_statements(text).await {
            self.fail(error).await;
        }
        self.become_ready().await;
    }

    async fn run_statements(&mut self, text: &str) -> Result<()> {
        let mut statements = Statements::new(text);
        if statements.is_empty() {
            self.end_implicit_transaction().await?;
            messages::write_bodyless(self.transport.output(), BodylessMessage::EmptyQuery);
        }
        let mut has_several = false;
        while let Some((start, statement)) = statements.next() {
            has_several |= !statements.is_empty();
            if has_several {
                // Statements such as SET never wait, and would keep the thread from its other connections.
                consume_budget().await;
                self.client.activity.check()?;
                self.begin_implicit_block();
            }
            let (prefix, statement) = with_leading_comments(text, start, statement);
            self.run_statement(statement, statements.is_empty())
                .await
                .map_err(|error| shift_position_by_prefix(error, prefix))?;
            self.flush_if_full().await?;
        }
        Ok(())
    }

    async fn run_statement(&mut self, text: &str, is_last: bool) -> Result<()> {
        let command = Command::parse(text)?;
        let invocation = ExecutionOptions { parameters: Parameters::default(), is_last, is_resumable: false };
        let (tag, count) = match self.run_command(&command, invocation).await? {
            CommandOutcome::Done(tag, count) => (tag, count),
            CommandOutcome::Rows(tag, mut rows) => {
                messages::write_row_description(
                    self.transport.encoding,
                    self.transport.output(),
                    Some(&rows.fields),
                    &[],
                );
                (tag, self.send_rows(&mut rows, Some(&[]), u64::MAX).await?)
            }
            CommandOutcome::Fetch(tag, cursor, count) => {
                let portal = self.portals.cursor(&cursor)?;
                let formats: Vec<Format> = portal.formats.clone();
                messages::write_row_description(
                    self.transport.encoding,
                    self.transport.output(),
                    portal.fields().as_deref(),
                    &formats,
                );
                (tag, self.read_cursor(&cursor, Some(&formats), count).await?)
            }
        };
        // The client must get either the error of the commit or the last statement's tag, not both.
        if is_last {
            self.end_implicit_transaction().await?;
        }
        self.send_notices();
        messages::write_command_complete(self.transport.output(), &tag, count);
        Ok(())
    }
}

/// Returns the text before a statement, and the statement. The first one keeps what precedes it, so that the line
/// numbers in its errors are those of the client's text.
pub(super) fn with_leading_comments<'t>(text: &'t str, start: usize, statement: &'t str) -> (&'t str, &'t str) {
    // A search from the start would read the first statement again for each later one.
    let is_first = text[..start].rfind(';').is_none();
    if is_first { ("", &text[..start + statement.len()]) } else { (&text[..start], statement) }
}
