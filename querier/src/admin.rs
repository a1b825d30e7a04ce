//! What the admin API changes: it deletes series (`deletes`) and blocks queries (`query_blocks`).

pub(crate) mod deletes;
pub(crate) mod query_blocks;
