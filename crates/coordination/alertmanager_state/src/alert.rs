//! One alert from any sender, and how an older message about it is merged with a newer one.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use alerts::{Alarm, AlertNotice};
use model::{LabelSet, TimestampMs};

use crate::InputError;

/// The maximum size of all texts of one posted alert.
const ALERT_BYTES_MAX: usize = 64 << 10;
/// The longest time that a sender gets to repeat an alert after Norn was away. It is the default of `resolve_timeout`.
const GRACE_MS_MAX: i64 = 300_000;

/// Texts for notifications, by name. A text may be empty.
pub type AlertAnnotations = Arc<BTreeMap<String, String>>;

/// Names a label set as Alertmanager does: FNV-1a with 64 bits over each name and value, each with a byte 0xff after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AlertFingerprint(pub u64);

impl AlertFingerprint {
    /// Returns the fingerprint of a label set.
    pub fn from_labels(labels: &LabelSet) -> Self {
        Self::from_pairs(labels.iter())
    }

    /// Returns the fingerprint of labels that are sorted by name; a value may be empty.
    pub fn from_pairs<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        for text in labels.into_iter().flat_map(|(name, value)| [name, value]) {
            for byte in text.bytes().chain([0xff]) {
                hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
        Self(hash)
    }
}

impl fmt::Display for AlertFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// An alert that fires, or did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostedAlert {
    /// Labels, which identify the alert.
    pub labels: LabelSet,
    /// Texts for notifications.
    pub annotations: AlertAnnotations,
    /// Since when it fires.
    pub starts_at: TimestampMs,
    /// When it ended, or ends unless it is repeated.
    pub ends_at: TimestampMs,
    /// Whether the sender named no end, so that `ends_at` follows from `resolve_timeout`.
    pub has_default_end: bool,
    /// Link to the alert's source; may be empty. The alerts of a rule share it.
    pub generator_url: Arc<str>,
    /// Time at which the alert was first received.
    pub received_at: TimestampMs,
    /// When something about it changed last.
    pub updated_at: TimestampMs,
    /// When its end became known, if a message said so.
    pub end_known_at: Option<TimestampMs>,
}

impl PostedAlert {
    /// Creates an alert from a ruler's notice. `source` links to the rule's expression, and `external_labels` are those of the
    /// cluster, which its alerts have unless they override them.
    pub fn from_rule(
        notice: AlertNotice,
        source: impl Into<Arc<str>>,
        external_labels: &BTreeMap<String, String>,
        updated_at: TimestampMs,
    ) -> Self {
        let mut labels = notice.labels.to_builder();
        for (name, value) in external_labels {
            if labels.get(name).is_empty() {
                labels.set(name, value);
            }
        }
        let starts_at = notice.starts_at_ms;
        Self {
            labels: labels.build(),
            annotations: notice.annotations,
            starts_at,
            ends_at: notice.ends_at_ms,
            has_default_end: false,
            generator_url: source.into(),
            // All notifiers must agree, so this is when the alert started, not when it was received.
            received_at: starts_at,
            updated_at,
            end_known_at: None,
        }
    }

    /// Returns the alert as resolved from now on, for when no further updates come.
    pub fn ended(&self, now: TimestampMs) -> Self {
        Self { ends_at: now, updated_at: now, end_known_at: Some(now), ..self.clone() }
    }

    /// Returns the alert with its last validity counted from the time at which its sender could reach Norn again. `None` if it
    /// lasts that long anyway, or its sender has ended it.
    pub fn prolonged(&self, reachable_since: TimestampMs) -> Option<Self> {
        let ends_at =
            reachable_since.saturating_add(self.ends_at.ms_since(self.updated_at).min(GRACE_MS_MAX));
        // A ruler stores the end of an alert without the time at which it became known.
        let was_ended = self.end_known_at.is_some() || self.is_resolved(self.updated_at);
        (!was_ended && self.ends_at < ends_at).then(|| Self { ends_at, ..self.clone() })
    }

    /// Returns whether the alert is known to have begun after a time. An alarm is not: each process dates it from its own first
    /// sight.
    pub fn began_after(&self, at: TimestampMs) -> bool {
        self.received_at > at && Alarm::ALL.iter().all(|alarm| alarm.name() != self.labels.get("alertname"))
    }

    /// Validates a posted alert.
    ///
    /// # Errors
    /// The first error.
    pub fn check(&self) -> Result<(), InputError> {
        if self.ends_at < self.starts_at {
            return Err(InputError::AlertTimes);
        }
        if self.labels.is_empty() {
            return Err(InputError::Missing("label pair"));
        }
        let size = self.size_bytes();
        if size > ALERT_BYTES_MAX {
            return Err(InputError::AlertSize(size, ALERT_BYTES_MAX));
        }
        Ok(())
    }

