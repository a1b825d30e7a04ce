//! `norn.global`: other clusters that a querier reads, and the address for queriers of other clusters.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use model::TimestampMs;
use model::labels::quote;

use super::tls::{self, ListenerTls, ListenerTlsKeys, ServerTls, ServerTlsKeys};
use super::{HostPart, check_address, given};
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::error::ConfigError;
use crate::schema::{RawLabels, Section};
use crate::yaml::{self, YamlDocument};
use crate::{NameValidation, labels, rules, section};

section! {
    /// Keys of `norn.global`.
    GlobalKeys {
        listen_address: SpannedText,
        tls: ListenerTlsKeys,
        allow_unauthenticated: bool,
        clusters: Vec<Option<RemoteClusterKeys>>,
        cluster_files: Vec<SpannedText>,
        thanos: Vec<Option<ThanosSourceKeys>>,
        since: SpannedText,
    }
}

section! {
    /// One of `norn.global.clusters`, and of the files beside them.
    RemoteClusterKeys {
        name: SpannedText,
        addresses: Vec<SpannedText>,
        tls: ServerTlsKeys,
        external_labels: RawLabels,
        since: SpannedText,
        mirror_of: SpannedText,
    }
}

section! {
    /// One of `norn.global.thanos`.
    ThanosSourceKeys {
        name: SpannedText,
        addresses: Vec<SpannedText>,
        tls: ServerTlsKeys,
        replica_labels: Vec<SpannedText>,
        dedup: SpannedText,
    }
}

/// Settings for queries over several clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GlobalConfig {
    /// Where the queriers of other clusters are answered, `host:port`; an empty host means all addresses.
    pub listen_address: Option<String>,
    /// TLS settings of that listener; `None` for plain connections.
    pub tls: Option<ListenerTls>,
    /// Whether that listener may answer unknown callers although HTTP asks for a password or a certificate.
    pub allows_unauthenticated: bool,
    /// The clusters that are read, names unique.
    pub clusters: Vec<RemoteCluster>,
    /// Whether the key `clusters` is there, even with an empty list.
    pub lists_clusters: bool,
    /// Patterns of files with further clusters, made absolute; read by [`parse_clusters`].
    pub cluster_files: Vec<PathBuf>,
    /// Thanos stores that are read alongside the clusters; names are unique.
    pub thanos: Vec<ThanosSource>,
    /// The local cluster's samples are used from this time, and those that Thanos stores have of it before, ms.
    pub since_ms: Option<TimestampMs>,
}

/// A cluster to read, or a querier over several clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteCluster {
    /// Its name in errors, warnings and pages.
    pub name: String,
    /// Its queriers; at least one. Each of them can answer for all.
    pub addresses: Vec<ClusterAddress>,
    /// TLS settings for calling them; `None` for plain connections.
    pub tls: Option<ServerTls>,
    /// The cluster's external labels, which stand in until it announces them; empty if they are not configured.
    pub external_labels: BTreeMap<String, String>,
    /// As [`GlobalConfig::since_ms`], for its clusters.
    pub since_ms: Option<TimestampMs>,
    /// The name of the entry that holds the same data, and is read instead of this one while it answers.
    pub mirror_of: Option<String>,
}

/// Thanos components to read: sidecars, receivers, store gateways, or Queriers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThanosSource {
    /// Its name in errors, warnings and pages.
    pub name: String,
    /// Its stores; at least one. All of them are asked.
    pub addresses: Vec<ClusterAddress>,
    /// TLS settings for calling them; `None` for plain connections.
    pub tls: Option<ServerTls>,
    /// The labels by which replicas of a series differ.
    pub replica_labels: Vec<String>,
    /// How one sample is chosen among those of replicas.
    pub dedup: ThanosDedup,
}

/// Thanos's rules for replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ThanosDedup {
    /// One replica, and another one after a gap: for pairs of Prometheus servers.
    #[default]
    Penalty,
    /// All samples by time: for receivers.
    Chain,
}

/// Addresses of a cluster's queriers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterAddress {
    /// A single querier at `host:port`.
    Fixed(String),
    /// One querier at each address to which the name in `host:port` resolves.
    Hosts(String),
    /// The queriers that the SRV records of a name list.
    Services(String),
}

