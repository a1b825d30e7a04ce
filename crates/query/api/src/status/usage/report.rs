//! `/api/v1/status/usage`: the metrics of one cluster, their series and readers, and the entries that would drop the unread ones.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use access::Caller;
use config::norn::DROPPED_SERIES_MAX;
use model::cardinality::NameCount;
use model::labels::{METRIC_NAME, is_legacy_metric_name};
use model::{MatchOp, Matcher, TimestampMs};
use promql::{QueryOptions, QueryValue, VectorSample};
use serde::Serialize;
use storage::Queryable;

use super::format_selector;
use super::readers::{OtherReaders, ReaderEvidence, ShownRead};
use super::rules::ReadingRule;
use crate::ApiError;
use crate::encoding::as_json;
use crate::encoding::json_writer::JsonWriter;
use crate::queries::ignoring_usage;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;

/// The maximum number of metrics and of selectors in a response.
const LIMIT_MAX: usize = 10_000;
/// How many rules, and how many other readers, each metric names. The check names all.
const NAMED_MAX: usize = 10;

struct UsageReport {
    evidence: ReaderEvidence,
    since_ms: TimestampMs,
    /// With the most series first.
    metrics: Vec<NameCount>,
    /// The metrics that an entry drops already. The heads keep their series for some hours.
    dropped: HashSet<String>,
    series: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UsageJson<'a> {
    enabled: bool,
    #[serde(serialize_with = "as_json::rfc3339")]
    since: TimestampMs,
    complete: bool,
    unknown: Vec<&'a str>,
    series: u64,
    unread_series: u64,
    metrics: &'a [MetricJson<'a>],
    selectors_without_name: usize,
    selectors: Vec<SelectorJson<'a>>,
    dropped_series: Vec<ProposedEntry>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum MetricState {
    Read,
    Unread,
    Unknown,
    Dropped,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MetricJson<'a> {
    name: &'a str,
    series: u64,
    state: MetricState,
    /// Whether an entry can drop it.
    droppable: bool,
    /// The last read that was no rule's, or else that of a rule.
    #[serde(flatten)]
    read: Option<ShownRead<'a>>,
    rule_count: usize,
    rules: Vec<&'a ReadingRule>,
    reader_count: usize,
    readers: Vec<ShownRead<'a>>,
}

#[derive(Serialize)]
struct SelectorJson<'a> {
    selector: &'a str,
    #[serde(flatten)]
    read: ShownRead<'a>,
}

/// An entry for `norn.dropped_series`.
#[derive(Serialize)]
struct ProposedEntry {
    r#match: String,
    reason: &'static str,
}

/// Answers with the `limit` largest metrics. Reads count if they were `within` a duration, or at any time.
pub(crate) async fn report(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let limit = params.limit()?.unwrap_or(LIMIT_MAX).min(LIMIT_MAX);
    let evidence = ReaderEvidence::gather(&api, &params).await?;
    let Some(since_ms) = evidence.since_ms() else {
        return Ok(ApiResponse::from_member(1, "enabled", false));
    };
    let count = |data| count_series(&api, &params.caller, data);
    let (mut metrics, series) = api.queries.read(evidence.scope.clone(), count).await?;
    metrics.sort_by(|a, b| (Reverse(a.series), &a.name).cmp(&(Reverse(b.series), &b.name)));
    metrics.truncate(limit);
    let is_dropped = |name: &&String| {
        let selector = select_own(&params.caller, name);
        let mut drops = api.queries.find_drops(&evidence.scope, &selector).into_iter().map(|drop| drop.entry);
        let is_implied = |matcher: &Matcher| *matcher.name == *METRIC_NAME || selector.contains(matcher);
        drops.any(|entry| !entry.is_preview && entry.matchers.iter().all(is_implied))
    };
    let dropped = metrics
        .iter()
        .map(|metric| &metric.name)
        .filter(|name| !evidence.rules.records(name))
        .filter(is_dropped)
        .cloned()
        .collect();
    let report = UsageReport { evidence, since_ms, metrics, dropped, series };
    // Compiling and matching patterns may take long, whatever the size of the response.
    Ok(ApiResponse::new(LIMIT_MAX, move |json| report.write(json)))
}

/// Returns the selector of the caller's own series of a metric. A tenant's entry must leave the series of others alone.
fn select_own(caller: &Caller, metric: &str) -> Vec<Matcher> {
    let mut selector = vec![Matcher::equal(METRIC_NAME, metric)];
    caller.own().restrict(&mut selector);
    selector
}

