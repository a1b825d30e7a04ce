//! Writes `chunks.parquet`: row groups of compressed pages, with a checksum per page.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use model::ErrorReason;
use parquet::basic::{Compression, Encoding, Repetition, Type as PhysicalType, ZstdLevel};
use parquet::data_type::{ByteArray, ByteArrayType};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{KeyValue, ParquetMetaData};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::{SerializedColumnWriter, SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::types::Type;

use super::waiting::WaitingColumns;
use crate::error::BlockError;
use crate::layout::{self, ChunksMetadata};
use crate::series::WrittenChunks;

/// How pages are made, by the block's level.
#[derive(Clone, Copy)]
struct PageStyle {
    zstd_level: i32,
    bytes: usize,
    /// The library checks a page's size after each batch of this many values, and is handed no more at once.
    batch_values: usize,
}

/// For blocks cut from a head: small pages make selective reads cheap, and higher zstd levels gain nothing on dense
/// payload.
const CUT: PageStyle = PageStyle { zstd_level: 1, bytes: 64 << 10, batch_values: 16 };
/// For merged blocks, which are written once and read for a long time. A query unpacks a page for each day and shard, however few
/// series it selects, so pages are small. A value has a day of samples, and a few of them fill a page.
const MERGED: PageStyle = PageStyle { zstd_level: 3, bytes: 32 << 10, batch_values: 2 };
/// A row group ends at either of these.
const GROUP_ROWS: usize = 128 << 10;
const GROUP_BYTES: usize = 128 << 20;

/// Where the file goes: memory, or a file on disk.
pub(crate) trait FileSink: Write + Send {
    /// Reads what was written before.
    fn read_back(&self, range: Range<u64>) -> io::Result<Bytes>;
}

impl FileSink for Vec<u8> {
    fn read_back(&self, range: Range<u64>) -> io::Result<Bytes> {
        Ok(Bytes::copy_from_slice(&self[range.start as usize..range.end as usize]))
    }
}

impl FileSink for File {
    fn read_back(&self, range: Range<u64>) -> io::Result<Bytes> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.read_exact_at(&mut bytes, range.start)?;
        Ok(bytes.into())
    }
}

/// A sink that computes the checksum of the bytes that pass through it.
struct ChecksumSink<S> {
    sink: S,
    crc32c: u32,
}

impl<S: Write> Write for ChecksumSink<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.sink.write(bytes)?;
        self.crc32c = crc32c::crc32c_append(self.crc32c, &bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

/// Writes one value per row and column, in row order, to an empty sink; returns the sink and the metadata that the other
/// file records.
///
/// Values are freed soon after they were taken. Those of all columns but the first wait in `spool`, which needs room for
/// one row group; with one column it is not used. The metadata is asked for after the last value.
///
/// # Errors
/// [`BlockError::Encode`] when the library, the sink or the spool refuses.
pub(crate) fn write<S: FileSink>(
    sink: S,
    spool: impl Read + Write + Seek,
    level: u8,
    columns: &[String],
    values: impl Iterator<Item = Vec<Bytes>>,
    key_values: impl FnOnce() -> Vec<KeyValue>,
) -> std::result::Result<(S, WrittenChunks), BlockError> {
    write_file(sink, spool, level, columns, values, key_values)
        .map_err(|e| BlockError::Encode { file: layout::CHUNKS_FILE, reason: ErrorReason::from_cause(e) })
}

fn write_file<S: FileSink>(
    sink: S,
    mut spool: impl Read + Write + Seek,
    level: u8,
    columns: &[String],
    values: impl Iterator<Item = Vec<Bytes>>,
    key_values: impl FnOnce() -> Vec<KeyValue>,
) -> Result<(S, WrittenChunks)> {
    let column = |name: &String| {
        Type::primitive_type_builder(name, PhysicalType::BYTE_ARRAY)
            .with_repetition(Repetition::REQUIRED)
            .build()
            .map(Arc::new)
    };
    let fields = columns.iter().map(column).collect::<Result<Vec<_>>>()?;
    let schema = Type::group_type_builder("chunks").with_fields(fields).build()?;
    let pages = if level == 0 { CUT } else { MERGED };
    let properties = Arc::new(properties(pages)?);
    let mut summed = ChecksumSink { sink, crc32c: 0 };
    let mut writer = SerializedFileWriter::new(&mut summed, Arc::new(schema), properties)?;
    let mut values = values.peekable();
    while values.peek().is_some() {
        write_group(&mut writer, &mut spool, columns.len(), pages, &mut values)?;
    }
    key_values().into_iter().for_each(|entry| writer.append_key_value_metadata(entry));
    let tail_start = writer.bytes_written() as u64;
    let metadata = writer.finish()?;
    let size_bytes = writer.bytes_written() as u64;
    drop(writer);
    let ChecksumSink { sink, crc32c } = summed;
    let tail = sink.read_back(tail_start..size_bytes)?;
    let info = ChunksMetadata {
        size_bytes,
        tail_bytes: tail.len() as u64,
        crc32c,
        tail_crc32c: crc32c::crc32c(&tail),
    };
    let page_crcs = page_crcs(&sink, &metadata)?;
    Ok((sink, WrittenChunks { metadata: info, page_crcs }))
}

fn properties(pages: PageStyle) -> Result<WriterProperties> {
    let properties = WriterProperties::builder()
        .set_created_by(layout::CREATED_BY.to_owned())
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(pages.zstd_level)?))
        .set_dictionary_enabled(false)
        .set_encoding(Encoding::DELTA_LENGTH_BYTE_ARRAY)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_data_page_size_limit(pages.bytes)
        .set_write_batch_size(pages.batch_values)
        .set_max_row_group_row_count(None)
        .set_max_row_group_bytes(None)
        .build();
    Ok(properties)
}

