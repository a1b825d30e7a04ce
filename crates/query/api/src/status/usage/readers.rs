//! Gathers what is known of the readers of one cluster, as far as the caller may see them, and what is not known.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use access::Caller;
use model::labels::METRIC_NAME;
use model::{Matcher, TimeRange, TimestampMs};
use promql::ParserOptions;
use serde::Serialize;
use storage::{LabelRequest, Queryable};
use usage::{ALL_TENANTS, DAY_MS, LastReads, Reading, SEVERAL_TENANTS_PREFIX, UsageState};

use super::RECENT_MS;
use super::rules::RuleIndex;
use crate::ApiError;
use crate::encoding::as_json;
use crate::queries::ignoring_usage;
use crate::query_api::QueryApi;
use crate::reads::query::clusters;
use crate::request::params::Params;
use crate::sources::{AlertList, Completeness, ReadScope, own_rules};

/// How many selectors without a metric name are looked up. With more, no metric is known to be unread.
const LOOKUPS_MAX: usize = 1000;
/// Rules are noted every day, so one that has not been for this long is gone.
const RULE_AGE_MS_MAX: i64 = 2 * DAY_MS;
/// The readers that copy all series of a selector. For others, one look at all series must not make every metric count as read.
const COPYING_READERS: [&str; 2] = ["federation", "remote read"];

/// What one request knows of the readers.
pub(super) struct ReaderEvidence {
    /// That of the one cluster.
    pub(super) scope: ReadScope,
    /// `None` if the cluster does not count reads.
    state: Option<UsageState>,
    /// Reads before this time do not count.
    from_ms: TimestampMs,
    pub(super) now_ms: TimestampMs,
    pub(super) rules: RuleIndex,
    unnamed: Vec<UnnamedSelector>,
    /// Why there may be further readers.
    pub(super) unknown: Vec<String>,
}

/// A selector of the usage state that names no metric, and the metrics that it matches now.
struct UnnamedSelector {
    text: String,
    matchers: Vec<Matcher>,
    metrics: HashSet<String>,
}

/// A read, as responses have it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ShownRead<'a> {
    #[serde(serialize_with = "as_json::rfc3339")]
    pub(super) last_read: TimestampMs,
    pub(super) reader: &'a str,
    #[serde(skip_serializing_if = "as_json::is_default")]
    pub(super) tenant: &'a str,
}

impl ReaderEvidence {
    /// Reads `clusters` and `within`, and asks that cluster.
    pub(super) async fn gather(api: &QueryApi, params: &Params) -> Result<Self, ApiError> {
        let caller = &params.caller;
        api.queries.check_not_blocked("/api/v1/status/usage", caller)?;
        let now_ms = api.queries.now_ms();
        let from_ms = params.duration_ns("within")?.map_or(TimestampMs::ZERO, |within_ns| {
            // Only the first read of a day is noted.
            TimestampMs(now_ms.saturating_sub(within_ns / 1_000_000).0.div_euclid(DAY_MS) * DAY_MS)
        });
        let mut scope =
            ReadScope { clusters: clusters(params), ..ReadScope::new(caller, Completeness::Exact) };
        // The stores of Thanos and the servers of `remote_read` have no part in the own cluster's cost.
        scope.is_own = scope.clusters.is_empty();
        let mut state = None;
        if let Some(source) = &api.usage {
            scope.clusters = source.choose_cluster(scope.clusters);
            // Every tenant may read shared series, so the reads of all of them count for their owner.
            let tenants: &[Arc<str>] = if caller.shares_series() { &[] } else { caller.tenants() };
            state = source.state(tenants, &scope.clusters).await?;
        }
        let listed = own_rules(&*api.rules, caller, AlertList::LeftOut, &scope.clusters).await?;
        let mut unknown = listed.warnings;
        let mut rules = compute(move || RuleIndex::new(&listed.groups)).await?;
        unknown.append(&mut rules.unknown);
        let mut evidence = Self { scope, state, from_ms, now_ms, rules, unnamed: Vec::new(), unknown };
        for (position, matchers) in evidence.rules.list_without_name() {
            let metrics = evidence.list_metrics(api, &matchers).await?;
            evidence.rules.add_metrics(position, metrics);
        }
        evidence.look_up_unnamed(api).await?;
        Ok(evidence)
    }

