//! Appends samples to their shards. Three nested loops repeat what could not be stored, all within one deadline:
//!
//! 1. `append_to_shards` divides the samples by the shard map, and again if a shard has split meanwhile.
//! 2. `append_parts` encodes the batch of one shard, and again with labels for series whose references the shard has dropped.
//! 3. `send` delivers one batch, and again if the leader fails.
//!
//! An append is not atomic. When one shard fails, the others keep their samples, and the caller gets an error. It may then
//! repeat the whole append, because a sample that is sent twice is stored once.

mod join;
mod refused;
mod reserve;
mod send;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use batch::{BatchBuilder, BatchOutcome};
use futures::future::{BoxFuture, join_all};
use model::{ErrorKind, MetricMetadata, ShardId, TimestampMs};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use session::{ClusterSession, GroupLeaders, KnownSession, PeerPath};
use storage::{AppendOutcome, Appender, StorageError, WriteRequest};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use self::join::WaitingPushes;
use self::send::{BatchHeader, BatchResponse, SampleOrigin};
use crate::append_stream::AppendStream;
use crate::budget::WriterBudget;
use crate::encode::encode;
use crate::handle::{HandleExemplar, HandleSample, SeriesHandle};
use crate::moved::moved_series;
use crate::parts::{AppendData, ShardPart, divide};
use crate::push::PushedSeriesLocations;
use crate::refusals::{merge_outcome, summarize};
use crate::start_zeros::StartZeros;

/// How often the samples for one shard are encoded. The second batch has labels in place of references that the shard had
/// dropped, so needing more than this would mean a bug in the shard.
const ENCODINGS_MAX: usize = 3;

/// Limits of a writer.
#[derive(Clone, Copy, Debug)]
pub struct WriterConfig {
    /// How long [`Appender::append`] is retried, including elections, before it fails with kind `Unavailable`.
    pub deadline: Duration,
    /// Maximum bytes of batches in flight, of which each shard has a share; further appends wait, and fail with `LimitExceeded` at the deadline.
    pub in_flight_bytes_max: usize,
    /// Whether counters get a zero at their start timestamp.
    pub adds_start_zeros: bool,
}

impl Default for WriterConfig {
    fn default() -> Self {
        Self { deadline: Duration::from_secs(30), in_flight_bytes_max: 64 << 20, adds_start_zeros: false }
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
        /// Pushes that waited for a write tick to share batches and log entries with others
        pub pushes_on_tick: Counter = "pushes_on_tick",
        /// Bytes of batches in flight
        pub in_flight_bytes: Gauge = "in_flight_bytes",
    }
}

/// Appends to all shards. One per process, shared.
pub struct ShardWriter {
    session: Arc<ClusterSession>,
    config: WriterConfig,
    metrics: WriterMetrics,
    /// The stream to each ingester, by address, with the path that it takes.
    streams: Mutex<HashMap<String, (PeerPath, AppendStream)>>,
    /// Hands the task of each new stream to [`Self::run`], so that a stream outlives the append that opened it.
    stream_tasks: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
    /// Taken by [`Self::run`].
    task_receiver: Mutex<Option<mpsc::UnboundedReceiver<BoxFuture<'static, ()>>>>,
    leaders: GroupLeaders<ShardId>,
    budget: WriterBudget,
    pushed_series: PushedSeriesLocations,
    waiting_pushes: WaitingPushes,
}

/// Result of appending to one shard.
pub enum ShardAppend {
    /// The shard stored or refused each sample.
    Appended(AppendOutcome),
    /// The shard stored nothing, since some samples belong to a newer shard, or the cluster was restored meanwhile. This
    /// process knows the new shards now: divide the data again.
    Misplaced,
}

/// A part, with the result of appending it.
type PartResult = (ShardPart, Result<ShardAppend, StorageError>);

/// When a push is sent to its shards.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PushTiming {
    AtOnce,
    OnTick,
}

impl ShardWriter {
    /// Creates a writer; [`ShardWriter::run`] runs its streams.
    pub fn new(session: Arc<ClusterSession>, config: WriterConfig, metrics: WriterMetrics) -> Arc<Self> {
        let (stream_tasks, task_receiver) = mpsc::unbounded_channel();
        Arc::new(Self {
            session,
            budget: WriterBudget::new(config.in_flight_bytes_max, metrics.in_flight_bytes.clone()),
            config,
            metrics,
            streams: Mutex::default(),
            stream_tasks,
            task_receiver: Mutex::new(Some(task_receiver)),
            leaders: GroupLeaders::default(),
            pushed_series: PushedSeriesLocations::default(),
            waiting_pushes: WaitingPushes::default(),
        })
    }

