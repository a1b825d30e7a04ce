//! Samples as a table with one row for each, for data frames and SQL engines: Arrow record batches, written as an IPC stream
//! or as Parquet. It is not a block, and Norn stores nothing in this form.
//!
//! A [`TableLayout`] names the columns. A [`TableWriter`] gathers rows in a batch (`batch`, with `labels` and `histograms`), and
//! encodes each full one (`encoder`). [`ArrowStream`] reads a stream that a server wrote. No type of Arrow leaves this crate.
//!
//! The columns are specified in `docs/data-frames.md`.

mod batch;
mod encoder;
mod error;
mod histograms;
mod labels;
mod layout;
mod stream;
#[cfg(test)]
mod tests;
mod writer;

pub use batch::{BATCH_BYTES, IntervalTotals, TableRow};
pub use encoder::TableFormat;
pub use error::TableError;
pub use histograms::histogram_value;
pub use layout::{LABEL_COLUMNS_MAX, TableLayout};
pub use stream::ArrowStream;
pub use writer::{TableMetadata, TableWriter, text_stream};

/// The media type of an Arrow IPC stream.
pub const ARROW_MEDIA_TYPE: &str = "application/vnd.apache.arrow.stream";
