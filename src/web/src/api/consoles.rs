//! Serves `/api/v1/console/*`: the console sessions of a login, one for each tab of the SQL editor.
//!
//! Browsers and proxies repeat a request whose connection has failed, without telling the page. So the client numbers
//! its statements. A statement runs in a task of its own, and each request with its number gets that task's response.

use super::login::random_secret;
use super::{Failure, JSON, Logins, json, off_the_server_threads};
use crate::backend::{Console, StatementReply};
use crate::{Context, Peer, response};
use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use model::{Code, Error, Result};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Weak};
use std::time::Instant;
use tokio::sync::watch;

/// A further console ends the login's least recently used one. A tab that crashes cannot close its own.
const CONSOLES_MAX: usize = 16;
/// A larger response goes only to the requests that are waiting for it.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// The body of a statement's response, once it has ended.
type Pending = watch::Receiver<Option<Bytes>>;

#[derive(Default)]
pub(super) struct Consoles(BTreeMap<String, Entry>);

struct Entry {
    console: Box<dyn Console>,
    used_at: Instant,
    last: Option<Statement>,
    /// The highest number that was cancelled. A cancel request may overtake its statement.
    cancelled: Option<u64>,
}

struct Statement {
    sequence: u64,
    /// The hash of its request.
    digest: u64,
    /// The response for the requests that arrive while it runs. Only they keep it in memory.
    complete: Weak<Pending>,
    /// The response for later requests.
    kept: Pending,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Open {
    #[serde(default)]
    lost_transaction: bool,
    database: Option<String>,
}

#[derive(Deserialize, Hash)]
#[serde(deny_unknown_fields)]
struct Run {
    id: String,
    sequence: u64,
    text: String,
    limit: Option<usize>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cancel {
    id: String,
    sequence: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Close {
    id: String,
}

pub(super) async fn open(
    State(context): State<Context>,
    Extension(logins): Extension<Logins>,
    Extension(Peer(peer)): Extension<Peer>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let (user, Open { lost_transaction, database }) = (logins.resume(&headers)?, read(&body)?);
    let console = context.backend.open_console(user, peer, database, lost_transaction).await?;
    // With a counter, a tab that has missed a new login or a restart could reach the session of another tab.
    let id = random_secret()?;
    logins.with_login(&headers, |login| login.consoles.insert(id.clone(), console))?;
    Ok(Json(serde_json::json!({"id": id})).into_response())
}

pub(super) async fn run(
    Extension(logins): Extension<Logins>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    logins.resume(&headers)?;
    let request: Run = read(&body)?;
    let digest = BuildHasherDefault::<DefaultHasher>::new().hash_one(&request);
    let mut pending = logins.with_login(&headers, |login| login.consoles.get(&request.id)?.run(request, digest))??;
    let body = pending.wait_for(Option::is_some).await.ok().and_then(|body| body.clone());
    let body = body.ok_or_else(|| Error::new(Code::Unknown, "the statement has ended without a result"))?;
    Ok(([(CONTENT_TYPE, JSON)], body).into_response())
}

pub(super) async fn cancel(
    Extension(logins): Extension<Logins>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<()>, Failure> {
    logins.resume(&headers)?;
    let Cancel { id, sequence } = read(&body)?;
    logins.with_login(&headers, |login| login.consoles.get(&id).map(|entry| entry.cancel(sequence)))?.map(Json)
}

pub(super) async fn close(
    Extension(logins): Extension<Logins>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<()>, Failure> {
    logins.resume(&headers)?;
    let Close { id } = read(&body)?;
    logins.with_login(&headers, |login| drop(login.consoles.0.remove(&id))).map(Json)
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).map_err(|error| Error::new(Code::Argument, format!("the request is invalid: {error}")))
}

impl Consoles {
    fn insert(&mut self, id: String, console: Box<dyn Console>) {
        let oldest = self.0.iter().min_by_key(|(_, entry)| entry.used_at).map(|(id, _)| id.clone());
        if let Some(oldest) = oldest.filter(|_| self.0.len() >= CONSOLES_MAX) {
            self.0.remove(&oldest);
        }
        self.0.insert(id, Entry { console, used_at: Instant::now(), last: None, cancelled: None });
    }

    fn get(&mut self, id: &str) -> Result<&mut Entry, Failure> {
        self.0.retain(|_, entry| !entry.console.is_ended());
        self.0.get_mut(id).ok_or_else(|| {
            let error = Error::new(Code::Cancelled, "the console session was closed or terminated");
            Failure(StatusCode::GONE, error.with_hint("what it had not committed was rolled back"))
        })
    }
}

impl Entry {
    /// Starts a statement, unless this request has started it before.
    fn run(&mut self, request: Run, digest: u64) -> Result<Pending, Failure> {
        let Run { sequence, text, limit, .. } = request;
        self.used_at = Instant::now();
        match &self.last {
            Some(last) if (last.sequence, last.digest) == (sequence, digest) => {
                return Ok(last.complete.upgrade().as_deref().unwrap_or(&last.kept).clone());
            }
            Some(last) if last.sequence >= sequence => {
                let message = format!("the sequence of a new statement must be above {}", last.sequence);
                return Err(Error::new(Code::Argument, message).into());
            }
            Some(last) if last.kept.borrow().is_none() => {
                let error = Error::new(Code::InvalidStatement, "the previous statement is still running");
                return Err(error.with_hint("wait for it, or cancel it").into());
            }
            _ => {}
        }
        let reply = self.console.run(text.into());
        if self.cancelled == Some(sequence) {
            self.console.cancel();
        }
        let ((send_complete, complete), (send_kept, kept)) = (watch::channel(None), watch::channel(None));
        let while_running = Arc::new(complete.clone());
        self.last = Some(Statement { sequence, digest, complete: Arc::downgrade(&while_running), kept });
        tokio::spawn(async move {
            let (body, kept_body) = encode(reply.await, limit).await;
            drop(while_running);
            send_kept.send_replace(Some(kept_body));
            send_complete.send_replace(Some(body));
        });
        Ok(complete)
    }

    fn cancel(&mut self, sequence: u64) {
        self.cancelled = self.cancelled.max(Some(sequence));
        if self.last.as_ref().is_some_and(|last| last.sequence == sequence) {
            self.console.cancel();
        }
    }
}

/// Returns the body of a statement's response, and the one to keep for repeated requests.
async fn encode(StatementReply { result, transaction }: StatementReply, limit: Option<usize>) -> (Bytes, Bytes) {
    let body = |name: &str, value: &str| Bytes::from(format!(r#"{{"transaction":"{transaction}","{name}":{value}}}"#));
    let failure = |error: Error| body("error", &response::error_object(&error).to_string());
    let text = off_the_server_threads(move || result?.map(|result| json::result_text(&result, limit)).transpose());
    let complete = match text.await {
        Ok(Some(text)) if text.len() > KEPT_BYTES_MAX => {
            let message = "the statement has succeeded, but its result was sent before and is too large to be kept";
            return (body("result", &text), failure(Error::new(Code::LimitExceeded, message)));
        }
        Ok(Some(text)) => body("result", &text),
        Ok(None) => body("deferred", "true"),
        Err(error) => failure(error),
    };
    (complete.clone(), complete)
}
