//! Which changeable settings of the cluster a process has been given.
//!
//! A key that a Prometheus configuration lacks asks for the default. A process without such a configuration asks for no change,
//! so that an ingester that is started by hand with its own file alone leaves the labels and the window as they are.

use cluster::settings::LATE_WINDOW_MS;
use discovery::Config;
use ingester::SettingsRequest;

use super::{ProcessMode, ProcessSettings};

/// What the files of a process have said since its start. Taking a key out of a file is a request too, so nothing is forgotten.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GivenSettings {
    /// Whether the process has no file, and has generated its configuration.
    is_generated: bool,
    pub(crate) has_labels: bool,
    pub(crate) has_window: bool,
}

impl GivenSettings {
    pub(crate) fn from_settings(settings: &ProcessSettings) -> Self {
        let has_prometheus_file = match settings.mode {
            ProcessMode::Standalone => settings.scrape_file.is_some(),
            ProcessMode::Role(_) => settings.node_file.is_some(),
        };
        let mut given = Self {
            is_generated: settings.scrapes_itself,
            has_labels: has_prometheus_file,
            has_window: has_prometheus_file,
        };
        given.note(&settings.config);
        given
    }

    /// Takes in a loaded configuration. A role's own file is a Prometheus configuration once it has a key outside `norn`.
    pub(crate) fn note(&mut self, config: &Config) {
        if self.is_generated {
            return;
        }
        let keys = config.changed_keys(&Config::default());
        self.has_labels |= keys.iter().any(|(key, _)| !key.starts_with("norn."));
        self.has_window |= self.has_labels || config.out_of_order_window_ms().is_some();
    }

    /// Returns what an ingester with this configuration asks of the cluster.
    pub(crate) fn request(self, config: &Config) -> SettingsRequest {
        let window_ms = wanted_window_ms(config).map(|ms| ms as i64);
        SettingsRequest {
            external_labels: self.has_labels.then(|| config.global.external_labels.clone()),
            forgets_former_labels: config.norn.cluster.forgets_former_labels,
            out_of_order_window_ms: self.has_window.then_some(window_ms),
            replicas: config.norn.cluster.replicas.unwrap_or(cluster::settings::REPLICAS),
        }
    }
}

/// Returns whether only Prometheus's key sets the out-of-order window, and to less than the default. In Prometheus that key only
/// widens what is accepted, so here it narrows nothing.
pub(crate) fn has_ignored_window(config: &Config) -> bool {
    config.norn.storage.out_of_order_window_ms.is_none()
        && config.tsdb.out_of_order_window_ms.is_some_and(|window_ms| window_ms < LATE_WINDOW_MS as u64)
}

/// Returns the out-of-order window that a configuration asks for; `None` for the default.
pub(crate) fn wanted_window_ms(config: &Config) -> Option<u64> {
    config.out_of_order_window_ms().filter(|_| !has_ignored_window(config))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use config::ValueSources;

    use super::*;

    #[test]
    fn a_roles_own_file_asks_only_for_what_it_has_or_had() {
        let node = "norn: {node: {name: a}}";
        let labels = "global: {external_labels: {a: b}}";
        let window = "norn: {storage: {out_of_order_time_window: 1s}}";
        for (loaded, label_count, window_ms) in [
            (&[node][..], None, None),
            (&[window], None, Some(Some(1000))),
            (&["storage: {tsdb: {out_of_order_time_window: 10m}}"], Some(0), Some(None)),
            (&["storage: {tsdb: {out_of_order_time_window: 2d}}"], Some(0), Some(Some(172_800_000))),
            (&[window, node], None, Some(None)),
            (&[labels], Some(1), Some(None)),
            (&[node, labels, node], Some(0), Some(None)),
            (&["global: {external_labels: {}}"], Some(0), Some(None)),
            (&["rule_files: [a]"], Some(0), Some(None)),
        ] {
            let mut given = GivenSettings::default();
            let mut config = Config::default();
            for text in loaded {
                config = Config::parse(text, ValueSources { base_dir: Path::new("/"), variable: &|_| None })
                    .expect(text);
                given.note(&config);
            }
            let request = given.request(&config);
            assert_eq!(request.external_labels.map(|labels| labels.len()), label_count, "{loaded:?}");
            assert_eq!(request.out_of_order_window_ms, window_ms, "{loaded:?}");
        }
    }
}
