//! The stores as one query reads them: which are asked, and which of their samples are used.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Completeness, Reach};
use async_trait::async_trait;
use futures::future::try_join_all;
use model::{LabelSet, Matcher, TimeRange, TimestampMs};
use selection::SeriesSelector;
use storage::{ClusterRead, QueryMemory, QuerySeries, SelectRequest, SeriesSet, StorageError};

use super::endpoint::{FollowedSource, StoreEndpoint};
use crate::clusters::ClusterUsage;
use crate::seams::{SamplePart, seamed};

/// A cluster that Norn holds.
#[derive(Clone, Debug)]
pub(crate) struct HeldCluster {
    /// The external labels of its series.
    pub(crate) external: BTreeMap<String, String>,
    /// Norn's samples are used from this time, and the stores' before it, ms; `None` to never use the stores'.
    pub(crate) since_ms: Option<TimestampMs>,
}

impl HeldCluster {
    fn has(&self, labels: &LabelSet) -> bool {
        !self.external.is_empty() && self.external.iter().all(|(name, value)| labels.get(name) == value)
    }

    /// Returns whether a store with these labels may have series of this cluster.
    fn may_be_in(&self, store: &LabelSet) -> bool {
        self.external.iter().all(|(name, value)| ["", value].contains(&store.get(name)))
    }

    /// Returns the time range in which the stores' samples are used.
    fn past(&self) -> Option<TimeRange> {
        self.since_ms.map(|since_ms| TimeRange::new(TimestampMs::MIN, since_ms - 1))
    }

    /// Returns whether a range reaches back into the samples that stores have of it.
    fn begins_within(&self, range: TimeRange) -> bool {
        self.since_ms.is_some_and(|since_ms| range.start < since_ms)
    }
}

/// A source as one query reads it.
pub(super) struct QueriedSource {
    pub(super) source: Arc<FollowedSource>,
    /// Whether the query wants all that it has. Otherwise it wants only the past of chosen clusters of Norn.
    is_chosen: bool,
    usage: ClusterUsage,
}

/// All sources as one query reads them. Clones share the statistics.
#[derive(Clone)]
pub(super) struct QueriedStores {
    pub(super) sources: Arc<[QueriedSource]>,
    held: Arc<[HeldCluster]>,
    completeness: Completeness,
}

impl QueriedStores {
    pub(super) fn new(sources: &[Arc<FollowedSource>], held: Vec<HeldCluster>, reach: &Reach) -> Self {
        let queried = |source: &Arc<FollowedSource>| QueriedSource {
            source: Arc::clone(source),
            is_chosen: reach.clusters.is_empty() || reach.clusters.contains(&source.config.name),
            usage: ClusterUsage::default(),
        };
        Self {
            sources: sources.iter().map(queried).collect(),
            held: held.into(),
            completeness: reach.completeness,
        }
    }

    fn held_of(&self, labels: &LabelSet) -> Option<&HeldCluster> {
        self.held.iter().find(|held| held.has(labels))
    }

    /// Returns the time range in which a source's samples of a series are used; `None` for never.
    pub(super) fn times(&self, source: &QueriedSource, labels: &LabelSet) -> Option<TimeRange> {
        match self.held_of(labels) {
            None => source.is_chosen.then_some(TimeRange::ALL),
            Some(held) => held.past(),
        }
    }

