//! An ingester or a gateway: serves series by shard and by block, keeps the rules of the protocol, and fails on demand.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};

use async_trait::async_trait;
use chunk::EncodedChunk;
use futures::Stream;
use model::{ErrorKind, LabelSet, Matcher, MetricMetadata, TimeRange, TimestampMs};
use parking_lot::Mutex;
use promql::{Engine, EngineConfig};
use proto::convert::{forms_to_wire, metadata_to_wire};
use proto::frame::FrameBuilder;
use proto::selectors::{matchers_from_wire, selectors_from_wire};
use proto::store::scope::Of;
use proto::store::served::How;
use proto::store::store_server::Store;
use proto::store::{
    CardinalityRequest, CardinalityResponse, ChangeMark, ChangesRequest, ChangesResponse, Consistency,
    EvaluateFrame, EvaluateRequest, ExemplarsRequest, ExemplarsResponse, LabelsRequest, LimitUseRequest,
    LimitUseResponse, MetadataRequest, MetadataResponse, Scope, SelectFrame, SelectRequest, SeriesResponse,
    Served, ShardChanges, ShardScope, StringsResponse,
};
use selection::{ExternalLabels, FormReport, PartSeries, SelectOnlyStorage, SeriesSelector, merge_series};
use storage::{QueryMemory, SeriesSet, StorageError};
use tokio::sync::mpsc::UnboundedSender;
use tonic::{Request, Response, Status};

type Samples = Vec<(i64, f64)>;
type LabelPairs<'a> = &'a [(&'a str, &'a str)];
type Fault = Box<dyn FnMut() -> Option<Status> + Send>;

/// What a shard's head or a block holds.
#[derive(Clone, Default)]
pub(crate) struct PeerPart {
    pub(crate) series: Vec<(LabelSet, Samples)>,
    /// A head answers only queries whose catalogue reaches at least this far.
    pub(crate) dropped_until_ms: Option<i64>,
    pub(crate) metadata: Vec<MetricMetadata>,
}

