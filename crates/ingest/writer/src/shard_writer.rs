//! Sends samples to the leaders of their shards, and waits during elections.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use batch::{BatchBuilder, BatchOutcome};
use cluster::ClusterLevel;
use futures::future::{BoxFuture, join_all};
use model::{ErrorKind, MetricMetadata, ShardId, TimestampMs};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use proto::append::AppendError;
use proto::ingest::append_response::Result as Answer;
use proto::ingest::{AppendRequest, AppendResponse};
use service::spans;
use session::{ClusterSession, GroupLeaders, LeaderAnswer, LeaderError, PeerPath};
use storage::{AppendOutcome, Appender, LimitRefusal, StorageError, WriteRequest};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, field, info_span};

use crate::append_stream::{AppendStream, BUNDLED_BYTES_MAX};
use crate::budget::WriterBudget;
use crate::forms::StoredForms;
use crate::handle::{HandleExemplar, HandleSample, SeriesHandle};
use crate::moved::moved_series;
use crate::parts::{AppendData, ShardPart, divide};
use crate::push::PushedSeriesPlaces;
use crate::refusals::summarize;
use crate::successor::successor;

/// Timeout of one attempt, after which another replica is asked.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// What each full MiB of a batch adds to it. A leader goes on with a batch whose attempt has ended, so a retry doubles its work.
const ATTEMPT_TIMEOUT_PER_MIB: Duration = Duration::from_secs(1);

/// Limits of a writer.
#[derive(Clone, Copy, Debug)]
pub struct WriterConfig {
    /// How long [`Appender::append`] is retried, including elections, before it fails with kind `Unavailable`.
    pub deadline: Duration,
    /// Maximum bytes of batches in flight, of which each shard has a share; further appends wait, and fail with `LimitExceeded` at the deadline.
    pub in_flight_bytes_max: usize,
}

impl Default for WriterConfig {
    fn default() -> Self {
        Self { deadline: Duration::from_secs(30), in_flight_bytes_max: 64 << 20 }
    }
}

service::metrics! {
    /// Metrics of a writer.
    pub struct WriterMetrics in "norn_writer" {
        /// Samples appended to shards
        pub samples: Counter = "samples",
        /// Samples that shards refused for good
        pub refused: Counter = "samples_refused",
        /// Append attempts that had to be made again
        pub retries: Counter = "retries",
        /// Batches sent again with labels
        pub relabelled: Counter = "batches_relabelled",
        /// Bytes of batches in flight
        pub in_flight_bytes: Gauge = "in_flight_bytes",
    }
}

/// Appends to all shards. One per process, shared.
pub struct ShardWriter {
    session: Arc<ClusterSession>,
    config: WriterConfig,
    metrics: WriterMetrics,
    streams: Mutex<HashMap<String, (PeerPath, AppendStream)>>,
    drives: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
    pending_drives: Mutex<Option<mpsc::UnboundedReceiver<BoxFuture<'static, ()>>>>,
    leaders: GroupLeaders<ShardId>,
    budget: WriterBudget,
    pushes: PushedSeriesPlaces,
}

/// Result of appending to one shard.
pub enum ShardAppend {
    /// The shard stored or refused each sample.
    Appended(AppendOutcome),
    /// The shard stored nothing, since some samples belong to a newer shard, or the cluster was restored meanwhile. This
    /// process knows the new shards now: divide the data again.
    Misplaced,
}

/// Response of a shard to a batch.
enum BatchAnswer {
    /// The shard accepted it, except for series over a limit.
    Taken(BatchOutcome, Vec<LimitRefusal>),
    /// Refused as a whole: some samples belong to another shard. Contains the newest shard, which the sender must know.
    Misplaced(ShardId),
}

/// Who made the samples of a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SampleOrigin {
    /// A scraper, which has no queue on disk.
    Scraped,
    /// A sender that can be asked to retry.
    Pushed,
}

/// Result of one attempt to send a batch.
type SendAttempt = LeaderAnswer<BatchAnswer, StorageError>;

impl ShardWriter {
    /// Creates a writer; [`ShardWriter::run`] runs its streams.
    pub fn new(session: Arc<ClusterSession>, config: WriterConfig, metrics: WriterMetrics) -> Arc<Self> {
        let (drives, pending) = mpsc::unbounded_channel();
        Arc::new(Self {
            session,
            budget: WriterBudget::new(config.in_flight_bytes_max, metrics.in_flight_bytes.clone()),
            config,
            metrics,
            streams: Mutex::default(),
            drives,
            pending_drives: Mutex::new(Some(pending)),
            leaders: GroupLeaders::default(),
            pushes: PushedSeriesPlaces::default(),
        })
    }

