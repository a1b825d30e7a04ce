//! The head, as an ingester uses it.

mod bases;
mod cardinality;
mod concurrent;
mod delta_origins;
mod deltas;
mod files;
mod freezes;
mod limits;
mod list_memory;
mod matchers;
mod model;
mod replicas;
mod rules;
mod selection_cache;
mod senders;
mod snapshots;
mod strict;
mod support;
