//! The gRPC service by which queriers read the heads on this node, whether it leads their shards or follows.
//!
//! Every request takes the same steps:
//! 1. `crate::store_service::reads` admits it for each shard that it names. If one shard refuses, the whole request fails, and the querier
//!    reads the shards one by one.
//! 2. The heads are read: `select` sends samples, `lists` labels, and `crate::store_service::evaluate` feeds a fragment of a query to the engine.
//!    `size` refuses large reads that were admitted as small, and `work` keeps the others off the async threads.
//! 3. The response ends with how each head was read ([`Served`]), from which the querier learns of leaders and of stale reads.
//!
//! A streamed response begins after the first step. The querier turns to other replicas while a response has not begun, so a
//! replica that lags is replaced, and one that works on a large query is waited for.

pub(crate) mod digest_service;
pub(crate) mod evaluate;
mod lists;
pub(crate) mod reads;
pub(crate) mod sample_times_service;
mod select;
pub(crate) mod size;
pub(crate) mod work;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use head::{Head, HeadError, SelectionCache};
use model::{ErrorKind, SeriesCardinality, SeriesExemplars, TimeRange, TimestampMs};
use promql::{Engine, QueryError};
use proto::convert::{
    cardinality_to_wire, exemplars_to_wire, forms_to_wire, metadata_to_wire, reader_from_wire,
};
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
use storage::{MemoryReservation, QueryMemory, ReaderClass};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use self::evaluate::HeadsOfRequest;
use self::lists::HeadListing;
use self::reads::{HeadRead, ReadAdmission};
use self::select::HeadSelect;
use self::size::ReadSize;
use self::work::{HeadTask, refuse_read, run_on_heads};
use crate::limits::series_use::SeriesUse;

/// How many frames may wait for a slow reader.
const FRAMES_MAX: usize = 4;
/// The maximum number of series per select when the caller sets no limit.
const SERIES_MAX: usize = 5_000_000;

/// The maximum size of the cached label sets of all heads.
const SELECTION_CACHE_BYTES_MAX: u64 = 512 << 20;
/// They also take at most one in this many bytes of the memory of queries. One leader may get all queries of a million series.
const SELECTION_CACHE_SHARE: u64 = 4;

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
    engine: Engine,
    selections: Arc<SelectionCache>,
    series_use: Arc<SeriesUse>,
}

impl StoreService {
    /// Creates the service, with an empty cache.
    pub(crate) fn new(reads: ReadAdmission, engine: Engine, series_use: Arc<SeriesUse>) -> Self {
        let share_bytes = engine.config().memory_bytes_total_max / SELECTION_CACHE_SHARE;
        let selections = Arc::new(SelectionCache::new(share_bytes.min(SELECTION_CACHE_BYTES_MAX)));
        engine.memory().add_cache(&selections);
        Self { reads, engine, selections, series_use }
    }

    /// Returns the memory of a read that is not evaluated here. It shares that of this process's queries; the limit of one query is
    /// the querier's to apply.
    fn memory_for(&self, reader: ReaderClass) -> QueryMemory {
        self.engine.for_reader(reader).memory_up_to(u64::MAX)
    }

    /// Reserves the memory of a response that is one message, with entries of these sizes.
    pub(crate) fn reserve_response(
        &self,
        reader: ReaderClass,
        sizes: impl Iterator<Item = usize>,
    ) -> Result<MemoryReservation, Status> {
        lists::reserve_response(sizes, &self.memory_for(reader)).map_err(|error| refuse_read(reader, &error))
    }