    async fn look_up_unnamed(&mut self, api: &QueryApi) -> Result<(), ApiError> {
        let Some(state) = &self.state else {
            self.unknown.push("only rules are known, since norn.usage is off".to_owned());
            return Ok(());
        };
        let texts = state.list_selectors(self.from_ms);
        if texts.len() > LOOKUPS_MAX {
            self.unknown
                .push(format!("over {LOOKUPS_MAX} selectors name no metric: set a shorter time in within"));
        }
        for text in texts.into_iter().take(LOOKUPS_MAX) {
            let Some(matchers) = parse_beginning(&text) else {
                self.unknown.push(
                    "a selector without a metric name was too long to keep: set a shorter time in within"
                        .to_owned(),
                );
                continue;
            };
            let metrics = self.list_metrics(api, &matchers).await?.into_iter().collect();
            self.unnamed.push(UnnamedSelector { text, matchers, metrics });
        }
        Ok(())
    }

    /// Returns the metrics that have recent series of a selector.
    pub(super) async fn list_metrics(
        &self,
        api: &QueryApi,
        selector: &[Matcher],
    ) -> Result<Vec<String>, ApiError> {
        let any_metric =
            Matcher::new(model::MatchOp::NotEqual, METRIC_NAME, "").expect("no pattern to compile");
        let selectors = vec![ignoring_usage(selector.iter().cloned().chain([any_metric]))];
        let request = LabelRequest {
            selectors,
            range: TimeRange::new(self.now_ms - RECENT_MS, TimestampMs::MAX),
            limit: None,
        };
        let list =
            async |data: Arc<dyn Queryable>| Ok(data.label_values(METRIC_NAME, &request).await?.values);
        api.queries.read(self.scope.clone(), list).await
    }

    /// Returns the time from which reads count; `None` if they are not counted.
    pub(super) fn since_ms(&self) -> Option<TimestampMs> {
        Some(self.state.as_ref()?.since_ms().unwrap_or(self.now_ms).max(self.from_ms))
    }

    /// Returns whether `within` reaches back to before reads were counted.
    pub(super) fn is_younger_than_asked(&self) -> bool {
        // The start of `within` has been moved back to that of its day.
        self.from_ms > TimestampMs::ZERO
            && self.since_ms().is_some_and(|since_ms| since_ms >= self.from_ms + DAY_MS)
    }

    /// Indexes the reads. CPU-bound.
    pub(super) fn index(&self) -> OtherReaders<'_> {
        OtherReaders {
            evidence: self,
            reads: self.state.as_ref().map(|state| LastReads::new(state, self.from_ms)),
        }
    }
}

/// The readers that are no listed rules.
pub(super) struct OtherReaders<'a> {
    evidence: &'a ReaderEvidence,
    reads: Option<LastReads<'a>>,
}

