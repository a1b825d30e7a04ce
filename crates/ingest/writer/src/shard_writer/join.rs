//! Joins the pushes of one write tick into one batch for each shard. Otherwise the number of batches would be that of the pushes
//! times that of the shards.
//!
//! 1. The parts of a push wait for the next [`storage::WRITE_TICK`].
//! 2. The parts of each shard are sent as one batch. If the shard stores all of it, that answers all of them.
//! 3. Otherwise each part is sent again alone, which tells each sender its own outcome. What was stored counts as duplicates.
//! 4. A part that is refused alone shows whose fault it was. Later parts with any of its series are not joined, until one is stored whole.
//!
//! A push reserves memory only while its sender waits. So a batch ends when any of its senders leaves, and the other parts go on alone.
//!
//! Shards do not wait for one another, so one without a leader delays only the pushes that have samples for it.

use std::sync::Arc;

use cluster::ControlState;
use futures::future::{join_all, select_all};
use model::TimestampMs;
use parking_lot::Mutex;
use storage::{AppendOutcome, StorageError, time_to_write_tick};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};
use tracing::{Instrument as _, Span};

use super::refused::RefusedSeries;
use super::send::SampleOrigin;
use super::{PartResult, ShardAppend, ShardWriter, writer_stopped};
use crate::parts::{PartSize, ShardPart};

/// Once this many pushes wait, they are sent without waiting for the tick. Each holds one of the intake's 128 slots
/// while it waits.
const WAITING_PUSHES_MAX: usize = 64;

/// Returns whether pushes may wait in a cluster. A later push can overtake one that waits, so shards must accept samples out of order.
pub(super) fn may_wait(state: &ControlState) -> bool {
    state.settings.as_ref().is_some_and(|settings| settings.late_window_ms() > 0)
}

/// Returns whether a part gains from waiting for others. A full one does not, and deltas must reach their shard in order.
pub(super) fn is_joinable(part: &ShardPart) -> bool {
    let has_deltas =
        part.data.samples.iter().any(|sample| sample.wide.as_ref().is_some_and(|wide| wide.is_delta));
    !part.size.is_full() && !has_deltas
}

/// A part of a push, and the way back to that push.
pub(super) struct WaitingPart {
    part: ShardPart,
    /// Whether it has [`RefusedSeries`], and so gets a batch of its own.
    was_refused: bool,
    deadline: Instant,
    span: Span,
    reply: oneshot::Sender<PartReply>,
}

enum PartReply {
    Done(PartResult),
    /// The joined batch has ended without showing what became of this part.
    SendAlone(ShardPart),
}

/// The pushes that wait for the next tick.
#[derive(Default)]
pub(super) struct WaitingPushes {
    queue: Mutex<PushQueue>,
    /// Tells [`Self::take_due`] that the queue is due sooner than before.
    due_changed: Notify,
    refused: RefusedSeries,
}

#[derive(Default)]
struct PushQueue {
    parts: Vec<WaitingPart>,
    pushes: usize,
    /// `None` while nothing waits.
    due: Option<Instant>,
    is_closed: bool,
}

