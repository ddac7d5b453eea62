//! The session after login: a state machine that reads the client's messages, and answers as PostgreSQL does.
//!
//! | file | job |
//! |---|---|
//! | `simple`, `extended` | the messages of the two query protocols |
//! | `execution` | runs one command of either |
//! | `writes` | whether a statement may write |
//! | `transaction` | transaction blocks, implicit transactions and savepoints |
//! | `prepared`, `portals` | the objects of the extended protocol, which PREPARE and DECLARE create too |
//! | `cursors` | DECLARE, FETCH and MOVE |
//! | `copy` | the messages of COPY |
//! | `notifications` | the notifications of LISTEN |
//! | `rows`, `messages` | the output |
//!
//! Answers are collected until Sync, Flush or the end of a Query, and are then written at once. A large result is
//! written in chunks, and its query pauses while the client does not read them.

mod copy;
mod cursors;
mod execution;
mod extended;
mod messages;
mod notifications;
mod portals;
mod prepared;
mod rows;
mod simple;
mod temporary;
mod transaction;
mod writes;

pub(crate) use messages::write_report;

use crate::Transport;
use crate::backend::SessionBackend;
use crate::error::{ReadError, protocol_violation};
use futures::future::{Either, select};
use model::{Code, Error, Result, sqlstate};
use pgwire::messages::PgWireFrontendMessage as Message;
use portals::Portals;
use postgres::activity::SessionState;
use postgres::errors::ErrorSeverity;
use postgres::session::{ClientSession, Notice, Severity};
use postgres::values::Style;
use postgres::variables::TypedVariables;
use prepared::PreparedStatements;
use std::pin::pin;
use std::sync::Arc;
use transaction::{BlockState, Transaction};

struct Session<'t> {
    transport: &'t mut Transport,
    client: Arc<ClientSession>,
    backend: Box<dyn SessionBackend>,
    transaction: Transaction,
    /// Whether the session still holds the advisory locks of a transaction that was committed before a schema change.
    has_kept_locks: bool,
    statements: PreparedStatements,
    portals: Portals,
    phase: Phase,
}

/// The session's place in the exchange of messages.
#[derive(Debug)]
enum Phase {
    /// The client has all answers, after ReadyForQuery or Flush.
    Idle,
    /// Messages of the extended protocol have come, and their Sync has not.
    BeforeSync,
    /// A message of the extended protocol has failed, so all others up to the Sync are ignored.
    Skipping,
    /// The session is over, with or without a last error for the client.
    Ended(Option<Error>),
}

/// Serves a client that has logged in, until it leaves or must be disconnected. The caller writes the remaining output.
pub async fn run(transport: &mut Transport, client: Arc<ClientSession>, backend: Box<dyn SessionBackend>) {
    let mut session = Session {
        transport,
        client: Arc::clone(&client),
        backend,
        transaction: Transaction::default(),
        has_kept_locks: false,
        statements: PreparedStatements::default(),
        portals: Portals::default(),
        phase: Phase::Idle,
    };
    let fatal = {
        let terminated = pin!(async { Some(client.activity.terminated().await) });
        let served = pin!(session.serve());
        select(served, terminated).await.factor_first().0
    };
    if let Some(error) = fatal {
        session.transport.send_error(&error, ErrorSeverity::Fatal);
    }
}

