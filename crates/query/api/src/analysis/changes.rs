//! `/api/v1/query_changes`: from a spike in a graph to the series that made it.
//!
//! 1. The query is evaluated around the click, and [`spike`] finds the two times to compare: the last one at the usual
//!    level, and the top. With `range` the caller chooses them.
//! 2. The query is split into parts that yield individual series (`promql::SeriesPart`). Each is evaluated at both times and
//!    some earlier ones, and [`suspects`] finds the labels of the series that changed unlike the others.
//! 3. The whole query is evaluated again without a suspect's series. It is named only if most of the change is gone then.
//!    This holds for any query: sums, ratios, quantiles, maxima. The rest must also have moved less in proportion, or the largest
//!    group would be blamed whenever everything rises.
//!
//! Without a spike, or without a suspect that passes, no cause is named. `tests/incidents.rs` measures the method.

mod findings;
mod spike;
mod suspects;
mod tracks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{LabelSet, MatchOp, Matcher, TimestampMs};
use promql::ast::{BinaryOp, NodeKind};
use promql::{Expr, MatrixSeries, QueryError, QueryOptions, QueryValue, SeriesPart};
use storage::{MemoryReservation, WorkPool};

use self::findings::{Cause, Findings, Movement};
use self::spike::GraphLine;
use self::tracks::{Measure, Tracks};
use crate::ApiError;
use crate::query_api::QueryApi;
use crate::reads::query::{options, read_scope};
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::sources::{QueryRequest, ReadScope, Steps};

/// Maximum number of parts analysed per query.
const PARTS_MAX: usize = 4;
/// Distance to the earlier time when there is no spike.
const RANGE_MS: i64 = 60_000;
/// The distance of a graph's points, unless the caller says.
const STEP_MS: i64 = 15_000;
/// Longer steps and ranges are refused, so that no time overflows.
const DURATION_MS_MAX: i64 = 100 * 365 * 86_400_000;
/// The graph is searched this many points before and after the click. A graph on the web page has 250.
const POINTS_BEFORE: i64 = 300;
const POINTS_AFTER: i64 = 60;
/// Maximum number of lines searched for a spike.
const LINES_MAX: usize = 10_000;
/// Maximum number of earlier times at which each series is read, to learn its usual variation.
const HISTORY_POINTS: i64 = 15;
/// Maximum number of suspects that are checked; each takes a query per label.
const CHECKS_MAX: usize = 6;
/// A suspect's series are left out of this many selectors; each copies the query.
const SELECTORS_MAX: usize = 32;
/// A suspect is a cause when at least this share of the change is gone without it.
const SHARE_MIN: f64 = 0.5;
/// Further causes are named when they have this share of the first one's score: the data cannot tell them apart.
const TIE_SHARE: f64 = 0.95;
/// Beside a cause, another value of its label is named when it has this share of the change: two nodes may fail at once.
const SIBLING_SHARE_MIN: f64 = 0.2;
/// The other series moved alike when their change, in proportion to their size, is at least this share of the suspect's.
const ALIKE_SHARE_MIN: f64 = 0.5;
const LIMIT_DEFAULT: usize = 20;

/// The two times to compare.
#[derive(Clone, Copy)]
struct Comparison {
    /// From here to `before_ms`, the series behaved as usual.
    baseline_ms: TimestampMs,
    before_ms: TimestampMs,
    after_ms: TimestampMs,
}

/// What some series add to a movement.
#[derive(Clone, Copy)]
struct Contribution {
    /// How much of the movement is gone without them, from 0 to 1.
    share: f64,
    /// Whether the other series moved about as much, in proportion to their size.
    is_alike: bool,
}

impl Contribution {
    fn from_movements(whole: &Movement, rest: &Movement) -> Self {
        let share = (1.0 - rest.change() / whole.change()).clamp(0.0, 1.0);
        // Their share of the line before it moved. That is about 0 in a ratio or a quantile, which no series enlarges.
        let size = 1.0 - rest.values[0].unwrap_or(0.0) / whole.values[0].unwrap_or(0.0);
        let is_part = size > 0.0 && size < 1.0;
        Self { share, is_alike: is_part && (1.0 - share) / (1.0 - size) >= ALIKE_SHARE_MIN * share / size }
    }
}

/// The series of one part of the query. The last two times of its tracks are those compared.
struct PartTracks {
    part: SeriesPart,
    by_measure: BTreeMap<Measure, Tracks>,
}