impl WaitingPushes {
    /// Queues the parts of one push, and returns where their replies will arrive.
    fn add(
        &self,
        parts: Vec<ShardPart>,
        deadline: Instant,
    ) -> Result<Vec<oneshot::Receiver<PartReply>>, StorageError> {
        let span = Span::current();
        let mut waiting = Vec::with_capacity(parts.len());
        let mut replies = Vec::with_capacity(parts.len());
        for part in parts {
            let (reply, receiver) = oneshot::channel();
            let was_refused = self.refused.contains_any(&part);
            waiting.push(WaitingPart { part, was_refused, deadline, span: span.clone(), reply });
            replies.push(receiver);
        }
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return Err(writer_stopped());
        }
        queue.parts.append(&mut waiting);
        queue.pushes += 1;
        if queue.pushes == 1 {
            queue.due = Some(Instant::now() + time_to_write_tick(TimestampMs::now()));
            self.due_changed.notify_one();
        } else if queue.pushes == WAITING_PUSHES_MAX {
            queue.due = Some(Instant::now());
            self.due_changed.notify_one();
        }
        Ok(replies)
    }

    /// Waits until parts are due, and takes them. Cancel-safe.
    pub(super) async fn take_due(&self) -> Vec<WaitingPart> {
        loop {
            let due = self.queue.lock().due;
            let change = self.due_changed.notified();
            let Some(due) = due else {
                change.await;
                continue;
            };
            if timeout_at(due, change).await.is_err() {
                return std::mem::take(&mut *self.queue.lock()).parts;
            }
        }
    }

    /// Fails the pushes that wait, and all later ones.
    pub(super) fn close(&self) {
        *self.queue.lock() = PushQueue { is_closed: true, ..PushQueue::default() };
    }

    /// Notes what became of a part that had a batch of its own.
    fn note_result(&self, (part, result): &PartResult, deadline: Instant) {
        match result {
            Ok(ShardAppend::Appended(outcome)) if outcome.refused() == 0 => self.refused.remove(part),
            // A split, or a shard without a leader, says nothing about the sender.
            Ok(ShardAppend::Misplaced) => {}
            Err(_) if Instant::now() >= deadline => {}
            Ok(ShardAppend::Appended(_)) | Err(_) => self.refused.add(part),
        }
    }
}

/// Groups the parts whose senders still wait into batches. Those of one batch keep their order.
fn group_into_batches(mut parts: Vec<WaitingPart>) -> Vec<Vec<WaitingPart>> {
    parts.retain(|waiting| !waiting.reply.is_closed());
    // The refused ones come last, so that no other part joins them.
    parts.sort_by_key(|waiting| (waiting.part.shard, waiting.was_refused));
    let mut batches: Vec<Vec<WaitingPart>> = Vec::new();
    let mut size = PartSize::default();
    for waiting in parts {
        let shard = waiting.part.shard;
        size = size.plus(waiting.part.size);
        let may_join = !size.is_full() && !waiting.was_refused;
        match batches.last_mut() {
            Some(batch) if may_join && batch[0].part.shard == shard => batch.push(waiting),
            _ => {
                size = waiting.part.size;
                batches.push(vec![waiting]);
            }
        }
    }
    batches
}

impl ShardWriter {
    /// Appends the parts of a push at the next tick. An error means that the writer has stopped.
    pub(super) async fn append_with_others(
        &self,
        parts: Vec<ShardPart>,
        deadline: Instant,
    ) -> Result<Vec<PartResult>, StorageError> {
        self.metrics.pushes_on_tick.inc();
        let replies = self.waiting_pushes.add(parts, deadline)?;
        let results = replies.into_iter().map(|reply| self.finish_part(reply, deadline));
        join_all(results).await.into_iter().collect()
    }

    async fn finish_part(
        &self,
        reply: oneshot::Receiver<PartReply>,
        deadline: Instant,
    ) -> Result<PartResult, StorageError> {
        match reply.await.map_err(|_| writer_stopped())? {
            PartReply::Done(result) => Ok(result),
            // Boxed, since this is rare and its future is large.
            PartReply::SendAlone(part) => {
                let result = Box::pin(self.append_alone(part, SampleOrigin::PushedOnTick, deadline)).await;
                self.waiting_pushes.note_result(&result, deadline);
                Ok(result)
            }
        }
    }

    /// Sends the parts of one tick. They share a task, so that the batches for one leader share a message.
    pub(super) async fn send_waiting(self: Arc<Self>, parts: Vec<WaitingPart>) {
        let batches = group_into_batches(parts);
        join_all(batches.into_iter().map(|batch| self.send_joined(batch))).await;
    }

