//! `/api/v1/status/usage` (specific to Norn): the metrics of the own cluster, their series, and who read them last.

use std::cmp::Reverse;
use std::sync::Arc;

use access::Caller;
use model::cardinality::NameCount;
use model::labels::{METRIC_NAME, quote};
use model::regexp::escape;
use model::{TenantScope, TimestampMs};
use promql::{QueryOptions, QueryValue, VectorSample};
use serde::Serialize;
use storage::Queryable;
use usage::{ALL_TENANTS, DAY_MS, LastRead, LastReads, MetricUse, SEVERAL_TENANTS_PREFIX, UsageState};

use crate::ApiError;
use crate::encoding::as_json;
use crate::encoding::json_writer::JsonWriter;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::sources::Completeness;

/// The maximum number of metrics and of selectors in a response.
const LIMIT_MAX: usize = 10_000;

struct UsageReport {
    caller: Caller,
    state: UsageState,
    /// Reads before this time do not count.
    from_ms: TimestampMs,
    /// With the most series first.
    metrics: Vec<NameCount>,
    series: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UsageJson<'a> {
    enabled: bool,
    #[serde(serialize_with = "as_json::rfc3339")]
    since: TimestampMs,
    complete: bool,
    series: u64,
    unread_series: u64,
    metrics: Vec<MetricJson<'a>>,
    selectors_without_name: usize,
    selectors: Vec<SelectorJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    relabel_config: Option<String>,
}

#[derive(Serialize)]
struct MetricJson<'a> {
    name: &'a str,
    series: u64,
    state: &'static str,
    #[serde(flatten)]
    read: Option<ReadJson<'a>>,
}

#[derive(Serialize)]
struct SelectorJson<'a> {
    selector: &'a str,
    #[serde(flatten)]
    read: ReadJson<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReadJson<'a> {
    #[serde(serialize_with = "as_json::rfc3339")]
    last_read: TimestampMs,
    reader: &'a str,
    #[serde(skip_serializing_if = "as_json::is_default")]
    tenant: &'a str,
}

/// Answers with the `limit` largest metrics. Reads count if they were `within` a duration, or at any time.
pub(crate) async fn report(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let Some(source) = &api.usage else {
        return Ok(ApiResponse::from_member(1, "enabled", false));
    };
    let limit = params.limit()?.unwrap_or(LIMIT_MAX).min(LIMIT_MAX);
    api.queries.check_not_blocked("/api/v1/status/usage", &params.caller)?;
    let now_ms = api.queries.now_ms();
    let from_ms = params.duration_ns("within")?.map_or(TimestampMs::ZERO, |within_ns| {
        // Only the first read of a day is noted.
        TimestampMs(now_ms.saturating_sub(within_ns / 1_000_000).0.div_euclid(DAY_MS) * DAY_MS)
    });
    let caller = params.caller;
    // Every tenant may read shared series, so the reads of all of them count for their owner.
    let readers: &[Arc<str>] = if caller.shares_series() { &[] } else { caller.tenants() };
    let state = source.state(readers).await?;
    let count = |data| count_series(&api, &caller, data);
    let (mut metrics, series) = api.queries.read_own(&caller, Completeness::Exact, count).await?;
    metrics.sort_by(|a, b| (Reverse(a.series), &a.name).cmp(&(Reverse(b.series), &b.name)));
    metrics.truncate(limit);
    let report = UsageReport { caller, state, from_ms, metrics, series };
    // Compiling and matching patterns may take long, whatever the size of the response.
    Ok(ApiResponse::new(LIMIT_MAX, move |json| report.write(json)))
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
    let (label, matcher) = (quote(own.label()), own.matcher());
    let query = format!(
        "count by ({METRIC_NAME}) ({{{METRIC_NAME}!=\"\", {label}{}{}}})",
        matcher.op.as_str(),
        quote(&matcher.value)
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
        let reads = LastReads::new(&self.state, self.from_ms);
        let uses: Vec<_> =
            self.metrics.iter().map(|metric| (metric, reads.for_metric(&metric.name))).collect();
        let unread: Vec<_> =
            uses.iter().filter(|(_, used)| *used == MetricUse::Unread).map(|(metric, _)| *metric).collect();
        let own_selectors = reads.selectors.iter().filter(|(_, (tenant, read))| self.is_own(tenant, read));
        let selectors = own_selectors.take(LIMIT_MAX).map(|(selector, (tenant, read))| SelectorJson {
            selector,
            read: self.describe_read(tenant, read),
        });
        json.serialize(&UsageJson {
            enabled: true,
            since: self.state.since_ms().unwrap_or_default().max(self.from_ms),
            complete: reads.is_complete,
            series: self.series,
            unread_series: unread.iter().map(|metric| metric.series).sum(),
            metrics: uses.iter().map(|(metric, usage)| self.describe_metric(metric, *usage)).collect(),
            selectors_without_name: reads.selectors.len(),
            selectors: selectors.collect(),
            relabel_config: (!unread.is_empty()).then(|| drop_rule(self.caller.own(), &unread)),
        });
    }

    fn describe_metric<'a>(&self, metric: &'a NameCount, usage: MetricUse<'a>) -> MetricJson<'a> {
        let (state, read) = match usage {
            MetricUse::Unread => ("unread", None),
            MetricUse::Unknown => ("unknown", None),
            MetricUse::Read(tenant, read) => ("read", Some(self.describe_read(tenant, read))),
        };
        MetricJson { name: &metric.name, series: metric.series, state, read }
    }

    fn describe_read<'a>(&self, tenant: &'a str, read: &'a LastRead) -> ReadJson<'a> {
        let unmarked_reader = read.reader.strip_prefix(SEVERAL_TENANTS_PREFIX);
        if self.is_own(tenant, read) {
            let reader = unmarked_reader.unwrap_or(read.reader.as_str());
            return ReadJson { last_read: read.at_ms, reader, tenant };
        }
        let has_several = tenant == ALL_TENANTS || unmarked_reader.is_some();
        let reader = if has_several { "a reader of several tenants" } else { "another tenant" };
        ReadJson { last_read: read.at_ms, reader, tenant: "" }
    }

    /// Returns whether the caller may see who read, and with which selector.
    fn is_own(&self, tenant: &str, read: &LastRead) -> bool {
        if self.caller.own().limited().is_none() {
            return true;
        }
        !read.reader.starts_with(SEVERAL_TENANTS_PREFIX)
            && self.caller.tenants().iter().any(|own| **own == *tenant)
    }
}

/// Returns the entry of `metric_relabel_configs` that drops metrics. A tenant's must leave the series of others alone.
fn drop_rule(own: &TenantScope, metrics: &[&NameCount]) -> String {
    let any_of = |texts: Vec<&str>| texts.into_iter().map(escape).collect::<Vec<_>>().join("|");
    let names = any_of(metrics.iter().map(|metric| metric.name.as_str()).collect());
    let (labels, regex) = match own.limited() {
        None => (METRIC_NAME.to_owned(), names),
        Some(own) => {
            let values = any_of(own.values().iter().map(String::as_str).collect());
            (format!("{}, {METRIC_NAME}", quote(own.label())), format!("({values});({names})"))
        }
    };
    format!("- action: drop\n  source_labels: [{labels}]\n  regex: {}\n", quote(&regex))
}
