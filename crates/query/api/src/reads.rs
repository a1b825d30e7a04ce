//! The endpoints that return stored data: results of queries (`query`), labels and series (`labels`, `search`), `exemplars`, and
//! samples for other servers (`federate`, `read`).

pub(crate) mod exemplars;
pub(crate) mod federate;
pub(crate) mod labels;
pub(crate) mod query;
pub(crate) mod read;
pub(crate) mod search;
