//! Repeats a request until the receiver has answered for each of its samples.
//!
//! In remote write 1.0, Prometheus discards a whole request for one sample that is too old, or older than the newest of its series. That
//! includes a sample that it has already. So such a request is sent again in halves, until only the refused samples are left. Two cases
//! need fewer requests: samples that are too old are left out from the oldest on, and an exact repeat is recognized as a whole.

use std::time::Duration;

use futures::future::try_join_all;
use model::{Samples, TimeRange, TimestampMs};
use remote_write_client::{
    DeliveryOutcome, MetadataByFamily, RemoteItem, RemoteValue, RollbackCause, count_samples,
};
use service::{Backoff, blocking};
use tokio::time::{Instant, sleep};

use super::batch::{RequestBatch, RequestLane};
use super::sender::{SendingError, SkippedSpan};
use super::slice::RoundSlice;
use crate::shard::unsent::cover;

/// How long a request is repeated. Then its slice starts again, which frees dropped heads and applies retention and the age limit.
const RETRY_MS_MAX: u64 = 300_000;
/// How long the discarded requests of one slice may take together. Further ones are skipped whole, so that later samples go on.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(600);
/// With each refusal for age, this much more is left out.
const TOO_OLD_STEP_MS: i64 = 5_000;
/// Among how many waiting series one is looked for that the receiver gets.
const LATER_SERIES_MAX: usize = 1_000;

/// What the refusals of one slice have shown.
#[derive(Default)]
pub(super) struct SliceRefusals {
    /// Covers the samples that the receiver has refused.
    pub(super) span: Option<SkippedSpan>,
    /// The receiver takes nothing before this time, for this reason.
    too_old: Option<(TimestampMs, String)>,
    search_time: Duration,
}

/// Whether the receiver may have some samples of a request already.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EarlierDelivery {
    /// No, or a refusal for their order would not show it, since they are late.
    None,
    /// Any of them.
    Partly,
    /// This very request may have been stored.
    Whole,
}

/// The receiver's last word on a request.
struct FinalAnswer {
    outcome: DeliveryOutcome,
    /// Whether an attempt failed before, which the receiver may have stored all the same.
    was_repeated: bool,
}

