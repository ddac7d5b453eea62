//! The messages of COPY. COPY FROM is a statement that reads the client's data through a channel, and COPY TO is a query.

use super::Session;
use super::execution::{CommandOutcome, ExecutionOptions};
use super::messages::{self, BodylessMessage};
use super::rows::CHUNK_BYTES;
use crate::backend::{Parameters, Request, Response};
use crate::copy::source::{self, CopyDataSender};
use crate::copy::{CopyDirection, CopyFormat, CopyOptions, CopyRelation, CopyStatement, Encoder};
use crate::error::{ReadError, protocol_violation};
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use model::msgpack::Reader;
use model::{Code, Error, Result};
use pgwire::messages::PgWireFrontendMessage as Message;
use postgres::COPIED_TABLE_ALIAS;
use postgres::command::SqlStatement;
use postgres::split::Statements;
use postgres::tag::Tag;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::oneshot;

impl Session<'_> {
    /// COPY always joins the session's transaction, so that a failure of the exchange undoes what its statement did.
    pub(super) async fn run_copy(&mut self, sql: &SqlStatement) -> Result<CommandOutcome> {
        let CopyStatement { relation, direction, options } = CopyStatement::parse(&sql.text)?;
        let count = match (relation, direction) {
            (CopyRelation::Table { mut path, .. }, CopyDirection::In) => {
                self.copy_in(sql, path.pop().unwrap_or_default(), options).await?
            }
            (CopyRelation::Table { path, columns }, CopyDirection::Out) => {
                self.copy_out(&table_query(&path, &columns), &options).await.map_err(Error::without_position)?
            }
            (CopyRelation::Query(start, text), _) => self.copy_out(&query(&sql.text[..start], text)?, &options).await?,
        };
        Ok(CommandOutcome::Done(sql.tag.clone(), count))
    }

    async fn copy_in(&mut self, sql: &SqlStatement, table: String, options: CopyOptions) -> Result<u64> {
        let (variables, format) = (self.variables(), options.format);
        let (feed, source, width) =
            source::copy_channel(table, options, self.input_style().with_encoding(variables.encoding));
        self.client.offer_copy_source(Box::new(source));
        let (text, scope) = (Arc::clone(&sql.text), self.transaction.join());
        let request = Request { text, parameters: Parameters::default(), scope, variables, is_resumable: false };
        let response = self.run_with_data(self.backend.execute(request), feed, width, format).await;
        // A statement that fails early has not taken the source, which must not reach the next statement.
        drop(self.client.take_copy_source());
        match response.map_err(|error| self.reword_statement_timeout(error))? {
            Response::Count(count) => Ok(count),
            Response::Rows { .. } => Err(Error::internal("COPY FROM returned rows")),
        }
    }

    /// Runs the statement while its data arrives. If it fails first, the main loop drops the rest of the data.
    async fn run_with_data(
        &mut self,
        mut statement: BoxFuture<'static, Result<Response>>,
        feed: CopyDataSender,
        width: oneshot::Receiver<usize>,
        format: CopyFormat,
    ) -> Result<Response> {
        let received = match select(&mut statement, pin!(self.receive_data(feed, width, format))).await {
            Either::Left((response, _)) => return response,
            Either::Right((received, _)) => received,
        };
        // Without the end of its data the statement fails. It must have ended before the transaction can.
        let response = self.wait(statement).await;
        received.and(response)
    }

    async fn receive_data(
        &mut self,
        mut feed: CopyDataSender,
        width: oneshot::Receiver<usize>,
        format: CopyFormat,
    ) -> Result<()> {
        // If no column count arrives, the statement is failing, and returns the error itself.
        let Some(width) = self.wait(width.map(|width| Ok(width.ok()))).await? else { return Ok(()) };
        self.send_notices();
        messages::write_copy_response(self.transport.output(), CopyDirection::In, format, width);
        self.flush().await?;
        loop {
            match self.transport.read().await.map_err(|error| self.on_read_error(error))? {
                Message::CopyData(message) => self.wait(feed.push(&message.data).map(Ok)).await?,
                Message::CopyDone(_) => return self.wait(feed.finish().map(Ok)).await,
                Message::CopyFail(fail) => {
                    return Err(Error::new(Code::Cancelled, format!("COPY from stdin failed: {}", fail.message)));
                }
                // Drivers send Flush or Sync after every Execute, before they know that it is a COPY.
                Message::Flush(_) | Message::Sync(_) => {}
                Message::Terminate(_) => return Err(self.on_read_error(ReadError::Closed)),
                // The client would wait in vain for an answer to this message.
                _ => {
                    let error = protocol_violation("during COPY FROM STDIN the client may send only its data");
                    return Err(self.on_read_error(ReadError::Fatal(error)));
                }
            }
        }
    }

    async fn copy_out(&mut self, query: &SqlStatement, options: &CopyOptions) -> Result<u64> {
        let CommandOutcome::Rows(_, mut rows) = self.run_sql(query, ExecutionOptions::default()).await? else {
            return Err(Error::new(Code::Unsupported, "the statement in COPY must have a RETURNING clause"));
        };
        let fields = Arc::clone(&rows.fields);
        let mut encoder =
            Encoder::new(&fields, options, self.variables().style().with_encoding(self.transport.encoding))?;
        messages::write_copy_response(self.transport.output(), CopyDirection::Out, options.format, fields.len());
        let (mut chunk, mut count) = (Vec::new(), 0);
        encoder.write_header(&mut chunk)?;
        while let Some(batch) = self.next_batch(&mut rows).await? {
            let mut reader = Reader::new(&batch.bytes);
            for _ in 0..batch.count {
                encoder.write_row(&mut reader, &mut chunk)?;
                if chunk.len() >= CHUNK_BYTES {
                    self.transport.output().extend_from_slice(&chunk);
                    chunk.clear();
                    self.flush().await?;
                }
            }
            count += batch.count as u64;
        }
        encoder.write_trailer(&mut chunk);
        self.transport.output().extend_from_slice(&chunk);
        messages::write_bodyless(self.transport.output(), BodylessMessage::CopyDone);
        Ok(count)
    }
}

fn table_query(path: &[String], columns: &[String]) -> SqlStatement {
    let quoted = |names: &[String], separator: &str| {
        names.iter().map(|name| format!("\"{}\"", name.replace('"', "\"\""))).collect::<Vec<_>>().join(separator)
    };
    let columns = if columns.is_empty() { "*".into() } else { quoted(columns, ", ") };
    SqlStatement::new(&format!("SELECT {columns} FROM {} AS \"{COPIED_TABLE_ALIAS}\"", quoted(path, ".")), Tag::SELECT)
}

/// Checks that the text between COPY's parentheses is one statement that can return rows.
fn query(prefix: &str, text: &str) -> Result<SqlStatement> {
    let is_one = Statements::new(text).next().is_some_and(|(start, first)| start + first.len() == text.len());
    match Tag::of_data_statement(text).filter(|_| is_one) {
        Some(tag) => Ok(SqlStatement { offset: prefix.chars().count() as u32, ..SqlStatement::new(text, tag) }),
        None => {
            Err(Error::new(Code::Syntax, "COPY needs one query, or one change of rows with RETURNING, in parentheses"))
        }
    }
}
