//! The queries that an operator has blocked through the API, for all queriers.

use serde::{Deserialize, Serialize};

/// The maximum number of blocks: every member holds them all.
pub const QUERY_BLOCKS_MAX: usize = 100;
/// The longest block, its texts together.
pub const QUERY_BLOCK_BYTES_MAX: usize = 8192;

/// Queries that are refused. Its pattern, dashboard and panel identify it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryBlock {
    /// The text of a query, or a regular expression. With a dashboard it may be empty, for any query.
    pub pattern: String,
    /// Whether the pattern is a regular expression for the whole text.
    pub is_regex: bool,
    /// What the sender is told.
    pub reason: String,
    /// Blocks only the queries of this tenant.
    pub tenant: Option<String>,
    /// Whether the queries of rules are refused too.
    pub includes_rules: bool,
    /// Blocks only the queries of this Grafana dashboard. Level 8.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub dashboard: String,
    /// Blocks only those of this panel of the dashboard. Level 8.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub panel: String,
}

impl QueryBlock {
    /// Returns what identifies it: its pattern, dashboard and panel.
    pub fn key(&self) -> [&str; 3] {
        [&self.pattern, &self.dashboard, &self.panel]
    }

    pub(crate) fn text_bytes(&self) -> usize {
        self.key().map(str::len).iter().sum::<usize>()
            + self.reason.len()
            + self.tenant.as_ref().map_or(0, String::len)
    }
}
