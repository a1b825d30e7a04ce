//! The gRPC service by which queriers read blocks.
//!
//! The querier names the blocks, so any gateway can serve any request. A select or an evaluation takes these steps:
//! 1. It waits until this gateway's catalogue is as new as the query's, and looks the blocks up there.
//! 2. It waits for a permit, which it keeps until its last frame is sent.
//! 3. It reads all blocks (`crate::select`), and evaluates the fragment if it has one (`crate::evaluate`).
//!
//! The response begins only after that. So a gateway that is slow in any step looks silent, and the querier may send the same
//! request to another.

mod lists;
mod size;

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use block::SelectedSeries;
use cluster::ControlState;
use futures::{Stream, stream};
use model::{BlockId, ErrorKind, IntervalAggregate, TimeRange};
use promql::Engine;
use proto::convert::{forms_to_wire, reader_from_wire, summaries_from_wire};
use proto::error::status;
use proto::selectors::matchers_from_wire;
use proto::store::scope::Of;
use proto::store::store_server::Store;
use proto::store::{
    CardinalityRequest, CardinalityResponse, ChangesRequest, ChangesResponse, EvaluateFrame, EvaluateRequest,
    ExemplarsRequest, ExemplarsResponse, LabelsRequest, LimitUseRequest, LimitUseResponse, MetadataRequest,
    MetadataResponse, Scope, SelectFrame, SelectRequest, SeriesResponse, StringsResponse,
};
use selection::{ExternalLabels, FormReport, SelectOnlyStorage};
use storage::{ReaderClass, ResolutionRange};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Request, Response, Status};

use crate::block_errors::BlockErrorMapper;
use crate::blocks::OpenBlocks;
use crate::catalogue::CatalogueCopy;
use crate::deletes::{CompiledDeletes, RequestedBlock};
use crate::evaluate::BlocksOfRequest;
use crate::frames::{SelectFrames, size_bytes};
use crate::metrics::{GatewayMetrics, MethodLabel};
use crate::select::{SelectQuery, refuse_read};
use crate::store_service::size::SeriesLimit;

/// How long a request waits until the gateway's catalogue reaches the version of the request.
const CATALOGUE_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of blocks in a request.
const REQUEST_BLOCKS_MAX: usize = 100_000;

/// Handles the requests of queriers.
#[derive(Clone)]
pub(crate) struct StoreService {
    pub(crate) catalogue: CatalogueCopy,
    pub(crate) blocks: Arc<OpenBlocks>,
    pub(crate) deletes: Arc<CompiledDeletes>,
    pub(crate) selects: Arc<Semaphore>,
    /// Apart from `selects`, so that small panels do not wait behind large ones.
    pub(crate) small_selects: Arc<Semaphore>,
    /// Apart from `selects`, so that rules do not wait behind dashboards.
    pub(crate) rule_selects: Arc<Semaphore>,
    pub(crate) grafana_rule_selects: Arc<Semaphore>,
    pub(crate) select_bytes_max: u64,
    pub(crate) select_series_max: usize,
    pub(crate) metrics: GatewayMetrics,
    /// Evaluates fragments of queries.
    pub(crate) engine: Engine,
}

/// Counts a select as running until its stream has ended.
struct SelectPermit {
    metrics: GatewayMetrics,
    _permit: OwnedSemaphorePermit,
}

impl Drop for SelectPermit {
    fn drop(&mut self) {
        self.metrics.selects_in_flight.dec();
    }
}

#[allow(clippy::result_large_err, reason = "tonic's own error type")]
fn aggregate_from_wire(request: &SelectRequest) -> Result<IntervalAggregate, Status> {
    let code = request.aggregate;
    let unknown = || status(ErrorKind::Invalid, format!("aggregate {code} is unknown"));
    let aggregate = IntervalAggregate::from_code(code).ok_or_else(unknown)?;
    Ok(if request.skips_markers { aggregate.skipping_markers() } else { aggregate })
}

