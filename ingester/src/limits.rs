//! Series limits, apart from the heads that enforce them: how they reach the logs, and how they are reported.
//!
//! 1. The control leader puts the limits of its configuration into the control state (a duty in the crate `control`).
//! 2. [`limiter`] puts a shard's share of them into its log; the head refuses new series from there on.
//! 3. [`memory`] closes all shards here to new series while the heads are at their memory limit.
//! 4. [`series_use`] tracks the number of series per value of the limited label, and explains refusals to senders.
//! 5. [`room`] says how short of memory the heads are, and [`screen`] refuses by that before the log.

pub(crate) mod limiter;
pub(crate) mod memory;
pub(crate) mod metrics;
pub(crate) mod room;
pub(crate) mod screen;
pub(crate) mod series_use;
