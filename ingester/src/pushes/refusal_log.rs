//! Logs pushed samples that are not stored: at most one line per interval for each protocol and reason.

use std::collections::HashMap;
use std::time::Duration;

use api::{Protocol, PushRefusal, RefusalReason};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{info, warn};

const LOSS_INTERVAL: Duration = Duration::from_secs(60);
/// A standby is dropped all the time, by design.
const STANDBY_INTERVAL: Duration = Duration::from_secs(3600);
/// An example quotes labels, which a sender can make megabytes long.
const EXAMPLE_CHARS_MAX: usize = 1_000;

#[derive(Default)]
pub(super) struct RefusalLog {
    logged: Mutex<HashMap<(Protocol, RefusalReason), Instant>>,
}

impl RefusalLog {
    pub(super) fn log(&self, protocol: Protocol, refusal: &PushRefusal) {
        if !self.take_turn(protocol, refusal.reason, Instant::now()) {
            return;
        }
        let protocol = protocol.as_str();
        let reason = refusal.reason.as_str();
        let samples = refusal.samples;
        let example: String = refusal.example.chars().take(EXAMPLE_CHARS_MAX).collect();
        if refusal.reason == RefusalReason::HaStandby {
            info!(protocol, reason, samples, example, "dropping duplicates from the standby of an HA pair");
        } else {
            warn!(
                protocol,
                reason,
                samples,
                example,
                "pushed samples refused; norn_push_samples_refused_total counts all"
            );
        }
    }

    fn take_turn(&self, protocol: Protocol, reason: RefusalReason, now: Instant) -> bool {
        let interval = if reason == RefusalReason::HaStandby { STANDBY_INTERVAL } else { LOSS_INTERVAL };
        let mut logged = self.logged.lock();
        let is_due = logged.get(&(protocol, reason)).is_none_or(|last| now >= *last + interval);
        if is_due {
            logged.insert((protocol, reason), now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_logged_once_per_interval() {
        let log = RefusalLog::default();
        let start = Instant::now();
        for (seconds, protocol, reason, expected) in [
            (0, Protocol::Otlp, RefusalReason::TooOld, true),
            (0, Protocol::Otlp, RefusalReason::HaStandby, true),
            (59, Protocol::Otlp, RefusalReason::TooOld, false),
            (59, Protocol::RemoteWrite1, RefusalReason::TooOld, true),
            (60, Protocol::Otlp, RefusalReason::TooOld, true),
            (60, Protocol::Otlp, RefusalReason::HaStandby, false),
            (3600, Protocol::Otlp, RefusalReason::HaStandby, true),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(log.take_turn(protocol, reason, now), expected, "{reason:?} after {seconds} s");
        }
    }
}
