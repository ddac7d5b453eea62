//! `/metrics`: authenticates the scraper, and encodes a snapshot of all metrics.
//!
//! A scraper sends its password with each request, but logs in only once: later requests only check that the login is
//! still valid. That keeps scrapes out of the audit. It also lets a known scraper read the metrics while the tx thread
//! hangs, which is when they are needed most.

use crate::backend::is_logged_out;
use crate::connections::Connections;
use crate::health::Problem;
use crate::{Backend, Context, Peer, User, lock, response};
use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use metrics::{Snapshot, registry};
use model::{Code, Error};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tls::Certificate;
use tokio::sync::Semaphore;

/// The most scrapers whose logins are remembered. Others log in for each request.
const SCRAPERS_MAX: usize = 1_000;
/// A login is forgotten when it has not been used for this long.
const SCRAPER_IDLE: Duration = Duration::from_secs(15 * 60);
/// The most scrapes that run or wait. Their connections are busy, and could otherwise leave none for health checks.
const CONCURRENT_MAX: usize = 64;

pub struct ScrapeState {
    is_open: bool,
    /// The users whose last request from an address was allowed, each with the time of that request.
    scrapers: Mutex<HashMap<(IpAddr, String), (User, Instant)>>,
    /// Held during a collection, so that many scrapers cannot keep the tx thread busy.
    collecting: tokio::sync::Mutex<()>,
    concurrent: Semaphore,
    connections: Arc<Connections>,
    certificate: Option<Arc<Certificate>>,
}

pub async fn serve(
    State(context): State<Context>,
    Extension(Peer(peer)): Extension<Peer>,
    headers: HeaderMap,
) -> Response {
    let (scrapes, backend) = (&context.scrapes, &*context.backend);
    if let Err((status, error)) = scrapes.authorize(backend, &headers, peer).await {
        return response::with_challenge(response::error(status, &error));
    }
    let Ok(_permit) = scrapes.concurrent.try_acquire() else {
        let error = Error::new(Code::LimitExceeded, format!("{CONCURRENT_MAX} scrapes are already in progress"));
        return response::error(StatusCode::SERVICE_UNAVAILABLE, &error.with_hint("try again later"));
    };
    ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], scrapes.collect(backend).await.encode()).into_response()
}

impl ScrapeState {
    pub fn new(is_open: bool, connections: Arc<Connections>, certificate: Option<Arc<Certificate>>) -> Self {
        Self {
            is_open,
            scrapers: Mutex::default(),
            collecting: tokio::sync::Mutex::new(()),
            concurrent: Semaphore::new(CONCURRENT_MAX),
            connections,
            certificate,
        }
    }

    async fn authorize(
        &self,
        backend: &dyn Backend,
        headers: &HeaderMap,
        peer: SocketAddr,
    ) -> Result<(), (StatusCode, Error)> {
        if self.is_open {
            return Ok(());
        }
        let (name, password) = basic_credentials(headers).ok_or_else(|| {
            let error = Error::new(Code::AccessDenied, "the metrics need a user with the role pg_monitor");
            (StatusCode::UNAUTHORIZED, error.with_hint("use basic authentication, or set http.metrics to 'open'"))
        })?;
        let key = (peer.ip(), name.clone());
        if let Some(user) = self.known_scraper(&key, &password) {
            let Some(error) = backend.check_monitor(user, peer).await.err().filter(|it| it.code != Code::NotReady)
            else {
                return Ok(());
            };
            lock(&self.scrapers).remove(&key);
            if !is_logged_out(&error) {
                return Err(with_status(StatusCode::FORBIDDEN, error));
            }
        }
        let login = backend.log_in(name, password, peer).await;
        let user = login.map_err(|error| with_status(StatusCode::UNAUTHORIZED, error))?;
        backend.check_monitor(user.clone(), peer).await.map_err(|error| with_status(StatusCode::FORBIDDEN, error))?;
        let mut scrapers = lock(&self.scrapers);
        scrapers.retain(|_, (_, used_at)| used_at.elapsed() < SCRAPER_IDLE);
        if scrapers.len() < SCRAPERS_MAX {
            scrapers.insert(key, (user, Instant::now()));
        }
        Ok(())
    }

