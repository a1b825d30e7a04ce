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
//! Read in this order, after `head`, which has the calls of its owner:
//!
//! | module | job |
//! |---|---|
//! | `state` | everything that a head holds, and in `state::append` the rules by which a sample enters it |
//! | `apply` | the further rules and the results of applying a batch |
//! | `series` | the samples of one series, and the files of sealed chunks |
//! | `index` | which series have a label, or match a selector |
//! | `limits` | which new series are refused, and which series use up a limit |
//! | `read` | what queries, blocks and deletes read while the head changes |
//! | `snapshot` | a head as a stream and back |

mod apply;
mod error;
mod head;
mod index;
mod limits;
mod read;
mod series;
mod snapshot;
mod state;

pub use apply::journal::StoredSample;
pub use apply::recent_deltas::RecentDeltas;
pub use error::HeadError;
pub use head::{Head, HeadConfig, HeadMemory, HeadStats};
pub use limits::HeadLimits;
pub use limits::census::MetricGrowth;
pub use limits::makeup::SeriesBreakdown;
pub use read::RESULTS_MAX;
pub use read::activity::ValueActivity;
pub use read::matched::DeletedRanges;
pub use read::sample_times::{SampleTimes, TimesFilter};
pub use read::selection::{HeadSelection, HeadSeries};
pub use read::selection_cache::SelectionCache;
pub use read::series_list::{LABEL_SET_OVERHEAD_BYTES, SeriesList};
pub use series::schedule::ChunkSchedule;
pub use series::spool::SealedFile;
pub use snapshot::HeadDigest;
pub use snapshot::freeze::HeadFreeze;
pub use state::exemplars::ExemplarStats;

#[cfg(test)]
mod tests;
