//! What the API reports beside samples: the cluster (`overview`, `limits`, `retention`), its `rules`, `alarms` and `targets`, those of all
//! clusters (`pages`), which of those answer (`entry_check`), and which metrics are read (`usage_sender`).

pub(crate) mod alarms;
pub(crate) mod entry_check;
mod limits;
pub(crate) mod overview;
pub(crate) mod pages;
pub(crate) mod recorded_drops;
mod reports;
pub(crate) mod retention;
pub(crate) mod rules;
pub(crate) mod targets;
pub(crate) mod usage_of_cluster;
pub(crate) mod usage_sender;
