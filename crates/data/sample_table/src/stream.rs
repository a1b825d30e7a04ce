//! Reads an Arrow IPC stream that is in memory, and converts it to Parquet.

use arrow_ipc::reader::StreamReader;
use arrow_schema::SchemaRef;

use crate::encoder::BatchEncoder;
use crate::error::TableError;

/// Every message of a stream begins with these bytes.
const CONTINUATION: [u8; 4] = [0xff; 4];

/// An Arrow IPC stream whose schema was read.
pub struct ArrowStream<'a> {
    bytes: &'a [u8],
    schema: SchemaRef,
}

impl<'a> ArrowStream<'a> {
    /// Reads the schema; `None` if the bytes do not begin like a stream.
    ///
    /// # Errors
    /// [`TableError::Decode`] when the schema is damaged.
    pub fn open(bytes: &'a [u8]) -> Result<Option<Self>, TableError> {
        if !bytes.starts_with(&CONTINUATION) {
            return Ok(None);
        }
        Ok(Some(Self { bytes, schema: batches(bytes)?.schema() }))
    }

    /// Returns a value of the schema's metadata.
    pub fn metadata(&self, key: &str) -> Option<&str> {
        self.schema.metadata.get(key).map(String::as_str)
    }

    /// Returns whether the stream ends after its schema.
    pub fn is_empty(&self) -> bool {
        batches(self.bytes).is_ok_and(|mut batches| batches.next().is_none())
    }

    /// Returns the same table as a Parquet file, with the metadata.
    ///
    /// # Errors
    /// [`TableError::Decode`] when a batch is damaged, [`TableError::Encode`] when Parquet cannot hold it.
    pub fn to_parquet(&self) -> Result<Vec<u8>, TableError> {
        let mut encoder = BatchEncoder::parquet(&self.schema)?;
        for batch in batches(self.bytes)? {
            encoder.write(&batch.map_err(TableError::decode)?)?;
        }
        encoder.finish()
    }
}

fn batches(bytes: &[u8]) -> Result<StreamReader<&[u8]>, TableError> {
    StreamReader::try_new(bytes, None).map_err(TableError::decode)
}