/// Returns the caller's own series by metric, and in all. The heads' statistics know no tenants, so a tenant's are counted.
async fn count_series(
    api: &QueryApi,
    caller: &Caller,
    data: Arc<dyn Queryable>,
) -> Result<(Vec<NameCount>, u64), ApiError> {
    let Some(own) = caller.own().limited() else {
        let found = data.cardinality(LIMIT_MAX).await?;
        return Ok((found.metrics, found.series));
    };
    let any_metric = Matcher::new(MatchOp::NotEqual, METRIC_NAME, "").expect("no pattern to compile");
    let query = format!(
        "count by ({METRIC_NAME}) ({})",
        format_selector(&ignoring_usage([any_metric, own.matcher().clone()]))
    );
    let engine = api.queries.engine().clone().for_tenant(caller.memory());
    let result = engine.instant(data, &query, api.queries.now_ms(), &QueryOptions::default()).await?;
    let QueryValue::Vector(samples) = result.value else { unreachable!("an aggregation yields a vector") };
    let counted = |sample: VectorSample| NameCount {
        name: sample.labels.get(METRIC_NAME).to_owned(),
        series: sample.value as u64,
    };
    let metrics: Vec<NameCount> = samples.into_iter().map(counted).collect();
    let series = metrics.iter().map(|metric| metric.series).sum();
    Ok((metrics, series))
}

impl UsageReport {
    fn write(&self, json: &mut JsonWriter) {
        let readers = self.evidence.index();
        let metrics: Vec<_> = self.metrics.iter().map(|metric| self.describe(metric, &readers)).collect();
        let unread = || metrics.iter().filter(|metric| metric.state == MetricState::Unread);
        let proposed = unread().filter(|metric| metric.droppable).take(DROPPED_SERIES_MAX);
        let (selectors_without_name, selectors) = readers.list_selectors();
        let unknown = readers.list_unknown();
        json.serialize(&UsageJson {
            enabled: true,
            since: self.since_ms,
            complete: unknown.is_empty(),
            unknown,
            series: self.series,
            unread_series: unread().map(|metric| metric.series).sum(),
            metrics: &metrics,
            selectors_without_name,
            selectors: selectors
                .into_iter()
                .take(LIMIT_MAX)
                .map(|(selector, read)| SelectorJson { selector, read })
                .collect(),
            dropped_series: proposed.map(|metric| self.propose(metric.name)).collect(),
        });
    }

    fn describe<'a>(&'a self, metric: &'a NameCount, others: &OtherReaders<'a>) -> MetricJson<'a> {
        let name = metric.name.as_str();
        let index = &self.evidence.rules;
        let rules = index.find_readers(name, &[]);
        let mut readers = others.find_by_name(name);
        let is_read = !rules.is_empty() || !readers.is_empty();
        let by_rule = (!rules.is_empty()).then_some(ShownRead {
            last_read: self.evidence.now_ms,
            reader: "rule",
            tenant: "",
        });
        let read = readers.first().copied().or(by_rule);
        if !is_read {
            readers = others.find_by_labels(name, &[]);
        }
        let state = if self.dropped.contains(name) {
            MetricState::Dropped
        } else if is_read {
            MetricState::Read
        } else if readers.is_empty() && others.knows_all(name) {
            MetricState::Unread
        } else {
            MetricState::Unknown
        };
        MetricJson {
            name,
            series: metric.series,
            state,
            droppable: !drops::is_protected(name) && !index.records(name),
            read,
            rule_count: rules.len(),
            rules: rules.into_iter().take(NAMED_MAX).map(|position| &index.rules[position]).collect(),
            reader_count: readers.len(),
            readers: readers.into_iter().take(NAMED_MAX).collect(),
        }
    }

    fn propose(&self, metric: &str) -> ProposedEntry {
        let selector = select_own(&self.evidence.scope.caller, metric);
        // A name may also be a word of PromQL, such as `on`.
        let is_plain =
            is_legacy_metric_name(metric) && promql::parse_matchers(metric, Default::default()).is_ok();
        let text = match &selector[1..] {
            [] if is_plain => metric.to_owned(),
            others if is_plain => format!("{metric}{}", format_selector(others)),
            _ => format_selector(&selector),
        };
        ProposedEntry { r#match: text, reason: "unread" }
    }
}
