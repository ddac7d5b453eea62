//! Reads a request's body before its handler runs, within limits on its size, its time, and the memory of all bodies.

use crate::connections::Connection;
use crate::response;
use axum::Extension;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use futures::StreamExt;
use model::{Code, Error};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout, timeout_at};

const BODY_BYTES_MAX: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Bodies up to this size are bounded by the number of connections, so slow uploads cannot delay them.
const SMALL_BODY_BYTES: usize = 16 << 10;
/// The memory of all larger bodies. A body counts until its handler returns.
const LARGE_BODIES_BYTES_MAX: usize = 32 << 20;
/// The longest wait for that memory. It is not the client's fault, so it does not count towards `BODY_TIMEOUT`.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct BodyBudget(Arc<Semaphore>);

impl Default for BodyBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(LARGE_BODIES_BYTES_MAX)))
    }
}

enum Refusal {
    TooLarge,
    TooSlow,
    Malformed,
    NoMemory,
}

pub async fn read_body(
    State(budget): State<BodyBudget>,
    Extension(connection): Extension<Arc<Connection>>,
    request: Request,
    next: Next,
) -> Response {
    let (parts, body) = request.into_parts();
    match budget.read(body).await {
        Ok((bytes, _permit)) => {
            let _busy = connection.mark_busy();
            next.run(Request::from_parts(parts, bytes.into())).await
        }
        Err(refusal) => refusal.into_response(),
    }
}

impl BodyBudget {
    async fn read(&self, body: Body) -> Result<(Bytes, Option<SemaphorePermit<'_>>), Refusal> {
        if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
            return Err(Refusal::TooLarge);
        }
        let size_max = body.size_hint().exact().unwrap_or(BODY_BYTES_MAX as u64) as u32;
        let mut deadline = Instant::now() + BODY_TIMEOUT;
        let (mut chunks, mut bytes, mut permit) = (body.into_data_stream(), Vec::new(), None);
        while let Some(chunk) = timeout_at(deadline, chunks.next()).await.map_err(|_| Refusal::TooSlow)? {
            let chunk = chunk.map_err(|_| Refusal::Malformed)?;
            let size = bytes.len() + chunk.len();
            if size > BODY_BYTES_MAX {
                return Err(Refusal::TooLarge);
            }
            if size > SMALL_BODY_BYTES && permit.is_none() {
                let began = Instant::now();
                let acquired = timeout(MEMORY_TIMEOUT, self.0.acquire_many(size_max)).await;
                permit = acquired.map_err(|_| Refusal::NoMemory)?.ok();
                deadline += began.elapsed();
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok((bytes.into(), permit))
    }
}

impl Refusal {
    fn into_response(self) -> Response {
        let (status, code, why) = match self {
            Self::TooLarge => {
                (StatusCode::PAYLOAD_TOO_LARGE, Code::LimitExceeded, format!("exceeds {BODY_BYTES_MAX} bytes"))
            }
            Self::TooSlow => {
                (StatusCode::REQUEST_TIMEOUT, Code::Timeout, format!("was not received within {BODY_TIMEOUT:?}"))
            }
            Self::NoMemory => {
                let why = format!("does not fit: those in progress may have {LARGE_BODIES_BYTES_MAX} bytes together");
                (StatusCode::SERVICE_UNAVAILABLE, Code::LimitExceeded, why)
            }
            Self::Malformed => (StatusCode::BAD_REQUEST, Code::Argument, "is incomplete or malformed".into()),
        };
        let mut response = response::error(status, &Error::new(code, format!("the request's body {why}")));
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        response
    }
}