/// Writes rows until the row group is full or none is left.
fn write_group<W: Write + Send>(
    writer: &mut SerializedFileWriter<W>,
    spool: impl Read + Write + Seek,
    columns: usize,
    pages: PageStyle,
    rows: &mut impl Iterator<Item = Vec<Bytes>>,
) -> Result<()> {
    let mut group = writer.next_row_group()?;
    let later_columns = columns.saturating_sub(1);
    let mut waiting = WaitingColumns::new(spool, later_columns);
    let mut first = ColumnWriter::open(&mut group, pages)?;
    let mut bytes = 0;
    for mut row in rows.take(GROUP_ROWS) {
        bytes += row.iter().map(Bytes::len).sum::<usize>();
        waiting.push(&row[1..])?;
        first.push(row.swap_remove(0))?;
        if bytes >= GROUP_BYTES {
            break;
        }
    }
    first.close()?;
    for column in 0..later_columns {
        let mut later = ColumnWriter::open(&mut group, pages)?;
        waiting.drain(column, |value| later.push(value))?;
        later.close()?;
    }
    group.close()?;
    Ok(())
}

/// Writes one column of a row group, a batch at a time.
struct ColumnWriter<'a> {
    column: SerializedColumnWriter<'a>,
    batch: Vec<ByteArray>,
    batch_values: usize,
}

impl<'a> ColumnWriter<'a> {
    /// Opens the group's next column.
    fn open<W: Write + Send>(
        group: &'a mut SerializedRowGroupWriter<'_, W>,
        pages: PageStyle,
    ) -> Result<Self> {
        let column = group.next_column()?;
        let column =
            column.ok_or_else(|| ParquetError::General("the schema has no such column".to_owned()))?;
        Ok(Self { column, batch: Vec::with_capacity(pages.batch_values), batch_values: pages.batch_values })
    }

    fn push(&mut self, value: Bytes) -> Result<()> {
        self.batch.push(value.into());
        if self.batch.len() == self.batch_values {
            self.write_batch()?;
        }
        Ok(())
    }

    fn write_batch(&mut self) -> Result<()> {
        self.column.typed::<ByteArrayType>().write_batch(&self.batch, None, None)?;
        self.batch.clear();
        Ok(())
    }

    fn close(mut self) -> Result<()> {
        self.write_batch()?;
        self.column.close()
    }
}

fn page_crcs(sink: &impl FileSink, metadata: &ParquetMetaData) -> Result<Vec<u32>> {
    let mut crcs = Vec::new();
    for group in 0..metadata.num_row_groups() {
        let index = metadata.page_index_for_row_group(group);
        for column in 0..metadata.row_group(group).num_columns() {
            for page in index.page_locations(column).expect("the offset index is always written") {
                let start = page.offset as u64;
                let bytes = sink.read_back(start..start + page.compressed_page_size as u64)?;
                crcs.push(crc32c::crc32c(&bytes));
            }
        }
    }
    Ok(crcs)
}
