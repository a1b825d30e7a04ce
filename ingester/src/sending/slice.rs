//! Reads the samples that a round has in a slice of time, from wherever they are now.
//!
//! No source begins or ends within a slice, and the sources are sent one after another in the order in which they were filled.
//! So a series that came in order of time is sent in that order, without a merge.
//!
//! Apply cannot see that a block already has a late sample. So a sample is left out here if an earlier source has one of the same
//! series and time. Blocks from before the round count as such sources, but send nothing. That ends an echo between two clusters.

use std::sync::Arc;

use cluster::ControlState;
use futures::{StreamExt, TryStreamExt, stream};
use head::Head;
use model::{BlockMeta, ShardId, TimeRange};
use parking_lot::Mutex;
use storage::MemoryReservation;

use super::sender::{ReceiverSender, SendingError, SkippedSpan};
use super::source::{SeriesLocation, SliceSource, SourceSeries};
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
/// What is reserved for a series before it is read. Afterwards it stands for the series' share of a request.
const SERIES_BYTES: u64 = 1024;

/// A head or block that is not open yet. A block comes with the state that has its deletes.
enum PlannedSource<'a> {
    Head(Arc<Head>),
    Block(&'a ControlState, &'a BlockMeta),
    /// It was published before any sample of the round was stored.
    OldBlock(&'a ControlState, &'a BlockMeta),
}

/// Series that were read together.
pub(super) struct SeriesGroup {
    pub(super) series: Vec<SourceSeries>,
    /// What earlier sources have of them.
    pub(super) earlier: Vec<SourceSeries>,
    pub(super) reservation: MemoryReservation,
}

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

    /// Returns once the receiver has given a final answer for every sample. `before` is older than all samples of the round.
    pub(super) async fn send(&self, before: Option<&ControlState>) -> Result<(), SendingError> {
        let mut earlier = Vec::new();
        let mut plan = self.plan_sources(before)?.into_iter();
        while let Some(planned) = plan.next() {
            let source = match &planned {
                PlannedSource::Head(head) => SliceSource::open_head(self, Arc::clone(head)).await?,
                PlannedSource::Block(state, meta) | PlannedSource::OldBlock(state, meta) => {
                    SliceSource::open_block(self, state, meta).await?
                }
            };
            if !matches!(planned, PlannedSource::OldBlock(..)) {
                self.send_source(&source, &earlier).await?;
            }
            if plan.len() > 0 && !source.locations.is_empty() {
                earlier.push(source.sort_by_hash().await?);
            }
        }
        Ok(())
    }

    /// Returns the sources in the order in which they were filled.
    fn plan_sources<'s>(
        &'s self,
        before: Option<&'s ControlState>,
    ) -> Result<Vec<PlannedSource<'s>>, SendingError> {
        let replica = &self.sender.shard.replica;
        let late = replica.late();
        if late.dropped_since(self.state.version).is_some_and(|times| self.overlaps(times)) {
            return Err(SendingError::OldCatalogue);
        }
        let mut plan = Vec::new();
        if self.range.start >= self.state.catalogue.published_until_ms(replica.shard) {
            plan.push(PlannedSource::Head(replica.head()));
        }
        if let Some(before) = before {
            plan.extend(
                self.list_merged_blocks(before).into_iter().map(|meta| PlannedSource::OldBlock(before, meta)),
            );
        }
        for meta in list_blocks(&self.state, replica.shard, self.range) {
            if before.is_some_and(|before| before.catalogue.get(meta.id).is_some()) {
                plan.push(PlannedSource::OldBlock(&self.state, meta));
            } else {
                plan.push(PlannedSource::Block(&self.state, meta));
            }
        }
        let late_heads = late.heads().filter(|head| range_of(head).is_some_and(|times| self.overlaps(times)));
        plan.extend(late_heads.cloned().map(PlannedSource::Head));
        while matches!(plan.last(), Some(PlannedSource::OldBlock(..))) {
            plan.pop();
        }
        Ok(plan)
    }

    /// Returns the blocks of an earlier state that were replaced since, but still exist. Their successors mix old samples with new ones.
    fn list_merged_blocks<'s>(&self, before: &'s ControlState) -> Vec<&'s BlockMeta> {
        let shard = self.sender.shard.replica.shard;
        let catalogue = &self.state.catalogue;
        // A sample that was deleted and pushed again is new.
        if catalogue.deleted_until_index(shard) != before.catalogue.deleted_until_index(shard) {
            return Vec::new();
        }
        let mut blocks = list_blocks(before, shard, self.range);
        blocks.retain(|meta| catalogue.get(meta.id).is_some_and(|entry| !entry.is_needed()));
        blocks
    }

    fn overlaps(&self, times: TimeRange) -> bool {
        !times.intersect(&self.range).is_empty()
    }

    /// Returns a test of whether the series with a hash has samples here.
    pub(super) fn series_filter(&self) -> impl Fn(u64) -> bool + use<> {
        let spans = Arc::clone(&self.spans);
        let range = self.range;
        move |hash| spans.of_series(hash, range).next().is_some()
    }

    /// Sends several groups of series at a time.
    async fn send_source(&self, source: &SliceSource, earlier: &[SliceSource]) -> Result<(), SendingError> {
        let groups: Vec<_> = source
            .locations
            .chunks(GROUP_SERIES)
            .map(|group| self.send_group(source, group, earlier))
            .collect();
        let limit = GROUPS_IN_FLIGHT_MAX.min(self.sender.client.config().queue.shards_max);
        stream::iter(groups).buffer_unordered(limit).try_collect().await
    }

    /// Sends a group, in smaller parts if memory is short.
    async fn send_group(
        &self,
        source: &SliceSource,
        mut rest: &[SeriesLocation],
        earlier: &[SliceSource],
    ) -> Result<(), SendingError> {
        let mut series_max = rest.len();
        while !rest.is_empty() {
            let (part, later) = rest.split_at(series_max.min(rest.len()));
            match self.read_group(source, part, earlier).await {
                Err(SendingError::Reserve(_)) if part.len() > 1 => series_max = part.len() / 2,
                group => {
                    self.send_series(group?).await?;
                    rest = later;
                }
            }
        }
        Ok(())
    }

    async fn read_group(
        &self,
        source: &SliceSource,
        locations: &[SeriesLocation],
        earlier_sources: &[SliceSource],
    ) -> Result<SeriesGroup, SendingError> {
        let memory = self.sender.shard.memory.query(u64::MAX);
        let mut reservation = memory.reserve(locations.len() as u64 * SERIES_BYTES)?;
        let series = source.read(locations).await?;
        let mut earlier = Vec::new();
        for other in earlier_sources {
            earlier.extend(other.read(&other.locate(locations)).await?);
        }
        reservation.grow(series.iter().chain(&earlier).map(SourceSeries::size_bytes).sum::<usize>() as u64)?;
        Ok(SeriesGroup { series, earlier, reservation })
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
