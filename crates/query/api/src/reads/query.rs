//! The endpoints `query` and `query_range`.

pub(crate) mod arrow;
pub(crate) mod cost;
mod options;
mod result;

use std::sync::Arc;
use std::time::Duration;

use promql::{CostEstimate, Engine, QueryOptions, QueryResult, QueryStats, QueryValue};
use storage::ShardRead;

use crate::analysis::explain;
use crate::encoding::json_writer::{JsonWriter, Members};
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::{NANOS_PER_MS, Params, parse_bool, parse_duration_ns};
use crate::sources::{AsCluster, Completeness, QueryReport, QueryRequest, ReadScope, Steps};
use crate::{ApiError, QueryOrigin, TRUNCATED};
use arrow::ResultTable;
pub(crate) use options::options;
pub(crate) use result::write_value;

/// Which statistics go with a result.
#[derive(Clone, Copy, Debug)]
enum Stats {
    None,
    Totals,
    /// Statistics for each step, too.
    PerStep(Steps),
}

/// Extra information that is returned with a result.
struct ResultExtras {
    stats: Stats,
    report: QueryReport,
    /// The estimated cost of the query, if requested.
    estimate: Option<CostEstimate>,
}

impl ResultExtras {
    /// Returns the name and the JSON of each part that was requested.
    fn to_json(&self, result: &QueryResult, query: &str) -> Vec<(&'static str, String)> {
        let mut parts = Vec::new();
        if !matches!(self.stats, Stats::None) {
            parts.push(("stats", json_text(|json| write_stats(json, result, &self.report, self.stats))));
        }
        if let Some(estimate) = &self.estimate {
            parts.push(("cost", json_text(|json| cost::write(json, estimate, &result.stats))));
        }
        if let Some(explanation) = &result.explanation {
            let text = json_text(|json| {
                explain::write(json, query, explanation, &result.pushdown.runs, result.reused_steps)
            });
            parts.push(("explain", text));
        }
        parts
    }
}

fn json_text(write: impl FnOnce(&mut JsonWriter)) -> String {
    let mut json = JsonWriter::default();
    write(&mut json);
    String::from_utf8(json.finish()).expect("JSON is UTF-8")
}

/// `/api/v1/query`: `query`, and optional `time`, `timeout`, `lookback_delta`, `limit`, `stats`, `cost`,
/// `max_series`, `max_samples_read`, `max_query_duration`, `max_source_resolution`, `max_age`.
pub(crate) async fn instant(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let limit = params.limit()?;
    let time_ms = params.time_or("time", api.queries.now_ms())?;
    evaluate(&api, &params, Steps::instant(time_ms), limit).await
}

/// `/api/v1/query_range`: `query`, `start`, `end`, `step`, and the options of `query`.
pub(crate) async fn range(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let limit = params.limit()?;
    let steps = steps(&params, api.queries.limits().points_max)?;
    evaluate(&api, &params, steps, limit).await
}

async fn evaluate(
    api: &QueryApi,
    params: &Params,
    steps: Steps,
    limit: Option<usize>,
) -> Result<ApiResponse, ApiError> {
    let (options, stats) = options_and_stats(params, api.queries.engine(), steps)?;
    let estimate = cost::estimate_if_requested(api, params, steps, &options).await?;
    let request = QueryRequest { text: params.get("query"), steps };
    let age_max = options::age_max(params)?;
    // The actual cost beside an estimate is that of an evaluation.
    let (result, report) = if estimate.is_some() {
        api.queries.run(request, read_scope(params), options).await?
    } else {
        api.queries.run_shared(request, read_scope(params), options, age_max).await?
    };
    let extras = ResultExtras { stats, report, estimate };
    Ok(respond(result, limit, params, extras).with_warning(stats_warning(params)))
}

