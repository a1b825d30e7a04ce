//! Prometheus's block: reading what Prometheus and Thanos wrote, and writing what they read.
//!
//! A block is a directory: `meta.json`, `index`, `chunks/000001` and on, `tombstones`. Series are read in the
//! order of the index, their samples from the chunks it names; deleted samples are left out. Every checksum
//! that the format has is verified before the bytes are trusted. Damaged or hostile files are an error that
//! names the file and the offset, never a panic, and take memory within named bounds.
//!
//! Not here: postings of a foreign index (an import reads everything), write-ahead logs,
//! and where blocks come from. Bytes: Prometheus `tsdb/docs/format`; `docs/formats/tsdb.md` says which parts are read
//! and written.
//!
//! Read in this order: [`TsdbMeta`], `bits`, `chunk`, `aggregates`, `segments`, `index`, [`BlockTombstones`], [`TsdbBlock`], [`BlockWriter`].

mod aggregates;
mod bits;
mod block;
mod chunk;
mod error;
mod index;
mod meta;
mod segments;
mod tombstones;
mod write;

#[cfg(test)]
mod tests;

pub use aggregates::AggregateChunk;
pub use block::{SeriesCursor, TsdbBlock};
pub use chunk::{ChunkEncoding, TsdbChunk, decode, decode_counter, encode, runs};
pub use error::{ChunkDecodeError, TsdbError};
pub use index::{ChunkRef, SeriesEntry};
pub use meta::{META_FILE, ThanosDownsample, ThanosFile, ThanosMeta, TsdbCompaction, TsdbMeta, TsdbStats};
pub use tombstones::{BlockTombstones, TOMBSTONES_FILE};
pub use write::{BlockWriter, WrittenBlock};
