//! Reads from the heads led here, and evaluations over them.

mod select;

use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, StreamExt, TryStreamExt};
use head::{Head, HeadError, SelectionCache};
use model::{ErrorKind, Exemplar, SeriesCardinality, SeriesExemplars, TimeRange, TimestampMs};
use promql::Engine;
use proto::convert::{cardinality_to_wire, exemplars_to_wire, forms_to_wire, metadata_to_wire};
use proto::error::status;
use proto::selectors::{matchers_from_wire, selectors_from_wire};
use proto::store::scope::Of;
use proto::store::store_server::Store;
use proto::store::{
    CardinalityRequest, CardinalityResponse, ChangesRequest, ChangesResponse, EvaluateFrame, EvaluateRequest,
    ExemplarsRequest, ExemplarsResponse, LabelsRequest, LimitUseRequest, LimitUseResponse, MetadataRequest,
    MetadataResponse, Scope, SelectFrame, SelectRequest, SeriesResponse, Served, StringsResponse,
};
use selection::{ExternalLabels, FormReport, SelectOnlyStorage};
use service::WorkSize;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use self::select::HeadSelect;
use crate::evaluate::HeadsOfRequest;
use crate::limits::series_use::SeriesUse;
use crate::reads::{HeadRead, ReadAdmission};

/// How many heads one request reads at a time. Their series count against a query's memory only once they are read.
pub(crate) const HEADS_IN_FLIGHT_MAX: usize = 4;
/// The most entries of lists that are merged on an async thread.
const INLINE_ENTRIES_MAX: usize = 2048;
/// How many frames may wait for a slow reader.
const FRAMES_MAX: usize = 4;
/// The maximum number of series per select when the caller sets no limit.
const SERIES_MAX: usize = 5_000_000;

/// The maximum size of the cached label sets of all heads.
pub(crate) const SELECTION_CACHE_BYTES_MAX: u64 = 64 << 20;

/// The maximum length of each list in a head's cardinality statistics.
const CARDINALITY_ENTRIES_MAX: usize = 10_000;

/// The maximum bytes of exemplars per response.
const EXEMPLARS_BYTES_MAX: usize = 32 << 20;
/// The maximum size of an exemplar on the wire, without its labels.
const EXEMPLAR_OVERHEAD_BYTES: usize = 32;

/// gRPC service by which queriers read heads.
pub(crate) struct StoreService {
    pub(crate) reads: ReadAdmission,
    /// Evaluates parts of queries.
    pub(crate) engine: Engine,
    pub(crate) selections: Arc<SelectionCache>,
    pub(crate) series_use: Arc<SeriesUse>,
}

impl StoreService {
    /// Returns the heads of all shards that a request names, once they may be read.
    async fn heads(&self, scope: Option<Scope>) -> Result<Vec<HeadRead>, Status> {
        let Scope { of, catalogue_version, .. } = scope.unwrap_or_default();
        let shards = match of {
            Some(Of::Shard(shard)) => vec![shard],
            Some(Of::Shards(shards)) => shards.shards,
            _ => Vec::new(),
        };
        if !(1..=cluster::split::SHARDS_MAX).contains(&shards.len()) {
            return Err(status(ErrorKind::Invalid, "the request names no shard, or more than a cluster has"));
        }
        futures::future::try_join_all(
            shards.into_iter().map(|shard| self.reads.admit(shard, catalogue_version)),
        )
        .await
    }
}

fn head_status(error: HeadError) -> Status {
    status(error.kind(), error.to_string())
}

/// Runs CPU-bound work on a head as [`on`] does. Fails when the head no longer holds all samples from `from_ms` on: a window
/// that was dropped meanwhile is in blocks that the caller's view does not know.
pub(crate) async fn on_head<T: Send + 'static>(
    head: &Arc<Head>,
    from_ms: TimestampMs,
    size: WorkSize,
    work: impl FnOnce(&Head) -> Result<T, HeadError> + Send + 'static,
) -> Result<T, Status> {
    let checked = move |head: &Head| {
        let result = work(head)?;
        let dropped_until_ms = head.dropped_until_ms();
        if dropped_until_ms > from_ms {
            Err(HeadError::Stale { from_ms, dropped_until_ms })
        } else {
            Ok(result)
        }
    };
    on(head, size, checked).await
}

