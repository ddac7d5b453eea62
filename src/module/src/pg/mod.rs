//! Runs the server of the PostgreSQL protocol, the crate `pgserver`, for this instance.
//!
//! | | |
//! |---|---|
//! | `login` | logins and cancel requests, passed from the server's threads to the tx thread |
//! | `statements` | the statements and transactions of a session, run on fibers |
//! | `violations` | the DETAIL of an error about a key |

mod login;
mod statements;
mod violations;

use crate::bridge::{self, threads};
use crate::host::Deadline;
use crate::host::process::open_files_limit;
use crate::net::listen_address;
use boot::Config;
use boot::pg::PgConfig;
use metrics::{Snapshot, registry};
use model::{Code, Error, Result};
use pgserver::{Phase, Server, ServerOptions};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tls::Certificate;

const PENDING_MAX: usize = 1_024;
/// Sessions may take half of the process's file descriptors; pending logins and lingering connections an eighth each.
const SESSIONS_SHARE_OF_OPEN_FILES: usize = 2;
const PENDING_SHARE_OF_OPEN_FILES: usize = 8;
/// The time that clients get, at the end of a stop, for reading their last results.
const CLOSE_MS: u64 = 2_000;

/// The running server. It is not dropped when the process exits, so that the exit does not wait for its threads.
static SERVER: Mutex<Option<Server>> = Mutex::new(None);

fn server() -> MutexGuard<'static, Option<Server>> {
    SERVER.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts the server if the option `pg` is set. It refuses logins until `on_started`.
///
/// Errors: `Config`.
pub fn start(config: &Config) -> Result<()> {
    let Some(pg) = &config.pg else { return Ok(()) };
    postgres::session::server_start_us();
    let (certificate, open_files) = (load_certificate(pg)?, open_files_limit());
    let sessions_max = pg.connections_max.min(open_files / SESSIONS_SHARE_OF_OPEN_FILES);
    if sessions_max < pg.connections_max {
        log::warn!("pg: only {sessions_max} connections are accepted, because the limit on open files is {open_files}");
    }
    let started = listen_address(&pg.listen).and_then(|address| {
        let options = ServerOptions {
            address,
            certificate,
            sessions_max,
            pending_max: PENDING_MAX.min(open_files / PENDING_SHARE_OF_OPEN_FILES),
            threads: pg.threads,
            on_thread_start: || {
                threads::block_signals();
                allocator::enable_cache();
            },
        };
        Server::start(options, Arc::new(login::InstanceLogins))
    });
    *server() = Some(started.map_err(|error| {
        Error::new(Code::Config, format!("picodata.start: pg cannot listen on {}: {error}", pg.listen))
            .with_hint("pg.listen takes an address of this machine with a free port")
    })?);
    log::info!("pg: listening on {}, {} TLS", pg.listen, if pg.tls.is_some() { "with" } else { "without" });
    Ok(())
}

/// Reports the outcome of `picodata.start`. After a failure the server is stopped, so that the call can be repeated.
pub fn on_started(has_succeeded: bool) {
    match has_succeeded {
        true => advance(Phase::Serving),
        false => drop(server().take()),
    }
}

/// Refuses logins from now on, and ends each session once it is idle outside a transaction.
pub fn begin_stop() {
    advance(Phase::Draining);
}

/// Ends each session once it is idle, in a transaction too.
pub fn end_idle_sessions() {
    advance(Phase::Closing);
}

/// Ends the remaining sessions, and waits until their clients were told. Yields.
///
/// Errors: `Timeout`.
pub fn finish_stop() -> Result<()> {
    advance(Phase::Closed);
    let busy = server().as_ref().filter(|server| server.counts().sessions > 0).map(Server::sessions_ended);
    let Some(ended) = busy else { return Ok(()) };
    bridge::run(Deadline::after_ms(CLOSE_MS), async move {
        ended.await;
        Ok(())
    })
}

fn advance(phase: Phase) {
    if let Some(server) = &*server() {
        server.advance(phase);
    }
}

/// Loads the PostgreSQL server's TLS certificate; None if TLS is not configured.
///
/// Errors: `Config`.
pub fn load_certificate(pg: &PgConfig) -> Result<Option<Certificate>> {
    let client_ca = pg.client_ca.as_ref().map(Path::new);
    let loaded = pg.tls.as_ref().map(|it| Certificate::load(it.certificate.as_ref(), it.key.as_ref(), client_ca));
    loaded.transpose().map_err(|error| error.with_subject("picodata.start: pg"))
}

/// Adds the server's metrics. It reads files, so do not call it on the tx thread.
pub fn collect(snapshot: &mut Snapshot) {
    let Some(server) = &*server() else { return };
    let counts = server.counts();
    snapshot.add(&registry::PG_SESSIONS, &[], counts.sessions);
    snapshot.add(&registry::PG_SESSIONS_LIMIT, &[], counts.sessions_max);
    snapshot.add(&registry::PG_PENDING_LOGINS, &[], counts.pending);
    snapshot.add(&registry::PG_CONNECTIONS_SHED, &[], counts.shed);
    if let Some(certificate) = server.certificate() {
        snapshot.add(&registry::PG_CERTIFICATE_STALE, &[], certificate.is_stale());
        snapshot.add(&registry::CERTIFICATE_EXPIRY, &["pg"], certificate.credentials().expires_at_s as f64);
    }
}
