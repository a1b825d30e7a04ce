//! Limits the series of a shard by their number, and by the memory of its ingesters.
//!
//! All replicas of a shard must accept the same samples, but each measures a different amount of memory. So samples are refused
//! in one of two places.
//!
//! **When an entry is applied**, by limits that are in the log themselves:
//!
//! 1. The control leader puts the configured limits into the control state, and [`memory`] reports there that a node's heads are full.
//! 2. [`limiter`] copies both into the log of each shard. From that entry on, every replica's head refuses the same new series.
//! 3. [`series_use`] tells the senders why, and shows who has how many series.
//!
//! **Before a batch reaches the log**, by what the leader measures at that moment:
//!
//! 1. [`room`] says how short of memory the heads are, and which metrics have grown most.
//! 2. [`screen`] takes out of the batch what does not fit. Followers never see that part, so they need not agree.

pub(crate) mod limiter;
pub(crate) mod memory;
pub(crate) mod metrics;
pub(crate) mod room;
pub(crate) mod screen;
pub(crate) mod series_use;
