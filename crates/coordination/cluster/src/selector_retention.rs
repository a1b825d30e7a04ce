//! Retention by selector: rules that keep some series for less time than their blocks (`docs/design/deletes.md#retention-rules`).
//!
//! Life cycle:
//! 1. the compactor with the retention lease sets the rules; they remove nothing for a day;
//! 2. compactors count the series of each rule in each block. The counts are the preview, and say which blocks to rewrite;
//! 3. when a whole block is older than a rule, a job rewrites it without that rule's series. The input stays for the undo window;
//! 4. any change of the rules activates those inputs again, and starts at 1.
//!
//! Not here: matching series (the compactor), and the changes to the catalogue (`catalogue/expiry.rs`).

use model::time::format_duration_ms;
use model::{TimeRange, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::delete::{DeleteId, DeleteLabels, DeleteOrder, MatcherText, selector_text};
use crate::{BlockEntry, BlockState, Catalogue};

/// How long the series of a selector are kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelectorRule {
    /// A series must satisfy all of them, external labels included; none selects every series.
    pub matchers: Vec<MatcherText>,
    /// In ms; `None` for as long as their blocks.
    pub keep_ms: Option<i64>,
}

/// The rules in force. A series belongs to the first rule that selects it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelectorRetention {
    /// At least one.
    pub rules: Vec<SelectorRule>,
    /// As [`DeleteOrder::labels`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<DeleteLabels>,
    /// Version of the control state that set the rules. Counts and jobs name it, so that none outlives them.
    pub version: u64,
    /// Nothing is removed before this time.
    pub from_ms: TimestampMs,
}

/// The series that a job removes from its one input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiryOrder {
    /// See [`SelectorRetention::version`].
    pub version: u64,
    /// Those of the rules that keep series for this long or less, ms.
    pub keep_ms: i64,
}

/// The samples of one rule in all blocks, estimated from its share of each block's series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleSamples {
    /// In active blocks.
    pub stored: u64,
    /// Those of `stored` whose blocks are older than the rule.
    pub due: u64,
    /// Removed, and brought back by a change of the rules.
    pub undoable: u64,
}

/// What the rules will remove, and have removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiryProgress {
    /// In the order of the rules.
    pub rules: Vec<RuleSamples>,
    /// Intact blocks that `rules` does not include yet.
    pub blocks_uncounted: usize,
    /// Intact blocks with series to remove.
    pub blocks_due: usize,
    /// Damaged blocks that may have series to remove. No job reads them.
    pub blocks_damaged: usize,
    /// Inputs of rewrites that stay for the undo window.
    pub blocks_undoable: usize,
}

impl SelectorRule {
    /// Returns the selector in PromQL.
    pub fn selector_text(&self) -> String {
        selector_text(&self.matchers)
    }

    /// Returns `keep` as in the configuration, where zero means no limit.
    pub fn keep_text(&self) -> String {
        self.keep_ms.map_or_else(|| "0d".to_owned(), |ms| format_duration_ms(ms.max(0) as u64))
    }

    /// Returns whether the rule keeps series for at most this long (ms).
    pub fn ends_within(&self, age_ms: i64) -> bool {
        self.keep_ms.is_some_and(|keep_ms| keep_ms <= age_ms)
    }
}

impl SelectorRetention {
    /// How long changed rules wait: time to read the preview before all old blocks are rewritten.
    pub const WAIT_MS: i64 = 86_400_000;

    /// Returns a delete of all series that a rule's selector matches, so that rules and deletes match series alike.
    pub fn as_delete(&self, rule: &SelectorRule) -> DeleteOrder {
        DeleteOrder {
            id: DeleteId(0),
            selectors: vec![rule.matchers.clone()],
            labels: self.labels.clone(),
            start_ms: TimeRange::ALL.start,
            end_ms: TimeRange::ALL.end,
        }
    }

    /// Returns each rule with its number of series in a block; nothing if the block is not counted.
    pub fn series_in<'a>(&'a self, entry: &'a BlockEntry) -> impl Iterator<Item = (&'a SelectorRule, u64)> {
        self.rules.iter().zip(entry.series_by_rule.iter().flatten().copied())
    }

    /// Returns how many series of a block belong to rules that end within an age (ms).
    pub fn series_within(&self, entry: &BlockEntry, age_ms: i64) -> u64 {
        self.series_in(entry).filter(|(rule, _)| rule.ends_within(age_ms)).map(|(_, series)| series).sum()
    }

    /// Sums up the counts of all blocks, whether or not the rules still wait.
    pub fn progress(&self, catalogue: &Catalogue, now_ms: TimestampMs) -> ExpiryProgress {
        let until_ms = catalogue.age_reference_ms(now_ms);
        let rules = vec![RuleSamples::default(); self.rules.len()];
        let mut progress = ExpiryProgress { rules, ..ExpiryProgress::default() };
        for entry in catalogue.iter() {
            let shares = self.series_in(entry).map(|(rule, series)| (rule, samples_of(entry, series)));
            let shares = progress.rules.iter_mut().zip(shares);
            if let Some(keep_ms) = entry.expired_keep_ms() {
                let removed = shares.filter(|(_, (rule, _))| rule.ends_within(keep_ms));
                removed.for_each(|(sum, (_, samples))| sum.undoable += samples);
                progress.blocks_undoable += 1;
            } else if entry.state == BlockState::Active {
                let age_ms = until_ms.ms_since(entry.meta.range.end);
                for (sum, (rule, samples)) in shares {
                    sum.stored += samples;
                    sum.due += if rule.ends_within(age_ms) { samples } else { 0 };
                }
                let is_uncounted = entry.series_by_rule.is_none();
                let is_due = self.series_within(entry, age_ms) > 0;
                if entry.quarantined.is_some() {
                    progress.blocks_damaged += usize::from(is_uncounted || is_due);
                } else {
                    progress.blocks_uncounted += usize::from(is_uncounted);
                    progress.blocks_due += usize::from(is_due);
                }
            }
        }
        progress
    }
}

/// Estimates the samples of some of a block's series; 0 only for none.
fn samples_of(entry: &BlockEntry, series: u64) -> u64 {
    let all = u128::from(entry.meta.series.max(1));
    (u128::from(entry.meta.samples) * u128::from(series)).div_ceil(all) as u64
}
