//! `/api/v1/query_hints`: why a query has no result, and which one would.
//!
//! The causes are checked in the order in which they hide one another: a selector without series (gone, misspelled, or
//! with a misspelled label value), a range too short for two samples, a join without matches, a condition that nothing
//! meets. The first cause found is reported.

use std::sync::Arc;

use model::labels::{METRIC_NAME, quote};
use model::time::format_duration_ms;
use model::{MatchOp, Matcher, TimeRange, TimestampMs};
use promql::ast::{NodeId, NodeKind, ValueType};
use promql::function::FunctionSpec;
use promql::{Expr, QueryError, QueryOptions, QueryValue};
use storage::{LabelRequest, Queryable};

use crate::ApiError;
use crate::analysis::joins;
use crate::query_api::QueryApi;
use crate::reads::query::{options, read_scope};
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::sources::{QueryRequest, ReadScope, Steps};

/// Maximum number of selectors checked per query.
const SELECTORS_MAX: usize = 8;
/// Maximum number of matchers checked per selector; each takes a read with all the others.
const MATCHERS_MAX: usize = 16;
const HINTS_MAX: usize = 3;
/// How far back earlier samples are looked for, and in which steps.
const PAST_MS: i64 = 86_400_000;
const PAST_STEP_MS: i64 = 300_000;
/// Only names that existed within this time are suggested.
const NAMES_MS: i64 = 3_600_000;
/// Minimum Jaro-Winkler similarity of a suggested name.
const LIKENESS_MIN: f64 = 0.86;
/// Longer texts are not compared for similarity, which takes the product of both lengths.
const COMPARED_CHARS_MAX: usize = 256;
/// A text that is more than this many times as long as another cannot reach [`LIKENESS_MIN`].
const LENGTH_RATIO_MAX: usize = 4;
/// The time over which the sample interval is measured.
const MEASURED_MS: i64 = 600_000;
/// Ranges that people write, ms.
const RANGES_MS: [i64; 8] = [15_000, 30_000, 60_000, 120_000, 300_000, 600_000, 1_800_000, 3_600_000];

/// A sentence or two for a person.
struct Hint {
    text: String,
    /// A query that would have a result.
    query: String,
    /// The time at which it would have one, if not the requested time.
    time_ms: Option<TimestampMs>,
}

/// A query without a result.
struct EmptyQuery<'a> {
    api: &'a QueryApi,
    expr: Expr,
    time_ms: TimestampMs,
    options: QueryOptions,
    scope: ReadScope,
}

/// `query`, and optional `time` and the options of `query`.
pub(crate) async fn hints(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let engine = api.queries.engine();
    let expr = api.parsed_query(&params).await?.map_err(QueryError::Parse)?;
    let riddle = EmptyQuery {
        api: &api,
        expr,
        time_ms: params.time_or("time", api.queries.now_ms())?,
        options: options(&params, engine)?,
        scope: read_scope(&params),
    };
    let mut hints = riddle.missing_series().await?;
    if hints.is_empty() {
        hints = riddle.short_ranges().await?;
    }
    if hints.is_empty() {
        hints.extend(riddle.unmatched_join(&params).await?);
    }
    if hints.is_empty() {
        hints.extend(riddle.unmet_condition());
    }
    hints.truncate(HINTS_MAX);
    Ok(ApiResponse::new(hints.len() * 4, move |json| {
        json.array(&hints, |json, hint| {
            json.object(|json| {
                json.text("text", &hint.text);
                json.text("query", &hint.query);
                if let Some(time_ms) = hint.time_ms {
                    json.member("time").timestamp(time_ms);
                }
            });
        });
    }))
}

