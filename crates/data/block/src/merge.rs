//! Merges or downsamples blocks of one shard into one, streaming; or only a range of their series, when all would be
//! too much for one block ([`split()`]).
//!
//! 1. Inputs are opened in turn. The labels of each are joined with those before, and its index is freed. Then the
//!    series are put in the order that the output has.
//! 2. Rows are read in that order, a batch at a time, from all inputs at once, and handed to a writer on a blocking thread.
//!    Inputs sort their rows by metric name first as the output does, so a batch touches few pages, hardly any twice.
//! 3. The writer makes each row's chunks ([`crate::chunks::merge_chunks`]) and [`crate::summaries`], and writes `chunks.parquet` to an
//!    anonymous file, then `series.parquet` to memory.
//! 4. Deleted samples are left out of each input; a series of which nothing remains is not written.
//!
//! Held at once: the output's labels, and either the index of one large input or three batches. Equal inputs give equal
//! bytes, in whatever order they are given. On equal timestamps the block with the lowest id wins.

mod batches;
mod input;
mod overlap;
mod rows;
mod split;
mod summaries;
mod write;

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::{TryFutureExt, future};
use model::{BlockId, BlockMeta, BlockRange, ErrorCause, ErrorReason, SortRange, TimeRange};
use tokio::sync::mpsc;

use crate::blocking::on_blocking_thread;
use crate::build::BlockSpec;
use crate::chunks::FileSink;
use crate::erase::BlockDeletions;
use crate::error::BlockError;
use crate::layout::{self, BlockFormat, ColumnContent};
use crate::reader::RowColumns;
use crate::spool::BlockSpool;
use batches::{BATCHES_AHEAD_MAX, BatchReader, InputPages};
use rows::RowJoiner;
use write::MergeWork;

pub use input::{MergeInput, StoredBlock};
pub use split::{SplitLimits, split};

/// About how much memory one batch usually takes. With less, a merge waits for the store's latency.
const BATCH_BYTES: u64 = 8 << 20;
/// Maximum number of inputs that are open at once: opening a small one is mostly waiting for the store.
const OPENS_MAX: u64 = 4;
/// Several inputs are open at once only with at most this many rows together.
const OPEN_ROWS_MAX: u64 = 256 << 10;

/// A finished block in files, not uploaded yet: merged, or built by [`crate::build_in_files`].
#[derive(Debug)]
pub struct MergedBlock {
    /// The block's catalogue entry.
    pub meta: BlockMeta,
    /// The bytes of `series.parquet`; large ones are a mapped file.
    pub(crate) series_bytes: Bytes,
    /// `chunks.parquet`, in a file that is removed when this is dropped.
    chunks: Arc<File>,
}

impl MergedBlock {
    pub(crate) fn new(meta: BlockMeta, series_bytes: Bytes, chunks: File) -> Self {
        Self { meta, series_bytes, chunks: Arc::new(chunks) }
    }

    /// Reads a part of `chunks.parquet`. Blocking.
    pub(crate) fn read_chunks(&self, range: Range<u64>) -> impl FnOnce() -> std::io::Result<Bytes> + use<> {
        let file = Arc::clone(&self.chunks);
        move || file.read_back(range)
    }
}

/// One row of the output: its chunks, by input.
type RowChunks = Vec<(u16, RowColumns)>;

/// The description of a merge's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeOutput {
    /// The id of the new block.
    pub id: BlockId,
    /// The compaction level, above those of the inputs.
    pub level: u8,
    /// The range of the inputs' series that the output gets.
    pub sort_range: SortRange,
}

/// Merges blocks of one shard into one block; `spool_dir` holds its samples, and one row group more, until the merge ends.
///
/// Samples that `erase` names are left out; when nothing remains, the output has no series. The range spans those of the
/// inputs. Dropping the future stops the writer at the next batch.
///
/// # Errors
/// [`BlockError::Unlike`] when the blocks are not of one shard and cluster; [`BlockError::Input`] names a block that cannot
/// be read, with the reason; [`BlockError::Encode`] when the output cannot be written.
///
/// # Panics
/// When there is no input.
pub async fn merge(
    output: &MergeOutput,
    inputs: Vec<impl MergeInput>,
    erase: Arc<dyn BlockDeletions>,
    spool_dir: &Path,
) -> Result<MergedBlock, BlockError> {
    write_in_batches(spec(output, &inputs)?, inputs, erase, spool_dir, BATCH_BYTES).await
}