/// One request, with what its queries have left behind.
struct Investigation {
    api: Arc<QueryApi>,
    expr: Arc<Expr>,
    options: QueryOptions,
    scope: ReadScope,
    step_ms: i64,
    warnings: BTreeSet<String>,
    /// Results stay reserved until the response is made of them.
    held: Vec<Arc<MemoryReservation>>,
}

/// `query`; optional `time`, `step` (of the graph), `series` (labels of the line under the pointer, as JSON), `range` (compares
/// `time` with so long before, instead of looking for a spike), `limit`, and the options of `query`.
pub(crate) async fn changes(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let time_ms = params.time_or("time", api.queries.now_ms())?;
    let range_ms = positive_ms(&params, "range")?;
    let pointed = pointed_line(&params)?;
    let limit = params.limit()?.unwrap_or(LIMIT_DEFAULT).min(findings::limit_max(params.get("query")));
    let mut case = Investigation {
        expr: Arc::new(api.parsed_query(&params).await?.map_err(QueryError::Parse)?),
        options: options(&params, api.queries.engine())?,
        scope: read_scope(&params),
        step_ms: positive_ms(&params, "step")?.unwrap_or(STEP_MS),
        api,
        warnings: BTreeSet::new(),
        held: Vec::new(),
    };
    let parts = case.expr.series_parts();
    if parts.is_empty() {
        return Err(ApiError::parameter("query", "it selects no series that could be compared"));
    }
    let before_ms = time_ms - range_ms.unwrap_or(RANGE_MS);
    let given = Comparison {
        baseline_ms: before_ms - 4 * HISTORY_POINTS * case.step_ms,
        before_ms,
        after_ms: time_ms,
    };
    let (compared, movement) = match range_ms {
        Some(_) => (given, case.largest_movement(given, pointed).await?),
        None => match case.spike(time_ms, pointed).await? {
            Some((compared, movement)) => (compared, Some(movement)),
            None => (given, None),
        },
    };
    let parts = case.read_parts(parts, compared).await?;
    let causes = match &movement {
        Some(movement) => case.causes(&parts, compared, movement).await?,
        None => Vec::new(),
    };
    let expr = Arc::clone(&case.expr);
    let findings =
        off_thread(move || Findings::new(&expr, compared, movement, &parts, causes, limit)).await?;
    let response = ApiResponse::new(findings.weight(), move |json| findings.write(json));
    Ok(response.with_notices(case.warnings.into_iter().collect(), Vec::new()))
}

fn positive_ms(params: &Params, name: &'static str) -> Result<Option<i64>, ApiError> {
    match params.duration_ns(name)?.map(|ns| ns / 1_000_000) {
        Some(..=0) => Err(ApiError::parameter(name, "it must be positive")),
        Some(ms) if ms > DURATION_MS_MAX => Err(ApiError::parameter(name, "it must be at most 100y")),
        ms => Ok(ms),
    }
}

fn pointed_line(params: &Params) -> Result<Option<LabelSet>, ApiError> {
    if params.get("series").is_empty() {
        return Ok(None);
    }
    let labels: BTreeMap<String, String> = serde_json::from_str(params.get("series")).map_err(|error| {
        ApiError::parameter("series", format!("{error}: write labels as JSON, such as {{\"job\":\"api\"}}"))
    })?;
    Ok(Some(LabelSet::from_pairs(labels)))
}

async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    let done = WorkPool::People.run(work).await;
    done.map_err(|error| ApiError::Internal(format!("the series were not compared: {error}")))
}

fn step_times(steps: Steps) -> Vec<TimestampMs> {
    (0..=(steps.end_ms - steps.start_ms) / steps.step_ms)
        .map(|at| steps.start_ms + at * steps.step_ms)
        .collect()
}

impl Investigation {
    /// Looks for the spike of the graph at a time.
    async fn spike(
        &mut self,
        time_ms: TimestampMs,
        pointed: Option<LabelSet>,
    ) -> Result<Option<(Comparison, Movement)>, ApiError> {
        let step_ms = self.step_ms;
        let after = ((self.api.queries.now_ms() - time_ms) / step_ms).clamp(0, POINTS_AFTER);
        let steps =
            Steps { start_ms: time_ms - POINTS_BEFORE * step_ms, end_ms: time_ms + after * step_ms, step_ms };
        let mut lines = self.evaluate(&self.expr.to_string(), steps).await?;
        if lines.len() > LINES_MAX {
            lines.truncate(LINES_MAX);
            self.warnings
                .insert(format!("only the first {LINES_MAX} series of the graph were searched for a spike"));
        }
        off_thread(move || find_spike(lines, steps, pointed.as_ref())).await
    }

