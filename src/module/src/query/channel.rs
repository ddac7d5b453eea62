//! Carries the result of a statement from its fiber to a reader on another thread.
//!
//! A small result arrives whole. A large query sends batches from its worker thread, and pauses while one is unread. Its
//! call in the transaction lasts until the last row, so before the transaction can run anything else, the query is
//! *detached* from its reader: it runs to its end, and keeps the remaining rows in a temporary file. They are thus
//! those of the query's snapshot, whatever the transaction changes later.

use super::SqlRuntime;
use super::cluster::UnreplicatedReads;
use crate::bridge::{self, threads};
use async_trait::async_trait;
use futures::future::select;
use model::budget::Budget;
use model::{Code, Error, Result};
use sql::engine::ResultFile;
use sql::result::{RowSet, RowSink, StatementResult};
use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// The state that the writer and the reader of a statement's result share.
#[derive(Debug)]
pub struct ResultChannel {
    /// Whether the reader may pause for long, so that the statement's timeout ends with its first rows.
    pub(super) is_resumable: bool,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    batches: VecDeque<Batch>,
    file: Option<Arc<ResultFile>>,
    rows_sent: u64,
    is_detached: bool,
    /// Whether the reader gets no rows before the statement has ended, because its functions have written.
    is_withheld: bool,
    is_reader_gone: bool,
    /// Whether it was detached, and has not ended in time.
    is_overdue: bool,
    has_ended: bool,
    /// The statement's result, until the reader takes it.
    result: Option<Result<StatementResult>>,
}

impl State {
    fn take_batch(&mut self) -> Option<Batch> {
        if self.is_withheld && !matches!(self.result, Some(Ok(_))) { None } else { self.batches.pop_front() }
    }
}

#[derive(Debug)]
struct Batch {
    set: RowSet,
    /// The place of the rows, if they are not in `set`.
    stored: Option<(Arc<ResultFile>, Range<u64>)>,
}

/// A part of a result.
pub enum Part {
    Rows(RowSet),
    /// For a query, the result has the rows that follow those of the earlier parts.
    End(StatementResult),
}

/// The receiving end of a channel. Dropping it ends a query that has begun to send rows, without an error.
pub struct ResultReader(Arc<ResultChannel>);

/// The sending end of a channel. Dropping it without `finish` reports that the instance is shutting down.
pub struct ResultWriter(Option<Arc<ResultChannel>>);

pub fn result_channel(is_resumable: bool) -> (ResultWriter, ResultReader) {
    let channel = Arc::new(ResultChannel { is_resumable, state: Mutex::default(), changed: Notify::new() });
    (ResultWriter(Some(Arc::clone(&channel))), ResultReader(channel))
}

impl ResultChannel {
    fn state(&self) -> MutexGuard<'_, State> {
        // Each change leaves the state consistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_waiters();
    }

    async fn wait_for<T>(&self, mut found: impl FnMut(&mut State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            let value = found(&mut self.state());
            match value {
                Some(value) => return value,
                None => changed.await,
            }
        }
    }

    pub(super) fn rows_sent(&self) -> u64 {
        self.state().rows_sent
    }

    /// Lets the statement run to its end without its reader, and waits for that. After `timeout` it is stopped.
    ///
    /// Errors: the statement's, unless the reader has already received it.
    pub async fn detach(&self, timeout: Option<Duration>) -> Result<()> {
        self.change(|state| state.is_detached = true);
        let ended = self.wait_for(|state| state.has_ended.then_some(()));
        if let Some(timeout) = timeout
            && tokio::time::timeout(timeout, ended).await.is_err()
        {
            self.change(|state| state.is_overdue = true);
        }
        let error = |state: &mut State| state.has_ended.then(|| state.result.as_ref()?.as_ref().err().cloned());
        self.wait_for(error).await.map_or(Ok(()), Err)
    }

    /// Runs a statement on a worker thread, until it ends or nobody reads its rows.
    ///
    /// Errors: `Timeout` if it has sent no rows within `first_rows`, or outlasts the timeout of `detach`; the statement's.
    pub(super) async fn run(
        &self,
        first_rows: Option<Budget>,
        statement: impl Future<Output = Result<StatementResult>>,
    ) -> Result<StatementResult> {
        let interruption = async {
            let timeout_error = || Error::new(Code::Timeout, "the query timed out");
            if let Some(Budget { deadline, .. }) = first_rows {
                let first_rows = self.wait_for(|state| (state.rows_sent > 0).then_some(()));
                tokio::time::timeout_at(deadline.into(), first_rows).await.map_err(|_| timeout_error())?;
            }
            let outcome = |state: &mut State| match state.rows_sent > 0 && state.is_reader_gone {
                true => Some(Ok(StatementResult::Count(0))),
                false => state.is_overdue.then(|| Err(timeout_error())),
            };
            self.wait_for(outcome).await
        };
        let (mut statement, interruption) = (pin!(statement), pin!(interruption));
        let statement = std::future::poll_fn(|context| match first_rows.as_ref().filter(|_| self.rows_sent() == 0) {
            Some(budget) => budget.enter(|| statement.as_mut().poll(context)),
            None => statement.as_mut().poll(context),
        });
        select(statement, interruption).await.factor_first().0
    }
}

