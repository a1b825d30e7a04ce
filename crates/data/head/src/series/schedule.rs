//! Decides after how many samples a series seals its first chunk, and the later ones.

use crate::series::chunk_log::CHUNK_SAMPLES;

/// This many neighbouring slots seal together. Their chunks then lie together in the spool, so that reading a window in the
/// order of slots maps few of its pages at a time.
const GROUP_SLOTS: u32 = 1024;
/// From one group to the next. It has no factor in common with [`CHUNK_SAMPLES`], and is close to its golden section, so
/// that a few groups are evenly spread too.
const STRIDE_SAMPLES: usize = 73;
/// The samples of a short chunk. With fewer, the rows that locate sealed chunks would take the memory that open ones save.
const SHORT_SAMPLES: usize = 40;

/// When open chunks are sealed. All replicas must apply a batch with the same schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkSchedule {
    /// Each after 120 samples.
    Even,
    /// A series' first after 1 to 120, by its slot. The open chunks of series that began together are then half full on
    /// average, and never all full at once.
    Staggered,
    /// Each after 40 samples, for a head that should take little memory.
    Short,
}

impl ChunkSchedule {
    /// Returns the samples of the chunks after the first.
    pub(crate) fn samples(self) -> usize {
        if self == Self::Short { SHORT_SAMPLES } else { CHUNK_SAMPLES }
    }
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
            ChunkSchedule::Even | ChunkSchedule::Short => self.schedule.samples(),
            ChunkSchedule::Staggered => {
                CHUNK_SAMPLES - (self.slot / GROUP_SLOTS) as usize * STRIDE_SAMPLES % CHUNK_SAMPLES
            }
        }
    }
}
