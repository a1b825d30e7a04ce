//! Clusters with the same external labels, whose series cannot be told apart. One mirrors the other ([`leave_one`]), or
//! continues where the other ended ([`set_times`]); else both are read, and their series are merged as replicas ([`merge`]).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use model::labels::quote;
use model::{ErrorKind, LabelSet, Samples, SharedSort as _, TimeRange, TimestampMs};
use selection::{
    ExternalLabels, PartSeries, ReplicaDedup, SeriesKind, ending_at, merge_replicas, merge_series,
};
use storage::{MemoryReservation, QuerySeries, SampleSource, SelectRequest, StorageError};

use super::known::KnownCluster;
use super::watch::{EntryHealth, WatchedStatus};
use crate::seams::{DecodedSamples, SAMPLE_BYTES, SamplePart, seamed};

/// Among entries that mirror one another, keeps the clusters of the first that answers. `mirror_of` holds, for each entry, the
/// name of the entry that it mirrors.
pub(super) fn leave_one(
    ways: &mut [Vec<KnownCluster>],
    entries: &[(&str, WatchedStatus)],
    mirror_of: &[Option<&str>],
) {
    for (mirrored, (name, _)) in entries.iter().enumerate() {
        let mirrors = (0..entries.len()).filter(|entry| mirror_of[*entry] == Some(*name));
        let all: Vec<usize> = std::iter::once(mirrored).chain(mirrors).collect();
        let is_live = |entry: &usize| matches!(entries[*entry].1.health, EntryHealth::Live);
        let chosen = all.iter().copied().find(is_live).unwrap_or(mirrored);
        let held = entries[chosen].1.clusters.clone();
        for other in all.into_iter().filter(|entry| *entry != chosen) {
            ways[other].retain(|known| {
                // A cluster that never announced its labels is taken to be the same, as configured.
                let has_same = |one: &KnownCluster| one.external == known.external;
                known.ready && held.as_ref().is_some_and(|held| !held.iter().any(has_same))
            });
        }
    }
}

/// Sets the time range in which each cluster's samples are used, for clusters that share external labels. Each cluster comes
/// with its configured start time.
pub(super) fn set_times<'a>(clusters: impl Iterator<Item = (&'a mut KnownCluster, Option<TimestampMs>)>) {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (known, since_ms) in clusters.filter(|(known, _)| known.ready) {
        groups.entry(known.external.clone()).or_default().push((known, since_ms));
    }
    for group in groups.into_values().filter(|group| group.len() > 1) {
        let starts: BTreeSet<Option<TimestampMs>> = group.iter().map(|(_, since_ms)| *since_ms).collect();
        for (known, since_ms) in group {
            // No other cluster covers the time before the first one.
            let since_ms_here = since_ms.filter(|_| starts.first() != Some(&since_ms));
            let until_ms = starts.range((Excluded(since_ms), Unbounded)).next().copied().flatten();
            known.since_ms = known.since_ms.max(since_ms_here);
            known.until_ms = match (known.until_ms, until_ms) {
                (Some(one), Some(other)) => Some(one.min(other)),
                (one, other) => one.or(other),
            };
        }
    }
}

/// Clusters that have the same external labels.
pub(super) struct AlikeClusters<'a> {
    pub(super) external: &'a BTreeMap<String, String>,
    /// Each with the name of its entry.
    members: Vec<(&'a str, &'a KnownCluster)>,
}

/// Returns the clusters that share external labels. Each comes with the name of its entry.
pub(super) fn alike<'a>(
    clusters: impl Iterator<Item = (&'a str, &'a KnownCluster)>,
) -> Vec<AlikeClusters<'a>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (entry, known) in clusters.filter(|(_, known)| known.ready) {
        groups.entry(&known.external).or_default().push((entry, known));
    }
    let groups = groups.into_iter().filter(|(_, members)| members.len() > 1);
    groups.map(|(external, members)| AlikeClusters { external, members }).collect()
}

impl AlikeClusters<'_> {
    /// Returns a warning that names the clusters merged as replicas, if there are any.
    pub(super) fn warning(&self) -> Option<String> {
        let mut replicas: BTreeMap<Option<TimestampMs>, Vec<String>> = BTreeMap::new();
        for (entry, known) in &self.members {
            replicas.entry(known.since_ms).or_default().push(quote(entry));
        }
        let names = replicas.into_values().find(|names| names.len() > 1)?.join(" and ");
        Some(format!(
            "clusters {names} have the same external labels, so their series are merged as replicas: give each cluster a label \
             of its own in global.external_labels, or set mirror_of or since for one of them"
        ))
    }
}