    /// Returns the label sets of a store under which it may have samples that would be used.
    fn label_sets<'a>(
        &'a self,
        source: &'a QueriedSource,
        endpoint: &'a StoreEndpoint,
        (matchers, range): (&'a [Matcher], TimeRange),
    ) -> impl Iterator<Item = &'a LabelSet> {
        endpoint.label_sets(matchers, range).filter(move |set| match self.held_of(set) {
            Some(held) => held.begins_within(range),
            None => {
                source.is_chosen
                    || self.held.iter().any(|held| held.begins_within(range) && held.may_be_in(set))
            }
        })
    }

    /// Returns whether a store may have samples that would be used.
    pub(super) fn may_have(
        &self,
        source: &QueriedSource,
        endpoint: &StoreEndpoint,
        wanted: (&[Matcher], TimeRange),
    ) -> bool {
        self.label_sets(source, endpoint, wanted).next().is_some()
    }

    /// Returns what a source is asked for a list: the selector itself, or that of each chosen cluster's past.
    pub(super) fn listed_by(
        &self,
        source: &QueriedSource,
        matchers: &[Matcher],
        range: TimeRange,
    ) -> Vec<(Vec<Matcher>, TimeRange)> {
        if source.is_chosen {
            return vec![(matchers.to_vec(), range)];
        }
        let past = |held: &HeldCluster| {
            let range = range.intersect(&held.past()?);
            let labels =
                held.external.iter().map(|(name, value)| Matcher::equal(name.as_str(), value.as_str()));
            (!range.is_empty()).then(|| (matchers.iter().cloned().chain(labels).collect(), range))
        };
        self.held.iter().filter_map(past).collect()
    }

    /// Returns the label sets of a source's stores that some selects read.
    fn read_from(&self, source: &QueriedSource, selects: &[SelectRequest]) -> Vec<LabelSet> {
        let mut sets = Vec::new();
        for endpoint in source.source.endpoints().iter() {
            for select in selects {
                sets.extend(self.label_sets(source, endpoint, (&select.matchers, select.range)).cloned());
            }
        }
        sets
    }

    /// Returns the label sets of all stores that some selects read. `None` when a series may have samples in both
    /// Norn and a store.
    pub(super) fn apart_from_norn(&self, selects: &[SelectRequest]) -> Option<Vec<LabelSet>> {
        let crosses = |held: &HeldCluster, select: &SelectRequest| {
            let accepts = |matcher: &Matcher| {
                held.external.get(&*matcher.name).is_none_or(|value| matcher.matches(value))
            };
            held.begins_within(select.range) && select.matchers.iter().all(accepts)
        };
        if self.held.iter().any(|held| selects.iter().any(|select| crosses(held, select))) {
            return None;
        }
        Some(self.sources.iter().flat_map(|source| self.read_from(source, selects)).collect())
    }

    /// Reports each source's part in a query with these selects.
    pub(super) fn reads(&self, selects: &[SelectRequest]) -> impl Iterator<Item = ClusterRead> {
        self.sources.iter().map(|source| ClusterRead {
            name: source.source.config.name.clone(),
            evaluator: format!("thanos {:?}", source.source.config.name),
            left_out: self
                .read_from(source, selects)
                .is_empty()
                .then(|| "none of its stores has such samples".to_owned()),
            missing: source.usage.missing(),
            bytes: source.usage.bytes(),
            took: source.usage.took(),
        })
    }

    /// Adds the series of the stores to Norn's, and joins those with equal labels.
    pub(super) fn join(&self, own: Vec<QuerySeries>, others: Vec<QuerySeries>) -> Vec<QuerySeries> {
        let mut all: BTreeMap<LabelSet, Vec<SamplePart>> = BTreeMap::new();
        for series in own {
            let since_ms = self.held_of(&series.labels).and_then(|held| held.since_ms);
            let times = TimeRange::new(since_ms.unwrap_or(TimestampMs::MIN), TimestampMs::MAX);
            all.entry(series.labels).or_default().push((times, series.samples));
        }
        for series in others {
            // A select has cut them to their times.
            all.entry(series.labels).or_default().push((TimeRange::ALL, series.samples));
        }
        all.into_iter().map(|(labels, parts)| QuerySeries { labels, samples: seamed(parts) }).collect()
    }
}

#[async_trait]
impl SeriesSelector for QueriedStores {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let mut selects = Vec::new();
        for source in self.sources.iter() {
            let may_have = |endpoint: &StoreEndpoint| {
                self.may_have(source, endpoint, (&request.matchers, request.range))
            };
            let times = |labels: &LabelSet| self.times(source, labels);
            let terms = (self.completeness, &source.usage);
            selects.push(source.usage.timed(source.source.select(request, may_have, times, terms, memory)));
        }
        let mut set = SeriesSet::default();
        for found in try_join_all(selects).await? {
            set.warnings.extend(found.warnings);
            set.series.extend(found.series);
        }
        Ok(SeriesSet { series: self.join(Vec::new(), set.series), ..set })
    }
}
