//! Parses the exposition formats of targets, and relabels.
//!
//! - [`parser`] reads all formats without copying: entries borrow from the body, and the labels of a sample are
//!   put together only when the caller asks for them. Each series has a key of bytes, for a cache.
//! - [`mod@format`] detects the format of a response, and asks for formats.
//! - [`classic`] turns the series of a classic histogram into a native one with custom buckets.
//! - [`mod@relabel`] applies relabeling rules.
//! - [`mod@write`] writes the classic text format.
//! - [`lint`] reports bad practices in an exposition.
//!
//! Not here: HTTP, targets, schedules (the scraper), configuration files (`config`). Any bytes give entries or
//! an error that names the position, never a panic.

pub mod classic;
mod entry;
mod error;
mod float;
pub mod format;
pub mod limits;
pub mod lint;
pub mod parser;
mod part;
mod protobuf;
mod quote;
pub mod relabel;
mod text;
pub mod write;

#[cfg(test)]
mod tests;

pub use entry::{ExposedSample, ExpositionEntry, SampleExemplar};
pub use error::{ParseError, ParsePosition};
pub use format::{ContentTypeError, ExpositionFormat, accept_header};
pub use parser::{CreatedLines, ExpositionParser, HistogramForm};
pub use relabel::{RelabelResult, RelabelStep, relabel, relabel_steps};
