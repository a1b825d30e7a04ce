//! Finds out where the input of rules is incomplete: `gaps` in all data, `failed_recordings`, `late_input` and `missing_metrics`.
//!
//! The first two hold alerts, and the crate `alerts` decides what a gap means for each. The others only show in a group's status.

pub(crate) mod failed_recordings;
pub(crate) mod gaps;
pub(crate) mod late_input;
pub(crate) mod missing_metrics;