impl PeerPart {
    /// Creates a part of series written as `(pairs, samples)`.
    pub(crate) fn from_series(series: &[(LabelPairs<'_>, &[(i64, f64)])]) -> Self {
        let series = series
            .iter()
            .map(|(pairs, samples)| (LabelSet::from_pairs(pairs.iter().copied()), samples.to_vec()));
        let mut series: Vec<_> = series.collect();
        series.sort_by(|a, b| a.0.cmp(&b.0));
        Self { series, ..Self::default() }
    }
}

/// The role of a replica, and how recent its state is.
#[derive(Clone, Copy, Default)]
pub(crate) struct ReplicaStatus {
    pub(crate) node: u64,
    pub(crate) how: How,
    pub(crate) age_ms: u64,
    pub(crate) applied_index: u64,
}

/// The oldest time that a change touched, and its metric unless it counts for all.
pub(crate) struct PeerChange {
    pub(crate) metric: Option<String>,
    pub(crate) time_ms: i64,
}

impl PeerChange {
    fn concerns(&self, metrics: &[String]) -> bool {
        metrics.is_empty() || self.metric.as_ref().is_none_or(|metric| metrics.contains(metric))
    }
}

/// Ingester or gateway of the test.
#[derive(Default)]
pub(crate) struct TestPeer {
    /// How long it takes to say what has changed.
    pub(crate) changes_delay: Mutex<Option<std::time::Duration>>,
    pub(crate) shards: Mutex<BTreeMap<u32, PeerPart>>,
    pub(crate) blocks: Mutex<BTreeMap<String, PeerPart>>,
    /// Each is asked once, first come first, before the peer answers; `None` lets the call pass.
    pub(crate) faults: Mutex<VecDeque<Fault>>,
    /// Its role in the shards that it has.
    pub(crate) status: Mutex<ReplicaStatus>,
    /// Fails every call while it is set.
    pub(crate) down: Mutex<Option<Status>>,
    /// Selects and evaluations do not even begin while it is set.
    pub(crate) mute: AtomicBool,
    /// Selects and evaluations never end while it is set; it receives a message when one began, and when its stream was dropped.
    pub(crate) endless: Mutex<Option<UnboundedSender<&'static str>>>,
    /// Whether it refuses the reads of small queries as large.
    pub(crate) finds_large: AtomicBool,
    /// For lists whose range starts at this time: how many more it answers before it is unavailable for them.
    pub(crate) lists_left: Mutex<Option<(i64, usize)>>,
    /// The scopes of all calls.
    pub(crate) requested: Mutex<Vec<String>>,
    /// How many calls there were.
    pub(crate) calls: AtomicUsize,
    /// The changes of each shard, in their order.
    pub(crate) changes: Mutex<BTreeMap<u32, Vec<PeerChange>>>,
    /// The shards of the marks in each request for changes that it answered.
    pub(crate) received_marks: Mutex<Vec<Vec<u32>>>,
    /// How many times it was restarted, which resets its count of changes.
    pub(crate) restarts: AtomicUsize,
    /// How many fragments were evaluated.
    pub(crate) evaluations: AtomicUsize,
}

impl ReplicaStatus {
    /// Enforces the rules for which replica may answer.
    fn admit(&self, scope: &ShardScope) -> Result<(), Status> {
        match self.how {
            How::Leader => Ok(()),
            _ if scope.consistency() == Consistency::Leader => Err(proto::error::not_leader(None)),
            How::Follower => Ok(()),
            How::Stale if self.age_ms > scope.age_ms_max => Err(Status::unavailable("too old")),
            How::Stale if self.applied_index < scope.seen_index => Err(Status::unavailable("behind")),
            How::Stale => Ok(()),
        }
    }
}

impl TestPeer {
    pub(crate) fn with_shard(self, shard: u32, part: PeerPart) -> Self {
        self.shards.lock().insert(shard, part);
        self
    }

    pub(crate) fn with_block(self, id: u128, part: PeerPart) -> Self {
        self.blocks.lock().insert(model::BlockId(id).to_string(), part);
        self
    }

    /// Fails the next call with a status.
    pub(crate) fn fail_once(&self, status: Status) {
        let mut status = Some(status);
        self.faults.lock().push_back(Box::new(move || status.take()));
    }

    /// Returns the scopes of the calls since the last time.
    pub(crate) fn take_requested(&self) -> Vec<String> {
        std::mem::take(&mut *self.requested.lock())
    }

    /// Waits for ever while the peer is mute.
    async fn speak(&self) {
        if self.mute.load(Ordering::Relaxed) {
            std::future::pending().await
        }
    }

    /// Returns what a scope names, with the first ms that the response may hold.
    fn parts(&self, scope: Option<Scope>) -> Result<Vec<(PeerPart, i64)>, Status> {
        let is_small = scope.as_ref().is_some_and(|scope| scope.small_series_max > 0);
        if is_small && self.finds_large.load(Ordering::Relaxed) {
            return Err(proto::error::large_read());
        }
        let of = scope.and_then(|scope| scope.of).expect("a querier names a scope");
        let shard = |shard: &ShardScope| format!("shard {} from {}", shard.shard, shard.from_ms);
        self.requested.lock().extend(match &of {
            Of::Shard(one) => vec![shard(one)],
            Of::Shards(several) => several.shards.iter().map(shard).collect(),
            Of::Blocks(blocks) => vec![format!("blocks {}", blocks.ids.len())],
        });
        self.calls.fetch_add(1, Ordering::Relaxed);
        let fault = self.faults.lock().pop_front();
        if let Some(status) = fault.and_then(|mut fault| fault()) {
            return Err(status);
        }
        if let Some(status) = &*self.down.lock() {
            return Err(status.clone());
        }
        let head = |shard: &ShardScope| {
            let part = self.shards.lock().get(&shard.shard).cloned();
            let part = part.ok_or_else(|| proto::error::not_leader(None))?;
            self.status.lock().admit(shard)?;
            if part.dropped_until_ms.is_some_and(|until_ms| shard.from_ms < until_ms) {
                return Err(Status::aborted("the head has dropped what the query needs"));
            }
            Ok((part, shard.from_ms))
        };
        match of {
            Of::Shard(shard) => Ok(vec![head(&shard)?]),
            Of::Shards(several) => several.shards.iter().map(head).collect(),
            Of::Blocks(blocks) => {
                let known = self.blocks.lock();
                let part = |id: &String| known.get(id).cloned().map(|part| (part, i64::MIN));
                blocks.ids.iter().map(|id| part(id).ok_or_else(|| Status::not_found(id.clone()))).collect()
            }
        }
    }

    /// Says how the heads of a scope were read.
    fn served(&self, scope: Option<&Scope>) -> Vec<Served> {
        let shards = match scope.and_then(|scope| scope.of.as_ref()) {
            Some(Of::Shard(shard)) => std::slice::from_ref(shard),
            Some(Of::Shards(several)) => &several.shards,
            _ => &[],
        };
        let ReplicaStatus { node, how, age_ms, applied_index: seen_index } = *self.status.lock();
        let held_from_ms = |shard: u32| self.shards.lock().get(&shard).and_then(|part| part.dropped_until_ms);
        shards
            .iter()
            .map(|of| Served {
                shard: of.shard,
                node,
                how: how.into(),
                age_ms,
                seen_index,
                held_from_ms: held_from_ms(of.shard),
            })
            .collect()
    }

    async fn series_of(&self, request: &LabelsRequest) -> Result<BTreeSet<LabelSet>, Status> {
        let selectors = selectors_from_wire(&request.selectors).await?;
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        if let Some((_, left)) =
            self.lists_left.lock().as_mut().filter(|(start_ms, _)| *start_ms == request.start_ms)
        {
            *left = left.checked_sub(1).ok_or_else(|| Status::unavailable("no majority"))?;
        }
        let mut found = BTreeSet::new();
        for (part, from_ms) in self.parts(request.scope.clone())? {
            let is_in = |samples: &Samples| {
                samples.iter().any(|(t, _)| range.contains(TimestampMs(*t)) && *t >= from_ms)
            };
            let is_selected =
                |labels: &LabelSet| selectors.is_empty() || selectors.iter().any(|s| matches(s, labels));
            let kept =
                part.series.into_iter().filter(|(labels, samples)| is_selected(labels) && is_in(samples));
            found.extend(kept.map(|(labels, _)| labels));
        }
        Ok(found)
    }
}

fn matches(matchers: &[Matcher], labels: &LabelSet) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name)))
}

