//! The local cluster, as one query reads it. Each module imports only those that are named before it.
//!
//! 1. `view` pins a version of the catalogue.
//! 2. `late` finds the heads with late samples, `families` the shards that were split, and `kept` the blocks that heads can
//!    answer for.
//! 3. `fetch` asks the heads and blocks of a plan, through `crate::data_nodes`.
//! 4. `intervals` selects series in the right resolutions, `labels` lists labels, and `heads` reads what only heads have.
//! 5. `changes` tells the result cache what has changed, and `pushdown` lets ingesters and gateways evaluate parts of a query.
//! 6. `queryable` offers all that to the engine.

mod changes;
mod families;
mod fetch;
mod forms;
mod heads;
mod intervals;
mod kept;
mod labels;
pub(crate) mod late;
pub(crate) mod merge;
mod pushdown;
pub(crate) mod queryable;
pub(crate) mod view;