impl Session<'_> {
    /// Returns the error with which the session ends, if the client should get one.
    async fn serve(&mut self) -> Option<Error> {
        self.become_ready().await;
        loop {
            if let Phase::Ended(error) = &mut self.phase {
                return error.take();
            }
            match self.next_message().await {
                Ok(message) => self.on_message(message).await,
                Err(ReadError::Invalid { message_type, error }) => self.on_invalid_message(message_type, error).await,
                Err(other) => _ = self.on_read_error(other),
            }
        }
    }

    async fn next_message(&mut self) -> Result<Message, ReadError> {
        match self.phase {
            Phase::Idle => {}
            // The client may wait for the error before it sends its Sync.
            Phase::Skipping if self.transport.peek_type().is_none() => self.transport.flush().await?,
            _ => self.transport.flush_if_full().await?,
        }
        if !matches!(self.phase, Phase::Idle) {
            return self.transport.read().await;
        }
        let variables = self.variables();
        let (timeout, sqlstate, name) = match self.transaction.idle_state() {
            SessionState::Idle => (variables.idle_session_timeout, sqlstate::IDLE_SESSION_TIMEOUT, "idle-session"),
            _ => (
                variables.idle_in_transaction_timeout,
                sqlstate::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "idle-in-transaction",
            ),
        };
        let read = match self.can_send_notifications() {
            true => Either::Left(Box::pin(self.read_while_listening())),
            false => Either::Right(self.transport.read_idle(self.transaction.idle_state() != SessionState::Idle)),
        };
        let Some(timeout) = timeout else { return read.await };
        tokio::time::timeout(timeout, read).await.unwrap_or_else(|_| {
            let message = format!("terminating connection due to {name} timeout");
            Err(ReadError::Fatal(Error::precise(Code::Timeout, sqlstate, message)))
        })
    }

    async fn on_message(&mut self, message: Message) {
        let result = match message {
            Message::Terminate(_) => return self.phase = Phase::Ended(None),
            Message::Sync(_) => return self.on_sync().await,
            // A client may still be sending the data of a COPY that has failed.
            Message::CopyData(_) | Message::CopyDone(_) | Message::CopyFail(_) => return,
            _ if matches!(self.phase, Phase::Skipping) => return,
            Message::Query(query) => return self.on_query(&query.query).await,
            message => {
                self.phase = Phase::BeforeSync;
                self.on_extended_message(message).await
            }
        };
        if let Err(error) = result {
            self.fail_until_sync(error).await;
        }
    }

    async fn on_extended_message(&mut self, message: Message) -> Result<()> {
        match message {
            Message::Parse(parse) => self.on_parse(parse).await,
            Message::Bind(bind) => self.on_bind(bind).await,
            Message::Describe(describe) => self.on_describe(describe).await,
            Message::Execute(execute) => self.on_execute(execute).await,
            Message::Close(close) => {
                self.on_close(close);
                Ok(())
            }
            Message::Flush(_) if self.transport.peek_type().is_some() => self.flush().await,
            Message::Flush(_) => self.become_idle().await,
            _ => Err(protocol_violation("the message is not valid after login")),
        }
    }

    async fn on_invalid_message(&mut self, message_type: u8, error: Error) {
        match message_type {
            b'S' | b'Q' | b'F' if message_type == b'S' || !matches!(self.phase, Phase::Skipping) => {
                self.fail(error).await;
                self.become_ready().await;
            }
            b'c' | b'f' => {}
            _ if matches!(self.phase, Phase::Skipping) => {}
            _ => self.fail_until_sync(error).await,
        }
    }

    async fn on_sync(&mut self) {
        if let Err(error) = self.end_implicit_transaction().await {
            self.fail(error).await;
        }
        self.become_ready().await;
    }

    /// Reports the error of a command, and fails its transaction.
    async fn fail(&mut self, error: Error) {
        if let Some(cause) = self.client.activity.termination() {
            self.phase = Phase::Ended(Some(cause));
        }
        if !matches!(self.phase, Phase::Ended(_)) {
            self.send_notices();
            let error = self.transaction.mark_if_committed(error);
            self.transport.send_error(&error, ErrorSeverity::Error);
            Box::pin(self.fail_transaction()).await;
        }
    }

    async fn fail_until_sync(&mut self, error: Error) {
        self.fail(error).await;
        if !matches!(self.phase, Phase::Ended(_)) {
            self.phase = Phase::Skipping;
        }
    }

    /// Sends ReadyForQuery, and all that precedes it.
    async fn become_ready(&mut self) {
        if matches!(self.phase, Phase::Ended(_)) {
            return;
        }
        self.send_notices();
        if self.can_send_notifications() && Box::pin(self.send_notifications()).await.is_err() {
            return self.phase = Phase::Ended(None);
        }
        let reports = self.client.variables().take_changed_parameters();
        for (name, value) in reports {
            messages::write_parameter_status(self.transport.encoding, self.transport.output(), name, &value);
        }
        let status = match self.transaction.block {
            BlockState::None => b'I',
            BlockState::Open => b'T',
            BlockState::Failed => b'E',
        };
        messages::write_ready_for_query(self.transport.output(), status);
        // The error can be ignored here, because a failed flush has already ended the session.
        _ = self.become_idle().await;
    }

    async fn become_idle(&mut self) -> Result<()> {
        self.client.activity.become_idle(self.transaction.idle_state());
        self.phase = Phase::Idle;
        self.flush().await
    }

    fn variables(&self) -> TypedVariables {
        self.client.variables().current()
    }

    /// The style in which the client's values are read.
    fn input_style(&self) -> Style {
        let mut variables = self.client.variables();
        Style { now_us: Some(variables.transaction_start_us()), ..variables.current().style() }
    }

    fn notify(&self, severity: Severity, sqlstate: &'static str, message: &str) {
        self.client.notify(Notice { severity, sqlstate, message: message.to_owned() });
    }

    /// This follows every command, so it also applies a change of `client_encoding`.
    fn send_notices(&mut self) {
        self.transport.encoding = self.variables().encoding;
        for notice in self.client.take_notices() {
            messages::write_notice(self.transport.encoding, self.transport.output(), &notice);
        }
    }

    async fn flush(&mut self) -> Result<()> {
        self.transport.flush().await.map_err(|_| self.on_read_error(ReadError::Closed))
    }

    async fn flush_if_full(&mut self) -> Result<()> {
        self.transport.flush_if_full().await.map_err(|_| self.on_read_error(ReadError::Closed))
    }

    /// Ends the session if the connection is no longer usable. Returns an error that ends the running command.
    fn on_read_error(&mut self, error: ReadError) -> Error {
        match error {
            ReadError::Invalid { error, .. } => return error,
            ReadError::Fatal(error) => self.phase = Phase::Ended(Some(error)),
            ReadError::Closed => self.phase = Phase::Ended(None),
        }
        Error::precise(Code::Cancelled, sqlstate::CONNECTION_FAILURE, "the connection was closed")
    }

    /// Awaits the backend, unless the client disconnects first. If the client has sent Terminate, the work is
    /// completed.
    async fn wait<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let work = pin!(work);
        if self.transport.peek_type() == Some(b'X') {
            return work.await;
        }
        let result = match select(work, pin!(self.transport.closed())).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        };
        result.unwrap_or_else(|| Err(self.on_read_error(ReadError::Closed)))
    }
}

/// An error for a command that is not valid in the session's state.
fn state_error(sqlstate: &str, message: impl Into<String>) -> Error {
    Error::precise(Code::InvalidStatement, sqlstate, message)
}
