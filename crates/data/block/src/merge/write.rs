//! The writer of a merge or a downsampling: rows come in batches, both files go out. Blocking.

use std::cell::RefCell;
use std::fs::File;
use std::sync::Arc;

use bytes::Bytes;
use chunk::{ChunkError, EncodedChunk};
use model::{BlockId, BlockRange, ErrorCause, LabelSet, Samples, TimestampMs};
use tokio::sync::mpsc;

use super::rows::OutputRows;
use super::summaries::InputSummaries;
use super::{MergedBlock, RowChunks, overlap};
use crate::build::{self, BlockSpec, RowOrder, RowsHash};
use crate::chunks::{self, clip_chunks, join_value, merge_chunks};
use crate::erase::BlockDeletions;
use crate::error::BlockError;
use crate::intervals::{self, IntervalColumns};
use crate::layout::{self, BlockFormat, BlockIdentity, ColumnContent};
use crate::location::ObjectLocation;
use crate::reader::RowColumns;
use crate::series::{DictionaryLimit, SeriesRow};
use crate::summaries::{has_summaries, summarize_chunks};

/// The inputs and the output of one merge.
pub(super) struct MergeWork {
    pub(super) spec: BlockSpec,
    /// The format of the output.
    pub(super) format: BlockFormat,
    /// Names of the inputs.
    pub(super) inputs: Vec<BlockId>,
    /// Resolution of the inputs, ms.
    pub(super) of_ms: i64,
    /// The deletions to apply to the inputs.
    pub(super) erase: Arc<dyn BlockDeletions>,
}

/// The time span and sample count of a row's values.
struct ValueSpan {
    first_ms: TimestampMs,
    last_ms: TimestampMs,
    samples: u64,
}

/// The values of a row, one per column, and their span; `None` when the row has no samples.
type WrittenRow<E> = Result<Option<(ValueSpan, Vec<Bytes>)>, E>;

/// What is known of the rows that are written; series of which nothing is left are not among them.
struct KeptRows {
    /// Positions of their series in the table of labels.
    series: Vec<u32>,
    /// By position in the table of labels; meaningless for series that are not written.
    series_rows: Vec<SeriesRow>,
    hash: RowsHash,
}

impl KeptRows {
    fn new(series_max: usize) -> Self {
        let blank =
            SeriesRow { kinds: 0, first_ms: TimestampMs::ZERO, last_ms: TimestampMs::ZERO, samples: 0 };
        Self {
            series: Vec::with_capacity(series_max),
            series_rows: vec![blank; series_max],
            hash: RowsHash::default(),
        }
    }

    fn push(&mut self, series: u32, labels: &LabelSet, series_row: SeriesRow) {
        self.series.push(series);
        self.series_rows[series as usize] = series_row;
        self.hash.push(labels);
    }

    fn identity<'a>(&self, work: &'a MergeWork, windows: &'a [TimestampMs]) -> BlockIdentity<'a> {
        let series_rows = self.series.iter().map(|series| &self.series_rows[*series as usize]);
        build::identity(&work.spec, work.format, windows, series_rows, self.hash.finish())
    }
}

impl MergeWork {
    /// Writes both files from the batches: `chunks.parquet` to `file`, by way of `spool`.
    pub(super) fn write(
        &self,
        rows: OutputRows,
        mut batches: mpsc::Receiver<Vec<RowChunks>>,
        file: File,
        spool: File,
    ) -> Result<MergedBlock, BlockError> {
        let OutputRows { mut table, order, kinds, sort_names } = rows;
        // Filled while the values are taken, read once they are written.
        let kept = RefCell::new(KeptRows::new(order.len()));
        let mut row = 0;
        let mut failure = None;
        let spec = &self.spec;
        let windows = match spec.resolution_ms {
            0 => layout::windows_of(spec.range, spec.level),
            resolution_ms => layout::interval_windows_of(spec.range, resolution_ms),
        };
        let mut received = std::iter::from_fn(|| batches.blocking_recv()).flatten();
        let values = std::iter::from_fn(|| {
            loop {
                let parts = received.next()?;
                let series = order[row];
                row += 1;
                let labels = table.label_set(series as usize);
                let written = self.row(&windows, &labels, kinds[series as usize], parts);
                if let Some((series_row, values)) = written.map_err(|error| failure = Some(error)).ok()? {
                    kept.borrow_mut().push(series, &labels, series_row);
                    return Some(values);
                }
            }
        });
        let key_values = || kept.borrow().identity(self, &windows).key_values();
        let columns = layout::chunk_columns(self.format, spec.resolution_ms, windows.len() - 1);
        let written = chunks::write(file, spool, spec.level, &columns, values.fuse(), key_values);
        if let Some(failure) = failure {
            return Err(failure);
        }
        let (file, written) = written?;
        if row != order.len() {
            let reason = format!("{row} of {} series were read", order.len());
            return Err(BlockError::Encode { file: layout::CHUNKS_FILE, reason: reason.into() });
        }
        let kept = kept.into_inner();
        table.keep_only(&kept.series);
        let order = RowOrder {
            rows: &kept.series,
            // Rows keep the order that was computed before deleted rows were dropped.
            sort_labels: &table.positions(sort_names.iter().map(String::as_str)),
        };
        let identity = kept.identity(self, &windows);
        let (meta, series_bytes) =
            build::seal(spec, &identity, &table, order, &kept.series_rows, &written, DictionaryLimit::Large)?;
        Ok(MergedBlock::new(meta, series_bytes, file))
    }