    /// Runs the append streams, one per ingester, until shutdown.
    ///
    /// # Panics
    /// If called twice.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        let mut pending = self.pending_drives.lock().take().expect("a writer is run once");
        let mut drives = JoinSet::new();
        loop {
            tokio::select! {
                Some(drive) = pending.recv() => { drives.spawn(drive); }
                Some(_) = drives.join_next() => {}
                () = shutdown.cancelled() => return,
            }
        }
    }

    /// Gives the series of data the form in which they are stored. Callers that keep handles call this before [`divide`].
    pub fn canonicalize(&self, data: &mut AppendData) {
        let state = self.session.state();
        let times = data.samples.iter().map(|sample| sample.time_ms);
        let times = times.chain(data.exemplars.iter().map(|of| of.exemplar.time_ms));
        StoredForms::new(&state, || times.min()).apply(data);
    }

    /// Appends to all shards that own something of the data.
    async fn append_everywhere(&self, data: AppendData) -> Result<AppendOutcome, StorageError> {
        let deadline = Instant::now() + self.config.deadline;
        let mut total = AppendOutcome::default();
        let mut rest = data;
        loop {
            let unplaced =
                |_| StorageError::new(ErrorKind::Unavailable, "the cluster has not placed its shards yet");
            let parts = divide(&self.session.state().shard_map, rest).map_err(unplaced)?;
            let appends = parts
                .iter()
                .map(|part| self.append_parts(part.shard, vec![part], SampleOrigin::Pushed, deadline));
            let results = join_all(appends).await;
            rest = AppendData::default();
            for (part, result) in parts.into_iter().zip(results) {
                match result? {
                    ShardAppend::Appended(outcome) => total.merge(outcome),
                    ShardAppend::Misplaced => rest.extend(part.data),
                }
            }
            if rest.is_empty() {
                return Ok(total);
            }
        }
    }

    /// Appends scraped parts of one shard durably, as one batch, and waits during elections.
    ///
    /// # Errors
    /// Kind `Unavailable` if no leader responded until the deadline, `LimitExceeded` if there was no room for the batch until
    /// then; other kinds if the shard refused it for good. Cancel-safe: the same samples may be appended again.
    pub async fn append_to(
        &self,
        shard: ShardId,
        parts: Vec<&ShardPart>,
        deadline: Instant,
    ) -> Result<ShardAppend, StorageError> {
        self.append_parts(shard, parts, SampleOrigin::Scraped, deadline).await
    }

    async fn append_parts(
        &self,
        shard: ShardId,
        parts: Vec<&ShardPart>,
        origin: SampleOrigin,
        deadline: Instant,
    ) -> Result<ShardAppend, StorageError> {
        let newest = parts.iter().map(|part| part.newest).min().unwrap_or(ShardId(0));
        let mut samples: Vec<&HandleSample> = parts.iter().flat_map(|part| &part.data.samples).collect();
        let mut exemplars: Vec<&HandleExemplar> =
            parts.iter().flat_map(|part| &part.data.exemplars).collect();
        let mut metadata: Vec<&MetricMetadata> = parts.iter().flat_map(|part| &part.data.metadata).collect();
        let recoveries = self.recoveries();
        samples.iter().for_each(|sample| sample.series.forget_lost_place(recoveries));
        self.declare_moved(shard, newest, recoveries, &samples, deadline).await?;
        let begun_ms = self.session.state().shard_map.begun_ms(shard).unwrap_or(TimestampMs::MIN);
        let mut total = AppendOutcome::default();
        // The second round sends labels for references that the shard had dropped; a third round would mean a bug in
        // the shard.
        for _round in 0..3 {
            let (bytes, declared) = encode(shard, begun_ms, &samples, &exemplars, &metadata);
            let (outcome, refusals) =
                match self.send(shard, newest, recoveries, bytes, origin, deadline).await? {
                    BatchAnswer::Taken(outcome, refusals) => (outcome, refusals),
                    BatchAnswer::Misplaced(known) => {
                        self.metrics.retries.inc();
                        self.know(known, deadline).await?;
                        return Ok(ShardAppend::Misplaced);
                    }
                };
            set_places(shard, &declared, &outcome);
            let unknown: Vec<&HandleSample> =
                outcome.unknown_samples.iter().filter_map(|at| samples.get(*at as usize).copied()).collect();
            total.merge(summarize(&outcome, &samples, refusals));
            if unknown.is_empty() {
                self.metrics.samples.inc_by(total.accepted + total.duplicate);
                self.metrics.refused.inc_by(total.refused());
                return Ok(ShardAppend::Appended(total));
            }
            unknown.iter().for_each(|sample| sample.series.set_place(None));
            self.metrics.relabelled.inc();
            // Their exemplars arrived before the shard knew the series.
            let series: HashSet<u64> = unknown.iter().map(|sample| sample.series.hash()).collect();
            exemplars.retain(|exemplar| series.contains(&exemplar.series.hash()));
            (samples, metadata) = (unknown, Vec::new());
        }
        Err(StorageError::new(ErrorKind::Internal, format!("shard {shard} does not accept declared series")))
    }

    /// Adds the series that have moved to their new shard, regardless of its limits. See [`crate::moved`].
    async fn declare_moved(
        &self,
        shard: ShardId,
        newest: ShardId,
        recoveries: u32,
        samples: &[&HandleSample],
        deadline: Instant,
    ) -> Result<(), StorageError> {
        let moved = {
            let state = self.session.state();
            let Some(settings) = &state.settings else { return Ok(()) };
            moved_series(&state.shard_map, settings.block_duration_ms, shard, samples)
        };
        if moved.is_empty() {
            return Ok(());
        }
        let mut builder = BatchBuilder::new();
        for series in &moved {
            builder.declare(&series.labels());
        }
        let batch = builder.finish();
        // A batch without samples is never misplaced.
        let answer = self.send(shard, newest, recoveries, batch, SampleOrigin::Pushed, deadline).await?;
        if let BatchAnswer::Taken(outcome, _) = answer {
            set_places(shard, &moved, &outcome);
        }
        Ok(())
    }

    /// Waits until this process knows that a shard has begun.
    async fn know(&self, shard: ShardId, deadline: Instant) -> Result<(), StorageError> {
        let mut states = self.session.watch();
        let known = states.wait_for(|state| state.shard_map.newest() >= shard);
        if matches!(timeout_at(deadline, known).await, Ok(Ok(_))) {
            return Ok(());
        }
        let text = format!("series now belong to shard {shard}, which this process does not know yet");
        Err(StorageError::new(ErrorKind::Unavailable, text))
    }

    fn recoveries(&self) -> u32 {
        self.session.state().recoveries()
    }

    /// Sends a batch until a leader responds or the deadline passes. Its references hold for `recoveries`.
    async fn send(
        &self,
        shard: ShardId,
        newest: ShardId,
        recoveries: u32,
        batch: bytes::Bytes,
        origin: SampleOrigin,
        deadline: Instant,
    ) -> Result<BatchAnswer, StorageError> {
        let span = info_span!(
            target: spans::TARGET,
            "append",
            otel.kind = "client",
            otel.status_description = field::Empty,
            shard = i64::from(shard.0),
            bytes = batch.len() as i64,
        );
        let fail = |error: &StorageError| {
            span.record("otel.status_description", &error.message);
        };
        let shards = self.session.state().shard_map.shards.len();
        let room = timeout_at(deadline, self.budget.take(shard, shards, batch.len())).await;
        let _room = room.map_err(|_| buffers_full(shard)).inspect_err(fail)?;
        let attempt = |address: String| {
            let batch = batch.clone();
            async move {
                if self.recoveries() != recoveries {
                    return LeaderAnswer::Done(BatchAnswer::Misplaced(shard));
                }
                let answer = tokio::select! {
                    answer = self.attempt(&address, shard, newest, recoveries, batch, origin) => answer,
                    leader = self.successor(shard, &address) => LeaderAnswer::Redirect(leader),
                };
                if matches!(answer, LeaderAnswer::Redirect(_) | LeaderAnswer::Retry(_)) {
                    self.metrics.retries.inc();
                }
                answer
            }
        };
        let sent = self.leaders.call(shard, || self.replicas_of(shard), deadline, attempt);
        let sent = sent.instrument(span.clone()).await.map_err(|error| match error {
            LeaderError::Final(error) => error,
            LeaderError::NoLeader(last) => StorageError::new(
                ErrorKind::Unavailable,
                format!("shard {shard} has no leader that answers (last: {last})"),
            ),
        });
        sent.inspect_err(fail)
    }

    /// Makes one attempt to send a batch to one replica.
    async fn attempt(
        &self,
        address: &str,
        shard: ShardId,
        newest: ShardId,
        recoveries: u32,
        batch: bytes::Bytes,
        origin: SampleOrigin,
    ) -> SendAttempt {
        let membership = self.session.membership();
        let (node, epoch) = membership.map_or((0, 0), |m| (m.node.0, m.epoch.0));
        let patience = ATTEMPT_TIMEOUT + ATTEMPT_TIMEOUT_PER_MIB * (batch.len() >> 20) as u32;
        let level = self.packing_level(shard);
        let may_bundle = level >= ClusterLevel::CALLS_BY_NODE && batch.len() <= BUNDLED_BYTES_MAX;
        let is_packed = !may_bundle
            && level >= ClusterLevel::PACKED_APPENDS
            && batch::PACKED_BYTES.contains(&batch.len());
        let batch = if is_packed { batch::pack(&batch) } else { batch };
        let request = AppendRequest {
            sequence: 0,
            shard: shard.0,
            node,
            epoch,
            batch,
            newest_shard: newest.0,
            is_packed,
            recoveries: Some(recoveries),
            is_scraped: origin == SampleOrigin::Scraped,
            trace_context: spans::trace_context(),
            bundled: Vec::new(),
        };
        let paths = self.session.paths();
        let path = paths.to(address);
        let append_stream = match self.stream_to(address, &path) {
            Ok(append_stream) => append_stream,
            Err(error) => return LeaderAnswer::Final(error),
        };
        let answer = tokio::select! {
            biased;
            answer = timeout(patience, append_stream.call(request, may_bundle)) => answer,
            () = paths.replaced(&path) => Ok(None),
        };
        match answer {
            Ok(Some(answer)) => read_answer(address, shard, answer),
            Ok(None) => {
                paths.suspect(address);
                LeaderAnswer::Retry("connection broke".to_owned())
            }
            Err(_) => LeaderAnswer::Retry("timeout".to_owned()),
        }
    }

    /// Returns the level whose compression a batch gets. Only a shard with replicas spans zones, where bytes cost money.
    fn packing_level(&self, shard: ShardId) -> ClusterLevel {
        let state = self.session.state();
        let has_replicas = state.shard_map.shards.get(&shard).is_some_and(|placed| placed.replicas.len() > 1);
        if has_replicas { state.level } else { ClusterLevel::FIRST }
    }

    /// Returns the new leader if `asked` stops responding and no longer leads. See [`successor`].
    async fn successor(&self, shard: ShardId, asked: &str) -> String {
        // An empty append: only a leader with a majority accepts it, and other replicas name their leader.
        let ask = |replica: String| {
            let nothing = BatchBuilder::new().finish();
            let newest = self.session.state().shard_map.newest();
            async move {
                match self
                    .attempt(&replica, shard, newest, self.recoveries(), nothing, SampleOrigin::Pushed)
                    .await
                {
                    LeaderAnswer::Done(_) => Some(replica),
                    LeaderAnswer::Redirect(leader) => Some(leader),
                    LeaderAnswer::Retry(_) | LeaderAnswer::Final(_) => None,
                }
            }
        };
        successor(asked, || self.replicas_of(shard), ask).await
    }

    /// Returns the addresses of a shard's replicas.
    fn replicas_of(&self, shard: ShardId) -> Vec<String> {
        let state = self.session.state();
        let nodes = state.shard_map.shards.get(&shard).map_or(&[][..], |placed| &placed.replicas);
        nodes.iter().filter_map(|node| state.grpc_address(*node)).map(str::to_owned).collect()
    }

    fn stream_to(&self, address: &str, path: &PeerPath) -> Result<AppendStream, StorageError> {
        let mut streams = self.streams.lock();
        if let Some((known, append_stream)) = streams.get(address)
            && known == path
            && !append_stream.is_dead()
        {
            return Ok(append_stream.clone());
        }
        streams.retain(|_, (_, append_stream)| !append_stream.is_dead());
        let invalid = |error| StorageError::new(ErrorKind::Internal, error);
        let channel = self.session.paths().channel(path).map_err(invalid)?;
        let (append_stream, drive) = AppendStream::new(address.to_owned(), channel);
        self.drives
            .send(drive)
            .map_err(|_| StorageError::new(ErrorKind::Cancelled, "the writer has stopped"))?;
        streams.insert(address.to_owned(), (path.clone(), append_stream.clone()));
        Ok(append_stream)
    }
}