/// Runs CPU-bound work on a head; large work runs off the async threads.
async fn on<T: Send + 'static>(
    head: &Arc<Head>,
    size: WorkSize,
    work: impl FnOnce(&Head) -> Result<T, HeadError> + Send + 'static,
) -> Result<T, Status> {
    let head = Arc::clone(head);
    let result = size.run(move || work(&head)).await;
    let result =
        result.map_err(|error| status(ErrorKind::Internal, format!("reading the head failed: {error}")))?;
    result.map_err(head_status)
}

/// Runs the same work on each head, as [`on_head`] does.
async fn on_heads<T: Send + 'static>(
    heads: Vec<(Arc<Head>, TimestampMs, WorkSize)>,
    work: impl Fn(&Head) -> Result<T, HeadError> + Send + Sync + 'static,
) -> Result<Vec<T>, Status> {
    let work = Arc::new(work);
    let mut works = Vec::with_capacity(heads.len());
    for (head, from_ms, size) in heads {
        let work = Arc::clone(&work);
        works.push(async move { on_head(&head, from_ms, size, move |head| work(head)).await });
    }
    futures::stream::iter(works).buffered(HEADS_IN_FLIGHT_MAX).try_collect().await
}

/// Returns the main heads, for work on what they hold now, regardless of blocks.
fn whole(reads: &[HeadRead]) -> Vec<(Arc<Head>, TimestampMs, WorkSize)> {
    reads.iter().map(|read| (Arc::clone(&read.head), TimestampMs::MAX, WorkSize::Large)).collect()
}

fn served(reads: &[HeadRead]) -> Vec<Served> {
    reads.iter().map(HeadRead::served).collect()
}

/// Returns one sorted list over the main and the late heads of shards.
async fn listed<T, L>(
    reads: &[HeadRead],
    range: TimeRange,
    limit: Option<usize>,
    is_quick: impl Fn(&Head) -> bool,
    list: impl Fn(&Head) -> Result<L, HeadError> + Send + Sync + 'static,
) -> Result<L, Status>
where
    T: Clone + Ord,
    L: Deref<Target = [T]> + From<Vec<T>> + Send + 'static,
{
    let mut heads = Vec::with_capacity(reads.len());
    for read in reads {
        heads.push((Arc::clone(&read.head), read.from_ms, WorkSize::small_if(is_quick(&read.head))));
        heads.extend(
            read.late_heads(range)?.into_iter().map(|late| (late, TimestampMs::MAX, WorkSize::Large)),
        );
    }
    let mut lists = on_heads(heads, list).await?;
    if lists.len() == 1 {
        return Ok(lists.remove(0));
    }
    let size = WorkSize::small_if(lists.iter().map(|list| list.len()).sum::<usize>() <= INLINE_ENTRIES_MAX);
    let merge = move || {
        // Most values of a label are in every shard.
        lists.dedup_by(|next, last| **next == **last);
        let mut all: Vec<&T> = lists.iter().flat_map(|list| list.iter()).collect();
        all.sort();
        all.dedup();
        L::from(all.into_iter().take(limit.unwrap_or(usize::MAX)).cloned().collect::<Vec<T>>())
    };
    size.run(merge)
        .await
        .map_err(|error| status(ErrorKind::Internal, format!("merging lists failed: {error}")))
}

fn limit_of(limit: u64) -> Option<usize> {
    (limit > 0).then_some(limit as usize)
}

#[tonic::async_trait]
impl Store for StoreService {
    type SelectStream = Pin<Box<dyn Stream<Item = Result<SelectFrame, Status>> + Send>>;
    type EvaluateStream = Pin<Box<dyn Stream<Item = Result<EvaluateFrame, Status>> + Send>>;

    async fn select(&self, request: Request<SelectRequest>) -> Result<Response<Self::SelectStream>, Status> {
        let request = request.into_inner();
        let matchers = matchers_from_wire(&request.matchers).await?;
        let reads = self.heads(request.scope).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let heads = reads.iter().map(|read| read.heads(range)).collect::<Result<_, _>>()?;
        let (frames, stream) = mpsc::channel(FRAMES_MAX);
        let select = HeadSelect {
            selections: Arc::clone(&self.selections),
            matchers: Arc::new(matchers),
            range,
            newest_only: request.newest_only,
            limit: limit_of(request.series_limit).unwrap_or(SERIES_MAX),
            frames,
        };
        // The response itself drives the work, since a task of its own would wake another thread.
        let work = futures::stream::once(select.send(reads, heads)).filter_map(|()| std::future::ready(None));
        Ok(Response::new(Box::pin(futures::stream::select(work, ReceiverStream::new(stream)))))
    }

