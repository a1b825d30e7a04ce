//! Reads the samples that a round has in a slice of time, from wherever they are now.
//!
//! No source begins or ends within a slice, and the sources are sent one after another in the order in which they were filled.
//! So a series that came in order of time is sent in that order, without a merge.
//!
//! Apply cannot see that a block already has a late sample. So a sample is left out here if an earlier source has one of the same
//! series and time. Blocks from before the round count as such sources, but send nothing. That ends an echo between two clusters.
//!
//! Before a batch that a receiver would mind getting twice, the sender commits a mark. Whoever sends the slice next begins there,
//! if it has the same sources.

use std::sync::Arc;

use cluster::ControlState;
use hashbrown::HashMap;
use head::Head;
use model::{BlockMeta, LabelSet, ShardId, TimeRange};
use parking_lot::Mutex;
use service::blocking;
use storage::MemoryReservation;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batch::{BatchBuilder, RequestBatch};
use super::delivery::SliceRefusals;
use super::exemplars::RoundExemplars;
use super::sender::{ReceiverSender, SendingError};
use super::source::{SeriesLocation, SliceSource, SourceSeries};
use super::{admits_last_release, propose_change, separate_skips};
use crate::shard::late::range_of;
use crate::shard::positions::{PositionChange, SendRound, SliceMark};
use crate::shard::unsent::UnsentSpans;

/// The usual length of a slice: half of what Prometheus lets a sample lag behind its newest one. Each opens its blocks again.
pub(super) const SLICE_MS: i64 = 30 * 60_000;
/// Outside blocks, a slice is at least this part of what is left, so that one wrong timestamp cannot cause years of empty slices.
const SLICES_AHEAD_MAX: i64 = 256;
/// How many series are read together for each request in flight.
const GROUP_SERIES: usize = 2000;
/// How many requests are in flight, unless `max_shards` is lower.
const LANES_MAX: usize = 8;
/// What is reserved for a series before it is read. Afterwards it stands for the series' share of a request.
const SERIES_BYTES: u64 = 1024;

/// A head or block that is not open yet. A block comes with the state that has its deletes.
enum PlannedSource<'a> {
    Head(Arc<Head>),
    LateHead(Arc<Head>),
    Block(&'a ControlState, &'a BlockMeta),
    /// It was published before any sample of the round was stored.
    OldBlock(&'a ControlState, &'a BlockMeta),
}

/// A part of a round.
pub(super) struct RoundSlice<'a> {
    pub(super) sender: &'a ReceiverSender,
    pub(super) range: TimeRange,
    pub(super) spans: Arc<UnsentSpans>,
    /// Its catalogue says which samples are read from blocks.
    pub(super) state: Arc<ControlState>,
    round_index: u64,
    /// Where an earlier attempt has stopped.
    mark: Option<SliceMark>,
    pub(super) exemplars: Arc<RoundExemplars>,
    /// Whether an earlier attempt may have sent some of its samples.
    pub(super) may_repeat: bool,
    /// Whether a scraper or ruler of 0.9.0 may have sent some of them.
    pub(super) may_meet_queue: bool,
    pub(super) refusals: Mutex<SliceRefusals>,
}

/// A source that is being sent.
struct CurrentSource<'a> {
    source: &'a SliceSource,
    earlier: &'a [SliceSource],
    /// Its [`SliceMark::sources`]; `None` if it gets no marks.
    hash: Option<u64>,
}

impl<'a> RoundSlice<'a> {
    /// Returns the first slice of some times of a round.
    pub(super) fn first_of(
        rest: TimeRange,
        round: &SendRound,
        state: Arc<ControlState>,
        sender: &'a ReceiverSender,
    ) -> Self {
        let replica = &sender.shard.replica;
        let blocks = list_blocks(&state, replica.shard, rest);
        let mut length_ms = SLICE_MS;
        if blocks.iter().all(|meta| meta.range.start > rest.start) {
            length_ms = length_ms.max(rest.end.0.saturating_sub(rest.start.0) / SLICES_AHEAD_MAX);
        }
        let mark = round.mark.filter(|mark| (mark.start_ms..=mark.end_ms).contains(&rest.start));
        let mut borders = vec![
            rest.start.saturating_add(length_ms),
            state.catalogue.published_until_ms(replica.shard),
            replica.head().sealed_until_ms(),
        ];
        borders.extend(mark.map(|mark| mark.end_ms.saturating_add(1)));
        for meta in blocks {
            borders.extend([meta.range.start, meta.range.end]);
        }
        let ends =
            borders.into_iter().filter(|border_ms| *border_ms > rest.start).map(|border_ms| border_ms - 1);
        let range = TimeRange::new(rest.start, ends.fold(rest.end, Ord::min));
        Self {
            sender,
            range,
            spans: Arc::clone(&round.spans),
            state,
            round_index: round.index,
            mark,
            exemplars: Arc::default(),
            may_repeat: false,
            may_meet_queue: false,
            refusals: Mutex::default(),
        }
    }

