//! Decides what one response means for the samples of its request. Pure.
//!
//! A receiver for remote write 1.0 may ignore the content type: it responds to a 2.0 request with success but stores
//! nothing. So may a proxy. Only the headers with the numbers of written samples prove that 2.0 was understood.
//! A URL that has reported those counts before is no such receiver, so its samples are retried.
//!
//! Source: the remote write specification 2.0, "Required Written Response Headers"; Prometheus `storage/remote/client.go`.

use std::time::Duration;

use config::RemoteWriteMessage;
use http::StatusCode;

use crate::send::WriteResponse;

/// Why a receiver has stored nothing of a request, although it may take a part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackCause {
    /// It has a newer sample of one of the series.
    OutOfOrder,
    /// It takes no sample that is as old as the oldest of the request.
    TooOld,
    /// The request is too large.
    TooLarge,
    /// Another fault of a sample.
    Other,
}

/// A response that refuses samples.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SampleRefusal {
    pub(super) reason: String,
    /// How many samples the receiver reports as written.
    pub(super) written: Option<u64>,
    /// Whether it only complains of their order.
    pub(super) is_out_of_order: bool,
}

/// Result of a request for its samples.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SendResult {
    /// The samples are stored: all, or as many as the receiver reports.
    Stored(Option<u64>),
    /// The samples are refused, except for as many as the receiver reports as written.
    Refused(SampleRefusal),
    /// The request is refused, perhaps by a proxy, and none of it is stored.
    NothingStored(SampleRefusal),
    /// None of the request is stored, and smaller ones may be.
    RolledBack(String, RollbackCause),
    /// A retry may succeed; the receiver may have said when.
    Later(String, Option<Duration>),
    /// The receiver does not know this message: nothing is stored.
    UnknownMessage(String),
}

/// Judges a response. With `expects_counts`, a success of remote write 2.0 without counts is a failure.
pub(super) fn judge(
    response: WriteResponse,
    message: RemoteWriteMessage,
    expects_counts: bool,
) -> SendResult {
    let WriteResponse { status, after, written, is_page, is_out_of_order, text } = response;
    let is_second = message == RemoteWriteMessage::V2;
    if status.is_success() {
        return match written {
            // No receiver answers with a page, so a proxy or a wrong URL has swallowed the samples.
            None if is_page => SendResult::Later(
                format!("{status} with the web page {text:?}: check what answers at the URL"),
                after,
            ),
            // The written counts are not specified for 1.0, and some receivers get them wrong.
            _ if !is_second => SendResult::Stored(None),
            Some(_) => SendResult::Stored(written),
            None if expects_counts => wait_for_counts(status, after),
            None => {
                SendResult::UnknownMessage(format!("{status}, but the receiver reports nothing as written"))
            }
        };
    }
    let reason = format!("server returned HTTP status {status}: {text}");
    match status {
        // A proxy may answer this too.
        StatusCode::UNSUPPORTED_MEDIA_TYPE if is_second && expects_counts => {
            return wait_for_counts(status, after);
        }
        StatusCode::UNSUPPORTED_MEDIA_TYPE if is_second => return SendResult::UnknownMessage(reason),
        StatusCode::PAYLOAD_TOO_LARGE => return SendResult::RolledBack(reason, RollbackCause::TooLarge),
        StatusCode::BAD_REQUEST | StatusCode::CONFLICT | StatusCode::UNPROCESSABLE_ENTITY => {}
        // Samples can wait until a password, a route or a limit is corrected.
        _ => return SendResult::Later(reason, after),
    }
    if let Some(cause) = read_rollback(&text).filter(|_| !is_second && written.is_none()) {
        return SendResult::RolledBack(reason, cause);
    }
    // A receiver of 2.0 must report counts also when it refuses. Proxies do not answer 409 or 422 by themselves.
    // Probes cannot clear such a proxy, since it may refuse only large requests, or some contents.
    if written.is_none() && is_second && (is_page || status == StatusCode::BAD_REQUEST) {
        return SendResult::Later(format!("a refusal without counts of written samples: {reason}"), after);
    }
    let refusal = SampleRefusal { reason, written, is_out_of_order };
    // No receiver answers with a page, and in 2.0 missing counts mean that nothing was written.
    if written.is_none() && (is_page || is_second) {
        SendResult::NothingStored(refusal)
    } else {
        SendResult::Refused(refusal)
    }
}

