//! `remote_write`: other systems that receive the stored samples.

use std::collections::{BTreeMap, HashSet};

use model::LabelSet;
use model::labels::quote;

use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::global::ScrapeDefaults;
use crate::http_client::{self, HttpClient};
use crate::http_url::HttpUrl;
use crate::relabel::{self, RelabelRule};
use crate::schema::Section;
use crate::{HttpAuthentication, SecretSource, ValueSources, headers, raw};

/// Error for setting the header `Authorization` directly.
pub(crate) const AUTHORIZATION_ELSEWHERE: &str =
    "authorization header must be changed via the basic_auth, authorization or oauth2 parameter";
/// How often all metadata is sent again by default.
const METADATA_INTERVAL_MS: u64 = 60_000;
/// The maximum number of connections per receiver.
const SHARDS_MAX: u64 = 1_000;
/// The maximum number of samples in one request.
const SAMPLES_MAX: u64 = 1_000_000;

/// Version of the protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RemoteWriteMessage {
    /// Version 1.0, `prometheus.WriteRequest`.
    #[default]
    V1,
    /// Version 2.0, `io.prometheus.write.v2.Request`.
    V2,
}

/// A validated entry of `remote_write`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteWrite {
    /// Unique; the shards keep its position under it, and metrics and logs show it. By default it is made from the URL.
    pub name: String,
    /// URL of the remote-write endpoint.
    pub url: HttpUrl,
    /// Protocol version to send.
    pub message: RemoteWriteMessage,
    /// How long one request may take.
    pub timeout_ms: u64,
    /// Sent with each request.
    pub headers: BTreeMap<String, String>,
    /// Applied to series, including their external labels.
    pub relabel: Vec<RelabelRule>,
    /// Whether exemplars are sent.
    pub sends_exemplars: bool,
    /// Whether native histograms are sent.
    pub sends_histograms: bool,
    /// Whether metadata is sent.
    pub sends_metadata: bool,
    /// How often all metadata is sent again.
    pub metadata_interval_ms: u64,
    /// Settings of the HTTP client.
    pub http: HttpClient,
    /// The size and timing of requests.
    pub queue: RemoteWriteQueue,
}

/// The keys of `queue_config` that have an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteWriteQueue {
    /// The maximum number of connections.
    pub shards_max: usize,
    /// The maximum number of samples per request.
    pub samples_per_send_max: usize,
    /// How long samples wait for a request to be full.
    pub batch_deadline_ms: u64,
    /// The first pause before a request is sent again; it doubles.
    pub backoff_min_ms: u64,
    /// The longest pause.
    pub backoff_max_ms: u64,
    /// How old samples may become before they are dropped; 0 for no limit.
    pub age_max_ms: u64,
}

impl Default for RemoteWriteQueue {
    fn default() -> Self {
        Self {
            shards_max: 50,
            samples_per_send_max: 2_000,
            batch_deadline_ms: 5_000,
            backoff_min_ms: 30,
            backoff_max_ms: 5_000,
            age_max_ms: 0,
        }
    }
}

impl RemoteWrite {
    /// Returns the URL from which a name was made; `None` if the configuration gave the name.
    pub fn find_url_in_name(name: &str) -> Option<&str> {
        name.split('#').next().filter(|url| url.starts_with("http://") || url.starts_with("https://"))
    }

    /// Returns the URL without its user, password and query, which may be secrets.
    fn plain_url(&self) -> String {
        self.url.to_string().split('?').next().unwrap_or_default().to_owned()
    }

    /// Returns a hash of what tells receivers with one URL apart: the tenant that they write to, and the series that they get.
    /// Every release must compute the same, since positions are stored under it.
    fn hash_destination(&self) -> u32 {
        let mut parts = vec![self.url.path_and_query.clone()];
        parts.extend(self.url.user.iter().map(|user| user.name.clone()));
        if let Some(HttpAuthentication::Basic { username: SecretSource::Inline(name), .. }) =
            &self.http.authentication
        {
            parts.push(name.expose().to_owned());
        }
        parts.extend(self.headers.iter().map(|(name, value)| format!("{name}: {value}")));
        for rule in &self.relabel {
            parts.extend(rule.source_labels.iter().cloned());
            let texts = [rule.action.as_str(), rule.regex.as_str(), &rule.target_label, &rule.replacement];
            parts.extend(texts.map(str::to_owned));
        }
        LabelSet::from_pairs([("destination", parts.join("\n"))]).stable_hash() as u32
    }
}

/// Names the receivers without a name after their URLs. Their order has no effect, unless two write the same series to the same place.
fn name_by_url(receivers: &mut [RemoteWrite], names: &mut HashSet<String>) {
    let unnamed = receivers.iter().filter(|receiver| receiver.name.is_empty());
    let urls: Vec<String> = unnamed.map(RemoteWrite::plain_url).collect();
    for receiver in receivers.iter_mut().filter(|receiver| receiver.name.is_empty()) {
        let mut name = receiver.plain_url();
        if urls.iter().filter(|url| **url == name).count() > 1 {
            name = format!("{name}#{:08x}", receiver.hash_destination());
        }
        while !names.insert(name.clone()) {
            name.push('#');
        }
        receiver.name = name;
    }
}

