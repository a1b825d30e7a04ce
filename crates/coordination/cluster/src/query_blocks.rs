//! The queries that an operator has blocked through the API, for all queriers.

use serde::{Deserialize, Serialize};

/// The maximum number of blocks: every member holds them all.
pub const QUERY_BLOCKS_MAX: usize = 100;
/// The longest block, its texts together.
pub const QUERY_BLOCK_BYTES_MAX: usize = 8192;

/// Queries that are refused. The pattern identifies it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryBlock {
    /// The text of a query, or a regular expression.
    pub pattern: String,
    /// Whether the pattern is a regular expression for the whole text.
    pub is_regex: bool,
    /// What the sender is told.
    pub reason: String,
    /// Blocks only the queries of this tenant.
    pub tenant: Option<String>,
    /// Whether the queries of rules are refused too.
    pub includes_rules: bool,
}

impl QueryBlock {
    pub(crate) fn text_bytes(&self) -> usize {
        self.pattern.len() + self.reason.len() + self.tenant.as_ref().map_or(0, String::len)
    }
}
