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
use remote_write_client::{DirectClient, format_time};
use service::Backoff;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::metrics::ReceiverLabel;
use super::slice::RoundSlice;
use super::supervisor::ShardSending;
use super::{propose_change, separate_skips};
use crate::IngesterError;
use crate::shard::positions::{PositionChange, SendPosition, SendRound, UrlHash};

/// The shortest time between rounds, since each costs two log entries and a look at all series.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(200);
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

/// The starts of the last two rounds that a sender began, the later one first.
type RoundStarts = [Option<RoundStart>; 2];

/// Which samples a sender sends. Each kind has its own, so that neither waits for the other.
#[derive(Clone, Copy)]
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
    pub(super) client: Arc<DirectClient>,
    pub(super) label: ReceiverLabel,
    kind: RoundKind,
    /// When the first failure since the last slice happened, and the last one's text.
    failure: Mutex<Option<(Instant, String)>>,
}

impl ReceiverSender {
    pub(super) fn new(shard: Arc<ShardSending>, client: Arc<DirectClient>, kind: RoundKind) -> Self {
        let label = ReceiverLabel { remote_name: client.config().name.clone() };
        shard.metrics.add_receiver(&label);
        Self { shard, client, label, kind, failure: Mutex::default() }
    }

    /// Returns the sender for a changed configuration. It keeps the failure, so that a reload resolves no alarm.
    pub(super) fn with_client(&self, client: Arc<DirectClient>) -> Self {
        let failure = Mutex::new(self.last_failure());
        Self { failure, ..Self::new(Arc::clone(&self.shard), client, self.kind) }
    }

