//! Encodes record batches as an Arrow IPC stream or as Parquet, into memory. The caller takes the bytes as they come.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::Schema;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::{ColumnPath, SchemaDescriptor};

use crate::error::TableError;

/// The layout with JSON in Parquet's own types. Derived from Arrow's, its JSON would be plain text and its text categories.
const JSON_SCHEMA: &str = "message samples {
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
/// A row group ends at either of these; it waits in memory, encoded.
const GROUP_ROWS_MAX: usize = 256 << 10;
const GROUP_BYTES_MAX: usize = 64 << 20;

/// How a table is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableFormat {
    /// An Arrow IPC stream, not compressed.
    Arrow,
    /// A Parquet file, compressed with zstd.
    Parquet,
}

pub(crate) enum BatchEncoder {
    Arrow(Box<StreamWriter<Vec<u8>>>),
    Parquet(Box<ArrowWriter<Vec<u8>>>),
}

impl BatchEncoder {
    pub(crate) fn arrow(schema: &Schema) -> Result<Self, TableError> {
        Ok(Self::Arrow(Box::new(StreamWriter::try_new(Vec::new(), schema).map_err(TableError::encode)?)))
    }

    pub(crate) fn parquet(schema: &Schema) -> Result<Self, TableError> {
        Self::parquet_with(schema, ArrowWriterOptions::new())
    }

    pub(crate) fn parquet_with_json(schema: &Schema) -> Result<Self, TableError> {
        let message = parse_message_type(JSON_SCHEMA).expect("the schema is a constant");
        let options = ArrowWriterOptions::new().with_parquet_schema(SchemaDescriptor::new(Arc::new(message)));
        Self::parquet_with(schema, options.with_skip_arrow_metadata(true))
    }

    fn parquet_with(schema: &Schema, options: ArrowWriterOptions) -> Result<Self, TableError> {
        // Readers that do not know Arrow find the metadata only here.
        let metadata = schema.metadata.iter().map(|(key, value)| KeyValue::new(key.clone(), value.clone()));
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_column_dictionary_enabled(ColumnPath::from("time"), false)
            .set_column_encoding(ColumnPath::from("time"), Encoding::DELTA_BINARY_PACKED)
            .set_max_row_group_row_count(Some(GROUP_ROWS_MAX))
            .set_max_row_group_bytes(Some(GROUP_BYTES_MAX))
            .set_key_value_metadata(Some(metadata.collect()))
            .build();
        let options = options.with_properties(properties);
        let writer = ArrowWriter::try_new_with_options(Vec::new(), Arc::new(schema.clone()), options);
        Ok(Self::Parquet(Box::new(writer.map_err(TableError::encode)?)))
    }

    pub(crate) fn write(&mut self, batch: &RecordBatch) -> Result<(), TableError> {
        match self {
            Self::Arrow(writer) => writer.write(batch).map_err(TableError::encode),
            Self::Parquet(writer) => writer.write(batch).map_err(TableError::encode),
        }
    }

    /// Returns the bytes that were encoded since the last call. Both writers count their offsets themselves.
    pub(crate) fn take_bytes(&mut self) -> Vec<u8> {
        std::mem::take(match self {
            Self::Arrow(writer) => writer.get_mut(),
            Self::Parquet(writer) => writer.inner_mut(),
        })
    }

    /// Returns the remaining bytes, with the end marker or the footer.
    pub(crate) fn finish(self) -> Result<Vec<u8>, TableError> {
        match self {
            Self::Arrow(writer) => writer.into_inner().map_err(TableError::encode),
            Self::Parquet(writer) => writer.into_inner().map_err(TableError::encode),
        }
    }
}
