//! Selects from several blocks: reads them concurrently and merges by label set.

use std::cmp;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use block::{BlockDeletions, BlockError, BlockSeries, SelectLimits, SelectedSeries};
use futures::{StreamExt, TryStreamExt, stream};
use model::{
    BlockId, BlockMeta, ErrorKind, IntervalAggregate, LabelSet, Matcher, SummaryRequest, TimeRange,
    TimeRanges,
};
use proto::error::{kind_of_status, mark_memory_busy, status};
use selection::{ChosenBlock, CoveredElsewhere, DeleteSet, choose};
use storage::{MemoryError, QueryMemory, ResolutionRange, StorageError};
use tonic::Status;

use crate::block_errors::BlockErrorMapper;
use crate::blocks::OpenBlocks;
use crate::deletes::{BlockDeletes, RequestedBlock};
use crate::frames::size_bytes;

/// How many blocks one request reads concurrently: the fewest, and the most.
const BLOCKS_IN_FLIGHT: RangeInclusive<u64> = 8..=64;
/// Between those bounds, the stored size of the indexes that one request may open at once.
const INDEX_BYTES_IN_FLIGHT_MAX: u64 = 64 << 20;

/// Returns how many of these blocks to read concurrently. Each further wave costs two round trips to a cold store, and
/// each block that is being opened costs the memory of its index.
pub(crate) fn blocks_in_flight(requested: &[RequestedBlock]) -> usize {
    let largest = requested.iter().map(|requested| requested.meta.series_object.size_bytes).fold(1, u64::max);
    (INDEX_BYTES_IN_FLIGHT_MAX / largest).clamp(*BLOCKS_IN_FLIGHT.start(), *BLOCKS_IN_FLIGHT.end()) as usize
}

/// Why a select failed.
#[derive(Debug)]
pub(crate) enum SelectError {
    /// A status for the caller.
    Status(Status),
    /// A memory limit was exceeded, of the query or of the process.
    Memory(MemoryError),
}

impl From<Status> for SelectError {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

impl From<SelectError> for Status {
    fn from(error: SelectError) -> Self {
        match error {
            SelectError::Status(status) => status,
            SelectError::Memory(error) => refuse_read(&error.into()),
        }
    }
}

/// Returns the response to a select or an evaluation that failed. It says whether waiting for memory may help.
pub(crate) fn refuse_read(error: &StorageError) -> Status {
    let refusal = status(error.kind, error.to_string());
    let is_busy = MemoryError::find_in(error).is_some_and(MemoryError::is_due_to_others);
    if is_busy { mark_memory_busy(refusal) } else { refusal }
}

impl From<SelectError> for StorageError {
    fn from(error: SelectError) -> Self {
        match error {
            SelectError::Status(status) => {
                Self::with_source(kind_of_status(&status), status.message().to_owned(), status)
            }
            SelectError::Memory(error) => error.into(),
        }
    }
}

/// Parameters and limits of a select.
pub(crate) struct SelectQuery {
    pub(crate) matchers: Vec<Matcher>,
    pub(crate) range: TimeRange,
    pub(crate) aggregate: IntervalAggregate,
    pub(crate) resolution: ResolutionRange,
    pub(crate) summaries: Option<SummaryRequest>,
    pub(crate) series_max: usize,
    pub(crate) bytes_max: u64,
}

/// The part of a block to read.
struct BlockPart {
    meta: BlockMeta,
    range: TimeRange,
    others: CoveredElsewhere,
    deletes: DeleteSet,
}

/// Parts of the selection that blocks of other resolutions answer.
struct AnsweredByOthers(CoveredElsewhere);

impl BlockDeletions for AnsweredByOthers {
    fn erased(&self, _block: BlockId, labels: &LabelSet) -> TimeRanges {
        self.0.times_of(labels)
    }

