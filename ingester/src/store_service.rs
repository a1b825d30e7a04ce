//! Reads from the heads led here, and evaluations over them.

use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use head::{Head, HeadError, HeadSelection, HeadSeries, SelectionCache};
use model::{ErrorKind, Exemplar, LabelSet, SeriesExemplars, TimeRange, TimestampMs};
use promql::Engine;
use proto::convert::{cardinality_to_wire, exemplars_to_wire, metadata_to_wire};
use proto::error::status;
use proto::frame::FrameBuilder;
use proto::selectors::{matchers_from_wire, selectors_from_wire};
use proto::store::scope::Of;
use proto::store::store_server::Store;
use proto::store::{
    CardinalityRequest, CardinalityResponse, ChangesRequest, ChangesResponse, EvaluateFrame, EvaluateRequest,
    ExemplarsRequest, ExemplarsResponse, LabelsRequest, LimitUseRequest, LimitUseResponse, MetadataRequest,
    MetadataResponse, Scope, SelectFrame, SelectRequest, SeriesResponse, StringsResponse,
};
use selection::{ExternalLabels, SelectOnlyStorage};
use service::WorkSize;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::evaluate::HeadsOfRequest;
use crate::limits::series_use::SeriesUse;
use crate::reads::{HeadRead, ReadAdmission};

/// How many bytes a frame gathers before it is sent.
const FRAME_BYTES: usize = 1 << 20;
/// How many frames may wait for a slow reader.
const FRAMES_MAX: usize = 4;
/// The maximum number of series per select when the caller sets no limit.
const SERIES_MAX: usize = 5_000_000;

/// The maximum size of the cached label sets of all heads.
pub(crate) const SELECTION_CACHE_BYTES_MAX: u64 = 64 << 20;

/// The maximum length of each list in a head's cardinality statistics.
const CARDINALITY_ENTRIES_MAX: usize = 10_000;

