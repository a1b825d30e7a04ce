//! The outcome of a push, and the HTTP response that tells its sender what to do.
//!
//! A sender drops its samples after a 2xx or a 4xx, and sends them again after a 5xx. So a failure that may pass must never
//! become a 4xx, and a sample that can never be stored must not cause a 5xx, which would block the sender's queue.

use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use model::ErrorKind;
use storage::StorageError;

use super::refusals::{PushRefusal, RefusalReason};

/// When a sender may try again.
const RETRY_AFTER_SECONDS: &str = "1";

/// The outcome of a push. To the sender, the points of an HA pair's standby and those that relabeling drops count as stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushOutcome {
    /// Samples that are stored, or were already; with remote write 1.0 histograms among them.
    pub samples: u64,
    /// Number of histograms that were stored.
    pub histograms: u64,
    /// Exemplars that were passed on; their individual outcome is not reported.
    pub exemplars: u64,
    /// Samples and histograms that relabeling dropped.
    pub dropped: u64,
    /// What is not stored, and will not be sent again.
    pub refusals: Vec<PushRefusal>,
    /// The verdict for the sender.
    pub verdict: PushVerdict,
}

/// The verdict on a push, as reported to the sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PushVerdict {
    /// Everything is stored.
    #[default]
    Stored,
    /// Some samples can never be stored, for this reason. The rest is stored.
    Refused(String),
    /// Another replica of their HA pair is elected for the time of some or all samples.
    PassedOver(String),
    /// The same push may succeed later. Some of it may be stored already, and sending that again is harmless.
    Later(String),
    /// It failed for a reason that is not the sender's fault.
    Failed(String),
}

impl PushOutcome {
    /// Creates an outcome that reports no sample as stored.
    pub(crate) fn from_verdict(verdict: PushVerdict) -> Self {
        Self { verdict, ..Self::default() }
    }

    /// Decides what the sender of a push that failed as a whole should do.
    pub(super) fn from_error(error: &StorageError) -> Self {
        // Buffers are full, or this process stops: a retry, here or at another process, can succeed.
        let is_transient = matches!(error.kind, ErrorKind::LimitExceeded | ErrorKind::Cancelled);
        // This includes a shard that had no leader until the writer's deadline.
        if proto::error::row_of(error.kind).retry || is_transient {
            return Self::from_verdict(PushVerdict::Later(error.to_string()));
        }
        if error.kind == ErrorKind::Invalid {
            return Self::bad_request(error.to_string());
        }
        tracing::error!(error = error as &dyn std::error::Error, "a push failed");
        Self::from_verdict(PushVerdict::Failed(error.to_string()))
    }

    pub(super) fn bad_request(message: String) -> Self {
        let refusal = PushRefusal { reason: RefusalReason::BadRequest, samples: 1, example: message.clone() };
        Self { refusals: vec![refusal], ..Self::from_verdict(PushVerdict::Refused(message)) }
    }

    /// Returns how many samples and histograms of this push are stored, or were already.
    pub fn stored(&self) -> u64 {
        let standby = self.refusals.iter().filter(|refusal| refusal.reason == RefusalReason::HaStandby);
        // A shard may have refused samples of a standby.
        (self.samples + self.histograms - self.dropped)
            .saturating_sub(standby.map(|refusal| refusal.samples).sum())
    }

    /// Returns how many samples are lost.
    pub(crate) fn lost(&self) -> u64 {
        let lost = self.refusals.iter().filter(|refusal| refusal.reason != RefusalReason::HaStandby);
        lost.map(|refusal| refusal.samples).sum()
    }

    /// Returns the HTTP status; `success` is that of a push of which everything is stored.
    pub fn status(&self, success: StatusCode) -> StatusCode {
        match self.verdict {
            PushVerdict::Stored => success,
            PushVerdict::Refused(_) => StatusCode::BAD_REQUEST,
            PushVerdict::PassedOver(_) => StatusCode::ACCEPTED,
            PushVerdict::Later(_) => StatusCode::SERVICE_UNAVAILABLE,
            PushVerdict::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns why not everything is stored; `None` when it is.
    pub(crate) fn reason(&self) -> Option<&str> {
        match &self.verdict {
            PushVerdict::Stored => None,
            PushVerdict::Refused(reason)
            | PushVerdict::PassedOver(reason)
            | PushVerdict::Later(reason)
            | PushVerdict::Failed(reason) => Some(reason),
        }
    }

    /// Creates the HTTP response.
    pub(crate) fn respond(&self, success: StatusCode) -> Response {
        let status = self.status(success);
        let response = match self.reason() {
            None => status.into_response(),
            Some(reason) => respond_with(status, reason),
        };
        add_retry_after(response)
    }
}

/// Adds `Retry-After` where a retry may help.
pub(crate) fn add_retry_after(mut response: Response) -> Response {
    if response.status() == StatusCode::SERVICE_UNAVAILABLE {
        let value = HeaderValue::from_static(RETRY_AFTER_SECONDS);
        response.headers_mut().insert(header::RETRY_AFTER, value);
    }
    response
}

/// Creates a response of one line.
pub(crate) fn respond_with(status: StatusCode, text: &str) -> Response {
    (status, format!("{text}\n")).into_response()
}
