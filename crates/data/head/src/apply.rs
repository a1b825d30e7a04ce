//! The further rules and the results of applying a batch. The basic rules are in `state::append`.
//!
//! - `bases` gives a packed batch the samples that its values refer to.
//! - `strict` has the rules that a log entry switches on. `deltas` adds deltas to their totals, and `recent_deltas` knows their retries.
//! - `senders` decides among several senders of one series.
//! - `handoff` passes samples from before the last cut on to the late head.
//! - `journal` and `batch_metrics` tell the shard what a batch has stored.

mod bases;
pub(crate) mod batch_metrics;
pub(crate) mod deltas;
pub(crate) mod handoff;
pub(crate) mod journal;
pub(crate) mod recent_deltas;
pub(crate) mod senders;
mod strict;
