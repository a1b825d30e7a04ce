//! Sends the series that a selector matches in some heads, as frames.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use head::{Head, HeadError, HeadSelection, HeadSeries, SelectionCache};
use model::{LabelSet, Matcher, TimeRange, TimestampMs};
use proto::frame::FrameBuilder;
use proto::store::SelectFrame;
use service::WorkLength;
use storage::{QueryMemory, ReaderClass, StorageError};
use tokio::sync::mpsc;
use tonic::Status;

use super::size::ReadSize;
use super::work::{HEADS_IN_FLIGHT_MAX, HeadTask, refuse_read};
use crate::store_service::reads::HeadRead;

/// How many bytes a frame gathers before it is sent.
const FRAME_BYTES: usize = 1 << 20;

/// A select over the heads of this node, whose series go to the reader in frames.
pub(super) struct HeadSelect {
    pub(super) selections: Arc<SelectionCache>,
    pub(super) matchers: Arc<[Matcher]>,
    pub(super) range: TimeRange,
    pub(super) newest_only: bool,
    /// The most series of one head.
    pub(super) limit: usize,
    pub(super) memory: QueryMemory,
    pub(super) size: ReadSize,
    pub(super) reader: ReaderClass,
    pub(super) frames: mpsc::Sender<Result<SelectFrame, Status>>,
}

impl HeadSelect {
    /// Sends all frames, until the reader is gone. `heads` has those of each of `reads`; the reader merges their series.
    pub(super) async fn send(self, reads: Vec<HeadRead>, heads: Vec<Vec<(Arc<Head>, TimestampMs)>>) {
        let shards = stream::iter(heads).map(Ok);
        let result =
            shards.try_for_each_concurrent(HEADS_IN_FLIGHT_MAX, |heads| self.send_shard(heads)).await;
        // The last frame says how the heads were read. An error takes its place, and the querier then discards all frames.
        let served = reads.iter().map(HeadRead::served).collect();
        // The reader may be gone.
        drop(self.frames.send(result.map(|()| SelectFrame { served, ..SelectFrame::default() })).await);
    }

    async fn send_shard(&self, heads: Vec<(Arc<Head>, TimestampMs)>) -> Result<(), Status> {
        for (head, from_ms) in heads {
            self.send_head(head, from_ms).await.map_err(|error| refuse_read(self.reader, &error))?;
        }
        Ok(())
    }

    /// Sends the series of one head, a frame at a time, until all are sent or the reader is gone.
    async fn send_head(&self, head: Arc<Head>, from_ms: TimestampMs) -> Result<(), StorageError> {
        let Self { range, newest_only, limit, .. } = *self;
        let size = WorkLength::short_if(head.selects_quickly(&self.matchers));
        // A selection checks by itself, with each slice, that the head still has its samples.
        let task = HeadTask { head, from_ms: TimestampMs::MAX, size, pool: self.reader.work_pool() };
        self.size.check(&task, &self.matchers).await?;
        let selections = Arc::clone(&self.selections);
        let matchers = Arc::clone(&self.matchers);
        let memory = self.memory.clone();
        let selection = task.run(move |head| {
            let selection =
                selections.selection(head, &matchers, &LabelSet::empty(), range, from_ms, &memory)?;
            Ok(if newest_only { selection.newest_only() } else { selection })
        });
        let mut selection = selection.await?;
        let mut series_count = 0;
        loop {
            let step = task.run(move |head| {
                let frame = build_frame(head, &mut selection, &mut series_count, limit)?;
                Ok((frame, selection, series_count))
            });
            let frame;
            (frame, selection, series_count) = step.await?;
            let Some(frame) = frame else { return Ok(()) };
            // This waits while the channel is full, so a slow reader pauses the select instead of filling this node's memory.
            if self.frames.send(Ok(frame)).await.is_err() {
                // The reader is gone, and nobody waits for the rest.
                return Ok(());
            }
        }
    }
}

/// Returns the next frame of a selection, after the series already sent; `None` at its end.
fn build_frame(
    head: &Head,
    selection: &mut HeadSelection,
    series_count: &mut usize,
    limit: usize,
) -> Result<Option<SelectFrame>, HeadError> {
    let mut frame = FrameBuilder::default();
    while frame.size_bytes() < FRAME_BYTES
        && let Some(slice) = selection.next_slice(head)?
    {
        *series_count += slice.len();
        if *series_count > limit {
            return Err(HeadError::TooManySeries { limit });
        }
        for HeadSeries { labels, chunks } in slice {
            frame.series(labels.as_bytes());
            for chunk in chunks {
                frame.chunk(chunk.start_ms, chunk.end_ms, chunk.samples, &chunk.data);
            }
        }
    }
    Ok((!frame.is_empty()).then(|| frame.finish()))
}
