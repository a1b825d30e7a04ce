//! Decides after how many samples a series seals its first chunk. All later ones hold [`CHUNK_SAMPLES`].

use crate::chunk_log::CHUNK_SAMPLES;

/// This many neighbouring slots seal together. Their chunks then lie together in the spool, so that reading a window in the
/// order of slots maps few of its pages at a time.
const GROUP_SLOTS: u32 = 1024;
/// From one group to the next. It has no factor in common with [`CHUNK_SAMPLES`], and is close to its golden section, so
/// that a few groups are evenly spread too.
const STRIDE_SAMPLES: usize = 73;

/// When open chunks are sealed. All replicas must apply a batch with the same schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkSchedule {
    /// Each after 120 samples.
    Even,
    /// A series' first after 1 to 120, by its slot. The open chunks of series that began together are then half full on
    /// average, and never all full at once.
    Staggered,
}

/// The schedule of one series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstChunk {
    pub(crate) schedule: ChunkSchedule,
    pub(crate) slot: u32,
}

impl FirstChunk {
    pub(crate) fn samples(self) -> usize {
        match self.schedule {
            ChunkSchedule::Even => CHUNK_SAMPLES,
            ChunkSchedule::Staggered => {
                CHUNK_SAMPLES - (self.slot / GROUP_SLOTS) as usize * STRIDE_SAMPLES % CHUNK_SAMPLES
            }
        }
    }
}