    /// Runs the append streams, one per ingester, and sends the pushes that wait for a write tick, until shutdown.
    ///
    /// # Panics
    /// If called twice.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        let mut new_tasks = self.task_receiver.lock().take().expect("a writer is run once");
        let mut tasks = JoinSet::new();
        loop {
            tokio::select! {
                Some(task) = new_tasks.recv() => { tasks.spawn(task); }
                parts = self.waiting_pushes.take_due() => { tasks.spawn(Arc::clone(&self).send_waiting(parts)); }
                Some(_) = tasks.join_next() => {}
                () = shutdown.cancelled() => break,
            }
        }
        self.waiting_pushes.close();
    }

    /// Appends like [`Appender::append`], but waits for the next [`storage::WRITE_TICK`] to share batches with other pushes. Duplicates may
    /// then count as accepted, and the reverse.
    ///
    /// # Errors
    /// Fails like [`Appender::append`].
    pub async fn append_on_tick(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        self.append_push(request, PushTiming::OnTick).await
    }

    /// Appends a push, at once or at the next write tick if the cluster allows that.
    async fn append_push(
        &self,
        request: WriteRequest,
        timing: PushTiming,
    ) -> Result<AppendOutcome, StorageError> {
        let session = self.session.try_known().map_err(|_| unplaced())?;
        let timing = if join::may_wait(&session.state()) { timing } else { PushTiming::AtOnce };
        let mut outcome = AppendOutcome::default();
        let (data, series) = self.pushed_series.resolve_by_time(request, &session.state(), &mut outcome);
        let result = self.append_to_shards(&session, data, timing).await;
        // Even a failed append may have stored some series and returned their locations.
        self.pushed_series.remember_locations(&series);
        outcome.merge(result?);
        Ok(outcome)
    }

    /// Appends to all shards that own something of the data.
    async fn append_to_shards(
        &self,
        session: &KnownSession,
        data: AppendData,
        timing: PushTiming,
    ) -> Result<AppendOutcome, StorageError> {
        let deadline = Instant::now() + self.config.deadline;
        let mut total = AppendOutcome::default();
        let mut remainder = data;
        loop {
            let parts = divide(&session.state().shard_map, remainder).map_err(|_| unplaced())?;
            // A shard that fails does not cancel the appends to the others.
            let results = if timing == PushTiming::OnTick && parts.iter().all(join::is_joinable) {
                self.append_with_others(parts, deadline).await?
            } else {
                join_all(
                    parts.into_iter().map(|part| self.append_alone(part, SampleOrigin::Pushed, deadline)),
                )
                .await
            };
            remainder = AppendData::default();
            for (part, result) in results {
                match result? {
                    ShardAppend::Appended(outcome) => merge_outcome(&mut total, outcome),
                    // This process has the new shard map by now, so the next pass finds the right shards.
                    ShardAppend::Misplaced => remainder.extend(part.data),
                }
            }
            if remainder.is_empty() {
                return Ok(total);
            }
        }
    }

    /// Appends one part of a push as a batch of its own.
    async fn append_alone(&self, part: ShardPart, origin: SampleOrigin, deadline: Instant) -> PartResult {
        let result = self.append_parts(part.shard, vec![&part], origin, deadline).await;
        (part, result)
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

    /// Appends parts of one shard as one batch, and repeats the samples whose series the shard no longer knows.
    async fn append_parts(
        &self,
        shard: ShardId,
        parts: Vec<&ShardPart>,
        origin: SampleOrigin,
        deadline: Instant,
    ) -> Result<ShardAppend, StorageError> {
        // A scraper may have divided its samples by the copy of another session of this process, which got it sooner.
        let session = timeout_at(deadline, self.session.known()).await.map_err(|_| unplaced())?;
        let newest_shard = parts.iter().map(|part| part.newest).min().unwrap_or(ShardId(0));
        let mut samples: Vec<&HandleSample> = parts.iter().flat_map(|part| &part.data.samples).collect();
        let mut exemplars: Vec<&HandleExemplar> =
            parts.iter().flat_map(|part| &part.data.exemplars).collect();
        let mut metadata: Vec<&MetricMetadata> = parts.iter().flat_map(|part| &part.data.metadata).collect();
        let recoveries = session.state().recoveries();
        samples.iter().for_each(|sample| sample.series.forget_lost_location(recoveries));
        let header = BatchHeader { shard, newest_shard, recoveries, origin };
        self.declare_moved(&session, header, &samples, deadline).await?;
        let begun_ms = session.state().shard_map.begun_ms(shard).unwrap_or(TimestampMs::MIN);
        let zeros = self.config.adds_start_zeros.then(|| StartZeros::new(&session.state(), shard));
        let mut total = AppendOutcome::default();
        for _ in 0..ENCODINGS_MAX {
            let (bytes, declared_series) =
                encode(shard, begun_ms, zeros.as_ref(), &samples, &exemplars, &metadata);
            let (outcome, refusals) = match self.send_batch(&session, header, bytes, deadline).await? {
                BatchResponse::Applied(outcome, refusals) => (outcome, refusals),
                BatchResponse::Misplaced(new_shard) => {
                    self.metrics.retries.inc();
                    // With the old shard map, the caller would only make the same batch again.
                    wait_for_shard(&session, new_shard, deadline).await?;
                    return Ok(ShardAppend::Misplaced);
                }
            };
            remember_locations(shard, &declared_series, &outcome);
            let unknown_samples: Vec<&HandleSample> = outcome
                .unknown_samples
                .iter()
                .filter_map(|position| samples.get(*position as usize).copied())
                .collect();
            merge_outcome(&mut total, summarize(&outcome, &samples, refusals));
            if unknown_samples.is_empty() {
                // After a refusal, joined pushes are sent again alone, and are counted then.
                if origin != SampleOrigin::JoinedPushes || total.refused() == 0 {
                    self.metrics.samples.inc_by(total.accepted + total.duplicate);
                    self.metrics.refused.inc_by(total.refused());
                }
                return Ok(ShardAppend::Appended(total));
            }
            // The head has dropped these series since their last sample. Without a location, they are sent with their labels.
            unknown_samples.iter().for_each(|sample| sample.series.set_location(None));
            self.metrics.relabelled.inc();
            // Their exemplars arrived before the shard knew the series.
            let series: HashSet<u64> = unknown_samples.iter().map(|sample| sample.series.hash()).collect();
            exemplars.retain(|exemplar| series.contains(&exemplar.series.hash()));
            total.dropped_exemplars = total.dropped_exemplars.saturating_sub(exemplars.len() as u64);
            samples = unknown_samples;
            metadata.clear();
        }
        Err(StorageError::new(ErrorKind::Internal, format!("shard {shard} does not accept declared series")))
    }

    /// Adds the series that have moved to their new shard, regardless of its limits. See [`crate::moved`].
    async fn declare_moved(
        &self,
        session: &KnownSession,
        header: BatchHeader,
        samples: &[&HandleSample],
        deadline: Instant,
    ) -> Result<(), StorageError> {
        let shard = header.shard;
        let handles = {
            let state = session.state();
            let Some(settings) = &state.settings else { return Ok(()) };
            moved_series(&state.shard_map, settings.block_duration_ms, shard, samples)
        };
        if handles.is_empty() {
            return Ok(());
        }
        let mut builder = BatchBuilder::new();
        for series in &handles {
            builder.declare(&series.labels());
        }
        let batch = builder.finish();
        let header = BatchHeader { origin: SampleOrigin::Pushed, ..header };
        // A batch without samples is never misplaced.
        let response = self.send_batch(session, header, batch, deadline).await?;
        if let BatchResponse::Applied(outcome, _) = response {
            remember_locations(shard, &handles, &outcome);
        }
        Ok(())
    }
}

