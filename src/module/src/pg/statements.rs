//! Runs the statements of a PostgreSQL client on fibers of the tx thread, as `picodata.sql` runs those of other clients.
//!
//! The client's transaction is an ordinary `interactive` one, whose handle is kept here.

use super::violations::with_key_as_detail;
use crate::bridge::{self, threads};
use crate::host::drain::{self, WorkKind};
use crate::host::session::Settings;
use crate::host::{Deadline, Session, audit, endpoint, guard, inbox};
use crate::interactive;
use crate::query::activity::Registration;
use crate::query::channel::{Part, ResultChannel, ResultReader, result_channel};
use crate::query::temporary;
use crate::query::{self, advisory, schema};
use crate::router::coordinator::catalog_record;
use futures::FutureExt;
use futures::future::BoxFuture;
use model::msgpack::{write_array_len, write_str};
use model::{Code, Error, Result, TransactionId, sqlstate};
use pgserver::backend::{Parameters, Request, Response, RowBatch, RowStream, SessionBackend, TransactionScope};
use postgres::session::{ClientSession, Notice, Severity};
use postgres::table_locks::TableStamp;
use postgres::types::{Description, Field, Type};
use postgres::variables::TypedVariables;
use sql::cluster::Schema;
use sql::result::{RowSet, StatementResult};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;

/// The timeout of a statement when the session sets none. It is the longest that storages accept.
const TIMEOUT_MAX: Duration = Duration::from_secs(86_400);
/// The function whose metrics and audit events include the statements.
const FUNCTION: &str = "picodata.sql";

/// The session of a PostgreSQL client on this instance.
pub struct InstanceSession {
    shared: Arc<Shared>,
    registration: Registration,
}

struct Shared(Mutex<State>);

struct State {
    session: Session,
    transaction: Option<TransactionId>,
    /// The last query that has sent rows before its end, and may still be running.
    streaming: Option<Arc<ResultChannel>>,
    /// The fields of the last result, on their way from its fiber to the connection.
    fields: Option<Arc<[Field]>>,
    is_closed: bool,
}

impl InstanceSession {
    pub fn new(session: Session, registration: Registration) -> Self {
        let state = State { session, transaction: None, streaming: None, fields: None, is_closed: false };
        Self { shared: Arc::new(Shared(Mutex::new(state))), registration }
    }

    /// Changes the session's temporary objects on a fiber, once no query reads them any more.
    fn on_temporary_schema(&self, change: fn(&ClientSession) -> Result<()>) -> BoxFuture<'static, Result<()>> {
        let (shared, client) = (Arc::clone(&self.shared), Arc::clone(&self.registration.client));
        async move {
            // The reader of the query gets its error.
            _ = shared.finish_streaming(None).await;
            on_fiber(move || change(&client)).await
        }
        .boxed()
    }

    /// Runs work on a fiber, once the last query has ended.
    fn on_transaction(&self, work: impl FnOnce(&Shared) + Send + 'static) -> BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.shared);
        async move {
            // The query's error does not matter, because what it has done is being undone.
            _ = shared.finish_streaming(None).await;
            let run = move || {
                work(&shared);
                Ok(())
            };
            if let Err(error) = on_fiber(run).await {
                log::debug!("pg: the rollback of a transaction is delayed: {error}");
            }
        }
        .boxed()
    }
}

impl SessionBackend for InstanceSession {
    fn schema_version(&self) -> u64 {
        schema::of_client(&self.registration.client).map_or(0, |schema| schema.state.schema.version)
    }

    fn supports_transactional_ddl(&self) -> bool {
        schema::current().is_some_and(|schema| schema.supports_table_locks())
    }

