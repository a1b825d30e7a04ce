//! The head: the recent, mutable part of one shard, in memory.
//!
//! One writer applies what the shard's log holds, in log order; any number of readers read concurrently. The
//! head is a function of that order: replicas that applied the same entries answer alike, assign the same refs
//! and cut the same windows, also when one of them was restored from a snapshot between two entries.
//!
//! Life cycle of a window: 1. [`Head::apply`] fills it; 2. [`Head::cut`] freezes it; 3. [`Head::window`] returns
//! its series, from which the block is written; 4. [`Head::drop_published`] drops it, or all but its end, once the
//! block is published. All but 3 are log entries, and so are [`Head::delete`] and [`Head::set_limits`].
//!
//! Readers hold a lock for short steps (resolving matchers and copying chunks take many of them), and never while
//! they decode: the writer waits for one step at most. So a query may see a batch half applied, as it may see a
//! scrape half written; it never sees a sample twice, and never misses one that was applied before it began.
//!
//! Not here: the log, clocks, blocks, and external labels, which belong to the cluster.
//!
//! Read in this order: `state`, `state::append` (the rules) with `strict`, `deltas` and `recent_deltas`, `series` with `schedule`, `chunk_log`, `spool` and `late`, `limits`, `census`, `exemplars`, `slots`, `index` with `postings` and
//! `matching`, `look`, `label_table`, `tombstones`, `selection` with `selected_labels` and `selection_cache`, `read`, `series_list`, `sample_times`, `window`, `handoff`, `journal`, `batch_metrics`, `matched`, `freeze`, `snapshot`.

mod bases;
mod batch_metrics;
mod blocks;
mod cardinality;
mod census;
mod chunk_log;
mod chunk_table;
mod deltas;
mod error;
mod exemplars;
mod exempt;
mod freeze;
mod handoff;
mod head;
mod index;
mod journal;
mod label_table;
mod late;
mod limits;
mod look;
mod makeup;
mod map;
mod matched;
mod matching;
mod metadata;
mod postings;
mod quick;
mod read;
mod recent_deltas;
mod sample_times;
mod schedule;
mod selected_labels;
mod selection;
mod selection_cache;
mod series;
mod series_list;
mod slots;
mod snapshot;
mod spool;
mod state;
mod strict;
mod tombstones;
mod window;

pub use census::MetricGrowth;
pub use error::HeadError;
pub use exemplars::ExemplarStats;
pub use freeze::HeadFreeze;
pub use head::{Head, HeadConfig, HeadMemory, HeadStats};
pub use journal::StoredSample;
pub use limits::HeadLimits;
pub use makeup::SeriesBreakdown;
pub use matched::DeletedRanges;
pub use read::RESULTS_MAX;
pub use recent_deltas::RecentDeltas;
pub use sample_times::{SampleTimes, TimesFilter};
pub use schedule::ChunkSchedule;
pub use selection::{HeadSelection, HeadSeries};
pub use selection_cache::SelectionCache;
pub use series_list::{LABEL_SET_OVERHEAD_BYTES, SeriesList};
pub use snapshot::HeadDigest;
pub use spool::SealedFile;

#[cfg(test)]
mod tests;
