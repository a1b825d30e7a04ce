//! Counts the settings that members report in their heartbeats, and names those that differ (`docs/design/control-state.md#settings`).

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cluster::majority::find_majority;
use cluster::redundancy::list_names;
use cluster::{ClusterMember, ControlState, MemberRole, SeriesLimits};
use proto::control::{AgreedSettings, SettingDigest};
use session::{NumberSetting, SharedSettings};

use crate::ControlPlane;
use crate::leases::LeaseTable;

/// A compactor counts as having left once it has been gone for this many leases. Until then it may be restarting, and
/// if there are only two, the other one must not form a majority alone.
const LEASES_UNTIL_LEFT: u32 = 3;

/// A compactor votes once it has run for this many leases. Until then the one that it replaces may still have a vote, and
/// others may be starting with it. The two waits are equal, so that both pass together when a compactor is replaced.
const LEASES_UNTIL_VOTE: u32 = LEASES_UNTIL_LEFT;

/// The names of members by the digest of their value.
type MembersByDigest<'a> = BTreeMap<u64, Vec<&'a str>>;

impl LeaseTable {
    /// Returns the values that more than half of a role have loaded, and for ingesters the other numbers in force.
    pub(crate) fn find_agreed(&self, state: &ControlState, role: MemberRole, now: Instant) -> AgreedSettings {
        let mut agreed = self.find_majorities(state, role, now);
        // Wait for a heartbeat of every live ingester: those not heard yet may complete a majority for a newer value
        // than this node remembers.
        if role == MemberRole::Ingester && state.live(role).all(|member| self.has_heartbeat(member)) {
            for setting in NumberSetting::ALL {
                if let Some(value) = self.update_number(&agreed, setting) {
                    agreed.insert(setting.key().to_owned(), value);
                }
            }
        }
        let settings = agreed.into_iter().map(|(name, digest)| SettingDigest { name, digest });
        AgreedSettings { settings: settings.collect() }
    }

    /// Returns a duration in force, if this node has heard of one.
    pub(crate) fn find_duration(&self, state: &ControlState, setting: NumberSetting) -> Option<Duration> {
        let majorities = self.find_majorities(state, MemberRole::Ingester, Instant::now());
        self.update_number(&majorities, setting).map(Duration::from_millis)
    }

    /// Returns whether more than half of the ingesters have loaded these limits.
    pub(crate) fn has_majority(&self, state: &ControlState, limits: &SeriesLimits) -> bool {
        let majorities = self.find_majorities(state, MemberRole::Ingester, Instant::now());
        majorities.get(SeriesLimits::KEY) == Some(&SharedSettings::digest_limits(limits))
    }

    /// Remembers a number if it has a majority, and returns the one in force.
    fn update_number(&self, majorities: &BTreeMap<String, u64>, setting: NumberSetting) -> Option<u64> {
        if let Some(value) = majorities.get(setting.key()) {
            self.own_settings.note_number(setting, *value);
        }
        self.own_settings.number(setting)
    }

    fn find_majorities(&self, state: &ControlState, role: MemberRole, now: Instant) -> BTreeMap<String, u64> {
        let voters = self.list_voters(state, role, now);
        let may_vote = |member: &&ClusterMember| {
            role == MemberRole::Ingester || self.membership_age(member, now) >= self.lease * LEASES_UNTIL_VOTE
        };
        let mut majorities = BTreeMap::new();
        for (name, values) in self.collect_votes(voters.iter().copied().filter(may_vote)) {
            majorities.extend(find_majority(values, voters.len()).map(|value| (name, value)));
        }
        // If all members that the cluster remembers have the same value, as a single one does, no wait can change the result.
        let members = list_members(state, role);
        for (name, values) in self.collect_votes(members.iter().copied()) {
            majorities.extend(find_unanimous(&values, members.len()).map(|value| (name, value)));
        }
        majorities
    }