    fn describe(
        &self,
        text: Arc<str>,
        given: Vec<Type>,
        variables: TypedVariables,
    ) -> BoxFuture<'static, Result<Description>> {
        let session = self.shared.state().session.with_settings(settings(&variables, None));
        let describe = move || {
            let _tracked = drain::track_work(WorkKind::Client);
            let endpoint = sql_endpoint()?;
            audit::with_client(session.origin().client.clone(), || {
                query::describe(&session, &text, &given).inspect_err(|error| endpoint.audit_denial(&session, error))
            })
        };
        on_fiber(describe).boxed()
    }

    fn execute(&self, request: Request) -> BoxFuture<'static, Result<Response>> {
        let shared = Arc::clone(&self.shared);
        async move {
            // The error of an earlier query has aborted its transaction.
            let finished = shared.finish_streaming(request.variables.statement_timeout).await;
            finished.or_else(|error| if request.scope == TransactionScope::Continue { Err(error) } else { Ok(()) })?;
            let ((writer, mut reader), on_tx) = (result_channel(request.is_resumable), Arc::clone(&shared));
            let (text, types) = (Arc::clone(&request.text), request.parameters.types.clone());
            let has_fields = request.parameters.has_fields;
            bridge::submit_for_client(move || writer.finish(|channel| on_tx.execute(&request, channel)))?;
            Ok(match reader.next().await? {
                Part::End(StatementResult::Rows(set)) => rows_response(set, shared.state().fields.take(), None),
                Part::End(result) => Response::Count(result.changed_rows()),
                Part::Rows(set) => {
                    shared.state().streaming = Some(Arc::clone(reader.channel()));
                    let session = shared.state().session.clone();
                    let describe = move || Ok(fields_of(&session, &text, types.as_deref()));
                    let fields = if has_fields { None } else { on_fiber(describe).await? };
                    rows_response(set, fields, Some(Box::new(RemainingRows(Some(reader)))))
                }
            })
        }
        .boxed()
    }

    fn abort(&self) -> BoxFuture<'static, ()> {
        self.on_transaction(|shared| {
            let transaction = shared.state().transaction;
            transaction.into_iter().for_each(interactive::connection::abort);
        })
    }

    fn roll_back(&self) -> BoxFuture<'static, ()> {
        let attempt = self.on_transaction(|shared| {
            let transaction = shared.state().transaction.take();
            transaction.into_iter().for_each(interactive::connection::roll_back);
        });
        // An overloaded instance may refuse the rollback, so also abandon the transaction, before the next one replaces
        // its only handle.
        let shared = Arc::clone(&self.shared);
        attempt.map(move |()| shared.abandon_transaction()).boxed()
    }

    fn unlock_all(&self) -> BoxFuture<'static, Result<()>> {
        let client = Arc::clone(&self.registration.client);
        let unlock = move || {
            advisory::unlock_all(&client);
            Ok(())
        };
        on_fiber(unlock).boxed()
    }

    fn unlisten_all(&self) -> BoxFuture<'static, Result<()>> {
        let client = Arc::clone(&self.registration.client);
        let unlisten = move || {
            crate::notifications::unlisten_all(&client);
            Ok(())
        };
        on_fiber(unlisten).boxed()
    }

    fn keep_transaction_locks(&self) -> BoxFuture<'static, Result<bool>> {
        let client = Arc::clone(&self.registration.client);
        let transaction = self.shared.state().transaction;
        on_fiber(move || {
            Ok(advisory::keep_transaction_locks(&client) | transaction.is_some_and(catalog_record::keep_table_locks))
        })
        .boxed()
    }

    fn release_kept_locks(&self) -> BoxFuture<'static, Result<()>> {
        let client = Arc::clone(&self.registration.client);
        let release = move || {
            catalog_record::release_kept(client.identity.pid);
            advisory::release_kept_transaction_locks(&client);
            Ok(())
        };
        on_fiber(release).boxed()
    }

    fn keeps_transaction(&self, text: Arc<str>) -> BoxFuture<'static, Result<bool>> {
        let session = self.shared.state().session.clone();
        on_fiber(move || query::keeps_transaction(&session, text)).boxed()
    }

    fn clean_temporary_schema(&self) -> BoxFuture<'static, Result<()>> {
        self.on_temporary_schema(|client| temporary::clean(client, temporary::cleanup_deadline))
    }

    fn discard_temporary_schema(&self) -> BoxFuture<'static, Result<()>> {
        self.on_temporary_schema(temporary::discard)
    }
}

impl Drop for InstanceSession {
    fn drop(&mut self) {
        self.shared.state().is_closed = true;
        let pid = self.registration.client.identity.pid;
        inbox::post(move || catalog_record::release_kept_soon(pid));
        self.shared.abandon_transaction();
    }
}

impl Shared {
    /// Locks the session's state. The guard must not be held while a fiber yields.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Rolls back the transaction in the background, if there is one.
    fn abandon_transaction(&self) {
        let Some(transaction) = self.state().transaction.take() else { return };
        // This fails only during shutdown, which ends all transactions.
        inbox::post(move || interactive::connection::abandon(transaction));
    }

    async fn finish_streaming(&self, timeout: Option<Duration>) -> Result<()> {
        let streaming = self.state().streaming.take();
        match streaming {
            Some(channel) => channel.detach(timeout).await,
            None => Ok(()),
        }
    }

    /// Executes one statement of the client. Must be called on a fiber.
    fn execute(&self, request: &Request, channel: &Arc<ResultChannel>) -> Result<StatementResult> {
        let _tracked = drain::admit_client(request.scope == TransactionScope::Continue)?;
        let session = self.session_for(request)?;
        if let Some(client) = session.client_session() {
            temporary::clean(client, temporary::cleanup_deadline)?;
        }
        check_table_locks(&session, request.scope)?;
        let args = || {
            let mut args = Vec::new();
            write_array_len(&mut args, 1);
            write_str(&mut args, &request.text);
            args
        };
        let Parameters { types, typed_text, has_fields, values } = &request.parameters;
        let run = || match typed_text {
            Some(text) => query::execute_into(&session, text, values, Some(channel)).map_err(Error::without_position),
            None => query::execute_into(&session, &request.text, values, Some(channel)),
        };
        let endpoint = sql_endpoint()?;
        let result = audit::with_client(session.origin().client.clone(), || endpoint.observe(&session, args, run));
        let result = result.map_err(|error| with_key_as_detail(error, &session, &request.variables.style()))?;
        if matches!(result, StatementResult::Rows(_)) {
            // Check the table locks again: the rows may reflect a schema change made while the statement ran.
            check_table_locks(&session, request.scope)?;
            let fields = if *has_fields { None } else { fields_of(&session, &request.text, types.as_deref()) };
            self.state().fields = fields;
        }
        if let (StatementResult::Warnings(warnings), Some(client)) = (&result, session.client_session()) {
            for message in warnings.iter().cloned() {
                client.notify(Notice { severity: Severity::Warning, sqlstate: sqlstate::WARNING, message });
            }
        }
        Ok(result)
    }

