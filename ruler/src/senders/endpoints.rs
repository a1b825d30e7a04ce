//! Lists the Alertmanagers from the configuration and from discovery. Pure.
//!
//! Source: Prometheus `notifier/alertmanager.go`.

use std::collections::HashSet;
use std::sync::Arc;

use config::{HttpUrl, UrlScheme};
use discovery::{AlertingConfig, AlertmanagersConfig, DiscoveryConfig, FoundTargets, TargetGroup};
use model::{LabelSet, LabelSetBuilder};
use scrape::{RelabelResult, relabel};

const ADDRESS: &str = "__address__";
const SCHEME: &str = "__scheme__";
const PATH: &str = "__alerts_path__";

/// Alertmanager to which alerts are sent.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct AlertmanagerEndpoint {
    pub(super) url: HttpUrl,
    /// The index of the entry of `alertmanagers` that found it.
    pub(super) entry: usize,
}

/// All configured and discovered Alertmanagers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct AlertmanagerEndpoints {
    /// Each URL once.
    pub(super) active: Vec<AlertmanagerEndpoint>,
    /// URLs of those that relabeling drops.
    pub(super) dropped: Vec<String>,
    /// Why some Alertmanagers are left out, one message each.
    pub(super) errors: Vec<String>,
    /// Whether some are not known yet.
    pub(super) is_waiting: bool,
}

impl AlertmanagerEndpoints {
    pub(super) fn new(alerting: &AlertingConfig, found: impl Fn(&DiscoveryConfig) -> FoundTargets) -> Self {
        let mut endpoints = Self::default();
        let mut urls = HashSet::new();
        for (entry, config) in alerting.alertmanagers.iter().enumerate() {
            let mut groups: Vec<Arc<TargetGroup>> =
                config.static_configs.iter().map(|group| Arc::new(TargetGroup::from(group))).collect();
            for found in config.discoveries.iter().map(&found) {
                match found {
                    FoundTargets::Waiting => endpoints.is_waiting = true,
                    FoundTargets::Groups(found) => groups.extend(found.iter().cloned()),
                }
            }
            for group in &groups {
                for target in &group.targets {
                    match resolve_target(config, target, &group.labels) {
                        Ok(url) if urls.insert(url.clone()) => {
                            endpoints.active.push(AlertmanagerEndpoint { url, entry })
                        }
                        Ok(_) => {}
                        Err(EndpointError::Dropped(url)) => endpoints.dropped.push(url),
                        Err(EndpointError::Invalid(error)) => endpoints.errors.push(error.to_string()),
                    }
                }
            }
        }
        endpoints
    }
}

/// Why a target is not used as an Alertmanager.
enum EndpointError {
    /// Relabeling dropped it; this would be its URL.
    Dropped(String),
    Invalid(InvalidEndpoint),
}

/// Why the labels of a target do not make a URL.
#[derive(Debug, thiserror::Error)]
enum InvalidEndpoint {
    #[error("{0:?} is not a valid scheme for an Alertmanager")]
    Scheme(String),
    #[error("{0:?} is not a valid hostname")]
    Hostname(String),
    #[error(transparent)]
    Url(config::UrlError),
}

fn resolve_target(
    config: &AlertmanagersConfig,
    target: &LabelSet,
    group_labels: &LabelSet,
) -> Result<HttpUrl, EndpointError> {
    let prefix = config.path_prefix.trim_matches('/');
    let slash = if prefix.is_empty() { "" } else { "/" };
    let mut labels = LabelSetBuilder::default();
    labels.set(SCHEME, config.scheme.as_str());
    labels.set(PATH, format!("{slash}{prefix}/api/v2/alerts"));
    // A group's labels override those two, and a target's override the group's.
    for (name, value) in group_labels.iter().chain(target.iter()) {
        labels.set(name, value);
    }
    let before = labels.build();
    if relabel(&mut labels, &config.relabel) == RelabelResult::Drop {
        let url = build_url(&before);
        return Err(url.map_or_else(EndpointError::Invalid, |url| EndpointError::Dropped(url.to_string())));
    }
    build_url(&labels.build()).map_err(EndpointError::Invalid)
}

fn build_url(labels: &LabelSet) -> Result<HttpUrl, InvalidEndpoint> {
    let scheme = labels.get(SCHEME);
    let address = labels.get(ADDRESS);
    let path = labels.get(PATH);
    UrlScheme::parse(scheme).ok_or_else(|| InvalidEndpoint::Scheme(scheme.to_owned()))?;
    if address.contains('/') {
        return Err(InvalidEndpoint::Hostname(address.to_owned()));
    }
    HttpUrl::parse(&format!("{scheme}://{address}{path}")).map_err(InvalidEndpoint::Url)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn alerting(text: &str) -> AlertingConfig {
        let sources = config::ValueSources { base_dir: Path::new(""), variable: &|_| None };
        discovery::Config::parse(text, sources).unwrap_or_else(|error| panic!("{text}: {error}")).alerting
    }

    #[test]
    fn urls_come_from_the_entry_and_relabeling() {
        let alerting = alerting(
            r#"
alerting:
  alertmanagers:
  - static_configs: [{targets: ["a:9093", "a:9093", "drop:1"]}]
    relabel_configs: [{source_labels: [__address__], regex: "drop:1", action: drop}]
  - scheme: https
    path_prefix: /am/
    static_configs: [{targets: ["b"], labels: {zone: z}}]
    relabel_configs: [{source_labels: [zone], target_label: __address__, replacement: "$1.b:1"}]
  - static_configs: [{targets: ["c:1"]}]
    relabel_configs: [{target_label: __alerts_path__, replacement: /other}]
  - static_configs: [{targets: ["a:9093"]}]
    file_sd_configs: [{files: [x.yml]}]
  - static_configs: [{targets: ["d:1"]}]
    relabel_configs: [{target_label: __scheme__, replacement: ftp}]
"#,
        );
        let endpoints = AlertmanagerEndpoints::new(&alerting, |_| FoundTargets::Waiting);
        let active: Vec<_> =
            endpoints.active.iter().map(|endpoint| (endpoint.url.to_string(), endpoint.entry)).collect();
        let expected = [
            ("http://a:9093/api/v2/alerts", 0),
            ("https://z.b:1/am/api/v2/alerts", 1),
            ("http://c:1/other", 2),
        ];
        assert_eq!(active, expected.map(|(url, entry)| (url.to_owned(), entry)));
        assert_eq!(endpoints.dropped, ["http://drop:1/api/v2/alerts"]);
        assert_eq!(endpoints.errors, ["\"ftp\" is not a valid scheme for an Alertmanager"]);
        assert!(endpoints.is_waiting, "one entry does not know yet");
    }
}
