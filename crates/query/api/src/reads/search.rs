//! `/api/v1/search/*`: metric names, label names and label values that match a partial input.
//!
//! The response is lines of JSON. Each but the last holds a batch of results, the last says whether there are more; there
//! is always one batch, to carry the warnings. Errors use the usual format, since nothing is sent before everything is
//! found.
//!
//! Source: Prometheus `web/api/v1/search.go`, `search_filters.go`, `util/strutil`.

mod families;

use std::sync::Arc;

use axum::extract::Request;
use axum::response::IntoResponse;
use http::{Method, header};
use model::{MatchOp, Matcher, TimeRange, regexp};
use route_table::{Handlers, Reply, on};
use storage::{LabelRequest, LabelResponse, Queryable, WorkPool};

use crate::encoding::json_writer::JsonWriter;
use crate::query_api::QueryApi;
use crate::reads::query::read_scope;
use crate::request::endpoint::{BYTES_PER_ELEMENT, refuse};
use crate::request::params::{Params, parse_bool};
use crate::{ApiError, TRUNCATED};
use families::Families;

const METRIC_NAME: &str = "__name__";
/// The default time range when `start` is not given.
const RANGE_MS: i64 = 3_600_000;
const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 10_000;
const BATCH_MAX: usize = 1000;
const TERMS_MAX: usize = 32;
/// The longest term; each is compared with every value.
const TERM_BYTES_MAX: usize = 1024;
/// Only this many characters of a value are compared with the terms.
const COMPARED_CHARS_MAX: usize = 1024;

/// Subject of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SearchSubject {
    /// Names of metrics.
    MetricNames,
    /// Names of labels.
    LabelNames,
    /// `label_values`, of the label `label`.
    LabelValues,
}

/// How results are ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Ascending,
    Descending,
    BestFirst,
}

/// How a value is compared with a term.
#[derive(Clone, Copy, Debug, PartialEq)]
enum MatchMode {
    /// The term is a substring of the value; the earlier, the better.
    Part,
    /// The term is a substring, or the Jaro-Winkler similarity is at least this.
    Similar(f64),
    /// The value has the term's characters in their order, with a score of at least this.
    Subsequence(f64),
}

/// The search terms of a request.
#[derive(Debug)]
struct Terms {
    /// None is empty. In lower case when case does not matter.
    terms: Vec<String>,
    likeness: MatchMode,
    case_matters: bool,
}

/// A name or value, and how well it matches, from 0 to 1.
type Hit = (String, f64);

/// Serves the search.
pub(crate) fn route(api: &Arc<QueryApi>, sought: SearchSubject) -> Handlers {
    let api = Arc::clone(api);
    let serve = async move |request: Request| {
        let response = async { search(&api, sought, &api.with_defaults(Params::read(request).await?)).await };
        match response.await {
            Ok(body) => {
                ([(header::CONTENT_TYPE, "application/x-ndjson; charset=utf-8")], body).into_response()
            }
            Err(error) => refuse(&error),
        }
    };
    on(&[Method::GET, Method::POST], serve).replying(Reply::Lines)
}