/// The time range in which a cluster's samples are used, when another cluster has the same external labels.
pub(super) struct CountedSpan {
    external: BTreeMap<String, String>,
    times: TimeRange,
}

impl CountedSpan {
    pub(super) fn new(known: &KnownCluster) -> Self {
        Self { external: known.external.clone(), times: known.times() }
    }

    fn has(&self, labels: &LabelSet) -> bool {
        self.external.iter().all(|(name, value)| labels.get(name) == value)
    }
}

/// Merges answers. For each answer, `counted` says which of its series other answers may also contain.
pub(super) async fn merge(
    answers: Vec<Vec<PartSeries>>,
    counted: Vec<Vec<CountedSpan>>,
    request: &SelectRequest,
    mut memory: MemoryReservation,
) -> Result<(Vec<QuerySeries>, MemoryReservation), StorageError> {
    let mut lists = Vec::with_capacity(answers.len());
    for answer in answers {
        lists.push(merge_series(vec![answer], &ExternalLabels::default(), &[]).await?);
    }
    let range = request.range;
    let kind = SeriesKind::from(request.aggregate);
    let merged = tokio::task::spawn_blocking(move || {
        let series = join(lists.into_iter().zip(counted), range, kind, &mut memory)?;
        Ok((series, memory))
    });
    merged.await.map_err(|error| {
        StorageError::with_source(ErrorKind::Internal, "series of clusters were not merged", error)
    })?
}

fn join(
    lists: impl Iterator<Item = (Vec<QuerySeries>, Vec<CountedSpan>)>,
    range: TimeRange,
    kind: SeriesKind,
    memory: &mut MemoryReservation,
) -> Result<Vec<QuerySeries>, StorageError> {
    /// The copies of one series.
    #[derive(Default)]
    struct SeriesCopies {
        /// Keyed by the time range in which they are used.
        replicas: BTreeMap<(TimestampMs, TimestampMs), Vec<Arc<dyn SampleSource>>>,
        /// Copies from clusters with other external labels.
        federated: Vec<SamplePart>,
    }
    let mut all: BTreeMap<LabelSet, SeriesCopies> = BTreeMap::new();
    for (list, counted) in lists {
        for QuerySeries { labels, samples } in list {
            let times = counted.iter().find(|one| one.has(&labels)).map(|one| one.times);
            let copies = all.entry(labels).or_default();
            match times {
                Some(TimeRange { start, end }) => {
                    copies.replicas.entry((start, end)).or_default().push(samples);
                }
                None => copies.federated.push((TimeRange::ALL, samples)),
            }
        }
    }
    let mut series = Vec::with_capacity(all.len());
    for (labels, SeriesCopies { replicas, federated }) in all {
        let mut parts = Vec::with_capacity(replicas.len() + federated.len());
        for ((start_ms, end_ms), mut copies) in replicas {
            let times = TimeRange::new(start_ms, end_ms);
            let samples = match copies.len() {
                1 => copies.remove(0),
                _ => as_one(&copies, range, times, kind, memory)?,
            };
            parts.push((times, samples));
        }
        parts.extend(federated);
        series.push(QuerySeries { labels, samples: seamed(parts) });
    }
    Ok(series)
}

/// Merges replicas by Thanos's rule. `times` is the range in which they are used.
fn as_one(
    copies: &[Arc<dyn SampleSource>],
    range: TimeRange,
    times: TimeRange,
    kind: SeriesKind,
    memory: &mut MemoryReservation,
) -> Result<Arc<dyn SampleSource>, StorageError> {
    let mut replicas = Vec::with_capacity(copies.len());
    for copy in copies {
        let mut samples = Samples::default();
        copy.read(range.intersect(&times), &mut samples)?;
        memory.grow(samples.len() as u64 * SAMPLE_BYTES)?;
        replicas.push(samples);
    }
    replicas.sort_shared_by_key(|samples| samples.timestamps.first().copied());
    let mut samples = merge_replicas(replicas, ReplicaDedup::Penalty, kind);
    // Another cluster continues from there; a copy that itself continues another must keep its beginning.
    let is_first = times.start <= range.start && times.end < range.end;
    if kind == SeriesKind::Counter
        && is_first
        && let Some(last_ms) = samples.timestamps.last()
        && let Some(shown) = shown_at(copies, *last_ms)?
    {
        samples = ending_at(&samples, shown);
    }
    Ok(Arc::new(DecodedSamples { samples, _memory: None }))
}

