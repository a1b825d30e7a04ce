//! The retention that a process is configured with, and what follows from it and the retention in force.

use cluster::{ClusterRetention, RetentionRules};
use model::TimestampMs;

/// The retention settings of a process: `None` where there is none, 0 for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConfiguredRetention {
    /// Retention of raw samples, ms.
    pub raw_ms: Option<u64>,
    /// Retention of samples downsampled to five minutes, ms.
    pub five_minutes_ms: Option<u64>,
    /// Retention of samples downsampled to an hour, ms.
    pub hour_ms: Option<u64>,
    /// Maximum size of all blocks' objects.
    pub size_bytes: Option<u64>,
    /// What replaces a missing `size_bytes`, unless the cluster already runs without a size limit. It never lowers a limit.
    pub initial_size_bytes: Option<u64>,
    /// How long a removal can be undone, ms.
    pub undo_ms: Option<u64>,
}

impl ConfiguredRetention {
    /// The retention of a cluster for which none was ever set: 15 days, as in Prometheus.
    pub const DEFAULT_MS: i64 = 15 * 86_400_000;
    /// The shortest undo window: no setting alone may destroy samples within a day.
    pub const UNDO_MS_MIN: u64 = 86_400_000;

    /// Returns the rules and the undo window (ms) that this configuration puts in force.
    ///
    /// A configuration with a raw retention is complete: other resolutions follow it, and the size has no limit, unless they are set.
    /// Without one, whatever is not set gets the longest of the default, of what is in force, and of what was within the undo window.
    /// So nothing is removed by a setting that is gone, and losing a long retention removes nothing either.
    pub fn over(&self, in_force: Option<ClusterRetention>, now_ms: TimestampMs) -> (RetentionRules, i64) {
        match in_force {
            Some(in_force) => {
                let default = RetentionRules::from_time(Some(Self::DEFAULT_MS));
                let kept =
                    self.initial_size_bytes.zip(in_force.rules.size_bytes).map(|(own, set)| own.max(set));
                self.fill_from(in_force.widest_recent(now_ms).widest(default), kept, in_force.undo_ms)
            }
            None => self.with_defaults(),
        }
    }

    /// Returns the rules and the undo window (ms) of a cluster that has none in force.
    pub fn with_defaults(&self) -> (RetentionRules, i64) {
        let default = RetentionRules::from_time(Some(Self::DEFAULT_MS));
        self.fill_from(default, self.initial_size_bytes, ClusterRetention::UNDO_MS)
    }

    fn fill_from(
        &self,
        other_rules: RetentionRules,
        other_size_bytes: Option<u64>,
        other_undo_ms: i64,
    ) -> (RetentionRules, i64) {
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        let limit = |ms: u64| Some(signed(ms)).filter(|ms| *ms > 0);
        let base = self.raw_ms.map_or(other_rules, |ms| RetentionRules::from_time(limit(ms)));
        let rules = RetentionRules {
            raw_ms: base.raw_ms,
            five_minutes_ms: self.five_minutes_ms.map_or(base.five_minutes_ms, limit),
            hour_ms: self.hour_ms.map_or(base.hour_ms, limit),
            size_bytes: self.size_bytes.or(other_size_bytes).filter(|bytes| *bytes > 0),
        };
        (rules, self.undo_ms.map_or(other_undo_ms, signed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_initial_size_limits_only_a_new_or_limited_cluster() {
        let in_force = |size_bytes| {
            let rules = RetentionRules { size_bytes, ..RetentionRules::default() };
            Some(ClusterRetention { rules, undo_ms: 7, change: None })
        };
        for (size_bytes, in_force, expected) in [
            (None, None, Some(10)),
            (None, in_force(Some(5)), Some(10)),
            (None, in_force(Some(50)), Some(50)),
            (None, in_force(None), None),
            (Some(3), in_force(None), Some(3)),
            (Some(0), None, None),
        ] {
            let configured =
                ConfiguredRetention { size_bytes, initial_size_bytes: Some(10), ..Default::default() };
            assert_eq!(configured.over(in_force, TimestampMs(0)).0.size_bytes, expected, "{in_force:?}");
        }
    }

    #[test]
    fn a_missing_setting_shortens_nothing() {
        let rules = |raw_ms, five_minutes_ms, hour_ms, size_bytes| RetentionRules {
            raw_ms,
            five_minutes_ms,
            hour_ms,
            size_bytes,
        };
        let long =
            ClusterRetention { rules: rules(Some(i64::MAX), None, None, Some(9)), undo_ms: 7, change: None };
        let none = ConfiguredRetention::default();
        let default = Some(ConfiguredRetention::DEFAULT_MS);
        for (configured, in_force, expected) in [
            (none, None, (rules(default, default, default, None), ClusterRetention::UNDO_MS)),
            (none, Some(long), (rules(Some(i64::MAX), None, None, None), 7)),
            (
                ConfiguredRetention { size_bytes: Some(0), ..none },
                Some(long),
                (rules(Some(i64::MAX), None, None, None), 7),
            ),
            (
                ConfiguredRetention { undo_ms: Some(8), ..none },
                Some(long),
                (rules(Some(i64::MAX), None, None, None), 8),
            ),
            (
                ConfiguredRetention { raw_ms: Some(5), hour_ms: Some(0), ..none },
                Some(long),
                (rules(Some(5), Some(5), None, None), 7),
            ),
            (ConfiguredRetention { raw_ms: Some(0), ..none }, Some(long), (RetentionRules::default(), 7)),
        ] {
            assert_eq!(
                configured.over(in_force, TimestampMs(0)),
                expected,
                "{configured:?} over {in_force:?}"
            );
        }
    }

    #[test]
    fn a_missing_setting_means_the_default_or_a_longer_retention_within_the_undo_window() {
        let time = |days: i64| RetentionRules::from_time(Some(days * 86_400_000));
        let sized = |days| RetentionRules { size_bytes: Some(9), ..time(days) };
        let none = ConfiguredRetention::default();
        for (before, in_force, configured, age_ms, expected) in [
            (time(90), time(2), none, 6, time(90)),
            (time(90), time(2), none, 7, time(15)),
            (sized(90), sized(90), none, 7, time(90)),
            (time(15), sized(15), none, 0, time(15)),
            (time(15), sized(365), none, 0, time(365)),
            (time(15), sized(2), ConfiguredRetention { size_bytes: Some(9), ..none }, 0, sized(15)),
            (time(15), time(2), ConfiguredRetention { raw_ms: Some(2 * 86_400_000), ..none }, 0, time(2)),
        ] {
            let change = Some(cluster::RetentionChange { at_ms: TimestampMs(0), before });
            let in_force = ClusterRetention { rules: in_force, undo_ms: 7, change };
            let (rules, _) = configured.over(Some(in_force), TimestampMs(age_ms));
            assert_eq!(rules, expected, "{configured:?} over {in_force:?} after {age_ms} ms");
        }
    }
}
