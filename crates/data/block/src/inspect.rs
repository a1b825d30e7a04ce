//! Lists a block's structure for operators: metadata, columns, pages, sections and labels with their sizes.
//!
//! Nothing is verified beyond what parsing needs; see [`crate::verify()`].

use bytes::Bytes;
use model::BlockMeta;
use parquet::errors::ParquetError;
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataReader};
use serde::Serialize;

use crate::error::{BlockError, FileError};
use crate::index::{self, LabelLayout};
use crate::layout;
use crate::location::ObjectLocation;
use crate::range::{RangeReader, read_exact};
use crate::reader::tail_of;
use crate::section::{self, SectionKind, SectionLocation};
use crate::series::key_values;
use crate::spool::BlockSpool;

/// The structure of a block.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct BlockInspection {
    /// The layout of `series.parquet`.
    pub series: FileLayout,
    /// The layout of `chunks.parquet`.
    pub chunks: FileLayout,
    /// The sections embedded in `series.parquet`, in file order.
    pub sections: Vec<SectionLayout>,
    /// The size of each label in the index, before compression; sorted by name.
    pub labels: Vec<LabelLayout>,
}

/// The layout of one Parquet file.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct FileLayout {
    /// The object's key.
    pub key: String,
    /// The size of the whole file.
    pub size_bytes: u64,
    /// How many bytes at its end are page index and footer.
    pub tail_bytes: u64,
    /// Number of row groups.
    pub row_groups: usize,
    /// Number of rows.
    pub rows: i64,
    /// Key-value metadata, in the order of the file.
    pub key_values: Vec<(String, String)>,
    /// Columns, in the order of the file.
    pub columns: Vec<ColumnLayout>,
}

/// One column over all row groups.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ColumnLayout {
    /// The column's name in the Parquet schema.
    pub name: String,
    /// How values are encoded, levels and dictionaries included.
    pub encodings: Vec<String>,
    /// Data pages; 0 when the file has no index of them.
    pub pages: usize,
    /// Bytes in the file, headers included.
    pub bytes: i64,
    /// Bytes before compression.
    pub raw_bytes: i64,
}

/// One embedded section.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SectionLayout {
    /// The section's name in the format.
    pub name: &'static str,
    /// Offset of the section's first byte.
    pub offset: u64,
    /// Bytes in the file, its frame included.
    pub bytes: u64,
    /// Bytes before compression.
    pub raw_bytes: u64,
}

/// Reads `series.parquet` and the end of `chunks.parquet`. Cancel-safe.
///
/// # Errors
/// `Corrupt` when they cannot be parsed; the errors of [`RangeReader::read`].
pub async fn inspect(reader: &dyn RangeReader, meta: &BlockMeta) -> Result<BlockInspection, BlockError> {
    let series = &meta.series_object;
    let chunks = &meta.chunks_object;
    let (series_bytes, chunks_tail) = futures::try_join!(
        read_exact(reader, &series.key, 0..series.size_bytes),
        read_exact(reader, &chunks.key, tail_of(meta)?),
    )?;
    let series_layout = file(&series.key, &series_bytes, series.size_bytes, series.tail_bytes)?;
    let mut sections = Vec::new();
    let mut labels = Vec::new();
    for (key, kind) in [
        (layout::KV_INDEX, SectionKind::Index(index::IndexVersion::Fst)),
        (layout::KV_METADATA, SectionKind::Metadata),
        (layout::KV_PAGES, SectionKind::Pages),
    ] {
        let corrupt =
            |e: FileError| BlockError::corrupt(&series.key, ObjectLocation::Section(kind.name()), e);
        let (location, raw) = embedded(&series_layout, &series_bytes, key, kind).map_err(corrupt)?;
        if key == layout::KV_INDEX {
            labels = index::sizes(&raw).map_err(|error| corrupt(error.into()))?;
        }
        sections.push(SectionLayout {
            name: kind.name(),
            offset: location.offset,
            bytes: location.length,
            raw_bytes: raw.len() as u64,
        });
    }
    let chunks = file(&chunks.key, &chunks_tail, chunks.size_bytes, chunks.tail_bytes)?;
    Ok(BlockInspection { series: series_layout, chunks, sections, labels })
}

fn embedded(
    file: &FileLayout,
    bytes: &Bytes,
    key: &str,
    kind: SectionKind,
) -> Result<(SectionLocation, Bytes), FileError> {
    let value = file.key_values.iter().find(|(name, _)| name == key).map(|(_, value)| value);
    let value = value.ok_or_else(|| FileError::MissingKey { key: key.to_owned() })?;
    let location: SectionLocation = serde_json::from_str(value)
        .map_err(|source| FileError::MalformedJson { key: key.to_owned(), source })?;
    let framed = location.bytes_of(bytes).ok_or(FileError::OutsideFile { location })?;
    let kind = match kind {
        SectionKind::Index(_) => SectionKind::Index(location.index_version()),
        other => other,
    };
    Ok((location, section::decode(kind, framed, &BlockSpool::default())?))
}

/// Describes a file from its last bytes.
fn file(key: &str, tail: &Bytes, size_bytes: u64, tail_bytes: u64) -> Result<FileLayout, BlockError> {
    let metadata =
        parse(tail, size_bytes).map_err(|error| BlockError::corrupt(key, ObjectLocation::Footer, error))?;
    let groups = metadata.row_groups();
    let entry = |entry: &parquet::file::metadata::KeyValue| {
        (entry.key.clone(), entry.value.clone().unwrap_or_default())
    };
    let schema = metadata.file_metadata().schema_descr();
    let column = |number: usize| {
        let parts = || groups.iter().map(|group| group.column(number));
        let mut encodings: Vec<String> =
            parts().flat_map(|part| part.encodings()).map(|encoding| encoding.to_string()).collect();
        encodings.sort_unstable();
        encodings.dedup();
        let pages = (0..groups.len()).filter_map(|group| {
            metadata.page_index_for_row_group(group).page_locations(number).map(|pages| pages.len())
        });
        ColumnLayout {
            name: schema.column(number).name().to_owned(),
            encodings,
            pages: pages.sum(),
            bytes: parts().map(|part| part.compressed_size()).sum(),
            raw_bytes: parts().map(|part| part.uncompressed_size()).sum(),
        }
    };
    Ok(FileLayout {
        key: key.to_owned(),
        size_bytes,
        tail_bytes,
        row_groups: groups.len(),
        rows: metadata.file_metadata().num_rows(),
        key_values: key_values(&metadata).iter().map(entry).collect(),
        columns: (0..schema.num_columns()).map(column).collect(),
    })
}

fn parse(tail: &Bytes, size_bytes: u64) -> Result<ParquetMetaData, ParquetError> {
    let mut reader = ParquetMetaDataReader::new()
        .with_column_index_policy(PageIndexPolicy::Skip)
        .with_offset_index_policy(PageIndexPolicy::Optional);
    reader.try_parse_sized(tail, size_bytes)?;
    reader.finish()
}
