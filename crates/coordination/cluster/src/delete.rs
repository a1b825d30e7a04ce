//! Requests to delete samples: what they select, and their life until no block holds such a sample.
//!
//! Life cycle:
//! 1. the catalogue opens the request, and each shard's leader copies the matching samples of its head. Then
//!    each shard's log records the order as an entry; the head masks its samples. Blocks cut before that index hold the samples
//!    as they were before the delete;
//! 2. the catalogue records the order with the indices of all shards ([`crate::ControlCommand::RequestDelete`]) and adds a note
//!    to every block cut before; it waits for windows that are frozen but not published yet;
//! 3. readers of a block omit the samples in its notes; once the request is final, merges remove them for good. Other notes
//!    move on to the output. Until then it can be cancelled;
//! 4. the request is finished when it is final, no block has a note of it and no frozen window is awaited.
//!
//! Not here: which samples a selector means (`selection`), and when a block is rewritten (the compactor's planner).

use std::collections::BTreeMap;
use std::fmt;

use model::{BlockId, BlockMeta, MatchOp, Matcher, ShardId, TimeRange, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::error::{FormatError, InvalidDelete, decode_json};

/// Maximum number of unfinished requests.
pub const DELETES_MAX: usize = 1000;
/// Maximum number of notes, each of one request at one block.
pub const DELETE_NOTES_MAX: usize = 1_000_000;
/// Maximum bytes of one request's selectors, as text.
pub const DELETE_SELECTORS_BYTES_MAX: usize = 16 << 10;
/// Number of finished requests that are remembered, so that a late repetition does not delete newer samples.
pub(crate) const DELETES_REMEMBERED_MAX: usize = 1000;

/// Id of a request: random, chosen by the node that accepted it, so that every step can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct DeleteId(pub u128);

impl fmt::Display for DeleteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl From<DeleteId> for String {
    fn from(id: DeleteId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for DeleteId {
    type Error = InvalidDelete;

    fn try_from(text: String) -> Result<Self, InvalidDelete> {
        let id = u128::from_str_radix(&text, 16).ok().filter(|_| text.len() == 32);
        id.map(Self).ok_or(InvalidDelete::Id(text))
    }
}

/// A matcher in stored form, as text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MatcherText {
    /// Name of the label.
    pub name: String,
    /// `=`, `!=`, `=~` or `!~`.
    pub op: String,
    /// Value or regular expression.
    pub value: String,
}

impl From<&Matcher> for MatcherText {
    fn from(matcher: &Matcher) -> Self {
        let name = matcher.name.to_string();
        let value = matcher.value.to_string();
        Self { name, op: matcher.op.as_str().to_owned(), value }
    }
}

impl MatcherText {
    /// Returns the matcher.
    ///
    /// # Errors
    /// If the operator is unknown or the pattern does not compile.
    pub fn compile(&self) -> Result<Matcher, InvalidDelete> {
        let all = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];
        let op = all.into_iter().find(|op| op.as_str() == self.op);
        let op = op.ok_or_else(|| InvalidDelete::Operator(self.op.clone()))?;
        Ok(Matcher::new(op, self.name.as_str(), self.value.as_str())?)
    }
}

/// Returns a selector in PromQL.
pub(crate) fn selector_text(matchers: &[MatcherText]) -> String {
    let matcher = |MatcherText { name, op, value }: &MatcherText| format!("{name}{op}{value:?}");
    format!("{{{}}}", matchers.iter().map(matcher).collect::<Vec<_>>().join(","))
}

/// The cluster's labels when a delete was requested. A later change must not alter which series it means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteLabels {
    /// The external labels.
    pub external: BTreeMap<String, String>,
    /// See [`crate::EarlierLabels::former`].
    pub former: Vec<(String, String)>,
}

/// The samples to delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteOrder {
    /// Unique id of the request.
    pub id: DeleteId,
    /// Selects series that satisfy all matchers of at least one selector, including external labels.
    pub selectors: Vec<Vec<MatcherText>>,
    /// The labels that the selectors refer to; `None` for those that the cluster was bootstrapped with. Level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<DeleteLabels>,
    /// First millisecond, inclusive.
    pub start_ms: TimestampMs,
    /// Last millisecond, inclusive.
    pub end_ms: TimestampMs,
}