    fn is_nothing(&self) -> bool {
        self.0.is_empty()
    }
}

impl SelectQuery {
    /// Reads all blocks and returns each label set once, sorted, with its chunks ordered by block.
    ///
    /// # Errors
    /// Kind `TooManySeries` or `LimitExceeded` if a limit is exceeded; [`SelectError::Memory`]; errors of blocks, with their names.
    pub(crate) async fn run(
        self,
        blocks: &OpenBlocks,
        error_mapper: &BlockErrorMapper,
        requested: Vec<RequestedBlock>,
        memory: &QueryMemory,
    ) -> Result<SelectedSeries, SelectError> {
        let bytes_read = AtomicU64::new(0);
        // Skip parts of a split block that cannot contain the metric.
        let may_match = |requested: &RequestedBlock| requested.meta.sort_range.may_match(&self.matchers);
        let requested: Vec<RequestedBlock> = requested.into_iter().filter(may_match).collect();
        let parts = self.plan_parts(&requested);
        let parts =
            stream::iter(parts).map(|part| self.read_part(blocks, error_mapper, part, &bytes_read, memory));
        let parts: Vec<(BlockId, SelectedSeries)> =
            parts.buffer_unordered(blocks_in_flight(&requested)).try_collect().await?;
        let limit = self.series_max;
        let mut memory = memory.empty();
        let parts = parts.into_iter().map(|(block, selected)| {
            memory.absorb(selected.memory);
            (block, selected.series)
        });
        let series = match <[_; 1]>::try_from(parts.collect::<Vec<_>>()) {
            // The series of a single block are sorted and distinct already.
            Ok([(_, series)]) => series,
            Err(parts) => {
                let merged =
                    service::WorkLength::Long.run_in(memory.work_pool(), move || merge_blocks(parts)).await;
                merged.map_err(|error| {
                    status(ErrorKind::Internal, format!("merging blocks was aborted: {error}"))
                })?
            }
        };
        if series.len() > limit {
            let message = format!("the query matches {} series in blocks, more than {limit}", series.len());
            return Err(status(ErrorKind::TooManySeries, message).into());
        }
        Ok(SelectedSeries { series, memory })
    }

    /// Chooses among blocks of several resolutions, and returns what to read of each.
    fn plan_parts(&self, requested: &[RequestedBlock]) -> Vec<BlockPart> {
        let deletes: BTreeMap<BlockId, &DeleteSet> =
            requested.iter().map(|requested| (requested.meta.id, &requested.deletes)).collect();
        let part = |ChosenBlock { meta, range, others }: ChosenBlock<'_>| {
            let deletes = deletes[&meta.id].clone();
            BlockPart { meta: meta.clone(), range, others, deletes }
        };
        let chosen = choose(requested.iter().map(|requested| &requested.meta), self.range, self.resolution);
        chosen.into_iter().map(part).collect()
    }

    /// Reads one part. All parts of the select add to `bytes_read`, and share its limit.
    #[tracing::instrument(target = "spans", name = "read block", skip_all, fields(block = %part.meta.id))]
    async fn read_part(
        &self,
        blocks: &OpenBlocks,
        error_mapper: &BlockErrorMapper,
        part: BlockPart,
        bytes_read: &AtomicU64,
        memory: &QueryMemory,
    ) -> Result<(BlockId, SelectedSeries), SelectError> {
        let BlockPart { meta, range, others, deletes } = part;
        let to_status = |error: BlockError| error_mapper.status(&meta, &error);
        let reader = blocks.get(&meta).await.map_err(to_status)?;
        let bytes_left = self.bytes_max.saturating_sub(bytes_read.load(Ordering::Relaxed));
        let limits = SelectLimits { series: self.series_max, bytes: bytes_left };
        let deletes: Arc<dyn BlockDeletions> = Arc::new(BlockDeletes(deletes));
        // A block that shares its time with intervals is read as they are.
        let selection = match self.summaries.as_ref().filter(|_| meta.resolution_ms == 0 && others.is_empty())
        {
            Some(summaries) => {
                let deletes = Arc::clone(&deletes);
                Box::pin(reader.select_summarized(&self.matchers, range, summaries, deletes, limits, memory))
                    .await
            }
            None => reader.select_within(&self.matchers, range, self.aggregate, limits, memory).await,
        };
        let selection = match selection {
            Ok(SelectedSeries { series, memory }) => {
                // Reads all times: chunks extend beyond the range, and with intervals a query looks further back.
                let remainder = reader.leave_out(series, deletes).await;
                let remainder = match remainder {
                    Ok(series) => reader.leave_out(series, Arc::new(AnsweredByOthers(others))).await,
                    error => error,
                };
                remainder.map(|series| SelectedSeries { series, memory })
            }
            // The block knows only the remaining limit; report the original one.
            Err(BlockError::BytesLimit { .. }) => return Err(self.too_many_bytes().into()),
            Err(BlockError::Memory(error)) => return Err(SelectError::Memory(error)),
            error => error,
        };
        let selection = blocks.record_damage(&meta, selection).map_err(to_status)?;
        if self.summaries.is_some() {
            let chunks = selection.series.iter().flat_map(|series| &series.chunks);
            blocks.count_summaries(chunks.filter(|chunk| chunk.is_summary()).count());
        }
        let bytes: u64 = selection.series.iter().map(|series| size_bytes(series) as u64).sum();
        let bytes_total = bytes_read.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if bytes_total > self.bytes_max {
            return Err(self.too_many_bytes().into());
        }
        Ok((meta.id, selection))
    }

