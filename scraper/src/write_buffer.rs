//! Carries samples from the targets to the shards.
//!
//! 1. [`WriteBuffer::push`] divides a scrape among the shards and queues the parts (`shard_queues`).
//! 2. [`WriteBuffer::run`] appends the queue of each shard at the next [`storage::WRITE_TICK`], together with scrapes of other targets.
//! 3. The writer repeats an append until a leader responds or the samples are too old. Only a batch that was refused because this
//!    process has lost its membership waits here, for a new one.
//!
//! Scraping continues meanwhile. What does not fit or waits too long is dropped, counted and logged.

pub(crate) mod shard_queues;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use model::{ErrorKind, LabelSet, ShardId, TimestampMs};
use parking_lot::Mutex;
use proto::error::row_of;
use session::{KnownSession, LossLog};
use storage::{AppendOutcome, LimitRefusal, StorageError, WRITE_TICK, time_to_write_tick};
use tokio::sync::Notify;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use writer::{AppendData, ShardAppend, ShardWriter};

use self::shard_queues::{ShardQueues, WaitingPart, parts_of};
use crate::metrics::{DropReason, ScraperMetrics};
use crate::status::ScrapeReport;

/// Pause before retrying a batch that the shard refused temporarily.
const REFUSED_PAUSE: Duration = Duration::from_millis(500);
/// Time for the remaining appends after all targets' loops have ended.
const LAST_APPENDS: Duration = Duration::from_secs(2);

/// Buffers the samples of all targets until the shards have them.
pub(crate) struct WriteBuffer {
    session: KnownSession,
    writer: Arc<ShardWriter>,
    metrics: ScraperMetrics,
    /// Maximum samples of all shards together; each may have its share.
    samples_max: usize,
    /// How long samples wait before they are dropped.
    age_max: Duration,
    queues: Mutex<ShardQueues>,
    changed: Notify,
    log: LossLog,
}

impl WriteBuffer {
    pub(crate) fn new(
        session: KnownSession,
        writer: Arc<ShardWriter>,
        metrics: ScraperMetrics,
        samples_max: usize,
        age_max: Duration,
    ) -> Arc<Self> {
        let queues = Mutex::default();
        Arc::new(Self {
            session,
            writer,
            metrics,
            samples_max,
            age_max,
            queues,
            changed: Notify::new(),
            log: LossLog::default(),
        })
    }

    /// Logs scraped samples that are not stored, at a limited rate.
    pub(crate) fn log_lost(&self, reason: &'static str, samples: u64, example: impl FnOnce() -> String) {
        self.log.warn("scrape", reason, samples, example);
    }

    /// Returns for how many more samples there is room, over all shards.
    pub(crate) fn room(&self) -> usize {
        self.samples_max.saturating_sub(self.queues.lock().weight())
    }

    /// Returns how long samples may wait.
    pub(crate) fn age_max(&self) -> Duration {
        self.age_max
    }

    /// Queues a scrape. What does not fit is dropped and counted.
    pub(crate) fn push(&self, report: ScrapeReport, mut scraped: AppendData) {
        writer::canonicalize(&self.session.state(), &mut scraped);
        let report = Arc::new(report);
        let now = Instant::now();
        let due = now + time_to_write_tick(TimestampMs::now());
        let mut queues = self.queues.lock();
        // Read under the lock, so that the queues never see an older map after a newer one.
        let state = self.session.state();
        let map = &state.shard_map;
        let samples_max = self.samples_max / map.shards.len().max(1);
        queues.follow(map);
        for part in parts_of(map, scraped) {
            let part = WaitingPart { part, scraped: now, due, report: report.clone() };
            let samples = part.samples();
            match queues.push(part, samples_max) {
                Ok(()) => {
                    self.metrics.waiting_samples.inc_by(samples as i64);
                }
                Err(part) => self.count_dropped(&part, DropReason::BufferFull, &"the shard's queue is full"),
            }
        }
        drop(queues);
        self.changed.notify_one();
    }

    /// Appends what is queued. After `ended`, when nothing is pushed any more, it appends the rest for a limited time and returns.
    ///
    /// # Errors
    /// If an append panicked.
    pub(crate) async fn run(self: Arc<Self>, ended: CancellationToken) -> Result<(), JoinError> {
        let mut states = self.session.watch();
        let mut appends = JoinSet::new();
        let time_is_up = async {
            ended.cancelled().await;
            tokio::time::sleep(LAST_APPENDS).await;
        };
        tokio::pin!(time_is_up);
        loop {
            // The batches of a tick end together, and one pass over the queues serves them all.
            while let Some(outcome) = appends.try_join_next() {
                outcome?;
            }
            let is_ending = ended.is_cancelled();
            // The next owners of the targets wait for this scraper, so it does not wait for a tick.
            let due_by = Instant::now() + if is_ending { WRITE_TICK } else { Duration::ZERO };
            let next_due = self.start_due(&mut appends, due_by);
            if is_ending && self.queues.lock().is_empty() {
                return Ok(());
            }
            tokio::select! {
                () = self.changed.notified() => {}
                () = ended.cancelled(), if !is_ending => {}
                () = tokio::time::sleep_until(next_due.unwrap_or_else(Instant::now)), if next_due.is_some() => {}
                // Its last state stays when the session has ended.
                Ok(()) = states.changed() => {}
                Some(ended) = appends.join_next() => ended?,
                () = &mut time_is_up => break,
            }
        }
        appends.shutdown().await;
        self.queues
            .lock()
            .take_all()
            .iter()
            .for_each(|part| self.drop_waiting(part, DropReason::Ended, &"the scraper is stopping"));
        Ok(())
    }

