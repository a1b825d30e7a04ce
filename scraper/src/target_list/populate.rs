//! Creates a target from a discovered one: job defaults, relabelling, URL (Prometheus `scrape/target.go`,
//! `PopulateLabels`).

use std::sync::Arc;

use config::http_url::path_and_query;
use config::{HistogramRules, HttpUrl, UrlScheme};
use discovery::{ScrapeConfig, TargetGroup, ZONE_LABEL};
use model::labels::quote;
use model::time::{ParseDurationError, format_duration_ms, parse_duration_ms};
use model::{LabelSet, LabelSetBuilder};
use scrape::{RelabelResult, relabel};

use crate::target::{ScrapeJob, ScrapeTarget, TargetOrigin};
use crate::target_list::placement;

/// The maximum number of labels of a target before relabeling, whose cost is quadratic in that number. A pod may have a hundred
/// thousand.
const LABELS_MAX: usize = 4096;

const ADDRESS: &str = "__address__";
const SCHEME: &str = "__scheme__";
const METRICS_PATH: &str = "__metrics_path__";
const INTERVAL: &str = "__scrape_interval__";
const TIMEOUT: &str = "__scrape_timeout__";
const PARAM_PREFIX: &str = "__param_";
/// Unix socket to use instead of the target's address.
const UNIX_SOCKET: &str = "__unix_socket__";
const NATIVE_HISTOGRAMS: &str = "__scrape_native_histograms__";
const ALWAYS_CLASSIC: &str = "__always_scrape_classic_histograms__";
const CLASSIC_TO_CUSTOM: &str = "__convert_classic_histograms_to_nhcb__";
/// The discovered labels that name a target's zone, in the order in which they count.
const ZONE_SOURCES: [&str; 4] = [
    ZONE_LABEL,
    "__meta_kubernetes_endpointslice_endpoint_zone",
    "__meta_kubernetes_node_label_topology_kubernetes_io_zone",
    "__meta_ec2_availability_zone",
];

/// Result for a discovered target.
#[derive(Clone, Debug)]
pub(crate) enum PopulatedTarget {
    /// The target is scraped.
    Target(Arc<ScrapeTarget>),
    /// Relabelling dropped the target.
    Dropped(DiscardedTarget),
    /// The target is invalid, for this reason.
    Faulty(String),
}

