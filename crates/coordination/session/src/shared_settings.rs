//! The settings that a member applies to the whole cluster while it leads. They travel with its heartbeats, and the control leader
//! answers with what the members of that role agree on (`docs/design/control-state.md#settings`).
//!
//! A value travels as the digest of a text. Members of two releases must write the same text for the series limits and the retention,
//! or these could not change during an upgrade. So those texts are written out by hand, as 0.7.0 had them, and tests pin their digests.

use std::collections::BTreeMap;

use cluster::SeriesLimits;
use parking_lot::Mutex;
use proto::control::{AgreedSettings, SettingDigest};
use tokio::sync::watch;

/// A number in the ingesters' files, of which the cluster uses the median. [`Self::NEVER`] turns a threshold or interval off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MedianSetting {
    /// How long an ingester may be down before others replace it.
    ReplaceAfterMs,
    /// How long an upgrade can be rolled back.
    RaiseLevelAfterMs,
    /// The number of series above which a shard is split.
    SplitSeries,
    /// The least number of shards.
    Shards,
    /// How large the labels of a new series may be.
    SeriesLabelsBytes,
    /// How often logs are shipped to the bucket.
    ShippingIntervalMs,
}

impl MedianSetting {
    /// Sorts after all other values, unlike the 0 of the files.
    pub const NEVER: u64 = u64::MAX;
    const ALL: [Self; 6] = [
        Self::ReplaceAfterMs,
        Self::RaiseLevelAfterMs,
        Self::SplitSeries,
        Self::Shards,
        Self::SeriesLabelsBytes,
        Self::ShippingIntervalMs,
    ];

    /// Returns the key in the file, which is also the name in heartbeats.
    pub fn key(self) -> &'static str {
        match self {
            Self::ReplaceAfterMs => "norn.cluster.replace_after",
            Self::RaiseLevelAfterMs => "norn.cluster.raise_level_after",
            Self::SplitSeries => "norn.cluster.split_series",
            Self::Shards => "norn.cluster.shards",
            Self::SeriesLabelsBytes => "norn.storage.series_labels_size",
            Self::ShippingIntervalMs => "norn.storage.log_shipping_interval",
        }
    }

    /// Returns the setting with this key.
    pub fn from_key(key: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|setting| setting.key() == key)
    }

    /// Returns the median. Of two middle values it takes the one that loses no sample, and postpones what cannot be undone.
    pub fn choose(self, mut values: Vec<u64>) -> Option<u64> {
        values.sort_unstable();
        if matches!(self, Self::Shards | Self::ShippingIntervalMs) {
            values.reverse();
        }
        values.get(values.len() / 2).copied()
    }
}

/// This member's settings, and what its role agrees on. Both are by the name of the setting.
#[derive(Default)]
pub struct SharedSettings {
    own: Mutex<BTreeMap<&'static str, u64>>,
    /// `None` before the first response to a heartbeat.
    agreed: watch::Sender<Option<BTreeMap<String, u64>>>,
}

impl SharedSettings {
    /// Returns the digest of a value's text.
    pub fn digest(text: &str) -> u64 {
        xxhash_rust::xxh3::xxh3_64(text.as_bytes())
    }

    /// Returns the digest of series limits.
    pub fn digest_limits(limits: &SeriesLimits) -> u64 {
        let SeriesLimits { label, series, overrides, total } = limits;
        let overrides: Vec<String> =
            overrides.iter().map(|(value, limit)| format!("{}: {limit}", Self::quote(value))).collect();
        Self::digest(&format!(
            "SeriesLimits {{ label: {}, series: {series}, overrides: {{{}}}, total: {total} }}",
            Self::quote(label),
            overrides.join(", ")
        ))
    }

    /// Writes a string for a value's text: in double quotes, with Rust's escapes.
    pub fn quote(text: &str) -> String {
        let escape = |c: char| if c == '\'' { c.to_string() } else { c.escape_debug().to_string() };
        format!("\"{}\"", text.chars().map(escape).collect::<String>())
    }

    /// Reports the text of a value from the next heartbeat on.
    pub fn report(&self, name: &'static str, text: &str) {
        self.own.lock().insert(name, Self::digest(text));
    }

    /// Reports the series limits from the next heartbeat on.
    pub fn report_limits(&self, limits: &SeriesLimits) {
        self.own.lock().insert(SeriesLimits::KEY, Self::digest_limits(limits));
    }

