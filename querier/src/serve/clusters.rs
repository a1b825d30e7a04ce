//! Answers the queriers of other clusters.

mod heartbeats;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use access::Caller;
use api::{
    AlertList, ApiError, Completeness, Queries, QueryAdmission, QueryClass, TargetFilter, Targets,
    ViewSource as _,
};
use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use futures::{FutureExt as _, Stream};
use model::{ErrorKind, IntervalAggregate, TimeRange};
use promql::{Engine, QueryError};
use proto::clusters::clusters_server::Clusters as ClustersApi;
use proto::clusters::scope::Completeness as WireCompleteness;
use proto::clusters::{
    Announcement, CardinalityRequest, ChangesRequest, ChangesResponse, Cluster, EvaluatePart,
    EvaluateRequest, ExemplarsRequest, LabelsRequest, ListResponse, MetadataRequest, RulesRequest, Scope,
    SelectPart, SelectRequest as WireSelectRequest, TargetsRequest, UsageRequest, UsageResponse,
    WatchRequest,
};
use proto::convert::{cardinality_to_wire, exemplars_to_wire, label_sets_to_wire, metadata_to_wire};
use proto::error::status;
use proto::frame::FrameBuilder;
use proto::pack::{PackableMessage, pack, pack_bytes};
use proto::rules::GroupsResponse;
use proto::scrape::TargetsResponse;
use proto::selectors::{matchers_from_wire, selectors_from_wire};
use proto::store::{self, MetadataResponse, SeriesResponse, StringsResponse};
use selection::PartSeries;
use service::WorkLength;
use storage::{
    DataMark, LabelRequest, Queryable, ResolutionRange, SelectRequest, StorageError, WantedSamples, WorkPool,
};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use self::heartbeats::with_heartbeats;
use crate::clusters::{ChosenClusters, ClusterSet};
use crate::fan_out::FanOut;
use crate::local::queryable::PartSet;
use crate::sources::asked::query_from_wire;
use crate::sources::{ClusterMark, KnownCluster, SourceChanges, SourceOptions, mark_from_wire, mark_to_wire};
use crate::status::alarms::FiringAlarms;
use crate::status::pages::{ListAlertmanagers, label_alerts, label_targets, mark_own_groups};
use crate::status::rules::RulersPort;
use crate::status::targets::{LabelForm, ScrapersPort};
use crate::status::usage_of_cluster::AnyUsage;

/// How often to check for changes.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a keepalive is sent.
const LIFE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a request waits for a control state that another querier of the cluster already has.
const VERSION_TIMEOUT: Duration = Duration::from_secs(2);
/// A part is sent as soon as it holds this many bytes; a single series is never divided.
const FRAME_BYTES: usize = 1 << 20;
/// Larger frames of a result are compressed on other threads.
const INLINE_PACK_BYTES_MAX: usize = 32 << 10;
/// Maximum number of frames of one result that are compressed at a time.
const PACKS_IN_FLIGHT_MAX: usize = 4;

/// The reader that usage names for the calls that do not say whom they are for.
const READER: &str = "querier of another cluster";