/// Returns the value at `time_ms` of the first copy that has a sample at that time.
fn shown_at(copies: &[Arc<dyn SampleSource>], time_ms: TimestampMs) -> Result<Option<f64>, StorageError> {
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

    fn known(cluster: &str) -> KnownCluster {
        let external = [("cluster".to_owned(), cluster.to_owned())].into();
        KnownCluster { uuid: cluster.to_owned(), ready: true, external, ..KnownCluster::default() }
    }

    #[test]
    fn of_mirrors_the_first_one_that_answers_is_read() {
        let reported = |health: EntryHealth, clusters: &[&str]| {
            let clusters = clusters.iter().map(|cluster| known(cluster)).collect();
            WatchedStatus { health, clusters: Some(Arc::new(clusters)), ..WatchedStatus::default() }
        };
        let away = || EntryHealth::Away { reason: "gone".into() };
        let never = || WatchedStatus { health: away(), ..WatchedStatus::default() };
        let cases: [(WatchedStatus, WatchedStatus, [&[&str]; 2]); 6] = [
            (
                reported(EntryHealth::Live, &["eu", "us"]),
                reported(EntryHealth::Live, &["eu"]),
                [&["eu", "us"], &[]],
            ),
            (reported(away(), &["eu", "us"]), reported(EntryHealth::Live, &["eu"]), [&["us"], &["eu"]]),
            (reported(away(), &["eu"]), reported(away(), &["eu"]), [&["eu"], &[]]),
            (reported(EntryHealth::Live, &["eu"]), never(), [&["eu"], &[]]),
            (never(), reported(EntryHealth::Live, &["eu"]), [&[], &["eu"]]),
            (
                reported(EntryHealth::Live, &["eu"]),
                reported(EntryHealth::Live, &["eu", "asia"]),
                [&["eu"], &["asia"]],
            ),
        ];
        for (first, second, expected) in cases {
            let entries = [("a", first), ("b", second)];
            let way = |(name, status): &(&str, WatchedStatus)| match &status.clusters {
                Some(clusters) => clusters.to_vec(),
                None => vec![KnownCluster { uuid: format!("me/{name}"), ..KnownCluster::default() }],
            };
            let mut ways: Vec<_> = entries.iter().map(way).collect();
            leave_one(&mut ways, &entries, &[None, Some("a")]);
            let left: Vec<Vec<&str>> =
                ways.iter().map(|way| way.iter().map(|known| known.uuid.as_str()).collect()).collect();
            assert_eq!(left, expected);
        }
    }

    #[test]
    fn one_cluster_goes_on_where_the_other_ended() {
        let mut clusters = [known("eu"), known("eu"), known("eu"), known("us")];
        set_times(clusters.iter_mut().zip([
            Some(TimestampMs(20)),
            None,
            Some(TimestampMs(10)),
            Some(TimestampMs(5)),
        ]));
        let times: Vec<_> = clusters.iter().map(|known| (known.since_ms, known.until_ms)).collect();
        assert_eq!(
            times,
            [
                (Some(TimestampMs(20)), None),
                (None, Some(TimestampMs(10))),
                (Some(TimestampMs(10)), Some(TimestampMs(20))),
                (None, None)
            ]
        );
        let [newest, oldest, ..] = &clusters;
        assert!(
            newest.may_have(&[], TimeRange::from_ms(0, 20))
                && !newest.may_have(&[], TimeRange::from_ms(0, 19))
        );
        assert!(
            oldest.may_have(&[], TimeRange::from_ms(9, 20))
                && !oldest.may_have(&[], TimeRange::from_ms(10, 20))
        );
        let found = alike(clusters.iter().map(|known| ("entry", known)));
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].warning(), None);
    }

    #[test]
    fn clusters_that_count_at_the_same_times_are_named() {
        let clusters = [known("eu"), known("us"), known("eu")];
        let found = alike(["a", "b", "c"].into_iter().zip(&clusters));
        let warnings: Vec<_> = found.iter().filter_map(AlikeClusters::warning).collect();
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].starts_with("clusters \"a\" and \"c\" have the same"), "{warnings:?}");
    }
}