    async fn evaluate(
        &self,
        request: Request<EvaluateRequest>,
    ) -> Result<Response<Self::EvaluateStream>, Status> {
        let EvaluateRequest { scope, fragment, external_labels, series_limit, former_labels, compares_forms } =
            request.into_inner();
        let former = former_labels.into_iter().map(|label| (label.name, label.value));
        let engine = self.engine.for_rules(scope.as_ref().is_some_and(|scope| scope.for_rule));
        let heads = Arc::new(self.heads(scope).await?);
        let forms = Arc::new(FormReport::new(compares_forms));
        let data = HeadsOfRequest {
            forms: Arc::clone(&forms),
            heads: Arc::clone(&heads),
            selections: Arc::clone(&self.selections),
            external: Arc::new(
                ExternalLabels::new(&external_labels.into_iter().collect()).with_former(former),
            ),
            series_max: limit_of(series_limit).unwrap_or(SERIES_MAX),
        };
        // The caller sees at once that this replica answers, so a long evaluation does not make it ask other replicas.
        let frames = async move {
            let evaluated = engine.evaluate_fragment(Arc::new(SelectOnlyStorage(data)), &fragment).await;
            let frames = evaluated.map_err(|error| status(error.kind(), error.to_string()))?;
            let mut frames = frames.unwrap_or_default();
            let last = EvaluateFrame {
                frame: frames.pop().unwrap_or_default(),
                served: served(&heads),
                forms: Some(forms_to_wire(forms.take())),
            };
            let frames = frames.into_iter().map(|frame| EvaluateFrame { frame, ..EvaluateFrame::default() });
            Ok(frames.chain([last]).map(Ok).collect::<Vec<_>>())
        };
        let frames = futures::stream::once(frames);
        let frames =
            frames.flat_map(|frames| futures::stream::iter(frames.unwrap_or_else(|error| vec![Err(error)])));
        Ok(Response::new(Box::pin(frames)))
    }

