//! The endpoints by which an operator changes something: deletes of series (`tsdb`, `deletes`) and `blocked_queries`. `mimir` refuses
//! what only Mimir's administration offers.

pub(crate) mod blocked_queries;
pub(crate) mod deletes;
pub(crate) mod mimir;
pub(crate) mod tsdb;
