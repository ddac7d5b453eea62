//! Passes logins and cancel requests to the tx thread.

use super::statements::InstanceSession;
use crate::access::logins;
use crate::bridge::FiberLimit;
use crate::host::audit::{self, Client};
use crate::host::session::SessionOrigin;
use crate::host::{Session, random};
use crate::query::{activity, databases};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::access::ADMIN;
use model::{Code, Result, RoleId, sqlstate};
use pgserver::login::{LoginBackend, NewSession, OpenedSession};
use postgres::session::Severity;
use std::net::SocketAddr;
use std::sync::Arc;
use wire::verifier::ScramVerifier;

/// The limit on fibers for logins. It covers all pending connections, and the delayed logins of clients that have gone.
static LOGINS: FiberLimit = FiberLimit::new("pico_pg_login", 2 * super::PENDING_MAX, "logins");
/// Cancel requests need no login, and may wait for another instance, so they must not take the fibers of logins.
static CANCELS: FiberLimit = FiberLimit::new("pico_pg_cancel", super::PENDING_MAX, "cancel requests");

/// A session's number in `picodata.queries` is this plus its pid, which keeps it apart from those of IPROTO and HTTP.
const FIRST_SESSION: u64 = 1_000_000_000_000;

pub struct InstanceLogins;

impl LoginBackend for InstanceLogins {
    fn random_bytes(&self) -> Result<[u8; 16]> {
        random::bytes()
    }

    fn find_verifier(&self, user: String) -> BoxFuture<'static, Result<ScramVerifier>> {
        run(move || logins::scram_verifier(&user)).boxed()
    }

    fn log_in(
        &self,
        user: String,
        database: String,
        proven: Option<ScramVerifier>,
        peer: SocketAddr,
    ) -> BoxFuture<'static, Result<Option<RoleId>>> {
        run(move || logins::log_in_with_scram(&user, &database, proven.as_ref(), peer)).boxed()
    }

    fn open_session(&self, new: NewSession) -> BoxFuture<'static, Result<OpenedSession>> {
        run(move || open_session(new)).boxed()
    }

    fn cancel(&self, pid: i32, secret: i32) -> BoxFuture<'static, ()> {
        let cancel = move || {
            activity::cancel_request(pid, secret);
            Ok(())
        };
        // The protocol has no answer to a cancel request, not even an error.
        CANCELS.run(cancel).map(drop).boxed()
    }
}

/// Runs a step of a login on a new fiber.
async fn run<T: Send + 'static>(step: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    LOGINS.run(step).await.map_err(|error| match error.code {
        Code::LimitExceeded => error.with_sqlstate(sqlstate::TOO_MANY_CONNECTIONS),
        _ => error,
    })
}

fn open_session(new: NewSession) -> Result<OpenedSession> {
    let NewSession { role, user, database, peer, port, parameters } = new;
    let state = databases::connect(&database, role)?;
    let is_admin = role == ADMIN || state.access.identity(role).is_some_and(|it| it.is_admin());
    let audited = audit::is_open().then(|| Client::new(&user, &peer.to_string()));
    let registration = activity::register(role, user, &state, peer, port)?;
    if !is_admin {
        databases::check_connection_limit(&state)?;
    }
    let (client, secret) = (Arc::clone(&registration.client), registration.secret);
    // The behaviour of a session must not change when the format is raised.
    for (name, value) in catalog::access::earlier_defaults(state.format, model::format::Format::NEWEST) {
        client.variables().set_stored_default(name, value, "default")?;
    }
    for (scope, (name, value)) in state.access.session_defaults_of(role) {
        // A value that is no longer valid, such as a time zone that this machine lacks, must not lock the user out.
        let applied = client.variables().set_stored_default(name, value, scope.source());
        if let Err(error) = applied {
            client.report(Severity::Warning, error);
        }
    }
    client.variables().log_in(is_admin, &parameters)?;
    let id = FIRST_SESSION + u64::from(client.identity.pid.unsigned_abs());
    let origin = SessionOrigin { id, client: audited, function_caller: None };
    let session = Session::new(role, origin).with_client_session(Arc::clone(&client));
    Ok(OpenedSession { client, secret, statements: Box::new(InstanceSession::new(session, registration)) })
}