    /// Returns the remembered login if the password is the same. Any other password removes it: otherwise the right
    /// guess among many would skip the delay after wrong passwords.
    fn known_scraper(&self, key: &(IpAddr, String), password: &[u8]) -> Option<User> {
        let (hash, mut scrapers) = (wire::verifier::chap_sha1(password), lock(&self.scrapers));
        let (user, used_at) = scrapers.remove(key)?;
        let is_known = user.password_hash == hash && used_at.elapsed() < SCRAPER_IDLE;
        is_known.then(|| {
            scrapers.insert(key.clone(), (user.clone(), Instant::now()));
            user
        })
    }

    async fn collect(&self, backend: &dyn Backend) -> Snapshot {
        let _collecting = self.collecting.lock().await;
        let (problem, mut snapshot) = (backend.check_ready().await.err(), Snapshot::default());
        snapshot.add(&registry::READY, &[], problem.is_none());
        for reason in Problem::ALL {
            snapshot.add(&registry::UNREADY, &[reason.name()], problem == Some(reason));
        }
        snapshot.add(&registry::HTTP_CONNECTIONS, &[], self.connections.open_count());
        snapshot.add(&registry::HTTP_CONNECTIONS_SHED, &[], self.connections.shed_count());
        if let Some(certificate) = &self.certificate {
            snapshot.add(&registry::CERTIFICATE_STALE, &[], certificate.is_stale());
            snapshot.add(&registry::CERTIFICATE_EXPIRY, &["http"], certificate.credentials().expires_at_s as f64);
        }
        backend.collect(snapshot).await
    }
}

/// Pairs an error with its status, which is `denied` for `AccessDenied`.
fn with_status(denied: StatusCode, error: Error) -> (StatusCode, Error) {
    (if error.code == Code::AccessDenied { denied } else { StatusCode::SERVICE_UNAVAILABLE }, error)
}

/// Returns the user's name and the password of HTTP's basic authentication (RFC 7617).
pub fn basic_credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (name, password) = decoded.split_at(decoded.iter().position(|byte| *byte == b':')?);
    Some((std::str::from_utf8(name).ok()?.to_owned(), password[1..].to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credentials(value: &str) -> Option<(String, Vec<u8>)> {
        basic_credentials(&HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]))
    }

    #[test]
    fn a_password_may_have_colons() {
        let encoded = BASE64_STANDARD.encode("j\u{fc}rgen:a:b");
        assert_eq!(credentials(&format!("bAsic  {encoded}")), Some(("j\u{fc}rgen".into(), b"a:b".to_vec())));
    }

    #[test]
    fn an_idle_scraper_has_to_log_in_again() {
        let scrapes = ScrapeState::new(false, Connections::new(1), None);
        let key = (IpAddr::from([127, 0, 0, 1]), "prometheus".to_owned());
        let user = User {
            id: 40,
            name: key.1.clone(),
            password_hash: wire::verifier::chap_sha1(b"pw"),
            scram_verifier: None,
            session: 1,
        };
        for (idle, is_known) in [(SCRAPER_IDLE / 2, true), (SCRAPER_IDLE, false)] {
            lock(&scrapes.scrapers).insert(key.clone(), (user.clone(), Instant::now() - idle));
            assert_eq!(scrapes.known_scraper(&key, b"pw").is_some(), is_known);
        }
    }

    #[test]
    fn malformed_credentials_count_as_none() {
        for value in ["Basic", "Basic !", "Basic YQ==", "Basic /zph", "Bearer YTpi"] {
            assert_eq!(credentials(value), None, "{value}");
        }
    }
}