/// The description of a downsampling's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownsampleSpec {
    /// The length of an interval, ms.
    pub resolution_ms: i64,
    /// The range of the output. Whole intervals.
    pub window: BlockRange,
}

/// Downsamples blocks of one shard and resolution into one block; else as [`merge`].
///
/// # Errors
/// Fails like [`merge`]; [`BlockError::Unlike`] also when the blocks' intervals do not make up those that are wanted.
///
/// # Panics
/// When there is no input.
pub async fn downsample(
    output: &MergeOutput,
    slotting: DownsampleSpec,
    inputs: Vec<impl MergeInput>,
    erase: Arc<dyn BlockDeletions>,
    spool_dir: &Path,
) -> Result<MergedBlock, BlockError> {
    let spec = spec(output, &inputs)?;
    let DownsampleSpec { resolution_ms, window } = slotting;
    for input in inputs.iter().map(MergeInput::meta) {
        let unlike = |reason| BlockError::Unlike { block: input.id, other: output.id, reason };
        let of_ms = input.resolution_ms;
        if resolution_ms <= of_ms || of_ms > 0 && resolution_ms % of_ms != 0 {
            return Err(unlike("its resolution does not divide the target resolution"));
        }
        if !input.range.overlaps(&window.closed()) {
            return Err(unlike("it is outside the window"));
        }
    }
    let spec = BlockSpec { resolution_ms, range: window, ..spec };
    write_in_batches(spec, inputs, erase, spool_dir, BATCH_BYTES).await
}

async fn write_in_batches(
    mut spec: BlockSpec,
    mut inputs: Vec<impl MergeInput>,
    erase: Arc<dyn BlockDeletions>,
    spool_dir: &Path,
    batch_bytes: u64,
) -> Result<MergedBlock, BlockError> {
    inputs.sort_by_key(|input| input.meta().id);
    let file = tempfile::tempfile_in(spool_dir).map_err(chunks_error)?;
    let spool = tempfile::tempfile_in(spool_dir).map_err(chunks_error)?;
    let of_ms = inputs[0].meta().resolution_ms;
    let (joiner, inputs) = join(&mut spec, inputs, &erase, spool_dir).await?;
    let (rows, sources) = tokio::task::spawn_blocking(move || joiner.finish()).await.map_err(chunks_error)?;
    // A merge reads all times: a sample outside of its block's range is damage.
    let time = if spec.resolution_ms == of_ms { TimeRange::ALL } else { spec.range.closed() };
    let format = BlockFormat::for_block(&spec);
    let contents = match format {
        BlockFormat::Original => ColumnContent::for_resolution(of_ms),
        BlockFormat::WithSummaries => &[ColumnContent::Samples, ColumnContent::Summaries],
    };
    let work = MergeWork { spec, format, inputs: inputs.iter().map(|(id, _)| *id).collect(), of_ms, erase };
    let reader = BatchReader { inputs, sources, contents, time, batch_bytes };
    let (sender, receiver) = mpsc::channel(BATCHES_AHEAD_MAX);
    let writer = tokio::task::spawn_blocking(move || work.write(rows, receiver, file, spool));
    let read = reader.feed(sender).await;
    // The writer ends when its sender is gone; a read error is the root cause, so it comes first.
    let written = writer.await.map_err(chunks_error)?;
    read?;
    written
}

fn chunks_error(cause: impl Into<ErrorCause>) -> BlockError {
    BlockError::Encode { file: layout::CHUNKS_FILE, reason: ErrorReason::from_cause(cause) }
}

