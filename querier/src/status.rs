//! What the API reports beside samples: the cluster (`overview`, `limits`, `retention`), its `rules` and `targets`, those of all
//! clusters (`pages`), and which metrics are read (`usage_sender`).

mod limits;
pub(crate) mod overview;
pub(crate) mod pages;
mod reports;
pub(crate) mod retention;
pub(crate) mod rules;
pub(crate) mod targets;
pub(crate) mod usage_sender;
