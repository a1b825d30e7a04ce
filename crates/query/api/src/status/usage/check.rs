//! `/api/v1/status/usage/check`: what dropping the series of some selectors would save, and who would lose them.
//!
//! 1. Each selector is divided by the metrics that it names or that have recent series of it.
//! 2. The series of each such metric are read, and counted by team.
//! 3. The rules and other readers of each metric lose input. So do the readers of what those rules record, and so on.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use config::norn::DROPPED_SERIES_MAX;
use model::labels::METRIC_NAME;
use model::{LabelSet, Matcher, Samples, TimeRange, TimestampMs};
use serde::Serialize;
use storage::{Queryable, SeriesSet, StorageError};

use super::format_selector;
use super::readers::{OtherReaders, ReaderEvidence, ShownRead, compute};
use super::rules::ReadingRule;
use crate::ApiError;
use crate::encoding::as_json;
use crate::encoding::json_writer::JsonWriter;
use crate::queries::{ignoring_usage, parse_drop_entry};
use crate::query_api::QueryApi;
use crate::reads::federate::select_request;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;

/// A series counts if it had a sample in this time, as in `norn_usage_series`.
const ACTIVE_MS: i64 = 300_000;
/// How many metrics one check reads.
const METRICS_MAX: usize = 20_000;

/// By metric: the selectors of its series that would be dropped.
type DroppedMetrics = BTreeMap<String, Vec<Vec<Matcher>>>;

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Saving {
    series: u64,
    samples_per_second: f64,
}

struct DropCheck {
    evidence: ReaderEvidence,
    dropped: DroppedMetrics,
    team_label: String,
    teams: BTreeMap<String, Saving>,
    /// About the selectors that save nothing.
    notes: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CheckJson<'a> {
    #[serde(serialize_with = "as_json::rfc3339", skip_serializing_if = "Option::is_none")]
    since: Option<TimestampMs>,
    team_label: &'a str,
    teams: Vec<TeamJson<'a>>,
    rules: Vec<Loss<'a, &'a ReadingRule>>,
    readers: Vec<Loss<'a, ShownRead<'a>>>,
    unknown: Vec<String>,
    notes: &'a [String],
}

#[derive(Serialize)]
struct TeamJson<'a> {
    team: &'a str,
    #[serde(flatten)]
    saving: Saving,
}

/// A rule or another reader, and the dropped or recorded metrics of which it would lose series.
#[derive(Serialize)]
struct Loss<'a, T> {
    #[serde(flatten)]
    loser: T,
    metrics: BTreeSet<&'a str>,
}

/// Checks the selectors of `match[]`. Reads count if they were `within` a duration, or at any time.
pub(crate) async fn check(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let texts = params.selector_texts();
    if texts.is_empty() || texts.len() > DROPPED_SERIES_MAX {
        return Err(ApiError::BadData(format!("give 1 to {DROPPED_SERIES_MAX} selectors in match[]")));
    }
    let parse = |text: &String| parse_drop_entry(text, "", false).map_err(|error| format!("{text}: {error}"));
    let entries = compute(move || texts.iter().map(parse).collect::<Result<Vec<_>, _>>()).await?;
    let entries = entries.map_err(ApiError::BadData)?;
    let evidence = ReaderEvidence::gather(&api, &params).await?;
    let team_label = api.team_label.clone();
    let mut check = DropCheck {
        evidence,
        dropped: BTreeMap::new(),
        team_label,
        teams: BTreeMap::new(),
        notes: Vec::new(),
    };
    for entry in entries {
        check.add_entry(&api, entry).await?;
    }
    check.count_savings(&api).await?;
    Ok(ApiResponse::new(METRICS_MAX, move |json| check.write(json)))
}

impl DropCheck {
    async fn add_entry(&mut self, api: &QueryApi, entry: drops::DropEntry) -> Result<(), ApiError> {
        let mut selector = entry.matchers;
        self.evidence.scope.caller.own().restrict(&mut selector);
        let mut metrics = BTreeSet::from_iter(self.evidence.list_metrics(api, &selector).await?);
        if metrics.is_empty() {
            self.notes.push(format!("{} matches no series of the last hour in this cluster", entry.text));
        }
        // A counter of errors may have no series yet, and still an alert.
        if let Some(naming) = selector.iter().find(|one| drops::names_metrics(std::slice::from_ref(one))) {
            let named =
                naming.literal_values().unwrap_or_else(|| self.evidence.rules.list_metrics().collect());
            let is_match =
                |metric: &&str| selector.iter().all(|one| *one.name != *METRIC_NAME || one.matches(metric));
            metrics.extend(named.into_iter().filter(is_match).map(str::to_owned));
        } else {
            metrics.extend(self.evidence.rules.list_asked_metrics(&selector).map(str::to_owned));
        }
        for metric in metrics.into_iter().filter(|metric| !drops::is_protected(metric)) {
            if self.evidence.rules.records(&metric) {
                let note = || {
                    format!(
                        "{metric} is recorded by a rule, and no entry drops such results: change that rule"
                    )
                };
                self.notes.extend(drops::names_metrics(&selector).then(note));
                continue;
            }
            self.dropped.entry(metric).or_default().push(selector.clone());
        }
        if self.dropped.len() > METRICS_MAX {
            return Err(ApiError::BadData(format!(
                "the selectors match over {METRICS_MAX} metrics: check fewer at once"
            )));
        }
        Ok(())
    }