async fn search(api: &QueryApi, sought: SearchSubject, params: &Params) -> Result<Vec<u8>, ApiError> {
    let now_ms = api.queries.now_ms();
    let range = TimeRange::new(params.time_or("start", now_ms - RANGE_MS)?, params.time_or("end", now_ms)?);
    if range.end < range.start {
        return Err(ApiError::BadData("end timestamp must not be before start timestamp".to_owned()));
    }
    let selectors = api.series_selectors(params, ApiError::BadData).await?;
    let terms = Terms::read(params)?;
    let order = order(params, &terms)?;
    let limit = positive(params, "limit", LIMIT_DEFAULT)?;
    if limit > LIMIT_MAX {
        return Err(ApiError::BadData(format!("limit {limit} exceeds the maximum ({LIMIT_MAX})")));
    }
    let batch_size = positive(params, "batch_size", LIMIT_DEFAULT)?.min(limit).min(BATCH_MAX);
    let includes_score = flag(params, "include_score", false)?;
    let label = match (sought, params.get("label")) {
        (SearchSubject::MetricNames, _) => Some(METRIC_NAME),
        (SearchSubject::LabelNames, _) => None,
        (SearchSubject::LabelValues, "") => {
            return Err(ApiError::BadData("missing required parameter \"label\"".to_owned()));
        }
        (SearchSubject::LabelValues, label) => Some(label),
    };
    let mut request = LabelRequest { selectors, range, limit: None };
    // Let the indexes filter where they can, so that fewer values are transferred.
    let is_found = label.is_some_and(|label| terms.narrow(label, &mut request.selectors));
    if (is_found || terms.terms.is_empty()) && order == Order::Ascending {
        // Request one extra result, to learn whether there are more.
        request.limit = Some(limit + 1);
    }
    let run = async |data: Arc<dyn Queryable>| match label {
        Some(label) => Ok(data.label_values(label, &request).await?),
        None => Ok(data.label_names(&request).await?),
    };
    let LabelResponse { values, mut warnings } = api.queries.read(read_scope(params), run).await?;
    // `has_more` already reports truncation.
    warnings.retain(|warning| warning != TRUNCATED);

    let mut families = Families::default();
    if sought == SearchSubject::MetricNames && flag(params, "include_metadata", false)? {
        let run = async |data: Arc<dyn Queryable>| Ok(data.metadata(None).await?);
        let mut metadata = api.queries.read(read_scope(params), run).await?;
        batch::owners::unmark_metadata(&mut metadata.values);
        families = Families::new(metadata.values);
        warnings.extend(metadata.warnings);
        warnings.sort();
        warnings.dedup();
    }
    let respond = move || {
        let mut hits = terms.hits(values, order);
        let has_more = hits.len() > limit;
        hits.truncate(limit);
        let key = if sought == SearchSubject::LabelValues { "value" } else { "name" };
        write(&hits, batch_size, &warnings, has_more, |json, (value, score)| {
            json.object(|json| {
                json.text(key, value);
                if includes_score {
                    json.member("score").number(*score);
                }
                let Some(family) = families.for_metric(value) else { return };
                let metadata =
                    [("type", family.metric_type.as_str()), ("help", &family.help), ("unit", &family.unit)];
                metadata
                    .iter()
                    .filter(|(_, text)| !text.is_empty())
                    .for_each(|(key, text)| json.text(key, text));
            });
        })
    };
    let written = WorkPool::People.run(respond).await;
    written.map_err(|error| ApiError::Internal(format!("the answer could not be written: {error}")))
}

/// Writes the lines of a response.
fn write(
    hits: &[Hit],
    batch_size: usize,
    warnings: &[String],
    has_more: bool,
    write_hit: impl Fn(&mut JsonWriter, &Hit),
) -> Vec<u8> {
    let mut json = JsonWriter::with_capacity(256 + hits.len() * BYTES_PER_ELEMENT);
    // Send at least one batch, to carry the warnings.
    let batches = hits.chunks(batch_size).chain(hits.is_empty().then_some(hits));
    for (at, batch) in batches.enumerate() {
        json.object(|json| {
            json.member("results").array(batch, &write_hit);
            if at == 0 && !warnings.is_empty() {
                json.member("warnings").texts(warnings);
            }
        });
        json.raw("\n");
    }
    json.object(|json| {
        json.text("status", "success");
        json.member("has_more").boolean(has_more);
    });
    json.raw("\n");
    json.finish()
}

fn order(params: &Params, terms: &Terms) -> Result<Order, ApiError> {
    let to_error = |reason: String| Err(ApiError::BadData(reason));
    let direction = params.get("sort_dir");
    match (params.get("sort_by"), direction) {
        ("", "") | ("alpha", "" | "asc") => Ok(Order::Ascending),
        ("alpha", "dsc") => Ok(Order::Descending),
        ("", _) => to_error("sort_dir is only valid when sort_by is set".to_owned()),
        ("score", "") if terms.terms.is_empty() => {
            to_error("sort_by=score requires search[] to be set".to_owned())
        }
        ("score", "") => Ok(Order::BestFirst),
        ("score", _) => to_error("sort_dir is not supported for sort_by=score".to_owned()),
        ("alpha", _) => to_error(format!("invalid sort_dir {direction:?}: must be \"asc\" or \"dsc\"")),
        (by, _) => to_error(format!("invalid sort_by {by:?}: must be \"alpha\" or \"score\"")),
    }
}

