//! Sends the series that a selector matches in some heads, as frames.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use head::{Head, HeadError, HeadSelection, HeadSeries, SelectionCache};
use model::{LabelSet, Matcher, TimeRange, TimestampMs};
use proto::frame::FrameBuilder;
use proto::store::SelectFrame;
use service::WorkSize;
use tokio::sync::mpsc;
use tonic::Status;

use super::{HEADS_IN_FLIGHT_MAX, on};
use crate::reads::HeadRead;

/// How many bytes a frame gathers before it is sent.
const FRAME_BYTES: usize = 1 << 20;

/// A select over the heads of this node, whose series go to the reader in frames.
pub(super) struct HeadSelect {
    pub(super) selections: Arc<SelectionCache>,
    pub(super) matchers: Arc<Vec<Matcher>>,
    pub(super) range: TimeRange,
    pub(super) newest_only: bool,
    /// The most series of one head.
    pub(super) limit: usize,
    pub(super) frames: mpsc::Sender<Result<SelectFrame, Status>>,
}

impl HeadSelect {
    /// Sends all frames, until the reader is gone. `heads` has those of each of `reads`; the reader merges their series.
    pub(super) async fn send(self, reads: Vec<HeadRead>, heads: Vec<Vec<(Arc<Head>, TimestampMs)>>) {
        let shards = stream::iter(heads).map(Ok);
        let sent = shards.try_for_each_concurrent(HEADS_IN_FLIGHT_MAX, |heads| self.send_shard(heads)).await;
        let served = reads.iter().map(HeadRead::served).collect();
        // The reader may be gone.
        drop(self.frames.send(sent.map(|()| SelectFrame { served, ..SelectFrame::default() })).await);
    }

    async fn send_shard(&self, heads: Vec<(Arc<Head>, TimestampMs)>) -> Result<(), Status> {
        let Self { range, newest_only, .. } = *self;
        for (head, from_ms) in heads {
            let size = WorkSize::small_if(head.selects_quickly(&self.matchers));
            let selections = Arc::clone(&self.selections);
            let matchers = Arc::clone(&self.matchers);
            let begin = move |head: &Head| {
                let selection = selections.selection(head, &matchers, &LabelSet::empty(), range, from_ms)?;
                Ok(if newest_only { selection.newest_only() } else { selection })
            };
            send_frames(&head, size, begin, self.limit, &self.frames).await?;
        }
        Ok(())
    }
}

/// Sends a selection, a frame at a time, until all is sent or the reader is gone.
async fn send_frames(
    head: &Arc<Head>,
    size: WorkSize,
    begin: impl FnOnce(&Head) -> Result<HeadSelection, HeadError> + Send + 'static,
    limit: usize,
    frames: &mpsc::Sender<Result<SelectFrame, Status>>,
) -> Result<(), Status> {
    let mut selection = on(head, size, begin).await?;
    let mut sent = 0;
    loop {
        let next = move |head: &Head| {
            let frame = next_frame(head, &mut selection, &mut sent, limit)?;
            Ok((frame, selection, sent))
        };
        let frame;
        (frame, selection, sent) = on(head, size, next).await?;
        let Some(frame) = frame else { return Ok(()) };
        if frames.send(Ok(frame)).await.is_err() {
            return Ok(());
        }
    }
}

/// Returns the next frame of a selection, after the series already sent; `None` at its end.
fn next_frame(
    head: &Head,
    selection: &mut HeadSelection,
    sent: &mut usize,
    limit: usize,
) -> Result<Option<SelectFrame>, HeadError> {
    let mut frame = FrameBuilder::default();
    while frame.size_bytes() < FRAME_BYTES
        && let Some(slice) = selection.next_slice(head)?
    {
        *sent += slice.len();
        if *sent > limit {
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
