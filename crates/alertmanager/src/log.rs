//! The log of notifications: what each receiver was told last of each group.

use model::TimestampMs;

use crate::alert::AlertFingerprint;

/// Names what one integration of a receiver was told of one group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogKey {
    /// The group's key, such as `{}/{team="a"}:{alertname="x"}`.
    pub group: String,
    /// The receiver's name.
    pub receiver: String,
    /// The kind of integration, such as `webhook`.
    pub integration: String,
    /// Which of the receiver's integrations of this kind.
    pub index: u32,
}

/// What was told, with the alerts in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Which alerts were told to fire.
    pub firing: Vec<AlertFingerprint>,
    /// Which alerts were told to be over.
    pub resolved: Vec<AlertFingerprint>,
    /// For which time the group was looked at: the next look is `group_interval` later.
    pub flushed_at: TimestampMs,
    /// When nobody needs the entry any more.
    pub expires_at: TimestampMs,
}

impl LogEntry {
    /// Returns whether all of some alerts were told to fire.
    pub(crate) fn has_all_firing(&self, alerts: &[AlertFingerprint]) -> bool {
        alerts.iter().all(|alert| self.firing.binary_search(alert).is_ok())
    }

    /// Returns whether all of some alerts were told to be over.
    pub(crate) fn has_all_resolved(&self, alerts: &[AlertFingerprint]) -> bool {
        alerts.iter().all(|alert| self.resolved.binary_search(alert).is_ok())
    }
}
