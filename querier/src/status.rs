//! What the API reports beside samples: the cluster (`overview`, `limits`, `retention`), its `rules`, `alarms` and `targets`, those of all
//! clusters (`pages`), and which metrics are read (`usage_sender`).

pub(crate) mod alarms;
mod limits;
pub(crate) mod overview;
pub(crate) mod pages;
mod reports;
pub(crate) mod retention;
pub(crate) mod rules;
pub(crate) mod targets;
pub(crate) mod usage_sender;
