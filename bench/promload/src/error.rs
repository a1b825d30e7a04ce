//! Why a command or one of its requests failed. Each message is complete, since it goes into the results as it is.
use reqwest::StatusCode;
use std::error::Error;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    /// An argument, a line of queries or a journal is malformed.
    #[error("{0}")]
    Input(String),
    /// A file, an address or a response cannot be used.
    #[error("{subject}: {source}")]
    Unusable { subject: String, source: Box<dyn Error + Send + Sync> },
    /// A request got no whole response. Only the debug form of the library's error says why.
    #[error("{0:?}")]
    Request(#[source] reqwest::Error),
    #[error("{status}: {body}")]
    Refused { status: StatusCode, body: String },
    #[error(transparent)]
    Client(reqwest::Error),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl LoadError {
    pub(crate) fn input(message: impl Into<String>) -> Self {
        Self::Input(message.into())
    }

    pub(crate) fn unusable(
        subject: impl std::fmt::Display,
        source: impl Error + Send + Sync + 'static,
    ) -> Self {
        Self::Unusable { subject: subject.to_string(), source: Box::new(source) }
    }
}