    /// Sends parts of one shard as one batch, and replies to their pushes.
    async fn send_joined(&self, mut batch: Vec<WaitingPart>) {
        let shard = batch[0].part.shard;
        let deadline = batch.iter().map(|waiting| waiting.deadline).min().expect("a batch has a part");
        // A batch can be in only one trace.
        let span = batch[0].span.clone();
        let origin = if batch.len() == 1 { SampleOrigin::PushedOnTick } else { SampleOrigin::JoinedPushes };
        let mut parts = Vec::with_capacity(batch.len());
        let mut departures = Vec::with_capacity(batch.len());
        for waiting in &mut batch {
            parts.push(&waiting.part);
            departures.push(Box::pin(waiting.reply.closed()));
        }
        let result = tokio::select! {
            biased;
            result = self.append_parts(shard, parts, origin, deadline).instrument(span) => Some(result),
            _ = select_all(departures) => None,
        };
        let Some(result) = result else {
            // Joining the others again would repeat their samples at each further departure.
            for WaitingPart { part, reply, .. } in batch {
                drop(reply.send(PartReply::SendAlone(part)));
            }
            return;
        };
        if origin == SampleOrigin::PushedOnTick {
            let WaitingPart { part, reply, .. } = batch.remove(0);
            let result = (part, result);
            self.waiting_pushes.note_result(&result, deadline);
            drop(reply.send(PartReply::Done(result)));
            return;
        }
        for WaitingPart { part, reply, .. } in batch {
            // The sender of this part may have given up.
            drop(reply.send(reply_to_joined(part, &result, deadline)));
        }
    }
}

