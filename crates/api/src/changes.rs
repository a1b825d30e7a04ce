//! `/api/v1/query_changes`: from a spike in a graph to the series that made it.
//!
//! A query is split into parts that yield individual series (`promql::SeriesPart`). Each part is evaluated at two
//! times, pushed down to the data like any query; then its series are ranked by how much they changed. A series that is
//! absent counts as 0. Labels that most of the change has in common, and few of the series, are named first: they are
//! the likely cause.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use json_writer::JsonWriter;
use model::{LabelSet, SharedSort as _, TimestampMs};
use promql::{Expr, MatrixSeries, QueryError, QueryOptions, QueryValue, SeriesPart};

use crate::ApiError;
use crate::endpoint::ApiAnswer;
use crate::params::Params;
use crate::query::{options, reach};
use crate::query_api::QueryApi;
use crate::sources::{Asked, Steps};

/// Maximum number of parts analysed per query.
const PARTS_MAX: usize = 4;
/// Default distance to the earlier time.
const RANGE_MS: i64 = 60_000;
const LIMIT_DEFAULT: usize = 20;
const LIMIT_MAX: usize = 1000;
/// Each series of a part repeats the query; fewer are listed where these copies would take more than this.
const REPEATED_BYTES_MAX: usize = 4 << 20;
/// Labels are compared over this many of the series that changed the most.
const COMPARED_MAX: usize = 10_000;
const LABELS_MAX: usize = 5;
/// A label is named when its share of the change is larger than its share of the series by at least this.
const LEAD_MIN: f64 = 0.1;
/// About how many JSON elements a series has.
const ELEMENTS_PER_SERIES: usize = 12;

/// One series at both times.
struct Moved {
    labels: LabelSet,
    before: Option<f64>,
    after: Option<f64>,
}

impl Moved {
    fn read(series: MatrixSeries, before_ms: TimestampMs) -> Self {
        let of_histograms = series.histograms.iter().map(|(time_ms, histogram)| (*time_ms, histogram.count));
        let points: Vec<(TimestampMs, f64)> = series.points.iter().copied().chain(of_histograms).collect();
        let at = |is_before: bool| {
            points.iter().find(|(time_ms, _)| (*time_ms == before_ms) == is_before).map(|(_, value)| *value)
        };
        Self { before: at(true), after: at(false), labels: series.labels }
    }

    fn change(&self) -> f64 {
        self.after.unwrap_or_default() - self.before.unwrap_or_default()
    }
}

/// A label that several of the changed series share.
struct SharedLabel {
    labels: LabelSet,
    query: String,
    series: usize,
    /// Its share of the total change, from 0 to 1.
    share: f64,
}

/// One part of the query, ranked.
struct Ranked {
    query: String,
    /// How many series it has at either time.
    series: usize,
    labels: Vec<SharedLabel>,
    /// The series that changed the most, each with a query for it alone.
    moved: Vec<(Moved, String)>,
}

/// `query`, and optional `time`, `range` (how far back the other time is), `limit`, and the options of `query`.
pub(crate) async fn changes(served: Arc<QueryApi>, params: Params) -> Result<ApiAnswer, ApiError> {
    let after_ms = params.time_or("time", served.queries.now_ms())?;
    let range_ms = params.duration_ns("range")?.map_or(RANGE_MS, |ns| ns / 1_000_000);
    if range_ms <= 0 {
        return Err(ApiError::parameter("range", "it must be positive"));
    }
    let limit = params.limit()?.unwrap_or(LIMIT_DEFAULT).min(limit_max(params.get("query")));
    let engine = served.queries.engine();
    let options = options(&params, engine)?;
    let expr = served.parsed_query(&params).await?;
    let expr = Arc::new(expr.map_err(QueryError::Parse)?);
    let parts = expr.series_parts();
    if parts.is_empty() {
        return Err(ApiError::parameter("query", "it selects no series that could be compared"));
    }
    let before_ms = after_ms - range_ms;
    let mut ranked = Vec::new();
    let mut warnings = Vec::new();
    for part in parts.into_iter().take(PARTS_MAX) {
        let steps = Steps { start_ms: before_ms, end_ms: after_ms, step_ms: range_ms };
        let result = evaluate(&served, &params, &expr.text_of(part.node), steps, &options).await?;
        warnings.extend(result.warnings.iter().cloned());
        let expr = Arc::clone(&expr);
        let rank = move || {
            // The memory stays reserved until the series are ranked.
            let _held = result.memory;
            let QueryValue::Matrix(series) = result.value else {
                return rank(&expr, part, Vec::new(), limit);
            };
            let moved = series.into_iter().map(|series| Moved::read(series, before_ms)).collect();
            rank(&expr, part, moved, limit)
        };
        let done = tokio::task::spawn_blocking(rank).await;
        ranked
            .push(done.map_err(|error| ApiError::Internal(format!("the series were not ranked: {error}")))?);
    }
    let weight = ranked.iter().map(|part| part.moved.len() * ELEMENTS_PER_SERIES).sum();
    let write = move |json: &mut JsonWriter| {
        json.object(|json| {
            json.member("before").timestamp(before_ms);
            json.member("after").timestamp(after_ms);
            json.member("parts").array(&ranked, write_part);
        });
    };
    Ok(ApiAnswer::new(weight, write).with_notices(warnings, Vec::new()))
}