fn flag(params: &Params, name: &'static str, default: bool) -> Result<bool, ApiError> {
    match params.get(name) {
        "" => Ok(default),
        text => {
            let error = || ApiError::BadData(format!("invalid {name} {text:?}: must be boolean"));
            parse_bool(text).ok_or_else(error)
        }
    }
}

fn positive(params: &Params, name: &'static str, default: usize) -> Result<usize, ApiError> {
    let text = params.get(name);
    if text.is_empty() {
        return Ok(default);
    }
    match text.parse::<usize>() {
        Ok(count) if count > 0 => Ok(count),
        _ => Err(ApiError::BadData(format!("invalid {name} {text:?}: must be a positive integer"))),
    }
}

impl Terms {
    /// Reads `search[]`, `fuzz_threshold`, `fuzz_alg` and `case_sensitive`.
    fn read(params: &Params) -> Result<Self, ApiError> {
        let case_matters = flag(params, "case_sensitive", true)?;
        let fold = |term: &str| if case_matters { term.to_owned() } else { term.to_lowercase() };
        let given = params.all("search[]").count();
        if given > TERMS_MAX {
            let reason = format!("too many search[] terms: got {given}, maximum is {TERMS_MAX}");
            return Err(ApiError::BadData(reason));
        }
        if let Some(bytes) = params.all("search[]").map(str::len).find(|bytes| *bytes > TERM_BYTES_MAX) {
            let reason = format!("search[] term too long: got {bytes} bytes, maximum is {TERM_BYTES_MAX}");
            return Err(ApiError::BadData(reason));
        }
        let terms = params.all("search[]").filter(|term| !term.is_empty()).map(fold).collect();
        let threshold = match params.get("fuzz_threshold") {
            "" => 0,
            text => text.parse::<u8>().ok().filter(|percent| *percent <= 100).ok_or_else(|| {
                ApiError::BadData(format!("invalid fuzz_threshold {text:?}: must be 0-100"))
            })?,
        };
        let likeness = match (params.get("fuzz_alg"), f64::from(threshold) / 100.0) {
            ("" | "subsequence", least) => MatchMode::Subsequence(least),
            ("jarowinkler", 0.0) => MatchMode::Part,
            ("jarowinkler", least) => MatchMode::Similar(least),
            (name, _) => {
                let reason =
                    format!("unsupported fuzz_alg {name:?}: must be one of [subsequence jarowinkler]");
                return Err(ApiError::BadData(reason));
            }
        };
        Ok(Self { terms, likeness, case_matters })
    }

    /// Makes selectors find only series whose label may match a term; returns whether each of them does.
    fn narrow(&self, label: &str, selectors: &mut Vec<Vec<Matcher>>) -> bool {
        let pattern = |term: &String| match self.likeness {
            MatchMode::Part => Some(regexp::escape(term)),
            MatchMode::Subsequence(_) => {
                let characters: Vec<String> =
                    term.chars().map(|character| regexp::escape(&character.to_string())).collect();
                Some(characters.join(".*"))
            }
            // A similar value need not contain the term, so no pattern can narrow the search.
            MatchMode::Similar(_) => None,
        };
        let Some(terms) = self.terms.iter().map(pattern).collect::<Option<Vec<_>>>() else { return false };
        if terms.is_empty() {
            return false;
        }
        let flags = if self.case_matters { "" } else { "(?i)" };
        let pattern = format!("{flags}.*(?:{}).*", terms.join("|"));
        // If the pattern is too large, filter here instead.
        let Ok(matcher) = Matcher::new(MatchOp::Regex, label, pattern) else { return false };
        if selectors.is_empty() {
            selectors.push(Vec::new());
        }
        selectors.iter_mut().for_each(|selector| selector.push(matcher.clone()));
        self.likeness == MatchMode::Part
    }

    /// Returns the values that match, in order.
    fn hits(&self, values: Vec<String>, order: Order) -> Vec<Hit> {
        let scored = values.into_iter().filter_map(|value| self.score(&value).map(|score| (value, score)));
        let mut hits: Vec<Hit> = scored.collect();
        match order {
            Order::Ascending => {}
            Order::Descending => hits.reverse(),
            // Equal scores stay in name order.
            Order::BestFirst => hits.sort_by(|a, b| b.1.total_cmp(&a.1)),
        }
        hits
    }

