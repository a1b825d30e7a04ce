//! Writes `series.parquet`: its columns, the embedded sections and the footer.

use std::sync::Arc;

use bytes::Bytes;
use model::{LabelSet, MetricMetadata, TimestampMs, varint};
use parquet::basic::{
    Compression, ConvertedType, Encoding, LogicalType, Repetition, Type as PhysicalType, ZstdLevel,
};
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int32Type, Int64Type};
use parquet::file::metadata::SortingColumn;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::types::{ColumnPath, Type};

use crate::build::RowOrder;
use crate::error::EncodeError;
use crate::index::{self, IndexVersion};
use crate::layout::{self, BlockIdentity, key_value};
use crate::order::LabelTable;
use crate::section::{self, SectionKind};
use crate::texts::TextStore;

/// zstd's level for the columns; they are small, so the best ratio that is still quick.
const ZSTD_LEVEL: i32 = 3;
const PAGE_BYTES: usize = 256 << 10;
/// How many rows' values are gathered before they are handed to the column writer.
const BATCH_ROWS: usize = 16 << 10;

/// The size at which the dictionary of a label's column ends, and plain values follow. Writing it takes up to three times that
/// memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DictionaryLimit {
    /// For blocks that must be built beside full heads.
    Small,
    /// For blocks that are kept for long.
    Large,
}

impl DictionaryLimit {
    pub(crate) const fn bytes(self) -> usize {
        match self {
            Self::Small => 8 << 20,
            Self::Large => 64 << 20,
        }
    }
}

/// The values of the `s_` columns for one series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeriesRow {
    /// Bits, see [`layout::KIND_FLOAT`].
    pub(crate) kinds: i32,
    /// First sample, ms.
    pub(crate) first_ms: TimestampMs,
    /// Last sample, ms.
    pub(crate) last_ms: TimestampMs,
    /// Number of samples.
    pub(crate) samples: i32,
}

/// The size and checksums of the finished `chunks.parquet`.
pub(crate) struct WrittenChunks {
    pub(crate) metadata: layout::ChunksMetadata,
    /// CRC-32C of each page of the chunks column, in file order.
    pub(crate) page_crcs: Vec<u32>,
}

/// The labels that have columns, and the others.
struct LabelColumns {
    /// Positions in the table's names, `__name__` first, the rest ascending.
    own: Vec<u32>,
    /// By position in the table's names: whether the label has a column.
    has_column: Vec<bool>,
}

impl LabelColumns {
    fn choose(table: &LabelTable) -> Self {
        let frequencies = table.frequencies();
        let is_metric_name = |name: u32| *table.names[name as usize] == *model::labels::METRIC_NAME;
        let mut own: Vec<u32> = (0..table.names.len() as u32).collect();
        own.sort_by_key(|name| (!is_metric_name(*name), usize::MAX - frequencies[*name as usize], *name));
        own.truncate(layout::LABEL_COLUMNS_MAX);
        own.sort_by_key(|name| (!is_metric_name(*name), *name));
        let mut has_column = vec![false; table.names.len()];
        own.iter().for_each(|name| has_column[*name as usize] = true);
        Self { own, has_column }
    }

    fn name(&self, table: &LabelTable, column: usize) -> String {
        format!("{}{}", layout::LABEL_COLUMN_PREFIX, table.names[self.own[column] as usize])
    }

    fn has_rest(&self) -> bool {
        self.has_column.contains(&false)
    }
}