impl RoundSlice<'_> {
    /// Returns once the receiver has answered for every sample. `was_sent` says that another attempt has sent the same requests.
    pub(super) async fn deliver_batch(
        &self,
        batch: RequestBatch,
        was_sent: bool,
    ) -> Result<(), SendingError> {
        let families = self.sender.read_families();
        let lanes = batch.lanes.into_iter().map(|lane| self.deliver_lane(lane, was_sent, &families));
        try_join_all(lanes).await.map(drop)
    }

    async fn deliver_lane(
        &self,
        lane: RequestLane,
        was_sent: bool,
        families: &MetadataByFamily,
    ) -> Result<(), SendingError> {
        let samples_max = self.sender.client.config().queue.samples_per_send_max as u64;
        for (mut items, is_late) in [(lane.late, true), (lane.in_order, false)] {
            while !items.is_empty() {
                let rest = split_after(&mut items, samples_max);
                self.deliver(items, is_late, was_sent, families).await?;
                items = rest;
            }
        }
        Ok(())
    }

    async fn deliver(
        &self,
        request: Vec<RemoteItem>,
        is_late: bool,
        mut was_sent: bool,
        families: &MetadataByFamily,
    ) -> Result<(), SendingError> {
        let mut may_repeat = self.may_repeat;
        let mut parts = vec![request];
        while let Some(mut items) = parts.pop() {
            self.skip_too_old(&mut items);
            if count_samples(&items) == 0 {
                continue;
            }
            let answer = self.send_until_answered(&items, families).await?;
            let is_exact_repeat = std::mem::take(&mut was_sent) || answer.was_repeated;
            may_repeat |= is_exact_repeat;
            let earlier = match (is_late, self.may_meet_queue) {
                (true, _) => EarlierDelivery::None,
                (false, false) if is_exact_repeat => EarlierDelivery::Whole,
                (false, may_meet_queue) if may_meet_queue || may_repeat => EarlierDelivery::Partly,
                (false, _) => EarlierDelivery::None,
            };
            let undecided = self.settle(items, answer.outcome, earlier, families).await?;
            parts.extend(undecided.into_iter().rev());
        }
        Ok(())
    }

    /// Counts the samples that an answer decides about, and returns the requests to send in their place, in order.
    async fn settle(
        &self,
        mut items: Vec<RemoteItem>,
        outcome: DeliveryOutcome,
        earlier: EarlierDelivery,
        families: &MetadataByFamily,
    ) -> Result<Vec<Vec<RemoteItem>>, SendingError> {
        let total = count_samples(&items);
        // Only this cluster writes these series, so a newer sample there means that it has sent the older ones before.
        let is_repeat = earlier != EarlierDelivery::None;
        let (refused, reason) = match outcome {
            DeliveryOutcome::Refused { is_out_of_order: true, .. } if is_repeat => (0, String::new()),
            DeliveryOutcome::Refused { samples, reason, .. } => (samples, reason),
            DeliveryOutcome::RolledBack { reason, cause: RollbackCause::TooOld } => {
                let oldest_ms = find_times(&items).map_or(TimestampMs::MIN, |times| times.start);
                let too_old = Some((oldest_ms.saturating_add(TOO_OLD_STEP_MS), reason));
                let mut refusals = self.refusals.lock();
                refusals.too_old = refusals.too_old.take().max(too_old);
                return Ok(vec![items]);
            }
            DeliveryOutcome::RolledBack { reason, cause } => {
                let is_out_of_order = cause == RollbackCause::OutOfOrder;
                let is_whole = earlier == EarlierDelivery::Whole;
                if is_out_of_order
                    && (total == 1 && is_repeat || is_whole && self.has_arrived(&items, families).await?)
                {
                    (0, reason)
                } else if total > 1 && (cause == RollbackCause::TooLarge || self.may_search()) {
                    let second = split_after(&mut items, total / 2);
                    return Ok(vec![items, second]);
                } else {
                    (total, reason)
                }
            }
            DeliveryOutcome::Unconfirmed { reason } => (total, reason),
            DeliveryOutcome::Stored => (0, String::new()),
            DeliveryOutcome::Failed { reason, .. } => return Err(SendingError::Deliver { response: reason }),
        };
        self.count(&items, refused, reason);
        Ok(Vec::new())
    }

    /// Returns whether Prometheus has stored an earlier copy of a request, which it does wholly or not at all. It then refuses the first
    /// sample of the last series with several, and takes the last sample of every series again.
    async fn has_arrived(
        &self,
        items: &[RemoteItem],
        families: &MetadataByFamily,
    ) -> Result<bool, SendingError> {
        let samples: Vec<&RemoteItem> = items.iter().filter(|item| item.sample_time_ms().is_some()).collect();
        let series = || samples.chunk_by(|one, next| one.labels == next.labels);
        let Some(run) = series().rfind(|series| series.len() > 1) else { return Ok(false) };
        let answer = self.send_until_answered(&[run[0].clone()], families).await?;
        if !matches!(answer.outcome, DeliveryOutcome::RolledBack { cause: RollbackCause::OutOfOrder, .. }) {
            return Ok(false);
        }
        let last: Vec<RemoteItem> = series().map(|series| series[series.len() - 1].clone()).collect();
        Ok(self.send_until_answered(&last, families).await?.outcome == DeliveryOutcome::Stored)
    }

    fn may_search(&self) -> bool {
        self.refusals.lock().search_time < SEARCH_TIME_MAX
    }

    fn skip_too_old(&self, items: &mut Vec<RemoteItem>) {
        let Some((first_ms, reason)) = self.refusals.lock().too_old.clone() else { return };
        let is_too_old =
            |item: &mut RemoteItem| item.sample_time_ms().is_some_and(|time_ms| time_ms < first_ms);
        let skipped: Vec<RemoteItem> = items.extract_if(.., is_too_old).collect();
        self.count(&skipped, skipped.len() as u64, reason);
    }

    /// Counts samples that are done, of which the receiver has refused some.
    fn count(&self, items: &[RemoteItem], refused: u64, reason: String) {
        // The requests of a deposed leader are refused because its successor has overtaken them.
        if self.sender.shard.replica.group.is_leader() {
            self.sender.metrics.count_answered(count_samples(items), refused);
        }
        if refused > 0 {
            let span = find_times(items).map(|times| SkippedSpan { times, reason });
            let mut refusals = self.refusals.lock();
            refusals.span = refusals.span.take().into_iter().chain(span).reduce(SkippedSpan::join);
        }
    }

    /// Returns no failure as an outcome, and an unconfirmed refusal only if the receiver has just taken another sample.
    async fn send_until_answered(
        &self,
        items: &[RemoteItem],
        families: &MetadataByFamily,
    ) -> Result<FinalAnswer, SendingError> {
        let sender = self.sender;
        let queue = sender.client.config().queue;
        let mut backoff = Backoff::new(
            Duration::from_millis(queue.backoff_min_ms),
            Duration::from_millis(queue.backoff_max_ms),
        );
        let deadline =
            Instant::now() + Duration::from_millis(RETRY_MS_MAX.min(sender.age_max_ms().unwrap_or(u64::MAX)));
        let mut failures = 0;
        let mut is_way_open = false;
        loop {
            let sent_at = Instant::now();
            let (reason, retry_after) = match sender.client.send(items, families).await {
                DeliveryOutcome::Failed { reason, retry_after } => {
                    is_way_open = false;
                    (reason, retry_after)
                }
                DeliveryOutcome::Unconfirmed { reason } if !is_way_open => {
                    is_way_open = self.send_later_sample(failures).await?;
                    (reason, None)
                }
                outcome => {
                    if matches!(outcome, DeliveryOutcome::RolledBack { .. }) {
                        self.refusals.lock().search_time += sent_at.elapsed();
                    }
                    return Ok(FinalAnswer { outcome, was_repeated: failures > 0 });
                }
            };
            failures += 1;
            sender.metrics.retried.inc_by(count_samples(items));
            if !is_way_open {
                sender.note_failure(&reason);
                sleep(backoff.next_pause().max(retry_after.unwrap_or_default())).await;
            }
            if Instant::now() >= deadline {
                return Err(SendingError::Deliver { response: reason });
            }
        }
    }

    /// Sends one sample that waits for the next round, and returns whether the receiver has taken it. That shows the way to be open at a
    /// receiver that refuses every probe. Each attempt begins with another series.
    async fn send_later_sample(&self, attempt: usize) -> Result<bool, SendingError> {
        let sender = self.sender;
        let waiting = sender.read_position(|position| {
            position.waiting.as_ref().map(|spans| spans.pick_series(&self.spans, LATER_SERIES_MAX))
        });
        let Some(mut waiting) = waiting.filter(|waiting| !waiting.is_empty()) else { return Ok(false) };
        let turn = attempt % waiting.len();
        waiting.rotate_left(turn);
        let hashes: hashbrown::HashSet<u64> = waiting.iter().map(|(hash, _)| *hash).collect();
        let head = sender.shard.replica.head();
        let searched = std::sync::Arc::clone(&head);
        let refs = blocking(move || searched.find_by_hash(&|hash| hashes.contains(&hash))).await?;
        let external = session::external_labels(&self.state);
        for (hash, time_ms) in waiting {
            let Some((_, series_ref)) = refs.iter().find(|(found, _)| *found == hash) else { continue };
            let copied = head.copy_series(&[*series_ref], TimeRange::new(time_ms, time_ms));
            let Some(series) = copied.ok().and_then(|mut copied| copied.pop()) else { continue };
            let Some(labels) = sender.client.relabel(&series.labels, &external) else { continue };
            let mut samples = Samples::default();
            chunk::read_merged(&series.chunks, time_ms, time_ms, &mut samples)?;
            samples.remove_previous_totals();
            if samples.timestamps.is_empty() || !samples.histograms.is_empty() {
                continue;
            }
            let start_ms = samples.start_without_mark(0);
            let item = RemoteItem {
                labels,
                what: RemoteValue::Sample { time_ms, start_ms, value: samples.value(0) },
            };
            return Ok(sender.client.send(&[item], &sender.read_families()).await == DeliveryOutcome::Stored);
        }
        Ok(false)
    }
}

/// Leaves this many samples in a request, with the exemplars that follow them, and returns the rest.
fn split_after(items: &mut Vec<RemoteItem>, samples: u64) -> Vec<RemoteItem> {
    let mut positions = (0..items.len()).filter(|at| items[*at].sample_time_ms().is_some());
    let first_of_rest = positions.nth(samples as usize).unwrap_or(items.len());
    items.split_off(first_of_rest)
}

fn find_times(items: &[RemoteItem]) -> Option<TimeRange> {
    let times = items.iter().filter_map(RemoteItem::sample_time_ms);
    times.map(|time_ms| TimeRange::new(time_ms, time_ms)).reduce(cover)
}