    /// Builds one series; returns its value in each column, `None` when nothing is left of it.
    fn row(
        &self,
        windows: &[TimestampMs],
        labels: &LabelSet,
        kinds: u8,
        mut parts: RowChunks,
    ) -> Result<Option<(SeriesRow, Vec<Bytes>)>, BlockError> {
        let is_merge = self.of_ms == self.spec.resolution_ms;
        let known = InputSummaries::take_from(&mut parts);
        let parts = self.leave_out(labels, parts)?;
        if is_merge {
            self.check_parts(labels, &parts)?;
        }
        let made = match is_merge {
            false => self.downsample_row(windows, &parts),
            true if self.of_ms > 0 && overlap::has_shared_intervals(&parts, self.of_ms) => {
                overlap::fullest_intervals(&parts, self.of_ms)
                    .and_then(|parts| self.merge_row(windows, &parts, None))
            }
            true => self.merge_row(windows, &parts, has_summaries(kinds).then_some(&known)),
        };
        let made = made.map_err(|error| {
            let is_damaged = |(_, columns): &&(u16, RowColumns)| {
                let mut samples = Samples::default();
                let mut read =
                    |chunks| chunk::read_merged(chunks, TimestampMs::MIN, TimestampMs::MAX, &mut samples);
                columns.iter().any(|(_, chunks)| read(chunks).is_err())
            };
            let damaged = parts.iter().find(is_damaged);
            self.bad_series(labels, damaged.unwrap_or(&parts[0]).0, error)
        })?;
        let Some((ValueSpan { first_ms, last_ms, samples }, values)) = made else { return Ok(None) };
        let samples = i32::try_from(samples).map_err(|_| BlockError::InvalidInput {
            block: self.spec.id,
            series: labels.to_string(),
            reason: format!("has {samples} samples, at most {} can be stored", i32::MAX).into(),
        })?;
        let kinds = i32::from(kinds);
        Ok(Some((SeriesRow { kinds, first_ms, last_ms, samples }, values)))
    }

    /// Leaves deleted samples out of the chunks of one series.
    fn leave_out(&self, labels: &LabelSet, mut parts: RowChunks) -> Result<RowChunks, BlockError> {
        if self.erase.is_nothing() {
            return Ok(parts);
        }
        for (input, columns) in &mut parts {
            let erased = self.erase.erased(self.inputs[*input as usize], labels);
            let had_any = columns.iter().any(|(_, chunks)| !chunks.is_empty());
            for (_, chunks) in columns.iter_mut() {
                let left = chunk::without(std::mem::take(chunks), &erased);
                *chunks = left.map_err(|error| self.bad_series(labels, *input, error))?;
            }
            // No chunk at all is damage, which the merge finds.
            if had_any && columns.iter().all(|(_, chunks)| chunks.is_empty()) {
                columns.clear();
            }
        }
        parts.retain(|(_, columns)| !columns.is_empty());
        Ok(parts)
    }

    /// Returns the error for a series whose samples in an input block are corrupt.
    fn bad_series(&self, labels: &LabelSet, input: u16, reason: impl Into<ErrorCause>) -> BlockError {
        let block = self.inputs[input as usize];
        let source = BlockError::corrupt(
            layout::object_keys(block).1,
            ObjectLocation::Series(labels.to_string()),
            reason,
        );
        BlockError::Input { block, source: Box::new(source) }
    }

