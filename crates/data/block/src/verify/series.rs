//! Verifies `series.parquet` alone: its description of the block, the order of its rows, and its label columns against
//! its index.

use std::cmp::Ordering;

use bytes::Bytes;
use model::{BlockMeta, LabelSet};
use parquet::column::reader::get_typed_column_reader;
use parquet::data_type::{ByteArray, ByteArrayType, Int32Type};
use parquet::file::metadata::KeyValue;
use parquet::file::reader::{FileReader, SerializedFileReader};

use crate::build::RowsHash;
use crate::describe::entry;
use crate::error::{BlockError, VerifyError};
use crate::index::LabelIndex;
use crate::layout;
use crate::location::ObjectLocation;
use crate::series::{SeriesFile, key_values, read_column};

/// How many values of a column are held at once. All labels of a block may be larger than the memory.
const BATCH_ROWS: u32 = 256;

/// Checks a file that was decoded; returns how many samples each row is said to have, and what is wrong.
pub(super) fn check(meta: &BlockMeta, series: &SeriesFile, bytes: &Bytes) -> (Vec<i32>, Vec<BlockError>) {
    let key = &meta.series_object.key;
    let file = match SerializedFileReader::new(bytes.clone()) {
        Ok(file) => file,
        Err(error) => return (Vec::new(), vec![BlockError::corrupt(key, ObjectLocation::Footer, error)]),
    };
    let samples = read_column::<Int32Type>(&file, layout::SAMPLES_COLUMN, series.rows());
    let entries = key_values(file.metadata());
    let mut checks = vec![(ObjectLocation::Metadata, described(meta, entries))];
    match hash_rows(&series.index) {
        Ok(hash) => {
            checks.push((ObjectLocation::Metadata, compare_hash(series, hash)));
            checks.push((ObjectLocation::Metadata, sorted(entries, &series.index)));
            checks.push((ObjectLocation::Section("index"), check_sort_range(meta, &series.index)));
            checks.extend(compare_columns(&file, &series.index));
        }
        Err(reason) => checks.push((ObjectLocation::Section("index"), Err(reason))),
    }
    if !series.metadata.is_sorted_by(|a, b| a < b) {
        let reason = VerifyError::UnsortedMetadata;
        checks.push((ObjectLocation::Section("metadata"), Err(reason)));
    }
    let errors = checks.into_iter().filter_map(|(location, checked)| Some((location, checked.err()?)));
    let errors = errors.map(|(location, reason)| BlockError::corrupt(key, location, reason)).collect();
    (samples.unwrap_or_default(), errors)
}

/// Compares the file's description of the block with the catalogue.
fn described(meta: &BlockMeta, entries: &[KeyValue]) -> Result<(), VerifyError> {
    let series = &meta.series_object;
    let chunks = &meta.chunks_object;
    let mut own = entry(entries, &series.key, &chunks.key, series.size_bytes)?;
    own.series_object.crc32c = series.crc32c;
    if own == *meta {
        return Ok(());
    }
    let fields = |meta: &BlockMeta| serde_json::to_value(meta).unwrap_or_default();
    let own = fields(&own);
    let catalogue = fields(meta);
    let names = own.as_object().into_iter().chain(catalogue.as_object()).flat_map(|object| object.keys());
    let mut differing: Vec<String> = names
        .filter(|name| own.get(*name) != catalogue.get(*name))
        .map(|name| format!("{name} is {}, in the catalogue {}", own[name], catalogue[name]))
        .collect();
    differing.sort_unstable();
    differing.dedup();
    Err(VerifyError::CatalogueEntry { differing })
}

fn hash_rows(index: &LabelIndex) -> Result<u128, VerifyError> {
    let mut labels = index.row_labels();
    let mut hash = RowsHash::default();
    for row in 0..index.rows() {
        hash.push(&labels.for_row(row)?);
    }
    Ok(hash.finish())
}

fn compare_hash(series: &SeriesFile, hash: u128) -> Result<(), VerifyError> {
    let hash = format!("{hash:032x}");
    if hash == series.rows_xxh3 {
        return Ok(());
    }
    Err(VerifyError::RowsHash { stored: series.rows_xxh3.clone(), computed: hash })
}