impl StoreService {
    /// Finds the requested blocks, at the request's version of the catalogue or a later one, so that each has all
    /// deletes that the request may know. Tombstoned blocks are still served: earlier queries may read them.
    async fn resolve_blocks(&self, scope: Option<Scope>) -> Result<Vec<RequestedBlock>, Status> {
        let Some(Scope { catalogue_version, of: Some(Of::Blocks(scope)), .. }) = scope else {
            return Err(status(ErrorKind::Invalid, "the request names no blocks"));
        };
        if scope.ids.len() > REQUEST_BLOCKS_MAX {
            let message =
                format!("the request names {} blocks, more than {REQUEST_BLOCKS_MAX}", scope.ids.len());
            return Err(status(ErrorKind::LimitExceeded, message));
        }
        let ids: BTreeSet<BlockId> = scope
            .ids
            .iter()
            .map(|id| id.parse::<BlockId>().map_err(|error| status(ErrorKind::Invalid, error.to_string())))
            .collect::<Result<_, _>>()?;
        let state = self.wait_for_catalogue(catalogue_version).await?;
        let mut blocks = Vec::with_capacity(ids.len());
        for id in ids {
            // The block was deleted after the query's version. The querier restarts the query with a newer one.
            let Some(entry) = state.catalogue.get(id) else {
                return Err(status(ErrorKind::NotFound, format!("block {id} is not in the catalogue")));
            };
            blocks.push(self.deletes.requested(&state, &entry.meta)?);
        }
        Ok(blocks)
    }

    /// Returns the control state once it has reached the query's version.
    async fn wait_for_catalogue(&self, query_version: u64) -> Result<Arc<ControlState>, Status> {
        let arrival = async {
            let mut states = self.catalogue.watch().await;
            states.wait_for(|state| state.version >= query_version).await.map(|state| Arc::clone(&state))
        };
        if let Ok(Ok(state)) = tokio::time::timeout(CATALOGUE_WAIT, arrival).await {
            return Ok(state);
        }
        // An older catalogue may lack a delete. This kind of error sends the querier to another gateway.
        let version = self.catalogue.latest().map_or(0, |state| state.version);
        let message = format!("this gateway's catalogue has version {version}, the query's {query_version}");
        Err(status(ErrorKind::Unavailable, message))
    }

    /// Returns the limit of series for a request, in which 0 leaves the choice to this gateway.
    fn choose_limit(&self, scope: Option<&Scope>, series_limit: u64) -> SeriesLimit {
        SeriesLimit::new(
            scope,
            if series_limit == 0 { self.select_series_max } else { series_limit as usize },
        )
    }

    fn error_mapper(&self) -> BlockErrorMapper {
        BlockErrorMapper { catalogue: self.catalogue.clone() }
    }

    async fn acquire_permit(&self, reader: ReaderClass, limit: SeriesLimit) -> SelectPermit {
        let permits = match reader {
            ReaderClass::Dashboard if limit.is_small() => &self.small_selects,
            ReaderClass::Dashboard => &self.selects,
            ReaderClass::GrafanaRule => &self.grafana_rule_selects,
            ReaderClass::Rule => &self.rule_selects,
        };
        let permit = Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed");
        self.metrics.selects_in_flight.inc();
        SelectPermit { metrics: self.metrics.clone(), _permit: permit }
    }

    async fn select_frames(&self, request: SelectRequest) -> Result<SelectStream, Status> {
        let limit = self.choose_limit(request.scope.as_ref(), request.series_limit);
        let selection = SelectQuery {
            matchers: matchers_from_wire(&request.matchers).await?,
            range: TimeRange::from_ms(request.start_ms, request.end_ms),
            aggregate: aggregate_from_wire(&request)?,
            resolution: ResolutionRange {
                preferred_ms: request.resolution_wish_ms,
                coarsest_ms: request.resolution_most_ms,
            },
            summaries: request.summaries.as_ref().and_then(summaries_from_wire),
            series_max: limit.lowest(),
            bytes_max: self.select_bytes_max,
        };
        let reader = reader_from_wire(request.scope.as_ref());
        let requested = self.resolve_blocks(request.scope).await?;
        let permit = self.acquire_permit(reader, limit).await;
        // The select's own byte limit is already checked; together, selects and queries share the process's memory.
        let memory = self.engine.for_reader(reader).memory_up_to(u64::MAX);
        let selected = selection.run(&self.blocks, &self.error_mapper(), requested, &memory).await;
        let SelectedSeries { series, mut memory } = selected.map_err(|error| limit.refuse(error.into()))?;
        self.metrics.series.inc_by(series.len() as u64);
        self.metrics.chunk_bytes.inc_by(series.iter().map(|series| size_bytes(series) as u64).sum());
        let frames = SelectFrames::new(series).map(move |frame| {
            let _held_until_the_last_frame = &permit;
            memory.shrink(frame.data.len() as u64);
            Ok(frame)
        });
        Ok(Box::pin(stream::iter(frames)))
    }