/// gRPC service for the queriers of other clusters.
#[derive(Clone)]
pub(crate) struct ClustersService {
    pub(crate) clusters: Arc<ClusterSet>,
    pub(crate) queries: Arc<Queries>,
    pub(crate) rulers: RulersPort,
    pub(crate) alarms: Arc<FiringAlarms>,
    /// Where a hub sends its alarms; `None` for a member of a cluster.
    pub(crate) alertmanagers: Option<Arc<ListAlertmanagers>>,
    pub(crate) scrapers: ScrapersPort,
    pub(crate) usage: AnyUsage,
    pub(crate) shutdown: CancellationToken,
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn refused(error: &ApiError) -> Status {
    status(error.kind(), error.to_string())
}

/// Returns what usage calls the sender of a query.
fn name_reader(scope: Option<&Scope>) -> String {
    match scope.and_then(|scope| scope.query.as_ref()) {
        Some(query) if !query.rule_group.is_empty() => {
            format!("rule group {} of another cluster", query.rule_group)
        }
        Some(query) if !query.dashboard.is_empty() => {
            format!("dashboard {} through another cluster", query.dashboard)
        }
        _ => READER.to_owned(),
    }
}

fn missing(what: &str) -> Status {
    status(ErrorKind::Invalid, format!("the request does not specify {what}"))
}

fn completeness(scope: &Scope) -> Completeness {
    match scope.completeness() {
        WireCompleteness::Exact => Completeness::Exact,
        WireCompleteness::Strict => Completeness::Strict,
        WireCompleteness::Partial => Completeness::Partial,
    }
}

/// Returns how long the caller waits, if it has said so.
fn timeout(scope: &Scope) -> Option<Duration> {
    (scope.timeout_ms > 0).then(|| Duration::from_millis(scope.timeout_ms))
}

async fn label_request(wire: &store::LabelsRequest) -> Result<LabelRequest, Status> {
    Ok(LabelRequest {
        selectors: selectors_from_wire(&wire.selectors).await?,
        range: TimeRange::from_ms(wire.start_ms, wire.end_ms),
        limit: (wire.limit > 0).then_some(wire.limit as usize),
    })
}

async fn select_request(wire: &store::SelectRequest) -> Result<SelectRequest, Status> {
    Ok(SelectRequest {
        matchers: matchers_from_wire(&wire.matchers).await?,
        range: TimeRange::from_ms(wire.start_ms, wire.end_ms),
        wanted: if wire.newest_only { WantedSamples::Newest } else { WantedSamples::All },
        steps: 1,
        aggregate: IntervalAggregate::from_code(wire.aggregate)
            .map(|aggregate| if wire.skips_markers { aggregate.skipping_markers() } else { aggregate })
            .ok_or_else(|| missing("a known aggregate"))?,
        resolution: ResolutionRange {
            preferred_ms: wire.resolution_wish_ms,
            coarsest_ms: wire.resolution_most_ms,
        },
        series_limit: (wire.series_limit > 0).then_some(wire.series_limit as usize),
        summaries: None,
    })
}

impl ClustersService {
    /// Returns the clusters of a request, unless the request has been here before.
    fn choose_clusters(
        &self,
        scope: &Scope,
        admission: QueryAdmission,
    ) -> Result<ChosenClusters, StorageError> {
        let mut options = self.clusters.options(completeness(scope), admission);
        if options.path.iter().any(|name| scope.path.contains(name)) {
            return Err(StorageError::new(
                ErrorKind::Unavailable,
                "the request has returned to a querier that it has passed",
            ));
        }
        options.path.extend_from_slice(&scope.path);
        let wanted = usize::try_from(scope.series_max).ok().filter(|wanted| *wanted > 0);
        let series_max = options.series_max.min(wanted.unwrap_or(usize::MAX));
        let options = SourceOptions { series_max, versions: scope.versions.clone(), ..options };
        Ok(self.clusters.with_uuids(&scope.clusters, &scope.names, options))
    }

    #[allow(clippy::result_large_err, reason = "tonic's own error type")]
    fn view(&self, scope: Option<Scope>) -> Result<ChosenClusters, Status> {
        let scope = scope.ok_or_else(|| missing("its clusters"))?;
        self.choose_clusters(&scope, QueryAdmission::EXEMPT).map_err(|error| refused(&error.into()))
    }

    /// Waits for the control state that the caller's change mark is from. A response from an older one would be cached as current.
    async fn reach_version(&self, scope: &Scope) -> Result<(), Status> {
        let Some(own) = self.clusters.own.as_ref().filter(|_| !scope.versions.is_empty()) else {
            return Ok(());
        };
        let Some(version) = own.known().and_then(|known| scope.versions.get(&known.uuid).copied()) else {
            return Ok(());
        };
        let mut states = own.views.get().await.data_nodes.session.watch();
        let reached = async { states.wait_for(|state| state.version >= version).await.is_ok() };
        if tokio::time::timeout(VERSION_TIMEOUT, reached).await.unwrap_or(false) {
            return Ok(());
        }
        Err(status(ErrorKind::Unavailable, "this querier's control state is behind that of the others"))
    }

