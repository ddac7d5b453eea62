//! Serves the files of the web console, which are embedded from the folder `console`. They are the same for all
//! users and contain no data, so they need no login.

use crate::Context;
use axum::Router;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH, REFERRER_POLICY};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Allows only this server's own files and API. Trusted Types make every assignment of markup from a script an error.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
    trusted-types 'none'";

macro_rules! embedded {
    ($($name:literal)*) => { &[$((concat!("/console/", $name), include_str!(concat!("../console/", $name)))),*] };
}

const PAGE: &str = include_str!("../console/index.html");
/// The path and the content of each file that the page loads.
const FILES: &[(&str, &str)] = embedded! {
    "activity.js" "api.js" "chart.js" "completion.js" "connection.js" "console.css" "dom.js" "editor.js" "feed.js"
    "files.js" "format.js" "health.js" "history.js" "icon.svg" "lexer.js" "load.js" "main.js" "overview.js" "plan.js"
    "programs.js" "results.js" "sql.js" "tables.js" "topology.js" "widgets.js"
};

pub fn routes() -> Router<Context> {
    FILES.iter().chain(&[("/", PAGE)]).fold(Router::new(), |router, &(path, content)| {
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        let digest = hasher.finish();
        router.route(path, get(move |headers: HeaderMap| async move { serve(path, content, digest, &headers) }))
    })
}

fn serve(path: &str, content: &'static str, digest: u64, request: &HeaderMap) -> Response {
    let tag = format!("\"{digest:x}\"");
    // A browser checks its copy on each load, so it never mixes the files of two releases.
    let headers = [
        (CACHE_CONTROL, "no-cache"),
        (ETAG, tag.as_str()),
        (CONTENT_TYPE, content_type(path)),
        (CONTENT_SECURITY_POLICY, POLICY),
        (REFERRER_POLICY, "same-origin"),
    ];
    match request.get(IF_NONE_MATCH).is_some_and(|known| *known == *tag) {
        true => (StatusCode::NOT_MODIFIED, headers).into_response(),
        false => (headers, content).into_response(),
    }
}

fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/html; charset=utf-8",
    }
}
