//! Many sources as one: the [`Queryable`] of a query that reads more than the own cluster.
//!
//! 1. `pruning` decides for each source whether it is asked. An announcement is only a guess, which the source confirms.
//! 2. The sources are asked at the same time. One that does not answer is an error, or a warning where that is allowed.
//! 3. `merge` makes one set of their series, by where each came from, and `lists` one list. Limits apply to the total.
//! 4. `partitions` lets clusters evaluate their parts, and `changes` joins their marks for the result cache.
//!
//! Not here: how a source is reached (`sources`), and which sources a query has (`clusters`).

mod changes;
mod lists;
mod merge;
mod partitions;
mod pruning;

use std::collections::BTreeSet;
use std::sync::Arc;

use api::Completeness;
use async_trait::async_trait;
use futures::future::{BoxFuture, try_join_all};
use model::labels::quote;
use model::{ErrorKind, LabelSet, MetricMetadata, SeriesCardinality, SeriesExemplars, TenantScope};
use storage::{
    ClusterRead, DataChanges, DataMark, LabelRequest, LabelResponse, QueryMemory, Queryable, SelectRequest,
    SeriesPartition, SeriesSet, ShardRead, StorageError,
};

use self::pruning::{FanOutMember, Need, Verdict};
use crate::local::queryable::PartSet;
use crate::sources::same_labels::{alike_warnings, are_alike};
use crate::sources::{
    HeldCluster, Listed, PARTIAL_RESULT, Selection, SeriesList, Source, SourceSeries, coarsest, is_missing,
    partial_warning,
};

/// The sources of one query.
#[derive(Clone)]
pub(crate) struct FanOut {
    members: Vec<Arc<FanOutMember>>,
    options: Arc<FanOutOptions>,
}

/// What a fan-out knows besides its sources.
pub(crate) struct FanOutOptions {
    /// All clusters of Norn that the querier knows, whether the query reads them or not.
    pub(crate) clusters: Arc<[HeldCluster]>,
    /// The maximum number of series of a selector.
    pub(crate) series_max: usize,
    pub(crate) completeness: Completeness,
    /// A requested name that no cluster has.
    pub(crate) unknown: Option<String>,
    pub(crate) unserved: UnservedClusters,
    /// The warnings that hold whatever is read.
    pub(crate) warnings: Vec<String>,
    /// Whether lists of label values may include those that a missing cluster has announced for its own series. Those
    /// values come from the series of all tenants.
    pub(crate) shows_own_values: bool,
    /// The label values by which spokes and the stores of Thanos are known. `None` in a request of another querier, which may know
    /// more clusters than this one.
    pub(crate) further_values: Option<BTreeSet<String>>,
}

impl FanOutOptions {
    /// Returns whether a requested cluster is not among the sources. Only a select or a list reports that.
    fn lacks_cluster(&self) -> bool {
        self.unknown.is_some() || !self.unserved.names.is_empty() || self.unserved.own.is_some()
    }
}

/// The clusters that another querier has asked for, and that this one does not know. Each counts as a missing source.
pub(crate) struct UnservedClusters {
    pub(crate) names: Vec<String>,
    /// Set if the own cluster is to be read, but not known yet. No response may lack that one.
    pub(crate) own: Option<session::UnknownState>,
    pub(crate) completeness: Completeness,
}

impl UnservedClusters {
    /// Returns a warning for each.
    ///
    /// # Errors
    /// If there is one, and the response may not lack it.
    pub(crate) fn excuse(&self, kind: ReadKind) -> Result<Vec<String>, StorageError> {
        if let Some(unknown) = self.own {
            return Err(unknown.into());
        }
        let excuse = |name: &String| {
            let text = format!("cluster {}: it is not behind this querier any more", quote(name));
            let error = StorageError::new(ErrorKind::Unavailable, text);
            if kind.excuses(self.completeness, &error) { Ok(partial_warning(&error)) } else { Err(error) }
        };
        self.names.iter().map(excuse).collect()
    }
}

/// What is read, which decides whether a source may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadKind {
    Samples,
    /// A list is useful without some of its entries, so only a caller that cannot pass on warnings gets an error.
    List,
}

impl ReadKind {
    /// Returns whether an error of a source becomes a warning.
    pub(crate) fn excuses(self, completeness: Completeness, error: &StorageError) -> bool {
        let may_lack = match completeness {
            Completeness::Exact => false,
            Completeness::Strict => self == Self::List,
            Completeness::Partial => true,
        };
        may_lack && is_missing(error)
    }
}

/// A request to one source.
type SourceCall<'a, T> = dyn Fn(&'a dyn Source) -> BoxFuture<'a, Result<T, StorageError>> + Sync + 'a;

/// Fails if a query names an unknown cluster.
pub(crate) fn check_names(unknown: Option<&str>) -> Result<(), StorageError> {
    let Some(name) = unknown else { return Ok(()) };
    let text = format!("no cluster is called {}: correct the parameter clusters", quote(name));
    Err(StorageError::new(ErrorKind::Invalid, text))
}