    /// Runs a read over the clusters of a scope, once the query limits admit it.
    async fn read<T, F: Future<Output = Result<T, StorageError>>>(
        &self,
        scope: Option<Scope>,
        run: impl Fn(Arc<FanOut>) -> F,
    ) -> Result<T, Status> {
        let scope = scope.ok_or_else(|| missing("its clusters"))?;
        self.reach_version(&scope).await?;
        let attempt = |admission| self.attempt(&scope, admission, &run);
        self.queries
            .read_for_others(completeness(&scope), timeout(&scope), attempt)
            .await
            .map_err(|error| refused(&error))
    }

    /// Runs a read as [`Self::read`] does, and admits it as a query if the caller has named one. `run` gets the engine for the
    /// query's class.
    async fn read_for_query<T, F: Future<Output = Result<T, StorageError>>>(
        &self,
        scope: Option<Scope>,
        class: watch::Sender<QueryClass>,
        run: impl Fn(Arc<FanOut>, Engine) -> F,
    ) -> Result<T, Status> {
        let mut scope = scope.ok_or_else(|| missing("its clusters"))?;
        let Some(query) = scope.query.take().map(query_from_wire) else {
            return self.read(Some(scope), |view| run(view, self.queries.engine().clone())).await;
        };
        self.reach_version(&scope).await?;
        let run = &run;
        let attempt = |admission: QueryAdmission, control| {
            let engine = self.queries.engine().for_reader(admission.reader()).counting_in(control);
            self.attempt(&scope, admission, move |view| run(view, engine))
        };
        self.queries
            .run_for_others(completeness(&scope), timeout(&scope), query, class, attempt)
            .await
            .map_err(|error| refused(&error))
    }

    async fn selected_parts(
        self,
        request: WireSelectRequest,
        class: watch::Sender<QueryClass>,
    ) -> Result<ResponseStream<SelectPart>, Status> {
        let WireSelectRequest { scope, select } = request;
        let request = select_request(&select.ok_or_else(|| missing("what to select"))?).await?;
        self.queries.note_usage(&Caller::UNRESTRICTED, &name_reader(scope.as_ref()), [&request.matchers]);
        let run = |view: Arc<FanOut>, engine: Engine| {
            let request = &request;
            async move { view.select_parts(request, &engine.query_memory()).await }
        };
        let set = self.read_for_query(scope, class, run).await?;
        Ok(stream::iter(parts(set)).map(Ok).boxed())
    }

    async fn evaluated_parts(
        self,
        request: EvaluateRequest,
        class: watch::Sender<QueryClass>,
    ) -> Result<ResponseStream<EvaluatePart>, Status> {
        let EvaluateRequest { scope, fragment } = request;
        let observer = self.queries.usage_observer(&Caller::UNRESTRICTED, &name_reader(scope.as_ref()));
        let run = |view: Arc<FanOut>, engine: Engine| {
            let engine =
                engine.observed(observer.clone()).with_external_names(self.clusters.external_names());
            let fragment = &fragment;
            async move { engine.evaluate_fragment(view, fragment).await.map_err(QueryError::into_storage_error) }
        };
        let frames = self.read_for_query(scope, class, run).await?.unwrap_or_default();
        let part = async |frame: Bytes| {
            let size = WorkLength::short_if(frame.len() <= INLINE_PACK_BYTES_MAX);
            let packed = size.run_in(WorkPool::People, move || pack_bytes(&frame)).await;
            let packed = packed
                .map_err(|error| status(ErrorKind::Internal, format!("compression failed: {error}")))?;
            Ok(EvaluatePart { frame: Some(packed), ..EvaluatePart::default() })
        };
        Ok(stream::iter(frames).map(part).buffered(PACKS_IN_FLIGHT_MAX).boxed())
    }

    /// Reads from a new view of the clusters of a scope.
    async fn attempt<T, F: Future<Output = Result<T, StorageError>>>(
        &self,
        scope: &Scope,
        admission: QueryAdmission,
        run: impl FnOnce(Arc<FanOut>) -> F,
    ) -> Result<T, ApiError> {
        Ok(run(Arc::new(self.choose_clusters(scope, admission)?.fan_out())).await?)
    }