    /// Checks that each block that is to be merged has samples of a series, and all of them in its range.
    fn check_parts(&self, labels: &LabelSet, parts: &RowChunks) -> Result<(), BlockError> {
        let range = self.spec.range;
        for (input, columns) in parts {
            let is_within = |chunk: &EncodedChunk| {
                range.contains(chunk.start_ms) && range.contains(chunk.end_ms) && chunk.samples > 0
            };
            let mut all = columns.iter().flat_map(|(_, chunks)| chunks).peekable();
            if all.peek().is_none() || !all.all(is_within) {
                let reason = "no chunk, or one outside of the block's range";
                return Err(self.bad_series(labels, *input, reason));
            }
        }
        Ok(())
    }

    /// Merges the chunks of one series, content by content and window by window. `known` is `None` if it can have no summaries.
    fn merge_row(
        &self,
        windows: &[TimestampMs],
        parts: &RowChunks,
        known: Option<&InputSummaries>,
    ) -> WrittenRow<ChunkError> {
        let mut values = Vec::new();
        let mut all_chunks = Vec::new();
        let mut span = ValueSpan { first_ms: TimestampMs::MAX, last_ms: TimestampMs::MIN, samples: 0 };
        for (number, content) in ColumnContent::for_resolution(self.of_ms).iter().enumerate() {
            let listed = listed(parts, *content);
            for bounds in windows.windows(2) {
                let merged = merge_chunks(&clip_chunks(&listed, BlockRange::new(bounds[0], bounds[1]))?)?;
                span.include(
                    merged.first().map(|first| first.start_ms),
                    merged.last().map(|last| last.end_ms),
                );
                if number == 0 {
                    span.samples += merged.iter().map(|chunk| u64::from(chunk.samples)).sum::<u64>();
                }
                values.push(join_value(bounds[0], &merged));
                all_chunks.extend(merged);
            }
        }
        if self.format == BlockFormat::WithSummaries {
            let summaries = known.map(|known| summarize_chunks(&all_chunks, |day| known.find(parts, day)));
            values.push(join_value(self.spec.range.start, &summaries.transpose()?.unwrap_or_default()));
        }
        Ok(span.with(values))
    }

    /// Downsamples one series.
    fn downsample_row(&self, windows: &[TimestampMs], parts: &RowChunks) -> WrittenRow<ChunkError> {
        let BlockSpec { range, resolution_ms, .. } = self.spec;
        let mut finer = IntervalColumns::default();
        for content in ColumnContent::for_resolution(self.of_ms) {
            let listed = listed(parts, *content);
            let start_ms = range.start;
            let end_ms = range.closed().end;
            chunk::read_merged(&listed, start_ms, end_ms, finer.column_mut(*content))?;
        }
        finer.last.remove_previous_totals();
        let intervals = match self.of_ms {
            0 => intervals::from_samples(&finer.last, resolution_ms),
            _ => intervals::from_intervals(&finer, resolution_ms),
        };
        let mut span = ValueSpan {
            first_ms: TimestampMs::MAX,
            last_ms: TimestampMs::MIN,
            samples: intervals.last.len() as u64,
        };
        for column in intervals.columns() {
            span.include(column.timestamps.first().copied(), column.timestamps.last().copied());
        }
        Ok(span.with(intervals.values(windows)))
    }
}

/// Returns all chunks of a content, by input.
fn listed(parts: &RowChunks, content: ColumnContent) -> Vec<EncodedChunk> {
    let columns = parts.iter().flat_map(|(_, columns)| columns).filter(|(other, _)| *other == content);
    columns.flat_map(|(_, chunks)| chunks.iter().cloned()).collect()
}

impl ValueSpan {
    fn include(&mut self, first_ms: Option<TimestampMs>, last_ms: Option<TimestampMs>) {
        self.first_ms = first_ms.map_or(self.first_ms, |ms| self.first_ms.min(ms));
        self.last_ms = last_ms.map_or(self.last_ms, |ms| self.last_ms.max(ms));
    }

    fn with(self, values: Vec<Bytes>) -> Option<(Self, Vec<Bytes>)> {
        (self.first_ms <= self.last_ms).then_some((self, values))
    }
}
