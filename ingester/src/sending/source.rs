//! Finds the series of a slice in one head or block, and reads their chunks a few series at a time.

use std::sync::Arc;

use block::{BlockReader, BlockSeries};
use chunk::EncodedChunk;
use cluster::ControlState;
use head::{Head, HeadSeries};
use model::{BlockMeta, LabelSet, SeriesRef, TimeRange, TimeRanges};
use selection::DeleteSet;
use service::blocking;
use storage::MemoryReservation;

use super::sender::SendingError;
use super::slice::RoundSlice;

/// A series' hash, and its reference in a head or its row in a block.
pub(super) type SeriesLocation = (u64, u64);

/// What one source has of a series.
pub(super) struct SourceSeries {
    pub(super) labels: LabelSet,
    pub(super) chunks: Vec<EncodedChunk>,
    pub(super) deleted: TimeRanges,
}

enum SourceReader {
    Head(Arc<Head>),
    Block { block: BlockReader, deletes: DeleteSet, _reservation: MemoryReservation },
}

/// An open head or block.
pub(super) struct SliceSource {
    reader: SourceReader,
    range: TimeRange,
    /// The series that have spans in the slice, by their numbers. Every replica has the same.
    pub(super) locations: Vec<SeriesLocation>,
}

impl SourceSeries {
    pub(super) fn size_bytes(&self) -> usize {
        let chunks = self.chunks.iter().map(|chunk| size_of::<EncodedChunk>() + chunk.data.len());
        size_of::<Self>() + self.labels.as_bytes().len() + chunks.sum::<usize>()
    }
}

impl SliceSource {
    pub(super) async fn open_head(slice: &RoundSlice<'_>, head: Arc<Head>) -> Result<Self, SendingError> {
        let is_wanted = slice.series_filter();
        let searched = Arc::clone(&head);
        let locations = blocking(move || {
            let refs = searched.find_by_hash(&is_wanted).into_iter();
            let mut locations: Vec<_> = refs.map(|(hash, series_ref)| (hash, series_ref.0)).collect();
            locations.sort_unstable_by_key(|(_, number)| *number);
            locations
        });
        let locations = locations.await?;
        // The search may have found nothing because the window has just been dropped, which this reports.
        head.copy_series(&[], slice.range)?;
        Ok(Self { reader: SourceReader::Head(head), range: slice.range, locations })
    }

    /// Opens a block that is active in `state`.
    pub(super) async fn open_block(
        slice: &RoundSlice<'_>,
        state: &ControlState,
        meta: &BlockMeta,
    ) -> Result<Self, SendingError> {
        let mut deletes = Vec::new();
        for order in state.catalogue.deletes_of(meta.id) {
            let delete = Arc::new(session::compile_delete(state, order)?);
            deletes.push(delete.with_range(state.catalogue.deleted_range(meta, order)));
        }
        let shard = &slice.sender.shard;
        let mut reservation = shard.memory.query(u64::MAX).reserve(meta.series_object.size_bytes)?;
        let block = BlockReader::open(Arc::clone(&shard.blocks), meta.clone()).await?;
        reservation.resize(block.memory_bytes() as u64 + meta.series * size_of::<SeriesLocation>() as u64)?;
        let is_wanted = slice.series_filter();
        let searched = block.clone();
        let range = slice.range;
        let rows = blocking(move || searched.find_rows(range, &is_wanted)).await??;
        let locations = rows.into_iter().map(|(hash, row)| (hash, u64::from(row))).collect();
        let reader =
            SourceReader::Block { block, deletes: DeleteSet::new(deletes), _reservation: reservation };
        Ok(Self { reader, range, locations })
    }

    /// Prepares the source for [`Self::locate`]. Until then its series are in the order that is cheapest to read.
    pub(super) async fn sort_by_hash(mut self) -> Result<Self, SendingError> {
        let sorted = blocking(move || {
            self.locations.sort_unstable();
            self
        });
        Ok(sorted.await?)
    }

    /// Returns where this source has the series of another.
    pub(super) fn locate(&self, others: &[SeriesLocation]) -> Vec<SeriesLocation> {
        let mut locations = Vec::new();
        for (wanted, _) in others {
            let first = self.locations.partition_point(|(hash, _)| hash < wanted);
            locations.extend(self.locations[first..].iter().take_while(|(hash, _)| hash == wanted));
        }
        locations
    }

    /// Returns some series, with their chunks that overlap the slice.
    pub(super) async fn read(&self, locations: &[SeriesLocation]) -> Result<Vec<SourceSeries>, SendingError> {
        let range = self.range;
        let mut series = Vec::with_capacity(locations.len());
        match &self.reader {
            SourceReader::Head(head) => {
                let head = Arc::clone(head);
                let refs: Vec<SeriesRef> = locations.iter().map(|(_, number)| SeriesRef(*number)).collect();
                for HeadSeries { labels, chunks } in
                    blocking(move || head.copy_series(&refs, range)).await??
                {
                    series.push(SourceSeries { labels, chunks, deleted: TimeRanges::default() });
                }
            }
            SourceReader::Block { block, deletes, .. } => {
                let rows: Vec<u32> = locations.iter().map(|(_, row)| *row as u32).collect();
                for BlockSeries { labels, chunks } in block.read_rows(&rows, range).await? {
                    series.push(SourceSeries { deleted: deletes.for_series(&labels), labels, chunks });
                }
            }
        }
        Ok(series)
    }
}
