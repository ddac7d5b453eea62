//! Passes the HTTP server's requests to the tx thread.

use super::process::Process;
use super::{collect, console, fibers, health};
use crate::access::logins;
use crate::bridge;
use crate::host::audit::{self, Client};
use crate::host::{endpoint, inbox, session};
use crate::{interactive, node};
use futures::FutureExt;
use futures::future::BoxFuture;
use metrics::Snapshot;
use model::access::{ADMIN, MONITOR};
use model::msgpack::Reader;
use model::{Code, Error, Result};
use postgres::console::Block;
use postgres::session::Port;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;
use web::backend::{Console, logged_out_error};
use web::health::{Problem, TX_TIMEOUT};
use web::{Backend, User};
use wire::verifier::{self, ScramVerifier};

static NEXT_SESSION: AtomicU64 = AtomicU64::new(session::FIRST_HTTP_ID);
/// The limit on threads that check passwords against SCRAM verifiers.
static PASSWORD_CHECKS: Semaphore = Semaphore::const_new(2);
/// The number of connections that a login can have.
const CHANNELS: u64 = 1 << u16::BITS;

pub struct InstanceBackend {
    process: Arc<Process>,
    port: Port,
}

impl InstanceBackend {
    pub fn new(data_folder: &Path, port: Port) -> Self {
        Self { process: Arc::new(Process::new(data_folder)), port }
    }
}

impl Backend for InstanceBackend {
    fn check_ready(&self) -> BoxFuture<'static, Result<(), Problem>> {
        health::check_ready().boxed()
    }

    fn log_in(&self, name: String, password: Vec<u8>, peer: SocketAddr) -> BoxFuture<'static, Result<User>> {
        log_in(name, password, peer).boxed()
    }

    fn call(
        &self,
        user: User,
        peer: SocketAddr,
        function: &'static str,
        args: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>>> {
        let (user_id, ends_transaction) = (user.id, statement_of(function, &args).map(fibers::ends_transaction));
        let call = move || {
            check_logged_in(&user)?;
            let endpoint = endpoint::find(function).filter(|_| endpoint::is_user_callable(function));
            let endpoint =
                endpoint.ok_or_else(|| Error::internal(format!("{function} is not a function for users")))?;
            as_client(&user, peer, || session::acting_as(user.id, || endpoint.run_for_client(user.session, &args)))
        };
        match ends_transaction {
            Some(ends_transaction) => fibers::run_statement(user_id, ends_transaction, call).boxed(),
            None => fibers::run(&fibers::CALLS, call).boxed(),
        }
    }

    fn open_console(
        &self,
        user: User,
        peer: SocketAddr,
        database: Option<String>,
        has_lost_transaction: bool,
    ) -> BoxFuture<'static, Result<Box<dyn Console>>> {
        // No channel of the login has this number, so no call with a handle can reach the console's transaction.
        let user = User { session: NEXT_SESSION.fetch_add(1, Ordering::Relaxed), ..user };
        let block = if has_lost_transaction { Block::Lost } else { Block::None };
        console::open(user, database, peer, self.port.clone(), block).boxed()
    }

    fn disconnect(&self, user: &User) {
        let connections = user.session..user.session + CHANNELS;
        // If the tx thread takes no more work, the idle timeout or the shutdown ends the transactions.
        inbox::post(move || interactive::connection::abandon_all_of(connections));
    }

    fn check_monitor(&self, user: User, peer: SocketAddr) -> BoxFuture<'static, Result<()>> {
        let check = move || {
            check_logged_in(&user)?;
            let identity = node::get()?.state().access.identity(user.id);
            if user.id == ADMIN || identity.is_some_and(|it| it.is_admin() || it.has_role(MONITOR)) {
                return Ok(());
            }
            let message = "the metrics require the role pg_monitor";
            let about = [("function", "/metrics".into()), ("message", message.into())];
            as_client(&user, peer, || audit::record_for_client("denied", &about));
            Err(Error::new(Code::AccessDenied, message).with_hint("GRANT pg_monitor TO the user"))
        };
        in_time(bridge::on_tx(check)).boxed()
    }

    fn collect(&self, mut snapshot: Snapshot) -> BoxFuture<'static, Snapshot> {
        let process = Arc::clone(&self.process);
        async move {
            process.collect(&mut snapshot);
            crate::pg::collect(&mut snapshot);
            crate::local::tls::collect(&mut snapshot);
            metrics::requests::collect(&mut snapshot);
            metrics::events::collect(&mut snapshot);
            let mut extended = snapshot.clone();
            match in_time(bridge::on_tx_fiber(move || collect::collect(&mut extended).map(|()| extended))).await {
                Ok(extended) => return extended,
                Err(error) if error.code == Code::NotReady => {}
                Err(error) => log::warn!("http: some metrics are missing: {error}"),
            }
            snapshot
        }
        .boxed()
    }
}

