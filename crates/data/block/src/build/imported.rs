//! Builds a block of another database's series in the form that a merge or a downsampling gives it: any length, any
//! resolution, and columns for windows. So old samples need not pass through the levels of compaction.

use std::path::Path;

use bytes::Bytes;
use model::varint::{ByteCursor, push_bytes};
use model::{BlockRange, LabelSet, Samples, TimestampMs};

use super::values::{SpooledValues, ValueStore as _};
use super::{
    BlockSpec, RowOrder, check, identity, invalid, kinds, not_spooled, rows_hash, seal, series_row_of,
};
use crate::error::{BlockError, SamplesError};
use crate::intervals::{self, IntervalColumns};
use crate::layout::BlockFormat;
use crate::merge::MergedBlock;
use crate::order::LabelTableBuilder;
use crate::series::{DictionaryLimit, SeriesRow};
use crate::spool::BlockSpool;
use crate::summaries::{has_summaries, summarize_samples};
use crate::{chunks, layout};

/// What is known of a series without its raw samples. Totals are of any stretches that lie within one interval each, and are
/// at a time of their stretch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SeriesAggregates {
    /// Samples of the series: the last one of each stretch, and enough others to show every increase of a counter.
    pub points: Samples,
    /// The number of samples in each stretch.
    pub count: Samples,
    /// At the times of `count`.
    pub sum: Samples,
    /// At the times of `count`; only of floats.
    pub min: Samples,
    /// Like `min`.
    pub max: Samples,
}

/// The data of one series, within the block's range.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "one series at a time is in memory")]
pub enum ImportedSeries {
    /// For a raw block.
    Raw(Samples),
    /// For a downsampled block.
    Aggregates(SeriesAggregates),
}

/// Builds a block from series in any order, in anonymous files of a directory. Series without samples are left out.
///
/// CPU-bound. Memory holds the labels as numbers, and one series decoded.
///
/// # Errors
/// The first error among the series; otherwise as [`crate::build()`].
///
/// # Panics
/// When a series is not of the kind that the block's resolution asks for.
pub fn build_imported<E: From<BlockError>>(
    spec: &BlockSpec,
    series: impl Iterator<Item = Result<(LabelSet, ImportedSeries), E>>,
    spool_dir: &Path,
) -> Result<MergedBlock, E> {
    let format = BlockFormat::for_block(spec);
    let file = || tempfile::tempfile_in(spool_dir).map_err(not_spooled);
    let windows = match spec.resolution_ms {
        0 => layout::windows_of(spec.range, spec.level),
        resolution_ms => layout::interval_windows_of(spec.range, resolution_ms),
    };
    let mut values = SpooledValues::new(file()?);
    let mut table = LabelTableBuilder::new(BlockSpool::in_directory(spool_dir));
    let mut series_rows = Vec::new();
    for one in series {
        let (labels, data) = one?;
        let encoded =
            encode(spec, format, &windows, data).map_err(|reason| invalid(spec, &labels, reason))?;
        let Some((row, columns)) = encoded else { continue };
        table.push(&labels)?;
        series_rows.push(row);
        values.push(packed(&columns)).map_err(not_spooled)?;
    }
    values.finish().map_err(not_spooled)?;
    let mut table = table.finish();
    let sort_labels = table.sort_labels();
    let (rows, twins) = table.rows(&sort_labels);
    if let Some((twin, _)) = twins {
        return Err(invalid(spec, &table.label_set(twin as usize), "is given twice").into());
    }
    let hash = rows_hash(rows.iter().map(|row| table.label_set(*row as usize)));
    let identity = identity(spec, format, &windows, series_rows.iter(), hash);
    let mut failure = None;
    let taken = rows
        .iter()
        .map_while(|row| values.take(*row).map(unpacked).map_err(|error| failure = Some(error)).ok());
    let columns = layout::chunk_columns(format, spec.resolution_ms, windows.len() - 1);
    let written =
        chunks::write(file()?, file()?, spec.level, &columns, taken.fuse(), || identity.key_values());
    if let Some(error) = failure {
        return Err(not_spooled(error).into());
    }
    let (chunks, written) = written?;
    let order = RowOrder { rows: &rows, sort_labels: &sort_labels };
    let (meta, series_bytes) =
        seal(spec, &identity, &table, order, &series_rows, &written, DictionaryLimit::Large)?;
    Ok(MergedBlock::new(meta, series_bytes, chunks))
}

/// Returns the metadata of a series and its value in each column; `None` if it has no samples.
fn encode(
    spec: &BlockSpec,
    format: BlockFormat,
    windows: &[TimestampMs],
    data: ImportedSeries,
) -> Result<Option<(SeriesRow, Vec<Bytes>)>, SamplesError> {
    assert_eq!(matches!(data, ImportedSeries::Raw(_)), spec.resolution_ms == 0, "series fit their block");
    let SeriesAggregates { points, count, sum, min, max } = match data {
        ImportedSeries::Aggregates(aggregates) => aggregates,
        ImportedSeries::Raw(samples) => {
            check(spec, &samples)?;
            return Ok((!samples.is_empty()).then(|| encode_raw(spec, format, windows, &samples)));
        }
    };
    [&points, &count, &sum, &min, &max].into_iter().try_for_each(|column| check(spec, column))?;
    let kinds = kinds(&points);
    let finer = IntervalColumns { last: points, count, sum, min, max, ..IntervalColumns::default() };
    let made = intervals::from_intervals(&finer, spec.resolution_ms);
    let first_ms = made.columns().into_iter().filter_map(|column| column.timestamps.first().copied()).min();
    let last_ms = made.columns().into_iter().filter_map(|column| column.timestamps.last().copied()).max();
    let samples = made.last.len() as i32;
    let row =
        first_ms.zip(last_ms).map(|(first_ms, last_ms)| SeriesRow { kinds, first_ms, last_ms, samples });
    Ok(row.map(|row| (row, made.values(windows))))
}

/// Like [`encode`], for at least one raw sample.
fn encode_raw(
    spec: &BlockSpec,
    format: BlockFormat,
    windows: &[TimestampMs],
    samples: &Samples,
) -> (SeriesRow, Vec<Bytes>) {
    let row = series_row_of(samples);
    let value = |bounds: &[TimestampMs]| intervals::value(samples, BlockRange::new(bounds[0], bounds[1]));
    let mut values: Vec<Bytes> = windows.windows(2).map(value).collect();
    if format == BlockFormat::WithSummaries {
        let summaries =
            has_summaries(row.kinds as u8).then(|| summarize_samples(samples).expect("its kinds say so"));
        values.push(chunks::join_value(spec.range.start, &summaries.unwrap_or_default()));
    }
    (row, values)
}

/// Joins the values of a row, so that the spool needs one entry and one read for it.
fn packed(columns: &[Bytes]) -> Bytes {
    let mut bytes = Vec::new();
    columns.iter().for_each(|value| push_bytes(&mut bytes, value));
    bytes.into()
}

fn unpacked(bytes: Bytes) -> Vec<Bytes> {
    let mut cursor = ByteCursor::new(&bytes);
    std::iter::from_fn(|| cursor.bytes().ok()).map(|value| bytes.slice_ref(value)).collect()
}
