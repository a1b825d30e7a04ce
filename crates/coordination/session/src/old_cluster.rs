//! Keeps a process from working in a cluster that is too old for this release.
//!
//! Such a process still joins and sends heartbeats, since the level is raised only when all ingesters are live. But its session
//! gives out no control state, so its role does not begin.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterLevel, ControlState, OldCluster};
use model::NodeId;
use proto::control::StatusResponse;
use tokio::sync::watch;

use crate::ClusterSession;

/// The pause before the control leader is asked again.
const CHECK_PAUSE: Duration = Duration::from_millis(250);

/// Checks the level and the members' releases, as the control leader reports them.
///
/// # Errors
/// If this release does not work in that cluster.
pub fn check_releases(state: &ControlState, leader: &StatusResponse) -> Result<(), OldCluster> {
    let level = ClusterLevel(leader.level);
    if level < ClusterLevel::MINIMUM {
        return Err(OldCluster::Level(level));
    }
    for software in &leader.software {
        if ClusterLevel(software.level) < ClusterLevel::LAST_RELEASE
            && let Some(member) = state.members.get(&NodeId(software.node)).filter(|member| member.live)
        {
            let name = format!("{} {:?}", member.role, member.name);
            return Err(OldCluster::Member { name, release: software.release.clone() });
        }
    }
    Ok(())
}

/// Returns whether a leader knows the release of every live member. After an election it must first get their heartbeats.
pub fn knows_all_releases(state: &ControlState, leader: &StatusResponse) -> bool {
    let mut live = state.members.values().filter(|member| member.live);
    live.all(|member| leader.software.iter().any(|software| software.node == member.node.0))
}

impl ClusterSession {
    /// Returns a receiver of the reason why this process does not begin its work; `None` while there is none.
    pub fn watch_old_cluster(&self) -> watch::Receiver<Option<OldCluster>> {
        self.old_cluster.subscribe()
    }

    /// Decides whether a cluster below [`ClusterLevel::LAST_RELEASE`] is new enough. From that level on, no older release can be
    /// a member. Runs until it is dropped.
    pub(crate) async fn check_cluster(&self) -> Infallible {
        let mut states = self.watch_copy();
        // A new cluster begins at the first level, and is raised before it places its shards.
        drop(
            states.wait_for(|state| state.check_level().is_ok() || !state.shard_map.shards.is_empty()).await,
        );
        while self.known_state().is_err() {
            if self.may_begin(self.copy()).await {
                self.mark_known();
            } else {
                tokio::time::sleep(CHECK_PAUSE).await;
            }
        }
        self.old_cluster.send_replace(None);
        std::future::pending().await
    }

    async fn may_begin(&self, state: Arc<ControlState>) -> bool {
        let is_supported = match self.client.ask_leader(&state).await {
            Ok(leader) => match check_releases(&state, &leader) {
                Ok(()) => knows_all_releases(&state, &leader),
                Err(old) => {
                    self.old_cluster.send_if_modified(|known| known.replace(old.clone()) != Some(old));
                    false
                }
            },
            // Shards must go on without a control leader, and the level alone keeps the stored data readable for all.
            Err(_) => self.old_cluster.borrow().is_none(),
        };
        is_supported && state.check_level().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterSettings, ControlCommand, MemberRole};
    use proto::control::MemberSoftware;

    use super::*;

    #[test]
    fn a_cluster_is_too_old_by_its_level_or_by_a_live_member() {
        let mut state = ControlState::default();
        state
            .apply(ControlCommand::Establish { settings: ClusterSettings::default(), ingesters: Vec::new() });
        state.apply(ControlCommand::Join {
            name: "q0".to_owned(),
            role: MemberRole::Querier,
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: String::new(),
            claimed: None,
        });
        let member = state.members.values().next().unwrap().clone();
        let report = |level: u32, release: &str, reads: u32| StatusResponse {
            level,
            software: vec![MemberSoftware { node: member.node.0, release: release.to_owned(), level: reads }],
            ..StatusResponse::default()
        };
        assert_eq!(check_releases(&state, &report(9, "0.9.0", 10)), Ok(()));
        assert_eq!(check_releases(&state, &report(8, "0.9.0", 10)), Err(OldCluster::Level(ClusterLevel(8))));
        let refusal = check_releases(&state, &report(9, "0.8.0", 9)).unwrap_err().to_string();
        assert!(refusal.starts_with("querier \"q0\" runs norn 0.8.0"), "{refusal}");
        assert!(refusal.ends_with("upgrade to 0.9.0, then run `norn admin level raise`"), "{refusal}");

        assert!(knows_all_releases(&state, &report(9, "0.9.0", 10)));
        assert!(!knows_all_releases(&state, &StatusResponse::default()));
        state.apply(ControlCommand::Expire { node: member.node, epoch: member.epoch });
        assert_eq!(check_releases(&state, &report(9, "0.8.0", 9)), Ok(()), "it has stopped");
    }
}