/// Lists a label's values in one source. A missing cluster keeps the value of its external label in the list, and so do
/// the spokes that send to it. Grafana drops the warnings of a list, so its panels show a warning only if they still
/// ask for that cluster.
async fn list_values(
    source: &dyn Source,
    name: &str,
    request: &LabelRequest,
    options: &FanOutOptions,
) -> Listed<String> {
    let mut list = match source.label_values(name, request).await {
        // Some of its shards are missing. A querier over several clusters knows whose, and has added that value itself.
        Ok(list)
            if source.clusters().len() == 1
                && list.warnings.iter().any(|text| text.contains(PARTIAL_RESULT)) =>
        {
            list
        }
        Err(error) if ReadKind::List.excuses(source.completeness(), &error) => {
            LabelResponse { values: Vec::new(), warnings: vec![partial_warning(&error)] }
        }
        response => return response,
    };
    let wanted = Selection::from_list(request);
    for known in source.clusters() {
        list.values.extend(wanted.iter().find_map(|one| known.selected_value(name, one)).cloned());
        if options.shows_own_values {
            list.values.extend(wanted.iter().flat_map(|one| known.selected_own_values(name, one)));
        }
    }
    Ok(list)
}

impl FanOut {
    /// Where sources of one origin have samples with equal timestamps, the earlier source wins.
    pub(crate) fn new(sources: Vec<Arc<dyn Source>>, options: FanOutOptions) -> Self {
        let is_alone = sources.len() == 1;
        let members = sources.into_iter().map(|source| Arc::new(FanOutMember::new(source, is_alone)));
        Self { members: members.collect(), options: Arc::new(options) }
    }

    /// Returns the members that are expected to have series.
    fn needed(&self, wanted: &[Selection]) -> Vec<&Arc<FanOutMember>> {
        self.members.iter().filter(|member| member.need(wanted, &self.options) == Need::Ask).collect()
    }

