//! Writes a table row by row. It holds one batch, and for Parquet one row group.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::StringArray;
use model::{LabelSet, TimestampMs};

use crate::batch::{BatchBuilder, TableRow, column, record_batch, time_column};
use crate::encoder::{BatchEncoder, TableFormat};
use crate::error::TableError;
use crate::layout::{LabelLayout, TableLayout};

/// The keys and values that a table carries in its schema.
pub type TableMetadata = BTreeMap<String, String>;

/// A table while it is written. It does no I/O: call [`Self::take_bytes`] after appending, and send or store what it returns.
pub struct TableWriter {
    batch: BatchBuilder,
    encoder: BatchEncoder,
}

impl TableWriter {
    /// Begins a table.
    ///
    /// # Errors
    /// [`TableError::Encode`] when the schema cannot be encoded.
    pub fn new(
        layout: TableLayout,
        format: TableFormat,
        metadata: TableMetadata,
    ) -> Result<Self, TableError> {
        let begin = match (format, &layout.labels) {
            (TableFormat::Arrow, _) => BatchEncoder::arrow,
            (TableFormat::Parquet, LabelLayout::Columns(_)) => BatchEncoder::parquet,
            (TableFormat::Parquet, LabelLayout::Json) => BatchEncoder::parquet_with_json,
        };
        let mut batch = BatchBuilder::new(layout);
        let schema = Arc::unwrap_or_clone(batch.take().schema()).with_metadata(metadata);
        Ok(Self { batch, encoder: begin(&schema)? })
    }

    /// Appends a row.
    ///
    /// # Errors
    /// [`TableError::MissingColumn`] when the layout does not fit the row, [`TableError::Encode`] when a full batch cannot be encoded.
    pub fn push(&mut self, labels: &LabelSet, row: &TableRow) -> Result<(), TableError> {
        self.batch.push(labels, row)?;
        self.encode_full_batch()
    }

    /// Appends as many of the points as fit into the present batch, at least one, and returns their number.
    ///
    /// # Errors
    /// Fails like [`Self::push`].
    pub fn push_floats(
        &mut self,
        labels: &LabelSet,
        points: &[(TimestampMs, f64)],
    ) -> Result<usize, TableError> {
        let taken = points.len().min(self.batch.rows_free());
        self.batch.push_floats(labels, &points[..taken])?;
        self.encode_full_batch()?;
        Ok(taken)
    }

    /// Returns the bytes that were encoded since the last call; mostly none.
    pub fn take_bytes(&mut self) -> Vec<u8> {
        self.encoder.take_bytes()
    }

    /// Ends the table, and returns its remaining bytes.
    ///
    /// # Errors
    /// [`TableError::Encode`] when the last batch cannot be encoded.
    pub fn finish(mut self) -> Result<Vec<u8>, TableError> {
        if !self.batch.is_empty() {
            self.encoder.write(&self.batch.take())?;
        }
        self.encoder.finish()
    }

    fn encode_full_batch(&mut self) -> Result<(), TableError> {
        if self.batch.rows_free() > 0 {
            return Ok(());
        }
        self.encoder.write(&self.batch.take())
    }
}

/// Returns a whole Arrow stream of one row whose `value` is text: the result of a query that is a string.
///
/// # Errors
/// [`TableError::Encode`] when it cannot be encoded.
pub fn text_stream(time_ms: TimestampMs, text: &str, metadata: TableMetadata) -> Result<Vec<u8>, TableError> {
    let value = column("value", Arc::new(StringArray::from(vec![text])));
    let batch = record_batch(vec![time_column(vec![time_ms.0]), value]);
    let mut encoder = BatchEncoder::arrow(&Arc::unwrap_or_clone(batch.schema()).with_metadata(metadata))?;
    encoder.write(&batch)?;
    encoder.finish()
}
