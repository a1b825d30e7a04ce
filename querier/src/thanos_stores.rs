//! Thanos stores that queries read alongside Norn's clusters: sidecars, receivers, store gateways, and Queriers over them.
//!
//! 1. [`FollowedSource`] follows an entry of `norn.global.thanos`: where its stores are, and what each has (`endpoint`).
//! 2. A selector is sent to the stores that may have matching data (`select`). Replicas become one series by Thanos's own rule,
//!    so that a query gives the same result in Norn and Thanos (`samples`, `selection::merge_replicas`).
//! 3. [`ViewWithStores`] merges the result with Norn's data. A cluster that Norn holds is dropped from the stores' answers, or
//!    cut off at the time from which Norn holds it ([`HeldCluster`]), so that nothing is counted twice.
//!
//! Stores only send samples, so everything is evaluated here while there is a source.

mod endpoint;
mod samples;
mod select;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use api::Completeness;
use async_trait::async_trait;
use config::norn::{GlobalConfig, ThanosSource};
use futures::future::{try_join, try_join_all};
use model::{
    ErrorKind, LabelSet, Matcher, MetricMetadata, SeriesCardinality, SeriesExemplars, TimeRange, TimestampMs,
};
use proto::error::kind_of_status;
use proto::thanos::{self as wire, LabelNamesRequest, LabelValuesRequest, SeriesRequest};
use service::ServiceContext;
use storage::{
    ClusterRead, LabelRequest, LabelResponse, QueryMemory, QuerySeries, Queryable, SelectRequest, SeriesSet,
    ShardRead, StorageError,
};
use tonic::Response;

use self::endpoint::{FollowedSource, StoreEndpoint};
use self::select::strategy;
use crate::merge::{merge_values, truncate};
use crate::seams::{SamplePart, seamed};

/// Thanos endpoints whose series are read.
pub(crate) struct ThanosStores {
    sources: Arc<Vec<Arc<FollowedSource>>>,
    /// The time from which the local cluster's samples are used, if stores have older ones, ms.
    pub(crate) own_since_ms: Option<TimestampMs>,
}

/// A cluster that Norn holds.
#[derive(Clone, Debug)]
pub(crate) struct HeldCluster {
    /// The external labels of its series.
    pub(crate) external: BTreeMap<String, String>,
    /// Norn's samples are used from this time, and the stores' before it, ms; `None` to always use Norn's.
    pub(crate) since_ms: Option<TimestampMs>,
}

impl HeldCluster {
    fn is_of(&self, label: impl Fn(&str) -> Option<String>) -> bool {
        !self.external.is_empty()
            && self.external.iter().all(|(name, value)| label(name).as_ref() == Some(value))
    }
}

impl ThanosStores {
    /// Follows the sources of the configuration.
    ///
    /// # Errors
    /// A message that names the source and the certificate that is invalid.
    pub(crate) fn new(context: &ServiceContext, config: &GlobalConfig) -> Result<Self, String> {
        let follow = |config: &ThanosSource| {
            let source = Arc::new(FollowedSource::new(context, config.clone())?);
            let following = Arc::clone(&source).follow(context.shutdown());
            context.spawn(format!("thanos {}", config.name), following);
            Ok(source)
        };
        let sources = config.thanos.iter().map(follow).collect::<Result<Vec<_>, String>>()?;
        Ok(Self { sources: Arc::new(sources), own_since_ms: config.since_ms })
    }

