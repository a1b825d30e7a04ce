//! Compares the settings that members report in their heartbeats (`docs/design/control-state.md#settings`).

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::redundancy::list_names;
use cluster::{ControlState, MemberRole, SeriesLimits};
use proto::control::{AgreedSettings, SettingDigest};
use session::{MedianSetting, SharedSettings};

use crate::ControlPlane;
use crate::leases::LeaseTable;

/// The names of members by the digest of their value.
type MembersByDigest<'a> = BTreeMap<u64, Vec<&'a str>>;

impl LeaseTable {
    /// Returns what the members of a role agree on: nothing unless more than half of them live, and all of those were heard.
    pub(crate) fn find_agreed(&self, state: &ControlState, role: MemberRole) -> AgreedSettings {
        let members = || state.members.values().filter(|member| member.role == role && !member.is_command());
        let live: Vec<_> = members().filter(|member| member.live).collect();
        if 2 * live.len() <= members().count() || !live.iter().all(|member| self.has_heartbeat(member)) {
            return AgreedSettings::default();
        }
        let mut reports: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for setting in live.iter().flat_map(|member| self.settings(member)) {
            reports.entry(setting.name).or_default().push(setting.digest);
        }
        let settings = reports.into_iter().filter_map(|(name, values)| {
            let digest = match MedianSetting::from_key(&name) {
                Some(setting) => setting.choose(values)?,
                None if values == vec![values[0]; live.len()] => values[0],
                None => return None,
            };
            Some(SettingDigest { name, digest })
        });
        AgreedSettings { settings: settings.collect() }
    }

    /// Returns the median of a duration over the live ingesters that have reported it.
    pub(crate) fn median_duration(&self, state: &ControlState, setting: MedianSetting) -> Option<Duration> {
        let reports = state.live(MemberRole::Ingester).flat_map(|member| self.settings(member));
        let values = reports.filter(|report| report.name == setting.key()).map(|report| report.digest);
        setting.choose(values.collect()).map(Duration::from_millis)
    }

    /// Says why a new retention waits, if the running compactors are no majority, and one that is gone had other settings.
    pub(crate) fn describe_gone_compactors(&self, state: &ControlState) -> Option<String> {
        let compactors = state
            .members
            .values()
            .filter(|member| member.role == MemberRole::Compactor && !member.is_command());
        let (live, gone): (Vec<_>, Vec<_>) = compactors.partition(|member| member.live);
        let running = live.iter().find(|member| self.has_heartbeat(member))?;
        let differs = gone.iter().any(|member| {
            self.has_heartbeat(member)
                && self.software(member) == self.software(running)
                && self.settings(member) != self.settings(running)
        });
        (differs && live.len() <= gone.len()).then(|| {
            format!(
                "a shorter retention waits, because compactors that are gone ({}) had other settings, and count for an hour: \
                 to apply it sooner, run more compactors than are gone",
                list_names(gone.iter().map(|member| &member.name))
            )
        })
    }
}

impl ControlPlane {
    /// Returns whether all live ingesters, and more than half of all, have the limits that this one has.
    pub(crate) fn ingesters_agree_on(&self, limits: &SeriesLimits, state: &ControlState) -> bool {
        let digest = SharedSettings::digest_limits(limits);
        let ingesters = state.members.values().filter(|member| member.role == MemberRole::Ingester).count();
        let mut others = state.live(MemberRole::Ingester).filter(|member| member.node != self.config.node);
        2 * state.live(MemberRole::Ingester).count() > ingesters
            && others.all(|member| {
                let settings = self.leases.settings(member);
                settings.iter().any(|setting| setting.name == SeriesLimits::KEY && setting.digest == digest)
            })
    }

    /// Names the members whose settings differ, in one sentence for each setting; nothing unless this replica leads.
    pub(crate) fn describe_disagreements(&self, state: &ControlState) -> Vec<String> {
        if !self.group.is_leader() {
            return Vec::new();
        }
        let mut settings: BTreeMap<(String, String), MembersByDigest<'_>> = BTreeMap::new();
        for member in state.members.values().filter(|member| member.live) {
            // Only the digests of one release can be compared.
            let Some(software) = self.leases.software(member) else { continue };
            for setting in self.leases.settings(member) {
                let values = settings.entry((setting.name, software.release.clone())).or_default();
                values.entry(setting.digest).or_default().push(&member.name);
            }
        }
        let mut sentences: Vec<String> =
            settings.into_iter().filter_map(|((name, _), values)| describe(&name, values)).collect();
        sentences.extend(self.leases.describe_gone_compactors(state));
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

/// Names the members outside the largest group first.
fn describe(setting: &str, values: MembersByDigest<'_>) -> Option<String> {
    let mut groups: Vec<Vec<&str>> = values.into_values().collect();
    groups.sort_by_key(Vec::len);
    let largest = groups.pop()?;
    (!groups.is_empty()).then(|| {
        format!(
            "{setting} of {} differs from that of {}: give them the same files and flags",
            list_names(groups.iter().flatten()),
            list_names(largest.iter())
        )
    })
}
