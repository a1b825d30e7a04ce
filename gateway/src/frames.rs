//! Divides the response of a select into frames while it is sent.

use std::vec::IntoIter;

use block::BlockSeries;
use proto::frame::FrameBuilder;
use proto::store::SelectFrame;

/// A frame is sent once it has this size; a series is never divided. Both ends hold several copies of the frame that is on its way.
const FRAME_BYTES: usize = 128 << 10;
/// Approximate size of a chunk's metadata in a message.
const CHUNK_OVERHEAD_BYTES: usize = 24;

/// Yields frames, encoded on demand.
pub(crate) struct SelectFrames {
    series: IntoIter<BlockSeries>,
}

impl SelectFrames {
    pub(crate) fn new(series: Vec<BlockSeries>) -> Self {
        Self { series: series.into_iter() }
    }
}

impl Iterator for SelectFrames {
    type Item = SelectFrame;

    fn next(&mut self) -> Option<SelectFrame> {
        let mut frame = FrameBuilder::default();
        while frame.size_bytes() < FRAME_BYTES {
            let Some(series) = self.series.next() else { break };
            frame.series(series.labels.as_bytes());
            for chunk in &series.chunks {
                frame.chunk(chunk.start_ms, chunk.end_ms, chunk.samples, &chunk.data);
            }
        }
        (!frame.is_empty()).then(|| frame.finish())
    }
}

/// Returns the approximate size of a series, in memory and in messages.
pub(crate) fn size_bytes(series: &BlockSeries) -> usize {
    let chunks = series.chunks.iter().map(|chunk| chunk.data.len() + CHUNK_OVERHEAD_BYTES);
    series.labels.as_bytes().len() + chunks.sum::<usize>()
}