    /// Returns whether this querier is a hub whose alarms reach an Alertmanager, as far as it knows.
    fn sends_alarms(&self) -> bool {
        self.alertmanagers.as_ref().is_some_and(|list| !list().active.is_empty())
            && !self.alarms.are_notifications_failing()
    }

    /// Describes the clusters behind this querier; `None` while it does not know its own.
    fn announce(&self) -> Option<Announcement> {
        let (name, _) = self.clusters.identity();
        let (own, remotes) = self.clusters.parties();
        if self.clusters.own.is_some() && own.is_none() {
            return None;
        }
        let all = own.into_iter().chain(remotes.into_iter().flat_map(|remote| remote.clusters));
        let passed_on = |mut known: KnownCluster| {
            known.path.insert(0, name.clone());
            known.is_reported |= known.rule_problem().is_some() && self.sends_alarms();
            Cluster::from(&known)
        };
        Some(Announcement {
            unchanged: false,
            sends_heartbeats: true,
            is_complete: true,
            release: cluster::MemberRelease::own().release,
            clusters: all.map(passed_on).collect(),
            querier: name,
            thanos_sources: self.clusters.unserved_thanos_sources(),
        })
    }
}

/// The state last sent to a watcher.
struct AnnouncedState {
    announcement: Option<Announcement>,
    at: Instant,
}

/// Splits series into parts of a suitable size for sending.
fn parts(set: PartSet) -> impl Iterator<Item = SelectPart> {
    let PartSet { series, warnings, memory, coarse } = set;
    let first = SelectPart {
        frame: None,
        is_large: false,
        reads_blocks: false,
        warnings,
        resolution_ms: coarse.map_or(0, |coarse| coarse.resolution_ms),
        coarse_until_ms: coarse.map_or(0, |coarse| coarse.until_ms.0),
    };
    let mut series = series.into_iter();
    let next = move || {
        // The memory stays reserved until the last part is sent.
        let _held = &memory;
        let mut frame = FrameBuilder::default();
        while frame.size_bytes() < FRAME_BYTES
            && let Some(PartSeries { labels, chunks }) = series.next()
        {
            frame.series(labels.as_bytes());
            for chunk in chunks {
                frame.chunk(chunk.start_ms, chunk.end_ms, chunk.samples, &chunk.data);
            }
        }
        let frame = (!frame.is_empty()).then(|| pack(&frame.finish()))?;
        Some(SelectPart { frame: Some(frame), ..SelectPart::default() })
    };
    std::iter::once(first).chain(std::iter::from_fn(next))
}

fn changes_to_wire(changes: SourceChanges) -> ChangesResponse {
    let mark = |one: ClusterMark| proto::clusters::ClusterMark {
        version: one.version,
        ..mark_to_wire(&one.uuid, &one.mark)
    };
    let now = changes.now.into_iter().map(mark).collect();
    ChangesResponse { known: true, now, unchanged_until_ms: changes.unchanged_until_ms.0 }
}

fn listed(list: &impl PackableMessage, warnings: Vec<String>) -> Response<ListResponse> {
    Response::new(ListResponse { list: Some(pack(list)), warnings })
}

#[tonic::async_trait]
impl ClustersApi for ClustersService {
    type WatchStream = ResponseStream<Announcement>;
    type SelectStream = ResponseStream<SelectPart>;
    type EvaluateStream = ResponseStream<EvaluatePart>;

    async fn watch(&self, _: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let sent = AnnouncedState { announcement: None, at: Instant::now() };
        let next = async |(service, sent): (Self, AnnouncedState)| loop {
            let current = service.announce()?;
            let unchanged = sent.announcement.as_ref() == Some(&current);
            if !unchanged || sent.at.elapsed() >= LIFE_INTERVAL {
                let mut message = Announcement { unchanged, ..current.clone() };
                if unchanged {
                    message.clusters.clear();
                }
                let sent = AnnouncedState { announcement: Some(current), at: Instant::now() };
                return Some((Ok(message), (service, sent)));
            }
            let pause = tokio::time::sleep(LOOK_INTERVAL);
            // A watcher must not keep the process from stopping.
            service.shutdown.run_until_cancelled(pause).await?;
        };
        Ok(Response::new(Box::pin(stream::unfold((self.clone(), sent), next))))
    }