impl DeleteOrder {
    /// Encodes the order as JSON, like commands.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts and numbers")
    }

    /// Decodes an order.
    ///
    /// # Errors
    /// [`FormatError::Malformed`] if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode_json(bytes, "a delete order")
    }

    /// Returns the time range of the deleted samples.
    pub fn range(&self) -> TimeRange {
        TimeRange::new(self.start_ms, self.end_ms)
    }

    /// Returns the selectors.
    ///
    /// # Errors
    /// As [`MatcherText::compile`].
    pub fn compile(&self) -> Result<Vec<Vec<Matcher>>, InvalidDelete> {
        let selector = |matchers: &Vec<MatcherText>| matchers.iter().map(MatcherText::compile).collect();
        self.selectors.iter().map(selector).collect()
    }

    /// Returns whether a selector is one of the usual ways to write "every series".
    pub(crate) fn selects_all_series(&self) -> bool {
        let is_always_true = |matcher: &MatcherText| {
            matches!(
                (&*matcher.name, &*matcher.op, &*matcher.value),
                (_, "=~", ".*") | ("__name__", "=~", ".+") | ("__name__", "!=", "")
            )
        };
        self.selectors.iter().any(|matchers| matchers.iter().all(is_always_true))
    }

    /// Returns the selectors in PromQL.
    pub fn selector_texts(&self) -> Vec<String> {
        self.selectors.iter().map(|matchers| selector_text(matchers)).collect()
    }

    pub(crate) fn selectors_bytes(&self) -> usize {
        let text = |matcher: &MatcherText| matcher.name.len() + matcher.op.len() + matcher.value.len();
        self.selectors.iter().flatten().map(text).sum()
    }

    /// Checks the order itself.
    ///
    /// # Errors
    /// If its selectors do not compile or are too long.
    pub fn check(&self) -> Result<(), InvalidDelete> {
        let bytes = self.selectors_bytes();
        if bytes > DELETE_SELECTORS_BYTES_MAX {
            return Err(InvalidDelete::TooLong(bytes));
        }
        self.compile().map(drop)
    }
}

/// Position of a delete in a shard's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardDelete {
    /// Shard of the log.
    pub shard: ShardId,
    /// Index of the entry: blocks cut before it still hold the samples.
    pub index: u64,
    /// End (exclusive, ms) of a window that was frozen at that time and may not be published yet.
    pub frozen_until_ms: Option<TimestampMs>,
    /// End (exclusive, ms) of the windows that were published before the delete began. After a recovery their blocks
    /// have indexes of a lost log, which cannot be compared with `index`. Level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub published_until_ms: Option<TimestampMs>,
}

impl ShardDelete {
    /// Returns whether a block of the shard has samples that were cut before the delete.
    pub(crate) fn follows(&self, meta: &BlockMeta) -> bool {
        meta.cut_index < self.index || self.published_until_ms.is_some_and(|end_ms| meta.range.start < end_ms)
    }
}

/// An unfinished request, which concerns, or will concern, some block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRequest {
    /// Samples to delete.
    pub order: DeleteOrder,
    /// Wall clock of the proposer, ms.
    pub at_ms: TimestampMs,
    /// Whether blocks are rewritten even if the request deletes only a few of their samples.
    #[serde(default)]
    pub clean: bool,
    /// Whether it can still be cancelled; no job removes its samples meanwhile. Level 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_undoable: bool,
    /// Whether some shard may not have applied it yet; no block has a note of it then. Level 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_open: bool,
    /// The name of what takes the place of the samples. A cancel then deletes that in turn. Level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<String>,
    /// Shards with a window that was frozen before the delete and is not published yet: index of the delete, end of the
    /// window.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) awaits: BTreeMap<ShardId, (u64, TimestampMs)>,
}

impl DeleteRequest {
    pub(crate) fn new(order: DeleteOrder, at_ms: TimestampMs) -> Self {
        Self {
            order,
            at_ms,
            clean: false,
            is_undoable: false,
            is_open: false,
            replaced_by: None,
            awaits: BTreeMap::new(),
        }
    }

    /// Returns whether a block published now was cut before the delete.
    pub(crate) fn concerns_published(&self, meta: &BlockMeta) -> bool {
        let cut_before = self.awaits.get(&meta.shard).is_some_and(|(index, _)| meta.cut_index < *index);
        cut_before && meta.range.overlaps(&self.order.range())
    }
}

/// A delete that a job applies to its inputs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobDelete {
    /// Samples to delete.
    pub order: DeleteOrder,
    /// Inputs to which it applies, ascending; the others were cut after the delete.
    pub inputs: Vec<BlockId>,
}

/// Number of samples that a request deletes in a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteAssessment {
    /// Block that was searched.
    pub block: BlockId,
    /// Request that deletes the samples.
    pub delete: DeleteId,
    /// Upper bound of the number; 0 means none.
    pub samples: u64,
}