/// Returns the file's bytes, from the table's spool, and how many of them at its end are page index and footer. `series_rows` are in the order of the table.
///
/// # Errors
/// Fails when the library or the spool refuses.
pub(crate) fn write(
    identity: &BlockIdentity<'_>,
    table: &LabelTable,
    order: RowOrder<'_>,
    series_rows: &[SeriesRow],
    metadata: &[MetricMetadata],
    chunks: &WrittenChunks,
    dictionary: DictionaryLimit,
) -> Result<(Bytes, u64), EncodeError> {
    let columns = LabelColumns::choose(table);
    let RowOrder { rows, sort_labels } = order;
    let spool = &table.texts.spool;
    let mut file = spool.writer();
    let schema = schema(table, &columns)?;
    let properties = properties(&columns, sort_labels, dictionary)?;
    let mut writer = SerializedFileWriter::new(&mut file, schema, Arc::new(properties))?;
    if !rows.is_empty() {
        let mut group = writer.next_row_group()?;
        write_columns(&mut group, table, &columns, rows, series_rows)?;
        group.close()?;
    }
    for entry in identity.key_values() {
        writer.append_key_value_metadata(entry);
    }
    let sort_names: Vec<&str> = sort_labels.iter().map(|name| &*table.names[*name as usize]).collect();
    writer.append_key_value_metadata(key_value(layout::KV_SORT_LABELS, layout::json(&sort_names)));
    writer.append_key_value_metadata(key_value(layout::KV_CHUNKS, layout::json(&chunks.metadata)));
    let sections = [
        (layout::KV_INDEX, SectionKind::Index(IndexVersion::SortedList), index::encode(table, rows)?),
        (layout::KV_METADATA, SectionKind::Metadata, layout::json(&metadata).into()),
        (layout::KV_PAGES, SectionKind::Pages, encode_page_crcs(&chunks.page_crcs).into()),
    ];
    for (key, kind, raw) in sections {
        let framed = section::encode(kind, &raw, spool)?;
        drop(raw);
        let location = section::location(kind, writer.bytes_written(), &framed);
        writer.write_all(&framed)?;
        writer.append_key_value_metadata(key_value(key, layout::json(&location)));
    }
    let tail_start = writer.bytes_written() as u64;
    writer.close()?;
    let bytes = file.finish()?;
    let tail = bytes.len() as u64 - tail_start;
    Ok((bytes, tail))
}

fn encode_page_crcs(crcs: &[u32]) -> Vec<u8> {
    let mut raw = Vec::with_capacity(4 * crcs.len() + 5);
    varint::push_unsigned(&mut raw, crcs.len() as u64);
    crcs.iter().for_each(|crc| raw.extend_from_slice(&crc.to_le_bytes()));
    raw
}

fn schema(table: &LabelTable, columns: &LabelColumns) -> parquet::errors::Result<Arc<Type>> {
    let text = |name: &str| {
        Type::primitive_type_builder(name, PhysicalType::BYTE_ARRAY)
            .with_repetition(Repetition::OPTIONAL)
            .with_logical_type(Some(LogicalType::String))
            .with_converted_type(ConvertedType::UTF8)
            .build()
    };
    let required = |name: &str, kind| {
        Type::primitive_type_builder(name, kind).with_repetition(Repetition::REQUIRED).build()
    };
    let mut fields = Vec::new();
    for column in 0..columns.own.len() {
        fields.push(text(&columns.name(table, column))?);
    }
    if columns.has_rest() {
        let rest = Type::primitive_type_builder(layout::REST_COLUMN, PhysicalType::BYTE_ARRAY);
        fields.push(rest.with_repetition(Repetition::OPTIONAL).build()?);
    }
    fields.push(required(layout::KINDS_COLUMN, PhysicalType::INT32)?);
    fields.push(required(layout::MINT_COLUMN, PhysicalType::INT64)?);
    fields.push(required(layout::MAXT_COLUMN, PhysicalType::INT64)?);
    fields.push(required(layout::SAMPLES_COLUMN, PhysicalType::INT32)?);
    let fields = fields.into_iter().map(Arc::new).collect();
    Type::group_type_builder("series").with_fields(fields).build().map(Arc::new)
}

fn properties(
    columns: &LabelColumns,
    sort_labels: &[u32],
    dictionary: DictionaryLimit,
) -> parquet::errors::Result<WriterProperties> {
    // Rows are sorted by the columns of the sort labels up to the first that has no column.
    let sorting = sort_labels.iter().map_while(|name| columns.own.iter().position(|own| own == name));
    let sorting = sorting.map(|column| SortingColumn {
        column_idx: column as i32,
        descending: false,
        nulls_first: true,
    });
    let mut properties = WriterProperties::builder()
        .set_created_by(layout::CREATED_BY.to_owned())
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL)?))
        .set_dictionary_page_size_limit(dictionary.bytes())
        .set_data_page_size_limit(PAGE_BYTES)
        .set_max_row_group_row_count(None)
        .set_max_row_group_bytes(None)
        .set_statistics_enabled(EnabledStatistics::Page)
        .set_column_index_truncate_length(Some(64))
        .set_sorting_columns(Some(sorting.collect()));
    let path = |name: &str| ColumnPath::new(vec![name.to_owned()]);
    for name in [layout::MINT_COLUMN, layout::MAXT_COLUMN, layout::SAMPLES_COLUMN] {
        properties = properties
            .set_column_dictionary_enabled(path(name), false)
            .set_column_encoding(path(name), Encoding::DELTA_BINARY_PACKED)
            .set_column_statistics_enabled(path(name), EnabledStatistics::None);
    }
    for name in [layout::KINDS_COLUMN, layout::REST_COLUMN] {
        properties = properties.set_column_statistics_enabled(path(name), EnabledStatistics::None);
    }
    Ok(properties.build())
}