impl EmptyQuery<'_> {
    /// Looks for the first selector that matches nothing.
    async fn missing_series(&self) -> Result<Vec<Hint>, ApiError> {
        let selectors = self.expr.nodes().filter_map(|(id, node)| match &node.kind {
            NodeKind::Selector(selector) => Some((id, &selector.matchers)),
            _ => None,
        });
        for (id, matchers) in selectors.take(SELECTORS_MAX) {
            let text = self.expr.text_of(id);
            if self.number(&format!("count({text})")).await?.is_some() {
                continue;
            }
            if let Some(time_ms) = self.last_seen(&text).await? {
                let text = format!("{text} has no samples now, but had some earlier.");
                return Ok(vec![Hint { text, query: self.expr.to_string(), time_ms: Some(time_ms) }]);
            }
            let is_name = |matcher: &&Matcher| &*matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal;
            let hints = match matchers.iter().find(is_name) {
                Some(name) if self.matches(std::slice::from_ref(name)).await? => {
                    self.wrong_label(id, matchers).await?
                }
                Some(name) => self.wrong_name(id, matchers, name).await?,
                None => self.wrong_label(id, matchers).await?,
            };
            if !hints.is_empty() {
                return Ok(hints);
            }
        }
        Ok(Vec::new())
    }

    /// Proposes metrics, or a function, with a name like that of a metric that is not there.
    async fn wrong_name(
        &self,
        selector: NodeId,
        matchers: &[Matcher],
        name: &Matcher,
    ) -> Result<Vec<Hint>, ApiError> {
        let names = self.values(METRIC_NAME, Vec::new()).await?;
        if names.is_empty() {
            let text =
                "There are no recent series at all. After a start, wait for the first scrape.".to_owned();
            return Ok(vec![Hint { text, query: self.expr.to_string(), time_ms: None }]);
        }
        // Lists are less exact about time than selectors, so the metric can exist without a sample at this time.
        if names.iter().any(|known| *known == *name.value) {
            return Ok(Vec::new());
        }
        let mut hints = Vec::new();
        // A function without its parentheses is read as a metric.
        if self.expr.unwrap_parens(self.expr.root()) == selector && matchers.len() == 1 {
            let functions: Vec<String> = FunctionSpec::all().iter().map(|one| one.name.to_owned()).collect();
            let meant = alike(&name.value, &functions).into_iter().find_map(FunctionSpec::find);
            let counter = names.iter().find(|name| name.ends_with("_total"));
            if let (Some(function), Some(counter)) = (meant, counter)
                && function.args == [ValueType::Matrix]
            {
                let text = format!("{} is not a metric, but {} is a function.", name.value, function.name);
                hints.push(Hint { text, query: format!("{}({counter}[5m])", function.name), time_ms: None });
            }
        }
        for found in alike(&name.value, &names) {
            let others = matchers.iter().filter(|matcher| *matcher != name).cloned();
            let other = [Matcher::equal(METRIC_NAME, found)].into_iter().chain(others).collect();
            let text = format!("Unknown metric {}. Did you mean {found}?", name.value);
            hints.push(Hint {
                text,
                query: self.expr.with_matchers(selector, other).to_string(),
                time_ms: None,
            });
        }
        Ok(hints)
    }

    /// Finds the condition without which there are series, and suggests existing values.
    async fn wrong_label(&self, selector: NodeId, matchers: &[Matcher]) -> Result<Vec<Hint>, ApiError> {
        for wrong in matchers.iter().filter(|matcher| &*matcher.name != METRIC_NAME).take(MATCHERS_MAX) {
            let others: Vec<Matcher> = matchers.iter().filter(|matcher| *matcher != wrong).cloned().collect();
            if others.is_empty() || !self.matches(&others).await? {
                continue;
            }
            let values = self.values(&wrong.name, others.clone()).await?;
            if values.iter().any(|value| wrong.op == MatchOp::Equal && wrong.matches(value)) {
                continue;
            }
            let mut found = alike(&wrong.value, &values);
            if found.is_empty() {
                found = values.iter().map(String::as_str).take(1).collect();
            }
            let displayed = format!("{}{}{}", wrong.name, wrong.op.as_str(), quote(&wrong.value));
            let hint = |value: Option<&str>| {
                let other = value.map(|value| Matcher::equal(Arc::clone(&wrong.name), value));
                let text = match value {
                    Some(value) => {
                        format!("No series has {displayed}. Did you mean {}={}?", wrong.name, quote(value))
                    }
                    None => format!("No series has the label {}.", wrong.name),
                };
                let matchers = others.iter().cloned().chain(other).collect();
                let query = self.expr.with_matchers(selector, matchers).to_string();
                Hint { text, query, time_ms: None }
            };
            let found = found.into_iter().map(|value| hint(Some(value))).collect::<Vec<_>>();
            return Ok(if found.is_empty() { vec![hint(None)] } else { found });
        }
        Ok(Vec::new())
    }

    /// Looks for a range that holds less than two samples of every series, though there are series.
    async fn short_ranges(&self) -> Result<Vec<Hint>, ApiError> {
        let ranges = self.expr.nodes().filter_map(|(id, node)| match node.kind {
            NodeKind::Range(selector, _) => Some((id, selector)),
            _ => None,
        });
        for (id, selector) in ranges.take(SELECTORS_MAX) {
            let text = self.expr.text_of(id);
            if self.has_two_samples(&text).await? {
                continue;
            }
            let times = self.sample_times(id, selector).await?;
            if times.len() == 1 {
                let query = self.expr.text_of(selector);
                let text = format!("{query} has only one recent sample. Wait for the next scrape.");
                return Ok(vec![Hint { text, query, time_ms: None }]);
            }
            // The median is right for a series that is young, or has gaps.
            let mut gaps_ms: Vec<i64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
            gaps_ms.sort_unstable();
            let Some(&gap_ms) = gaps_ms.get(gaps_ms.len().saturating_sub(1) / 2) else { continue };
            let about = format_duration_ms((gap_ms.unsigned_abs() + 500).max(1000) / 1000 * 1000);
            let mut reason = format!("they are about {about} apart");
            for range_ms in RANGES_MS.into_iter().filter(|ms| 2 * ms >= 7 * gap_ms) {
                let longer = self.expr.with_range(id, range_ms);
                if self.has_two_samples(&longer.text_of(id)).await? {
                    let text = format!("{text} has fewer than two samples per series: {reason}.");
                    return Ok(vec![Hint { text, query: longer.to_string(), time_ms: None }]);
                }
                reason = format!("they came about every {about}, and have stopped");
            }
        }
        Ok(Vec::new())
    }

    async fn has_two_samples(&self, range: &str) -> Result<bool, ApiError> {
        Ok(self.number(&format!("count(count_over_time({range}) > 1)")).await?.is_some())
    }

    /// Names the labels that keep the two sides of an operator apart.
    async fn unmatched_join(&self, params: &Params) -> Result<Option<Hint>, ApiError> {
        let found = joins::examine(self.api, params, &self.expr).await?;
        Ok(found.into_iter().find(joins::Join::matches_nothing).and_then(|join| {
            let query = join.suggestion.unwrap_or_else(|| self.expr.text_of(join.left));
            Some(Hint { text: join.problem?, query, time_ms: None })
        }))
    }

    /// Names the outermost condition, if the query is one.
    fn unmet_condition(&self) -> Option<Hint> {
        let NodeKind::Binary(binary) = &self.expr.node(self.expr.unwrap_parens(self.expr.root())).kind else {
            return None;
        };
        let is_filter = binary.op.is_comparison() && self.expr.type_of(binary.lhs) == ValueType::Vector;
        let text = format!("No series is {} {} now.", binary.op, self.expr.text_of(binary.rhs));
        is_filter.then(|| Hint { text, query: self.expr.text_of(binary.lhs), time_ms: None })
    }

    /// Returns when a selector last had samples, in steps; `None` when that is too long ago.
    async fn last_seen(&self, selector: &str) -> Result<Option<TimestampMs>, ApiError> {
        let steps = Steps { start_ms: self.time_ms - PAST_MS, end_ms: self.time_ms, step_ms: PAST_STEP_MS };
        let query = format!("count({selector})");
        let request = QueryRequest { text: &query, steps };
        let (result, _) = self.api.queries.run(request, self.scope.clone(), self.options.clone()).await?;
        let QueryValue::Matrix(series) = &result.value else { return Ok(None) };
        Ok(series.first().and_then(|series| series.points.last()).map(|(time_ms, _)| *time_ms))
    }

    /// Returns the times of the recent samples of the series in a range selector that has the most.
    async fn sample_times(&self, range: NodeId, selector: NodeId) -> Result<Vec<TimestampMs>, ApiError> {
        let measured = self.expr.with_range(range, MEASURED_MS);
        let fullest = self.instant(&format!("topk(1, count_over_time({}))", measured.text_of(range))).await?;
        let (QueryValue::Vector(samples), NodeKind::Selector(known)) =
            (&fullest, &measured.node(selector).kind)
        else {
            return Ok(Vec::new());
        };
        let Some(sample) = samples.first() else { return Ok(Vec::new()) };
        let labels = sample.labels.iter().filter(|(name, _)| *name != METRIC_NAME);
        let matchers =
            known.matchers.iter().cloned().chain(labels.map(|(name, value)| Matcher::equal(name, value)));
        let one = measured.with_matchers(selector, matchers.collect()).text_of(range);
        let QueryValue::Matrix(series) = self.instant(&one).await? else { return Ok(Vec::new()) };
        let times = series.iter().take(1).flat_map(|series| {
            let of_histograms = series.histograms.iter().map(|(time_ms, _)| *time_ms);
            series.points.iter().map(|(time_ms, _)| *time_ms).chain(of_histograms)
        });
        let mut times: Vec<TimestampMs> = times.collect();
        times.sort_unstable();
        Ok(times)
    }

    /// Evaluates a query that has one number or none.
    async fn number(&self, query: &str) -> Result<Option<f64>, ApiError> {
        Ok(match self.instant(query).await? {
            QueryValue::Vector(samples) => samples.first().map(|sample| sample.value),
            _ => None,
        })
    }

    async fn instant(&self, query: &str) -> Result<QueryValue, ApiError> {
        let request = QueryRequest { text: query, steps: Steps::instant(self.time_ms) };
        let (result, _) = self.api.queries.run(request, self.scope.clone(), self.options.clone()).await?;
        Ok(result.value)
    }

    /// Returns whether there were series with these labels recently.
    async fn matches(&self, matchers: &[Matcher]) -> Result<bool, ApiError> {
        let request = LabelRequest { limit: Some(1), ..self.request(matchers.to_vec()) };
        let run = async |data: Arc<dyn Queryable>| Ok(data.series(&request).await?);
        Ok(!self.api.queries.read(self.scope.clone(), run).await?.values.is_empty())
    }

    async fn values(&self, label: &str, matchers: Vec<Matcher>) -> Result<Vec<String>, ApiError> {
        let request = self.request(matchers);
        let run = async |data: Arc<dyn Queryable>| Ok(data.label_values(label, &request).await?);
        Ok(self.api.queries.read(self.scope.clone(), run).await?.values)
    }

    fn request(&self, matchers: Vec<Matcher>) -> LabelRequest {
        let selectors = if matchers.is_empty() { Vec::new() } else { vec![matchers] };
        LabelRequest { selectors, range: TimeRange::new(self.time_ms - NAMES_MS, self.time_ms), limit: None }
    }
}

/// Returns the entries of `known` that resemble the written text, most similar first.
fn alike<'a>(written: &str, known: &'a [String]) -> Vec<&'a str> {
    let written_chars = written.chars().count();
    let likeness = |name: &String| {
        if name.starts_with(written) {
            return 1.0;
        }
        let chars = name.chars().count();
        let longest = COMPARED_CHARS_MAX.min(LENGTH_RATIO_MAX * chars.min(written_chars));
        if chars.max(written_chars) <= longest { strsim::jaro_winkler(written, name) } else { 0.0 }
    };
    let mut found: Vec<(f64, &String)> = known.iter().map(|name| (likeness(name), name)).collect();
    found.retain(|(likeness, _)| !written.is_empty() && *likeness >= LIKENESS_MIN);
    found.sort_by(|(a, name), (b, other)| {
        b.total_cmp(a).then_with(|| name.len().cmp(&other.len())).then_with(|| name.cmp(other))
    });
    found.into_iter().take(HINTS_MAX).map(|(_, name)| name.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_alike_only_by_their_beginning() {
        let long = "a".repeat(90_000);
        let known = [format!("{long}b"), format!("b{long}"), "a".to_owned()];
        assert_eq!(alike(&long, &known), [known[0].as_str()]);
    }
}
