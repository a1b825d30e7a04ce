//! `norn.cluster`: members and settings of the cluster.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use model::labels::quote;

use super::{HostPart, SHARDS_MAX, check_address, count, given, protecting_file, text};
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::schema::{Section, Spanned};
use crate::section;

/// A shorter election timeout could end before the read lease of a leader with another setting. A longer one would outlast a
/// membership.
const ELECTION_TIMEOUT_MS: RangeInclusive<u64> = 1_000..=10_000;
/// The most replicas of a shard. The control group has no more voters, so more would not survive more losses.
const REPLICAS_MAX: u32 = 5;

section! {
    /// Keys of `norn.cluster`.
    ClusterKeys {
        name: SpannedText,
        shards: Spanned<Option<u32>>,
        replicas: Spanned<Option<u32>>,
        ingesters: Vec<Option<IngesterKeys>>,
        election_timeout: SpannedText,
        replace_after: SpannedText,
        raise_level_after: SpannedText,
        split_series: Spanned<Option<u64>>,
        forget_former_labels: bool,
        key_file: SpannedText,
        tls: ClusterTlsKeys,
    }
}

section! {
    /// Keys of `norn.cluster.tls`.
    ClusterTlsKeys { cert_file: SpannedText, key_file: SpannedText, ca_file: SpannedText, optional: bool, }
}

section! {
    /// One of `norn.cluster.ingesters`.
    IngesterKeys { name: SpannedText, address: SpannedText, }
}

/// Members and settings of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterConfig {
    /// The cluster's name.
    pub name: Option<String>,
    /// How many shards a new cluster gets, from 1 to [`SHARDS_MAX`].
    pub shards: Option<u32>,
    /// How many replicas a shard has if there are enough ingesters, from 1 to 5.
    pub replicas: Option<u32>,
    /// The ingesters that found the cluster, names and addresses unique.
    pub ingesters: Vec<IngesterConfig>,
    /// How long a replica waits for its leader before another is elected.
    pub election_timeout_ms: Option<u64>,
    /// How long an ingester may be unreachable before its replicas are rebuilt on other ingesters.
    pub replace_after_ms: Option<u64>,
    /// How long all members must read a higher cluster level before it is raised.
    pub raise_level_after_ms: Option<u64>,
    /// The number of series above which a shard is split; 0 for never.
    pub split_series: Option<u64>,
    /// Whether external labels that the cluster had before no longer mean this cluster.
    pub forgets_former_labels: bool,
    /// The file with the key that calls between the cluster's processes carry.
    pub key_file: Option<PathBuf>,
    /// The certificates for these calls.
    pub tls: Option<ClusterTlsConfig>,
}

/// Certificates of this process for calls within the cluster, in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterTlsConfig {
    /// Certificate of this process.
    pub certificate_file: PathBuf,
    /// The private key.
    pub private_key_file: PathBuf,
    /// The authorities that sign the certificates of the cluster.
    pub authorities_file: PathBuf,
    /// Whether processes without certificates are answered, and called.
    pub is_optional: bool,
}

/// An ingester that bootstraps the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngesterConfig {
    /// Its node's name.
    pub name: String,
    /// Its gRPC address, `host:port`.
    pub address: String,
}

pub(super) fn build(
    raw: ClusterKeys,
    path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> ClusterConfig {
    raw.report(path, errors);
    let shards = count(raw.shards, SHARDS_MAX, "shards", &path.key("shards"), errors);
    let mut names = HashSet::new();
    let mut addresses = HashSet::new();
    let mut ingesters = Vec::new();
    for (path, ingester) in errors.items(&path.key("ingesters"), raw.ingesters, "ingester") {
        ingester.report(&path, errors);
        let Some(name) = given(ingester.name) else {
            errors.add(&path.key("name"), "missing: give each ingester a name of its own");
            continue;
        };
        if !names.insert(name.value.clone()) {
            errors.at(&path.key("name"), &name, format!("{} is given twice", quote(&name.value)));
        }
        if ingester.address.is_none() {
            errors.add(&path.key("address"), "missing: write the ingester's host:port");
        }
        let address = check_address(ingester.address, &path.key("address"), HostPart::Required, errors);
        let address = address.unwrap_or_default();
        if !addresses.insert(address.clone()) {
            errors.add(&path.key("address"), format!("{} is given twice", quote(&address)));
        }
        ingesters.push(IngesterConfig { name: name.value, address });
    }
    ClusterConfig {
        name: text(raw.name),
        shards,
        replicas: count(raw.replicas, REPLICAS_MAX, "replicas", &path.key("replicas"), errors),
        ingesters,
        election_timeout_ms: election_timeout(
            raw.election_timeout.as_ref(),
            &path.key("election_timeout"),
            errors,
        ),
        replace_after_ms: errors.duration(&path.key("replace_after"), raw.replace_after.as_ref()),
        raise_level_after_ms: errors.duration(&path.key("raise_level_after"), raw.raise_level_after.as_ref()),
        split_series: raw.split_series.and_then(|series| series.value),
        forgets_former_labels: raw.forget_former_labels.unwrap_or(false),
        key_file: protecting_file(raw.key_file, &path.key("key_file"), base_dir, errors),
        tls: raw.tls.and_then(|tls| cluster_tls(tls, &path.key("tls"), base_dir, errors)),
    }
}

fn election_timeout(raw: Option<&SpannedText>, path: &KeyPath, errors: &mut ConfigErrors) -> Option<u64> {
    let timeout_ms = errors.duration(path, raw)?;
    if !ELECTION_TIMEOUT_MS.contains(&timeout_ms) {
        errors.at(path, raw?, "must be from 1s to 10s");
    }
    Some(timeout_ms)
}

fn cluster_tls(
    raw: ClusterTlsKeys,
    key_path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> Option<ClusterTlsConfig> {
    raw.report(key_path, errors);
    let mut file = |key: &str, value| {
        let file = text(value).map(|path| base_dir.join(path));
        if file.is_none() {
            errors.add(&key_path.key(key), "missing: name a file in PEM");
        }
        file
    };
    let certificate_file = file("cert_file", raw.cert_file);
    let private_key_file = file("key_file", raw.key_file);
    let authorities_file = file("ca_file", raw.ca_file);
    Some(ClusterTlsConfig {
        certificate_file: certificate_file?,
        private_key_file: private_key_file?,
        authorities_file: authorities_file?,
        is_optional: raw.optional.unwrap_or(false),
    })
}