fn write_columns<W: std::io::Write + Send>(
    group: &mut SerializedRowGroupWriter<'_, W>,
    table: &LabelTable,
    columns: &LabelColumns,
    rows: &[u32],
    series_rows: &[SeriesRow],
) -> parquet::errors::Result<()> {
    for name in &columns.own {
        write_optional(group, rows, |batch| Ok(label_values(table, *name, batch)))?;
    }
    if columns.has_rest() {
        write_optional(group, rows, |batch| rest_values(table, columns, batch))?;
    }
    write_required::<Int32Type, _>(group, rows, series_rows, |row| row.kinds)?;
    write_required::<Int64Type, _>(group, rows, series_rows, |row| row.first_ms.0)?;
    write_required::<Int64Type, _>(group, rows, series_rows, |row| row.last_ms.0)?;
    write_required::<Int32Type, _>(group, rows, series_rows, |row| row.samples)
}

/// Returns the values that some series have for a label. They share the bytes of the table.
fn label_values(table: &LabelTable, name: u32, batch: &[u32]) -> Vec<Option<ByteArray>> {
    let texts = &table.values[name as usize];
    let values = batch.iter().map(|series| table.value_of(*series as usize, name));
    values.map(|value| Some(table.texts.share(texts[value? as usize]).into())).collect()
}

/// Returns the labels without a column of some series, each as a stored label set.
fn rest_values(
    table: &LabelTable,
    columns: &LabelColumns,
    batch: &[u32],
) -> std::io::Result<Vec<Option<ByteArray>>> {
    let mut store = TextStore::new(table.texts.spool.clone());
    let mut stored = Vec::with_capacity(batch.len());
    for series in batch {
        let rest = table.cells(*series as usize).filter(|cell| !columns.has_column[cell.name as usize]);
        let texts = rest.map(|cell| (&*table.names[cell.name as usize], table.value(cell)));
        let rest = LabelSet::from_sorted(texts).expect("a subset of a label set");
        stored.push(if rest.is_empty() { None } else { Some(store.push(rest.as_bytes())?) });
    }
    store.finish();
    Ok(stored.into_iter().map(|text| Some(store.share(text?).into())).collect())
}

fn next_column_missing() -> parquet::errors::ParquetError {
    parquet::errors::ParquetError::General("the schema has fewer columns than are written".to_owned())
}

fn write_optional<W: std::io::Write + Send>(
    group: &mut SerializedRowGroupWriter<'_, W>,
    rows: &[u32],
    values_of: impl Fn(&[u32]) -> std::io::Result<Vec<Option<ByteArray>>>,
) -> parquet::errors::Result<()> {
    let mut column = group.next_column()?.ok_or_else(next_column_missing)?;
    for batch in rows.chunks(BATCH_ROWS) {
        let values = values_of(batch)?;
        let levels: Vec<i16> = values.iter().map(|value| i16::from(value.is_some())).collect();
        let present: Vec<ByteArray> = values.into_iter().flatten().collect();
        column.typed::<ByteArrayType>().write_batch(&present, Some(&levels), None)?;
    }
    column.close()
}

fn write_required<T: DataType, W: std::io::Write + Send>(
    group: &mut SerializedRowGroupWriter<'_, W>,
    rows: &[u32],
    series_rows: &[SeriesRow],
    value_of: impl Fn(&SeriesRow) -> T::T,
) -> parquet::errors::Result<()> {
    let mut column = group.next_column()?.ok_or_else(next_column_missing)?;
    for batch in rows.chunks(BATCH_ROWS) {
        let values: Vec<T::T> = batch.iter().map(|series| value_of(&series_rows[*series as usize])).collect();
        column.typed::<T>().write_batch(&values, None, None)?;
    }
    column.close()
}
