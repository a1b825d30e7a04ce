//! Why a request is not admitted.

use http::StatusCode;

/// Why a request is not admitted. The texts are for its sender.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessRefusal {
    /// Credentials are missing or wrong.
    #[error("{0}")]
    Unauthenticated(String),
    /// The caller lacks a right.
    #[error("{0}")]
    Forbidden(String),
    /// The headers that name tenants are malformed or missing.
    #[error("{0}")]
    BadHeader(String),
    /// The credentials cannot be checked now; the same request may succeed later.
    #[error("{0}")]
    Unavailable(String),
}

impl AccessRefusal {
    /// Returns the HTTP status.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Unauthenticated(_) => StatusCode::UNAUTHORIZED,
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::BadHeader(_) => StatusCode::BAD_REQUEST,
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// Returns the name that metrics and logs use.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Unauthenticated(_) => "unauthenticated",
            Self::Forbidden(_) => "forbidden",
            Self::BadHeader(_) => "bad_header",
            Self::Unavailable(_) => "unavailable",
        }
    }
}