    /// Returns the digests that the live ones of these members have reported, by the name of the setting.
    fn collect_votes<'a>(
        &self,
        members: impl Iterator<Item = &'a ClusterMember>,
    ) -> BTreeMap<String, Vec<u64>> {
        let mut votes: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for setting in members.filter(|member| member.live).flat_map(|member| self.settings(member)) {
            votes.entry(setting.name).or_default().push(setting.digest);
        }
        votes
    }

    /// Returns the members of a role that count: all ingesters, dead ones too, and those of other roles that have not left.
    fn list_voters<'a>(
        &self,
        state: &'a ControlState,
        role: MemberRole,
        now: Instant,
    ) -> Vec<&'a ClusterMember> {
        let away = self.away(state, now);
        let has_left = |member: &ClusterMember| {
            role != MemberRole::Ingester
                && away.get(&member.node).is_some_and(|away| *away >= self.lease * LEASES_UNTIL_LEFT)
        };
        list_members(state, role).into_iter().filter(|member| !has_left(member)).collect()
    }

    /// Names the members of a role whose settings differ, in one sentence for each setting.
    fn describe_role(&self, state: &ControlState, role: MemberRole, now: Instant) -> Vec<String> {
        let voters = self.list_voters(state, role, now);
        let mut settings: BTreeMap<(String, Option<String>), MembersByDigest<'_>> = BTreeMap::new();
        for member in voters.iter().copied().filter(|member| member.live) {
            for setting in self.settings(member) {
                // Only the digests of the cluster's settings are the same in all releases.
                let software =
                    self.software(member).filter(|_| !SharedSettings::is_cluster_wide(&setting.name));
                let values =
                    settings.entry((setting.name, software.map(|software| software.release))).or_default();
                values.entry(setting.digest).or_default().push(&member.name);
            }
        }
        let mut sentences = Vec::new();
        for ((name, _), values) in settings {
            let lacks_majority = SharedSettings::is_cluster_wide(&name)
                && values.values().all(|names| 2 * names.len() <= voters.len());
            let asks_for_change = self
                .find_in_force(state, &name)
                .is_some_and(|in_force| values.keys().any(|digest| *digest != in_force));
            if lacks_majority && (asks_for_change || values.len() > 1) {
                sentences.push(describe_missing_majority(&name, &values, role, &voters));
            } else {
                sentences.extend(describe_minority(&name, values));
            }
        }
        sentences
    }

    /// Returns the digest of an ingesters' setting in force, if it is known.
    fn find_in_force(&self, state: &ControlState, name: &str) -> Option<u64> {
        if name == SeriesLimits::KEY {
            return Some(SharedSettings::digest_limits(&state.series_limits));
        }
        self.own_settings.number(NumberSetting::ALL.into_iter().find(|setting| setting.key() == name)?)
    }
}

impl ControlPlane {
    /// Names the members whose settings differ, in one sentence for each setting; nothing unless this replica leads.
    pub(crate) fn describe_disagreements(&self, state: &ControlState) -> Vec<String> {
        if !self.group.is_leader() {
            return Vec::new();
        }
        let mut sentences = Vec::new();
        for role in [MemberRole::Ingester, MemberRole::Compactor] {
            sentences.extend(self.leases.describe_role(state, role, Instant::now()));
        }
        if !state.wanted_settings.is_empty() {
            let asking = state.wanted_settings.keys().filter_map(|node| state.members.get(node));
            sentences.push(format!(
                "the external labels, out-of-order window or replicas of {} differ from those in force: give all ingesters the same",
                list_names(asking.map(|member| &member.name))
            ));
        }
        sentences
    }
}

/// Returns the members of a role that the cluster remembers.
fn list_members(state: &ControlState, role: MemberRole) -> Vec<&ClusterMember> {
    state.members.values().filter(|member| member.role == role && !member.is_command()).collect()
}

/// Returns the value that all of the members have loaded.
fn find_unanimous(values: &[u64], members: usize) -> Option<u64> {
    let first = *values.first()?;
    (values.len() == members && values.iter().all(|value| *value == first)).then_some(first)
}

/// Names the members outside the largest group first, and says whether that group's value will hold for all.
fn describe_minority(setting: &str, values: MembersByDigest<'_>) -> Option<String> {
    let outcome =
        if SharedSettings::is_cluster_wide(setting) { ", and the majority's value holds" } else { "" };
    let mut groups: Vec<Vec<&str>> = values.into_values().collect();
    groups.sort_by_key(Vec::len);
    let largest = groups.pop()?;
    (!groups.is_empty()).then(|| {
        format!(
            "{setting} of {} differs from that of {}{outcome}: give them the same files and flags",
            list_names(groups.iter().flatten()),
            list_names(largest.iter())
        )
    })
}

/// Names the members that have each value, and those that count without one.
fn describe_missing_majority(
    setting: &str,
    values: &MembersByDigest<'_>,
    role: MemberRole,
    voters: &[&ClusterMember],
) -> String {
    let mut groups: Vec<String> =
        values.values().map(|names| format!("one value at {}", list_names(names.iter()))).collect();
    groups.sort();
    let mut silent: Vec<&str> = voters.iter().map(|member| member.name.as_str()).collect();
    silent.retain(|name| values.values().all(|names| !names.contains(name)));
    if !silent.is_empty() {
        groups.push(format!("down or not reporting: {}", list_names(silent.iter())));
    }
    format!(
        "{setting} stays as it is until more than half of the {} {role}s have loaded the same value ({}): give them the same files and flags",
        voters.len(),
        groups.join("; ")
    )
}
