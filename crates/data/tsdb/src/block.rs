//! A block's directory, opened for reading.

use std::path::Path;

use model::{Samples, TimeRange};

use crate::aggregates::AggregateChunk;
use crate::chunk::{self, ChunkEncoding};
use crate::error::TsdbError;
use crate::index::{BlockIndex, IndexReader, SeriesEntry};
use crate::meta::TsdbMeta;
use crate::segments::{ChunkReader, ChunkSegments};
use crate::tombstones::BlockTombstones;

/// A block of Prometheus or Thanos.
#[derive(Debug)]
pub struct TsdbBlock {
    meta: TsdbMeta,
    index: BlockIndex,
    segments: ChunkSegments,
    tombstones: BlockTombstones,
}

impl TsdbBlock {
    /// Opens a directory: reads `meta.json`, the index's symbols, and the tombstones.
    ///
    /// # Errors
    /// [`TsdbError`] when a file is missing or damaged.
    pub fn open(dir: &Path) -> Result<Self, TsdbError> {
        let meta = TsdbMeta::read(dir)?;
        let index = BlockIndex::open(dir)?;
        Ok(Self { meta, index, segments: ChunkSegments::open(dir)?, tombstones: BlockTombstones::read(dir)? })
    }

    /// Returns the content of `meta.json`.
    pub fn meta(&self) -> &TsdbMeta {
        &self.meta
    }

    /// Returns the size of index and chunks in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.index.size_bytes() + self.segments.size_bytes()
    }

    /// Returns a reader of the block's series.
    pub fn series(&self) -> SeriesCursor<'_> {
        SeriesCursor {
            block: self,
            index: IndexReader::new(&self.index),
            chunks: ChunkReader::new(&self.segments),
            scratch: Samples::default(),
        }
    }
}

/// Reads series and their samples.
#[derive(Debug)]
pub struct SeriesCursor<'a> {
    block: &'a TsdbBlock,
    index: IndexReader<'a>,
    chunks: ChunkReader<'a>,
    scratch: Samples,
}

impl SeriesCursor<'_> {
    /// Returns the next series in the order of the index; `None` after the last.
    ///
    /// # Errors
    /// [`TsdbError`] when the index is damaged here.
    pub fn next_series(&mut self) -> Result<Option<SeriesEntry>, TsdbError> {
        self.index.next()
    }

    /// Returns the series that `reference` names, as an entry's reference does.
    ///
    /// # Errors
    /// [`TsdbError`] when there is none, or it is damaged.
    pub fn series_at(&mut self, reference: u64) -> Result<SeriesEntry, TsdbError> {
        self.index.at(reference)
    }

    /// Returns the chunks of a series in a downsampled block that overlap a closed range; they are not clipped to it.
    ///
    /// # Errors
    /// Fails like [`Self::read`].
    pub fn read_aggregates(
        &mut self,
        series: &SeriesEntry,
        range: TimeRange,
    ) -> Result<Vec<AggregateChunk>, TsdbError> {
        let wanted =
            series.chunks.iter().filter(|chunk| chunk.start_ms <= range.end && chunk.end_ms >= range.start);
        let read = |chunk: &crate::ChunkRef| {
            let (code, data, location) = self.chunks.read(chunk.reference)?;
            AggregateChunk::decode(code, data).map_err(|error| location.corrupt_or_unsupported(&error))
        };
        wanted.map(read).collect()
    }

    /// Appends the samples of a series within a closed range, in time order, without deleted ones. Where chunks
    /// overlap, the first chunk wins at equal timestamps.
    ///
    /// # Errors
    /// [`TsdbError`] when a chunk is damaged, or of an encoding that is not supported.
    pub fn read(
        &mut self,
        series: &SeriesEntry,
        range: TimeRange,
        out: &mut Samples,
    ) -> Result<(), TsdbError> {
        let Self { block, chunks, scratch, .. } = self;
        scratch.clear();
        let mut overlaps = false;
        let wanted = |chunk: &&crate::ChunkRef| chunk.start_ms <= range.end && chunk.end_ms >= range.start;
        for chunk in series.chunks.iter().filter(wanted) {
            let (code, data, location) = chunks.read(chunk.reference)?;
            let before = scratch.len();
            let decoded =
                ChunkEncoding::from_code(code).and_then(|encoding| chunk::decode(encoding, data, scratch));
            decoded.map_err(|error| location.corrupt_or_unsupported(&error))?;
            let read = &scratch.timestamps[before..];
            if read.first() != Some(&chunk.start_ms) || read.last() != Some(&chunk.end_ms) {
                return Err(location.corrupt("the chunk's times are not those of the index"));
            }
            overlaps |= before > 0 && scratch.timestamps[before - 1] >= scratch.timestamps[before];
        }
        if overlaps {
            let mut order: Vec<usize> = (0..scratch.len()).collect();
            order.sort_by_key(|at| scratch.timestamps[*at]);
            order.dedup_by_key(|at| scratch.timestamps[*at]);
            let mut sorted = Samples::default();
            sorted.extend_from(scratch, order.into_iter());
            *scratch = sorted;
        }
        block.tombstones.apply(series.reference, scratch);
        let start = scratch.timestamps.partition_point(|time_ms| *time_ms < range.start);
        let end = scratch.timestamps.partition_point(|time_ms| *time_ms <= range.end);
        out.extend_from(scratch, start..end.max(start));
        Ok(())
    }
}