    fn too_many_bytes(&self) -> Status {
        let message = format!("the query reads more than {} bytes from blocks", self.bytes_max);
        status(ErrorKind::LimitExceeded, message)
    }
}

/// Merges sorted parts; chunks of a label set are ordered by block id, and so by the end of the blocks' ranges.
/// On equal timestamps, readers use the same sample as [`block::merge()`].
fn merge_blocks(mut parts: Vec<(BlockId, Vec<BlockSeries>)>) -> Vec<BlockSeries> {
    parts.sort_by_key(|(block, _)| *block);
    merge_halves(parts.into_iter().map(|(_, series)| series).collect())
}

/// Merges lists that are sorted and distinct. Neighbouring blocks mostly have the same series, so a merged list is hardly longer
/// than one of them, and each series of each block is compared about once.
fn merge_halves(mut lists: Vec<Vec<BlockSeries>>) -> Vec<BlockSeries> {
    if lists.len() <= 1 {
        return lists.pop().unwrap_or_default();
    }
    let mut later = merge_halves(lists.split_off(lists.len() / 2)).into_iter();
    let mut earlier = merge_halves(lists).into_iter();
    let mut merged = Vec::with_capacity(earlier.len() + later.len());
    while let ([first, ..], [second, ..]) = (earlier.as_mut_slice(), later.as_mut_slice()) {
        match first.labels.cmp(&second.labels) {
            cmp::Ordering::Less => merged.extend(earlier.next()),
            cmp::Ordering::Greater => merged.extend(later.next()),
            cmp::Ordering::Equal => {
                first.chunks.reserve_exact(second.chunks.len());
                first.chunks.append(&mut second.chunks);
                merged.extend(earlier.next());
                later.next();
            }
        }
    }
    merged.extend(earlier.chain(later));
    merged
}

#[cfg(test)]
mod tests {
    use model::{Samples, TimestampMs};

    use super::*;

    #[test]
    fn series_that_only_some_blocks_have_keep_their_chunks_in_order() {
        // A series is in the blocks that the bits of its number name, so there is one for each combination.
        let series = |number: u32, blocks: std::ops::Range<u32>| {
            let blocks = blocks.filter(|block| number >> block & 1 == 1);
            let chunks: Vec<_> =
                blocks.map(|block| chunk::encode(&[TimestampMs(block.into())], &[1.0])).collect();
            let labels = LabelSet::from_pairs([("number", format!("{number:02}"))]);
            (!chunks.is_empty()).then_some(BlockSeries { labels, chunks })
        };
        let list = |first, end| (0..32).filter_map(|number| series(number, first..end)).collect::<Vec<_>>();
        for count in 0..=6 {
            let parts = (0..count).rev().map(|block| (BlockId(u128::from(block)), list(block, block + 1)));
            assert_eq!(merge_blocks(parts.collect()), list(0, count));
        }
    }

    #[test]
    fn of_equal_timestamps_the_block_with_the_lowest_id_counts() {
        let part = |id: u128, times: &[i64]| {
            let labels = LabelSet::from_pairs([("__name__", "up")]);
            let values: Vec<f64> = times.iter().map(|_| id as f64).collect();
            (
                BlockId(id),
                vec![BlockSeries {
                    labels,
                    chunks: vec![chunk::encode(
                        &times.iter().copied().map(TimestampMs).collect::<Vec<_>>(),
                        &values,
                    )],
                }],
            )
        };
        // The block that starts first ends last, as an imported one may.
        let merged = merge_blocks(vec![part(6, &[10, 50, 60]), part(5, &[40, 50])]);
        let mut read = Samples::default();
        chunk::read_merged(&merged[0].chunks, TimestampMs(0), TimestampMs(100), &mut read).expect("whole");
        assert_eq!(
            (read.timestamps, read.floats),
            ([10, 40, 50, 60].map(TimestampMs).to_vec(), vec![6.0, 5.0, 5.0, 6.0])
        );
        assert_eq!(merged.len(), 1);
    }
}
