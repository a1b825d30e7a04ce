//! The evidence for filling the slots of one outage: when each rule's input is complete, and that nothing was deleted since.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::ControlState;
use config::rules::RuleConfig;
use model::{TimeRange, TimeRanges, TimestampMs};
use service::chain;

use super::GroupCatchUp;
use crate::RulerError;
use crate::endings::ALERT_METRICS;
use crate::load::LoadedGroup;
use crate::query::LiveQueriers;

/// Why each rule of a group cannot be evaluated at some slots.
pub(super) struct OutageEvidence {
    /// The slots that it is about.
    pub(super) slots: TimeRange,
    /// Whether a sender may still deliver what is missing.
    pub(super) is_overdue: bool,
    /// By the index of a rule: slots, and the reason against them.
    objections: Vec<Vec<(TimeRanges, String)>>,
}

impl OutageEvidence {
    pub(super) fn new(group: &LoadedGroup, slots: TimeRange) -> Self {
        Self { slots, is_overdue: false, objections: vec![Vec::new(); group.rules.len()] }
    }

    /// Asks a querier about the input of each recording rule, in an outage that began at the slot `start_ms`.
    ///
    /// # Errors
    /// Only temporary ones. Any other is a reason against its rule.
    pub(super) async fn gather(
        owner: &GroupCatchUp,
        start_ms: TimestampMs,
        slots: TimeRange,
    ) -> Result<Self, RulerError> {
        let group = owner.group();
        let groups = owner.ports.configured.get();
        let mut evidence = Self::new(group, slots);
        let mut answers = BTreeMap::new();
        for index in
            (0..group.rules.len()).filter(|index| matches!(group.rules[*index], RuleConfig::Recording(_)))
        {
            for (source, position) in list_sources(group, index, &groups) {
                let answer = match answers.entry((source.lease(), position)) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => new.insert(evidence.ask(owner, start_ms, source, position).await?),
                };
                evidence.objections[index].push(answer.clone());
            }
        }
        Ok(evidence)
    }

    async fn ask(
        &mut self,
        owner: &GroupCatchUp,
        start_ms: TimestampMs,
        source: &LoadedGroup,
        position: usize,
    ) -> Result<(TimeRanges, String), RulerError> {
        let all_slots = TimeRanges::from_iter([self.slots]);
        if source.inputs.rules[position].metrics.iter().any(|metric| ALERT_METRICS.contains(&metric.as_str()))
        {
            return Ok((all_slots, "it reads alerts, which are not evaluated late".to_owned()));
        }
        let _permit = owner.ports.query_permits.acquire().await.expect("nothing closes the semaphore");
        let queriers =
            LiveQueriers { reads: source.reads, owner: source.owner.clone(), ..owner.queriers.clone() };
        match queriers.check_input(source.rules[position].expr(), owner.group(), start_ms, self.slots).await {
            Ok(response) => {
                self.is_overdue |= response.is_overdue;
                let offset_ms = owner.group().query_offset_ms;
                let spans = response.incomplete.iter();
                let slots =
                    spans.map(|span| TimeRange::from_ms(span.start_ms + offset_ms, span.end_ms + offset_ms));
                Ok((slots.collect(), response.reason))
            }
            Err(error) if error.is_temporary() => Err(error),
            Err(error) => Ok((all_slots, format!("its input cannot be checked: {}", chain(&error)))),
        }
    }

    /// Adds a reason against all rules at some slots.
    pub(super) fn object(&mut self, slots: TimeRange, reason: &str) {
        for objections in &mut self.objections {
            objections.insert(0, (TimeRanges::from_iter([slots]), reason.to_owned()));
        }
    }

    /// Returns why a rule's result at a slot would not be certain, if so.
    pub(super) fn find_objection(&self, rule: usize, slot_ms: TimestampMs) -> Option<&str> {
        self.objections[rule]
            .iter()
            .find(|(slots, _)| slots.contains(slot_ms))
            .map(|(_, reason)| reason.as_str())
    }
}

/// Returns a rule and all recording rules whose results it reads, also through others. A missing result of those can look like an empty
/// one, so their input must be complete too.
fn list_sources<'a>(
    group: &'a LoadedGroup,
    index: usize,
    groups: &'a [Arc<LoadedGroup>],
) -> Vec<(&'a LoadedGroup, usize)> {
    let mut sources = vec![(group, index)];
    let mut metrics: Vec<&String> = group.inputs.rules[index].metrics.iter().collect();
    let mut seen = BTreeSet::new();
    while let Some(metric) = metrics.pop() {
        if !seen.insert(metric) {
            continue;
        }
        // Tenants often record the same names, each from its own series.
        for writer in groups
            .iter()
            .filter(|writer| group.owner.is_none() || writer.owner.is_none() || writer.owner == group.owner)
        {
            for (position, rule) in writer.rules.iter().enumerate() {
                if matches!(rule, RuleConfig::Recording(rule) if rule.record == *metric) {
                    sources.push((writer, position));
                    metrics.extend(&writer.inputs.rules[position].metrics);
                }
            }
        }
    }
    sources
}

/// Returns a number that changes with every delete, and stays when that is cancelled or finished; `None` while one is being applied.
pub(crate) fn read_delete_mark(state: &ControlState) -> Option<u32> {
    let indexes = state.shard_map.shards.keys().map(|shard| state.catalogue.deleted_until_index(*shard));
    state.catalogue.deletes().all(|delete| !delete.is_open).then(|| indexes.sum::<u64>() as u32)
}