    /// Starts the appends that are due, one for each shard; returns when the next one is due.
    fn start_due(self: &Arc<Self>, appends: &mut JoinSet<()>, due_by: Instant) -> Option<Instant> {
        let mut queues = self.queues.lock();
        let state = self.session.state();
        let map = &state.shard_map;
        queues.follow(map);
        while let Some((shard, batch)) = queues.take_due(map, due_by) {
            let buffer = self.clone();
            appends.spawn(async move {
                let returned = buffer.append(shard, batch).await;
                let mut queues = buffer.queues.lock();
                queues.finish(&buffer.session.state().shard_map, shard, returned);
                drop(queues);
                buffer.changed.notify_one();
            });
        }
        queues.next_due(map)
    }

    /// Appends a batch; returns the parts to queue again.
    async fn append(&self, shard: ShardId, batch: Vec<WaitingPart>) -> Vec<WaitingPart> {
        let Some(oldest) = batch.iter().map(|part| part.scraped).min() else { return batch };
        let parts = batch.iter().map(|part| &part.part).collect();
        let error = match self.writer.append_to(shard, parts, oldest + self.age_max).await {
            Ok(ShardAppend::Appended(outcome)) => {
                self.note_appended(&batch, outcome);
                return Vec::new();
            }
            Ok(ShardAppend::Misplaced) => return batch,
            Err(error) => error,
        };
        if !is_final(&error) {
            tokio::time::sleep(REFUSED_PAUSE).await;
            let (late, rest): (Vec<_>, Vec<_>) =
                batch.into_iter().partition(|part| part.scraped.elapsed() >= self.age_max);
            late.iter().for_each(|part| self.drop_waiting(part, DropReason::TooOld, &error));
            return rest;
        }
        if let [part] = &batch[..] {
            self.drop_waiting(part, DropReason::Refused, &error);
            return Vec::new();
        }
        // One bad scrape must not prevent the others from being appended.
        let mut returned = Vec::new();
        for part in batch {
            returned.extend(Box::pin(self.append(shard, vec![part])).await);
        }
        returned
    }

    fn note_appended(&self, batch: &[WaitingPart], outcome: AppendOutcome) {
        self.metrics.count_outcome(&outcome);
        for (reason, samples) in outcome.refusals() {
            self.log_lost(reason.as_str(), samples, || {
                outcome.example(reason).unwrap_or_default().to_owned()
            });
        }
        for part in batch {
            self.metrics.waiting_samples.dec_by(part.samples() as i64);
            if let Some(limit) = limit_of(&part.part.data, &outcome.limit_refusals) {
                part.report.set_limit(limit);
            }
        }
    }

    fn drop_waiting(&self, part: &WaitingPart, reason: DropReason, cause: &dyn Display) {
        self.metrics.waiting_samples.dec_by(part.samples() as i64);
        self.count_dropped(part, reason, cause);
    }

    fn count_dropped(&self, part: &WaitingPart, reason: DropReason, cause: &dyn Display) {
        // The next scrape may be refused as well, so no rule should wait for it.
        if matches!(reason, DropReason::Refused) {
            part.report.status().note_lost();
        } else {
            part.report.note_dropped();
        }
        self.metrics.count_dropped(reason, part.samples());
        self.log_lost(reason.as_str(), part.samples() as u64, || {
            format!("target {}, shard {}: {cause}", part.report.status().target.url, part.part.shard)
        });
    }
}

/// Returns the limit that refused series of a scrape, if any.
fn limit_of(data: &AppendData, limits: &[LimitRefusal]) -> Option<String> {
    if limits.is_empty() {
        return None;
    }
    let left_out = data.samples.iter().filter(|sample| !sample.series.is_kept());
    let reason = |labels: LabelSet| limits.iter().find(|limit| limit.concerns(&labels));
    left_out.map(|sample| sample.series.labels()).find_map(reason).map(|limit| limit.reason.clone())
}

/// Returns whether a retry would fail, too. A full buffer empties, although the error table treats it as final for
/// callers that cannot wait.
fn is_final(error: &StorageError) -> bool {
    !row_of(error.kind).retry && error.kind != ErrorKind::LimitExceeded
}