    /// Reports a number from the next heartbeat on.
    pub fn report_number(&self, setting: MedianSetting, value: u64) {
        self.own.lock().insert(setting.key(), value);
    }

    /// Returns whether all live members of this role, and more than half of all, have this member's value.
    pub fn is_agreed(&self, name: &str) -> bool {
        self.find_agreed(name).is_some_and(|digest| self.own.lock().get(name) == Some(&digest))
    }

    /// Returns the last known median; `None` until the control leader has heard enough ingesters.
    pub fn median(&self, setting: MedianSetting) -> Option<u64> {
        self.find_agreed(setting.key())
    }

    /// Waits until a heartbeat has been answered and a condition on these settings holds. Cancel-safe.
    pub async fn wait_until(&self, holds: impl Fn(&Self) -> bool) {
        let mut responses = self.agreed.subscribe();
        loop {
            let is_answered = responses.borrow_and_update().is_some();
            if is_answered && holds(self) {
                return;
            }
            responses.changed().await.expect("the sender lives as long as these settings");
        }
    }

    fn find_agreed(&self, name: &str) -> Option<u64> {
        self.agreed.borrow().as_ref()?.get(name).copied()
    }

    pub(crate) fn to_wire(&self) -> Vec<SettingDigest> {
        let own = self.own.lock();
        own.iter().map(|(name, digest)| SettingDigest { name: (*name).to_owned(), digest: *digest }).collect()
    }

    /// Notes the control leader's response. A leader before 0.7.0 compares nothing, so each ingester then has its own numbers.
    pub(crate) fn note_agreed(&self, response: Option<AgreedSettings>) {
        let is_number = |name: &str| MedianSetting::from_key(name).is_some();
        let settings = match response {
            Some(response) => response.settings,
            None => self.to_wire().into_iter().filter(|setting| is_number(&setting.name)).collect(),
        };
        self.agreed.send_modify(|agreed| {
            let agreed = agreed.get_or_insert_default();
            // A new leader knows no median until it has heard the ingesters.
            agreed.retain(|name, _| is_number(name));
            agreed.extend(settings.into_iter().map(|setting| (setting.name, setting.digest)));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::MedianSetting::{RaiseLevelAfterMs, Shards, ShippingIntervalMs};
    use super::*;

    #[test]
    fn limits_have_the_digests_of_0_7_0() {
        let overrides = [("free".to_owned(), 0), ("it's \"Zürich\"\\\n".to_owned(), 7)].into();
        let limits = SeriesLimits { label: "team".to_owned(), series: 1000, overrides, total: 5000 };
        let digests = [SeriesLimits::default(), limits].map(|limits| SharedSettings::digest_limits(&limits));
        assert_eq!(digests, [0xbe3c_2fb5_7789_e81d, 0xcb3a_5fc1_299d_cfec]);
    }

    #[test]
    fn one_ingester_is_outvoted_and_a_tie_takes_the_safer_value() {
        for (setting, values, expected) in [
            (RaiseLevelAfterMs, vec![60, 0, 60], Some(60)),
            (RaiseLevelAfterMs, vec![0, 60, 0], Some(0)),
            (RaiseLevelAfterMs, vec![60, 0], Some(60)),
            (Shards, vec![3, 30], Some(3)),
            (ShippingIntervalMs, vec![MedianSetting::NEVER, 60], Some(60)),
            (Shards, vec![], None),
        ] {
            assert_eq!(setting.choose(values.clone()), expected, "{setting:?} of {values:?}");
        }
    }

    #[test]
    fn a_median_outlasts_an_election_and_an_agreement_does_not() {
        let shared = SharedSettings::default();
        let known = || (shared.median(Shards), shared.is_agreed("retention"));
        shared.report("retention", "7");
        shared.report_number(Shards, 3);
        let settings = shared.to_wire();
        shared.report_number(Shards, 30);
        assert_eq!(known(), (None, false));
        shared.note_agreed(Some(AgreedSettings { settings }));
        assert_eq!(known(), (Some(3), true));
        shared.note_agreed(Some(AgreedSettings::default()));
        assert_eq!(known(), (Some(3), false));
        shared.note_agreed(None);
        assert_eq!(known(), (Some(30), false), "the leader is of an earlier release");
    }
}
