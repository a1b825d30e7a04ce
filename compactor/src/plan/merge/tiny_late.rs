//! Decides when tiny blocks of late samples stay beside the large blocks that they overlap.
//!
//! A sender that repeats one old sample causes a late block every half hour, and merging each at once would write the block of a whole
//! day each time. So they wait, and one merge takes all of them. Readers handle the overlap in the meantime.
//!
//! A late block must not be written again without the blocks that it overlaps. Of two values for one time, readers take the one from
//! the block with the lower name, and a new name would make the late value win.

use cluster::{BlockEntry, Catalogue};
use model::{BlockMeta, TimestampMs};

use super::{MergeRules, RETENTION_PART, overlapping};

/// Late blocks are tiny while the blocks that they overlap have this many times their samples.
const TINY_PART: u64 = 100;
/// The longest wait in block durations: a day, which is the default out-of-order window.
const WAIT_WINDOWS: i64 = 12;
/// This many late blocks are merged at once, since a query reads each. One repeated sample makes 48 in a day.
pub(super) const WAITING_BLOCKS_MAX: usize = 64;

/// The rule by which late blocks wait.
pub(super) struct LateWait<'a> {
    catalogue: &'a Catalogue,
    /// The end of the newest block, which stands for the present, as in retention.
    newest_ms: TimestampMs,
    /// Downsampling waits for the merge, and retention for downsampling, so this is at most a tenth of the retention.
    wait_ms: i64,
}

impl<'a> LateWait<'a> {
    pub(super) fn new(catalogue: &'a Catalogue, rules: MergeRules) -> Self {
        let retention_ms = rules.retention.for_resolution(0).unwrap_or(i64::MAX);
        let wait_ms = rules.block_duration_ms.saturating_mul(WAIT_WINDOWS).min(retention_ms / RETENTION_PART);
        Self { catalogue, newest_ms: catalogue.age_reference_ms(TimestampMs::MAX), wait_ms }
    }

    /// Returns whether a group of overlapping blocks, sorted by start, is left unmerged for now.
    pub(super) fn applies_to(&self, group: &[&BlockMeta]) -> bool {
        let (late, others): (Vec<&BlockMeta>, Vec<&BlockMeta>) =
            group.iter().copied().partition(|meta| meta.late_cut_ms().is_some());
        let count_samples =
            |blocks: &[&BlockMeta]| blocks.iter().map(|meta| meta.samples).fold(0, u64::saturating_add);
        late.len() < WAITING_BLOCKS_MAX
            && count_samples(&late).saturating_mul(TINY_PART) <= count_samples(&others)
            && overlapping(&others).is_empty()
            && late.iter().all(|meta| self.catalogue.get(meta.id).is_some_and(|entry| self.can_wait(entry)))
    }

    /// Returns whether a late block is recent, and no other job wants it: a downsampling, or a rewrite for a delete or a retention rule.
    fn can_wait(&self, entry: &BlockEntry) -> bool {
        let is_recent = entry
            .meta
            .late_cut_ms()
            .is_some_and(|cut_ms| self.newest_ms < cut_ms.saturating_add(self.wait_ms));
        let age_ms = self.newest_ms.ms_since(entry.meta.range.end);
        let has_expired_series = self.catalogue.selector_retention().is_some_and(|retention| {
            retention.series_in(entry).any(|(rule, series)| series > 0 && rule.ends_within(age_ms))
        });
        is_recent && !entry.is_late && entry.deletes.is_empty() && !has_expired_series
    }
}

/// Returns whether merging a window would take only a part of a waiting group, or nothing but that group. A merge that
/// takes the whole group and other blocks too is fine, since the group then costs nothing extra.
pub(super) fn disturbs(window: &[&BlockMeta], waiting: &[&BlockMeta]) -> bool {
    let taken = waiting.iter().filter(|meta| window.iter().any(|other| other.id == meta.id)).count();
    taken > 0 && (taken < waiting.len() || taken == window.len())
}
