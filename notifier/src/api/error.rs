//! The error responses of the API.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use model::ErrorKind;
use request_body::BodyError;
use serde_json::json;
use storage::MemoryError;
use tokio::task::JoinError;

use crate::store::CommitError;

/// An error response.
#[derive(Debug)]
pub(crate) enum ApiError {
    /// A plain message, for invalid content.
    Sentence(StatusCode, String),
    /// A code with a message, for a malformed request.
    Coded(StatusCode, u16, String),
    /// The resource does not exist.
    NotFound,
}

impl ApiError {
    /// Refuses the content of a request.
    pub(crate) fn content(message: impl std::fmt::Display) -> Self {
        Self::Sentence(StatusCode::BAD_REQUEST, message.to_string())
    }

    /// Refuses the form of a request.
    pub(crate) fn coded(status: StatusCode, code: u16, message: impl Into<String>) -> Self {
        Self::Coded(status, code, message.into())
    }

    /// Refuses a request that lacks something, or has it in a wrong form.
    pub(crate) fn invalid(code: u16, message: impl Into<String>) -> Self {
        Self::coded(StatusCode::UNPROCESSABLE_ENTITY, code, message)
    }
}

impl From<CommitError> for ApiError {
    fn from(error: CommitError) -> Self {
        let status = match error.kind() {
            ErrorKind::NotFound => {
                return Self::Sentence(StatusCode::NOT_FOUND, "silence not found".to_owned());
            }
            ErrorKind::LimitExceeded => StatusCode::BAD_REQUEST,
            ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::Sentence(status, error.to_string())
    }
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> Self {
        let status = match error {
            BodyError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            BodyError::Unreadable(_) => StatusCode::BAD_REQUEST,
            BodyError::Late | BodyError::Memory(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::Sentence(status, error.to_string())
    }
}

impl From<MemoryError> for ApiError {
    fn from(error: MemoryError) -> Self {
        Self::Sentence(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
    }
}

impl From<JoinError> for ApiError {
    fn from(_: JoinError) -> Self {
        let message = "the request was aborted: see the server's log, and try again";
        Self::Sentence(StatusCode::INTERNAL_SERVER_ERROR, message.to_owned())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (status, value) = match self {
            Self::NotFound => return StatusCode::NOT_FOUND.into_response(),
            Self::Sentence(status, message) => (status, json!(message)),
            Self::Coded(status, code, message) => (status, json!({ "code": code, "message": message })),
        };
        let headers = [(header::CONTENT_TYPE, "application/json")];
        (status, headers, alertmanager::message::to_json(&value)).into_response()
    }
}
