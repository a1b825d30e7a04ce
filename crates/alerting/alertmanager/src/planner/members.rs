//! Finds the alerts of each group: those that the routes lead to it, and those that a reload has moved away after its receiver
//! was told of them. The receiver is still owed their ends, under the key by which it knows the group.

use std::collections::{BTreeMap, HashMap};

use alertmanager_state::{AlertFingerprint, LogKey};
use model::LabelSet;

use super::PlannerInput;
use crate::routing::split_group_key;

/// A group, and the indexes of its alerts in ascending order.
pub(super) struct GroupMembers {
    pub(super) route: usize,
    pub(super) labels: LabelSet,
    pub(super) key: String,
    pub(super) routed: Vec<usize>,
    pub(super) moved: Vec<usize>,
    /// Whether only moved alerts are left, while another receiver has a group of this key with firing alerts.
    pub(super) is_continued_elsewhere: bool,
}

/// Returns all groups, in no order. `fingerprints` are those of the alerts.
pub(super) fn find(look: &PlannerInput<'_>, fingerprints: &[AlertFingerprint]) -> Vec<GroupMembers> {
    let mut routed: HashMap<(usize, LabelSet), Vec<usize>> = HashMap::new();
    for (index, alert) in look.alerts.iter().enumerate() {
        for route in look.routes.for_alert(&alert.labels) {
            let labels = look.routes.route(route).group_labels(&alert.labels);
            routed.entry((route, labels)).or_default().push(index);
        }
    }
    let mut groups = Vec::with_capacity(routed.len());
    for ((route, labels), routed) in routed {
        let key = look.routes.route(route).group_key(&labels);
        groups.push(GroupMembers {
            route,
            labels,
            key,
            routed,
            moved: Vec::new(),
            is_continued_elsewhere: false,
        });
    }
    add_moved(look, fingerprints, &mut groups);
    groups
}

/// Adds each alert that is open in the log to the group of its entry, unless the routes lead there.
fn add_moved(look: &PlannerInput<'_>, fingerprints: &[AlertFingerprint], groups: &mut Vec<GroupMembers>) {
    let mut by_key: HashMap<String, Vec<usize>> = HashMap::new();
    for (position, group) in groups.iter().enumerate() {
        by_key.entry(group.key.clone()).or_default().push(position);
    }
    for ((key, receiver), mut open) in find_open_alerts(look, fingerprints) {
        open.sort_unstable();
        open.dedup();
        let same_key = by_key.get(key).map_or(&[][..], Vec::as_slice);
        let mut is_routed = false;
        for &position in same_key {
            let group = &mut groups[position];
            if look.routes.route(group.route).receiver == receiver {
                is_routed = true;
                let is_moved = |index: &usize| group.routed.binary_search(index).is_err();
                group.moved = open.iter().copied().filter(is_moved).collect();
            }
        }
        if is_routed {
            continue;
        }
        let Some((route_key, labels)) = split_group_key(key, &look.alerts[open[0]].labels) else { continue };
        let mut others = same_key.iter().flat_map(|position| &groups[*position].routed);
        let is_continued_elsewhere = others.any(|index| look.alerts[*index].known_end() > look.now);
        groups.push(GroupMembers {
            route: look.routes.find_former(route_key, receiver),
            labels,
            key: key.to_owned(),
            routed: Vec::new(),
            moved: open,
            is_continued_elsewhere,
        });
    }
}

/// Returns the alerts whose end an integration is owed, by the key of their group and the index of its receiver.
fn find_open_alerts<'a>(
    look: &PlannerInput<'a>,
    fingerprints: &[AlertFingerprint],
) -> BTreeMap<(&'a str, usize), Vec<usize>> {
    let indexes: HashMap<AlertFingerprint, usize> = fingerprints.iter().copied().zip(0..).collect();
    let receivers: HashMap<&str, usize> =
        look.config.receivers.iter().map(|receiver| receiver.name.as_str()).zip(0..).collect();
    let mut open: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (key, entry) in look.state.log() {
        let Some(&receiver) = receivers.get(key.receiver.as_str()) else { continue };
        if !sends_resolved(look, receiver, key) {
            continue;
        }
        let mut alerts = entry.possibly_open().filter_map(|alert| indexes.get(&alert).copied()).peekable();
        if alerts.peek().is_some() {
            open.entry((key.group.as_str(), receiver)).or_default().extend(alerts);
        }
    }
    open
}

fn sends_resolved(look: &PlannerInput<'_>, receiver: usize, key: &LogKey) -> bool {
    look.config.receivers[receiver].integrations.iter().any(|integration| {
        integration.sends_resolved && integration.kind == key.integration && integration.index == key.index
    })
}
