//! The append batch: one columnar unit on the wire, in the log and at apply.
//!
//! A batch declares series by their labels, carries samples of declared series and of series known by their
//! ref, floats or native histograms, exemplars, and metadata of metric families. The same bytes are the message
//! to a shard's leader, the payload of a log entry and the input of apply, so they are encoded once and checked
//! once per replica. The bytes are specified in `docs/formats/batch.md`.
//!
//! Life cycle: 1. a writer fills a [`BatchBuilder`]; 2. the leader proposes the bytes; 3. every replica reads them with
//! [`AppendBatch::decode`] and applies them; 4. the [`BatchOutcome`] goes back to the writer.
//!
//! Batches are compressed by [`pack`] for the request to the leader, and by [`pack_entry`] in the log.
//!
//! Invariants: decoding never panics and takes memory in proportion to its input, whatever the input; the order of
//! samples is kept.
//!
//! Not here: checksums (the log and the transport have their own), and the rules of apply.

mod builder;
mod error;
mod known;
mod outcome;
pub mod owners;
mod packed;
mod reader;
mod screened;
mod senders;

#[cfg(test)]
mod tests;

pub use builder::BatchBuilder;
pub use error::BatchError;
pub use known::KnownRefs;
pub use outcome::{BatchOutcome, ExistingSample, RefusalKind};
pub use packed::{BaseSamples, PACKED_BYTES, pack, pack_all, pack_entry, unpack, unpack_all, unpack_entry};
pub use reader::{
    AppendBatch, BATCH_BYTES_MAX, BatchExemplar, BatchSample, DeltaOrigin, SeriesSlot, WideSample,
};
pub use screened::ScreenedBatch;
pub use senders::{QUEUE_LAG_MS_MAX, SOURCE_SILENCE_MS_MAX, SampleSender, SeriesSource};

/// How often writers send metadata again that has not changed. Each repetition takes room in the log.
pub const METADATA_REPEAT_MS: i64 = 4 * 3_600_000;
/// How long metadata is kept after it was last sent.
pub const METADATA_LIFETIME_MS: i64 = 3 * METADATA_REPEAT_MS;