impl<'a> OtherReaders<'a> {
    /// Returns why there may be further readers.
    pub(super) fn list_unknown(&self) -> Vec<&'a str> {
        let has_lost = self.reads.as_ref().is_some_and(|reads| !reads.is_complete);
        let lost = has_lost.then_some("there was no room to note some reads");
        self.evidence.unknown.iter().map(String::as_str).chain(lost).collect()
    }

    /// Returns whether all rules and readers of a metric are known.
    pub(super) fn knows_all(&self, metric: &str) -> bool {
        self.evidence.unknown.is_empty()
            && self.reads.as_ref().is_some_and(|reads| reads.knows_all_reads(metric))
    }

    /// Returns those who have asked for a metric by its name or a pattern, the latest first.
    pub(super) fn find_by_name(&self, metric: &str) -> Vec<ShownRead<'a>> {
        self.show(self.reads.iter().flat_map(|reads| reads.for_metric(metric)))
    }

    /// Returns those whose selectors name no metric, but may match the series of one that also match `series`.
    pub(super) fn find_by_labels(&self, metric: &str, series: &[Matcher]) -> Vec<ShownRead<'a>> {
        let Some(reads) = &self.reads else { return Vec::new() };
        let mut readings = Vec::new();
        for UnnamedSelector { text, matchers, metrics } in &self.evidence.unnamed {
            if metrics.contains(metric) && drops::may_share_series(matchers, series) {
                let is_narrow = matchers.iter().any(|matcher| matcher.matches_present().is_none());
                let counts = |reading: &&Reading<'_>| {
                    is_narrow || COPYING_READERS.iter().any(|way| reading.reader.contains(way))
                };
                readings.extend(reads.selectors.get(text.as_str()).into_iter().flatten().filter(counts));
            }
        }
        self.show(readings.into_iter())
    }

    /// Returns how many selectors name no metric, and those that the caller may see with their last reads.
    pub(super) fn list_selectors(&self) -> (usize, Vec<(&'a str, ShownRead<'a>)>) {
        let all = self.reads.iter().flat_map(|reads| &reads.selectors);
        let own = all.clone().filter_map(|(text, readings)| {
            let last = readings
                .iter()
                .filter(|reading| is_own(&self.evidence.scope.caller, reading))
                .max_by_key(|reading| reading.at_ms)?;
            Some((*text, self.describe(*last)))
        });
        (all.count(), own.collect())
    }

    fn show(&self, readings: impl Iterator<Item = Reading<'a>>) -> Vec<ShownRead<'a>> {
        let ReaderEvidence { scope, now_ms, .. } = self.evidence;
        // The list of rules has those that the caller may see, and only while they exist.
        let counts = |reading: &Reading<'_>| {
            reading.reader != "rule"
                || (!is_own(&scope.caller, reading) && reading.at_ms >= *now_ms - RULE_AGE_MS_MAX)
        };
        let mut shown: Vec<_> = readings.filter(counts).map(|reading| self.describe(reading)).collect();
        shown.sort_by_key(|read| Reverse(read.last_read));
        let mut seen = HashSet::new();
        shown.retain(|read| seen.insert((read.reader, read.tenant)));
        shown
    }

    fn describe(&self, reading: Reading<'a>) -> ShownRead<'a> {
        let Reading { tenant, reader, at_ms } = reading;
        let unmarked_reader = reader.strip_prefix(SEVERAL_TENANTS_PREFIX);
        if is_own(&self.evidence.scope.caller, &reading) {
            return ShownRead { last_read: at_ms, reader: unmarked_reader.unwrap_or(reader), tenant };
        }
        let has_several = tenant == ALL_TENANTS || unmarked_reader.is_some();
        let reader = if has_several { "a reader of several tenants" } else { "another tenant" };
        ShownRead { last_read: at_ms, reader, tenant: "" }
    }
}

/// Returns whether the caller may see who read, and with which selector.
fn is_own(caller: &Caller, reading: &Reading<'_>) -> bool {
    caller.own().limited().is_none()
        || !reading.reader.starts_with(SEVERAL_TENANTS_PREFIX)
            && caller.tenants().iter().any(|own| **own == *reading.tenant)
}

/// Parses a selector of the usage state. Of one that was cut, it returns the whole matchers, which match no fewer series.
fn parse_beginning(text: &str) -> Option<Vec<Matcher>> {
    let parse = |text: &str| promql::parse_matchers(text, ParserOptions::default()).ok();
    let shorter = text.rmatch_indices(", ").map(|(end, _)| format!("{}}}", &text[..end]));
    parse(text).or_else(|| shorter.into_iter().find_map(|text| parse(&text)))
}

/// Runs long work off the async threads.
pub(super) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let failed = |error| {
        storage::StorageError::new(model::ErrorKind::Internal, format!("usage cannot be computed: {error}"))
    };
    Ok(storage::WorkPool::People.run(work).await.map_err(failed)?)
}
