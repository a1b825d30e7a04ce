//! Builds a block: a pure function from series to the bytes of both files.
//!
//! Life cycle: 1. series are read, checked and encoded one by one, so that decoded samples are never held for
//! more than one; 2. rows are ordered; 3. `chunks.parquet` is written, and each value freed once its page
//! is; 4. `series.parquet`, which holds the checksums of the other file.
//!
//! Nothing here reads a clock, draws a random number or names the program's release, so replicas that build from equal
//! heads upload equal objects.

mod imported;
mod values;

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use chunk::ChunkError;
use model::{
    BlockId, BlockMeta, BlockRange, ErrorCause, ErrorReason, LabelSet, MetricMetadata, ObjectMeta, Samples,
    ShardId, SortRange, TimeRange, TimestampMs,
};
use xxhash_rust::xxh3::Xxh3;

use crate::chunks::{self, FileSink, encode_value};
use crate::error::{BlockError, SamplesError};
use crate::layout::{self, BlockFormat, BlockIdentity, BlockStats};
use crate::merge::MergedBlock;
use crate::order::{LabelTable, LabelTableBuilder};
use crate::reader::BlockSeries;
use crate::series::{self, DictionaryLimit, SeriesRow, WrittenChunks};
use crate::spool::{BlockSpool, SPOOLED_BYTES_MIN};
pub use imported::{ImportedSeries, SeriesAggregates, build_imported};
use values::{SpooledValues, ValueStore};

/// The description of a block, apart from its series.
#[derive(Clone, Debug, PartialEq)]
pub struct BlockSpec {
    /// The id of the new block.
    pub id: BlockId,
    /// The shard it was cut from.
    pub shard: ShardId,
    /// The window that contains all samples.
    pub range: BlockRange,
    /// 0 as cut; compaction counts up.
    pub level: u8,
    /// The shard's log index of the cut.
    pub cut_index: u64,
    /// The blocks it is merged from; none when it is cut from a head.
    pub parents: Vec<BlockId>,
    /// The length of an interval when it is downsampled, ms; 0 for raw samples, the only kind that [`build`] accepts.
    pub resolution_ms: i64,
    /// Which part of the shard's series it may hold: all of them, unless a merge was split.
    pub sort_range: SortRange,
    /// The cluster's identity; recorded, not put on the series.
    pub external_labels: BTreeMap<String, String>,
    /// Metadata of metric families; stored sorted, each entry once.
    pub metadata: Vec<MetricMetadata>,
}

/// An input series of [`build`].
pub trait SeriesInput {
    /// Appends its samples in time order, each timestamp once. It may leave out those outside of `range`, the block's; a
    /// block refuses them.
    ///
    /// # Errors
    /// [`ChunkError`] when its source is damaged.
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), ChunkError>;

    /// Consumes the series and returns its labels, without external labels.
    fn into_labels(self) -> LabelSet;
}

/// One series with its samples decoded.
#[derive(Clone, Copy, Debug)]
pub struct BlockInput<'a> {
    /// Its labels, without external labels.
    pub labels: &'a LabelSet,
    /// Within the block's range, strictly ascending in time.
    pub samples: &'a Samples,
}

impl SeriesInput for BlockInput<'_> {
    fn read(&self, _range: TimeRange, out: &mut Samples) -> Result<(), ChunkError> {
        out.extend_from(self.samples, 0..self.samples.len());
        Ok(())
    }

    fn into_labels(self) -> LabelSet {
        self.labels.clone()
    }
}

/// One series with its samples encoded. Its chunks may overlap, on equal timestamps the one listed first wins; samples
/// outside of the block's range are left out.
impl SeriesInput for BlockSeries {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), ChunkError> {
        chunk::read_merged(&self.chunks, range.start, range.end, out)
    }

    fn into_labels(self) -> LabelSet {
        self.labels
    }
}

/// A finished block that is not uploaded yet.
#[derive(Clone, Debug, PartialEq)]
pub struct BuiltBlock {
    /// The block's catalogue entry.
    pub meta: BlockMeta,
    /// The bytes of `series.parquet`.
    pub series_bytes: Bytes,
    /// The bytes of `chunks.parquet`.
    pub chunks_bytes: Bytes,
}