#[async_trait]
impl Appender for ShardWriter {
    async fn append(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        let mut outcome = AppendOutcome::default();
        let (data, pushed) = self.pushes.resolve_by_time(request, &self.session.state(), &mut outcome);
        let appended = self.append_everywhere(data).await;
        // Even a failed append may have stored some series and returned their locations.
        self.pushes.learn(&pushed);
        outcome.merge(appended?);
        Ok(outcome)
    }
}

/// Decides what follows from a replica's response.
fn read_answer(address: &str, shard: ShardId, answer: AppendResponse) -> SendAttempt {
    let refusal = |one: proto::ingest::LimitRefusal| LimitRefusal {
        label: one.label,
        value: one.value,
        reason: one.reason,
    };
    match answer.result {
        Some(Answer::Outcome(bytes)) => match BatchOutcome::decode(&bytes) {
            Ok(outcome) => {
                let refusals = answer.refusals.into_iter().map(refusal).collect();
                LeaderAnswer::Done(BatchAnswer::Taken(outcome, refusals))
            }
            Err(fault) => {
                let text = format!("{address} sent a malformed outcome");
                LeaderAnswer::Final(StorageError::with_source(ErrorKind::Internal, text, fault))
            }
        },
        Some(Answer::Failure(failure)) => judge(shard, failure.into()),
        None => LeaderAnswer::Retry("empty response".to_owned()),
    }
}