/// The maximum bytes of exemplars per answer.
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
    /// Returns the head of the shard that a request names, once it may be read.
    async fn head(&self, scope: Option<Scope>) -> Result<HeadRead, Status> {
        let Scope { of, catalogue_version, .. } = scope.unwrap_or_default();
        match of {
            Some(Of::Shard(shard)) => self.reads.admit(shard, catalogue_version).await,
            _ => Err(status(ErrorKind::Invalid, "the request names no shard")),
        }
    }

    /// Returns the heads of all shards that a request names.
    async fn heads(&self, scope: Option<Scope>) -> Result<Vec<HeadRead>, Status> {
        let Scope { of, catalogue_version, .. } = scope.unwrap_or_default();
        let shards = match of {
            Some(Of::Shard(shard)) => vec![shard],
            Some(Of::Shards(shards)) => shards.shards,
            _ => Vec::new(),
        };
        if shards.is_empty() || shards.len() > self.reads.shards.list().len() {
            let text = "the request names no shard, or one that this ingester does not have";
            return Err(status(ErrorKind::Invalid, text));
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

/// Returns a sorted list over the main and the late heads of a shard. `size` is that of the work on the main head.
async fn listed<T, L>(
    read: &HeadRead,
    range: TimeRange,
    limit: Option<usize>,
    size: WorkSize,
    list: impl Fn(&Head) -> Result<L, HeadError> + Send + 'static,
) -> Result<L, Status>
where
    T: Clone + Ord,
    L: Deref<Target = [T]> + From<Vec<T>> + Send + 'static,
{
    let late = read.late_heads(range)?;
    if late.is_empty() {
        return on_head(&read.head, read.from_ms, size, list).await;
    }
    let merge = move |main: &Head| {
        let mut all = list(main)?.to_vec();
        for head in &late {
            all.extend_from_slice(&list(head)?);
        }
        all.sort();
        all.dedup();
        all.truncate(limit.unwrap_or(usize::MAX));
        Ok(L::from(all))
    };
    on_head(&read.head, read.from_ms, WorkSize::Large, merge).await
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
        let read = self.head(request.scope).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let limit = limit_of(request.series_limit).unwrap_or(SERIES_MAX);
        let (frames, stream) = mpsc::channel(FRAMES_MAX);
        let heads = read.heads(range)?;
        let selections = Arc::clone(&self.selections);
        let matchers = Arc::new(matchers);
        let newest_only = request.newest_only;
        // The task ends when all is sent or the reader is gone. The reader merges the series of several heads.
        tokio::spawn(async move {
            let send_all = async {
                for (head, from_ms) in heads {
                    let size = WorkSize::small_if(head.selects_quickly(&matchers));
                    let selections = Arc::clone(&selections);
                    let matchers = Arc::clone(&matchers);
                    let begin = move |head: &Head| {
                        let selection =
                            selections.selection(head, &matchers, &LabelSet::empty(), range, from_ms)?;
                        Ok(if newest_only { selection.newest_only() } else { selection })
                    };
                    send_frames(&head, size, begin, limit, &frames).await?;
                }
                Ok(())
            };
            let sent: Result<(), Status> = send_all.await;
            let last = sent.map(|()| SelectFrame { served: vec![read.served()], ..SelectFrame::default() });
            // The reader may be gone.
            drop(frames.send(last).await);
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    async fn evaluate(
        &self,
        request: Request<EvaluateRequest>,
    ) -> Result<Response<Self::EvaluateStream>, Status> {
        let EvaluateRequest { scope, fragment, external_labels, series_limit, former_labels } =
            request.into_inner();
        let former = former_labels.into_iter().map(|label| (label.name, label.value));
        let engine = self.engine.for_rules(scope.as_ref().is_some_and(|scope| scope.for_rule));
        let heads = Arc::new(self.heads(scope).await?);
        let data = HeadsOfRequest {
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
            let served = heads.iter().map(HeadRead::served).collect();
            let last = EvaluateFrame { frame: frames.pop().unwrap_or_default(), served };
            let frames = frames.into_iter().map(|frame| EvaluateFrame { frame, served: Vec::new() });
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
        let read = self.head(request.scope).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let limit = limit_of(request.limit);
        let size = WorkSize::small_if(read.head.lists_quickly(None, &selectors));
        let values =
            listed(&read, range, limit, size, move |head| head.label_names(&selectors, range, limit)).await?;
        Ok(Response::new(StringsResponse::new(&values, form, vec![read.served()])))
    }

    async fn label_values(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<StringsResponse>, Status> {
        let request = request.into_inner();
        let selectors = selectors_from_wire(&request.selectors).await?;
        let form = request.form();
        let read = self.head(request.scope).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let limit = limit_of(request.limit);
        let size = WorkSize::small_if(read.head.lists_quickly(Some(&request.name), &selectors));
        let selections = Arc::clone(&self.selections);
        let values = listed(&read, range, limit, size, move |head| {
            selections.label_values(head, &request.name, &selectors, range, limit)
        })
        .await?;
        Ok(Response::new(StringsResponse::new(&values, form, vec![read.served()])))
    }

    async fn series(&self, request: Request<LabelsRequest>) -> Result<Response<SeriesResponse>, Status> {
        let request = request.into_inner();
        let selectors = selectors_from_wire(&request.selectors).await?;
        let form = request.form();
        let read = self.head(request.scope).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let limit = limit_of(request.limit);
        let size =
            WorkSize::small_if(matches!(selectors.as_slice(), [one] if read.head.selects_quickly(one)));
        let selections = Arc::clone(&self.selections);
        let list = move |head: &Head| selections.series(head, &selectors, range, limit);
        let series = listed(&read, range, limit, size, list).await?;
        Ok(Response::new(SeriesResponse::new(&series, form, vec![read.served()])))
    }

    async fn metadata(
        &self,
        request: Request<MetadataRequest>,
    ) -> Result<Response<MetadataResponse>, Status> {
        let request = request.into_inner();
        let read = self.head(request.scope).await?;
        let family = (!request.family.is_empty()).then_some(request.family.as_str());
        let metadata = read.head.metadata(family).iter().map(metadata_to_wire).collect();
        Ok(Response::new(MetadataResponse { metadata, served: vec![read.served()] }))
    }

    async fn cardinality(
        &self,
        request: Request<CardinalityRequest>,
    ) -> Result<Response<CardinalityResponse>, Status> {
        let request = request.into_inner();
        let read = self.head(request.scope).await?;
        let entries_max = (request.entries_max as usize).min(CARDINALITY_ENTRIES_MAX);
        // Cardinality describes what the head holds now, regardless of blocks.
        let cardinality = on_head(&read.head, TimestampMs::MAX, WorkSize::Large, move |head| {
            Ok(head.cardinality(entries_max))
        })
        .await?;
        let served = vec![read.served()];
        Ok(Response::new(CardinalityResponse { served, ..cardinality_to_wire(cardinality) }))
    }

    async fn limit_use(
        &self,
        request: Request<LimitUseRequest>,
    ) -> Result<Response<LimitUseResponse>, Status> {
        let LimitUseRequest { scope, values_max } = request.into_inner();
        let read = self.head(scope).await?;
        let series_use = Arc::clone(&self.series_use);
        let shard = read.shard();
        let values_max = (values_max as usize).min(CARDINALITY_ENTRIES_MAX);
        let answer = on_head(&read.head, TimestampMs::MAX, WorkSize::Large, move |head| {
            Ok(series_use.answer(shard, head, values_max))
        })
        .await?;
        Ok(Response::new(LimitUseResponse { served: vec![read.served()], ..answer }))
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
        let read = self.head(request.scope).await?;
        // Exemplars stay while there is room, regardless of blocks.
        let found = on_head(&read.head, TimestampMs::MAX, WorkSize::Large, move |head| {
            Ok(head.exemplars(&selectors, range))
        })
        .await?;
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
        let served = vec![read.served()];
        Ok(Response::new(ExemplarsResponse { served, ..exemplars_to_wire(&found) }))
    }
}

/// Sends a selection, a frame at a time, until all is sent or the reader is gone.
async fn send_frames(
    head: &Arc<Head>,
    size: WorkSize,
    begin: impl FnOnce(&Head) -> Result<HeadSelection, HeadError> + Send + 'static,
    limit: usize,
    frames: &mpsc::Sender<Result<SelectFrame, Status>>,
) -> Result<(), Status> {
    let mut selection = on(head, size, begin).await?;
    let mut sent = 0;
    loop {
        let next = move |head: &Head| {
            let frame = next_frame(head, &mut selection, &mut sent, limit)?;
            Ok((frame, selection, sent))
        };
        let frame;
        (frame, selection, sent) = on(head, size, next).await?;
        let Some(frame) = frame else { return Ok(()) };
        if frames.send(Ok(frame)).await.is_err() {
            return Ok(());
        }
    }
}

/// Returns the next frame of a selection, after the series already sent; `None` at its end.
fn next_frame(
    head: &Head,
    selection: &mut HeadSelection,
    sent: &mut usize,
    limit: usize,
) -> Result<Option<SelectFrame>, HeadError> {
    let mut frame = FrameBuilder::default();
    while frame.size_bytes() < FRAME_BYTES
        && let Some(slice) = selection.next_slice(head)?
    {
        *sent += slice.len();
        if *sent > limit {
            return Err(HeadError::TooManySeries { limit });
        }
        for HeadSeries { labels, chunks } in slice {
            frame.series(labels.as_bytes());
            for chunk in chunks {
                frame.chunk(chunk.start_ms, chunk.end_ms, chunk.samples, &chunk.data);
            }
        }
    }
    Ok((!frame.is_empty()).then(|| frame.finish()))
}