    /// Returns once every store has answered or failed.
    pub(crate) async fn looked_at(&self) {
        for source in self.sources.iter() {
            source.looked_at().await;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// Returns a view that merges Norn's data with that of the stores.
    pub(crate) fn beside(
        &self,
        own: Arc<dyn Queryable>,
        held: Vec<HeldCluster>,
        completeness: Completeness,
    ) -> Arc<dyn Queryable> {
        Arc::new(ViewWithStores { own, sources: Arc::clone(&self.sources), held, completeness })
    }
}

/// A view of Norn's data together with that of Thanos stores.
struct ViewWithStores {
    own: Arc<dyn Queryable>,
    sources: Arc<Vec<Arc<FollowedSource>>>,
    held: Vec<HeldCluster>,
    completeness: Completeness,
}

const BEFORE_ALL_MS: TimestampMs = TimestampMs::MIN;
const AFTER_ALL_MS: TimestampMs = TimestampMs::MAX;

impl ViewWithStores {
    /// Returns the time range in which Norn's samples of a series are used.
    fn own_times(&self, labels: &LabelSet) -> TimeRange {
        let since_ms = self.held_of(labels).and_then(|held| held.since_ms);
        TimeRange::new(since_ms.unwrap_or(BEFORE_ALL_MS), AFTER_ALL_MS)
    }

    /// Returns the time range in which the stores' samples of a series are used; `None` for never.
    fn store_times(&self, labels: &LabelSet) -> Option<TimeRange> {
        match self.held_of(labels) {
            None => Some(TimeRange::ALL),
            Some(held) => held.since_ms.map(|since_ms| TimeRange::new(BEFORE_ALL_MS, since_ms - 1)),
        }
    }

    fn held_of(&self, labels: &LabelSet) -> Option<&HeldCluster> {
        self.held.iter().find(|held| held.is_of(|name| Some(labels.get(name).to_owned())))
    }

    /// Returns whether a store may have samples that would be used.
    fn may_have(&self, endpoint: &StoreEndpoint, matchers: &[Matcher], range: TimeRange) -> bool {
        let counts = |set: &wire::LabelSet| {
            let value = |name: &str| {
                let label = set.labels.iter().find(|label| label.name == name.as_bytes())?;
                String::from_utf8(label.value.clone()).ok()
            };
            let held = self.held.iter().find(|held| held.is_of(value));
            held.is_none_or(|held| held.since_ms.is_some_and(|since_ms| range.start < since_ms))
        };
        endpoint.may_have(matchers, range, counts)
    }

    /// Joins the series of Norn and of stores by their labels.
    fn join(&self, own: Vec<QuerySeries>, others: Vec<QuerySeries>) -> Vec<QuerySeries> {
        let mut all: BTreeMap<LabelSet, Vec<SamplePart>> = BTreeMap::new();
        for series in own {
            let times = self.own_times(&series.labels);
            all.entry(series.labels).or_default().push((times, series.samples));
        }
        for series in others {
            if let Some(times) = self.store_times(&series.labels) {
                all.entry(series.labels).or_default().push((times, series.samples));
            }
        }
        all.into_iter().map(|(labels, parts)| QuerySeries { labels, samples: seamed(parts) }).collect()
    }

    /// Asks all stores for a list.
    async fn list<T, F: Future<Output = Result<(Vec<T>, Vec<String>), tonic::Status>>>(
        &self,
        request: &LabelRequest,
        ask: impl Fn(Arc<FollowedSource>, String, Vec<wire::LabelMatcher>) -> F + Clone,
    ) -> Result<(Vec<Vec<T>>, Vec<String>), StorageError> {
        let everything = [Vec::new()];
        let selectors = if request.selectors.is_empty() { &everything[..] } else { &request.selectors[..] };
        let mut lists = Vec::new();
        let mut warnings = Vec::new();
        for source in self.sources.iter() {
            for matchers in selectors {
                let ask_one = |address: String| {
                    let asked = ask(Arc::clone(source), address.clone(), select::matchers(matchers));
                    async move {
                        let failed = |status: tonic::Status| {
                            source.error(&address, kind_of_status(&status), status.message())
                        };
                        asked.await.map_err(failed)
                    }
                };
                let may_have = |endpoint: &StoreEndpoint| self.may_have(endpoint, matchers, request.range);
                // Lists omit stores that do not answer, with a warning.
                let (found, missing) = source.ask_all(Completeness::Partial, may_have, ask_one).await?;
                warnings.extend(missing);
                for (values, reported) in found {
                    lists.push(values);
                    warnings.extend(reported);
                }
            }
        }
        Ok((lists, warnings))
    }
}

fn unreachable_store(reason: String) -> tonic::Status {
    proto::error::status(ErrorKind::Unavailable, reason)
}

/// Finishes a list; `own` is the one that Norn has.
fn listed<T: Ord>(
    own: LabelResponse<T>,
    mut others: Vec<Vec<T>>,
    warnings: Vec<String>,
    limit: Option<usize>,
) -> LabelResponse<T> {
    let LabelResponse { values, warnings: mut all_warnings } = own;
    others.push(values);
    let mut values = merge_values(others);
    all_warnings.extend(warnings);
    if truncate(&mut values, limit) && !all_warnings.iter().any(|warning| warning == api::TRUNCATED) {
        all_warnings.push(api::TRUNCATED.to_owned());
    }
    LabelResponse { values, warnings: all_warnings }
}

#[async_trait]
impl Queryable for ViewWithStores {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let select = |source: &Arc<FollowedSource>| {
            let source = Arc::clone(source);
            async move {
                let may_have =
                    |endpoint: &StoreEndpoint| self.may_have(endpoint, &request.matchers, request.range);
                let times = |labels: &LabelSet| self.store_times(labels);
                source.select(request, may_have, times, self.completeness, memory).await
            }
        };
        let others = try_join_all(self.sources.iter().map(select));
        let (mut set, others) = try_join(self.own.select(request, memory), others).await?;
        let mut all = Vec::new();
        for found in others {
            set.warnings.extend(found.warnings);
            all.extend(found.series);
        }
        set.series = self.join(std::mem::take(&mut set.series), all);
        let series_max = request.series_limit.unwrap_or(usize::MAX).min(self.series_max());
        if set.series.len() > series_max {
            return Err(StorageError::too_many_series(series_max));
        }
        Ok(set)
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        let start = request.range.start;
        let end = request.range.end;
        let ask = async |source: Arc<FollowedSource>, address: String, matchers| {
            let mut client = source.client(&address).map_err(unreachable_store)?;
            let strategy = strategy(Completeness::Partial).into();
            let request = LabelNamesRequest {
                start: start.0,
                end: end.0,
                matchers,
                partial_response_strategy: strategy,
                without_replica_labels: source.config.replica_labels.clone(),
                ..LabelNamesRequest::default()
            };
            let answer = client.label_names(request).await.map(Response::into_inner)?;
            let is_kept = |name: &String| !source.config.replica_labels.contains(name);
            Ok((answer.names.into_iter().filter(is_kept).collect(), answer.warnings))
        };
        let (own, (others, warnings)) =
            try_join(self.own.label_names(request), self.list(request, ask)).await?;
        Ok(listed(own, others, warnings, request.limit))
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        let start = request.range.start;
        let end = request.range.end;
        let ask = async |source: Arc<FollowedSource>, address: String, matchers| {
            if source.config.replica_labels.iter().any(|label| label == name) {
                return Ok((Vec::new(), Vec::new()));
            }
            let mut client = source.client(&address).map_err(unreachable_store)?;
            let strategy = strategy(Completeness::Partial).into();
            let request = LabelValuesRequest {
                label: name.to_owned(),
                start: start.0,
                end: end.0,
                matchers,
                partial_response_strategy: strategy,
                ..LabelValuesRequest::default()
            };
            let answer = client.label_values(request).await.map(Response::into_inner)?;
            Ok((answer.values, answer.warnings))
        };
        let own = self.own.label_values(name, request);
        let (own, (others, warnings)) = try_join(own, self.list(request, ask)).await?;
        Ok(listed(own, others, warnings, request.limit))
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        let min_time = request.range.start;
        let max_time = request.range.end;
        let ask = async |source: Arc<FollowedSource>, address: String, matchers| {
            let mut client = source.client(&address).map_err(unreachable_store)?;
            let request = SeriesRequest {
                min_time: min_time.0,
                max_time: max_time.0,
                matchers,
                skip_chunks: true,
                partial_response_strategy: strategy(Completeness::Partial).into(),
                ..SeriesRequest::default()
            };
            let mut stream = client.series(request).await?.into_inner();
            let mut found = Vec::new();
            let mut warnings = Vec::new();
            let dropped: Vec<&str> = source.config.replica_labels.iter().map(String::as_str).collect();
            while let Some(message) = stream.message().await? {
                use wire::series_response::Result as Content;
                let series = match message.result {
                    Some(Content::Series(series)) => vec![series],
                    Some(Content::Batch(batch)) => batch.series,
                    Some(Content::Warning(warning)) => {
                        warnings.push(warning);
                        continue;
                    }
                    None => continue,
                };
                for one in series {
                    let labels = select::labels(&one.labels);
                    let labels = labels.map_err(|reason| proto::error::status(ErrorKind::Corrupt, reason))?;
                    found.push(labels.without(&dropped));
                }
            }
            Ok((found, warnings))
        };
        let (own, (mut others, warnings)) =
            try_join(self.own.series(request), self.list(request, ask)).await?;
        let counts = |labels: &LabelSet| {
            self.store_times(labels).is_some_and(|times| !times.intersect(&request.range).is_empty())
        };
        others.iter_mut().for_each(|list| list.retain(counts));
        Ok(listed(own, others, warnings, request.limit))
    }

    async fn metadata(&self, family: Option<&str>) -> Result<LabelResponse<MetricMetadata>, StorageError> {
        self.own.metadata(family).await
    }

    async fn cardinality(&self, entries_max: usize) -> Result<SeriesCardinality, StorageError> {
        self.own.cardinality(entries_max).await
    }

    async fn exemplars(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<SeriesExemplars>, StorageError> {
        self.own.exemplars(request).await
    }

    fn series_max(&self) -> usize {
        self.own.series_max()
    }

    fn reads(&self) -> Vec<ShardRead> {
        self.own.reads()
    }

    fn cluster_reads(&self, selects: &[SelectRequest]) -> Vec<ClusterRead> {
        self.own.cluster_reads(selects)
    }
}
