//! What a job leaves out of its inputs: deleted samples, and series that are past their retention rule.

use std::collections::BTreeMap;
use std::sync::Arc;

use block::BlockDeletions;
use cluster::{ControlState, DeleteOrder, ExpiryOrder, JobDelete, SelectorRetention, SelectorRule};
use model::{BlockId, ErrorReason, LabelSet, TimeRange, TimeRanges};
use selection::{DeleteSet, SeriesDelete};

use crate::CompactorError;

/// The samples to leave out of each input of a job.
#[derive(Debug, Default)]
pub(crate) struct JobErase {
    deletes: BTreeMap<BlockId, DeleteSet>,
    /// The rules, and [`ExpiryOrder::keep_ms`].
    expiry: Option<(CompiledRules, i64)>,
}

/// Retention rules with their compiled selectors, in order.
#[derive(Debug)]
pub(crate) struct CompiledRules(Vec<(SelectorRule, SeriesDelete)>);

impl BlockDeletions for JobErase {
    fn erased(&self, block: BlockId, labels: &LabelSet) -> TimeRanges {
        if self.expiry.as_ref().is_some_and(|(rules, keep_ms)| rules.ends_within(labels, *keep_ms)) {
            return std::iter::once(TimeRange::ALL).collect();
        }
        self.deletes.get(&block).map(|deletes| deletes.for_series(labels)).unwrap_or_default()
    }

    fn is_nothing(&self) -> bool {
        self.deletes.is_empty() && self.expiry.is_none()
    }
}

fn compile(state: &ControlState, order: &DeleteOrder) -> Result<Arc<SeriesDelete>, CompactorError> {
    let compiled = session::compile_delete(state, order);
    compiled
        .map(Arc::new)
        .map_err(|error| CompactorError::Delete { id: order.id, reason: ErrorReason::from_cause(error) })
}

impl JobErase {
    /// Compiles the deletes of a claim.
    pub(crate) fn new(state: &ControlState, deletes: &[JobDelete]) -> Result<Self, CompactorError> {
        let mut of_block: BTreeMap<BlockId, Vec<Arc<SeriesDelete>>> = BTreeMap::new();
        for JobDelete { order, inputs } in deletes {
            let delete = compile(state, order)?;
            for input in inputs {
                let entry = state.catalogue.get(*input).ok_or(CompactorError::InputGone { block: *input })?;
                let range = state.catalogue.deleted_range(&entry.meta, order);
                of_block.entry(*input).or_default().push(delete.with_range(range));
            }
        }
        let deletes = of_block.into_iter().map(|(block, all)| (block, DeleteSet::new(all))).collect();
        Ok(Self { deletes, expiry: None })
    }

    /// Adds the series that a job removes for retention rules, if it does.
    pub(crate) fn with_expiry(
        self,
        state: &ControlState,
        order: Option<ExpiryOrder>,
    ) -> Result<Self, CompactorError> {
        let Some(ExpiryOrder { version, keep_ms }) = order else { return Ok(self) };
        let retention = state.catalogue.selector_retention().filter(|set| set.version == version);
        let rules = CompiledRules::new(state, retention.ok_or(CompactorError::RulesChanged)?)?;
        Ok(Self { expiry: Some((rules, keep_ms)), ..self })
    }
}

impl CompiledRules {
    pub(crate) fn new(state: &ControlState, retention: &SelectorRetention) -> Result<Self, CompactorError> {
        let compile = |(index, rule): (usize, &SelectorRule)| {
            let compiled = session::compile_delete(state, &retention.as_delete(rule));
            Ok((rule.clone(), compiled.map_err(|source| CompactorError::Rule { index, source })?))
        };
        retention.rules.iter().enumerate().map(compile).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the position of the rule that a stored series belongs to.
    pub(crate) fn position(&self, labels: &LabelSet) -> Option<usize> {
        self.0.iter().position(|(_, selector)| selector.selects(labels))
    }

    fn ends_within(&self, labels: &LabelSet, age_ms: i64) -> bool {
        self.position(labels).is_some_and(|position| self.0[position].0.ends_within(age_ms))
    }
}