    /// Returns the session in which a statement runs, and begins its transaction if it is the first.
    fn session_for(&self, request: &Request) -> Result<Session> {
        let variables = &request.variables;
        let in_transaction = |state: &State, id| state.session.with_settings(settings(variables, id));
        let mut state = self.state();
        match request.scope {
            TransactionScope::Continue => {
                let ended = || Error::new(Code::NoSuchTransaction, "the transaction could not begin");
                return Ok(in_transaction(&state, Some(state.transaction.ok_or_else(ended)?)));
            }
            TransactionScope::Alone => return Ok(in_transaction(&state, None)),
            TransactionScope::Begin => state.transaction = None,
        }
        let session = in_transaction(&state, None);
        drop(state);
        let deadline = Deadline::after(variables.statement_timeout.unwrap_or(TIMEOUT_MAX));
        let id = interactive::connection::begin(&session, variables.modes(), deadline)?;
        let mut state = self.state();
        if state.is_closed {
            drop(state);
            interactive::connection::roll_back(id);
            return Err(Error::new(Code::Cancelled, "the connection was closed"));
        }
        state.transaction = Some(id);
        Ok(in_transaction(&state, Some(id)))
    }
}

/// Checks the emulated table locks. The first statement of a transaction forgets those of the one before.
///
/// Errors: `Conflict`.
fn check_table_locks(session: &Session, scope: TransactionScope) -> Result<()> {
    let Some(client) = session.client_session() else { return Ok(()) };
    if scope != TransactionScope::Continue {
        client.table_locks.clear();
        return Ok(());
    }
    let Some(schema) = schema::of_database(client.identity.database_id) else { return Ok(()) };
    let stamp_of =
        |name: &str| schema.table(name).map(|table| TableStamp::new(&table, schema.last_truncation(table.id)));
    client.table_locks.check(schema.definitions_version(), stamp_of)
}

fn sql_endpoint() -> Result<&'static endpoint::Endpoint> {
    endpoint::find(FUNCTION).ok_or_else(|| endpoint::not_registered_error(FUNCTION))
}

fn settings(variables: &TypedVariables, transaction: Option<TransactionId>) -> Settings {
    Settings {
        timeout: Some(variables.statement_timeout.map_or(TIMEOUT_MAX, |timeout| timeout.min(TIMEOUT_MAX))),
        rows_max: variables.rows_max,
        memory_bytes_max: variables.memory_bytes_max,
        executor: variables.executor,
        lock_timeout: variables.lock_timeout,
        idle_timeout: None,
        transaction,
    }
}

async fn on_fiber<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (sender, receiver) = oneshot::channel();
    // Sending fails only if the client has gone.
    bridge::submit_for_client(move || _ = sender.send(guard::catch_panic(work)))?;
    receiver.await.unwrap_or_else(|_| Err(threads::stopped_error()))
}

/// Describes a statement that has returned rows. That fails only if the schema or a privilege has just changed.
fn fields_of(session: &Session, text: &str, types: Option<&[Type]>) -> Option<Arc<[Field]>> {
    let described = query::describe(session, text, types.unwrap_or_default());
    described.inspect_err(|error| log::debug!("pg: a result has the engine's types: {error}")).ok()?.fields
}

fn rows_response(set: RowSet, described: Option<Arc<[Field]>>, rest: Option<Box<dyn RowStream>>) -> Response {
    let described = described.filter(|fields| fields.len() == set.columns.len());
    let fields = described.unwrap_or_else(|| Arc::clone(set.columns.fields()));
    Response::Rows { fields, first: RowBatch { bytes: set.rows, count: set.count }, rest }
}

/// The rows of a query that follow its first batch; None after the last batch.
struct RemainingRows(Option<ResultReader>);

impl RowStream for RemainingRows {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>>> {
        async move {
            let Some(reader) = &mut self.0 else { return Ok(None) };
            let part = reader.next().await?;
            self.0.take_if(|_| matches!(part, Part::End(_)));
            Ok(match part {
                Part::Rows(set) | Part::End(StatementResult::Rows(set)) => {
                    Some(RowBatch { bytes: set.rows, count: set.count })
                }
                Part::End(_) => None,
            })
        }
        .boxed()
    }
}
