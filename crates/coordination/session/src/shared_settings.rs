//! The settings that a member applies to the whole cluster while it leads. They travel with its heartbeats, and the control leader
//! answers with the values that more than half of that role have loaded (`docs/design/control-state.md#settings`).
//!
//! A value travels as the digest of a text. Members of two releases must write the same text for the series limits and the retention,
//! or these could not change during an upgrade. So those texts are written out by hand, as 0.7.0 had them, and tests pin their digests.

use std::collections::BTreeMap;

use cluster::SeriesLimits;
use parking_lot::Mutex;
use proto::control::{AgreedSettings, SettingDigest};
use tokio::sync::watch;

/// A number in the ingesters' files that holds for the whole cluster. [`Self::NEVER`] turns a threshold or interval off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberSetting {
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

impl NumberSetting {
    /// Stands for the 0 of the files in heartbeats.
    pub const NEVER: u64 = u64::MAX;
    /// All of them.
    pub const ALL: [Self; 6] = [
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
}

/// This member's settings, and those of the majority of its role. Both are by the name of the setting.
#[derive(Default)]
pub struct SharedSettings {
    own: Mutex<BTreeMap<&'static str, u64>>,
    known: watch::Sender<KnownSettings>,
}

/// What a member knows of the cluster's settings.
#[derive(Default)]
struct KnownSettings {
    /// Whether a heartbeat has been answered.
    is_answered: bool,
    /// The digests that have a majority now, and the numbers that last had one.
    agreed: BTreeMap<String, u64>,
    /// The keys that the role has found not to be in force.
    unapplied: Vec<&'static str>,
}

impl SharedSettings {
    /// The name of the compactors' retention in heartbeats.
    pub const RETENTION: &str = "the retention";
    /// The name of the compactors' retention rules in heartbeats.
    pub const SELECTOR_RULES: &str = "norn.storage.retention_rules";

    /// Returns whether a setting has one value in the whole cluster. Each process keeps its own value of the others.
    pub fn is_cluster_wide(name: &str) -> bool {
        [SeriesLimits::KEY, Self::RETENTION, Self::SELECTOR_RULES].contains(&name) || is_number(name)
    }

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
    pub fn report_number(&self, setting: NumberSetting, value: u64) {
        self.own.lock().insert(setting.key(), value);
    }

    /// Returns whether more than half of this role have this member's value.
    pub fn is_agreed(&self, name: &str) -> bool {
        self.find_agreed(name).is_some_and(|digest| self.own.lock().get(name) == Some(&digest))
    }

    /// Returns whether more than half of this role have the same value, and this member has another one.
    pub fn is_outvoted(&self, name: &str) -> bool {
        self.find_agreed(name).is_some_and(|digest| self.own.lock().get(name) != Some(&digest))
    }

    /// Returns the number in force: the last one that had a majority. `None` until this member has heard of one.
    pub fn number(&self, setting: NumberSetting) -> Option<u64> {
        self.find_agreed(setting.key())
    }

    /// Notes a number that has a majority. The control leader sees that before its own heartbeat is answered.
    pub fn note_number(&self, setting: NumberSetting, value: u64) {
        self.known
            .send_if_modified(|known| known.agreed.insert(setting.key().to_owned(), value) != Some(value));
    }

    /// Notes the keys of this member's settings that differ from those in the control state.
    pub fn note_unapplied(&self, keys: Vec<&'static str>) {
        self.known.send_modify(|known| known.unapplied = keys);
    }

    /// Returns the keys of this member's numbers that are not in force, and those of [`Self::note_unapplied`].
    pub fn list_unapplied(&self) -> Vec<&'static str> {
        let mut keys = self.known.borrow().unapplied.clone();
        keys.extend(
            NumberSetting::ALL.into_iter().map(NumberSetting::key).filter(|key| self.is_outvoted(key)),
        );
        keys
    }

    /// Waits until a heartbeat has been answered and a condition holds, which is checked again with each response. Cancel-safe.
    pub async fn wait_until(&self, holds: impl Fn(&Self) -> bool) {
        let mut responses = self.known.subscribe();
        loop {
            let is_answered = responses.borrow_and_update().is_answered;
            if is_answered && holds(self) {
                return;
            }
            responses.changed().await.expect("the sender lives as long as these settings");
        }
    }

    fn find_agreed(&self, name: &str) -> Option<u64> {
        self.known.borrow().agreed.get(name).copied()
    }

    /// Returns this member's settings for a heartbeat.
    pub fn to_wire(&self) -> Vec<SettingDigest> {
        let own = self.own.lock();
        own.iter().map(|(name, digest)| SettingDigest { name: (*name).to_owned(), digest: *digest }).collect()
    }

    /// Notes the control leader's response.
    pub fn note_agreed(&self, AgreedSettings { settings }: AgreedSettings) {
        self.known.send_modify(|known| {
            known.is_answered = true;
            // Numbers are stored nowhere else, and must stay while no value has a majority.
            known.agreed.retain(|name, _| is_number(name));
            known.agreed.extend(settings.into_iter().map(|setting| (setting.name, setting.digest)));
        });
    }
}

fn is_number(name: &str) -> bool {
    NumberSetting::ALL.iter().any(|setting| setting.key() == name)
}

#[cfg(test)]
mod tests {
    use super::NumberSetting::Shards;
    use super::*;

    #[test]
    fn limits_have_the_digests_of_0_7_0() {
        let overrides = [("free".to_owned(), 0), ("it's \"Zürich\"\\\n".to_owned(), 7)].into();
        let limits = SeriesLimits { label: "team".to_owned(), series: 1000, overrides, total: 5000 };
        let digests = [SeriesLimits::default(), limits].map(|limits| SharedSettings::digest_limits(&limits));
        assert_eq!(digests, [0xbe3c_2fb5_7789_e81d, 0xcb3a_5fc1_299d_cfec]);
    }

    #[test]
    fn a_number_outlasts_an_election_and_an_agreement_does_not() {
        let shared = SharedSettings::default();
        let known = || (shared.number(Shards), shared.is_agreed("retention"));
        shared.report("retention", "7");
        shared.report_number(Shards, 3);
        let settings = shared.to_wire();
        shared.report_number(Shards, 30);
        assert_eq!(known(), (None, false));
        shared.note_agreed(AgreedSettings { settings });
        assert_eq!(known(), (Some(3), true));
        shared.note_agreed(AgreedSettings::default());
        assert_eq!(known(), (Some(3), false));
        assert_eq!(shared.list_unapplied(), ["norn.cluster.shards"]);
    }
}