    /// Returns once the receiver has given a final answer for every sample. `before` is older than all samples of the round.
    pub(super) async fn send(&self, before: Option<&ControlState>) -> Result<(), SendingError> {
        let plan = self.plan_sources(before)?;
        let hashes = hash_sources(&plan);
        let marked = self.mark.and_then(|mark| hashes.iter().position(|hash| *hash == Some(mark.sources)));
        let mut earlier = Vec::new();
        for (index, planned) in plan.iter().enumerate() {
            let source = match planned {
                PlannedSource::Head(head) | PlannedSource::LateHead(head) => {
                    SliceSource::open_head(self, Arc::clone(head)).await?
                }
                PlannedSource::Block(state, meta) | PlannedSource::OldBlock(state, meta) => {
                    SliceSource::open_block(self, state, meta).await?
                }
            };
            if !matches!(planned, PlannedSource::OldBlock(..)) && Some(index) >= marked {
                self.send_source(CurrentSource { source: &source, earlier: &earlier, hash: hashes[index] })
                    .await?;
            }
            if index + 1 < plan.len() && !source.locations.is_empty() {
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
        plan.extend(late_heads.cloned().map(PlannedSource::LateHead));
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

    fn count_lanes(&self) -> usize {
        LANES_MAX.min(self.sender.client.config().queue.shards_max)
    }

    /// Sends the series of a source from its mark on, a group at a time. A group is made smaller if memory is short.
    async fn send_source(&self, current: CurrentSource<'_>) -> Result<(), SendingError> {
        let mut rest = current.source.locations.as_slice();
        let mark = self.mark.filter(|mark| Some(mark.sources) == current.hash);
        if let Some(mark) = mark {
            rest = &rest[rest.partition_point(|(_, number)| *number < mark.first)..];
        }
        let mut series_max = GROUP_SERIES * self.count_lanes();
        while !rest.is_empty() {
            // The marked batch is a group of its own, so that it ends where it did before.
            let marked = rest.partition_point(|(_, number)| mark.is_some_and(|mark| *number <= mark.last));
            let (group, later) = rest.split_at(series_max.min(if marked > 0 { marked } else { rest.len() }));
            match self.read_group(&current, group).await {
                Err(SendingError::Reserve(_)) if group.len() > 1 => series_max = group.len() / 2,
                read => {
                    let (builder, _reservation) = read?;
                    self.send_group(builder, current.hash).await?;
                    rest = later;
                }
            }
        }
        Ok(())
    }

    async fn read_group(
        &self,
        current: &CurrentSource<'_>,
        locations: &[SeriesLocation],
    ) -> Result<(BatchBuilder, MemoryReservation), SendingError> {
        let memory = self.sender.shard.memory.query(u64::MAX);
        let mut reservation = memory.reserve(locations.len() as u64 * SERIES_BYTES)?;
        let series = current.source.read(locations).await?;
        let mut earlier: HashMap<LabelSet, Vec<SourceSeries>> = HashMap::new();
        for other in current.earlier {
            for one in other.read(&other.locate(locations)).await? {
                earlier.entry(one.labels.clone()).or_default().push(one);
            }
        }
        let bytes: usize =
            series.iter().chain(earlier.values().flatten()).map(SourceSeries::size_bytes).sum();
        reservation.grow(bytes as u64)?;
        let builder = BatchBuilder {
            client: Arc::clone(&self.sender.client),
            external: session::external_labels(&self.state),
            spans: Arc::clone(&self.spans),
            exemplars: Arc::clone(&self.exemplars),
            range: self.range,
            lanes_max: self.count_lanes(),
            series: series.into(),
            locations: locations.iter().copied().collect(),
            earlier,
        };
        Ok((builder, reservation))
    }

    async fn send_group(&self, mut builder: BatchBuilder, sources: Option<u64>) -> Result<(), SendingError> {
        while !builder.is_empty() {
            let batch;
            (batch, builder) = blocking(move || builder.next_batch().map(|batch| (batch, builder))).await??;
            let was_sent = self.commit_mark(&batch, sources).await?;
            self.deliver_batch(batch, was_sent).await?;
        }
        Ok(())
    }

    /// Commits the mark of a batch that needs one. Returns whether an earlier attempt has marked the same requests.
    async fn commit_mark(&self, batch: &RequestBatch, sources: Option<u64>) -> Result<bool, SendingError> {
        let (Some(sources), Some((first, last))) = (sources, batch.numbers) else { return Ok(false) };
        if !batch.has_runs || admits_last_release(self.state.level) {
            return Ok(false);
        }
        let fingerprint = batch.compute_fingerprint();
        let mark = SliceMark {
            start_ms: self.range.start,
            end_ms: self.range.end,
            sources,
            first,
            last,
            fingerprint,
        };
        let replica = &self.sender.shard.replica;
        let skipped = self.refusals.lock().span.as_ref().map(|span| (span.times.start, span.times.end));
        if skipped.is_some() {
            separate_skips(replica, self.sender.name()).await?;
        }
        propose_change(
            replica,
            self.sender.name(),
            PositionChange::Mark { round: self.round_index, mark, skipped },
        )
        .await?;
        Ok(self.mark.is_some_and(|earlier| earlier.fingerprint == fingerprint))
    }
}

/// Returns for each source that is sent a hash of it and of those before it. Late heads get none: nothing tells one from the next.
fn hash_sources(plan: &[PlannedSource<'_>]) -> Vec<Option<u64>> {
    let mut hash = 0;
    let mut hashes = Vec::new();
    for planned in plan {
        let name = match planned {
            PlannedSource::Head(_) => Some("head".to_owned()),
            PlannedSource::Block(_, meta) => Some(meta.id.to_string()),
            PlannedSource::LateHead(_) | PlannedSource::OldBlock(..) => None,
        };
        if let Some(name) = &name {
            hash = xxh3_64_with_seed(name.as_bytes(), hash);
        }
        hashes.push(name.map(|_| hash));
    }
    hashes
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