impl ResultWriter {
    /// Runs a statement that may send rows to the channel, and passes its result on.
    pub fn finish(mut self, statement: impl FnOnce(&Arc<ResultChannel>) -> Result<StatementResult>) {
        let result = self.0.as_ref().map(|channel| crate::host::guard::catch_panic(|| statement(channel)));
        self.end(result);
    }

    fn end(&mut self, result: Option<Result<StatementResult>>) {
        if let Some(channel) = self.0.take() {
            channel.change(|state| (state.has_ended, state.result) = (true, result));
        }
    }
}

impl Drop for ResultWriter {
    fn drop(&mut self) {
        if self.0.is_some() {
            self.end(Some(Err(threads::stopped_error())));
        }
    }
}

impl ResultReader {
    pub fn channel(&self) -> &Arc<ResultChannel> {
        &self.0
    }

    /// Waits for the next part. Must not be called after the end, or after an error.
    ///
    /// Errors: the statement's; `Storage`.
    pub async fn next(&mut self) -> Result<Part> {
        let next = |state: &mut State| match state.take_batch() {
            Some(batch) => Some(Ok(batch)),
            None => state.has_ended.then(|| Err(state.result.take())),
        };
        let Batch { mut set, stored } = match self.0.wait_for(next).await {
            Ok(batch) => batch,
            Err(Some(result)) => return result.map(Part::End),
            Err(None) => return Err(Error::internal("a result was read after its end")),
        };
        self.0.changed.notify_waiters();
        if let Some((file, range)) = stored {
            // The reader's thread serves other connections, and must not wait for the disk.
            let read = threads::handle()?.spawn(async move { file.read(range) });
            set.rows = read.await.map_err(|_| threads::stopped_error())??;
        }
        Ok(Part::Rows(set))
    }
}

impl Drop for ResultReader {
    fn drop(&mut self) {
        self.0.change(|state| (state.is_reader_gone, state.batches, state.file) = (true, VecDeque::new(), None));
    }
}

/// The channel as one execution of its query sees it.
#[derive(Debug)]
pub(super) struct ChannelSink {
    pub channel: Arc<ResultChannel>,
    pub has_read: UnreplicatedReads,
    pub began_writing: Arc<AtomicBool>,
}

impl ChannelSink {
    fn store(&self, mut set: RowSet) -> Result<Batch> {
        let known = self.channel.state().file.clone();
        let file = known.map_or_else(|| SqlRuntime::running()?.engine.create_result_file().map(Arc::new), Ok)?;
        let range = file.append(&std::mem::take(&mut set.rows))?;
        Ok(Batch { set, stored: Some((file, range)) })
    }
}

#[async_trait]
impl RowSink for ChannelSink {
    async fn send(&self, set: RowSet) -> Result<()> {
        // A client must not see rows that a change of master could undo.
        let has_read = self.has_read.clone();
        bridge::on_tx_fiber(move || has_read.await_replication()).await?;
        // A write never pauses: it would hold its locks, and its reader might leave before the error of its commit.
        if self.began_writing.load(Ordering::Relaxed) {
            self.channel.change(|state| (state.is_detached, state.is_withheld) = (true, true));
        }
        let is_reader_ready = |state: &mut State| match state.batches.is_empty() {
            true => Some(true),
            false => state.is_detached.then_some(false),
        };
        let batch =
            if self.channel.wait_for(is_reader_ready).await { Batch { set, stored: None } } else { self.store(set)? };
        self.channel.change(|state| {
            state.rows_sent += batch.set.count as u64;
            if !state.is_reader_gone {
                state.file = batch.stored.as_ref().map(|(file, _)| Arc::clone(file));
                state.batches.push_back(batch);
            }
        });
        Ok(())
    }

    fn has_rows(&self) -> bool {
        self.channel.rows_sent() > 0
    }
}