/// Awaits short work on the tx thread, unless that is unresponsive or becomes so. Errors: `NotReady`; the work's.
async fn in_time<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    health::check_responsive().await?;
    tokio::time::timeout(TX_TIMEOUT, work).await.unwrap_or_else(|_| Err(Problem::Unresponsive.into()))
}

/// Checks a password against the user's hash for IPROTO. A user who has none, and so takes no place in Tarantool, is
/// checked against the verifier for SCRAM.
async fn log_in(name: String, password: Vec<u8>, peer: SocketAddr) -> Result<User> {
    let password_hash = verifier::chap_sha1(&password);
    let (asked, hash) = (name.clone(), password_hash.clone());
    let stored = fibers::run(&fibers::LOGINS, move || logins::verifier_instead_of_hash(&asked, &hash)).await?;
    let scram_verifier = match stored {
        Some(stored) => {
            // This takes milliseconds, which neither the tx thread nor the server's threads can spare.
            let permit = PASSWORD_CHECKS.acquire().await;
            let check = move || (is_verifier_of(&stored, &password).then_some(stored), permit);
            tokio::task::spawn_blocking(check).await.map_err(|error| Error::internal(error.to_string()))?.0
        }
        None => None,
    };
    let finish = move || {
        // Right and wrong passwords of a user must be counted together, or the right one would skip the delay.
        let id = match scram_verifier.is_some() || logins::has_only_verifier(&node::get()?.state(), &name) {
            true => logins::log_in_with_verifier(&name, scram_verifier.as_ref(), peer)?,
            false => logins::log_in(&name, &password_hash, peer)?,
        };
        Ok(User {
            id,
            name,
            password_hash,
            scram_verifier,
            session: NEXT_SESSION.fetch_add(CHANNELS, Ordering::Relaxed),
        })
    };
    fibers::run(&fibers::LOGINS, finish).await
}

/// Only the default rounds and length of salt can match, which bounds the work of a login.
fn is_verifier_of(stored: &ScramVerifier, password: &[u8]) -> bool {
    let computed = stored.salt[..].try_into().ok().and_then(|salt| verifier::from_password(password, salt).ok());
    computed.and_then(|computed| ScramVerifier::parse(&computed.scram_sha_256?)).as_ref() == Some(stored)
}

pub(super) fn is_logged_in(state: &catalog::State, user: &User) -> bool {
    match &user.scram_verifier {
        Some(verifier) => logins::is_verifier_still_valid(state, user.id, verifier),
        None => logins::is_still_valid(state, user.id, &user.password_hash),
    }
}

pub(super) fn check_logged_in(user: &User) -> Result<()> {
    if is_logged_in(&node::get()?.state(), user) { Ok(()) } else { Err(logged_out_error()) }
}

/// Runs `work` so that the audit names the user and the address.
fn as_client<T>(user: &User, peer: SocketAddr, work: impl FnOnce() -> T) -> T {
    audit::with_client(audit::is_open().then(|| Client::new(&user.name, &peer.to_string())), work)
}

/// Returns the text in a call of `picodata.sql`.
fn statement_of<'a>(function: &str, args: &'a [u8]) -> Option<&'a str> {
    let mut reader = Reader::new(args);
    reader.array_len().ok().filter(|_| function == "picodata.sql")?;
    reader.str().ok()
}
