//! Decides which receivers have a queue. Pure.
//!
//! A receiver with `from_storage` has one until all shards send to it: the ingesters may load the file later than this process.
//! The queue then sends what it has, and ends.

use std::collections::BTreeMap;

use config::RemoteWrite;

use crate::reload::predecessors;

/// Who sends this process's samples to a receiver with `from_storage`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandoverStage {
    /// Not known yet. There is no queue, since after each restart it would overtake the shards' backlog.
    Unknown,
    Queued,
    Draining,
    Done,
}

/// The configured receivers.
#[derive(Default)]
pub(super) struct ReceiverPlan {
    configs: Vec<RemoteWrite>,
    /// Of those with `from_storage`, by name.
    stages: BTreeMap<String, HandoverStage>,
}

impl ReceiverPlan {
    /// Returns the plan for a new configuration.
    pub(super) fn reload(&self, configs: &[RemoteWrite]) -> Self {
        let mut stages = BTreeMap::new();
        for (config, queue) in configs.iter().zip(predecessors(&self.list_queued(), configs)) {
            if config.is_from_storage {
                let first = if queue.is_some() { HandoverStage::Queued } else { HandoverStage::Unknown };
                stages.insert(config.name.clone(), self.stage(config).unwrap_or(first));
            }
        }
        Self { configs: configs.to_vec(), stages }
    }

    /// Returns `None` for a receiver without `from_storage`.
    pub(super) fn stage(&self, config: &RemoteWrite) -> Option<HandoverStage> {
        self.stages.get(&config.name).copied().filter(|_| config.is_from_storage)
    }

    pub(super) fn list_queued(&self) -> Vec<RemoteWrite> {
        let mut configs = self.configs.clone();
        configs.retain(|config| {
            !matches!(self.stage(config), Some(HandoverStage::Unknown | HandoverStage::Done))
        });
        configs
    }

    pub(super) fn has_handovers(&self) -> bool {
        self.stages.values().any(|stage| *stage != HandoverStage::Done)
    }

    /// Moves each handover on, by whether all shards send to its receiver, and whether its queue is empty.
    pub(super) fn advance(
        &mut self,
        is_served: impl Fn(&str) -> Option<bool>,
        is_idle: impl Fn(&str) -> bool,
    ) {
        for (name, stage) in &mut self.stages {
            *stage = match (*stage, is_served(name)) {
                (HandoverStage::Unknown, Some(false)) => HandoverStage::Queued,
                (HandoverStage::Unknown, Some(true)) => HandoverStage::Done,
                (HandoverStage::Queued, Some(true)) => HandoverStage::Draining,
                (HandoverStage::Draining, _) if is_idle(name) => HandoverStage::Done,
                (unchanged, _) => unchanged,
            };
        }
    }
}
