//! The cluster level of each command.
//!
//! No match here has a wildcard: a command without a level would stop the replicas of the previous release during an upgrade.

#![deny(clippy::wildcard_enum_match_arm)]

use crate::{ClusterLevel, ControlCommand, HistoryChange, MemberRole, PushedChange};

impl ControlCommand {
    /// Returns the level needed to read this command, and the first release with that level if the command names it.
    pub fn needs(&self) -> (ClusterLevel, &str) {
        let level = match self {
            Self::RaiseLevel { level, release, .. } => return (*level, release),
            Self::Restore { state, .. } => state.level,
            Self::Join { role, .. } => level_for_role(*role),
            Self::ChangeHistory { change } => level_for_history(change),
            Self::ChangePushed { change } => level_for_pushed(change),
            Self::HearSamples { .. } => ClusterLevel::HA_PAIR_SPANS,
            Self::PublishLateBlock { .. } => ClusterLevel::LATE_SAMPLES,
            Self::ForgetImports { .. } => ClusterLevel::IMPORTED_INTERVALS,
            Self::CommitImport { blocks, .. } if blocks.iter().any(|block| block.resolution_ms > 0) => {
                ClusterLevel::IMPORTED_INTERVALS
            }
            Self::ClaimJob { order, .. } if order.expiry.is_some() => ClusterLevel::SELECTOR_RETENTION,
            Self::ReportTargets { .. } => ClusterLevel::SCRAPE_ZONES,
            Self::ReportJobs { .. } => ClusterLevel::DISCOVERED_JOBS,
            Self::ReportRates { .. } => ClusterLevel::TENANT_RATES,
            Self::BlockQuery { block } if !block.dashboard.is_empty() => ClusterLevel::BLOCKED_PANELS,
            Self::UnblockQuery { dashboard, .. } if !dashboard.is_empty() => ClusterLevel::BLOCKED_PANELS,
            Self::BlockQuery { .. } | Self::UnblockQuery { .. } => ClusterLevel::BLOCKED_QUERIES,
            Self::ChangeRules { .. } => ClusterLevel::UPLOADED_RULES,
            Self::NoteBucket => ClusterLevel::NOTED_BUCKET,
            Self::RequireKey { .. } => ClusterLevel::CLUSTER_KEY,
            Self::WantSettings { wanted, .. } if wanted.replicas.is_some() => {
                ClusterLevel::CHANGEABLE_REPLICAS
            }
            Self::WantSettings { at_ms: Some(_), .. } => ClusterLevel::LABEL_BORDERS,
            Self::WantSettings { .. } => ClusterLevel::CHANGEABLE_SETTINGS,
            Self::SetSeriesLimits { .. } | Self::ReportHeads { .. } => ClusterLevel::SERIES_LIMITS,
            Self::RetireBlocks { .. } | Self::ReviveBlocks { .. } => ClusterLevel::RETIRED_BLOCKS,
            Self::Establish { .. }
            | Self::Expire { .. }
            | Self::Drain { .. }
            | Self::Forget { .. }
            | Self::Place { .. }
            | Self::PreferLeader { .. }
            | Self::ReportVoters { .. }
            | Self::PlaceShards { .. }
            | Self::SplitShard { .. }
            | Self::BeginShard { .. }
            | Self::PublishBlock { .. }
            | Self::TombstoneBlocks { .. }
            | Self::PurgeBlocks { .. }
            | Self::ClaimJob { .. }
            | Self::CommitJob { .. }
            | Self::AbortJob { .. }
            | Self::ClaimImport { .. }
            | Self::CommitImport { .. }
            | Self::AcquireLease { .. }
            | Self::ReleaseLease { .. }
            | Self::RequestDelete { .. }
            | Self::AssessDeletes { .. }
            | Self::CleanDeletes { .. }
            | Self::HearReplica { .. }
            | Self::TakeBackBlocks { .. } => ClusterLevel::FIRST,
        };
        (level, "")
    }
}

fn level_for_role(role: MemberRole) -> ClusterLevel {
    match role {
        MemberRole::Alertmanager => ClusterLevel::ALERT_STATE,
        MemberRole::Scraper
        | MemberRole::Ingester
        | MemberRole::Gateway
        | MemberRole::Querier
        | MemberRole::Compactor
        | MemberRole::Ruler => ClusterLevel::FIRST,
    }
}

fn level_for_history(change: &HistoryChange) -> ClusterLevel {
    match change {
        HistoryChange::SetRetention { .. }
        | HistoryChange::OpenDelete { .. }
        | HistoryChange::ReserveCopy { .. }
        | HistoryChange::KeepCopy { .. }
        | HistoryChange::CancelDelete { .. }
        | HistoryChange::FinalizeDeletes { .. }
        | HistoryChange::ForgetBlocks { .. }
        | HistoryChange::UnforgetBlocks { .. }
        | HistoryChange::Quarantine { .. } => ClusterLevel::UNDO,
        HistoryChange::OpenReplacement { .. } => ClusterLevel::BACKFILL,
        HistoryChange::SetSelectorRules { .. }
        | HistoryChange::StartSelectorRules { .. }
        | HistoryChange::CountSeries { .. } => ClusterLevel::SELECTOR_RETENTION,
    }
}

fn level_for_pushed(change: &PushedChange) -> ClusterLevel {
    match change {
        PushedChange::Push(..) | PushedChange::NoteFailure { .. } | PushedChange::Delete { .. } => {
            ClusterLevel::FIRST
        }
    }
}
