//! Which commands a member may propose, when members present certificates: those of its role, and leases only for itself.

use alertmanager_state::AlertmanagerCommand;
use cluster::{ControlCommand, ControlState, HistoryChange, LeaseFence, MemberRole};
use model::NodeId;
use proto::guard::GrpcCaller;
use tonic::Status;

/// Checks that a caller may join as, or speak for, a role.
///
/// # Errors
/// When its certificate names another role.
pub(crate) fn check_role(caller: GrpcCaller, role: MemberRole) -> Result<(), Status> {
    match caller.role {
        // Ingesters hold the data: operators and importers use their certificate.
        None | Some("ingester") => Ok(()),
        Some(own) if own == role.as_str() => Ok(()),
        Some(own) => {
            Err(Status::permission_denied(format!("the certificate is that of a {own}, not of a {role}")))
        }
    }
}

/// Checks that a caller may propose a command.
///
/// # Errors
/// When the command does not belong to the caller's role.
pub(crate) fn check_command(
    caller: GrpcCaller,
    command: &ControlCommand,
    state: &ControlState,
) -> Result<(), Status> {
    let of_node = |node: &NodeId| match state.members.get(node) {
        Some(member) => check_role(caller, member.role),
        // Refused by the state, too.
        None => Ok(()),
    };
    match command {
        ControlCommand::Expire { node, .. } | ControlCommand::ReportRates { node, .. } => of_node(node),
        ControlCommand::AcquireLease { lease, node, .. } => {
            of_node(node)?;
            check_role(caller, role_of_lease(lease))
        }
        ControlCommand::ReleaseLease { fence: LeaseFence { lease, .. } } => {
            check_role(caller, role_of_lease(lease))
        }
        ControlCommand::RequestDelete { .. }
        | ControlCommand::CleanDeletes { .. }
        | ControlCommand::ChangeRules { .. }
        | ControlCommand::BlockQuery { .. }
        | ControlCommand::UnblockQuery { .. } => check_role(caller, MemberRole::Querier),
        ControlCommand::ClaimSoleTenant { .. } => {
            check_role(caller, MemberRole::Querier).or_else(|_| check_role(caller, MemberRole::Alertmanager))
        }
        ControlCommand::ReportTargets { .. } | ControlCommand::ReportJobs { .. } => {
            check_role(caller, MemberRole::Scraper)
        }
        ControlCommand::ChangeHistory { change } => check_role(caller, role_of_change(change)),
        ControlCommand::ClaimJob { .. }
        | ControlCommand::CommitJob { .. }
        | ControlCommand::AbortJob { .. }
        | ControlCommand::ClaimImport { .. }
        | ControlCommand::CommitImport { .. }
        | ControlCommand::ForgetImports { .. }
        | ControlCommand::TombstoneBlocks { .. }
        | ControlCommand::RetireBlocks { .. }
        | ControlCommand::ReviveBlocks { .. }
        | ControlCommand::PurgeBlocks { .. }
        | ControlCommand::TakeBackBlocks { .. }
        | ControlCommand::AssessDeletes { .. } => check_role(caller, MemberRole::Compactor),
        _ => check_role(caller, MemberRole::Ingester),
    }
}

/// Checks that a caller may change the notifiers' state. Rulers store the ends of alerts there, and must not touch silences.
///
/// # Errors
/// When the command does not belong to the caller's role.
pub(crate) fn check_notifications(caller: GrpcCaller, command: &AlertmanagerCommand) -> Result<(), Status> {
    let is_about_alerts =
        matches!(command, AlertmanagerCommand::PutAlerts(_) | AlertmanagerCommand::Prune { .. });
    if is_about_alerts && check_role(caller, MemberRole::Ruler).is_ok() {
        return Ok(());
    }
    check_role(caller, MemberRole::Alertmanager)
}

fn role_of_change(change: &HistoryChange) -> MemberRole {
    match change {
        HistoryChange::OpenDelete { .. }
        | HistoryChange::OpenReplacement { .. }
        | HistoryChange::CancelDelete { .. } => MemberRole::Querier,
        HistoryChange::SetRetention { .. }
        | HistoryChange::SetSelectorRules { .. }
        | HistoryChange::CountSeries { .. }
        | HistoryChange::FinalizeDeletes { .. }
        | HistoryChange::ForgetDeletes { .. }
        | HistoryChange::Quarantine { .. } => MemberRole::Compactor,
        HistoryChange::ReserveCopy { .. }
        | HistoryChange::KeepCopy { .. }
        | HistoryChange::StartSelectorRules { .. }
        | HistoryChange::ForgetBlocks { .. }
        | HistoryChange::UnforgetBlocks { .. } => MemberRole::Ingester,
    }
}

/// Returns the role that owns a lease; the lease's name begins with the role.
fn role_of_lease(lease: &str) -> MemberRole {
    let role = lease.split('/').next().and_then(|role| role.parse().ok());
    role.unwrap_or(MemberRole::Ingester)
}

#[cfg(test)]
mod tests {
    use model::{Epoch, TimestampMs};

    use super::*;

    #[test]
    fn a_ruler_may_store_the_ends_of_alerts_and_nothing_else_of_the_notifiers() {
        let may = |role, command| {
            check_notifications(GrpcCaller { has_key: true, role: Some(role) }, &command).is_ok()
        };
        assert!(may("ruler", AlertmanagerCommand::PutAlerts(Vec::new())));
        assert!(may("ruler", AlertmanagerCommand::Prune { at: TimestampMs(0) }));
        assert!(!may("ruler", AlertmanagerCommand::Log(Vec::new())));
        assert!(may("alertmanager", AlertmanagerCommand::Log(Vec::new())));
    }

    #[test]
    fn commands_belong_to_roles() {
        let state = ControlState::default();
        let lease = |name: &str| ControlCommand::AcquireLease {
            lease: name.to_owned(),
            node: NodeId(1),
            member_epoch: Epoch(1),
        };
        let fence = LeaseFence { lease: "compactor/retention".to_owned(), epoch: Epoch(1) };
        let tombstone = ControlCommand::TombstoneBlocks {
            ids: Vec::new(),
            at_ms: TimestampMs(0),
            reason: String::new(),
            fence: fence.clone(),
        };
        let drain = ControlCommand::Drain { node: NodeId(1), draining: true };
        for (command, allowed) in [
            (lease("ruler/f/g"), &["ruler"][..]),
            (lease("alertmanager"), &["alertmanager"]),
            (lease("compactor/retention"), &["compactor"]),
            (ControlCommand::ReleaseLease { fence }, &["compactor"]),
            (tombstone, &["compactor"]),
            (ControlCommand::CleanDeletes { at_ms: TimestampMs(0) }, &["querier"]),
            (drain, &[]),
        ] {
            for role in MemberRole::ALL {
                let may = role == MemberRole::Ingester || allowed.contains(&role.as_str());
                let caller = GrpcCaller { has_key: true, role: Some(role.as_str()) };
                assert_eq!(check_command(caller, &command, &state).is_ok(), may, "{role} {command:?}");
            }
            let plain = GrpcCaller { has_key: false, role: None };
            assert!(check_command(plain, &command, &state).is_ok(), "without certificates all may");
        }
    }
}
