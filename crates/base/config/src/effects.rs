//! When each key of the configuration takes effect, and which keys differ from those that a process started with.
//!
//! Not here: applying them, and the values that the cluster has in force.

use SettingEffect::{Bootstrap, Cluster, Reload, ReloadInPart, Restart};

use crate::schema::{Redact, RedactedValue};
use crate::{Config, RedactedConfig, YamlTree};

/// When a changed value takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingEffect {
    /// At a reload.
    Reload,
    /// At a reload, except for what the text names: that follows when ingesters and queriers restart.
    ReloadInPart(&'static str),
    /// When the process restarts.
    Restart,
    /// In the whole cluster at once, when the ingesters have loaded the same value.
    Cluster,
    /// Never after the cluster was bootstrapped, for the reason that the text gives.
    Bootstrap(&'static str),
}

/// Every key, or a section whose keys are all alike. A test fails for a key that is missing.
pub const SETTING_EFFECTS: &[(&str, SettingEffect)] = &[
    ("global.external_labels", Cluster),
    (
        "global.scrape_interval",
        ReloadInPart("how often pushed groups are stored, and the estimates of query costs"),
    ),
    ("global.evaluation_interval", ReloadInPart("the default step of subqueries")),
    ("global.scrape_timeout", Reload),
    ("global.scrape_protocols", Reload),
    ("global.rule_query_offset", Reload),
    ("global.scrape_failure_log_file", Reload),
    ("global.query_log_file", Reload),
    ("global.query_max_series", Reload),
    ("global.query_max_samples_read", Reload),
    ("global.query_max_duration", Reload),
    ("global.body_size_limit", Reload),
    ("global.sample_limit", Reload),
    ("global.label_limit", Reload),
    ("global.label_name_length_limit", Reload),
    ("global.label_value_length_limit", Reload),
    ("global.target_limit", Reload),
    ("global.keep_dropped_targets", Reload),
    ("global.metric_name_validation_scheme", Reload),
    ("global.metric_name_escaping_scheme", Reload),
    ("global.extra_scrape_metrics", Reload),
    ("global.scrape_native_histograms", Reload),
    ("global.always_scrape_classic_histograms", Reload),
    ("global.convert_classic_histograms_to_nhcb", Reload),
    ("rule_files", Reload),
    ("scrape_configs", Reload),
    ("scrape_config_files", Reload),
    ("alerting", Reload),
    ("remote_write", Reload),
    ("remote_read", Reload),
    ("tracing", Reload),
    ("runtime.log_level", Reload),
    ("otlp", Restart),
    ("storage.tsdb.out_of_order_time_window", Cluster),
    ("storage.tsdb.retention", Restart),
    ("storage.exemplars.max_exemplars", Bootstrap("all replicas of a shard must keep the same exemplars")),
    ("norn.cluster.name", Bootstrap("the bucket and other clusters know the cluster by it")),
    ("norn.cluster.shards", Restart),
    ("norn.cluster.replicas", Cluster),
    ("norn.cluster.forget_former_labels", Cluster),
    ("norn.cluster.ingesters", Restart),
    ("norn.cluster.election_timeout", Restart),
    ("norn.cluster.replace_after", Restart),
    ("norn.cluster.raise_level_after", Restart),
    ("norn.cluster.split_series", Restart),
    ("norn.cluster.key_file", Restart),
    ("norn.cluster.tls", Restart),
    ("norn.node", Restart),
    ("norn.storage.block_duration", Bootstrap("the borders of all windows and splits follow from it")),
    ("norn.storage.out_of_order_time_window", Cluster),
    ("norn.storage.path", Restart),
    ("norn.storage.heads_memory", Restart),
    ("norn.storage.series_labels_size", Restart),
    ("norn.storage.skip_entries", Restart),
    ("norn.storage.retention_time", Restart),
    ("norn.storage.retention_5m", Restart),
    ("norn.storage.retention_1h", Restart),
    ("norn.storage.retention_size", Restart),
    ("norn.storage.retention_rules", Restart),
    ("norn.storage.log_shipping_interval", Restart),
    ("norn.storage.read_only_bucket", Restart),
    ("norn.storage.undo_window", Restart),
    ("norn.storage.scrub_interval", Restart),
    ("norn.storage.downsample_5m_after", Restart),
    ("norn.storage.downsample_1h_after", Restart),
    ("norn.objstore", Restart),
    ("norn.objstore_file", Restart),
    ("norn.gateway", Restart),
    ("norn.operator", Restart),
    ("norn.alertmanager.config_file", Restart),
    ("norn.global.clusters", Reload),
    ("norn.global.cluster_files", Reload),
    ("norn.global.listen_address", Restart),
    ("norn.global.tls", Restart),
    ("norn.global.allow_unauthenticated", Restart),
    ("norn.global.thanos", Restart),
    ("norn.global.since", Restart),
    ("norn.limits", Cluster),
    ("norn.ha_pairs", Reload),
    ("norn.rules", Reload),
    ("norn.access_file", Restart),
    ("norn.usage", Restart),
    ("norn.blocked_queries", Reload),
    ("norn.dropped_series", Reload),
    ("norn.push_relabel_configs", Reload),
];

/// Keys that count in either of two files. `norn cluster` passes the last one on as a flag.
const IN_EITHER_FILE: [&str; 9] = [
    "norn.limits",
    "norn.ha_pairs",
    "norn.rules",
    "norn.access_file",
    "norn.usage",
    "norn.blocked_queries",
    "norn.dropped_series",
    "norn.push_relabel_configs",
    "norn.alertmanager.config_file",
];

impl<D> Config<D> {
    /// Returns the value of a key in the file that it is read from, and in the other file.
    fn values(&self, key: &str) -> (Option<&RedactedValue>, Option<&RedactedValue>) {
        let main = self.redacted.file.at(key);
        match &self.redacted_node {
            Some(node) if IN_EITHER_FILE.contains(&key) => (main.or(node.file.at(key)), None),
            Some(node) if key.starts_with("norn.global.") && node.file.at("norn.global").is_none() => {
                (main, None)
            }
            Some(node) if key.starts_with("norn.") => (node.file.at(key), main),
            Some(node) => (main, node.file.at(key)),
            None => (main, None),
        }
    }

    /// Takes the section `norn` from another file. The keys of `IN_EITHER_FILE` count there only if this one lacks them.
    /// `norn.global` is taken as a whole, from this file if the other lacks it.
    pub fn take_norn_from(&mut self, node: Self) {
        let own = std::mem::replace(&mut self.norn, node.norn);
        self.norn.limits = own.limits.or(self.norn.limits.take());
        self.norn.ha_pairs = own.ha_pairs.or(self.norn.ha_pairs.take());
        self.norn.rules = own.rules.or(self.norn.rules);
        self.norn.access_file = own.access_file.or(self.norn.access_file.take());
        self.norn.blocked_queries = own.blocked_queries.or(self.norn.blocked_queries.take());
        self.norn.push_relabel = own.push_relabel.or(self.norn.push_relabel.take());
        self.norn.usage = own.usage.or(self.norn.usage);
        self.norn.dropped_series = own.dropped_series.or(self.norn.dropped_series.take());
        if node.redacted.file.at("norn.global").is_none() {
            self.norn.global = own.global;
        }
        self.redacted_node = Some(node.redacted);
    }

    /// Returns the out-of-order window, under either of its keys, if one is set.
    pub fn out_of_order_window_ms(&self) -> Option<u64> {
        self.norn.storage.out_of_order_window_ms.or(self.tsdb.out_of_order_window_ms)
    }

    /// Returns the keys of [`SETTING_EFFECTS`] that are written otherwise than in an earlier configuration.
    pub fn changed_keys(&self, earlier: &Self) -> Vec<(&'static str, SettingEffect)> {
        let is_changed = |key: &str| self.values(key).0 != earlier.values(key).0;
        SETTING_EFFECTS.iter().copied().filter(|(key, _)| is_changed(key)).collect()
    }

    /// Returns the keys that are set in the one of two files from which they are not read.
    pub fn unread_keys(&self) -> Vec<&'static str> {
        let is_unread = |key: &&str| {
            let (counted, other) = self.values(key);
            other.is_some() && other != counted
        };
        SETTING_EFFECTS.iter().map(|(key, _)| *key).filter(is_unread).collect()
    }

    /// Like [`Config::in_force`], in a process that began with `started`: keys that need a restart have their values of
    /// then, and keys that are not read are left out. Each of `of_cluster` is a key and its value in force, as YAML.
    pub fn in_force_since(
        &self,
        started: &Self,
        of_cluster: &[(&'static str, Option<String>)],
    ) -> RedactedConfig {
        let unread = self.unread_keys();
        self.in_force_with(|file| {
            for (key, effect) in SETTING_EFFECTS {
                let is_of_node = self.redacted_node.is_some() && key.starts_with("norn.");
                if is_of_node && unread.contains(key) {
                    file.set(key, RedactedValue::Absent);
                } else if !is_of_node && *effect == Restart {
                    file.set(key, started.values(key).0.cloned().unwrap_or_default());
                }
            }
            for (key, yaml) in of_cluster {
                file.set(key, yaml.as_deref().and_then(YamlTree::from_yaml).redacted());
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::ValueSources;

    fn parse(text: &str) -> Config {
        crate::parse(text, ValueSources { base_dir: Path::new("/"), variable: &|_| None }).expect(text)
    }

    #[test]
    fn a_key_that_needs_a_restart_is_shown_as_it_was() {
        let started = parse("otlp: {keep_identifying_resource_attributes: true}\nrule_files: [a]");
        let now = parse("rule_files: [b]\nnorn: {gateway: {cache_size: 1GB}}");
        assert_eq!(
            now.changed_keys(&started),
            [("rule_files", Reload), ("otlp", Restart), ("norn.gateway", Restart)]
        );
        let labels = ("global.external_labels", Some("{cluster: \"eu\"}".to_owned()));
        let redacted = parse(&now.in_force_since(&started, &[labels]).yaml);
        assert_eq!(
            (redacted.otlp, redacted.norn, redacted.rule_files),
            (started.otlp, started.norn, now.rule_files)
        );
        assert_eq!(redacted.global.external_labels["cluster"], "eu");
    }

    #[test]
    fn a_changed_secret_is_a_change() {
        let with = |secret: &str| {
            parse(&format!("norn: {{objstore: {{type: S3, config: {{secret_key: {secret}}}}}}}"))
        };
        assert_eq!(with("a").changed_keys(&with("b")), [("norn.objstore", Restart)]);
    }

    #[test]
    fn keys_in_the_wrong_one_of_two_files_are_named() {
        let mut config =
            parse("norn: {storage: {retention_time: 1d}, limits: {series_total: 7}, node: {name: a}}");
        config.take_norn_from(parse("global: {external_labels: {a: b}}\nnorn: {node: {name: a}}"));
        assert_eq!(config.unread_keys(), ["global.external_labels", "norn.storage.retention_time"]);
        assert_eq!(config.norn.limits.as_ref().map(|limits| limits.series_total), Some(7));
        assert!(!config.in_force_since(&config, &[]).yaml.contains("retention_time"));
    }
}
