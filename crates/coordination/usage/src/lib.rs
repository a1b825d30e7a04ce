//! Which metrics were read, by whom and when. The bytes are in `docs/formats/usage.md`.
//!
//! 1. A querier notes every selector in its [`UsageLog`], once a day for each reader.
//! 2. It hands the new ones to the control group as [`UsageNotes`], which applies them to the [`UsageState`].
//! 3. [`LastReads`] tells from the state who has read a metric, and when. Where a read may have been lost, it says so.

mod last_reads;
mod log;
mod state;
mod subject;

pub use last_reads::{LastReads, Reading};
pub use log::UsageLog;
pub use state::{LastRead, NotedRead, UsageNotes, UsageState};
pub use subject::ReadSubject;

/// Stands for the tenant where the caller has many or all of them, or there are none.
pub const ALL_TENANTS: &str = "";
/// Begins the reader of a read that is noted for each of a caller's tenants. None of them may see that reader or its selector,
/// which may be about another one.
pub const SEVERAL_TENANTS_PREFIX: &str = "several tenants: ";
/// The maximum number of entries of the state, and of those that wait in a querier.
const ENTRIES_MAX: usize = 200_000;
/// The maximum length of a name, pattern, selector or reader.
const TEXT_BYTES_MAX: usize = 256;
/// The length of a day in milliseconds.
pub const DAY_MS: i64 = 86_400_000;

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
