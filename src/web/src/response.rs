//! Errors as JSON responses.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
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

/// Asks for Basic credentials if the status is 401. Some clients send them only then.
pub(crate) fn with_challenge(mut response: Response) -> Response {
    if response.status() == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Basic realm=\"picodata\", charset=\"UTF-8\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}