/// Decides what the result of a joined batch means for one of its parts.
fn reply_to_joined(
    part: ShardPart,
    result: &Result<ShardAppend, StorageError>,
    deadline: Instant,
) -> PartReply {
    match result {
        Ok(ShardAppend::Appended(outcome)) if outcome.refused() == 0 => {
            let outcome = AppendOutcome {
                accepted: part.data.samples.len() as u64,
                // The shard does not say whose they were, so none of the pushes counts them as written.
                dropped_exemplars: outcome.dropped_exemplars.min(part.data.exemplars.len() as u64),
                ..AppendOutcome::default()
            };
            PartReply::Done((part, Ok(ShardAppend::Appended(outcome))))
        }
        // Nothing was stored, and each push divides its part by the new shard map.
        Ok(ShardAppend::Misplaced) => PartReply::Done((part, Ok(ShardAppend::Misplaced))),
        // No leader has answered in time, which is no sender's fault.
        Err(error) if Instant::now() >= deadline => {
            PartReply::Done((part, Err(StorageError::new(error.kind, error.message.clone()))))
        }
        // The samples of any one sender may be the cause.
        Ok(ShardAppend::Appended(_)) | Err(_) => PartReply::SendAlone(part),
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::time::Duration;

    use ::tests::control::{LONG_LEASE, MemControl};
    use cluster::{MemberRole, ShardMap};
    use futures::FutureExt as _;
    use model::{LabelSet, NodeId};
    use proto::connect::Connector;
    use storage::WRITE_TICK;

    use super::*;
    use crate::{AppendData, HandleSample, SeriesHandle, WriterConfig, WriterMetrics, divide};

    /// Divides a push of the series with these numbers between two shards.
    fn make_parts(series: Range<usize>) -> Vec<ShardPart> {
        let mut data = AppendData::default();
        for number in series {
            let handle = SeriesHandle::new(LabelSet::from_pairs([("__name__", format!("m{number}"))]));
            data.samples.push(HandleSample::float(handle, TimestampMs(1), 0.0));
        }
        divide(&ShardMap::even(vec![vec![NodeId(1)]; 2]), data).unwrap_or_default()
    }

    /// Queues a push of so many series.
    fn add_push(
        pushes: &WaitingPushes,
        series: usize,
    ) -> Result<Vec<oneshot::Receiver<PartReply>>, StorageError> {
        pushes.add(make_parts(0..series), Instant::now() + WriterConfig::default().deadline)
    }

    /// Returns the shard and the number of parts of each batch that some pushes become.
    async fn batches_of(pushes: &WaitingPushes, sizes: &[usize]) -> Vec<(u32, usize)> {
        let _replies: Vec<_> = sizes.iter().map(|series| add_push(pushes, *series).unwrap()).collect();
        let batches = group_into_batches(pushes.take_due().await);
        batches.iter().map(|batch| (batch[0].part.shard.0, batch.len())).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_pushes_of_a_tick_become_one_batch_for_each_shard_unless_that_is_full() {
        let pushes = WaitingPushes::default();
        let began = Instant::now();
        assert_eq!(batches_of(&pushes, &[32; 5]).await, [(1, 5), (2, 5)]);
        assert!(Duration::ZERO < began.elapsed() && began.elapsed() <= WRITE_TICK);
        assert_eq!(batches_of(&pushes, &[16_000; 3]).await, [(1, 2), (1, 1), (2, 2), (2, 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn many_pushes_do_not_wait_for_the_tick() {
        let began = Instant::now();
        assert_eq!(batches_of(&WaitingPushes::default(), &[32; WAITING_PUSHES_MAX]).await.len(), 2);
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_refused_sender_goes_alone_until_it_is_stored_whole() {
        let pushes = WaitingPushes::default();
        let deadline = Instant::now() + WriterConfig::default().deadline;
        let note = |series, over_limit| {
            for part in make_parts(series) {
                let outcome = AppendOutcome { over_limit, ..AppendOutcome::default() };
                pushes.note_result(&(part, Ok(ShardAppend::Appended(outcome))), deadline);
            }
        };
        note(100..132, 1);
        // The second push has the refused series among others.
        assert_eq!(batches_of(&pushes, &[32, 200, 32, 32]).await, [(1, 3), (1, 1), (2, 3), (2, 1)]);
        note(0..200, 0);
        assert_eq!(batches_of(&pushes, &[32, 200, 32, 32]).await, [(1, 4), (2, 4)]);
    }

    #[tokio::test]
    async fn no_push_waits_for_a_writer_that_has_stopped() {
        let pushes = WaitingPushes::default();
        let mut replies = add_push(&pushes, 1).unwrap();
        pushes.close();
        assert!(replies.remove(0).await.is_err());
        assert!(add_push(&pushes, 1).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_push_whose_sender_has_left_before_the_tick_is_not_sent() {
        let pushes = WaitingPushes::default();
        drop(add_push(&pushes, 32).unwrap());
        assert_eq!(batches_of(&pushes, &[32; 2]).await, [(1, 2), (2, 2)]);
    }

    #[tokio::test]
    async fn a_stuck_batch_frees_the_part_of_a_sender_that_leaves_and_returns_the_others() {
        // This cluster has no replicas, so each batch waits until its deadline.
        let control = MemControl::new(&Connector::default(), LONG_LEASE).bootstrapped();
        let session = control.session(MemberRole::Scraper, "scraper").await;
        let writer =
            ShardWriter::new(Arc::clone(&session), WriterConfig::default(), WriterMetrics::default());
        let leaving_replies = add_push(&writer.waiting_pushes, 64).unwrap();
        let staying_replies = add_push(&writer.waiting_pushes, 32).unwrap();
        let parts = writer.waiting_pushes.take_due().await;
        let mut delivery = Box::pin(Arc::clone(&writer).send_waiting(parts));
        assert!(delivery.as_mut().now_or_never().is_none());
        assert!(writer.metrics.in_flight_bytes.get() > 0);

        drop(leaving_replies);
        assert!(delivery.as_mut().now_or_never().is_some(), "the batches still hold their parts");
        assert_eq!(writer.metrics.in_flight_bytes.get(), 0);
        let mut returned_samples = 0;
        for reply in staying_replies {
            let Ok(PartReply::SendAlone(part)) = reply.await else { panic!("a part was not returned") };
            returned_samples += part.data.samples.len();
        }
        assert_eq!(returned_samples, 32);
    }
}