/// Decides what follows from a shard's refusal of a whole batch.
fn judge(shard: ShardId, error: AppendError) -> SendAttempt {
    use ErrorKind::{LimitExceeded, Timeout, Unavailable};
    match error {
        AppendError::Misplaced(newest) => LeaderAnswer::Done(BatchAnswer::Misplaced(newest)),
        // Retrying here would hold the buffers that up-to-date senders need.
        AppendError::LateFull(message) => LeaderAnswer::Final(StorageError::new(Unavailable, message)),
        AppendError::NotLeader { leader_address: Some(leader), .. } => LeaderAnswer::Redirect(leader),
        AppendError::NotLeader { message, .. }
        | AppendError::Failed { kind: Unavailable | Timeout | LimitExceeded, message } => {
            LeaderAnswer::Retry(message)
        }
        AppendError::Failed { kind, message } => {
            LeaderAnswer::Final(StorageError::new(kind, format!("shard {shard}: {message}")))
        }
    }
}

/// Remembers where a shard stores the series that a batch declared.
fn set_places(shard: ShardId, declared: &[SeriesHandle], outcome: &BatchOutcome) {
    for (handle, reference) in declared.iter().zip(&outcome.declared_refs) {
        handle.set_place(reference.map(|reference| (shard, reference)));
    }
}