    async fn evaluate_frames(&self, request: EvaluateRequest) -> Result<EvaluateStream, Status> {
        let EvaluateRequest { scope, fragment, external_labels, series_limit, former_labels, .. } = request;
        let former = former_labels.into_iter().map(|label| (label.name, label.value));
        let reader = reader_from_wire(scope.as_ref());
        let limit = self.choose_limit(scope.as_ref(), series_limit);
        let forms = Arc::new(FormReport::default());
        let data = BlocksOfRequest {
            requested: self.resolve_blocks(scope).await?,
            blocks: Arc::clone(&self.blocks),
            error_mapper: self.error_mapper(),
            external: Arc::new(
                ExternalLabels::new(&external_labels.into_iter().collect()).with_former(former),
            ),
            forms: Arc::clone(&forms),
            series_max: limit.lowest(),
            bytes_max: self.select_bytes_max,
        };
        let permit = self.acquire_permit(reader, limit).await;
        let engine = self.engine.for_reader(reader);
        let frames = engine.evaluate_fragment(Arc::new(SelectOnlyStorage(data)), &fragment).await;
        let frames = frames.map_err(|error| limit.refuse(refuse_read(&error.into_storage_error())))?;
        let frames =
            frames.into_iter().flatten().map(|frame| EvaluateFrame { frame, ..EvaluateFrame::default() });
        let mut frames: Vec<EvaluateFrame> = frames.collect();
        if let Some(last) = frames.last_mut() {
            last.forms = Some(forms_to_wire(forms.take()));
        }
        let frames = frames.into_iter().map(move |frame| {
            let _held_until_the_last_frame = &permit;
            Ok(frame)
        });
        Ok(Box::pin(stream::iter(frames)))
    }

    /// Counts a request by its method and result, and returns its response.
    fn count_request<T>(
        &self,
        method: &'static str,
        result: Result<T, Status>,
    ) -> Result<Response<T>, Status> {
        let label = match &result {
            Ok(_) => "ok",
            Err(error) if proto::error::is_large_read(error) => "large",
            Err(error) => proto::error::row_of(proto::error::kind_of_status(error)).name,
        };
        self.metrics.requests.get_or_create(&MethodLabel { method, result: label }).inc();
        result.map(Response::new)
    }
}

type EvaluateStream = Pin<Box<dyn Stream<Item = Result<EvaluateFrame, Status>> + Send>>;
type SelectStream = Pin<Box<dyn Stream<Item = Result<SelectFrame, Status>> + Send>>;
type SeriesStream = Pin<Box<dyn Stream<Item = Result<SeriesResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Store for StoreService {
    type EvaluateStream = EvaluateStream;
    type SelectStream = SelectStream;
    type SeriesFramesStream = SeriesStream;

    async fn select(&self, request: Request<SelectRequest>) -> Result<Response<SelectStream>, Status> {
        let frames = self.select_frames(request.into_inner()).await;
        self.count_request("select", frames)
    }

    async fn evaluate(&self, request: Request<EvaluateRequest>) -> Result<Response<EvaluateStream>, Status> {
        let frames = self.evaluate_frames(request.into_inner()).await;
        self.count_request("evaluate", frames)
    }

    async fn label_names(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<StringsResponse>, Status> {
        self.count_request("label_names", self.list_names(request.into_inner()).await)
    }

    async fn label_values(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<StringsResponse>, Status> {
        self.count_request("label_values", self.list_values(request.into_inner()).await)
    }

    async fn series(&self, request: Request<LabelsRequest>) -> Result<Response<SeriesResponse>, Status> {
        self.count_request("series", self.list_series(request.into_inner()).await)
    }

    async fn series_frames(&self, request: Request<LabelsRequest>) -> Result<Response<SeriesStream>, Status> {
        self.count_request("series", self.stream_series(request.into_inner()).await)
    }

    async fn metadata(&self, _: Request<MetadataRequest>) -> Result<Response<MetadataResponse>, Status> {
        self.count_request("metadata", Err(status(ErrorKind::Invalid, "a gateway has no metric metadata")))
    }

    async fn cardinality(
        &self,
        _: Request<CardinalityRequest>,
    ) -> Result<Response<CardinalityResponse>, Status> {
        self.count_request("cardinality", Err(status(ErrorKind::Invalid, "a gateway has no heads")))
    }

    async fn limit_use(&self, _: Request<LimitUseRequest>) -> Result<Response<LimitUseResponse>, Status> {
        self.count_request("limit_use", Err(status(ErrorKind::Invalid, "a gateway has no heads")))
    }

    async fn changes(&self, _: Request<ChangesRequest>) -> Result<Response<ChangesResponse>, Status> {
        self.count_request("changes", Err(status(ErrorKind::Invalid, "a gateway has no heads")))
    }

    async fn exemplars(&self, _: Request<ExemplarsRequest>) -> Result<Response<ExemplarsResponse>, Status> {
        self.count_request("exemplars", Err(status(ErrorKind::Invalid, "a gateway has no exemplars")))
    }
}
