//! Appends samples to their shards, and repeats what a shard could not take: series whose references it has dropped, and samples
//! that belong to a newer shard.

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
use session::{ClusterSession, GroupLeaders, PeerPath};
use storage::{AppendOutcome, Appender, StorageError, WriteRequest};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use self::send::{BatchResponse, SampleOrigin};
use crate::append_stream::AppendStream;
use crate::budget::WriterBudget;
use crate::encode::encode;
use crate::forms::StoredForms;
use crate::handle::{HandleExemplar, HandleSample, SeriesHandle};
use crate::moved::moved_series;
use crate::parts::{AppendData, ShardPart, divide};
use crate::push::PushedSeriesLocations;
use crate::refusals::summarize;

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
    pushes: PushedSeriesLocations,
}

/// Result of appending to one shard.
pub enum ShardAppend {
    /// The shard stored or refused each sample.
    Appended(AppendOutcome),
    /// The shard stored nothing, since some samples belong to a newer shard, or the cluster was restored meanwhile. This
    /// process knows the new shards now: divide the data again.
    Misplaced,
}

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
            pushes: PushedSeriesLocations::default(),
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
            let parts = divide(&self.session.state().shard_map, rest).map_err(|_| unplaced())?;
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
        samples.iter().for_each(|sample| sample.series.forget_lost_location(recoveries));
        self.declare_moved(shard, newest, recoveries, &samples, deadline).await?;
        let begun_ms = self.session.state().shard_map.begun_ms(shard).unwrap_or(TimestampMs::MIN);
        let mut total = AppendOutcome::default();
        // The second round sends labels for references that the shard had dropped; a third round would mean a bug in
        // the shard.
        for _round in 0..3 {
            let (bytes, declared) = encode(shard, begun_ms, &samples, &exemplars, &metadata);
            let (outcome, refusals) =
                match self.send(shard, newest, recoveries, bytes, origin, deadline).await? {
                    BatchResponse::Taken(outcome, refusals) => (outcome, refusals),
                    BatchResponse::Misplaced(known) => {
                        self.metrics.retries.inc();
                        self.know(known, deadline).await?;
                        return Ok(ShardAppend::Misplaced);
                    }
                };
            remember_locations(shard, &declared, &outcome);
            let unknown: Vec<&HandleSample> =
                outcome.unknown_samples.iter().filter_map(|at| samples.get(*at as usize).copied()).collect();
            total.merge(summarize(&outcome, &samples, refusals));
            if unknown.is_empty() {
                self.metrics.samples.inc_by(total.accepted + total.duplicate);
                self.metrics.refused.inc_by(total.refused());
                return Ok(ShardAppend::Appended(total));
            }
            unknown.iter().for_each(|sample| sample.series.set_location(None));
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
        let response = self.send(shard, newest, recoveries, batch, SampleOrigin::Pushed, deadline).await?;
        if let BatchResponse::Taken(outcome, _) = response {
            remember_locations(shard, &moved, &outcome);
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

fn unplaced() -> StorageError {
    StorageError::new(ErrorKind::Unavailable, "the cluster has not placed its shards yet")
}

/// Remembers where a shard stores the series that a batch declared.
fn remember_locations(shard: ShardId, declared: &[SeriesHandle], outcome: &BatchOutcome) {
    for (handle, reference) in declared.iter().zip(&outcome.declared_refs) {
        handle.set_location(reference.map(|reference| (shard, reference)));
    }
}