    /// Returns how well a value matches the term that it matches best; nothing when it matches none.
    fn score(&self, value: &str) -> Option<f64> {
        if self.terms.is_empty() {
            return Some(1.0);
        }
        let folded = if self.case_matters { value.to_owned() } else { value.to_lowercase() };
        self.terms.iter().filter_map(|term| self.likeness.score(term, &folded)).max_by(f64::total_cmp)
    }
}

impl MatchMode {
    fn score(self, term: &str, value: &str) -> Option<f64> {
        if value.starts_with(term) {
            return Some(1.0);
        }
        let shortened = || value.chars().take(COMPARED_CHARS_MAX);
        if !matches!(self, Self::Subsequence(_))
            && let Some(before) = value.find(term)
        {
            let characters = |text: &str| text.chars().count() as f64;
            // The term is not at the beginning, so the value is longer.
            let last = characters(value) - characters(term);
            return Some(1.0 - 0.9 * characters(&value[..before]) / last);
        }
        match self {
            Self::Part => None,
            Self::Similar(least) => {
                let score = strsim::jaro_winkler(term, &shortened().collect::<String>());
                (score >= least).then_some(score)
            }
            Self::Subsequence(least) => {
                let term: Vec<char> = term.chars().collect();
                let score = subsequence(&term, &shortened().collect::<Vec<char>>());
                (score > 0.0 && score >= least).then_some(score)
            }
        }
    }
}

/// Returns how closely the characters of a term follow one another in a text, from 0 to 1; 0 when they are not there in their order.
///
/// The best start position counts. Each run of adjacent characters scores its length squared; characters
/// skipped before and between runs cost their share of the text, those after the last run half of that.
fn subsequence(term: &[char], text: &[char]) -> f64 {
    let from = |start: usize| {
        let mut at = start;
        let mut run = 0_usize;
        let mut skipped = start;
        let mut squares = 0;
        for wanted in term {
            let gap = text[at..].iter().position(|character| character == wanted)?;
            if gap > 0 {
                squares += run * run;
                (run, skipped) = (0, skipped + gap);
            }
            run += 1;
            at += gap + 1;
        }
        squares += run * run;
        let cost = skipped as f64 + (text.len() - at) as f64 / 2.0;
        Some(squares as f64 - cost / text.len() as f64)
    };
    let starts = (0..text.len()).filter(|start| term.first() == Some(&text[*start]));
    // If the term cannot be completed from one position, it cannot from any later one.
    let best = starts.map_while(from).fold(0.0, f64::max);
    // Only a value that begins with the term scores 1.
    best / (term.len() * term.len()) as f64 * 0.999
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_term_scores_by_how_it_is_there() {
        let score = |likeness: MatchMode, term: &str, value: &str| {
            likeness.score(term, value).map(|score| (score * 1000.0).round() / 1000.0)
        };
        for (likeness, term, value, expected) in [
            (MatchMode::Part, "http", "http_requests_total", Some(1.0)),
            (MatchMode::Part, "requests", "http_requests_total", Some(0.591)),
            (MatchMode::Part, "htpt", "http_requests_total", None),
            (MatchMode::Similar(0.7), "requests", "http_requests_total", Some(0.591)),
            (MatchMode::Similar(0.7), "htpt_requests", "http_requests_total", Some(0.895)),
            (MatchMode::Similar(0.95), "htpt_requests", "http_requests_total", None),
            // Two runs of two, one character skipped between them, one left behind: (8 - 1/6 - 1/12) / 16.
            (MatchMode::Subsequence(0.0), "abcd", "ab_cd_", Some(0.484)),
            // A later start is better: (4 - 3/5) / 4.
            (MatchMode::Subsequence(0.0), "ab", "a_xab", Some(0.849)),
            (MatchMode::Subsequence(0.9), "ab", "a_xab", None),
            (MatchMode::Subsequence(0.0), "ba", "a_xab", None),
        ] {
            assert_eq!(score(likeness, term, value), expected, "{term} in {value}: {likeness:?}");
        }
    }
}
