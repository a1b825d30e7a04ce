//! Sends the rounds of one shard to one receiver, and commits its position after each slice.
//!
//! A replica that has applied the beginning of a round has all its samples, in its heads or in blocks. So a sender needs no
//! lease: one whose replica was deposed can only cause repeats.

use std::sync::Arc;
use std::time::Duration;

use block::BlockError;
use cluster::ControlState;
use consensus::ConsensusError;
use head::HeadError;
use model::{ShardId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use remote_write_client::{ReceiverClient, format_time};
use service::Backoff;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::exemplars::RoundExemplars;
use super::metadata::KnownFamilies;
use super::metrics::ReceiverMetrics;
use super::shard_order::ShardOrder;
use super::slice::{RoundSlice, SLICE_MS};
use super::supervisor::ShardSending;
use super::{admits_last_release, propose_change, separate_skips};
use crate::IngesterError;
use crate::shard::positions::{PositionChange, SendPosition, SendRound, UrlHash};

/// The shortest time between rounds, since each costs two log entries and a look at all series.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(200);
/// The time between rounds while each fills a request. Prometheus does not let a full request wait either.
const FULL_ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// How soon a slice gives way to an order of an operator.
const ORDER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause before a slice is read again.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Why a round has stopped. It continues at its committed position.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendingError {
    #[error("cannot commit the position")]
    Commit(#[from] ConsensusError),
    #[error("cannot read a head")]
    ReadHead(#[from] HeadError),
    #[error("cannot read a block")]
    ReadBlock(#[from] BlockError),
    #[error("cannot decode a chunk")]
    Decode(#[from] chunk::ChunkError),
    #[error("cannot read a delete")]
    ReadDelete(#[from] cluster::InvalidDelete),
    #[error("no memory to read samples")]
    Reserve(#[from] storage::MemoryError),
    #[error("reading was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
    #[error("late samples have moved to blocks that this ingester does not know yet")]
    OldCatalogue,
    #[error("shard {0} must first send the earlier samples of these series")]
    ParentBehind(ShardId),
    #[error("{response}")]
    Deliver { response: String },
}

/// Samples that the receiver will not get.
pub(super) struct SkippedSpan {
    pub(super) times: TimeRange,
    pub(super) reason: String,
}

/// The control state from just before a round began. Its blocks have no sample that was stored for a later round.
struct RoundStart {
    index: u64,
    state: Arc<ControlState>,
}

/// What a sender remembers from slice to slice. The next leader does without it.
#[derive(Default)]
struct SenderMemory {
    /// The starts of the last two rounds that it began, the later one first.
    starts: [Option<RoundStart>; 2],
    /// The end of the log when it started. Another sender may have sent a part of a round that began before.
    first_index: Option<u64>,
    /// The last round of which a slice was begun, and up to which time.
    attempted: Option<(u64, TimestampMs)>,
    /// Those of the last round that it began.
    exemplars: Arc<RoundExemplars>,
    order: ShardOrder,
}

impl SenderMemory {
    /// Notes that a slice is begun, and returns whether some of its samples may have been sent before.
    fn begin_slice(&mut self, round: u64, slice: TimeRange) -> bool {
        let is_inherited = Some(round) <= self.first_index;
        let attempted_ms = match self.attempted {
            Some((index, until_ms)) if index == round => Some(until_ms),
            _ => is_inherited.then(|| slice.start.saturating_add(SLICE_MS - 1)),
        };
        self.attempted = Some((round, attempted_ms.map_or(slice.end, |until_ms| until_ms.max(slice.end))));
        attempted_ms >= Some(slice.start)
    }
}

/// Which samples a sender sends. Each kind has its own, so that neither waits for the other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RoundKind {
    /// Those that were stored since the last round.
    New,
    /// Those of a span that an operator has named.
    Resend,
}

impl RoundKind {
    fn select(self, position: &SendPosition) -> Option<&SendRound> {
        match self {
            Self::New => position.round.as_ref(),
            Self::Resend => position.resend.as_ref(),
        }
    }
}

/// A sender of one shard and one receiver.
pub(super) struct ReceiverSender {
    pub(super) shard: Arc<ShardSending>,
    pub(super) client: Arc<ReceiverClient>,
    pub(super) metrics: ReceiverMetrics,
    pub(super) families: Mutex<KnownFamilies>,
    kind: RoundKind,
    /// When the first failure since the last slice happened, and the last one's text.
    failure: Mutex<Option<(Instant, String)>>,
}

impl ReceiverSender {
    pub(super) fn new(shard: Arc<ShardSending>, client: Arc<ReceiverClient>, kind: RoundKind) -> Self {
        let metrics = shard.metrics.for_receiver(client.config());
        Self { shard, client, metrics, families: Mutex::default(), kind, failure: Mutex::default() }
    }

    /// Returns the name of the receiver.
    pub(super) fn name(&self) -> &str {
        &self.client.config().name
    }

    /// Returns the sender for a changed configuration. It keeps the failure, so that a reload resolves no alarm.
    pub(super) fn with_client(&self, client: Arc<ReceiverClient>) -> Self {
        let failure = Mutex::new(self.last_failure());
        Self { failure, ..Self::new(Arc::clone(&self.shard), client, self.kind) }
    }

    /// Runs until it is stopped.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), IngesterError> {
        let metadata = async {
            if self.client.config().sends_metadata && self.kind == RoundKind::New {
                self.repeat_metadata().await;
            }
        };
        stop.run_until_cancelled(futures::future::join(Box::pin(self.send_rounds()), metadata)).await;
        Ok(())
    }

    /// Returns `sample_age_limit`, if it is set.
    pub(super) fn age_max_ms(&self) -> Option<u64> {
        Some(self.client.config().queue.age_max_ms).filter(|age_ms| *age_ms > 0)
    }

    /// Returns the time before which samples are older than `sample_age_limit`.
    pub(super) fn first_sendable_ms(&self) -> TimestampMs {
        self.age_max_ms().map_or(TimestampMs::MIN, |age_ms| TimestampMs::now().saturating_sub(age_ms as i64))
    }

    /// Returns the longest time between rounds.
    pub(super) fn round_interval(&self) -> Duration {
        Duration::from_millis(self.client.config().queue.batch_deadline_ms).max(ROUND_INTERVAL_MIN)
    }

    pub(super) fn last_failure(&self) -> Option<(Instant, String)> {
        self.failure.lock().clone()
    }

    /// Remembers a failure for the alarm, and logs it unless it is the same as the last.
    pub(super) fn note_failure(&self, error: &str) {
        let mut failure = self.failure.lock();
        let (_, last) = failure.get_or_insert_with(|| (Instant::now(), String::new()));
        if last != error {
            error.clone_into(last);
            warn!(shard = %self.shard.replica.shard, remote = self.name(), error, "cannot send stored samples; retrying");
        }
    }

    pub(super) fn read_position<T>(&self, read: impl FnOnce(&SendPosition) -> Option<T>) -> Option<T> {
        self.shard.replica.positions().borrow().0.get(self.name()).and_then(read)
    }

    async fn send_rounds(&self) {
        let mut backoff = Backoff::new(ROUND_INTERVAL_MIN, RETRY_PAUSE_MAX);
        let mut memory = SenderMemory::default();
        loop {
            let began = Instant::now();
            if let Err(error) = self.send_round(&mut memory).await {
                // The objects of a replaced block may be gone. Doing without it only causes repeats.
                if matches!(error, SendingError::ReadBlock(_)) {
                    memory.starts = Default::default();
                }
                self.note_failure(&service::chain(&error));
                sleep(backoff.next_pause()).await;
            } else {
                backoff.reset();
                self.wait_for_samples(began).await;
            }
        }
    }

    /// Waits until the next round is due: after the interval, or sooner if a request would be full or the process stops.
    async fn wait_for_samples(&self, last_round: Instant) {
        let due = last_round + self.round_interval();
        let samples_max = self.client.config().queue.samples_per_send_max as u64;
        let mut next_check = last_round;
        while next_check < due {
            next_check = due.min(next_check + FULL_ROUND_INTERVAL);
            if self.shard.receivers.flushing.run_until_cancelled(sleep_until(next_check)).await.is_none() {
                return sleep_until(last_round + ROUND_INTERVAL_MIN).await;
            }
            if self.read_position(|position| Some(position.count_samples())) >= Some(samples_max) {
                return;
            }
        }
    }

    /// Finishes the round that is under way, or else one with the samples that wait.
    async fn send_round(&self, memory: &mut SenderMemory) -> Result<(), SendingError> {
        let replica = &self.shard.replica;
        if memory.first_index.is_none() {
            // A new leader's positions are old until it has applied its log.
            replica.group.read_barrier().await?;
            memory.first_index = replica.group.applied_index();
        }
        if self.kind == RoundKind::Resend {
            return self.finish_round(memory).await;
        }
        let Some(since_ms) = self.read_position(SendPosition::waiting_since_ms) else { return Ok(()) };
        if self.read_position(|position| Some(position.has_advanced)) == Some(false) {
            // A position that begins in the past sends that first, so that each series arrives in order.
            if self.read_position(|position| position.resend.as_ref().map(drop)).is_some() {
                return Ok(());
            }
            self.check_parents(since_ms).await?;
        }
        if self.read_position(|position| position.round.as_ref().map(drop)).is_none() {
            self.begin_round(memory).await?;
        }
        self.finish_round(memory).await
    }

    async fn begin_round(&self, memory: &mut SenderMemory) -> Result<(), SendingError> {
        let replica = &self.shard.replica;
        let state = self.shard.feed.state();
        let mut exemplars = Arc::clone(&memory.exemplars);
        if self.client.config().sends_exemplars {
            let head = replica.head();
            exemplars = Arc::new(service::blocking(move || exemplars.read_next(&head)).await?);
        }
        let index = propose_change(replica, self.name(), PositionChange::Begin).await?;
        // If another leader's round was still under way, samples have been waiting since before this state.
        if self.read_position(|position| position.round.as_ref().map(|round| round.index)) == Some(index) {
            memory.starts[1] = memory.starts[0].replace(RoundStart { index, state });
            memory.exemplars = exemplars;
        }
        Ok(())
    }

    /// Sends what is left of the round, if there is one.
    async fn finish_round(&self, memory: &mut SenderMemory) -> Result<(), SendingError> {
        let replica = &self.shard.replica;
        let remote = self.name();
        // Even without a round, so that the idle sender of resends stores counts that came in a slice which is now stuck.
        self.share_expected_counts().await?;
        while let Some(round) = self.read_position(|position| self.kind.select(position).cloned()) {
            let (next_ms, skipped) = tokio::select! {
                biased;
                sent = self.send_next_slice(&round, memory) => sent?,
                () = self.wait_for_order(&round) => continue,
            };
            self.share_expected_counts().await?;
            if let Some(SkippedSpan { times, reason }) = &skipped {
                self.metrics.skipped_spans.inc();
                warn!(shard = %replica.shard, remote, start = format_time(times.start), end = format_time(times.end), reason, "stored samples skipped in remote write");
                separate_skips(replica, remote).await?;
            }
            let skipped = skipped.map(|span| (span.times.start, span.times.end));
            // Other shards wait for the time of the next sample, so a gap must not count.
            let next_ms = match next_ms {
                Some(next_ms) => find_extent(&round, TimeRange::new(next_ms, TimestampMs::MAX)).await?,
                None => None,
            };
            let next_ms = next_ms.map(|rest| rest.start);
            propose_change(replica, remote, PositionChange::Advance { round: round.index, next_ms, skipped })
                .await?;
            if next_ms.is_none() {
                let external = session::external_labels(&self.shard.feed.state());
                let rest = memory.exemplars.list_without_samples(&round.spans, &self.client, &external);
                self.client.send_exemplars(&rest).await;
            }
        }
        // A round that was skipped must leave no failure for the alarm.
        *self.failure.lock() = None;
        Ok(())
    }

    /// Tells the client or the log that the URL has reported counts, if only the other one knows it.
    async fn share_expected_counts(&self) -> Result<(), SendingError> {
        let url = UrlHash::from_url(&self.client.config().url);
        if self.read_position(|position| Some(position.expects_counts_from(url))) == Some(true) {
            self.client.expect_counts();
        }
        if self.client.expects_counts()
            && let Some(change) = self.read_position(|position| position.plan_counts_entry(url))
        {
            propose_change(&self.shard.replica, self.name(), change).await?;
        }
        Ok(())
    }

    /// Waits until an operator has replaced a round, or skipped a part of it. The slice under way may be stuck on just that part.
    async fn wait_for_order(&self, round: &SendRound) {
        loop {
            sleep(ORDER_CHECK_INTERVAL).await;
            let is_unchanged = self.read_position(|position| {
                self.kind.select(position).map(|now| now.index == round.index && now.skips == round.skips)
            });
            if is_unchanged != Some(true) {
                return;
            }
        }
    }

    /// Sends or skips the oldest samples of a round. Returns where the round continues, if it does, and what was skipped.
    async fn send_next_slice(
        &self,
        round: &SendRound,
        memory: &mut SenderMemory,
    ) -> Result<(Option<TimestampMs>, Option<SkippedSpan>), SendingError> {
        let until = |end_ms| TimeRange::new(round.next_ms, end_ms);
        let Some(rest) = find_extent(round, until(TimestampMs::MAX)).await? else { return Ok((None, None)) };
        let first_ms = self.first_sendable_ms();
        // The age limit moves on while an entry is committed, so skipping alone might never get ahead of it.
        let too_old = (rest.start < first_ms).then(|| until(first_ms - 1));
        let too_old_reason = "they are older than sample_age_limit";
        if rest.end < first_ms {
            return Ok((None, self.drop_span(round, too_old, too_old_reason).await?));
        }
        let rest = TimeRange::new(rest.start.max(first_ms), rest.end);
        let next_skip = round.skips.as_slice().iter().find(|skip| skip.end >= rest.start);
        if let Some(skip) = next_skip.filter(|skip| skip.start <= rest.start) {
            let times = find_extent(round, until(skip.end)).await?;
            let skipped =
                times.map(|times| SkippedSpan { times, reason: "an operator has skipped them".to_owned() });
            return Ok(((skip.end < rest.end).then(|| skip.end + 1), skipped));
        }
        let wanted =
            TimeRange::new(rest.start, next_skip.map_or(rest.end, |skip| rest.end.min(skip.start - 1)));
        let slice = self.send_slice(round, wanted, memory).await?;
        let retired_until_ms = slice.state.catalogue.retired_until_ms(self.shard.replica.shard);
        // What is left of those times was sent: late samples, for example, or all if the border comes from an import of downsampled data.
        let expired =
            (slice.range.start < retired_until_ms).then(|| until(slice.range.end.min(retired_until_ms - 1)));
        let skipped = [
            self.drop_span(round, too_old, too_old_reason).await?,
            self.drop_span(round, expired, "retention has removed their blocks").await?,
            slice.refusals.into_inner().span,
        ];
        let next_ms = (slice.range.end < rest.end).then(|| slice.range.end + 1);
        Ok((next_ms, skipped.into_iter().flatten().reduce(SkippedSpan::join)))
    }

    /// Sends the first slice of some times, once the other shards allow it.
    async fn send_slice(
        &self,
        round: &SendRound,
        mut wanted: TimeRange,
        memory: &mut SenderMemory,
    ) -> Result<RoundSlice<'_>, SendingError> {
        if self.kind == RoundKind::New {
            wanted = RoundSlice::first_of(wanted, round, self.shard.feed.state(), self).range;
            self.wait_for_other_shards(wanted, &mut memory.order).await;
        }
        // Its sources may have changed during the wait.
        let mut slice = RoundSlice::first_of(wanted, round, self.shard.feed.state(), self);
        let is_first = self.read_position(|position| Some(position.has_advanced)) == Some(false);
        slice.may_meet_queue =
            admits_last_release(slice.state.level) && (self.kind == RoundKind::New || is_first);
        slice.may_repeat = memory.begin_slice(round.index, slice.range);
        slice.exemplars = Arc::clone(&memory.exemplars);
        let before = memory.starts.iter().flatten().find(|start| start.index < round.index);
        slice.send(before.map(|start| &*start.state)).await?;
        if self.failure.lock().take().is_some() {
            info!(shard = %self.shard.replica.shard, remote = self.name(), "sending stored samples again");
        }
        Ok(slice)
    }

    /// Counts the samples that a round has in some times as dropped, and returns their span.
    async fn drop_span(
        &self,
        round: &SendRound,
        range: Option<TimeRange>,
        reason: &str,
    ) -> Result<Option<SkippedSpan>, SendingError> {
        let Some(range) = range else { return Ok(None) };
        let spans = Arc::clone(&round.spans);
        self.metrics.count_dropped(service::blocking(move || spans.count_within(range)).await?);
        Ok(find_extent(round, range).await?.map(|times| SkippedSpan { times, reason: reason.to_owned() }))
    }
}

impl SkippedSpan {
    /// Returns a span that covers both, with this one's reason.
    pub(super) fn join(self, other: Self) -> Self {
        Self { times: crate::shard::unsent::cover(self.times, other.times), ..self }
    }
}

/// Returns the first and last time that a round has in a range.
async fn find_extent(round: &SendRound, range: TimeRange) -> Result<Option<TimeRange>, SendingError> {
    let spans = Arc::clone(&round.spans);
    Ok(service::blocking(move || spans.extent_within(range)).await?)
}
