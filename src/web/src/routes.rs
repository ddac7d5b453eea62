//! The paths that the server serves, and the state that their handlers share.

use crate::limits::{self, BodyBudget};
use crate::scrape::{self, ScrapeState};
use crate::{Backend, api, console, health, response};
use axum::Router;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::Response;
use axum::routing::get;
use model::{Code, Error};
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Clone)]
pub struct Context {
    pub backend: Arc<dyn Backend>,
    pub is_tls: bool,
    pub(crate) scrapes: Arc<ScrapeState>,
}

/// The client's address. Each request has it as an extension.
#[derive(Clone, Copy, Debug)]
pub struct Peer(pub SocketAddr);

fn health_routes() -> Router<Context> {
    Router::new()
        // HAProxy checks with OPTIONS unless it is given another method.
        .route("/health/live", get(health::live).options(health::live))
        .route("/health/ready", get(health::ready).options(health::ready))
}

/// The paths for a client without the certificate that `client_ca` demands. Many balancers cannot present one.
pub(crate) fn router_without_certificate(context: Context) -> Router {
    health_routes().fallback(needs_certificate).layer(map_response(add_headers)).with_state(context)
}

pub(crate) fn router(context: Context, logins: api::Logins) -> Router {
    health_routes()
        .route("/metrics", get(scrape::serve))
        .merge(api::routes(logins))
        .merge(console::routes())
        .fallback(not_found)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(BodyBudget::default(), limits::read_body))
        .layer(map_response(add_headers))
        .with_state(context)
}

async fn needs_certificate() -> Response {
    let error = Error::new(Code::AccessDenied, "this port requires a client certificate");
    response::error(StatusCode::FORBIDDEN, &error.with_hint("present one that http.client_ca has signed"))
}

async fn not_found() -> Response {
    response::error(StatusCode::NOT_FOUND, &Error::new(Code::Argument, "there is nothing at this path"))
}

async fn wrong_method() -> Response {
    let error = Error::new(Code::Argument, "this path does not take this method");
    response::error(StatusCode::METHOD_NOT_ALLOWED, &error.with_hint("the header Allow lists its methods"))
}

async fn add_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}
