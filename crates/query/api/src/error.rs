//! Errors of a request, and their HTTP status.

use access::TenantLimit;
use model::ErrorKind;
use promql::QueryError;
use request_body::BodyError;
use storage::{MemoryError, RequestMemoryError, StorageError};

/// Why a request has no result.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The request is wrong.
    #[error("{0}")]
    BadData(String),
    /// One parameter is wrong.
    #[error("invalid parameter {name:?}: {reason}")]
    Parameter {
        /// Name of the parameter.
        name: &'static str,
        /// A description of the problem.
        reason: String,
    },
    /// The engine could not answer.
    #[error(transparent)]
    Query(QueryError),
    /// The data could not be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The query timed out while it waited for a permit to run.
    #[error(
        "query timed out in query queue: it waited for the {timeout} that --query.timeout or the parameter timeout allows, \
         while {limit} queries ran"
    )]
    QueueTimeout {
        /// The query's timeout.
        timeout: String,
        /// The flag that says how many such queries run at once, with its value.
        limit: String,
    },
    /// All permits to run are in use, and the queue is full.
    #[error(
        "too many queries: {limit} run and --query.max-queued={queued_max} wait for a \
         permit: try again later"
    )]
    QueueFull {
        /// The flag that limits how many queries run at once, with its value.
        limit: String,
        /// How many may wait.
        queued_max: usize,
    },
    /// Queries hold so many connections that the rest must stay free.
    #[error(
        "too many queries: they hold {held} of --web.max-connections={connections_max}, and the rest is kept for probes and \
         pushes: try again later"
    )]
    ConnectionsFull {
        /// How many connections queries hold.
        held: usize,
        /// How many the listener has.
        connections_max: usize,
    },
    /// The queries of one tenant hold so many connections that the rest must stay free for others.
    #[error(
        "too many queries of tenant {tenant:?}: they hold {held} of --web.max-connections={connections_max}, and the rest is kept \
         for others: try again later"
    )]
    TenantConnectionsFull {
        /// The tenant's name.
        tenant: String,
        /// How many connections its queries hold.
        held: usize,
        /// How many the listener has.
        connections_max: usize,
    },
    /// The query was refused a permit because of its tenant's other queries.
    #[error("{message}")]
    TenantLimit {
        /// The limit that was reached.
        limit: TenantLimit,
        /// Names the tenant, the limit and the setting.
        message: String,
    },
    /// An operator has blocked the query.
    #[error("the query is blocked by {setting}: {reason}")]
    Blocked {
        /// Where the block was made.
        setting: &'static str,
        /// The operator's words.
        reason: String,
    },
    /// The request changes stored data, but the admin API is disabled.
    #[error("admin APIs disabled")]
    AdminDisabled,
    /// The requested resource does not exist.
    #[error("{0}")]
    NotFound(String),
    /// A bug in Norn.
    #[error("{0}")]
    Internal(String),
}

impl From<QueryError> for ApiError {
    /// A query that does not parse, or has no result of the right type, is a wrong parameter, as in Prometheus.
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Parse(error) => Self::parameter("query", error),
            QueryError::Invalid(reason) => Self::parameter("query", reason),
            error => Self::Query(error),
        }
    }
}

impl From<RequestMemoryError> for ApiError {
    fn from(error: RequestMemoryError) -> Self {
        Self::Storage(error.into())
    }
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> Self {
        StorageError::new(error.kind(), error.to_string()).into()
    }
}

impl ApiError {
    /// Creates the error of one parameter.
    pub(crate) fn parameter(name: &'static str, reason: impl std::fmt::Display) -> Self {
        Self::Parameter { name, reason: reason.to_string() }
    }

    /// Returns the kind of the error, which says what the caller can do about it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::BadData(_) | Self::Parameter { .. } | Self::Blocked { .. } => ErrorKind::Invalid,
            Self::Query(error) => error.kind(),
            Self::Storage(error) => error.kind,
            Self::QueueTimeout { .. } | Self::TenantLimit { limit: TenantLimit::RunningQueries, .. } => {
                ErrorKind::Timeout
            }
            Self::QueueFull { .. }
            | Self::ConnectionsFull { .. }
            | Self::TenantConnectionsFull { .. }
            | Self::TenantLimit { .. }
            | Self::AdminDisabled => ErrorKind::Unavailable,
            Self::NotFound(_) => ErrorKind::NotFound,
            Self::Internal(_) => ErrorKind::Internal,
        }
    }

    /// Returns the HTTP status and Prometheus's `errorType`.
    pub(crate) fn status(&self) -> (u16, &'static str) {
        if let Self::AdminDisabled = self {
            // Prometheus has no status of its own for it.
            return (500, "unavailable");
        }
        if let Self::Query(QueryError::TooManySeries | QueryError::TooManySamplesRead) = self {
            return (422, "cost_limit");
        }
        let row = proto::error::row_of(self.kind());
        (row.http, row.prometheus)
    }

    /// Returns the tenant's limit on permits or memory that caused the error.
    pub(crate) fn tenant_limit(&self) -> Option<TenantLimit> {
        if let Self::TenantLimit { limit, .. } = self {
            return Some(*limit);
        }
        matches!(self.find_memory_error()?, MemoryError::Tenant { .. }).then_some(TenantLimit::QueryMemory)
    }

    /// Returns the memory limit that caused the error, if one did.
    pub(crate) fn find_memory_error(&self) -> Option<&MemoryError> {
        match self {
            Self::Query(error) => error.find_memory_error(),
            Self::Storage(error) => MemoryError::find_in(error),
            _ => None,
        }
    }

    /// Returns whether a fresh view may give a response.
    pub(crate) fn is_conflict(&self) -> bool {
        self.kind() == ErrorKind::Conflict
    }
}
