//! Decides when members refuse calls without the cluster key. Used by the leader of the control group.
//!
//! Processes get the key one by one, as they restart. Calls without it are therefore accepted until all members have been
//! sending it for the delay that also applies to raising the cluster level: until then each can roll back to a configuration
//! without a key.

use std::time::{Duration, Instant};

use cluster::{ClusterMember, ControlCommand, ControlState, MemberRole};
use model::Epoch;
use parking_lot::Mutex;
use session::NumberSetting;
use tracing::info;

use crate::leases::LeaseTable;

/// Requires the cluster key once all members send it.
pub(crate) struct KeyRule {
    /// Whether this process has a key.
    has_key: bool,
    wait: Duration,
    memory: Mutex<KeyRuleMemory>,
}

/// State kept for one leader's term.
#[derive(Default)]
struct KeyRuleMemory {
    /// Since when all members have sent the key.
    sent_since: Option<Instant>,
    /// Whether the cluster was bootstrapped just now: there is no configuration to go back to.
    is_new: bool,
}

impl KeyRule {
    pub(crate) fn new(has_key: bool, wait: Duration) -> Self {
        Self { has_key, wait, memory: Mutex::default() }
    }

    /// Resets the state: another leader may have seen changes in the meantime.
    pub(crate) fn begin_term(&self) {
        *self.memory.lock() = KeyRuleMemory::default();
    }

    /// Notes that the cluster has no shards yet.
    pub(crate) fn note_new_cluster(&self) {
        self.memory.lock().is_new = true;
    }

    /// Returns the command that makes the key mandatory, if it is due.
    pub(crate) fn next(
        &self,
        state: &ControlState,
        leases: &LeaseTable,
        now: Instant,
    ) -> Option<ControlCommand> {
        if !self.has_key || state.requires_key {
            return None;
        }
        // An ingester that is down may come back without a key.
        let counts = |member: &&ClusterMember| member.live || member.role == MemberRole::Ingester;
        let sends_key = |member: &ClusterMember| member.live && leases.has_key(member);
        let mut memory = self.memory.lock();
        if !state.members.values().filter(counts).all(sends_key) {
            memory.sent_since = None;
            return None;
        }
        let since = *memory.sent_since.get_or_insert(now);
        let wait = leases.find_duration(state, NumberSetting::RaiseLevelAfterMs).unwrap_or(self.wait);
        if !memory.is_new && now.duration_since(since) < wait {
            return None;
        }
        info!("all members send the cluster key: calls without it are refused from now on");
        let newest_member = state.members.values().map(|member| member.epoch).max().unwrap_or(Epoch(0));
        Some(ControlCommand::RequireKey { newest_member })
    }
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterSettings, ControlResponse, MemberRelease};
    use model::NodeId;

    use super::*;
    use crate::leases::OldestRead;

    const WAIT: Duration = Duration::from_secs(3600);

    fn join(state: &mut ControlState, name: &str, role: MemberRole) -> (NodeId, Epoch) {
        let joined = state.apply(ControlCommand::Join {
            name: name.to_owned(),
            role,
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: String::new(),
            claimed: None,
        });
        let ControlResponse::Joined { node, epoch } = joined else { panic!("{joined:?}") };
        (node, epoch)
    }

    #[test]
    fn keys_are_required_once_all_members_have_sent_them_for_long_enough() {
        let mut state = ControlState::newest();
        let settings = ClusterSettings::default();
        state.apply(ControlCommand::Establish { settings, ingesters: Vec::new() });
        let leases = LeaseTable::default();
        let now = Instant::now();
        let hear = |(node, epoch): (NodeId, Epoch), has_key: bool| {
            assert!(leases.renew(node, epoch, MemberRelease::own(), OldestRead::Unknown, now));
            if has_key {
                leases.note_key(node, epoch);
            }
        };
        let ingester = join(&mut state, "i", MemberRole::Ingester);
        let querier = join(&mut state, "q", MemberRole::Querier);
        hear(ingester, true);
        hear(querier, false);
        let rule = KeyRule::new(true, WAIT);
        let later = now + WAIT;
        assert_eq!((rule.next(&state, &leases, now), rule.next(&state, &leases, later)), (None, None));
        hear(querier, true);
        hear(querier, false);
        assert_eq!(rule.next(&state, &leases, now), None, "the time begins");
        let require = rule.next(&state, &leases, later).expect("it is time");
        assert_eq!(KeyRule::new(false, WAIT).next(&state, &leases, later), None, "there is no key");
        join(&mut state, "late", MemberRole::Scraper);
        assert!(matches!(state.apply(require), ControlResponse::Refused(_)), "who joined was not asked");
        assert_eq!((state.requires_key, rule.next(&state, &leases, later)), (false, None));
        hear(join(&mut state, "late", MemberRole::Scraper), true);
        rule.begin_term();
        rule.note_new_cluster();
        let require = rule.next(&state, &leases, now).expect("nobody can go back");
        assert_eq!(state.apply(require), ControlResponse::Done);
        assert!(state.requires_key && rule.next(&state, &leases, later).is_none());
    }
}
