//! Tracks which notifications are in flight, and when failed ones are retried.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use alertmanager::{DueNotification, LogEntry, LogKey};
use model::{InsertAll as _, TimestampMs};
use tokio::time::Instant;

/// The pause after the first failure; it doubles.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The outcome of the last attempts, per integration and group.
#[derive(Debug, Default)]
pub(crate) struct DeliveryAttempts(HashMap<LogKey, DeliveryAttempt>);

/// Why a notification has not been delivered yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeliveryFailure {
    pub(crate) reason: String,
    /// When it is retried; `None` for the group's next step.
    pub(crate) again_at: Option<TimestampMs>,
}

#[derive(Debug)]
struct DeliveryAttempt {
    /// The group's step that the attempt belongs to.
    step: TimestampMs,
    failures: u32,
    /// Why the last attempt failed; empty if none has.
    reason: String,
    state: AttemptState,
}

#[derive(Debug)]
enum AttemptState {
    UnderWay,
    /// The attempt failed; holds the time of the next one.
    Waiting(Instant),
    /// The same notification would be refused again.
    Refused,
}

impl DeliveryAttempts {
    /// Returns whether a notification may be sent at this moment. A refused one is retried at its group's next step.
    pub(crate) fn may_start(&self, due: &DueNotification, now: Instant) -> bool {
        let Some(attempt) = self.0.get(&due.key) else { return true };
        match attempt.state {
            AttemptState::UnderWay => false,
            AttemptState::Waiting(again_at) => again_at <= now,
            AttemptState::Refused => attempt.step != due.entry.flushed_at,
        }
    }

    pub(crate) fn started(&mut self, key: &LogKey, entry: &LogEntry) {
        let before = self.0.remove(key);
        let (failures, reason) =
            before.map_or_else(Default::default, |before| (before.failures, before.reason));
        let attempt =
            DeliveryAttempt { step: entry.flushed_at, failures, reason, state: AttemptState::UnderWay };
        self.0.insert(key.clone(), attempt);
    }

    pub(crate) fn taken(&mut self, key: &LogKey) {
        self.0.remove(key);
    }

    pub(crate) fn failed(&mut self, key: &LogKey, reason: String, now: Instant) {
        if let Some(attempt) = self.0.get_mut(key) {
            let pause = PAUSE_MIN.saturating_mul(1 << attempt.failures.min(16)).min(PAUSE_MAX);
            attempt.failures += 1;
            attempt.reason = reason;
            attempt.state = AttemptState::Waiting(now + pause);
        }
    }

    pub(crate) fn refused(&mut self, key: &LogKey, reason: String) {
        if let Some(attempt) = self.0.get_mut(key) {
            attempt.reason = reason;
            attempt.state = AttemptState::Refused;
        }
    }

    /// Returns the failures of the attempts that will be retried. `now` and `time` are the same moment.
    pub(crate) fn failures(&self, now: Instant, time: TimestampMs) -> BTreeMap<LogKey, DeliveryFailure> {
        let failed = self.0.iter().filter(|(_, attempt)| !attempt.reason.is_empty());
        let failure = |(key, attempt): (&LogKey, &DeliveryAttempt)| {
            let again_at = match attempt.state {
                AttemptState::UnderWay => Some(time),
                AttemptState::Waiting(at) => {
                    let left_ms = at.saturating_duration_since(now).as_millis();
                    Some(time + i64::try_from(left_ms).unwrap_or_default())
                }
                AttemptState::Refused => None,
            };
            (key.clone(), DeliveryFailure { reason: attempt.reason.clone(), again_at })
        };
        failed.map(failure).insert_all()
    }

    /// Forgets the notifications that are no longer due.
    pub(crate) fn keep(&mut self, due: &[DueNotification]) {
        let keys: HashSet<&LogKey> = due.iter().map(|due| &due.key).collect();
        self.0.retain(|key, attempt| matches!(attempt.state, AttemptState::UnderWay) || keys.contains(key));
    }

    /// Returns the time of the next retry.
    pub(crate) fn next(&self) -> Option<Instant> {
        let waiting = self.0.values().filter_map(|attempt| match attempt.state {
            AttemptState::Waiting(again_at) => Some(again_at),
            AttemptState::UnderWay | AttemptState::Refused => None,
        });
        waiting.min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_say_why_and_when_it_is_tried_again() {
        let key = |receiver: &str| LogKey {
            group: "{}:{}".to_owned(),
            receiver: receiver.to_owned(),
            integration: "webhook".to_owned(),
            index: 0,
        };
        let firing = Vec::new();
        let resolved = Vec::new();
        let flushed_at = TimestampMs(0);
        let entry = LogEntry { firing, resolved, flushed_at, expires_at: TimestampMs(1) };
        let mut attempts = DeliveryAttempts::default();
        let now = Instant::now();
        for receiver in ["broken", "picky", "well"] {
            attempts.started(&key(receiver), &entry);
        }
        attempts.failed(&key("broken"), "it is down".to_owned(), now);
        attempts.refused(&key("picky"), "not like this".to_owned());
        let failures = attempts.failures(now, TimestampMs(500));
        let shown = |receiver: &str| {
            failures.get(&key(receiver)).map(|failure| (failure.reason.as_str(), failure.again_at))
        };
        assert_eq!(shown("broken"), Some(("it is down", Some(TimestampMs(1500)))));
        assert_eq!(shown("picky"), Some(("not like this", None)));
        assert_eq!(shown("well"), None);
        attempts.started(&key("broken"), &entry);
        assert_eq!(attempts.failures(now, TimestampMs(900)).len(), 2, "until it is taken, the reason holds");
        attempts.taken(&key("broken"));
        assert_eq!(attempts.failures(now, TimestampMs(900)).len(), 1);
    }
}