    /// Returns how the line under the pointer moved between two times; if it did not, the line that moved the most.
    async fn largest_movement(
        &mut self,
        compared: Comparison,
        pointed: Option<LabelSet>,
    ) -> Result<Option<Movement>, ApiError> {
        let graph = self.at_both(&self.expr.to_string(), compared).await?;
        for (measure, tracks) in graph {
            let mut movements = Vec::new();
            for (labels, track) in tracks {
                let line = GraphLine { measure, labels };
                movements.push(Movement { line, values: [track[0], track[1]], last_ms: None });
            }
            movements.retain(|movement| movement.change() != 0.0);
            let largest = movements.into_iter().max_by_key(|movement| rank(movement, pointed.as_ref()));
            if largest.is_some() {
                return Ok(largest);
            }
        }
        Ok(None)
    }

    async fn read_parts(
        &mut self,
        parts: Vec<SeriesPart>,
        compared: Comparison,
    ) -> Result<Arc<[PartTracks]>, ApiError> {
        let Comparison { baseline_ms, before_ms, after_ms } = compared;
        let step_ms = ((before_ms - baseline_ms) / self.step_ms / HISTORY_POINTS).max(1) * self.step_ms;
        let points = ((before_ms - baseline_ms) / step_ms).min(HISTORY_POINTS);
        let history = Steps { start_ms: before_ms - points * step_ms, end_ms: before_ms, step_ms };
        let top = Steps { start_ms: after_ms, end_ms: after_ms, step_ms };
        let mut read = Vec::new();
        for part in parts.into_iter().take(PARTS_MAX) {
            let query = self.expr.text_of(part.node);
            let mut series = self.evaluate(&query, history).await?;
            series.extend(self.evaluate(&query, top).await?);
            let times = [step_times(history), vec![after_ms]].concat();
            read.push(PartTracks {
                part,
                by_measure: off_thread(move || tracks::read(series, &times)).await?,
            });
        }
        if self.expr.nodes().any(|(_, node)| is_division(&node.kind)) {
            read = off_thread(move || with_ratios(read)).await?;
        }
        Ok(read.into())
    }

    /// Checks the suspects of all parts, the best first, and returns those without which the movement is gone.
    async fn causes(
        &mut self,
        parts: &Arc<[PartTracks]>,
        compared: Comparison,
        movement: &Movement,
    ) -> Result<Vec<Cause>, ApiError> {
        let parts = Arc::clone(parts);
        let mut contributions: BTreeMap<(String, String), Contribution> = BTreeMap::new();
        let mut causes: Vec<Cause> = Vec::new();
        let mut minor = Vec::new();
        for mut cause in off_thread(move || ranked_suspects(&parts)).await? {
            if let Some(first) = causes.first()
                && cause.suspect.score < TIE_SHARE * first.suspect.score
                && !cause.suspect.is_sibling(&first.suspect)
            {
                continue;
            }
            let mut is_alike = false;
            // A selector cannot leave out a pair of labels. But what is gone without each of them has both.
            for (name, value) in cause.suspect.labels.iter() {
                let label = (name.to_owned(), value.to_owned());
                let found = match contributions.get(&label) {
                    Some(found) => *found,
                    None => self.contribution(name, value, compared, movement).await?,
                };
                contributions.insert(label, found);
                cause.share = cause.share.min(found.share);
                is_alike |= found.is_alike;
            }
            if cause.share >= SHARE_MIN && !is_alike {
                causes.push(cause);
            } else if cause.share >= SIBLING_SHARE_MIN {
                minor.push(cause);
            }
        }
        minor.retain(|cause| causes.first().is_some_and(|first| cause.suspect.is_sibling(&first.suspect)));
        causes.extend(minor);
        Ok(causes)
    }