/// Returns how many series of each part may be listed for a query.
fn limit_max(query: &str) -> usize {
    (REPEATED_BYTES_MAX / query.len().max(1)).clamp(1, LIMIT_MAX)
}

async fn evaluate(
    served: &QueryApi,
    params: &Params,
    query: &str,
    steps: Steps,
    options: &QueryOptions,
) -> Result<promql::QueryResult, ApiError> {
    let Steps { start_ms, end_ms, step_ms } = steps;
    let run = async |data, options: QueryOptions| {
        Ok(served.queries.engine().range(data, query, start_ms, end_ms, step_ms, &options).await?)
    };
    let asked = Asked { text: query, steps: Some(steps) };
    Ok(served.queries.run(asked, reach(params), options.clone(), run).await?.0)
}

fn rank(expr: &Expr, part: SeriesPart, mut moved: Vec<Moved>, limit: usize) -> Ranked {
    let series = moved.len();
    moved.retain(|one| one.change() != 0.0 && one.change().is_finite());
    moved.sort_shared_by(|a, b| {
        let by_size = b.change().abs().partial_cmp(&a.change().abs()).unwrap_or(Ordering::Equal);
        by_size.then_with(|| a.labels.cmp(&b.labels))
    });
    let labels = shared_labels(expr, part, &moved, series);
    moved.truncate(limit);
    let narrowed = |one: Moved| {
        let query = part.narrowed(expr, &one.labels);
        (one, query)
    };
    let moved = moved.into_iter().map(narrowed).collect();
    Ranked { query: expr.text_of(part.node), series, labels, moved }
}

/// Returns the labels that stand out, the clearest first.
fn shared_labels(expr: &Expr, part: SeriesPart, moved: &[Moved], series: usize) -> Vec<SharedLabel> {
    let total: f64 = moved.iter().map(|one| one.change().abs()).sum();
    let mut found: HashMap<(&str, &str), (f64, usize)> = HashMap::new();
    for one in moved.iter().take(COMPARED_MAX) {
        for label in one.labels.iter() {
            let (change, count) = found.entry(label).or_default();
            *change += one.change().abs();
            *count += 1;
        }
    }
    let lead = |(change, count): (f64, usize)| change / total - count as f64 / series as f64;
    let mut found: Vec<_> = found.into_iter().filter(|(_, sums)| lead(*sums) >= LEAD_MIN).collect();
    found.sort_shared_by(|(a, of_a), (b, of_b)| {
        lead(*of_b).partial_cmp(&lead(*of_a)).unwrap_or(Ordering::Equal).then_with(|| a.cmp(b))
    });
    let shared = |((name, value), (change, series)): ((&str, &str), (f64, usize))| {
        let labels = LabelSet::from_pairs([(name, value)]);
        SharedLabel { query: part.narrowed(expr, &labels), labels, series, share: change / total }
    };
    found.into_iter().take(LABELS_MAX).map(shared).collect()
}

fn write_part(json: &mut JsonWriter, part: &Ranked) {
    json.object(|json| {
        json.text("query", &part.query);
        json.count("series", part.series);
        json.member("labels").array(&part.labels, |json, shared| {
            json.object(|json| {
                json.member("labels").labels(&shared.labels);
                json.text("query", &shared.query);
                json.count("series", shared.series);
                json.member("share").number(shared.share);
            });
        });
        json.member("changed").array(&part.moved, |json, (moved, query)| {
            json.object(|json| {
                json.member("metric").labels(&moved.labels);
                json.text("query", query);
                for (name, value) in [("before", moved.before), ("after", moved.after)] {
                    if let Some(value) = value {
                        json.member(name).number(value);
                    }
                }
                json.member("change").number(moved.change());
            });
        });
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_query_lists_fewer_series() {
        for (bytes, expected) in [(0, LIMIT_MAX), (4096, LIMIT_MAX), (64 << 10, 64), (2 << 20, 2)] {
            assert_eq!(limit_max(&"a".repeat(bytes)), expected, "{bytes}");
        }
    }
}