/// Recognizes the errors at which Prometheus discards a whole request of remote write 1.0.
///
/// Source: Prometheus `storage/remote/write_handler.go`, and the errors in `storage/interface.go`.
fn read_rollback(text: &str) -> Option<RollbackCause> {
    match text {
        "out of order sample" => Some(RollbackCause::OutOfOrder),
        "out of bounds" | "too old sample" => Some(RollbackCause::TooOld),
        _ if text.starts_with("out of bounds: ") || text.starts_with("duplicate sample for timestamp") => {
            Some(RollbackCause::Other)
        }
        _ => None,
    }
}

fn wait_for_counts(status: StatusCode, after: Option<Duration>) -> SendResult {
    let reason = format!(
        "{status} without the counts of written samples that this receiver reported before: \
         check what answers at its URL, or remove protobuf_message if it now takes only remote write 1.0"
    );
    SendResult::Later(reason, after)
}

#[cfg(test)]
mod tests {
    use config::RemoteWriteMessage::{V1, V2};

    use super::*;

    #[test]
    fn only_the_receiver_decides_about_samples() {
        for (protocol, status, written, expected) in [
            (V1, 204, None, "all stored"),
            (V1, 200, Some(0), "all stored"),
            (V2, 204, Some(3), "3 stored"),
            (V2, 204, Some(0), "0 stored"),
            (V2, 200, None, "use 1.0"),
            (V2, 415, None, "use 1.0"),
            (V1, 415, None, "retry"),
            (V2, 400, Some(2), "refused but 2"),
            (V2, 400, None, "retry"),
            (V2, 409, None, "none stored"),
            (V1, 400, None, "refused"),
            (V1, 409, None, "refused"),
            (V1, 401, None, "retry"),
            (V1, 413, None, "rolled back: TooLarge"),
            (V1, 429, None, "retry"),
            (V1, 503, None, "retry"),
        ] {
            let result = judge(respond(status, written, ""), protocol, false);
            assert_eq!(describe(result), expected, "{protocol:?} {status} {written:?}");
        }
    }

    #[test]
    fn a_url_that_has_reported_counts_must_keep_reporting_them() {
        for (protocol, status, written, expected) in [
            (V2, 204, Some(3), "3 stored"),
            (V2, 200, None, "retry"),
            (V2, 415, None, "retry"),
            (V1, 204, None, "all stored"),
        ] {
            let result = judge(respond(status, written, ""), protocol, true);
            assert_eq!(describe(result), expected, "{protocol:?} {status} {written:?}");
        }
    }

    #[test]
    fn only_the_words_of_prometheus_say_that_nothing_was_stored() {
        for (text, expected) in [
            ("out of order sample", "rolled back: OutOfOrder"),
            ("out of bounds", "rolled back: TooOld"),
            ("too old sample", "rolled back: TooOld"),
            ("out of bounds: timestamp is too far in the future", "rolled back: Other"),
            ("duplicate sample for timestamp 7; overrides not allowed", "rolled back: Other"),
            ("failed pushing to ingester: out of order sample", "refused"),
        ] {
            assert_eq!(describe(judge(respond(400, None, text), V1, false)), expected, "{text}");
        }
    }

    fn respond(status: u16, written: Option<u64>, text: &str) -> WriteResponse {
        let status = StatusCode::from_u16(status).expect("a status");
        let text = text.to_owned();
        WriteResponse { status, after: None, written, is_page: false, is_out_of_order: false, text }
    }

    fn describe(result: SendResult) -> String {
        match result {
            SendResult::Stored(None) => "all stored".to_owned(),
            SendResult::Stored(Some(count)) => format!("{count} stored"),
            SendResult::Refused(SampleRefusal { written: None, .. }) => "refused".to_owned(),
            SendResult::Refused(SampleRefusal { written: Some(count), .. }) => format!("refused but {count}"),
            SendResult::NothingStored(_) => "none stored".to_owned(),
            SendResult::RolledBack(_, cause) => format!("rolled back: {cause:?}"),
            SendResult::Later(..) => "retry".to_owned(),
            SendResult::UnknownMessage(_) => "use 1.0".to_owned(),
        }
    }
}
