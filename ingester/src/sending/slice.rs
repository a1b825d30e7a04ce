//! Reads the samples that a round has in a slice of time, from wherever they are now.
//!
//! No source begins or ends within a slice, and the sources are sent one after another in the order in which they were filled.
//! So a series that came in order of time is sent in that order, without a merge.

use std::sync::Arc;

use block::{BlockReader, BlockSeries};
use cluster::ControlState;
use futures::{StreamExt, TryStreamExt, stream};
use head::{Head, HeadSeries};
use model::{BlockMeta, SeriesRef, ShardId, TimeRange};
use parking_lot::Mutex;
use selection::DeleteSet;
use service::blocking;

use super::sender::{ReceiverSender, SendingError, SkippedSpan};
use crate::shard::late::range_of;
use crate::shard::unsent::UnsentSpans;

/// The usual length of a slice. A new leader repeats at most one, and each opens its blocks again.
const SLICE_MS: i64 = 30 * 60_000;
/// A slice is at least this part of what is left, so that one wrong timestamp cannot cause years of empty slices.
const SLICES_AHEAD_MAX: i64 = 256;
/// How many series are read together. Their requests are sent one after another.
const GROUP_SERIES: usize = 2000;
/// How many groups are held, and so how many requests are in flight, unless `max_shards` is lower.
const GROUPS_IN_FLIGHT_MAX: usize = 8;

/// A part of a round.
pub(super) struct RoundSlice<'a> {
    pub(super) sender: &'a ReceiverSender,
    pub(super) range: TimeRange,
    pub(super) spans: Arc<UnsentSpans>,
    /// Its catalogue says which samples are read from blocks.
    pub(super) state: Arc<ControlState>,
    /// Covers the requests that the receiver has refused.
    pub(super) refused: Mutex<Option<SkippedSpan>>,
}

impl<'a> RoundSlice<'a> {
    /// Returns the first slice of some times.
    pub(super) fn first_of(
        rest: TimeRange,
        spans: Arc<UnsentSpans>,
        state: Arc<ControlState>,
        sender: &'a ReceiverSender,
    ) -> Self {
        let replica = &sender.shard.replica;
        let length_ms = SLICE_MS.max(rest.end.0.saturating_sub(rest.start.0) / SLICES_AHEAD_MAX);
        let mut borders = vec![
            rest.start.saturating_add(length_ms),
            state.catalogue.published_until_ms(replica.shard),
            replica.head().sealed_until_ms(),
        ];
        for meta in list_blocks(&state, replica.shard, rest) {
            borders.extend([meta.range.start, meta.range.end]);
        }
        let ends =
            borders.into_iter().filter(|border_ms| *border_ms > rest.start).map(|border_ms| border_ms - 1);
        let range = TimeRange::new(rest.start, ends.fold(rest.end, Ord::min));
        Self { sender, range, spans, state, refused: Mutex::default() }
    }

    /// Returns once the receiver has given a final answer for every sample.
    pub(super) async fn send(&self) -> Result<(), SendingError> {
        let replica = &self.sender.shard.replica;
        let late = replica.late();
        if late.dropped_since(self.state.version).is_some_and(|times| self.overlaps(times)) {
            return Err(SendingError::OldCatalogue);
        }
        let late_heads: Vec<Arc<Head>> = late
            .heads()
            .filter(|head| range_of(head).is_some_and(|times| self.overlaps(times)))
            .cloned()
            .collect();
        drop(late);
        if self.range.start >= self.state.catalogue.published_until_ms(replica.shard) {
            self.send_head(replica.head()).await?;
        }
        for meta in list_blocks(&self.state, replica.shard, self.range) {
            self.send_block(meta).await?;
        }
        for head in late_heads {
            self.send_head(head).await?;
        }
        Ok(())
    }

    fn overlaps(&self, times: TimeRange) -> bool {
        !times.intersect(&self.range).is_empty()
    }

    /// Returns a test of whether the series with a hash has samples here.
    fn series_filter(&self) -> impl Fn(u64) -> bool + use<> {
        let spans = Arc::clone(&self.spans);
        let range = self.range;
        move |hash| spans.of_series(hash, range).next().is_some()
    }

    /// Calls `send` for each group of series, several at a time.
    async fn send_groups<T: Clone, F>(
        &self,
        series: &[T],
        send: impl FnMut(Vec<T>) -> F,
    ) -> Result<(), SendingError>
    where
        F: Future<Output = Result<(), SendingError>>,
    {
        let groups: Vec<Vec<T>> = series.chunks(GROUP_SERIES).map(<[T]>::to_vec).collect();
        let limit = GROUPS_IN_FLIGHT_MAX.min(self.sender.client.config().queue.shards_max);
        stream::iter(groups).map(send).buffer_unordered(limit).try_collect().await
    }

    async fn send_head(&self, head: Arc<Head>) -> Result<(), SendingError> {
        let is_wanted = self.series_filter();
        let searched = Arc::clone(&head);
        let refs = blocking(move || searched.find_by_hash(&is_wanted)).await?;
        // The search may have found nothing because the window has just been dropped, which this reports.
        head.copy_series(&[], self.range)?;
        self.send_groups(&refs, |refs| self.send_head_series(Arc::clone(&head), refs)).await
    }

    async fn send_head_series(&self, head: Arc<Head>, refs: Vec<SeriesRef>) -> Result<(), SendingError> {
        let range = self.range;
        let series = blocking(move || head.copy_series(&refs, range)).await??;
        let series =
            series.into_iter().map(|HeadSeries { labels, chunks }| BlockSeries { labels, chunks }).collect();
        self.send_series(series, DeleteSet::default()).await
    }

    async fn send_block(&self, meta: &BlockMeta) -> Result<(), SendingError> {
        let catalogue = &self.state.catalogue;
        let mut deletes = Vec::new();
        for order in catalogue.deletes_of(meta.id) {
            let delete = Arc::new(session::compile_delete(&self.state, order)?);
            deletes.push(delete.with_range(catalogue.deleted_range(meta, order)));
        }
        let deletes = DeleteSet::new(deletes);
        let mut reservation =
            self.sender.shard.memory.query(u64::MAX).reserve(meta.series_object.size_bytes)?;
        let block = BlockReader::open(Arc::clone(&self.sender.shard.blocks), meta.clone()).await?;
        reservation.resize(block.memory_bytes() as u64)?;
        let is_wanted = self.series_filter();
        let searched = block.clone();
        let range = self.range;
        let rows =
            blocking(move || searched.find_rows(range, &|labels| is_wanted(labels.stable_hash()))).await??;
        self.send_groups(&rows, |rows| self.send_rows(&block, rows, deletes.clone())).await
    }

    async fn send_rows(
        &self,
        block: &BlockReader,
        rows: Vec<u32>,
        deletes: DeleteSet,
    ) -> Result<(), SendingError> {
        self.send_series(block.read_rows(&rows, self.range).await?, deletes).await
    }
}

/// Returns a shard's raw blocks in a range by name, which is also the order in which queries prefer their values.
fn list_blocks(state: &ControlState, shard: ShardId, range: TimeRange) -> Vec<&BlockMeta> {
    let mut blocks: Vec<&BlockMeta> = state
        .catalogue
        .active_in(range)
        .filter(|meta| meta.shard == shard && meta.resolution_ms == 0)
        .collect();
    blocks.sort_by_key(|meta| meta.id);
    blocks
}