    /// Reads one metric at a time, so that the memory is that of the largest.
    async fn count_savings(&mut self, api: &QueryApi) -> Result<(), ApiError> {
        let ReaderEvidence { scope, now_ms, .. } = &self.evidence;
        let range = TimeRange::new(*now_ms - ACTIVE_MS, *now_ms);
        for (metric, selectors) in &self.dropped {
            for (position, selector) in selectors.iter().enumerate() {
                let name = Matcher::equal(METRIC_NAME, metric.as_str());
                let request = select_request(&ignoring_usage(selector.iter().cloned().chain([name])), range);
                let request = storage::SelectRequest { wanted: storage::WantedSamples::All, ..request };
                let memory = api.queries.memory_of(&scope.caller);
                let select = async |data: Arc<dyn Queryable>| Ok(data.select(&request, &memory).await?);
                let series = api.queries.read(scope.clone(), select).await?;
                let counted = selectors[..position].to_vec();
                let label = self.team_label.clone();
                let mut teams = std::mem::take(&mut self.teams);
                let add = move || add_savings(&series, &counted, range, &label, &mut teams).map(|()| teams);
                self.teams = compute(add).await??;
            }
        }
        Ok(())
    }

    fn write(&self, json: &mut JsonWriter) {
        let others = self.evidence.index();
        let mut teams: Vec<_> =
            self.teams.iter().map(|(team, saving)| TeamJson { team, saving: *saving }).collect();
        teams.sort_by_key(|team| std::cmp::Reverse(team.saving.series));
        let mut unknown: Vec<String> = others.list_unknown().into_iter().map(str::to_owned).collect();
        if unknown.is_empty() {
            let unnoted = self.dropped.keys().filter(|metric| !others.knows_all(metric));
            unknown.extend(
                unnoted.map(|metric| format!("the name of {metric} is too long to note its readers")),
            );
        }
        if self.evidence.is_younger_than_asked() {
            unknown.push("reads have been counted for less than the time in within".to_owned());
        }
        let (rules, readers) = self.find_losses(&others);
        let since = self.evidence.since_ms();
        json.serialize(&CheckJson {
            since,
            team_label: &self.team_label,
            teams,
            rules,
            readers,
            unknown,
            notes: &self.notes,
        });
    }

    fn find_losses<'a>(
        &'a self,
        others: &OtherReaders<'a>,
    ) -> (Vec<Loss<'a, &'a ReadingRule>>, Vec<Loss<'a, ShownRead<'a>>>) {
        let index = &self.evidence.rules;
        let mut rules = BTreeMap::<usize, Loss<'a, &ReadingRule>>::new();
        let mut readers = BTreeMap::<(&str, &str), Loss<'a, ShownRead<'a>>>::new();
        let dropped = self
            .dropped
            .iter()
            .flat_map(|(metric, all)| all.iter().map(move |one| (metric.as_str(), one.clone())));
        let mut lost: VecDeque<(&str, Vec<Matcher>)> = dropped.collect();
        let mut followed = BTreeSet::new();
        while let Some((metric, series)) = lost.pop_front() {
            let series = &series;
            for input in index.find_inputs(metric, series) {
                let rule = &index.rules[input.rule];
                rules
                    .entry(input.rule)
                    .or_insert(Loss { loser: rule, metrics: BTreeSet::new() })
                    .metrics
                    .insert(metric);
                let changed = index
                    .find_changed(input, series)
                    .filter(|changed| followed.insert(format_selector(changed)));
                lost.extend(changed.map(|changed| (rule.name.as_str(), changed)));
            }
            for read in others.find_by_name(metric).into_iter().chain(others.find_by_labels(metric, series)) {
                let loss = readers
                    .entry((read.reader, read.tenant))
                    .or_insert(Loss { loser: read, metrics: BTreeSet::new() });
                loss.loser.last_read = loss.loser.last_read.max(read.last_read);
                loss.metrics.insert(metric);
            }
        }
        (rules.into_values().collect(), readers.into_values().collect())
    }
}

/// Adds the series that have not ended, except those that match one of the selectors that are `counted` already.
fn add_savings(
    set: &SeriesSet,
    counted: &[Vec<Matcher>],
    range: TimeRange,
    team_label: &str,
    teams: &mut BTreeMap<String, Saving>,
) -> Result<(), StorageError> {
    let matches = |selector: &[Matcher], labels: &LabelSet| {
        selector.iter().all(|one| one.matches(labels.get(&one.name)))
    };
    for series in
        set.series.iter().filter(|series| !counted.iter().any(|selector| matches(selector, &series.labels)))
    {
        let mut samples = Samples::default();
        series.samples.read(range, &mut samples)?;
        let times = &samples.timestamps;
        let Some(last) = times.len().checked_sub(1).filter(|last| !samples.value(*last).is_stale()) else {
            continue;
        };
        let interval_ms =
            if last == 0 { ACTIVE_MS as f64 } else { times[last].ms_since(times[0]) as f64 / last as f64 };
        let saving = teams.entry(series.labels.get(team_label).to_owned()).or_default();
        saving.series += 1;
        saving.samples_per_second += 1000.0 / interval_ms;
    }
    Ok(())
}