fn buffers_full(shard: ShardId) -> StorageError {
    StorageError::new(
        ErrorKind::LimitExceeded,
        format!("too many bytes in flight to shard {shard}: retry later"),
    )
}

/// Encodes a batch; also returns the handles whose labels it declares, in order.
fn encode(
    shard: ShardId,
    begun_ms: TimestampMs,
    samples: &[&HandleSample],
    exemplars: &[&HandleExemplar],
    metadata: &[&MetricMetadata],
) -> (bytes::Bytes, Vec<SeriesHandle>) {
    let mut builder = BatchBuilder::with_capacity(samples.len());
    let mut declared: Vec<SeriesHandle> = Vec::new();
    for sample in samples {
        match sample.series.reference_in(shard) {
            Some(reference) => builder.push_ref(reference, sample.time_ms, sample.value),
            None => {
                // Samples of one series are adjacent, so checking the last declaration is enough.
                let index = match declared.last() {
                    Some(last) if last.is_same(&sample.series) => declared.len() as u32 - 1,
                    _ => {
                        declared.push(sample.series.clone());
                        builder.declare(&sample.series.labels())
                    }
                };
                builder.push_declared(index, sample.time_ms, sample.value);
            }
        }
        let Some(wide) = &sample.wide else { continue };
        if wide.is_delta {
            // The shard may add a sample just after the start, and must hold none from before its split.
            builder.widen_last_as_delta(
                wide.start_ms.max(begun_ms.saturating_sub(1)),
                wide.histogram.as_deref(),
            );
        } else {
            builder.widen_last(wide.start_ms, wide.histogram.as_deref());
        }
    }
    exemplars.iter().for_each(|of| builder.push_exemplar(&of.series.labels(), &of.exemplar));
    metadata.iter().for_each(|entry| builder.push_metadata(entry));
    (builder.finish(), declared)
}