    async fn select(
        &self,
        request: Request<WireSelectRequest>,
    ) -> Result<Response<Self::SelectStream>, Status> {
        let request = request.into_inner();
        let (class, classes) = watch::channel(QueryClass::default());
        let parts = self.clone().selected_parts(request, class).boxed();
        let heartbeat = |QueryClass { is_large, reads_blocks }| SelectPart {
            is_large,
            reads_blocks,
            ..SelectPart::default()
        };
        Ok(Response::new(with_heartbeats(parts, classes, heartbeat).await?))
    }

    async fn evaluate(
        &self,
        request: Request<EvaluateRequest>,
    ) -> Result<Response<Self::EvaluateStream>, Status> {
        let request = request.into_inner();
        let (class, classes) = watch::channel(QueryClass::default());
        let parts = self.clone().evaluated_parts(request, class).boxed();
        let heartbeat =
            |QueryClass { is_large, reads_blocks }| EvaluatePart { frame: None, is_large, reads_blocks };
        Ok(Response::new(with_heartbeats(parts, classes, heartbeat).await?))
    }

    async fn changes(&self, request: Request<ChangesRequest>) -> Result<Response<ChangesResponse>, Status> {
        let ChangesRequest { scope, selects: wire, since } = request.into_inner();
        let mut selects = Vec::with_capacity(wire.len());
        for select in &wire {
            selects.push(select_request(select).await?);
        }
        // The caller may answer from its cache, and then asks nothing else.
        self.queries.note_usage(&Caller::UNRESTRICTED, READER, selects.iter().map(|select| &select.matchers));
        let marks = since.into_iter().map(mark_from_wire).map(|one| (one.uuid, one.mark));
        let since = DataMark { clusters: marks.collect(), ..DataMark::default() };
        let run = |view: Arc<FanOut>| {
            let since = &since;
            let selects = &selects;
            async move { Ok(view.cluster_changes(since, selects).await) }
        };
        Ok(Response::new(self.read(scope, run).await?.map(changes_to_wire).unwrap_or_default()))
    }

    async fn label_names(&self, request: Request<LabelsRequest>) -> Result<Response<ListResponse>, Status> {
        let LabelsRequest { scope, labels } = request.into_inner();
        let request = label_request(&labels.unwrap_or_default()).await?;
        self.queries.note_listing(&Caller::UNRESTRICTED, READER, &request.selectors);
        let run = |view: Arc<FanOut>| {
            let request = &request;
            async move { view.label_names(request).await }
        };
        let found = self.read(scope, run).await?;
        Ok(listed(&StringsResponse { values: found.values, ..StringsResponse::default() }, found.warnings))
    }

    async fn label_values(&self, request: Request<LabelsRequest>) -> Result<Response<ListResponse>, Status> {
        let LabelsRequest { scope, labels } = request.into_inner();
        let labels = labels.unwrap_or_default();
        let request = label_request(&labels).await?;
        self.queries.note_listing(&Caller::UNRESTRICTED, READER, &request.selectors);
        let run = |view: Arc<FanOut>| {
            let request = &request;
            let name = &labels.name;
            async move { view.label_values(name, request).await }
        };
        let found = self.read(scope, run).await?;
        Ok(listed(&StringsResponse { values: found.values, ..StringsResponse::default() }, found.warnings))
    }

    async fn series(&self, request: Request<LabelsRequest>) -> Result<Response<ListResponse>, Status> {
        let LabelsRequest { scope, labels } = request.into_inner();
        let request = label_request(&labels.unwrap_or_default()).await?;
        self.queries.note_listing(&Caller::UNRESTRICTED, READER, &request.selectors);
        let run = |view: Arc<FanOut>| {
            let request = &request;
            async move { view.series(request).await }
        };
        let found = self.read(scope, run).await?;
        let labels = label_sets_to_wire(&found.values);
        Ok(listed(&SeriesResponse { labels, ..SeriesResponse::default() }, found.warnings))
    }

