//! A plain Parquet file with one row for each sample, for programs that cannot decode chunks. It is not a block, and Norn
//! never reads it. The columns are described in `docs/operations/move-samples.md`.

use std::fs::File;
use std::sync::Arc;

use model::TimestampMs;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::data_type::{ByteArray, ByteArrayType, DataType, DoubleType, Int64Type};
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::ColumnPath;

use crate::error::BlockError;

const SCHEMA: &str = "message samples {
    optional binary metric (STRING);
    optional binary labels (JSON);
    optional int64 time (TIMESTAMP(MILLIS,true));
    optional double value;
    optional binary histogram (JSON);
    optional int64 resolution_ms;
    optional int64 count;
    optional double sum;
    optional double min;
    optional double max;
}";
/// A row group ends at either of these; its rows wait in memory.
const GROUP_ROWS_MAX: usize = 256 << 10;
const GROUP_HISTOGRAM_BYTES_MAX: usize = 64 << 20;

/// What the rows of one series and resolution have in common.
#[derive(Clone, Debug)]
pub struct TableSeries {
    metric: ByteArray,
    labels: ByteArray,
    resolution_ms: i64,
}

impl TableSeries {
    /// Describes a series by its metric name and its other labels as a JSON object; the resolution of raw samples is 0.
    pub fn new(metric: &str, labels_json: &str, resolution_ms: i64) -> Arc<Self> {
        Arc::new(Self { metric: metric.into(), labels: labels_json.into(), resolution_ms })
    }
}

/// A raw sample, or a slot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TableRow {
    /// The time of the sample, or the last millisecond of the slot.
    pub time_ms: TimestampMs,
    /// The float; of a slot, the last one.
    pub value: Option<f64>,
    /// The native histogram as JSON; of a slot, the last one.
    pub histogram: Option<String>,
    /// The number of samples in a slot.
    pub count: Option<i64>,
    /// The sum of a slot's floats.
    pub sum: Option<f64>,
    /// The least of a slot's floats.
    pub min: Option<f64>,
    /// The greatest of a slot's floats.
    pub max: Option<f64>,
}

/// The file while it is written. Blocking.
pub struct SampleTable {
    writer: SerializedFileWriter<File>,
    rows: Vec<(Arc<TableSeries>, TableRow)>,
    histogram_bytes: usize,
}

impl SampleTable {
    /// Begins the table in an empty file.
    ///
    /// # Errors
    /// [`BlockError::Encode`] when the file cannot be written.
    pub fn create(file: File) -> Result<Self, BlockError> {
        let time = || ColumnPath::from("time");
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_column_dictionary_enabled(time(), false)
            .set_column_encoding(time(), Encoding::DELTA_BINARY_PACKED)
            .build();
        let schema = parse_message_type(SCHEMA).expect("the schema is a constant");
        let writer =
            SerializedFileWriter::new(file, Arc::new(schema), Arc::new(properties)).map_err(fault)?;
        Ok(Self { writer, rows: Vec::new(), histogram_bytes: 0 })
    }

    /// Appends a row.
    ///
    /// # Errors
    /// Fails like [`Self::create`].
    pub fn push(&mut self, series: &Arc<TableSeries>, row: TableRow) -> Result<(), BlockError> {
        self.histogram_bytes += row.histogram.as_ref().map_or(0, String::len);
        self.rows.push((Arc::clone(series), row));
        if self.rows.len() >= GROUP_ROWS_MAX || self.histogram_bytes >= GROUP_HISTOGRAM_BYTES_MAX {
            self.write_group().map_err(fault)?;
        }
        Ok(())
    }

    /// Writes the remaining rows and the footer.
    ///
    /// # Errors
    /// Fails like [`Self::create`].
    pub fn finish(mut self) -> Result<(), BlockError> {
        if !self.rows.is_empty() {
            self.write_group().map_err(fault)?;
        }
        self.writer.close().map(drop).map_err(fault)
    }

    fn write_group(&mut self) -> ParquetResult<()> {
        let mut group = self.writer.next_row_group()?;
        let series = || self.rows.iter().map(|(series, _)| series);
        let rows = || self.rows.iter().map(|(_, row)| row);
        write_column::<ByteArrayType>(&mut group, series().map(|series| Some(series.metric.clone())))?;
        write_column::<ByteArrayType>(&mut group, series().map(|series| Some(series.labels.clone())))?;
        write_column::<Int64Type>(&mut group, rows().map(|row| Some(row.time_ms.0)))?;
        write_column::<DoubleType>(&mut group, rows().map(|row| row.value))?;
        write_column::<ByteArrayType>(
            &mut group,
            rows().map(|row| row.histogram.as_deref().map(ByteArray::from)),
        )?;
        write_column::<Int64Type>(&mut group, series().map(|series| Some(series.resolution_ms)))?;
        write_column::<Int64Type>(&mut group, rows().map(|row| row.count))?;
        write_column::<DoubleType>(&mut group, rows().map(|row| row.sum))?;
        write_column::<DoubleType>(&mut group, rows().map(|row| row.min))?;
        write_column::<DoubleType>(&mut group, rows().map(|row| row.max))?;
        group.close()?;
        self.rows.clear();
        self.histogram_bytes = 0;
        Ok(())
    }
}

fn write_column<T: DataType>(
    group: &mut SerializedRowGroupWriter<'_, File>,
    cells: impl Iterator<Item = Option<T::T>>,
) -> ParquetResult<()> {
    let mut levels = Vec::new();
    let values: Vec<T::T> = cells.inspect(|cell| levels.push(i16::from(cell.is_some()))).flatten().collect();
    let mut column = group.next_column()?.expect("the schema has a column for each call");
    column.typed::<T>().write_batch(&values, Some(&levels), None)?;
    column.close()
}

fn fault(error: ParquetError) -> BlockError {
    BlockError::Encode { file: "the table of samples", reason: error.to_string() }
}
