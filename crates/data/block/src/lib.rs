//! The block: the immutable part of one shard, as two Parquet files with an embedded inverted index.
//!
//! `series.parquet` holds one row per series (labels, first and last sample) and, between its row group and its footer,
//! the index that answers matchers. `chunks.parquet` holds the samples of the same rows in the same order. Both are
//! written by a pure function of their input, so that every replica writes the same bytes, and are never changed.
//!
//! Not here: which blocks exist (the catalogue), caches (the gateway wraps [`RangeReader`]), external labels (kept in
//! [`model::BlockMeta`] and added to series when queries are answered).
//!
//! Every byte is specified in `docs/formats/block.md`. Every byte read is checked by a CRC before it is parsed.
//!
//! Life cycle: [`build()`] → [`upload()`] → published in the catalogue → [`BlockReader::open`] → [`merge()`] with others →
//! [`delete()`].
//!
//! Read in this order: `layout`, `spool`, `texts`, `order`, `index`, `series`, `chunks`, `build`, `erase`, `intervals`, `summaries`, `reader`,
//! `merge`, then the object store: `config`, `upload`, `adopt`, `range`; for operators `describe`, `inspect`, `verify`.

mod adopt;
mod blocking;
mod bucket;
mod build;
mod cause_first;
mod chunks;
mod config;
mod describe;
mod erase;
mod error;
mod first_write;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod index;
mod inspect;
mod intervals;
mod labels;
mod layout;
mod location;
mod merge;
mod order;
mod range;
mod reader;
mod section;
mod series;
mod spool;
mod summaries;
mod texts;
mod upload;
mod verify;

pub use adopt::adopt;
pub use bucket::{FailedTestWrite, LastTestWrite, MissingCapability, ObjectBucket};
pub use build::{
    BlockInput, BlockSpec, BuiltBlock, ImportedSeries, SeriesAggregates, SeriesInput, build, build_imported,
    build_in_files, build_memory_bytes,
};
pub use chunks::UnpackedPage;
pub use config::{
    AzureConfig, AzureCredentials, GcsConfig, ObjectStoreConfig, S3Config, S3Credentials, S3Encryption,
    S3Options, StoreTls, open_bucket, open_store,
};
pub use describe::{describe, sum_up};
pub use erase::{BlockDeletions, NoDeletions};
pub use error::BlockError;
pub use index::LabelLayout;
pub use inspect::{BlockInspection, ColumnLayout, FileLayout, SectionLayout, inspect};
pub use labels::BlockLabels;
pub use layout::object_keys;
pub use location::ObjectLocation;
pub use merge::{
    DownsampleSpec, MergeInput, MergeOutput, MergedBlock, SplitLimits, StoredBlock, downsample, merge, split,
};
pub use range::{CachedPage, ObjectStoreReader, RangeReader, coalesce, divide_object, read_exact, slice};
pub use reader::{BlockReader, BlockSeries, SelectLimits, SelectedSeries};
pub use upload::{delete, delete_orphan, upload, upload_merged};
pub use verify::{BlockVerification, verify};

#[cfg(test)]
mod tests;