/// Builds a block from its series, in any order; equal input gives equal bytes. Series without samples are left out.
///
/// CPU-bound: about 40 ns per sample. Each series is read, encoded and freed before the next one is asked for:
/// besides labels and encoded samples, one series is held decoded. A block without series is valid.
///
/// # Errors
/// [`BlockError::InvalidInput`] when two series have the same labels, or samples are damaged, not ascending or outside of
/// the range; [`BlockError::Encode`] when a file cannot be written.
pub fn build<S: SeriesInput>(
    spec: &BlockSpec,
    series: impl IntoIterator<Item = S>,
) -> Result<BuiltBlock, BlockError> {
    let (meta, series_bytes, chunks_bytes) =
        build_with(spec, series, BlockSpool::default(), Vec::new(), Vec::with_capacity)?;
    Ok(BuiltBlock { meta, series_bytes, chunks_bytes: chunks_bytes.into() })
}

/// Builds a block in anonymous files of a directory. Label values, samples and both files stay out of the heap;
/// [`build_memory_bytes`] says what remains. It has the same bytes as that of [`build`].
///
/// # Errors
/// Fails like [`build`].
pub fn build_in_files<S: SeriesInput>(
    spec: &BlockSpec,
    series: impl IntoIterator<Item = S>,
    spool_dir: &Path,
) -> Result<MergedBlock, BlockError> {
    let file = || tempfile::tempfile_in(spool_dir).map_err(not_spooled);
    let values = SpooledValues::new(file()?);
    let chunks = file()?;
    let (meta, series_bytes, chunks) =
        build_with(spec, series, BlockSpool::in_directory(spool_dir), values, |_| chunks)?;
    Ok(MergedBlock::new(meta, series_bytes, chunks))
}

/// Estimates the most heap memory that [`build_in_files`] takes for so many series, with so many different labels of so
/// many bytes together.
pub fn build_memory_bytes(series: u64, labels: u64, label_bytes: u64) -> u64 {
    /// A series with 16 labels.
    const SERIES_BYTES: u64 = 130;
    /// A different label: its location, its numbers, and its postings or its entry in a dictionary.
    const LABEL_BYTES: u64 = 100;
    /// The Parquet library holds the dictionary of one column encoded, compressed, and as a copy of that.
    const DICTIONARY_COPIES: u64 = 3;
    /// The buffers of the spools and of zstd.
    const FIXED_BYTES: u64 = 5 * SPOOLED_BYTES_MIN as u64;
    let dictionary_bytes = label_bytes.min(DictionaryLimit::Small.bytes() as u64);
    FIXED_BYTES + series * SERIES_BYTES + labels * LABEL_BYTES + dictionary_bytes * DICTIONARY_COPIES
}

fn not_spooled(error: io::Error) -> BlockError {
    BlockError::Encode { file: layout::CHUNKS_FILE, reason: ErrorReason::from_cause(error) }
}

fn build_with<S: SeriesInput, V: ValueStore, K: FileSink>(
    spec: &BlockSpec,
    series: impl IntoIterator<Item = S>,
    spool: BlockSpool,
    values: V,
    sink: impl FnOnce(usize) -> K,
) -> Result<(BlockMeta, Bytes, K), BlockError> {
    let EncodedSeries { mut table, series_rows, mut values, values_bytes } =
        EncodedSeries::encode(spec, series, spool, values)?;
    let sort_labels = table.sort_labels();
    let (rows, twins) = table.rows(&sort_labels);
    if let Some((twin, _)) = twins {
        return Err(invalid(spec, &table.label_set(twin as usize), "is given twice"));
    }
    let windows = [spec.range.start, spec.range.end];
    let mut hash = RowsHash::default();
    rows.iter().for_each(|row| hash.push(&table.label_set(*row as usize)));
    let identity = identity(spec, BlockFormat::Original, &windows, series_rows.iter(), hash.finish());
    let mut failure = None;
    let taken = rows.iter().map_while(|row| match values.take(*row) {
        Ok(value) => Some(vec![value]),
        Err(error) => {
            failure = Some(error);
            None
        }
    });
    // The file is hardly ever larger than its values; a buffer that grows would be copied whole. Unused capacity is
    // never touched.
    let columns = layout::chunk_columns(BlockFormat::Original, 0, 1);
    let sink = sink(values_bytes);
    let written = chunks::write(sink, io::empty(), spec.level, &columns, taken, || identity.key_values());
    if let Some(error) = failure {
        return Err(not_spooled(error));
    }
    let (sink, written) = written?;
    drop(values);
    let order = RowOrder { rows: &rows, sort_labels: &sort_labels };
    let (meta, series_bytes) =
        seal(spec, &identity, &table, order, &series_rows, &written, DictionaryLimit::Small)?;
    Ok((meta, series_bytes, sink))
}