    async fn metadata(&self, request: Request<MetadataRequest>) -> Result<Response<ListResponse>, Status> {
        let MetadataRequest { scope, family } = request.into_inner();
        let run = |view: Arc<FanOut>| {
            let family = Some(family.as_str()).filter(|family| !family.is_empty());
            async move { view.metadata(family).await }
        };
        let mut found = self.read(scope, run).await?;
        // The marks of owners stay within the cluster.
        batch::owners::unmark_metadata(&mut found.values);
        let metadata = found.values.iter().map(metadata_to_wire).collect();
        Ok(listed(&MetadataResponse { metadata, served: Vec::new() }, found.warnings))
    }

    async fn exemplars(&self, request: Request<ExemplarsRequest>) -> Result<Response<ListResponse>, Status> {
        let ExemplarsRequest { scope, exemplars } = request.into_inner();
        let wire = exemplars.unwrap_or_default();
        let range = TimeRange::from_ms(wire.start_ms, wire.end_ms);
        let request =
            LabelRequest { selectors: selectors_from_wire(&wire.selectors).await?, range, limit: None };
        let run = |view: Arc<FanOut>| {
            let request = &request;
            async move { view.exemplars(request).await }
        };
        let found = self.read(scope, run).await?;
        Ok(listed(&exemplars_to_wire(&found.values), found.warnings))
    }

    async fn rules(&self, request: Request<RulesRequest>) -> Result<Response<ListResponse>, Status> {
        let RulesRequest { scope, without_alerts, alert_limit } = request.into_inner();
        let alerts = if without_alerts {
            AlertList::LeftOut
        } else {
            alert_limit.map_or(AlertList::Listed, |limit| AlertList::First(limit as usize))
        };
        let view = self.view(scope)?;
        let mut groups = Vec::new();
        let mut warnings = Vec::new();
        if let Some(own) = &view.own {
            (groups, warnings) = self.rulers.reported(&own.view.state, alerts).await;
            self.alarms.add_to(&mut groups);
            label_alerts(&mut groups, &own.view.external);
        } else if self.clusters.own.is_none() {
            self.alarms.add_to(&mut groups);
        }
        mark_own_groups(&mut groups, &self.clusters);
        let (others, missing) = view.rules(alerts).await.map_err(|error| refused(&error.into()))?;
        groups.extend(others);
        warnings.extend(missing);
        Ok(listed(&GroupsResponse { groups, ..Default::default() }, warnings))
    }

    async fn targets(&self, request: Request<TargetsRequest>) -> Result<Response<ListResponse>, Status> {
        let view = self.view(request.into_inner().scope)?;
        let mut active = Vec::new();
        let mut rest = Targets::default();
        if let Some(own) = &view.own {
            let filter = TargetFilter { dropped_max: Some(0), ..TargetFilter::default() };
            (active, rest) = self.scrapers.reported(&own.view.state, &filter, LabelForm::Maps).await;
            label_targets(&mut active, &own.view.external);
        }
        active.extend(view.targets(&mut rest).await.map_err(|error| refused(&error.into()))?);
        let unlisted_dropped = rest.dropped_counts().into_iter().collect();
        Ok(listed(&TargetsResponse { active, unlisted_dropped, ..TargetsResponse::default() }, rest.warnings))
    }

    async fn usage(&self, request: Request<UsageRequest>) -> Result<Response<ListResponse>, Status> {
        let UsageRequest { scope, tenants } = request.into_inner();
        let state =
            self.usage.read(&self.view(scope)?, tenants).await.map_err(|error| refused(&error.into()))?;
        let encode =
            move || listed(&UsageResponse { state: state.map(|state| state.encode().into()) }, Vec::new());
        service::blocking(encode).await.map_err(|error| status(ErrorKind::Internal, error.to_string()))
    }

    async fn cardinality(
        &self,
        request: Request<CardinalityRequest>,
    ) -> Result<Response<ListResponse>, Status> {
        let CardinalityRequest { scope, entries_max } = request.into_inner();
        let run = async |view: Arc<FanOut>| view.cardinality(entries_max as usize).await;
        Ok(listed(&cardinality_to_wire(self.read(scope, run).await?), Vec::new()))
    }
}