    /// Returns how many bytes its texts have.
    pub(crate) fn size_bytes(&self) -> usize {
        let annotations = self.annotations.iter().map(|(name, value)| name.len() + value.len());
        self.labels.as_bytes().len() + annotations.sum::<usize>() + self.generator_url.len()
    }

    /// Returns whether the alert is resolved at a time.
    pub fn is_resolved(&self, at: TimestampMs) -> bool {
        self.ends_at <= at
    }

    /// Returns the time from which every planner sees the alert as resolved.
    ///
    /// That is later than `ends_at` when a message about the end arrived late. Plans are made for times in the past, and must
    /// not change afterwards.
    pub fn known_end(&self) -> TimestampMs {
        self.end_known_at.map_or(self.ends_at, |known_at| known_at.max(self.ends_at))
    }

    /// Returns the alert merged with a newer message.
    pub(crate) fn joined_with(&self, newer: &Self) -> Self {
        let now = newer.updated_at;
        let overlaps = (newer.ends_at > self.starts_at && newer.ends_at < self.ends_at)
            || (newer.starts_at > self.starts_at && newer.starts_at < self.ends_at);
        let mut joined = newer.clone();
        let was_resolved = self.is_resolved(now);
        if was_resolved && newer.is_resolved(now) {
            // A resolved alert stays as it was notified.
            joined.starts_at = self.starts_at;
            joined.ends_at = self.ends_at;
        } else if overlaps {
            joined.starts_at = self.starts_at.min(newer.starts_at);
            // The default end of one sender does not shorten what another one said.
            if !newer.is_resolved(now) && !self.has_default_end {
                joined.ends_at = self.ends_at.max(newer.ends_at);
            }
        }
        // As long as the old alert is stored, its group does not wait again.
        joined.received_at = self.received_at;
        joined.end_known_at = match (joined.is_resolved(now), was_resolved) {
            (false, _) => None,
            (true, true) => Some(self.known_end()),
            (true, false) => Some(now),
        };
        joined
    }

    /// Returns whether a newer message must be stored. An end time that only moves is stored once half of the time until the
    /// known end has passed, so that most repetitions cost nothing.
    pub(crate) fn is_changed_by(&self, newer: &Self) -> bool {
        let now = newer.updated_at;
        let joined = self.joined_with(newer);
        let is_same = joined.starts_at == self.starts_at
            && joined.annotations == self.annotations
            && joined.generator_url == self.generator_url
            && joined.is_resolved(now) == self.is_resolved(now)
            // An alert that has only timed out may be prolonged, until its sender confirms the end.
            && joined.end_known_at.is_some() == self.end_known_at.is_some();
        let left = |alert: &Self| alert.ends_at.ms_since(now);
        !is_same || (!joined.is_resolved(now) && left(self) <= left(&joined) / 2)
    }
}

/// The sort key of an alert in messages: job, instance, the number of labels, then label by label. Alerts without a job or an
/// instance come last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageSortKey<'a> {
    job: (bool, &'a str),
    instance: (bool, &'a str),
    labels: &'a LabelSet,
}

impl<'a> MessageSortKey<'a> {
    /// Returns the key of the alert with these labels.
    pub fn from_labels(labels: &'a LabelSet) -> Self {
        let value = |name| {
            let value = labels.get(name);
            (value.is_empty(), value)
        };
        Self { job: value("job"), instance: value("instance"), labels }
    }
}

impl Ord for MessageSortKey<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let values = (self.job, self.instance).cmp(&(other.job, other.instance));
        values.then_with(|| compare_labels(self.labels, other.labels))
    }
}

