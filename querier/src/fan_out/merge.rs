//! Merges the series of several sources by where they came from. Series with equal labels are:
//!
//! | from | their labels | result |
//! |---|---|---|
//! | one origin | any | one series: replicas by Thanos's rule, and each holder in its own time range |
//! | several | carry the external labels of a cluster | copies of that cluster's series, as by federation: one series |
//! | several | name no cluster | different series: each gets the label [`ORIGIN_LABEL`], and the response warns |

use std::collections::BTreeMap;
use std::sync::Arc;

use model::labels::quote;
use model::{ErrorCause, ErrorKind, ErrorReason, LabelSet, Samples, TimeRange, TimestampMs};
use promql::ORIGIN_LABEL;
use selection::{
    ExternalLabels, PartSeries, ReplicaDedup, SeriesKind, ending_at, merge_replicas, merge_series, seamed,
};
use service::WorkLength;
use storage::{
    MemoryReservation, QuerySeries, SelectRequest, SeriesSamples, SeriesSet, StorageError, WorkPool,
};

use crate::sources::decoded::{DecodedSamples, SAMPLE_BYTES};
use crate::sources::{HeldCluster, OriginRole, SeriesList, SeriesOrigin, SourceSeries};

fn not_merged(error: impl Into<ErrorCause>) -> StorageError {
    StorageError::from_reason(
        ErrorKind::Internal,
        ErrorReason::with_context("series of clusters were not merged", error),
    )
}

/// Sorts lists into one, in which equal labels stay separate series.
pub(super) async fn side_by_side(
    mut lists: Vec<Vec<PartSeries>>,
    pool: WorkPool,
) -> Result<Vec<PartSeries>, StorageError> {
    lists.retain(|list| !list.is_empty());
    if lists.len() <= 1 {
        return Ok(lists.pop().unwrap_or_default());
    }
    let sort = move || {
        let mut all: Vec<PartSeries> = lists.into_iter().flatten().collect();
        all.sort_by(|a, b| a.labels.cmp(&b.labels));
        all
    };
    WorkLength::Long.run_in(pool, sort).await.map_err(not_merged)
}

/// Merges the responses to a select. `clusters` are all that the querier knows.
///
/// # Errors
/// With the text of `refusal`, if two clusters with the same external labels have the same series.
pub(super) async fn by_origin(
    found: SourceSeries,
    request: &SelectRequest,
    clusters: Arc<[HeldCluster]>,
    refusal: Option<String>,
) -> Result<SeriesSet, StorageError> {
    let SourceSeries { lists, mut warnings, memory, coarse } = found;
    let mut readable = Vec::with_capacity(lists.len());
    for (origin, list) in lists {
        let series = match list {
            SeriesList::Encoded(series) => {
                merge_series(vec![series], &ExternalLabels::default(), &[], memory.work_pool()).await?
            }
            SeriesList::Readable(series) => series,
        };
        readable.extend((!series.is_empty()).then_some((origin, series)));
    }
    let kind = SeriesKind::from(request.aggregate);
    let mut merger =
        SeriesMerger { range: request.range, kind, clusters, refusal, memory, apart: None, differing: None };
    let size = WorkLength::short_if(readable.len() <= 1);
    let merged = size
        .run_in(merger.memory.work_pool(), move || merger.merge(readable).map(|series| (series, merger)))
        .await;
    let (series, SeriesMerger { memory, apart, differing, .. }) = merged.map_err(not_merged)??;
    warnings.extend(apart.into_iter().chain(differing));
    Ok(SeriesSet { series, warnings, memory: Some(Arc::new(memory)), coarse })
}

/// One holder's samples of a series.
type SeriesCopy<'a> = (&'a SeriesOrigin, QuerySeries);

/// The merge of one select.
struct SeriesMerger {
    range: TimeRange,
    kind: SeriesKind,
    clusters: Arc<[HeldCluster]>,
    /// Set if replicas may not be merged, with the reason.
    refusal: Option<String>,
    /// Grows by the samples that are decoded.
    memory: MemoryReservation,
    /// The warning about the first series that were kept apart.
    apart: Option<String>,
    /// The warning about the first copies whose samples differ.
    differing: Option<String>,
}