/// Opens the inputs in turn, joins their rows, and adds their metadata to `spec`. Keeps only the pages of each.
async fn join(
    spec: &mut BlockSpec,
    inputs: Vec<impl MergeInput>,
    erase: &Arc<dyn BlockDeletions>,
    spool_dir: &Path,
) -> Result<(RowJoiner, Vec<InputPages>), BlockError> {
    let rows: Vec<u64> = inputs.iter().map(|input| input.meta().series).collect();
    let all_rows = rows.iter().copied().fold(0, u64::saturating_add);
    let all_rows = u32::try_from(all_rows).map_err(|_| BlockError::Encode {
        file: layout::SERIES_FILE,
        reason: format!("the inputs have {all_rows} rows, at most {} can be merged", u32::MAX).into(),
    })?;
    let opens = (OPEN_ROWS_MAX / rows.into_iter().fold(1, u64::max)).clamp(1, OPENS_MAX);
    let to_error = |block| move |source| BlockError::Input { block, source: Box::new(source) };
    let mut joiner = RowJoiner::new(all_rows, BlockSpool::in_directory(spool_dir));
    let mut pages = Vec::with_capacity(inputs.len());
    let mut inputs = inputs.into_iter().peekable();
    while inputs.peek().is_some() {
        let mut opening = Vec::new();
        for input in inputs.by_ref().take(opens as usize) {
            let block = input.meta().id;
            opening.push(input.into_reader().map_err(to_error(block)));
        }
        for reader in future::try_join_all(opening).await? {
            let block = reader.meta().id;
            let key = reader.meta().series_object.key.clone();
            pages.push((block, reader.pages().clone()));
            spec.metadata.extend_from_slice(reader.metadata());
            let part = spec.sort_range.clone();
            let erase = Arc::clone(erase);
            let add = move || joiner.add(&reader, &part, &*erase).map(|()| joiner);
            joiner = on_blocking_thread(&key, add).await.map_err(to_error(block))?;
        }
    }
    Ok((joiner, pages))
}