    /// Asks all sources that may have series; returns their responses in order, and warnings for those that are missing.
    /// Without selections, all are asked.
    async fn ask<'a, T: Send>(
        &'a self,
        wanted: &[Selection],
        kind: ReadKind,
        call: &SourceCall<'a, T>,
    ) -> Result<(Vec<T>, Vec<String>), StorageError> {
        check_names(self.options.unknown.as_deref())?;
        let unserved = self.options.unserved.excuse(kind)?;
        let mut calls = Vec::with_capacity(self.members.len());
        for member in &self.members {
            calls.push(async move {
                if let Verdict::Skip { warnings } = member.verdict(wanted, &self.options).await? {
                    return Ok((None, warnings));
                }
                match call(member.source.as_ref()).await {
                    Ok(response) => Ok((Some(response), Vec::new())),
                    Err(error) if kind.excuses(member.source.completeness(), &error) => {
                        member.note_missing(&error);
                        Ok((None, vec![partial_warning(&error)]))
                    }
                    Err(error) => Err(error),
                }
            });
        }
        let (responses, warnings): (Vec<_>, Vec<_>) = try_join_all(calls).await?.into_iter().unzip();
        Ok((responses.into_iter().flatten().collect(), [unserved, warnings.concat()].concat()))
    }

    /// Returns a warning for each group of needed clusters that have the same external labels.
    fn warn_of_alike(&self, wanted: &[Selection]) -> Vec<String> {
        alike_warnings(self.needed(wanted).into_iter().flat_map(|member| member.clusters()))
    }

    /// Selects from all sources, without merging.
    async fn find(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<SourceSeries, StorageError> {
        let wanted = Selection::from_selects(std::slice::from_ref(request));
        let mut warnings = self.warn_of_alike(&wanted);
        let mut request = request.clone();
        if !warnings.is_empty() {
            // Intervals of two clusters cannot be merged as replicas.
            request.resolution.preferred_ms = 0;
        }
        let (responses, missing) =
            self.ask(&wanted, ReadKind::Samples, &|source| source.select(&request, memory)).await?;
        warnings.extend(missing);
        let mut all = SourceSeries { lists: Vec::new(), warnings, memory: memory.empty(), coarse: None };
        for response in responses {
            all.lists.extend(response.lists);
            all.warnings.extend(response.warnings);
            all.memory.absorb(response.memory);
            all.coarse = coarsest(all.coarse, response.coarse);
        }
        Ok(all)
    }

    fn check_total(&self, request: &SelectRequest, series: usize) -> Result<(), StorageError> {
        let series_max = request.series_limit.unwrap_or(usize::MAX).min(self.options.series_max);
        if series > series_max { Err(StorageError::too_many_series(series_max)) } else { Ok(()) }
    }

    /// Selects series without decoding them, for the querier of another cluster. A label set that occurs in several
    /// clusters is returned once for each: only the calling querier knows all clusters, and can decide how to merge
    /// them.
    pub(crate) async fn select_parts(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<PartSet, StorageError> {
        let wanted = Selection::from_selects(std::slice::from_ref(request));
        if are_alike(self.needed(&wanted).into_iter().flat_map(|member| member.clusters())) {
            let text = "clusters with the same external labels are asked for one by one: update the querier that asks";
            return Err(StorageError::new(ErrorKind::LimitExceeded, text));
        }
        let SourceSeries { lists, mut warnings, memory, coarse } = self.find(request, memory).await?;
        let encoded = lists.into_iter().map(|(_, list)| match list {
            SeriesList::Encoded(series) => Ok(series),
            SeriesList::Readable(_) => Err(StorageError::new(
                ErrorKind::Internal,
                "only clusters of Norn are served to other clusters",
            )),
        });
        let series = merge::side_by_side(encoded.collect::<Result<_, _>>()?, memory.work_pool()).await?;
        self.check_total(request, series.chunk_by(|a, b| a.labels == b.labels).count())?;
        warnings.extend(self.warnings());
        Ok(PartSet { series, warnings, memory, coarse })
    }
}

#[async_trait]
impl Queryable for FanOut {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let found = self.find(request, memory).await?;
        // Such a caller cannot pass on the warning, and a merge of replicas may lose the samples of one cluster.
        let refusal = match self.options.completeness {
            Completeness::Exact => {
                self.warn_of_alike(&Selection::from_selects(std::slice::from_ref(request)))
            }
            Completeness::Strict | Completeness::Partial => Vec::new(),
        };
        let refusal = (!refusal.is_empty()).then(|| refusal.join("; "));
        let set = merge::by_origin(found, request, Arc::clone(&self.options.clusters), refusal).await?;
        self.check_total(request, set.series.len())?;
        Ok(set)
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        let longer = lists::one_more(request);
        let wanted = Selection::from_list(request);
        let responses = self.ask(&wanted, ReadKind::List, &|source| source.label_names(&longer)).await?;
        Ok(lists::merged(responses, request.limit))
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        let longer = lists::one_more(request);
        let wanted = Selection::from_list(request);
        let responses = self
            .ask(&wanted, ReadKind::List, &|source| {
                Box::pin(list_values(source, name, &longer, &self.options))
            })
            .await?;
        Ok(lists::merged(responses, request.limit))
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        let longer = lists::one_more(request);
        let wanted = Selection::from_list(request);
        let responses = self.ask(&wanted, ReadKind::List, &|source| source.series(&longer)).await?;
        Ok(lists::merged(responses, request.limit))
    }

    async fn metadata(&self, family: Option<&str>) -> Result<LabelResponse<MetricMetadata>, StorageError> {
        Ok(lists::merged(self.ask(&[], ReadKind::List, &|source| source.metadata(family)).await?, None))
    }

    async fn exemplars(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<SeriesExemplars>, StorageError> {
        let wanted = Selection::from_list(request);
        let mut found =
            lists::joined(self.ask(&wanted, ReadKind::List, &|source| source.exemplars(request)).await?);
        found.values.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(found)
    }

    async fn cardinality(&self, entries_max: usize) -> Result<SeriesCardinality, StorageError> {
        check_names(self.options.unknown.as_deref())?;
        self.options.unserved.excuse(ReadKind::Samples)?;
        let sources = || self.members.iter().map(|member| &member.source);
        // An unknown successor joins any choice of clusters, after the chosen ones.
        let clusters = sources().flat_map(|source| source.clusters());
        let is_one = clusters.filter(|known| !known.is_unknown_successor()).count() <= 1;
        let only = sources().find(|source| is_one && !source.clusters().is_empty());
        let Some(source) = sources().find(|source| source.is_own()).or(only) else {
            let text =
                "these statistics are about one cluster of Norn: choose it with the parameter clusters";
            return Err(StorageError::new(ErrorKind::NotFound, text));
        };
        source.cardinality(entries_max).await
    }

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        self.options.series_max
    }

    fn partitions_of(&self, selects: &[SelectRequest]) -> Vec<SeriesPartition> {
        partitions::partitions(self, selects).unwrap_or_default()
    }

    fn reads(&self) -> Vec<ShardRead> {
        self.members.iter().flat_map(|member| member.source.shard_reads()).collect()
    }

    fn warnings(&self) -> Vec<String> {
        let sources = self.members.iter().flat_map(|member| member.source.view_warnings());
        sources.chain(self.options.warnings.iter().cloned()).collect()
    }

    async fn changes(&self, since: &DataMark, selects: &[SelectRequest]) -> Option<DataChanges> {
        changes::since(self, since, selects).await
    }

    fn cluster_reads(&self, selects: &[SelectRequest]) -> Vec<ClusterRead> {
        if selects.is_empty() {
            return Vec::new();
        }
        let reads: Vec<ClusterRead> = self.members.iter().flat_map(|member| member.report(selects)).collect();
        // The own cluster with `remote_read` is no query over several clusters.
        let has_supplement_only = self.members.len() == 2 && reads.len() == 1;
        if has_supplement_only { Vec::new() } else { reads }
    }
}
