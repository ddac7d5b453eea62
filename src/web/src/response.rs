//! Errors as JSON responses.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use model::Error;
use serde_json::json;

/// Returns `{"error": {"code": ..., "message": ..., "hint": ...}}`, where the code is a name of docs/errors.md.
pub fn error(status: StatusCode, error: &Error) -> Response {
    let error = json!({"code": error.code.name(), "message": error.message, "hint": error.hint});
    (status, Json(json!({"error": error}))).into_response()
}