/// Returns the description of the block that both files carry, from the metadata of all its rows.
pub(crate) fn identity<'a, 'f>(
    spec: &'a BlockSpec,
    format: BlockFormat,
    windows: &'a [TimestampMs],
    series_rows: impl ExactSizeIterator<Item = &'f SeriesRow>,
    rows_xxh3: u128,
) -> BlockIdentity<'a> {
    let series = series_rows.len() as u64;
    let samples = series_rows.map(|row| row.samples as u64).sum();
    BlockIdentity {
        format,
        id: spec.id,
        shard: spec.shard,
        range: spec.range,
        level: spec.level,
        cut_index: spec.cut_index,
        parents: &spec.parents,
        resolution_ms: spec.resolution_ms,
        sort_range: &spec.sort_range,
        external_labels: &spec.external_labels,
        windows,
        stats: BlockStats { series, samples },
        rows_xxh3,
    }
}

/// The order of a block's rows.
#[derive(Clone, Copy)]
pub(crate) struct RowOrder<'a> {
    /// Positions of the rows' series in the table.
    pub(crate) rows: &'a [u32],
    /// Positions of label names in the table, as they sort the rows.
    pub(crate) sort_labels: &'a [u32],
}

/// Writes `series.parquet` next to a finished `chunks.parquet`, and describes both.
pub(crate) fn seal(
    spec: &BlockSpec,
    identity: &BlockIdentity<'_>,
    table: &LabelTable,
    order: RowOrder<'_>,
    series_rows: &[SeriesRow],
    written: &WrittenChunks,
    dictionary: DictionaryLimit,
) -> Result<(BlockMeta, Bytes), BlockError> {
    let mut metadata = spec.metadata.clone();
    metadata.sort_unstable();
    metadata.dedup();
    let (series_bytes, series_tail) =
        series::write(identity, table, order, series_rows, &metadata, written, dictionary).map_err(
            |error| BlockError::Encode { file: layout::SERIES_FILE, reason: ErrorReason::from_cause(error) },
        )?;
    let (series_key, chunks_key) = layout::object_keys(spec.id);
    let meta = BlockMeta {
        id: spec.id,
        shard: spec.shard,
        range: spec.range,
        level: spec.level,
        cut_index: spec.cut_index,
        series: identity.stats.series,
        samples: identity.stats.samples,
        external_labels: spec.external_labels.clone(),
        parents: spec.parents.clone(),
        resolution_ms: spec.resolution_ms,
        sort_range: spec.sort_range.clone(),
        series_object: ObjectMeta {
            key: series_key,
            size_bytes: series_bytes.len() as u64,
            tail_bytes: series_tail,
            crc32c: crc32c::crc32c(&series_bytes),
        },
        chunks_object: ObjectMeta {
            key: chunks_key,
            size_bytes: written.metadata.size_bytes,
            tail_bytes: written.metadata.tail_bytes,
            crc32c: written.metadata.crc32c,
        },
    };
    Ok((meta, series_bytes))
}

/// The encoded input, one element per series.
struct EncodedSeries<V> {
    table: LabelTable,
    series_rows: Vec<SeriesRow>,
    /// Each series' value in the chunks column.
    values: V,
    values_bytes: usize,
}

impl<V: ValueStore> EncodedSeries<V> {
    fn encode<S: SeriesInput>(
        spec: &BlockSpec,
        series: impl IntoIterator<Item = S>,
        spool: BlockSpool,
        mut values: V,
    ) -> Result<Self, BlockError> {
        let series = series.into_iter();
        // Lists that grow leave their earlier copies resident for some seconds. Unused room is never touched.
        let series_max = series.size_hint().1.unwrap_or(0).min(layout::ROWS_MAX);
        let mut labels_of = LabelTableBuilder::new(spool);
        labels_of.reserve(series_max);
        values.reserve(series_max);
        let mut series_rows = Vec::with_capacity(series_max);
        let mut values_bytes = 0;
        let mut samples = Samples::default();
        for input in series {
            samples.clear();
            let read = input.read(spec.range.closed(), &mut samples);
            let labels = input.into_labels();
            read.map_err(|error| invalid(spec, &labels, error))?;
            check(spec, &samples).map_err(|error| invalid(spec, &labels, error))?;
            if samples.is_empty() {
                continue;
            }
            if labels_of.len() >= layout::ROWS_MAX {
                return Err(invalid(spec, &labels, format!("one of more than {} series", layout::ROWS_MAX)));
            }
            labels_of.push(&labels)?;
            series_rows.push(series_row_of(&samples));
            let value = encode_value(spec.range.start, &samples);
            values_bytes += value.len();
            values.push(value).map_err(not_spooled)?;
        }
        values.finish().map_err(not_spooled)?;
        Ok(Self { table: labels_of.finish(), series_rows, values, values_bytes })
    }
}

