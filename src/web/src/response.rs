//! Errors as JSON responses.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use model::Error;
use serde_json::{Value, json};

/// Returns `{"error": {"code": ..., "message": ..., "hint": ...}}`, where the code is a name of docs/errors.md.
pub fn error(status: StatusCode, error: &Error) -> Response {
    (status, Json(json!({"error": error_object(error)}))).into_response()
}

pub(crate) fn error_object(error: &Error) -> Value {
    let mut object = json!({"code": error.code.name(), "message": error.message, "hint": error.hint});
    if let Some(position) = error.position() {
        object["position"] = position.into();
    }
    object
}
