//! Runs the HTTP server of the crate `web` for this instance.
//!
//! | | |
//! |---|---|
//! | `backend` | logins and calls, passed from the server's threads to the tx thread |
//! | `fibers` | the limits on requests in progress |
//! | `console` | the sessions of the SQL editor |
//! | `health` | whether this instance is ready |
//! | `collect`, `process` | the metrics that are read from the instance's state, and from the operating system |

mod backend;
mod collect;
mod console;
mod fibers;
mod health;
mod process;

use crate::bridge::threads;
use crate::host::{endpoint, process::open_files_limit};
use crate::net::listen_address;
use backend::InstanceBackend;
use boot::Config;
use boot::http::HttpConfig;
use model::{Code, Error, Result};
use postgres::session::Port;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::sync::Arc;
use tls::Certificate;
use web::{Server, ServerOptions};

const CONNECTIONS_MAX: usize = 1_024;
/// The server leaves most of the process's file descriptors to the database.
const SHARE_OF_OPEN_FILES: usize = 4;

tx_local! {
    static SERVER: RefCell<Option<Server>> = const { RefCell::new(None) };
    static ACCESS_VERSION: Cell<u64> = const { Cell::new(0) };
}

/// Starts the server if the option `http` is set. It answers health checks at once, and all else after `on_started`.
///
/// Errors: `Config`.
pub fn start(config: &Config, data_folder: &Path) -> Result<()> {
    let Some(http) = &config.http else { return Ok(()) };
    let certificate = load_certificate(http)?;
    let server = listen_address(&http.listen).and_then(|address| {
        let options = ServerOptions {
            address,
            certificate,
            are_metrics_open: http.are_metrics_open,
            connections_max: CONNECTIONS_MAX.min(open_files_limit() / SHARE_OF_OPEN_FILES),
            on_thread_start: threads::block_signals,
        };
        let port = Port { address, sessions_max: options.connections_max, encryption: None };
        Server::start(options, Arc::new(InstanceBackend::new(data_folder, port)))
    });
    let server = server.map_err(|error| {
        Error::new(Code::Config, format!("picodata.start: http cannot listen on {}: {error}", http.listen))
            .with_hint("http.listen takes an address of this machine with a free port")
    })?;
    SERVER.with(|slot| slot.replace(Some(server)));
    endpoint::measure_calls();
    log::info!("http: listening on {}://{}", if http.tls.is_some() { "https" } else { "http" }, http.listen);
    Ok(())
}

/// Reports the outcome of `picodata.start`. After a failure the server is stopped, so that the call can be repeated.
pub fn on_started(has_succeeded: bool) {
    match has_succeeded {
        true => health::set_started(),
        false => drop(SERVER.with(|slot| slot.take())),
    }
}

/// Ends the sessions of users who could not log in with the same password any more.
pub fn on_catalog_change(state: &catalog::State) {
    if ACCESS_VERSION.replace(state.access.version) == state.access.version {
        return;
    }
    SERVER.with(|slot| {
        if let Some(server) = &*slot.borrow() {
            server.retain_sessions(|user| backend::is_logged_in(state, user));
        }
    });
}

/// Loads the HTTP server's TLS certificate; None if TLS is not configured.
///
/// Errors: `Config`.
pub fn load_certificate(http: &HttpConfig) -> Result<Option<Certificate>> {
    let client_ca = http.client_ca.as_ref().map(Path::new);
    let loaded =
        http.tls.as_ref().map(|files| Certificate::load(files.certificate.as_ref(), files.key.as_ref(), client_ca));
    loaded.transpose().map_err(|error| error.with_subject("picodata.start: http"))
}