/// Reads the steps of a range query.
pub(crate) fn steps(params: &Params, points_max: i64) -> Result<Steps, ApiError> {
    let start_ms = params.time("start")?;
    let end_ms = params.time("end")?;
    if end_ms < start_ms {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    let step_ns =
        parse_duration_ns(params.get("step")).map_err(|reason| ApiError::parameter("step", reason))?;
    let step_ms = step_ns / NANOS_PER_MS;
    if step_ms <= 0 {
        let reason = "zero or negative query resolution step widths are not accepted. Try a positive integer";
        return Err(ApiError::parameter("step", reason));
    }
    if (i128::from(end_ms.0) - i128::from(start_ms.0)) / i128::from(step_ms) > i128::from(points_max) {
        let reason = "exceeded maximum resolution of 11,000 points per timeseries. Try decreasing the query resolution (?step=XX)";
        return Err(ApiError::BadData(reason.replace("11,000", &thousands(points_max))));
    }
    Ok(Steps { start_ms, end_ms, step_ms })
}

fn thousands(value: i64) -> String {
    if value < 1000 { value.to_string() } else { format!("{},{:03}", thousands(value / 1000), value % 1000) }
}

/// Returns Prometheus's warning for values of `stats` that it will refuse one day.
fn stats_warning(params: &Params) -> Option<String> {
    let stats = params.get("stats");
    (!matches!(stats, "" | "true" | "all")).then(|| {
        format!(
            "value {stats:?} for parameter \"stats\" is deprecated and will be rejected in the next major release, \
             use \"true\" or \"all\""
        )
    })
}

/// Returns the options of a query including what it must report: statistics, per step or not, and its explanation.
///
/// Only the local engine counts samples per step, so per-step statistics disable pushdown.
fn options_and_stats(
    params: &Params,
    engine: &Engine,
    steps: Steps,
) -> Result<(QueryOptions, Stats), ApiError> {
    let mut options = options(params, engine)?;
    let stats = params.get("stats");
    let stats = match stats {
        "" => Stats::None,
        "all" if engine.config().per_step_stats => Stats::PerStep(steps),
        _ => Stats::Totals,
    };
    options.explain = parse_bool(params.get("explain")) == Some(true);
    options.count_steps = !matches!(stats, Stats::None);
    if let Stats::PerStep(_) = stats {
        options.pushdown = Some(false);
    }
    Ok((options, stats))
}

/// Reads `partial_response`, as in Thanos, and `clusters` (specific to Norn): names of clusters with commas between
/// them. With `count_usage=false`, a query that only inspects metrics does not count as their reader.
///
/// Grafana's alert rules send the header `FromAlert`, and the same parameters as its panels. They ignore warnings, so they get
/// a complete response or an error.
pub(crate) fn read_scope(params: &Params) -> ReadScope {
    let is_from_alert = params.is_from_alert();
    let completeness = match parse_bool(params.get("partial_response")) {
        _ if is_from_alert => Completeness::Exact,
        Some(true) => Completeness::Partial,
        _ => Completeness::Strict,
    };
    let counts_usage = parse_bool(params.get("count_usage")) != Some(false);
    ReadScope {
        clusters: clusters(params),
        as_cluster: as_cluster(params),
        is_from_alert,
        counts_usage,
        origin: Arc::new(QueryOrigin::from_headers(params)),
        ..ReadScope::new(&params.caller, completeness)
    }
}

/// Reads `as_cluster` and `as_rule`, which are specific to Norn.
fn as_cluster(params: &Params) -> Option<AsCluster> {
    let name = Some(params.get("as_cluster").trim()).filter(|name| !name.is_empty())?;
    let is_rule = parse_bool(params.get("as_rule")) == Some(true);
    Some(AsCluster { name: name.to_owned(), rule_query: is_rule.then(|| params.get("query").to_owned()) })
}

/// Returns the names of the clusters that are asked; none for all.
pub(crate) fn clusters(params: &Params) -> Vec<String> {
    if let Some(one) = as_cluster(params) {
        return vec![one.name];
    }
    let names = params.all("clusters").flat_map(|names| names.split(',')).map(str::trim);
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn respond(
    mut result: QueryResult,
    limit: Option<usize>,
    params: &Params,
    extras: ResultExtras,
) -> ApiResponse {
    let mut warnings = std::mem::take(&mut result.warnings);
    let infos = std::mem::take(&mut result.infos);
    if limit.is_some_and(|limit| truncate(&mut result.value, limit)) {
        warnings.push(TRUNCATED.to_owned());
    }
    let extras = extras.to_json(&result, params.get("query"));
    if arrow::is_accepted(params.headers("Accept")) {
        return ApiResponse::from_table(ResultTable { result, extras }).with_notices(warnings, infos);
    }
    let weight = element_count(&result.value);
    let response = ApiResponse::in_parts(weight, move |json| Box::pin(write_data(json, result, extras)));
    response.with_notices(warnings, infos)
}

/// Writes a result, whose memory stays reserved until its last part is written.
async fn write_data(json: &mut JsonWriter, result: QueryResult, extras: Vec<(&'static str, String)>) {
    json.raw("{");
    write_value(json, &result.value).await;
    for (key, text) in extras {
        json.key(1, key);
        json.raw(&text);
    }
    json.raw("}");
}

/// Returns about how many JSON elements a value has.
fn element_count(value: &QueryValue) -> usize {
    match value {
        QueryValue::Scalar { .. } | QueryValue::String { .. } => 1,
        QueryValue::Vector(samples) => samples.len() * 4,
        QueryValue::Matrix(series) => {
            series.iter().map(|s| 4 + s.points.len() + s.histograms.len() * 8).sum()
        }
    }
}

/// Cuts a value to this many series; returns whether any was lost.
fn truncate(value: &mut QueryValue, limit: usize) -> bool {
    let before = match value {
        QueryValue::Scalar { .. } | QueryValue::String { .. } => return false,
        QueryValue::Vector(samples) => {
            let before = samples.len();
            samples.truncate(limit);
            before
        }
        QueryValue::Matrix(series) => {
            let before = series.len();
            series.truncate(limit);
            before
        }
    };
    before > limit
}

/// Writes statistics as Prometheus does, the samples of each step only where they were counted; and `shards` (specific
/// to Norn): which replica answered for the recent part of each, and how much of the latest time may be missing.
fn write_stats(json: &mut JsonWriter, result: &QueryResult, report: &QueryReport, which: Stats) {
    json.object(|json| {
        json.member("timings").object(|json| write_timings(json, &result.stats, report));
        json.member("samples").object(|json| write_samples(json, result, which));
        if !report.reads.is_empty() {
            json.member("shards").array(&report.reads, write_shard_read);
        }
    });
}

fn write_timings(json: &mut Members<'_>, stats: &QueryStats, report: &QueryReport) {
    json.seconds("evalTotalTime", report.evaluated);
    json.seconds("resultSortTime", Duration::ZERO);
    json.seconds("queryPreparationTime", stats.preparation);
    json.seconds("innerEvalTime", stats.evaluation);
    json.seconds("execQueueTime", report.queued);
    json.seconds("execTotalTime", report.queued + report.evaluated);
}

fn write_samples(json: &mut Members<'_>, result: &QueryResult, which: Stats) {
    let stats = &result.stats;
    let looked_at = match result.step_samples.iter().sum::<u64>() {
        0 => stats.samples_read,
        counted => counted + result.pushdown.runs.iter().map(|run| run.samples_read).sum::<u64>(),
    };
    if let Stats::PerStep(Steps { start_ms, step_ms, .. }) = which {
        let steps = result.step_samples.iter().zip(0..);
        json.member("totalQueryableSamplesPerStep").array(steps, |json, (samples, step)| {
            json.raw("[");
            json.timestamp(start_ms + step * step_ms);
            json.raw(",");
            json.integer(i64::try_from(*samples).unwrap_or(i64::MAX));
            json.raw("]");
        });
    }
    json.count("totalQueryableSamples", looked_at);
    json.count("samplesRead", stats.samples_read);
    json.count("seriesTouched", stats.series);
    json.count("peakSamples", stats.samples_peak);
}

fn write_shard_read(json: &mut JsonWriter, read: &ShardRead) {
    json.object(|json| {
        json.count("shard", read.shard.0);
        json.text("replica", &read.replica);
        json.text("readBy", read.by.as_str());
        json.seconds("ageSeconds", read.by.age());
    });
}