impl PartialOrd for MessageSortKey<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Orders label sets as Go's `LabelSet.Before`: fewer labels first; then by the first name that only one has, or whose values
/// differ.
pub fn compare_labels(left: &LabelSet, right: &LabelSet) -> Ordering {
    let by_count = left.len().cmp(&right.len());
    if by_count.is_ne() {
        return by_count;
    }
    for ((name, value), (other_name, other_value)) in left.iter().zip(right.iter()) {
        // The set that lacks the first of two names comes first.
        let order = other_name.cmp(name).then_with(|| value.cmp(other_value));
        if order.is_ne() {
            return order;
        }
    }
    Ordering::Equal
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alert(starts_at: i64, ends_at: i64, now: i64) -> PostedAlert {
        PostedAlert {
            labels: LabelSet::from_pairs([("alertname", "a")]),
            annotations: AlertAnnotations::default(),
            starts_at: TimestampMs(starts_at),
            ends_at: TimestampMs(ends_at),
            has_default_end: false,
            generator_url: "".into(),
            received_at: TimestampMs(now),
            updated_at: TimestampMs(now),
            end_known_at: (ends_at <= now).then_some(TimestampMs(now)),
        }
    }

    #[test]
    fn an_end_that_a_ruler_has_stored_is_not_prolonged() {
        let ended = PostedAlert { end_known_at: None, ..alert(0, 100, 100) };
        assert!(ended.prolonged(TimestampMs(500)).is_none());
    }

    #[test]
    fn fingerprints_are_those_of_alertmanager() {
        // Seen in a response of Alertmanager 0.33.
        for (labels, expected) in
            [(vec![], "cbf29ce484222325"), (vec![("alertname", "x"), ("team", "a")], "06991eb08f04e7b4")]
        {
            let labels = LabelSet::from_pairs(labels);
            assert_eq!(AlertFingerprint::from_labels(&labels).to_string(), expected, "{labels}");
        }
    }

    #[test]
    fn messages_about_one_alert_are_joined() {
        let firing = alert(100, 500, 110);
        // Repeated: the end moves, all else stays.
        let repeated = firing.joined_with(&alert(100, 600, 200));
        assert_eq!((repeated.ends_at.0, repeated.received_at.0, repeated.end_known_at), (600, 110, None));
        // Ended, which is known a little later.
        let ended = repeated.joined_with(&alert(100, 290, 300));
        assert_eq!((ended.ends_at.0, ended.known_end().0, ended.received_at.0), (290, 300, 110));
        // That is repeated too, and changes nothing.
        let again = ended.joined_with(&alert(100, 290, 400));
        assert_eq!((again.ends_at.0, again.known_end().0), (290, 300));
        assert!(!ended.is_changed_by(&alert(100, 290, 400)));
        // It fires again before all receivers were notified of its end.
        let anew = again.joined_with(&alert(500, 900, 510));
        assert_eq!((anew.starts_at.0, anew.received_at.0, anew.end_known_at), (500, 110, None));
    }

    #[test]
    fn a_moving_end_is_remembered_seldom() {
        let known = alert(0, 240, 0);
        for (now, is_changed) in [(60, false), (110, false), (120, true), (200, true)] {
            assert_eq!(known.is_changed_by(&alert(0, now + 240, now)), is_changed, "at {now}");
        }
        let mut other = alert(0, 300, 60);
        other.generator_url = "x".into();
        assert!(known.is_changed_by(&other));
    }

    #[test]
    fn a_sender_gets_the_last_validity_again_but_five_minutes_at_most() {
        for (stored, since, expected) in [
            (alert(0, 240_000, 0), 0, None),
            (alert(0, 240_000, 0), 200_000, Some(440_000)),
            (alert(0, 240_000, 0), 900_000, Some(1_140_000)),
            (alert(0, 3_600_000, 0), 900_000, None),
            (alert(0, 3_600_000, 0), 4_000_000, Some(4_300_000)),
            (alert(0, 10, 20), 900_000, None),
        ] {
            let ends_at = stored.prolonged(TimestampMs(since)).map(|alert| alert.ends_at.0);
            assert_eq!(ends_at, expected, "{stored:?} since {since}");
        }
        assert!(alert(0, 240, 0).is_changed_by(&alert(0, 500, 900)), "the sender confirms the end");
    }

    #[test]
    fn the_order_of_messages() {
        let of = |labels: &[(&str, &str)]| PostedAlert {
            labels: LabelSet::from_pairs(labels.iter().copied()),
            ..alert(0, 1, 0)
        };
        let ordered = [
            of(&[("job", "a"), ("instance", "b"), ("x", "1"), ("y", "1")]),
            of(&[("job", "a"), ("instance", "c")]),
            of(&[("job", "b")]),
            of(&[("instance", "a")]),
            of(&[("a", "1")]),
            of(&[("b", "1"), ("c", "1")]),
            of(&[("a", "1"), ("c", "1")]),
            of(&[("a", "1"), ("c", "2")]),
        ];
        for (index, left) in ordered.iter().enumerate() {
            for (other, right) in ordered.iter().enumerate() {
                let keys = [left, right].map(|alert| MessageSortKey::from_labels(&alert.labels));
                assert_eq!(keys[0].cmp(&keys[1]), index.cmp(&other), "{} {}", left.labels, right.labels);
            }
        }
    }
}