    async fn label_names(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<StringsResponse>, Status> {
        let request = request.into_inner();
        let selectors = selectors_from_wire(&request.selectors).await?;
        let form = request.form();
        let reads = self.heads(request.scope).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let limit = limit_of(request.limit);
        let is_quick = |head: &Head| head.lists_quickly(None, &selectors);
        let wanted = selectors.clone();
        let list = move |head: &Head| head.label_names(&wanted, range, limit);
        let values = listed(&reads, range, limit, is_quick, list).await?;
        Ok(Response::new(StringsResponse::new(&values, form, served(&reads))))
    }

    async fn label_values(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<StringsResponse>, Status> {
        let request = request.into_inner();
        let selectors = selectors_from_wire(&request.selectors).await?;
        let form = request.form();
        let reads = self.heads(request.scope).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let limit = limit_of(request.limit);
        let is_quick = |head: &Head| head.lists_quickly(Some(&request.name), &selectors);
        let selections = Arc::clone(&self.selections);
        let (name, wanted) = (request.name.clone(), selectors.clone());
        let list = move |head: &Head| selections.label_values(head, &name, &wanted, range, limit);
        let values = listed(&reads, range, limit, is_quick, list).await?;
        Ok(Response::new(StringsResponse::new(&values, form, served(&reads))))
    }

    async fn series(&self, request: Request<LabelsRequest>) -> Result<Response<SeriesResponse>, Status> {
        let request = request.into_inner();
        let selectors = selectors_from_wire(&request.selectors).await?;
        let form = request.form();
        let reads = self.heads(request.scope).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let limit = limit_of(request.limit);
        let is_quick = |head: &Head| matches!(selectors.as_slice(), [one] if head.selects_quickly(one));
        let selections = Arc::clone(&self.selections);
        let wanted = selectors.clone();
        let list = move |head: &Head| selections.series(head, &wanted, range, limit);
        let series = listed(&reads, range, limit, is_quick, list).await?;
        Ok(Response::new(SeriesResponse::new(&series, form, served(&reads))))
    }

    async fn metadata(
        &self,
        request: Request<MetadataRequest>,
    ) -> Result<Response<MetadataResponse>, Status> {
        let request = request.into_inner();
        let reads = self.heads(request.scope).await?;
        let family = (!request.family.is_empty()).then_some(request.family.as_str());
        let metadata = reads
            .iter()
            .flat_map(|read| read.head.metadata(family))
            .map(|entry| metadata_to_wire(&entry))
            .collect();
        Ok(Response::new(MetadataResponse { metadata, served: served(&reads) }))
    }

    async fn cardinality(
        &self,
        request: Request<CardinalityRequest>,
    ) -> Result<Response<CardinalityResponse>, Status> {
        let request = request.into_inner();
        let reads = self.heads(request.scope).await?;
        reads.iter().try_for_each(|read| read.check_shard_map(TimestampMs::now()))?;
        let entries_max = (request.entries_max as usize).min(CARDINALITY_ENTRIES_MAX);
        let mut cardinality = SeriesCardinality::default();
        for part in on_heads(whole(&reads), move |head| Ok(head.cardinality(entries_max))).await? {
            cardinality.merge(part);
        }
        cardinality.metrics.truncate(entries_max);
        cardinality.pairs.truncate(entries_max);
        let served = served(&reads);
        Ok(Response::new(CardinalityResponse { served, ..cardinality_to_wire(cardinality) }))
    }

    async fn limit_use(
        &self,
        request: Request<LimitUseRequest>,
    ) -> Result<Response<LimitUseResponse>, Status> {
        let LimitUseRequest { scope, values_max } = request.into_inner();
        let reads = self.heads(scope).await?;
        reads.iter().try_for_each(|read| read.check_shard_map(TimestampMs::now()))?;
        let values_max = (values_max as usize).min(CARDINALITY_ENTRIES_MAX);
        let mut all = LimitUseResponse::default();
        for read in &reads {
            let series_use = Arc::clone(&self.series_use);
            let shard = read.shard();
            let part =
                on(&read.head, WorkSize::Large, move |head| Ok(series_use.respond(shard, head, values_max)))
                    .await?;
            all.label = part.label;
            all.series += part.series;
            all.values.extend(part.values);
            all.is_total_reached |= part.is_total_reached;
        }
        Ok(Response::new(LimitUseResponse { served: served(&reads), ..all }))
    }

    async fn changes(&self, request: Request<ChangesRequest>) -> Result<Response<ChangesResponse>, Status> {
        let ChangesRequest { scope, since } = request.into_inner();
        let heads = self.heads(scope).await?;
        Ok(Response::new(ChangesResponse { shards: heads.iter().map(|read| read.changes(&since)).collect() }))
    }

    async fn exemplars(
        &self,
        request: Request<ExemplarsRequest>,
    ) -> Result<Response<ExemplarsResponse>, Status> {
        let request = request.into_inner();
        let selectors = selectors_from_wire(&request.selectors).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let reads = self.heads(request.scope).await?;
        reads.iter().try_for_each(|read| read.check_shard_map(range.end))?;
        let found = on_heads(whole(&reads), move |head| Ok(head.exemplars(&selectors, range))).await?;
        let found: Vec<SeriesExemplars> = found.into_iter().flatten().collect();
        let exemplar_bytes = |exemplar: &Exemplar| exemplar.labels.as_bytes().len() + EXEMPLAR_OVERHEAD_BYTES;
        let series_bytes = |series: &SeriesExemplars| {
            let exemplars: usize = series.exemplars.iter().map(exemplar_bytes).sum();
            series.labels.as_bytes().len() + EXEMPLAR_OVERHEAD_BYTES + exemplars
        };
        let bytes: usize = found.iter().map(series_bytes).sum();
        if bytes > EXEMPLARS_BYTES_MAX {
            let text = format!(
                "exemplars take {bytes} bytes, more than {EXEMPLARS_BYTES_MAX}: ask for a shorter range"
            );
            return Err(status(ErrorKind::LimitExceeded, text));
        }
        let served = served(&reads);
        Ok(Response::new(ExemplarsResponse { served, ..exemplars_to_wire(&found) }))
    }
}