fn first<T>(values: BTreeSet<T>, limit: u64) -> Vec<T> {
    values.into_iter().take(if limit == 0 { usize::MAX } else { limit as usize }).collect()
}

/// Encodes the samples of a closed range, two per chunk.
fn chunks(samples: &Samples, start_ms: i64, end_ms: i64) -> Vec<EncodedChunk> {
    let kept: Vec<(i64, f64)> =
        samples.iter().copied().filter(|(t, _)| (start_ms..=end_ms).contains(t)).collect();
    let encode = |run: &[(i64, f64)]| {
        let (times, values): (Vec<TimestampMs>, Vec<f64>) =
            run.iter().map(|(time, value)| (TimestampMs(*time), *value)).unzip();
        chunk::encode(&times, &values)
    };
    kept.chunks(2).map(encode).collect()
}

/// A stream without frames and without an end.
struct EndlessStream<T>(UnboundedSender<&'static str>, PhantomData<fn() -> T>);

impl<T> EndlessStream<T> {
    fn begin(events: UnboundedSender<&'static str>) -> Self {
        events.send("begun").expect("the test listens");
        Self(events, PhantomData)
    }
}

impl<T> Stream for EndlessStream<T> {
    type Item = Result<T, Status>;

    fn poll_next(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Pending
    }
}

impl<T> Drop for EndlessStream<T> {
    fn drop(&mut self) {
        // The test may be over.
        let _ = self.0.send("dropped");
    }
}

/// The parts of one request, as the engine reads them.
struct PartsOfRequest {
    parts: Vec<(PeerPart, i64)>,
    external: Arc<ExternalLabels>,
    forms: Arc<FormReport>,
    series_max: u64,
    endless: Option<UnboundedSender<&'static str>>,
}

#[async_trait]
impl SeriesSelector for PartsOfRequest {
    async fn select(
        &self,
        request: &storage::SelectRequest,
        _: &QueryMemory,
    ) -> Result<SeriesSet, StorageError> {
        if let Some(events) = self.endless.clone() {
            let _evaluation = EndlessStream::<()>::begin(events);
            return std::future::pending().await;
        }
        let localized = self.external.localize(&request.matchers);
        let range = request.range;
        let part = |(part, from_ms): &(PeerPart, i64)| {
            let kept = part.series.iter().filter(|(labels, _)| matches(&localized, labels));
            let encoded = kept.map(|(labels, samples)| PartSeries {
                labels: labels.clone(),
                chunks: chunks(samples, range.start.0.max(*from_ms), range.end.0),
            });
            encoded.filter(|series| !series.chunks.is_empty()).collect()
        };
        let parts: Vec<Vec<PartSeries>> = self.parts.iter().map(part).collect();
        if let Some(form) = self.external.form_of(parts.iter().flatten().map(|series| &series.labels))? {
            self.forms.add(request, form);
        }
        let series =
            merge_series(parts, &self.external, &request.matchers, storage::WorkPool::People).await?;
        if series.len() as u64 > self.series_max {
            let text =
                format!("the query matches {} series in blocks, more than {}", series.len(), self.series_max);
            return Err(StorageError::new(ErrorKind::TooManySeries, text));
        }
        Ok(SeriesSet { series, warnings: Vec::new(), memory: None, coarse: None })
    }
}

#[tonic::async_trait]
impl Store for TestPeer {
    type EvaluateStream = Pin<Box<dyn Stream<Item = Result<EvaluateFrame, Status>> + Send>>;
    type SelectStream = Pin<Box<dyn Stream<Item = Result<SelectFrame, Status>> + Send>>;
    type SeriesFramesStream = Pin<Box<dyn Stream<Item = Result<SeriesResponse, Status>> + Send>>;

    async fn evaluate(
        &self,
        request: Request<EvaluateRequest>,
    ) -> Result<Response<Self::EvaluateStream>, Status> {
        self.speak().await;
        let request = request.into_inner();
        let parts = self.parts(request.scope.clone())?;
        let endless = self.endless.lock().clone();
        let served = self.served(request.scope.as_ref());
        self.evaluations.fetch_add(1, Ordering::Relaxed);
        let external = Arc::new(ExternalLabels::new(&request.external_labels.into_iter().collect()));
        let series_max = request.series_limit;
        let forms = Arc::new(FormReport::default());
        let data = PartsOfRequest { parts, external, forms: Arc::clone(&forms), series_max, endless };
        let data = Arc::new(SelectOnlyStorage(data));
        let engine = Engine::new(EngineConfig::default());
        let frames = engine.evaluate_fragment(data, &request.fragment).await;
        let frames = frames.map_err(|error| proto::error::status(error.kind(), error.to_string()))?;
        let frames = frames.into_iter().flatten().map(|frame| EvaluateFrame { frame, ..Default::default() });
        let forms = Some(forms_to_wire(forms.take()));
        let last = EvaluateFrame { served, forms, ..EvaluateFrame::default() };
        let frames: Vec<_> = frames.chain([last]).map(Ok).collect();
        Ok(Response::new(Box::pin(futures::stream::iter(frames))))
    }

    async fn select(&self, request: Request<SelectRequest>) -> Result<Response<Self::SelectStream>, Status> {
        self.speak().await;
        let request = request.into_inner();
        if let Some(events) = self.endless.lock().clone() {
            let stream = EndlessStream::begin(events);
            return Ok(Response::new(Box::pin(stream)));
        }
        let matchers = matchers_from_wire(&request.matchers).await?;
        let mut selected: BTreeMap<LabelSet, Vec<EncodedChunk>> = BTreeMap::new();
        let parts = self.parts(request.scope.clone())?;
        let last = SelectFrame { served: self.served(request.scope.as_ref()), ..SelectFrame::default() };
        for (part, from_ms) in parts {
            for (labels, samples) in part.series.iter().filter(|(labels, _)| matches(&matchers, labels)) {
                let chunks = chunks(samples, from_ms.max(request.start_ms), request.end_ms);
                if !chunks.is_empty() {
                    selected.entry(labels.clone()).or_default().extend(chunks);
                }
            }
        }
        if selected.len() as u64 > request.series_limit {
            let text = format!("the query matches more than {} series in one head", request.series_limit);
            return Err(proto::error::status(ErrorKind::TooManySeries, text));
        }
        let frames: Vec<_> = selected
            .into_iter()
            .map(|(labels, chunks)| {
                let mut frame = FrameBuilder::default();
                frame.series(labels.as_bytes());
                for chunk in chunks {
                    frame.chunk(chunk.start_ms, chunk.end_ms, chunk.samples, &chunk.data);
                }
                frame.finish()
            })
            .chain([last])
            .map(Ok)
            .collect();
        Ok(Response::new(Box::pin(futures::stream::iter(frames))))
    }

    async fn label_names(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<StringsResponse>, Status> {
        let request = request.into_inner();
        let served = self.served(request.scope.as_ref());
        let series = self.series_of(&request).await?;
        let names = series.iter().flat_map(LabelSet::iter).map(|(name, _)| name.to_owned()).collect();
        Ok(Response::new(StringsResponse::new(&first(names, request.limit), request.form(), served)))
    }

    async fn label_values(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<StringsResponse>, Status> {
        let request = request.into_inner();
        let served = self.served(request.scope.as_ref());
        let series = self.series_of(&request).await?;
        let values = series.iter().map(|labels| labels.get(&request.name).to_owned());
        let values = values.filter(|value| !value.is_empty()).collect();
        Ok(Response::new(StringsResponse::new(&first(values, request.limit), request.form(), served)))
    }

    async fn series(&self, request: Request<LabelsRequest>) -> Result<Response<SeriesResponse>, Status> {
        let request = request.into_inner();
        let served = self.served(request.scope.as_ref());
        let series = first(self.series_of(&request).await?, request.limit);
        Ok(Response::new(SeriesResponse::new(&series, request.form(), served)))
    }

    async fn series_frames(
        &self,
        request: Request<LabelsRequest>,
    ) -> Result<Response<Self::SeriesFramesStream>, Status> {
        let frame = self.series(request).await?.into_inner();
        Ok(Response::new(Box::pin(futures::stream::iter([Ok(frame)]))))
    }

    async fn metadata(
        &self,
        request: Request<MetadataRequest>,
    ) -> Result<Response<MetadataResponse>, Status> {
        let request = request.into_inner();
        let served = self.served(request.scope.as_ref());
        let parts = self.parts(request.scope)?;
        let entries = parts.iter().flat_map(|(part, _)| &part.metadata);
        let entries = entries.filter(|entry| request.family.is_empty() || request.family == entry.family);
        let metadata = entries.map(metadata_to_wire).collect();
        Ok(Response::new(MetadataResponse { metadata, served }))
    }

    async fn cardinality(
        &self,
        request: Request<CardinalityRequest>,
    ) -> Result<Response<CardinalityResponse>, Status> {
        let parts = self.parts(request.into_inner().scope)?;
        let series = parts.iter().map(|(part, _)| part.series.len() as u64).sum();
        Ok(Response::new(CardinalityResponse { series, ..CardinalityResponse::default() }))
    }

    async fn limit_use(&self, _: Request<LimitUseRequest>) -> Result<Response<LimitUseResponse>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn changes(&self, request: Request<ChangesRequest>) -> Result<Response<ChangesResponse>, Status> {
        let ChangesRequest { scope, since, metrics } = request.into_inner();
        let delay = *self.changes_delay.lock();
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        let served = self.served(scope.as_ref());
        self.parts(scope)?;
        self.received_marks.lock().push(since.iter().map(|mark| mark.shard).collect());
        let changes = self.changes.lock();
        let memory = self.restarts.load(Ordering::Relaxed) as u64;
        let reported = |Served { shard, .. }: Served| {
            let times = changes.get(&shard).map_or(&[][..], Vec::as_slice);
            let known = since.iter().find(|mark| mark.shard == shard && mark.memory == memory);
            let oldest = |mark: &ChangeMark| {
                let read = times[mark.count as usize..].iter().filter(|change| change.concerns(&metrics));
                read.map(|change| change.time_ms).min()
            };
            ShardChanges {
                now: Some(ChangeMark { shard, memory, count: times.len() as u64, entry_hash: 0 }),
                is_current: false,
                unchanged_until_ms: known.map_or(i64::MIN, |mark| oldest(mark).unwrap_or(i64::MAX)),
                late: Vec::new(),
            }
        };
        Ok(Response::new(ChangesResponse { shards: served.into_iter().map(reported).collect() }))
    }

    async fn exemplars(
        &self,
        request: Request<ExemplarsRequest>,
    ) -> Result<Response<ExemplarsResponse>, Status> {
        self.parts(request.into_inner().scope)?;
        Ok(Response::new(ExemplarsResponse::default()))
    }
}