/// Describes the output, without the metadata of metric families: only opened inputs have that.
fn spec(output: &MergeOutput, inputs: &[impl MergeInput]) -> Result<BlockSpec, BlockError> {
    let first = inputs.first().expect("there is something to merge").meta();
    let metas = || inputs.iter().map(MergeInput::meta);
    for meta in metas() {
        let unlike = |reason| BlockError::Unlike { block: meta.id, other: first.id, reason };
        if meta.shard != first.shard {
            return Err(unlike("they are of different shards"));
        }
        if meta.external_labels != first.external_labels {
            return Err(unlike("they have different external labels"));
        }
        if meta.resolution_ms != first.resolution_ms {
            return Err(unlike("they have different resolutions"));
        }
    }
    let start = metas().map(|meta| meta.range.start).min().unwrap_or(first.range.start);
    let end = metas().map(|meta| meta.range.end).max().unwrap_or(first.range.end);
    Ok(BlockSpec {
        id: output.id,
        shard: first.shard,
        range: BlockRange { start, end },
        level: output.level,
        // Use the minimum: a delete that reaches the catalogue later applies to blocks cut before it.
        cut_index: metas().map(|meta| meta.cut_index).min().unwrap_or(first.cut_index),
        parents: metas().map(|meta| meta.id).collect::<BTreeSet<_>>().into_iter().collect(),
        resolution_ms: first.resolution_ms,
        sort_range: output.sort_range.clone(),
        external_labels: first.external_labels.clone(),
        metadata: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt;
    use model::{LabelSet, Samples, ShardId, TimestampMs};
    use object_store::ObjectStore;
    use object_store::memory::InMemory;

    use super::*;
    use crate::{
        BlockInput, BlockReader, NoDeletions, ObjectStoreReader, RangeReader, build as build_block, upload,
    };

    /// Opens a block whose rows have another order than its neighbour's: which label has fewer values differs.
    async fn block(store: &Arc<dyn ObjectStore>, number: i64) -> BlockReader {
        let spec = BlockSpec {
            id: BlockId(number as u128),
            shard: ShardId(1),
            range: BlockRange::from_ms(number * 1000, number * 1000 + 1000),
            level: 0,
            cut_index: 1,
            parents: Vec::new(),
            resolution_ms: 0,
            sort_range: model::SortRange::ALL,
            external_labels: Default::default(),
            metadata: Vec::new(),
        };
        let series = |at: i64| {
            let few = (at % 3).to_string();
            let many = at.to_string();
            let (a, b) = if number % 2 == 0 { (&few, &many) } else { (&many, &few) };
            let mut samples = Samples::default();
            (0..20).for_each(|i| samples.push(TimestampMs(number * 1000 + i * 40), (at * i) as f64));
            (LabelSet::from_pairs([("__name__", "m"), ("a", a.as_str()), ("b", b.as_str())]), samples)
        };
        let series: Vec<(LabelSet, Samples)> = (0..50).map(series).collect();
        let inputs = series.iter().map(|(labels, samples)| BlockInput { labels, samples });
        let built = build_block(&spec, inputs).expect("valid");
        upload(&**store, &built).await.expect("the name is free");
        let reader = Arc::new(ObjectStoreReader::new(Arc::clone(store)));
        BlockReader::open(reader, built.meta).await.expect("undamaged")
    }

    #[tokio::test]
    async fn the_size_of_batches_does_not_show() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let mut inputs = Vec::new();
        for number in 1..5 {
            inputs.push(block(&store, number).await);
        }
        let dir = std::env::temp_dir();
        let nothing = || Arc::new(NoDeletions);
        let output = MergeOutput { id: BlockId(9), level: 2, sort_range: SortRange::ALL };
        let whole = merge(&output, inputs.clone(), nothing(), &dir).await.expect("undamaged").meta;
        assert_eq!((whole.series, whole.samples), (97, 4 * 50 * 20));
        for batch_bytes in [1, 1000, 5000] {
            let spec = spec(&output, &inputs).expect("blocks of one shard");
            let batched = write_in_batches(spec, inputs.clone(), nothing(), &dir, batch_bytes).await;
            assert_eq!(batched.expect("undamaged").meta, whole, "{batch_bytes}");
        }
    }

    /// Counts the reads from a store.
    struct CountingReader(ObjectStoreReader, AtomicUsize);

    #[async_trait::async_trait]
    impl RangeReader for CountingReader {
        async fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, BlockError> {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.read(key, range).await
        }
    }

    #[tokio::test]
    async fn a_batch_grows_rather_than_read_a_page_again() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let meta = block(&store, 1).await.meta().clone();
        let output = MergeOutput { id: BlockId(9), level: 2, sort_range: SortRange::ALL };
        let reader = Arc::new(CountingReader(ObjectStoreReader::new(store), AtomicUsize::new(0)));
        let inputs = vec![StoredBlock { reader: reader.clone(), meta }];
        let spec = spec(&output, &inputs).expect("one block");
        // The block's only page has 50 rows, and five of them fill a batch that has not grown.
        let dir = std::env::temp_dir();
        write_in_batches(spec, inputs, Arc::new(NoDeletions), &dir, 1000).await.expect("undamaged");
        assert_eq!(
            reader.1.load(Ordering::Relaxed),
            2 + 3,
            "two reads open the block, and each batch has one"
        );
    }

    #[tokio::test]
    async fn stored_blocks_merge_like_opened_ones_and_a_missing_one_is_named() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let reader = Arc::new(ObjectStoreReader::new(Arc::clone(&store)));
        let mut opened = Vec::new();
        let mut stored = Vec::new();
        for number in (1..2 * OPENS_MAX as i64).rev() {
            let input = block(&store, number).await;
            stored.push(StoredBlock { reader: reader.clone(), meta: input.meta().clone() });
            opened.push(input);
        }
        let dir = std::env::temp_dir();
        let output = MergeOutput { id: BlockId(99), level: 2, sort_range: SortRange::ALL };
        let expected = merge(&output, opened, Arc::new(NoDeletions), &dir).await.expect("undamaged");
        // Boxed, so that the future must be `Send`, as the compactor's worker needs it.
        let merged = merge(&output, stored.clone(), Arc::new(NoDeletions), &dir).boxed().await;
        assert_eq!(merged.expect("undamaged").meta, expected.meta);
        let missing = stored[0].meta.clone();
        crate::delete(&*store, &missing).await.expect("the store answers");
        let error = merge(&output, stored, Arc::new(NoDeletions), &dir).await.expect_err("one is missing");
        assert!(matches!(error, BlockError::Input { block, .. } if block == missing.id), "{error}");
    }
}
