//! Decides what one response means for the samples of its request. Pure.
//!
//! A receiver for remote write 1.0 may ignore the content type: it responds to a 2.0 request with success but stores
//! nothing. So may a proxy. Only the headers with the numbers of written samples prove that 2.0 was understood.
//!
//! Source: the remote write specification 2.0, "Required Written Response Headers"; Prometheus `storage/remote/client.go`.

use std::time::Duration;

use config::{RemoteWrite, RemoteWriteMessage};
use http::StatusCode;

use crate::send::WriteResponse;

/// What is known of a receiver's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReceiverProtocol {
    /// Remote write 1.0: configured, or all that the receiver supports.
    V1,
    /// 2.0 is configured, and no response has had counts yet.
    UnconfirmedV2,
    /// The receiver has reported counts, so a response without them comes from something else.
    ConfirmedV2,
}

impl ReceiverProtocol {
    pub(super) fn message(self) -> RemoteWriteMessage {
        if self == Self::V1 { RemoteWriteMessage::V1 } else { RemoteWriteMessage::V2 }
    }
}

/// Which failures are worth a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryPolicy {
    /// Those that Prometheus retries.
    Queued { retries_429: bool },
    /// Stored samples can wait until a password, a route or a limit is corrected.
    Stored,
}

impl RetryPolicy {
    pub(super) fn from_config(config: &RemoteWrite) -> Self {
        if config.is_from_storage {
            Self::Stored
        } else {
            Self::Queued { retries_429: config.queue.retries_429 }
        }
    }
}

/// Result of a request for its samples.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SendResult {
    /// The samples are stored: all, or as many as the receiver reports.
    Stored(Option<u64>),
    /// The samples are refused, except for as many as the receiver reports as written.
    Refused(String, u64),
    /// A retry may succeed; the receiver may have said when.
    Later(String, Option<Duration>),
    /// The receiver does not know this message: nothing is stored.
    UnknownMessage(String),
}

pub(super) fn judge(response: WriteResponse, protocol: ReceiverProtocol, policy: RetryPolicy) -> SendResult {
    let WriteResponse { status, after, written, is_page, text } = response;
    let lacks_counts = protocol == ReceiverProtocol::ConfirmedV2 && written.is_none();
    if status.is_success() {
        return match written {
            // No receiver answers with a page, so a proxy or a wrong URL has swallowed the samples.
            None if is_page => SendResult::Later(
                format!("{status} with the web page {text:?}: check what answers at the URL"),
                after,
            ),
            // The written counts are not specified for 1.0, and some receivers get them wrong.
            _ if protocol == ReceiverProtocol::V1 => SendResult::Stored(None),
            Some(_) => SendResult::Stored(written),
            None if lacks_counts => {
                let reason = format!(
                    "{status} without the counts of written samples that this receiver reported before: \
                     check what answers at its URL, or remove protobuf_message if it now takes only remote write 1.0"
                );
                SendResult::Later(reason, after)
            }
            None => {
                SendResult::UnknownMessage(format!("{status}, but the receiver reports nothing as written"))
            }
        };
    }
    let reason = format!("server returned HTTP status {status}: {text}");
    let is_final = match (policy, status) {
        (RetryPolicy::Stored, StatusCode::BAD_REQUEST | StatusCode::UNSUPPORTED_MEDIA_TYPE)
            if lacks_counts =>
        {
            false
        }
        (_, StatusCode::UNSUPPORTED_MEDIA_TYPE) if protocol != ReceiverProtocol::V1 => {
            return SendResult::UnknownMessage(reason);
        }
        (_, StatusCode::BAD_REQUEST | StatusCode::CONFLICT | StatusCode::UNPROCESSABLE_ENTITY) => true,
        (RetryPolicy::Stored, _) => false,
        (RetryPolicy::Queued { retries_429 }, StatusCode::TOO_MANY_REQUESTS) => !retries_429,
        (RetryPolicy::Queued { .. }, _) => !status.is_server_error(),
    };
    if is_final {
        SendResult::Refused(reason, written.unwrap_or_default())
    } else {
        SendResult::Later(reason, after)
    }
}

#[cfg(test)]
mod tests {
    use super::ReceiverProtocol::{ConfirmedV2, UnconfirmedV2, V1};
    use super::*;

    #[test]
    fn only_the_receiver_decides_about_samples() {
        for (protocol, status, written, queued, stored) in [
            (V1, 204, None, "all stored", "all stored"),
            (V1, 200, Some(0), "all stored", "all stored"),
            (UnconfirmedV2, 204, Some(3), "3 stored", "3 stored"),
            (ConfirmedV2, 204, Some(0), "0 stored", "0 stored"),
            (UnconfirmedV2, 200, None, "use 1.0", "use 1.0"),
            (ConfirmedV2, 200, None, "retry", "retry"),
            (UnconfirmedV2, 415, None, "use 1.0", "use 1.0"),
            (ConfirmedV2, 415, None, "use 1.0", "retry"),
            (V1, 415, None, "refused but 0", "retry"),
            (ConfirmedV2, 400, Some(2), "refused but 2", "refused but 2"),
            (ConfirmedV2, 400, None, "refused but 0", "retry"),
            (V1, 400, None, "refused but 0", "refused but 0"),
            (V1, 409, None, "refused but 0", "refused but 0"),
            (V1, 401, None, "refused but 0", "retry"),
            (V1, 429, None, "refused but 0", "retry"),
            (V1, 503, None, "retry", "retry"),
        ] {
            let status = StatusCode::from_u16(status).expect("a status");
            let results = [RetryPolicy::Queued { retries_429: false }, RetryPolicy::Stored].map(|policy| {
                let response =
                    WriteResponse { status, after: None, written, is_page: false, text: String::new() };
                match judge(response, protocol, policy) {
                    SendResult::Stored(None) => "all stored".to_owned(),
                    SendResult::Stored(Some(count)) => format!("{count} stored"),
                    SendResult::Refused(_, count) => format!("refused but {count}"),
                    SendResult::Later(..) => "retry".to_owned(),
                    SendResult::UnknownMessage(_) => "use 1.0".to_owned(),
                }
            });
            assert_eq!(results, [queued, stored], "{protocol:?} {status} {written:?}");
        }
    }
}