    /// Runs until it is stopped.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), IngesterError> {
        stop.run_until_cancelled(futures::future::join(self.send_rounds(), self.repeat_metadata())).await;
        Ok(())
    }

    /// Returns `sample_age_limit`, if it is set.
    pub(super) fn age_max_ms(&self) -> Option<u64> {
        Some(self.client.config().queue.age_max_ms).filter(|age_ms| *age_ms > 0)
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
            warn!(shard = %self.shard.replica.shard, remote = self.label.remote_name, error, "cannot send stored samples; retrying");
        }
    }

    fn read_position<T>(&self, read: impl FnOnce(&SendPosition) -> Option<T>) -> Option<T> {
        self.shard.replica.positions().borrow().0.get(&self.label.remote_name).and_then(read)
    }

    async fn repeat_metadata(&self) {
        let config = self.client.config();
        if !config.sends_metadata || matches!(self.kind, RoundKind::Resend) {
            return;
        }
        loop {
            let mut metadata = self.shard.replica.head().metadata(None);
            batch::owners::unmark_metadata(&mut metadata);
            self.client.send_metadata(&metadata).await;
            sleep(Duration::from_millis(config.metadata_interval_ms)).await;
        }
    }

    async fn send_rounds(&self) {
        let interval =
            Duration::from_millis(self.client.config().queue.batch_deadline_ms).max(ROUND_INTERVAL_MIN);
        let mut backoff = Backoff::new(ROUND_INTERVAL_MIN, RETRY_PAUSE_MAX);
        let mut starts = RoundStarts::default();
        loop {
            let began = Instant::now();
            let result = match self.kind {
                RoundKind::New => self.send_round(&mut starts).await,
                RoundKind::Resend => self.finish_round(&starts).await,
            };
            if let Err(error) = result {
                // The objects of a replaced block may be gone. Doing without it only causes repeats.
                if matches!(error, SendingError::ReadBlock(_)) {
                    starts = RoundStarts::default();
                }
                self.note_failure(&service::chain(&error));
                sleep(backoff.next_pause()).await;
            } else {
                backoff.reset();
                sleep_until(began + interval).await;
            }
        }
    }

    /// Finishes the round that is under way, or else one with the samples that wait.
    async fn send_round(&self, starts: &mut RoundStarts) -> Result<(), SendingError> {
        let replica = &self.shard.replica;
        let remote = &self.label.remote_name;
        let Some(since_ms) = self.read_position(SendPosition::waiting_since_ms) else { return Ok(()) };
        if self.read_position(|position| Some(position.has_advanced)) == Some(false) {
            self.check_parents(since_ms).await?;
        }
        if self.read_position(|position| position.round.clone()).is_none() {
            let state = self.shard.feed.state();
            let index = propose_change(replica, remote, PositionChange::Begin).await?;
            // If another leader's round was still under way, samples have been waiting since before this state.
            if self.read_position(|position| position.round.as_ref().map(|round| round.index)) == Some(index)
            {
                starts[1] = starts[0].replace(RoundStart { index, state });
            }
        }
        self.finish_round(starts).await
    }

    /// Sends what is left of the round, if there is one.
    async fn finish_round(&self, starts: &RoundStarts) -> Result<(), SendingError> {
        let replica = &self.shard.replica;
        let remote = &self.label.remote_name;
        // Even without a round, so that the idle sender of resends stores counts that came in a slice which is now stuck.
        self.share_expected_counts().await?;
        while let Some(round) = self.read_position(|position| self.kind.select(position).cloned()) {
            let before = starts.iter().flatten().find(|start| start.index < round.index);
            let (next_ms, skipped) = tokio::select! {
                biased;
                sent = self.send_next_slice(&round, before.map(|start| &*start.state)) => sent?,
                () = self.wait_for_order(&round) => continue,
            };
            self.share_expected_counts().await?;
            if let Some(SkippedSpan { times, reason }) = &skipped {
                self.shard.metrics.skipped_spans.get_or_create(&self.label).inc();
                warn!(shard = %replica.shard, remote, start = format_time(times.start), end = format_time(times.end), reason, "stored samples skipped in remote write");
                separate_skips(replica, remote).await?;
            }
            let skipped = skipped.map(|span| (span.times.start, span.times.end));
            propose_change(replica, remote, PositionChange::Advance { round: round.index, next_ms, skipped })
                .await?;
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
            propose_change(&self.shard.replica, &self.label.remote_name, change).await?;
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

    /// Checks that the shards which had this one's series before have sent all that they stored before a time, so that those series arrive in order.
    async fn check_parents(&self, since_ms: TimestampMs) -> Result<(), SendingError> {
        let state = self.shard.feed.state();
        let mut shard = self.shard.replica.shard;
        while let Some(origin) = state.shard_map.origins.get(&shard) {
            shard = origin.parent;
            let statuses = self.shard.ask_replicas(shard).await;
            let leaders = statuses.iter().flatten().filter(|status| status.state == "leader");
            let leader = leaders.max_by_key(|status| status.term).ok_or(SendingError::ParentBehind(shard))?;
            let progress = leader.receivers.iter().find(|progress| progress.name == self.label.remote_name);
            if progress
                .and_then(|progress| progress.waiting_since_ms)
                .is_some_and(|parent_ms| parent_ms <= since_ms.0)
            {
                return Err(SendingError::ParentBehind(shard));
            }
        }
        Ok(())
    }

    /// Sends or skips the oldest samples of a round. Returns where the round continues, if it does, and what was skipped.
    async fn send_next_slice(
        &self,
        round: &SendRound,
        before: Option<&ControlState>,
    ) -> Result<(Option<TimestampMs>, Option<SkippedSpan>), SendingError> {
        let Some(rest) = find_extent(round, TimestampMs::MAX).await? else { return Ok((None, None)) };
        let shard = self.shard.replica.shard;
        let state = self.shard.feed.state();
        let first_ms = self
            .age_max_ms()
            .map_or(TimestampMs::MIN, |age_ms| TimestampMs::now().saturating_sub(age_ms as i64));
        let retired_until_ms = state.catalogue.retired_until_ms(shard);
        // The age limit moves on while an entry is committed, so skipping alone might never get ahead of it.
        let mut skipped = None;
        if rest.start < first_ms {
            let times = find_extent(round, first_ms.saturating_sub(1)).await?;
            skipped = times.map(|times| SkippedSpan {
                times,
                reason: "they are older than sample_age_limit".to_owned(),
            });
        }
        if rest.end < first_ms {
            return Ok((None, skipped));
        }
        let rest = TimeRange::new(rest.start.max(first_ms), rest.end);
        let next_skip = round.skips.as_slice().iter().find(|skip| skip.end >= rest.start);
        if let Some(skip) = next_skip.filter(|skip| skip.start <= rest.start) {
            let times = find_extent(round, skip.end).await?;
            let skipped =
                times.map(|times| SkippedSpan { times, reason: "an operator has skipped them".to_owned() });
            return Ok(((skip.end < rest.end).then(|| skip.end + 1), skipped));
        }
        let wanted =
            TimeRange::new(rest.start, next_skip.map_or(rest.end, |skip| rest.end.min(skip.start - 1)));
        let slice = RoundSlice::first_of(wanted, Arc::clone(&round.spans), state, self);
        slice.send(before).await?;
        // What is left of those times was sent: late samples, for example, or all if the border comes from an import of downsampled data.
        let mut expired = None;
        if slice.range.start < retired_until_ms {
            let times = find_extent(round, slice.range.end.min(retired_until_ms - 1)).await?;
            expired = times
                .map(|times| SkippedSpan { times, reason: "retention has removed their blocks".to_owned() });
        }
        if self.failure.lock().take().is_some() {
            info!(%shard, remote = self.label.remote_name, "sending stored samples again");
        }
        let next_ms = (slice.range.end < rest.end).then(|| slice.range.end + 1);
        Ok((
            next_ms,
            skipped.into_iter().chain(expired).chain(slice.refused.into_inner()).reduce(SkippedSpan::join),
        ))
    }
}

impl SkippedSpan {
    /// Returns a span that covers both, with this one's reason.
    pub(super) fn join(self, other: Self) -> Self {
        Self { times: crate::shard::unsent::cover(self.times, other.times), ..self }
    }
}

/// Returns the first and last time of what is left of a round up to a time.
async fn find_extent(round: &SendRound, end_ms: TimestampMs) -> Result<Option<TimeRange>, SendingError> {
    let spans = Arc::clone(&round.spans);
    let range = TimeRange::new(round.next_ms, end_ms);
    Ok(service::blocking(move || spans.extent_within(range)).await?)
}
