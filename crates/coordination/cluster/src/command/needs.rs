//! The cluster level of each command.
//!
//! No match here has a wildcard: a command without a level would stop the replicas of the previous release during an upgrade.

#![deny(clippy::wildcard_enum_match_arm)]

use crate::{ClusterLevel, ControlCommand, HistoryChange, MemberRole, PushedChange};

impl ControlCommand {
    /// Returns the level needed to read this command, and the first release with that level if the command names it.
    ///
    /// What is older than [`ClusterLevel::MINIMUM`] counts as [`ClusterLevel::FIRST`], since every member reads it.
    pub fn needs(&self) -> (ClusterLevel, &str) {
        let level = match self {
            Self::RaiseLevel { level, release, .. } => return (*level, release),
            Self::Restore { state, .. } => state.level,
            Self::Join { role, .. } => level_for_role(*role),
            Self::ChangeHistory { change } => level_for_history(change),
            Self::ClaimSoleTenant { .. } => ClusterLevel::SOLE_TENANT,
            Self::ChangePushed {
                change:
                    PushedChange::Push(..) | PushedChange::NoteFailure { .. } | PushedChange::Delete { .. },
            }
            | Self::Establish { .. }
            | Self::Expire { .. }
            | Self::Drain { .. }
            | Self::Forget { .. }
            | Self::RequireKey { .. }
            | Self::NoteBucket
            | Self::WantSettings { .. }
            | Self::Place { .. }
            | Self::PreferLeader { .. }
            | Self::ReportVoters { .. }
            | Self::PlaceShards { .. }
            | Self::SplitShard { .. }
            | Self::BeginShard { .. }
            | Self::PublishBlock { .. }
            | Self::PublishLateBlock { .. }
            | Self::TombstoneBlocks { .. }
            | Self::RetireBlocks { .. }
            | Self::ReviveBlocks { .. }
            | Self::TakeBackBlocks { .. }
            | Self::PurgeBlocks { .. }
            | Self::ClaimJob { .. }
            | Self::CommitJob { .. }
            | Self::AbortJob { .. }
            | Self::ClaimImport { .. }
            | Self::CommitImport { .. }
            | Self::ForgetImports { .. }
            | Self::AcquireLease { .. }
            | Self::ReleaseLease { .. }
            | Self::RequestDelete { .. }
            | Self::AssessDeletes { .. }
            | Self::CleanDeletes { .. }
            | Self::HearReplica { .. }
            | Self::HearSamples { .. }
            | Self::SetSeriesLimits { .. }
            | Self::ReportHeads { .. }
            | Self::ReportTargets { .. }
            | Self::ReportJobs { .. }
            | Self::ReportRates { .. }
            | Self::BlockQuery { .. }
            | Self::UnblockQuery { .. }
            | Self::ChangeRules { .. } => ClusterLevel::FIRST,
        };
        (level, "")
    }
}

fn level_for_role(role: MemberRole) -> ClusterLevel {
    match role {
        MemberRole::Scraper
        | MemberRole::Ingester
        | MemberRole::Gateway
        | MemberRole::Querier
        | MemberRole::Compactor
        | MemberRole::Ruler
        | MemberRole::Alertmanager => ClusterLevel::FIRST,
    }
}

fn level_for_history(change: &HistoryChange) -> ClusterLevel {
    match change {
        HistoryChange::ForgetDeletes { .. } => ClusterLevel::PAST_DELETES,
        HistoryChange::SetRetention { .. }
        | HistoryChange::OpenDelete { .. }
        | HistoryChange::OpenReplacement { .. }
        | HistoryChange::ReserveCopy { .. }
        | HistoryChange::KeepCopy { .. }
        | HistoryChange::CancelDelete { .. }
        | HistoryChange::FinalizeDeletes { .. }
        | HistoryChange::ForgetBlocks { .. }
        | HistoryChange::UnforgetBlocks { .. }
        | HistoryChange::Quarantine { .. }
        | HistoryChange::SetSelectorRules { .. }
        | HistoryChange::StartSelectorRules { .. }
        | HistoryChange::CountSeries { .. } => ClusterLevel::FIRST,
    }
}