    /// Evaluates the query without the series that have a label.
    async fn contribution(
        &mut self,
        name: &str,
        value: &str,
        compared: Comparison,
        movement: &Movement,
    ) -> Result<Contribution, ApiError> {
        let excluded = Matcher::new(MatchOp::NotEqual, name, value).expect("only a pattern can be invalid");
        let graph = self.at_both(&with_matcher(&self.expr, &excluded).to_string(), compared).await?;
        let track = graph.get(&movement.line.measure).and_then(|tracks| tracks.get(&movement.line.labels));
        let values = track.map_or([None; 2], |track| [track[0], track[1]]);
        Ok(Contribution::from_movements(movement, &Movement { values, ..movement.clone() }))
    }

    async fn at_both(
        &mut self,
        query: &str,
        compared: Comparison,
    ) -> Result<BTreeMap<Measure, Tracks>, ApiError> {
        let Comparison { before_ms, after_ms, .. } = compared;
        let steps = Steps { start_ms: before_ms, end_ms: after_ms, step_ms: after_ms - before_ms };
        let series = self.evaluate(query, steps).await?;
        off_thread(move || tracks::read(series, &[before_ms, after_ms])).await
    }

    async fn evaluate(&mut self, query: &str, steps: Steps) -> Result<Vec<MatrixSeries>, ApiError> {
        let request = QueryRequest { text: query, steps };
        let (result, _) = self.api.queries.run(request, self.scope.clone(), self.options.clone()).await?;
        self.warnings.extend(result.warnings);
        self.held.push(result.memory);
        Ok(match result.value {
            QueryValue::Matrix(series) => series,
            _ => Vec::new(),
        })
    }
}

/// Returns the spike at the click in the lines of a graph.
fn find_spike(
    lines: Vec<MatrixSeries>,
    steps: Steps,
    pointed: Option<&LabelSet>,
) -> Option<(Comparison, Movement)> {
    let times = step_times(steps);
    let graph = tracks::read(lines, &times);
    let (line, found) = spike::in_graph(&graph, pointed, POINTS_BEFORE as usize)?;
    let track = &graph[&line.measure][&line.labels];
    let values = [track[found.before], track[found.top]];
    let compared = Comparison {
        baseline_ms: times[found.baseline],
        before_ms: times[found.before],
        after_ms: times[found.top],
    };
    Some((compared, Movement { line, values, last_ms: Some(times[found.last]) }))
}

/// Ranks the line under the pointer highest, and the others by the size of their change.
fn rank(movement: &Movement, pointed: Option<&LabelSet>) -> (bool, u64) {
    (Some(&movement.line.labels) == pointed, movement.change().abs().to_bits())
}

fn is_division(kind: &NodeKind) -> bool {
    matches!(kind, NodeKind::Binary(binary) if binary.op == BinaryOp::Div)
}

/// Adds to the first part the ratios of its series to those of the second.
fn with_ratios(mut parts: Vec<PartTracks>) -> Vec<PartTracks> {
    if let [first, second, ..] = parts.as_mut_slice()
        && let Some(above) = first.by_measure.get(&Measure::Value)
        && let Some(below) = second.by_measure.get(&Measure::Value)
    {
        let ratios = tracks::ratios(above, below);
        first.by_measure.insert(Measure::Ratio, ratios);
    }
    parts
}

/// Returns a query with one more matcher in its first [`SELECTORS_MAX`] selectors.
fn with_matcher(expr: &Expr, added: &Matcher) -> Expr {
    let mut changed = expr.clone();
    let mut selectors = 0;
    for (id, node) in expr.nodes() {
        if let NodeKind::Selector(selector) = &node.kind
            && selectors < SELECTORS_MAX
        {
            selectors += 1;
            changed = changed.with_matchers(id, selector.matchers.iter().chain([added]).cloned().collect());
        }
    }
    changed
}

/// Returns the best suspects of all parts and measures, each set of labels once, not checked yet.
fn ranked_suspects(parts: &[PartTracks]) -> Vec<Cause> {
    let mut found = Vec::new();
    for (part, part_tracks) in parts.iter().enumerate() {
        for (measure, tracks) in &part_tracks.by_measure {
            let suspects = suspects::find(*measure, tracks).into_iter();
            found.extend(suspects.map(|suspect| Cause { suspect, part, measure: *measure, share: 1.0 }));
        }
    }
    found.sort_by(|a, b| b.suspect.score.total_cmp(&a.suspect.score));
    let mut seen = BTreeSet::new();
    found.retain(|cause| seen.insert(cause.suspect.labels.clone()));
    found.truncate(CHECKS_MAX);
    found
}
