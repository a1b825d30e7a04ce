//! Retention by selector in the catalogue: setting the rules, the counts of blocks, and the inputs that are kept for an undo.
//!
//! Invariant: every count, and every input that is kept for an undo, belongs to the rules in force.

use model::time::format_duration_ms;

use super::*;
use crate::delete::DeleteLabels;
use crate::selector_retention::{ExpiryOrder, SelectorRule};
use crate::state::StateError;

impl Catalogue {
    /// Returns the retention rules in force; `None` without rules.
    pub fn selector_retention(&self) -> Option<&SelectorRetention> {
        self.selector_retention.as_deref()
    }

    /// Returns whether these rules are in force, with these external labels.
    pub fn has_selector_rules(&self, rules: &[SelectorRule], labels: Option<&DeleteLabels>) -> bool {
        let in_force = self.selector_retention();
        in_force.map_or(rules.is_empty(), |set| set.rules == rules && set.labels.as_ref() == labels)
    }

    /// Replaces the rules, and undoes what the earlier ones removed. Repeating it changes nothing.
    pub(crate) fn set_selector_rules(
        &mut self,
        rules: Vec<SelectorRule>,
        labels: Option<DeleteLabels>,
        from_ms: TimestampMs,
        version: u64,
    ) {
        if self.has_selector_rules(&rules, labels.as_ref()) {
            return;
        }
        self.selector_retention =
            (!rules.is_empty()).then(|| Arc::new(SelectorRetention { rules, labels, version, from_ms }));
        let mut restored = Vec::new();
        for entry in self.blocks.matching_mut(|entry| entry.series_by_rule.is_some()) {
            let entry = Arc::make_mut(entry);
            entry.series_by_rule = None;
            if entry.expired_keep_ms().is_some() {
                entry.kept_for = None;
                entry.is_retired = true;
                // Coarser blocks may have been made or rewritten without its series since.
                entry.is_late = true;
                restored.push(entry.meta.id);
            }
        }
        self.restorations += u64::from(!restored.is_empty());
        // They overlap what was written from them; the merge of overlaps removes the duplicates.
        self.revive(&restored);
    }

    /// Ends the wait of the rules of a version.
    pub(crate) fn start_selector_rules(
        &mut self,
        version: u64,
        at_ms: TimestampMs,
    ) -> Result<(), StateError> {
        let Some(set) = self.selector_retention.as_mut().filter(|set| set.version == version) else {
            let text = "the retention rules have changed meanwhile: check their preview again";
            return Err(StateError::Conflict(text.to_owned()));
        };
        Arc::make_mut(set).from_ms = set.from_ms.min(at_ms);
        Ok(())
    }

    /// Records the series of each rule in a block. Ignores counts for other rules.
    pub(crate) fn count_series(&mut self, block: BlockId, version: u64, series: Vec<u64>) {
        let fits = |set: &SelectorRetention| set.version == version && set.rules.len() == series.len();
        if self.selector_retention().is_some_and(fits)
            && let Some(entry) = self.blocks.get_mut(&block)
        {
            Arc::make_mut(entry).series_by_rule = Some(series);
        }
    }

    /// Returns why a job must not remove series, if so.
    pub(super) fn check_expiry(&self, order: &JobOrder) -> Result<(), String> {
        let Some(ExpiryOrder { version, .. }) = order.expiry else { return Ok(()) };
        if self.selector_retention().is_none_or(|set| set.version != version) {
            return Err("the retention rules have changed".to_owned());
        }
        let is_counted = |id: &BlockId| self.get(*id).is_some_and(|entry| entry.series_by_rule.is_some());
        match (&order.inputs[..], order.downsample) {
            ([input], None) if is_counted(input) => Ok(()),
            _ => Err("a job for retention rules must rewrite one counted block".to_owned()),
        }
    }

    /// Takes the input of a rewrite away from queries like retention does, but only a change of the rules brings it back.
    pub(super) fn keep_expired(&mut self, id: BlockId, keep_ms: i64, at_ms: TimestampMs, version: u64) {
        let keep = format_duration_ms(keep_ms.max(0) as u64);
        let reason = format!("rewritten without the series that retention rules keep for {keep} or less");
        self.retire_rewritten(&[id], at_ms, &reason, version);
        let entry = Arc::make_mut(self.blocks.get_mut(&id).expect("the commit checked its input"));
        entry.is_retired = false;
        entry.kept_for = Some(KeepReason::Expired { keep_ms });
    }
}
