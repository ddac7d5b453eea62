//! A console session: takes one statement at a time, and owns the transaction block (`postgres::console`).
//!
//! It is registered like a PostgreSQL session, so it is listed, cancelled and terminated in the same ways. Its
//! statements mean what they mean in `picodata.sql`. It knows no protocol: the owner passes it texts from any thread.

use super::{Registration, cancel_soon, closed_error};
use crate::host::drain;
use crate::host::session::Settings;
use crate::host::{Session, audit, endpoint, guard, inbox};
use crate::interactive::connection;
use crate::query::{self, running::RunningQuery};
use model::msgpack::{write_array_len, write_str};
use model::{Error, Result, TransactionId};
use postgres::activity::SessionState;
use postgres::console::{Block, Outcome, Runner};
use postgres::excerpt::LineColumn;
use postgres::session::ClientSession;
use sql::result::StatementResult;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The function whose metrics and audit events include the statements.
const FUNCTION: &str = "picodata.sql";

pub struct ConsoleSession {
    client: Arc<ClientSession>,
    state: Mutex<State>,
}

struct State {
    session: Session,
    block: Block,
    /// None once the session is closed.
    registration: Option<Registration>,
}

/// What a client sends with a statement.
#[derive(Clone, Copy, Default)]
pub struct StatementOptions {
    pub settings: Settings,
    /// Where the statement begins in its script.
    pub start: Option<LineColumn>,
    /// Whether the client believes that a transaction is open; see `Block::reconcile`.
    pub is_in_transaction: Option<bool>,
}

impl ConsoleSession {
    /// Opens and registers a console session. No other session may have the id of `session`'s origin.
    pub fn new(session: Session, registration: Registration, block: Block) -> Self {
        let client = Arc::clone(&registration.client);
        let session = session.with_pid(client.identity.pid).with_database(client.identity.database_id);
        let state = State { session, block, registration: Some(registration) };
        Self { client, state: Mutex::new(state) }
    }

    /// Locks the session's state. The guard must not be held while a fiber yields.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Announces the next statement, which can be cancelled from now until `become_idle`.
    pub fn begin_statement(&self, text: &str) {
        self.client.activity.begin_statement(text);
    }

    /// Runs the announced statement on a fiber of the tx thread. Yields.
    pub fn run(&self, text: &str, options: StatementOptions) -> Result<Outcome<StatementResult>> {
        let runner = SessionRunner { session: self.state().session.clone(), client: &self.client, options };
        let mut block = std::mem::replace(&mut self.state().block, Block::Lost);
        if let Some(is_in_transaction) = options.is_in_transaction {
            block.reconcile(is_in_transaction, &runner);
        }
        let outcome = block.run(text, &runner);
        self.state().block = block;
        if self.is_ended() {
            // A BEGIN may have finished after the session was closed.
            self.close();
        }
        outcome
    }

    pub fn is_of(&self, user: u32, database: model::DatabaseId) -> bool {
        self.state().session.user() == user && self.client.identity.database_id == database
    }

    /// Whether a transaction block is open or has failed.
    pub fn is_in_transaction_block(&self) -> bool {
        self.state().block != Block::None
    }

    pub fn transaction(&self) -> Option<TransactionId> {
        self.state().block.transaction()
    }

    /// Ends the announced statement, and returns the state of the transaction block.
    pub fn become_idle(&self) -> &'static str {
        let state = self.state();
        self.client.activity.become_idle(match state.block {
            Block::None => SessionState::Idle,
            Block::Open { .. } | Block::Deferring(_) => SessionState::IdleInTransaction,
            Block::Failed(_) | Block::Lost => SessionState::IdleInFailedTransaction,
        });
        state.block.state()
    }

    /// Cancels the announced statement, also if it waits for a lock.
    pub fn cancel(&self) {
        cancel_soon(&self.client);
    }

    pub fn is_ended(&self) -> bool {
        self.client.activity.termination().is_some()
    }

    /// Ends the session for its client, as `pg_terminate_backend` does for an operator.
    pub fn end(&self) {
        self.client.activity.terminate(closed_error());
    }

    /// Waits until the session is ended, then cancels its statement and rolls back. The owner must run this.
    pub async fn close_when_ended(self: Arc<Self>) {
        self.client.activity.terminated().await;
        self.close();
    }

    fn close(&self) {
        let mut state = self.state();
        drop(state.registration.take());
        let id = state.session.origin().id;
        inbox::post(move || connection::abandon_all_of(id..id + 1));
    }
}

struct SessionRunner<'c> {
    session: Session,
    client: &'c ClientSession,
    options: StatementOptions,
}

impl SessionRunner<'_> {
    fn call(&self, text: &str, settings: Settings) -> Result<StatementResult> {
        self.client.activity.check()?;
        let _tracked = drain::admit_client(settings.transaction.is_some())?;
        let session = self.session.with_settings(settings);
        let _listed = RunningQuery::register_on_fiber(&session, text);
        let endpoint = endpoint::find(FUNCTION).ok_or_else(|| endpoint::not_registered_error(FUNCTION))?;
        let args = || {
            let mut args = Vec::new();
            write_array_len(&mut args, 1);
            write_str(&mut args, text);
            args
        };
        let run = || guard::catch_panic(|| query::execute(&session, text, &[]));
        audit::with_client(session.origin().client.clone(), || endpoint.observe(&session, args, run))
    }
}

impl Runner for SessionRunner<'_> {
    type Output = StatementResult;

    fn start(&self) -> LineColumn {
        self.options.start.unwrap_or((1, 1))
    }

    fn begin(&self, text: &str) -> Result<TransactionId> {
        match self.call(text, self.options.settings)? {
            StatementResult::Begun(transaction) => Ok(transaction),
            _ => Err(Error::internal("BEGIN has returned no transaction")),
        }
    }

    fn execute(&self, text: &str, transaction: Option<TransactionId>) -> Result<StatementResult> {
        // A transaction has the lock timeout of its BEGIN, or of its own SET.
        let lock_timeout = self.options.settings.lock_timeout.filter(|_| transaction.is_none());
        self.call(text, Settings { transaction, lock_timeout, idle_timeout: None, ..self.options.settings })
    }

    fn abort(&self, transaction: TransactionId) {
        connection::abort(transaction);
    }

    fn roll_back(&self, transaction: TransactionId) {
        connection::roll_back(transaction);
    }
}