#[async_trait]
impl Appender for ShardWriter {
    async fn append(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        self.append_push(request, PushTiming::AtOnce).await
    }
}

/// Waits until this process knows that a shard has begun.
async fn wait_for_shard(
    session: &KnownSession,
    shard: ShardId,
    deadline: Instant,
) -> Result<(), StorageError> {
    let mut states = session.watch();
    let arrival = states.wait_for(|state| state.shard_map.newest() >= shard);
    if matches!(timeout_at(deadline, arrival).await, Ok(Ok(_))) {
        return Ok(());
    }
    let text = format!("series now belong to shard {shard}, which this process does not know yet");
    Err(StorageError::new(ErrorKind::Unavailable, text))
}

fn writer_stopped() -> StorageError {
    StorageError::new(ErrorKind::Cancelled, "the writer has stopped")
}

fn unplaced() -> StorageError {
    StorageError::new(ErrorKind::Unavailable, "the cluster has not placed its shards yet")
}

/// Remembers where a shard stores the series that a batch declared.
fn remember_locations(shard: ShardId, declared: &[SeriesHandle], outcome: &BatchOutcome) {
    for (handle, reference) in declared.iter().zip(&outcome.declared_refs) {
        handle.set_location(reference.map(|reference| (shard, reference)));
    }
}