    /// Reads what each main head holds now, regardless of blocks. Returns the results, and the memory that `read` reserved for them.
    pub(crate) async fn read_main_heads<T: Send + 'static>(
        &self,
        reads: &[HeadRead],
        reader: ReaderClass,
        read: impl Fn(&Head, &mut MemoryReservation) -> Result<T, HeadError> + Send + Sync + 'static,
    ) -> Result<(Vec<T>, Vec<MemoryReservation>), Status> {
        let memory = self.memory_for(reader);
        let tasks = reads.iter().map(|read| HeadTask::for_all_samples(&read.head, reader)).collect();
        let parts = run_on_heads(tasks, move |head| {
            let mut reservation = memory.empty();
            Ok((read(head, &mut reservation)?, reservation))
        });
        Ok(parts.await.map_err(|error| refuse_read(reader, &error))?.into_iter().unzip())
    }

    /// Admits a request for a list.
    async fn begin_listing(&self, request: LabelsRequest) -> Result<HeadListing, Status> {
        let reader = reader_from_wire(request.scope.as_ref());
        Ok(HeadListing {
            selectors: Arc::new(selectors_from_wire(&request.selectors).await?),
            selections: Arc::clone(&self.selections),
            range: TimeRange::from_ms(request.start_ms, request.end_ms),
            limit: limit_from_wire(request.limit),
            form: request.form(),
            memory: self.memory_for(reader),
            reader,
            reads: self.admit_reads(request.scope).await?,
        })
    }

    /// Returns the heads of all shards that a request names, once they may be read.
    async fn admit_reads(&self, scope: Option<Scope>) -> Result<Vec<HeadRead>, Status> {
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

/// Returns how the heads were read. Call it after reading.
fn collect_served(reads: &[HeadRead]) -> Vec<Served> {
    reads.iter().map(HeadRead::served).collect()
}

/// Fails if the querier has missed a split that took effect by `end_ms`: its answer would lack the series of the new shard.
fn check_shard_map(reads: &[HeadRead], end_ms: TimestampMs) -> Result<(), Status> {
    reads.iter().try_for_each(|read| read.check_shard_map(end_ms))
}

/// Wraps the frames of an evaluation in messages. There is at least one, and the last reports how the heads were read.
fn build_messages(
    mut frames: Vec<Bytes>,
    reads: &[HeadRead],
    forms: &FormReport,
) -> impl Iterator<Item = EvaluateFrame> + use<> {
    let last_message = EvaluateFrame {
        frame: frames.pop().unwrap_or_default(),
        served: collect_served(reads),
        forms: Some(forms_to_wire(forms.take())),
    };
    frames.into_iter().map(|frame| EvaluateFrame { frame, ..EvaluateFrame::default() }).chain([last_message])
}

/// Returns the response to an evaluation that failed.
fn refuse_evaluation(error: QueryError, reader: ReaderClass) -> Status {
    match error {
        QueryError::Memory(error) => refuse_read(reader, &error.into()),
        QueryError::Storage(error) => refuse_read(reader, &error),
        error => status(error.kind(), error.to_string()),
    }
}

/// Reads a limit, for which 0 means that there is none.
fn limit_from_wire(limit: u64) -> Option<usize> {
    (limit > 0).then_some(limit as usize)
}

/// Returns the most that the exemplars of a series take in a response.
fn estimate_wire_bytes(series: &SeriesExemplars) -> usize {
    let label_sets = series.exemplars.iter().map(|exemplar| &exemplar.labels).chain([&series.labels]);
    label_sets.map(|labels| labels.as_bytes().len() + EXEMPLAR_OVERHEAD_BYTES).sum()
}

#[tonic::async_trait]
impl Store for StoreService {
    type SelectStream = Pin<Box<dyn Stream<Item = Result<SelectFrame, Status>> + Send>>;
    type EvaluateStream = Pin<Box<dyn Stream<Item = Result<EvaluateFrame, Status>> + Send>>;
    type SeriesFramesStream = Pin<Box<dyn Stream<Item = Result<SeriesResponse, Status>> + Send>>;

    async fn select(&self, request: Request<SelectRequest>) -> Result<Response<Self::SelectStream>, Status> {
        let request = request.into_inner();
        let matchers = matchers_from_wire(&request.matchers).await?;
        let reader = reader_from_wire(request.scope.as_ref());
        let size = ReadSize::from_scope(request.scope.as_ref());
        let reads = self.admit_reads(request.scope).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let heads = reads.iter().map(|read| read.heads(range)).collect::<Result<_, _>>()?;
        let (frames, stream) = mpsc::channel(FRAMES_MAX);
        let select = HeadSelect {
            selections: Arc::clone(&self.selections),
            matchers: matchers.into(),
            range,
            newest_only: request.newest_only,
            limit: limit_from_wire(request.series_limit).unwrap_or(SERIES_MAX),
            memory: self.memory_for(reader),
            size,
            reader,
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
        let EvaluateRequest { scope, fragment, external_labels, series_limit, former_labels, .. } =
            request.into_inner();
        let former = former_labels.into_iter().map(|label| (label.name, label.value));
        let reader = reader_from_wire(scope.as_ref());
        let size = ReadSize::from_scope(scope.as_ref());
        let engine = self.engine.for_reader(reader);
        let reads = Arc::new(self.admit_reads(scope).await?);
        let forms = Arc::new(FormReport::default());
        let data = HeadsOfRequest {
            forms: Arc::clone(&forms),
            heads: Arc::clone(&reads),
            selections: Arc::clone(&self.selections),
            external: Arc::new(
                ExternalLabels::new(&external_labels.into_iter().collect()).with_former(former),
            ),
            series_max: limit_from_wire(series_limit).unwrap_or(SERIES_MAX),
            size,
        };
        // The evaluation runs inside the stream. So the response begins at once, and a long one is not taken for silence.
        let evaluation = async move {
            match engine.evaluate_fragment(Arc::new(SelectOnlyStorage(data)), &fragment).await {
                // Without frames, the querier knows that it must evaluate the fragment itself.
                Ok(frames) => build_messages(frames.unwrap_or_default(), &reads, &forms).map(Ok).collect(),
                Err(error) => vec![Err(refuse_evaluation(error, reader))],
            }
        };
        let frames = futures::stream::once(evaluation).flat_map(futures::stream::iter);
        Ok(Response::new(Box::pin(frames)))
    }

    async fn label_names(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<StringsResponse>, Status> {
        self.begin_listing(request.into_inner()).await?.list_names().await.map(Response::new)
    }

    async fn label_values(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<StringsResponse>, Status> {
        let mut request = request.into_inner();
        let name = std::mem::take(&mut request.name);
        self.begin_listing(request).await?.list_values(name).await.map(Response::new)
    }

    async fn series(&self, request: Request<LabelsRequest>) -> Result<Response<SeriesResponse>, Status> {
        self.begin_listing(request.into_inner()).await?.list_series().await.map(Response::new)
    }

    async fn series_frames(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<Self::SeriesFramesStream>, Status> {
        let frames = self.begin_listing(request.into_inner()).await?.stream_series()?;
        Ok(Response::new(Box::pin(frames)))
    }

    async fn metadata(
        &self,
        request: Request<MetadataRequest>,
    ) -> Result<Response<MetadataResponse>, Status> {
        let request = request.into_inner();
        let reads = self.admit_reads(request.scope).await?;
        let family = (!request.family.is_empty()).then_some(request.family.as_str());
        let metadata = reads
            .iter()
            .flat_map(|read| read.head.metadata(family))
            .map(|entry| metadata_to_wire(&entry))
            .collect();
        Ok(Response::new(MetadataResponse { metadata, served: collect_served(&reads) }))
    }

    async fn cardinality(
        &self,
        request: Request<CardinalityRequest>,
    ) -> Result<Response<CardinalityResponse>, Status> {
        let request = request.into_inner();
        let reads = self.admit_reads(request.scope).await?;
        check_shard_map(&reads, TimestampMs::now())?;
        let entries_max = (request.entries_max as usize).min(CARDINALITY_ENTRIES_MAX);
        let mut cardinality = SeriesCardinality::default();
        let count = move |head: &Head, memory: &mut MemoryReservation| head.cardinality(entries_max, memory);
        let (parts, _parts_memory) = self.read_main_heads(&reads, ReaderClass::Dashboard, count).await?;
        for part in parts {
            cardinality.merge(part);
        }
        cardinality.metrics.truncate(entries_max);
        cardinality.pairs.truncate(entries_max);
        let sizes = cardinality.metrics.iter().chain(&cardinality.pairs).map(|count| count.name.len());
        let _reservation = self.reserve_response(ReaderClass::Dashboard, sizes)?;
        let served = collect_served(&reads);
        Ok(Response::new(CardinalityResponse { served, ..cardinality_to_wire(cardinality) }))
    }

    async fn limit_use(
        &self,
        request: Request<LimitUseRequest>,
    ) -> Result<Response<LimitUseResponse>, Status> {
        let LimitUseRequest { scope, values_max } = request.into_inner();
        let reads = self.admit_reads(scope).await?;
        check_shard_map(&reads, TimestampMs::now())?;
        let values_max = (values_max as usize).min(CARDINALITY_ENTRIES_MAX);
        let mut total = LimitUseResponse::default();
        for read in &reads {
            let series_use = Arc::clone(&self.series_use);
            let shard = read.shard();
            let task = HeadTask::for_all_samples(&read.head, ReaderClass::Dashboard);
            let part = task.run(move |head| Ok(series_use.respond(shard, head, values_max))).await;
            let part = part.map_err(|error| refuse_read(ReaderClass::Dashboard, &error))?;
            total.label = part.label;
            total.series += part.series;
            total.values.extend(part.values);
            total.is_total_reached |= part.is_total_reached;
        }
        Ok(Response::new(LimitUseResponse { served: collect_served(&reads), ..total }))
    }

    async fn changes(&self, request: Request<ChangesRequest>) -> Result<Response<ChangesResponse>, Status> {
        let mut request = request.into_inner();
        let reads = self.admit_reads(request.scope.take()).await?;
        Ok(Response::new(ChangesResponse {
            shards: reads.iter().map(|read| read.changes(&request)).collect(),
        }))
    }

    async fn exemplars(
        &self,
        request: Request<ExemplarsRequest>,
    ) -> Result<Response<ExemplarsResponse>, Status> {
        let request = request.into_inner();
        let selectors = selectors_from_wire(&request.selectors).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let reads = self.admit_reads(request.scope).await?;
        check_shard_map(&reads, range.end)?;
        let list =
            move |head: &Head, memory: &mut MemoryReservation| head.exemplars(&selectors, range, memory);
        let (parts, _parts_memory) = self.read_main_heads(&reads, ReaderClass::Dashboard, list).await?;
        let series: Vec<SeriesExemplars> = parts.into_iter().flatten().collect();
        // The response is a single message, so it is refused here with a remedy before gRPC refuses it without one.
        let bytes: usize = series.iter().map(estimate_wire_bytes).sum();
        if bytes > EXEMPLARS_BYTES_MAX {
            let text = format!(
                "exemplars take {bytes} bytes, more than {EXEMPLARS_BYTES_MAX}: ask for a shorter range"
            );
            return Err(status(ErrorKind::LimitExceeded, text));
        }
        let _reservation = self.reserve_response(ReaderClass::Dashboard, std::iter::once(bytes))?;
        let served = collect_served(&reads);
        Ok(Response::new(ExemplarsResponse { served, ..exemplars_to_wire(&series) }))
    }
}