/// Turns all receivers into typed ones.
pub(crate) fn build_all(
    raw: Option<Vec<Option<raw::RemoteWrite>>>,
    global: &ScrapeDefaults,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> Vec<RemoteWrite> {
    let mut names = HashSet::new();
    let mut built = Vec::new();
    let section = KeyPath::root().key("remote_write");
    for (path, raw) in errors.items(&section, raw, "remote write config section") {
        let Some(remote) = build(raw, global, &path, sources, errors) else { continue };
        if !remote.name.is_empty() && !names.insert(remote.name.clone()) {
            let name = quote(&remote.name);
            errors
                .add(&path.key("name"), format!("found multiple remote write configs with job name {name}"));
        }
        built.push(remote);
    }
    name_by_url(&mut built, &mut names);
    built
}

fn build(
    mut raw: raw::RemoteWrite,
    global: &ScrapeDefaults,
    path: &KeyPath,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> Option<RemoteWrite> {
    raw.report(path, errors);
    let http = http_client::build(raw.http, path, sources, errors);
    let http = http_client::sigv4::add_to(http, raw.sigv4.take(), path, errors);
    let url = raw.url.take().filter(|url| !url.value.is_empty());
    if url.is_none() {
        errors.add(&path.key("url"), "url for remote_write is empty");
    }
    let url = errors.convert(&path.key("url"), url.as_ref(), HttpUrl::parse);
    let headers = headers::build(raw.headers, AUTHORIZATION_ELSEWHERE, path, errors);
    let message = raw.protobuf_message.as_ref();
    let message = errors.convert(&path.key("protobuf_message"), message, |text| match text {
        "" | "prometheus.WriteRequest" => Ok(RemoteWriteMessage::V1),
        "io.prometheus.write.v2.Request" => Ok(RemoteWriteMessage::V2),
        other => Err(format!("unknown remote write protobuf message {other}")),
    });
    let metadata = raw.metadata_config.unwrap_or_default();
    metadata.report(&path.key("metadata_config"), errors);
    Some(RemoteWrite {
        name: raw.name.map(|name| name.value).unwrap_or_default(),
        url: url?,
        message: message.unwrap_or_default(),
        timeout_ms: errors
            .duration(&path.key("remote_timeout"), raw.remote_timeout.as_ref())
            .unwrap_or(30_000),
        headers,
        relabel: relabel::build_all(
            raw.write_relabel_configs,
            global.name_validation,
            &path.key("write_relabel_configs"),
            errors,
        ),
        sends_exemplars: raw.send_exemplars.unwrap_or(false),
        // This default is all that `from_storage` changes.
        sends_histograms: raw.send_native_histograms.or(raw.from_storage).unwrap_or(false),
        sends_metadata: metadata.send.unwrap_or(true),
        metadata_interval_ms: errors
            .duration(&path.key("metadata_config").key("send_interval"), metadata.send_interval.as_ref())
            .filter(|ms| *ms > 0)
            .unwrap_or(METADATA_INTERVAL_MS),
        http,
        queue: queue(raw.queue_config.unwrap_or_default(), &path.key("queue_config"), errors),
    })
}

fn queue(raw: raw::Queue, path: &KeyPath, errors: &mut ConfigErrors) -> RemoteWriteQueue {
    raw.report(path, errors);
    let default = RemoteWriteQueue::default();
    let mut count = |key: &str, value: Option<u64>, default: usize, max: u64| match value {
        None => default,
        Some(value) if (1..=max).contains(&value) => value as usize,
        Some(value) => {
            errors.add(&path.key(key), format!("{value}, expected 1 to {max}"));
            default
        }
    };
    let shards_max = count("max_shards", raw.max_shards, default.shards_max, SHARDS_MAX);
    let per_send = raw.max_samples_per_send;
    let samples_per_send_max =
        count("max_samples_per_send", per_send, default.samples_per_send_max, SAMPLES_MAX);
    let mut duration = |key: &str, value: Option<&SpannedText>, default: u64| {
        errors.duration(&path.key(key), value).unwrap_or(default)
    };
    RemoteWriteQueue {
        shards_max,
        samples_per_send_max,
        batch_deadline_ms: duration(
            "batch_send_deadline",
            raw.batch_send_deadline.as_ref(),
            default.batch_deadline_ms,
        ),
        backoff_min_ms: duration("min_backoff", raw.min_backoff.as_ref(), default.backoff_min_ms),
        backoff_max_ms: duration("max_backoff", raw.max_backoff.as_ref(), default.backoff_max_ms),
        age_max_ms: duration("sample_age_limit", raw.sample_age_limit.as_ref(), default.age_max_ms),
    }
}