/// Checks that rows are sorted by the labels that the metadata names.
fn sorted(entries: &[KeyValue], index: &LabelIndex) -> Result<(), VerifyError> {
    let by: Vec<String> = layout::lookup_json(entries, layout::KV_SORT_LABELS)?;
    let mut names: Vec<&str> = by.iter().map(String::as_str).collect();
    names.sort_unstable();
    if !names.iter().copied().eq(index.names()) {
        return Err(VerifyError::SortLabels);
    }
    // Pairs of one name ascend with its values, so rows compare by pairs.
    let ranges: Vec<_> = by.iter().map(|name| index.pairs_of(name)).collect();
    let compare = |a: u32, b: u32| {
        let order = ranges.iter().map(|of| index.pair_of_row(a, of).cmp(&index.pair_of_row(b, of)));
        order.into_iter().find(|order| *order != Ordering::Equal).unwrap_or(Ordering::Equal)
    };
    match (1..index.rows()).find(|row| compare(row - 1, *row) != Ordering::Less) {
        Some(row) => Err(VerifyError::UnsortedRow { row }),
        None => Ok(()),
    }
}

/// Checks that all rows belong to the block's part of the shard.
fn check_sort_range(meta: &BlockMeta, index: &LabelIndex) -> Result<(), VerifyError> {
    let mut row_labels = index.row_labels();
    for row in 0..index.rows() {
        let labels = row_labels.for_row(row)?;
        if !meta.sort_range.contains(labels.metric_name(), || labels.stable_hash()) {
            return Err(VerifyError::OutsideSortRange { row, labels });
        }
    }
    Ok(())
}

/// Compares the label columns, which other programs read, with the index, which this program reads.
fn compare_columns(
    file: &SerializedFileReader<Bytes>,
    index: &LabelIndex,
) -> Vec<(ObjectLocation, Result<(), VerifyError>)> {
    let schema = file.metadata().file_metadata().schema_descr();
    let columns: Vec<String> = schema.columns().iter().map(|column| column.name().to_owned()).collect();
    let own = |name: &str| {
        columns
            .iter()
            .any(|c| c.strip_prefix(layout::LABEL_COLUMN_PREFIX) == Some(name) && c != layout::REST_COLUMN)
    };
    let has_rest = columns.iter().any(|column| column == layout::REST_COLUMN);
    let mut checks = Vec::new();
    for (number, column) in columns.iter().enumerate() {
        let Some(name) = column.strip_prefix(layout::LABEL_COLUMN_PREFIX) else { continue };
        let pairs = index.pairs_of(name);
        let checked = compare_column(file, number, index, |row, value| {
            if column == layout::REST_COLUMN {
                let labels = index.pairs_of_row(row).map(|pair| (index.name_of(pair), index.value(pair)));
                value == LabelSet::from_pairs(labels.filter(|(name, _)| !own(name))).as_bytes()
            } else {
                value == index.pair_of_row(row, &pairs).map_or("", |pair| index.value(pair)).as_bytes()
            }
        });
        checks.push((ObjectLocation::Column(column.clone()), checked));
    }
    if let Some(name) = index.names().find(|name| !own(name) && !has_rest) {
        checks.push((ObjectLocation::Footer, Err(VerifyError::MissingLabelColumn { name: name.to_owned() })));
    }
    checks
}

/// Checks each row of an optional column of texts. A missing value counts as an empty one.
fn compare_column(
    file: &SerializedFileReader<Bytes>,
    column: usize,
    index: &LabelIndex,
    is_right: impl Fn(u32, &[u8]) -> bool,
) -> Result<(), VerifyError> {
    let mut row = 0;
    for group in 0..file.num_row_groups() {
        let group = file.get_row_group(group)?;
        let reader = group.get_column_reader(column)?;
        let mut reader = get_typed_column_reader::<ByteArrayType>(reader);
        loop {
            let mut levels = Vec::new();
            let mut values = Vec::new();
            let wanted = BATCH_ROWS.min(index.rows() - row) as usize;
            reader.read_records(wanted, Some(&mut levels), None, &mut values)?;
            if levels.is_empty() {
                break;
            }
            let mut values = values.iter();
            for level in levels.into_iter().take(wanted) {
                let value = if level > 0 { values.next() } else { None };
                if !is_right(row, value.map_or(&[], ByteArray::data)) {
                    let labels = index.row_labels().for_row(row)?;
                    return Err(VerifyError::OtherLabels { row, labels });
                }
                row += 1;
            }
        }
    }
    if row != index.rows() {
        return Err(VerifyError::RowCount { actual: row, expected: index.rows() });
    }
    Ok(())
}