/// Why the labels that relabelling left do not describe a target.
#[derive(Debug, thiserror::Error)]
enum InvalidTarget {
    #[error("no address")]
    NoAddress,
    #[error("{} is not a valid hostname", quote(.0))]
    Hostname(String),
    #[error("invalid scheme: {}", quote(.0))]
    Scheme(String),
    #[error("{UNIX_SOCKET} supports only http: set {SCHEME} to http")]
    SocketWithTls,
    #[error("error parsing scrape interval: {0}")]
    Interval(ParseDurationError),
    #[error("error parsing scrape timeout: {0}")]
    Timeout(ParseDurationError),
    #[error("scrape interval cannot be 0")]
    ZeroInterval,
    #[error("scrape timeout cannot be 0")]
    ZeroTimeout,
    #[error("scrape timeout cannot be greater than scrape interval ({timeout:?} > {interval:?})")]
    LongTimeout { timeout: String, interval: String },
    #[error("{name} is neither true nor false: {}", quote(.text))]
    NotBoolean { name: &'static str, text: String },
}

/// A target dropped by relabelling, kept for display.
#[derive(Clone, Debug)]
pub(crate) struct DiscardedTarget {
    pub(crate) job: Arc<ScrapeConfig>,
    pub(crate) origin: TargetOrigin,
    /// Hash of the discovered labels, equal on all scrapers.
    pub(crate) identity: u64,
    /// Beyond `keep_dropped_targets`, a target is only counted.
    pub(crate) is_listed: bool,
}

impl DiscardedTarget {
    /// Returns the labels before relabelling.
    pub(crate) fn discovered(&self) -> LabelSet {
        before_relabeling(&self.job, &self.origin).build()
    }
}

/// Returns the input of relabelling: labels of the target, of its group, and defaults of the job.
pub(crate) fn before_relabeling(job: &ScrapeConfig, origin: &TargetOrigin) -> LabelSetBuilder {
    let mut labels = origin.group.labels.to_builder();
    for (name, value) in origin.group.targets[origin.index].iter() {
        labels.set(name, value);
    }
    let defaults = [
        ("job", job.job_name.clone()),
        (INTERVAL, format_duration_ms(job.scrape_interval_ms)),
        (TIMEOUT, format_duration_ms(job.scrape_timeout_ms)),
        (METRICS_PATH, job.metrics_path.clone()),
        (SCHEME, job.scheme.as_str().to_owned()),
        (NATIVE_HISTOGRAMS, job.histograms.native.to_string()),
        (ALWAYS_CLASSIC, job.histograms.always_classic.to_string()),
        (CLASSIC_TO_CUSTOM, job.histograms.classic_to_custom.to_string()),
    ];
    for (name, value) in defaults {
        if labels.get(name).is_empty() {
            labels.set(name, value);
        }
    }
    for (name, values) in &job.params {
        let name = format!("{PARAM_PREFIX}{name}");
        if let Some(first) = values.first().filter(|_| labels.get(&name).is_empty()) {
            labels.set(name, first);
        }
    }
    labels
}

/// Creates a target for each entry of a group.
pub(crate) fn populate_group(job: &ScrapeJob, group: &Arc<TargetGroup>) -> Vec<PopulatedTarget> {
    let of_group = group.labels.len();
    let one = |index: usize| {
        let labels = of_group + group.targets[index].len();
        if labels > LABELS_MAX {
            let reason = format!("a target with {labels} labels, more than the {LABELS_MAX} allowed");
            return PopulatedTarget::Faulty(reason);
        }
        populate(job, TargetOrigin { group: group.clone(), index })
            .unwrap_or_else(|error| PopulatedTarget::Faulty(error.to_string()))
    };
    (0..group.targets.len()).map(one).collect()
}

/// Applies relabelling and creates the target from its result.
fn populate(job: &ScrapeJob, origin: TargetOrigin) -> Result<PopulatedTarget, InvalidTarget> {
    let config = &job.config;
    let mut labels = before_relabeling(config, &origin);
    let discovered = labels.build();
    if relabel(&mut labels, &config.relabel) == RelabelResult::Drop {
        let identity = discovered.stable_hash();
        return Ok(PopulatedTarget::Dropped(DiscardedTarget {
            job: config.clone(),
            origin,
            identity,
            is_listed: true,
        }));
    }
    let address = labels.get(ADDRESS).to_owned();
    if address.is_empty() {
        return Err(InvalidTarget::NoAddress);
    }
    if address.contains('/') {
        return Err(InvalidTarget::Hostname(config::secrets::hide_in_url(&address).into_owned()));
    }
    let (interval_ms, timeout_ms) = timing(&labels)?;
    let interval_ms = interval_ms.max(config.tenant.as_ref().map_or(0, |tenant| tenant.interval_ms_min));
    let histograms = histograms(&labels, config.histograms)?;
    if labels.get("instance").is_empty() {
        labels.set("instance", &address);
    }
    let all = labels.build();
    let scheme = match all.get(SCHEME) {
        "" => UrlScheme::Http,
        text => UrlScheme::parse(text).ok_or_else(|| InvalidTarget::Scheme(text.to_owned()))?,
    };
    let socket = all.get(UNIX_SOCKET);
    if !socket.is_empty() && scheme == UrlScheme::Https {
        return Err(InvalidTarget::SocketWithTls);
    }
    let path_and_query = path_and_query(all.get(METRICS_PATH), &params(config, &all));
    let public = all.filtered(|name| !name.starts_with("__"));
    let url = HttpUrl { scheme, address, path_and_query, user: None };
    Ok(PopulatedTarget::Target(Arc::new(ScrapeTarget {
        identity: ScrapeTarget::identity_of(&public, &url, socket),
        placement: placement::by_address(&config.job_name, discovered.get(ADDRESS)),
        job: config.clone(),
        client: if socket.is_empty() { job.client.clone() } else { job.client_through(socket) },
        origin,
        labels: public,
        url,
        zone: zone(&all, &discovered).into(),
        interval_ms,
        timeout_ms,
        histograms,
        over_target_limit: None,
    })))
}

/// Returns the zone that relabelling set, or else the discovered one.
fn zone<'a>(relabelled: &'a LabelSet, discovered: &'a LabelSet) -> &'a str {
    let candidates = [relabelled.get(ZONE_LABEL)].into_iter();
    candidates
        .chain(ZONE_SOURCES.map(|name| discovered.get(name)))
        .find(|zone| !zone.is_empty())
        .unwrap_or("")
}

/// Parses interval and timeout, which relabelling may have changed.
fn timing(labels: &LabelSetBuilder) -> Result<(u64, u64), InvalidTarget> {
    let interval = labels.get(INTERVAL);
    let timeout = labels.get(TIMEOUT);
    let interval_ms = parse_duration_ms(interval).map_err(InvalidTarget::Interval)?;
    let timeout_ms = parse_duration_ms(timeout).map_err(InvalidTarget::Timeout)?;
    match (interval_ms, timeout_ms) {
        (0, _) => Err(InvalidTarget::ZeroInterval),
        (_, 0) => Err(InvalidTarget::ZeroTimeout),
        _ if timeout_ms > interval_ms => {
            Err(InvalidTarget::LongTimeout { timeout: timeout.to_owned(), interval: interval.to_owned() })
        }
        _ => Ok((interval_ms, timeout_ms)),
    }
}

/// Parses which histograms are stored, which relabelling may have changed.
fn histograms(labels: &LabelSetBuilder, of_job: HistogramRules) -> Result<HistogramRules, InvalidTarget> {
    let flag = |name: &'static str, of_job: bool| match labels.get(name) {
        "" => Ok(of_job),
        // The same values as Go's `ParseBool`.
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        text => Err(InvalidTarget::NotBoolean { name, text: text.to_owned() }),
    };
    Ok(HistogramRules {
        native: flag(NATIVE_HISTOGRAMS, of_job.native)?,
        always_classic: flag(ALWAYS_CLASSIC, of_job.always_classic)?,
        classic_to_custom: flag(CLASSIC_TO_CUSTOM, of_job.classic_to_custom)?,
        ..of_job
    })
}

/// Returns the URL parameters of the job; relabelling may have changed the first value of each.
fn params(job: &ScrapeConfig, labels: &LabelSet) -> Vec<(String, String)> {
    let mut params = job.params.clone();
    for (name, value) in labels.iter() {
        let Some(name) = name.strip_prefix(PARAM_PREFIX) else { continue };
        match params.entry(name.to_owned()).or_default().first_mut() {
            Some(first) => *first = value.to_owned(),
            None => params.entry(name.to_owned()).or_default().push(value.to_owned()),
        }
    }
    params.into_iter().flat_map(|(name, values)| values.into_iter().map(move |v| (name.clone(), v))).collect()
}