fn invalid(spec: &BlockSpec, labels: &LabelSet, reason: impl Into<ErrorCause>) -> BlockError {
    BlockError::InvalidInput {
        block: spec.id,
        series: labels.to_string(),
        reason: ErrorReason::from_cause(reason),
    }
}

/// Checks that a series' samples can be stored in this block.
fn check(spec: &BlockSpec, samples: &Samples) -> Result<(), SamplesError> {
    let timestamps = &samples.timestamps;
    if timestamps.len() != samples.floats.len() {
        return Err(SamplesError::UnequalLengths {
            timestamps: timestamps.len(),
            values: samples.floats.len(),
        });
    }
    if !samples.histograms.iter().all(|(_, histogram)| histogram.is_storable()) {
        return Err(SamplesError::HistogramSpans);
    }
    if i32::try_from(timestamps.len()).is_err() {
        return Err(SamplesError::TooMany { samples: timestamps.len() });
    }
    if let Some(pair) = timestamps.windows(2).find(|pair| pair[0] >= pair[1]) {
        return Err(SamplesError::OutOfOrder { time_ms: pair[1], previous_ms: pair[0] });
    }
    let Some(first) = timestamps.first() else { return Ok(()) };
    let Some(last) = timestamps.last() else { return Ok(()) };
    let range = spec.range;
    if !range.contains(*first) || !range.contains(*last) {
        return Err(SamplesError::OutsideRange {
            first: *first,
            last: *last,
            start: range.start,
            end: range.end,
        });
    }
    Ok(())
}

/// Describes checked samples, of which there is at least one.
fn series_row_of(samples: &Samples) -> SeriesRow {
    let timestamps = &samples.timestamps;
    SeriesRow {
        kinds: kinds(samples),
        first_ms: timestamps[0],
        last_ms: timestamps[timestamps.len() - 1],
        samples: timestamps.len() as i32,
    }
}

/// Returns the bits for the kinds of samples present.
pub(crate) fn kinds(samples: &Samples) -> i32 {
    let mut kinds = 0;
    if samples.histograms.len() < samples.len() {
        let is_histogram = |at: usize| samples.histogram(at).is_some();
        let floats = samples.floats.iter().enumerate().filter(|(at, _)| !is_histogram(*at));
        for (_, value) in floats {
            kinds |= if model::is_stale(*value) { layout::KIND_STALE } else { layout::KIND_FLOAT };
        }
    }
    for (_, histogram) in &samples.histograms {
        kinds |= match histogram {
            histogram if histogram.is_stale() => layout::KIND_STALE,
            histogram if histogram.uses_custom_buckets() => layout::KIND_CUSTOM_BUCKETS,
            _ => layout::KIND_HISTOGRAM,
        };
    }
    let has_starts = samples.start_timestamps.iter().any(|start_ms| *start_ms != TimestampMs::ZERO);
    kinds | if has_starts { layout::KIND_START } else { 0 }
}

/// Hashes the labels of all rows in row order, each after its length.
#[derive(Default)]
pub(crate) struct RowsHash(Xxh3);

impl RowsHash {
    pub(crate) fn push(&mut self, labels: &LabelSet) {
        let labels = labels.as_bytes();
        self.0.update(&(labels.len() as u64).to_le_bytes());
        self.0.update(labels);
    }

    pub(crate) fn finish(&self) -> u128 {
        self.0.digest128()
    }
}

/// Hashes the labels of all rows, given in row order.
pub(crate) fn rows_hash(rows: impl Iterator<Item = impl Borrow<LabelSet>>) -> u128 {
    let mut hash = RowsHash::default();
    rows.for_each(|labels| hash.push(labels.borrow()));
    hash.finish()
}