impl GlobalConfig {
    /// Returns the certificates and keys that are read.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let clusters = self.clusters.iter().filter_map(|cluster| cluster.tls.as_ref());
        let sources = self.thanos.iter().filter_map(|source| source.tls.as_ref());
        self.tls.iter().flat_map(ListenerTls::files).chain(clusters.chain(sources).flat_map(ServerTls::files))
    }
}

impl ClusterAddress {
    fn parse(text: &SpannedText, path: &KeyPath, errors: &mut ConfigErrors) -> Option<Self> {
        if let Some(name) = text.value.strip_prefix("dnssrv+") {
            return Some(Self::Services(name.to_owned()));
        }
        let (address, is_name) = match text.value.strip_prefix("dns+") {
            Some(address) => (address, true),
            None => (text.value.as_str(), false),
        };
        let checked = SpannedText { value: address.to_owned(), ..text.clone() };
        let address = check_address(Some(checked), path, HostPart::Required, errors)?;
        Some(if is_name { Self::Hosts(address) } else { Self::Fixed(address) })
    }
}

pub(super) fn build(
    raw: GlobalKeys,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> GlobalConfig {
    raw.report(path, errors);
    let listen_address =
        check_address(given(raw.listen_address), &path.key("listen_address"), HostPart::Optional, errors);
    let tls = tls::listener(raw.tls, &path.key("tls"), base_dir, errors);
    let lists_clusters = raw.clusters.is_some();
    let clusters = clusters(raw.clusters, &path.key("clusters"), base_dir, errors);
    // Queries choose sources and clusters by the same parameter.
    let names = clusters.iter().map(|cluster| cluster.name.clone()).collect();
    GlobalConfig {
        listen_address,
        tls,
        allows_unauthenticated: raw.allow_unauthenticated.unwrap_or(false),
        clusters,
        lists_clusters,
        cluster_files: rules::patterns(raw.cluster_files, base_dir),
        thanos: thanos(raw.thanos, names, &path.key("thanos"), base_dir, errors),
        since_ms: since_ms(raw.since, &path.key("since"), errors),
    }
}

/// Reads a time in RFC 3339 format.
fn since_ms(text: Option<SpannedText>, path: &KeyPath, errors: &mut ConfigErrors) -> Option<TimestampMs> {
    let text = given(text)?;
    match text.value.parse::<jiff::Timestamp>() {
        Ok(time) => Some(TimestampMs(time.as_millisecond())),
        Err(_) => {
            let message = format!("{} is not a time: write it like 2026-01-31T12:00:00Z", quote(&text.value));
            errors.at(path, &text, message);
            None
        }
    }
}

fn thanos(
    raw: Option<Vec<Option<ThanosSourceKeys>>>,
    mut names: HashSet<String>,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> Vec<ThanosSource> {
    let mut sources = Vec::new();
    for (path, raw) in errors.items(path, raw, "source") {
        raw.report(&path, errors);
        let Some(name) = name(raw.name, &path, &mut names, errors) else { continue };
        let dedup = match given(raw.dedup) {
            None => ThanosDedup::default(),
            Some(text) => match text.value.as_str() {
                "penalty" => ThanosDedup::Penalty,
                "chain" => ThanosDedup::Chain,
                _ => {
                    let message = format!("{} is neither penalty nor chain", quote(&text.value));
                    errors.at(&path.key("dedup"), &text, message);
                    continue;
                }
            },
        };
        sources.push(ThanosSource {
            name,
            addresses: addresses(raw.addresses, &path, "the stores listen", errors),
            tls: tls::server(raw.tls, &path.key("tls"), base_dir, errors),
            replica_labels: raw
                .replica_labels
                .unwrap_or_default()
                .into_iter()
                .map(|text| text.value)
                .collect(),
            dedup,
        });
    }
    sources
}

/// Reads a name, which must be unique among the entries.
fn name(
    raw: Option<SpannedText>,
    path: &KeyPath,
    names: &mut HashSet<String>,
    errors: &mut ConfigErrors,
) -> Option<String> {
    let Some(name) = given(raw) else {
        errors.add(&path.key("name"), "missing: give each one a name of its own");
        return None;
    };
    if !names.insert(name.value.clone()) {
        errors.at(&path.key("name"), &name, format!("{} is given twice", quote(&name.value)));
    }
    Some(name.value)
}

/// Reads a list of addresses, which must not be empty.
fn addresses(
    raw: Option<Vec<SpannedText>>,
    path: &KeyPath,
    who_listens: &str,
    errors: &mut ConfigErrors,
) -> Vec<ClusterAddress> {
    let path = path.key("addresses");
    let given = raw.unwrap_or_default();
    if given.is_empty() {
        errors.add(&path, format!("missing: write where {who_listens}, as host:port"));
    }
    let parse =
        |(index, text): (usize, &SpannedText)| ClusterAddress::parse(text, &path.index(index), errors);
    given.iter().enumerate().filter_map(parse).collect()
}

fn clusters(
    raw: Option<Vec<Option<RemoteClusterKeys>>>,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> Vec<RemoteCluster> {
    let mut names = HashSet::new();
    let mut clusters = Vec::new();
    for (path, raw) in errors.items(path, raw, "cluster") {
        raw.report(&path, errors);
        let Some(name) = name(raw.name, &path, &mut names, errors) else { continue };
        let mut external_labels =
            labels::check(raw.external_labels, NameValidation::Utf8, &path.key("external_labels"), errors);
        external_labels.retain(|_, value| !value.is_empty());
        clusters.push(RemoteCluster {
            name,
            external_labels,
            addresses: addresses(raw.addresses, &path, "the cluster's queriers listen", errors),
            tls: tls::server(raw.tls, &path.key("tls"), base_dir, errors),
            since_ms: since_ms(raw.since, &path.key("since"), errors),
            mirror_of: given(raw.mirror_of).map(|text| text.value),
        });
    }
    clusters
}

/// Reads the text of a file that holds a list of clusters and nothing else; the files that it names are looked for in `base_dir`.
///
/// # Errors
/// As for [`crate::parse`].
pub fn parse_clusters(text: &str, base_dir: &Path) -> Result<Vec<RemoteCluster>, ConfigError> {
    let raw: Vec<Option<RemoteClusterKeys>> = yaml::read(&YamlDocument::first(text).text)?;
    let mut errors = ConfigErrors::default();
    let clusters = clusters(Some(raw), &KeyPath::root(), base_dir, &mut errors);
    errors.into_result(clusters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_say_how_they_are_looked_up() {
        let text = "- {name: eu, addresses: ['a:1', 'dns+b:2', dnssrv+_grpc._tcp.c], tls: {ca_file: ca}}";
        let clusters = parse_clusters(text, Path::new("/etc")).expect("valid");
        let addresses = [
            ClusterAddress::Fixed("a:1".to_owned()),
            ClusterAddress::Hosts("b:2".to_owned()),
            ClusterAddress::Services("_grpc._tcp.c".to_owned()),
        ];
        let tls = ServerTls { authorities_file: Some("/etc/ca".into()), ..ServerTls::default() };
        let eu = RemoteCluster {
            name: "eu".to_owned(),
            addresses: addresses.into(),
            tls: Some(tls),
            external_labels: BTreeMap::new(),
            since_ms: None,
            mirror_of: None,
        };
        assert_eq!(clusters, [eu]);
    }

    #[test]
    fn each_error_is_reported_with_its_location() {
        for (text, expected) in [
            (
                "- {name: eu}",
                "[0].addresses: missing: write where the cluster's queriers listen, as host:port",
            ),
            ("- {addresses: ['a:1']}", "[0].name: missing: give each one a name of its own"),
            ("- {name: eu, addresses: ['dns+a']}", "\"a\" is not an address, expected host:port"),
            (
                "- {name: eu, addresses: ['a:1'], tls: {cert_file: a}}",
                "[0].tls.key_file: missing: name a file in PEM",
            ),
            ("[{name: eu, addresses: ['a:1']}, {name: eu, addresses: ['a:1']}]", "\"eu\" is given twice"),
        ] {
            let error = parse_clusters(text, Path::new(".")).expect_err(text).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