impl SeriesMerger {
    fn merge(
        &mut self,
        mut lists: Vec<(SeriesOrigin, Vec<QuerySeries>)>,
    ) -> Result<Vec<QuerySeries>, StorageError> {
        if let [(origin, series)] = lists.as_mut_slice()
            && origin.times == TimeRange::ALL
        {
            return Ok(std::mem::take(series));
        }
        let mut all: Vec<SeriesCopy<'_>> = Vec::new();
        for (origin, series) in &mut lists {
            let origin = &*origin;
            all.extend(series.drain(..).map(|series| (origin, series)));
        }
        // Stable, so that copies keep the order of their sources.
        all.sort_by(|(_, a), (_, b)| a.labels.cmp(&b.labels));
        let mut merged = Vec::with_capacity(all.len());
        for copies in all.chunk_by(|(_, a), (_, b)| a.labels == b.labels) {
            match copies {
                [(origin, series)] if origin.times == TimeRange::ALL => merged.push(series.clone()),
                _ => self.merge_copies(copies, &mut merged)?,
            }
        }
        if self.apart.is_some() {
            merged.sort_by(|a, b| a.labels.cmp(&b.labels));
        }
        Ok(merged)
    }

    /// Adds the series that copies with equal labels stand for.
    fn merge_copies(
        &mut self,
        copies: &[SeriesCopy<'_>],
        merged: &mut Vec<QuerySeries>,
    ) -> Result<(), StorageError> {
        let labels = copies[0].1.labels.clone();
        let mut origins: BTreeMap<&str, Vec<&SeriesCopy<'_>>> = BTreeMap::new();
        copies.iter().for_each(|copy| origins.entry(&copy.0.name).or_default().push(copy));
        let mut samples =
            origins.values().map(|copies| self.merge_origin(copies)).collect::<Result<Vec<_>, _>>()?;
        if samples.len() == 1 {
            merged.push(QuerySeries { labels, samples: samples.remove(0) });
            return Ok(());
        }
        let title = |name: &&str| if name.is_empty() { "this one".to_owned() } else { quote(name) };
        let names = || origins.keys().map(title).collect::<Vec<_>>().join(" and ");
        let is_foreign = copies.iter().any(|(origin, _)| origin.role == OriginRole::Foreign);
        if is_foreign || self.clusters.iter().any(|cluster| cluster.has(&labels)) {
            let replicas = self.decode(&samples, TimeRange::ALL)?;
            let are_equal = replicas
                .iter()
                .enumerate()
                .all(|(at, one)| replicas[..at].iter().all(|other| agree(one, other)));
            if !are_equal {
                self.differing.get_or_insert_with(|| {
                    format!(
                        "clusters {} have different samples of {labels}, so they are merged as replicas",
                        names()
                    )
                });
            }
            let dedup = if are_equal { ReplicaDedup::Chain } else { ReplicaDedup::Penalty };
            let samples = merge_replicas(replicas, dedup, self.kind);
            merged.push(QuerySeries {
                labels,
                samples: SeriesSamples::new(DecodedSamples { samples, _memory: None }),
            });
            return Ok(());
        }
        self.apart.get_or_insert_with(|| {
            format!(
                "clusters {} each have a series {labels}, so the label {ORIGIN_LABEL} tells them apart: give each cluster \
                 an external label that no series has",
                names()
            )
        });
        for (name, samples) in origins.keys().zip(samples) {
            merged.push(QuerySeries { labels: with_origin(&labels, name), samples });
        }
        Ok(())
    }

    /// Joins the copies of one origin.
    fn merge_origin(&mut self, copies: &[&SeriesCopy<'_>]) -> Result<SeriesSamples, StorageError> {
        if let Some(refusal) = self.refusal.as_ref().filter(|_| has_replicas(copies)) {
            let text = format!("{refusal} (both have {})", copies[0].1.labels);
            return Err(StorageError::new(ErrorKind::Unavailable, text));
        }
        let mut replicas: BTreeMap<(TimestampMs, TimestampMs), Vec<SeriesSamples>> = BTreeMap::new();
        let mut supplements = Vec::new();
        for (SeriesOrigin { times, role, .. }, series) in copies.iter().copied() {
            let samples = series.samples.clone();
            match role {
                OriginRole::Cluster => replicas.entry((times.start, times.end)).or_default().push(samples),
                OriginRole::Supplement | OriginRole::Foreign => supplements.push((*times, samples)),
            }
        }
        let mut parts = Vec::with_capacity(replicas.len() + supplements.len());
        for ((start_ms, end_ms), mut copies) in replicas {
            let times = TimeRange::new(start_ms, end_ms);
            parts.push((
                times,
                if copies.len() == 1 { copies.remove(0) } else { self.merge_replicas(&copies, times)? },
            ));
        }
        parts.extend(supplements);
        Ok(seamed(parts))
    }

    /// Merges replicas by Thanos's rule. `times` is the range in which they are used.
    fn merge_replicas(
        &mut self,
        copies: &[SeriesSamples],
        times: TimeRange,
    ) -> Result<SeriesSamples, StorageError> {
        let mut samples = merge_replicas(self.decode(copies, times)?, ReplicaDedup::Penalty, self.kind);
        // Another cluster continues from there; a copy that itself continues another must keep its beginning.
        let is_first = times.start <= self.range.start && times.end < self.range.end;
        if self.kind == SeriesKind::Counter
            && is_first
            && let Some(last_ms) = samples.timestamps.last()
            && let Some(raw_value) = value_at(copies, *last_ms)?
        {
            samples = ending_at(&samples, raw_value);
        }
        Ok(SeriesSamples::new(DecodedSamples { samples, _memory: None }))
    }

    /// Decodes the samples that the select needs of a time range; returns the copies in the order of their first samples.
    fn decode(&mut self, copies: &[SeriesSamples], times: TimeRange) -> Result<Vec<Samples>, StorageError> {
        let mut decoded = Vec::with_capacity(copies.len());
        for copy in copies {
            let mut samples = Samples::default();
            copy.read(self.range.intersect(&times), &mut samples)?;
            self.memory.grow(samples.len() as u64 * SAMPLE_BYTES)?;
            decoded.push(samples);
        }
        decoded.sort_by_key(|samples| samples.timestamps.first().copied());
        Ok(decoded)
    }
}

/// Returns whether two clusters of Norn have a copy for the same time.
fn has_replicas(copies: &[&SeriesCopy<'_>]) -> bool {
    let clusters = copies.iter().filter(|(origin, _)| origin.role == OriginRole::Cluster);
    let mut times: Vec<TimeRange> = clusters.map(|(origin, _)| origin.times).collect();
    times.sort_by_key(|times| times.start);
    times.windows(2).any(|pair| pair[1].start <= pair[0].end)
}

fn with_origin(labels: &LabelSet, origin: &str) -> LabelSet {
    labels.to_builder().set(ORIGIN_LABEL, origin).build()
}

/// Returns whether one copy has all samples of the other, in the time that both cover.
fn agree(one: &Samples, other: &Samples) -> bool {
    let span =
        |samples: &Samples| Some(TimeRange::new(*samples.timestamps.first()?, *samples.timestamps.last()?));
    let Some(both) = span(one).zip(span(other)).map(|(a, b)| a.intersect(&b)).filter(|both| !both.is_empty())
    else {
        return true;
    };
    let is_within = |part: &Samples, whole: &Samples| {
        let mut shared = (0..part.len()).filter(|at| both.contains(part.timestamps[*at])).peekable();
        let is_there = |at: usize| {
            let found = whole.timestamps.binary_search(&part.timestamps[at]);
            found.is_ok_and(|found| whole.value(found).is_same(&part.value(at)))
        };
        shared.peek().is_some() && shared.all(is_there)
    };
    is_within(one, other) || is_within(other, one)
}

/// Returns the value at `time_ms` of the first copy that has a sample at that time.
fn value_at(copies: &[SeriesSamples], time_ms: TimestampMs) -> Result<Option<f64>, StorageError> {
    for copy in copies {
        let mut samples = Samples::default();
        copy.read(TimeRange::new(time_ms, time_ms), &mut samples)?;
        if let Some(value) = samples.floats.first().filter(|value| !value.is_nan()) {
            return Ok(Some(*value));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_agree_when_one_has_all_that_the_other_has_meanwhile() {
        let samples = |points: &[(i64, f64)]| {
            let mut samples = Samples::default();
            points.iter().for_each(|(time_ms, value)| samples.push(TimestampMs(*time_ms), *value));
            samples
        };
        let original = samples(&[(10, 1.0), (20, 2.0), (30, 3.0)]);
        let cases: [(&[(i64, f64)], bool); 7] = [
            (&[], true),
            (&[(10, 1.0), (30, 3.0)], true),
            (&[(0, 0.0), (20, 2.0)], true),
            (&[(30, 3.0), (40, 4.0)], true),
            (&[(20, 7.0)], false),
            (&[(15, 1.0)], false),
            (&[(11, 1.0), (21, 2.0), (31, 3.0)], false),
        ];
        for (copy, expected) in cases {
            assert_eq!(agree(&original, &samples(copy)), expected, "{copy:?}");
            assert_eq!(agree(&samples(copy), &original), expected, "{copy:?}");
        }
    }
}
