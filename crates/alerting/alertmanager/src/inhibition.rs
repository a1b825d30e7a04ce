//! Which alerts are hidden by others.
//!
//! For each rule the alerts that can hide others are found once, by the labels that both must share, and ordered in time; each of the
//! others is then one look-up and one binary search.
//!
//! With tenants, an alert hides only alerts of its own tenant. The platform's alerts may hide all.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Debug;

use alertmanager_state::{AlertFingerprint, AlertMatcher, PostedAlert};
use model::{LabelSet, TimestampMs};

use crate::file::InhibitRule;

/// Says which tenant an alert belongs to.
pub trait AlertOwners: Debug {
    /// Returns the tenant of an alert; `None` if the alert is the platform's.
    fn owner<'a>(&'a self, labels: &'a LabelSet) -> Option<&'a str>;
}

/// The alerts that hide others, rule by rule.
#[derive(Debug)]
pub struct InhibitionIndex<'a> {
    rules: Vec<(&'a InhibitRule, ByEqual<'a>)>,
    owners: Option<&'a dyn AlertOwners>,
}

/// The alerts that can hide others, by the values of the labels that both must share.
type ByEqual<'a> = HashMap<Vec<&'a str>, ByOwner<'a>>;
/// The same by tenant; `None` is the platform.
type ByOwner<'a> = HashMap<Option<&'a str>, InhibitingAlerts>;

#[derive(Debug)]
struct InhibitingAlerts {
    all: InhibitorTimeline,
    /// Those that the rule cannot hide: only they hide an alert that is a source itself.
    not_targets: InhibitorTimeline,
}

/// The smallest fingerprint among the alerts that fire, from each start or end on. Sorted by time; of equal times the last counts.
///
/// Each group asks for the time of its own last step, at which most of the alerts may not have begun, or may have ended.
#[derive(Debug)]
struct InhibitorTimeline(Vec<(TimestampMs, Option<AlertFingerprint>)>);

impl<'a> InhibitionIndex<'a> {
    /// Finds the alerts that hide others. Without `owners`, all alerts are the platform's.
    pub fn new(
        rules: &'a [InhibitRule],
        alerts: &[&'a PostedAlert],
        owners: Option<&'a dyn AlertOwners>,
    ) -> Self {
        let mut indexed = Vec::new();
        for rule in rules {
            let mut sources: HashMap<_, Vec<&'a PostedAlert>> = HashMap::new();
            for &alert in alerts.iter().filter(|alert| AlertMatcher::all_match(&rule.source, &alert.labels)) {
                let owner = owners.and_then(|owners| owners.owner(&alert.labels));
                sources.entry((shared(rule, &alert.labels), owner)).or_default().push(alert);
            }
            let mut by_equal = ByEqual::new();
            for ((values, owner), sources) in sources {
                by_equal.entry(values).or_default().insert(owner, InhibitingAlerts::new(rule, sources));
            }
            indexed.push((rule, by_equal));
        }
        Self { rules: indexed, owners }
    }

    /// Returns an alert that hides one with these labels at a time: that of the first rule, the one with the smallest fingerprint.
    pub fn inhibited_by(&self, labels: &LabelSet, at: TimestampMs) -> Option<AlertFingerprint> {
        let owner = self.owners.and_then(|owners| owners.owner(labels));
        self.rules.iter().find_map(|(rule, by_equal)| {
            let by_owner = by_equal.get(&shared(rule, labels))?;
            if !AlertMatcher::all_match(&rule.target, labels) {
                return None;
            }
            let is_source = AlertMatcher::all_match(&rule.source, labels);
            let allowed = [by_owner.get(&None), by_owner.get(&owner)].into_iter().flatten();
            let timelines =
                allowed.map(|sources| if is_source { &sources.not_targets } else { &sources.all });
            timelines.filter_map(|timeline| timeline.smallest_at(at)).min()
        })
    }
}

impl InhibitingAlerts {
    fn new(rule: &InhibitRule, mut sources: Vec<&PostedAlert>) -> Self {
        let all = InhibitorTimeline::new(&sources);
        sources.retain(|alert| !AlertMatcher::all_match(&rule.target, &alert.labels));
        Self { all, not_targets: InhibitorTimeline::new(&sources) }
    }
}

impl InhibitorTimeline {
    fn new(alerts: &[&PostedAlert]) -> Self {
        let mut changes = Vec::new();
        for (index, alert) in alerts.iter().enumerate() {
            if alert.received_at < alert.known_end() {
                // The position tells alerts with equal fingerprints apart.
                let key = (AlertFingerprint::from_labels(&alert.labels), index);
                changes.extend([(alert.received_at, key), (alert.known_end(), key)]);
            }
        }
        changes.sort_unstable();
        let mut firing: BTreeSet<(AlertFingerprint, usize)> = BTreeSet::new();
        let mut timeline = Vec::with_capacity(changes.len());
        for (at, key) in changes {
            // Each alert comes twice: at its start, then at its end.
            if !firing.insert(key) {
                firing.remove(&key);
            }
            timeline.push((at, firing.first().map(|(fingerprint, _)| *fingerprint)));
        }
        Self(timeline)
    }

    fn smallest_at(&self, at: TimestampMs) -> Option<AlertFingerprint> {
        let passed = self.0.partition_point(|(since, _)| *since <= at);
        self.0[..passed].last().and_then(|(_, smallest)| *smallest)
    }
}

fn shared<'l>(rule: &InhibitRule, labels: &'l LabelSet) -> Vec<&'l str> {
    rule.equal.iter().map(|name| labels.get(name)).collect()
}

#[cfg(test)]
mod tests {
    use alertmanager_state::AlertAnnotations;
    use model::MatchOp;
    use proptest::prelude::*;

    use super::*;

    /// A rule by which the kinds `source` and `both` hide the kinds `target` and `both`.
    fn rules() -> [InhibitRule; 1] {
        let kinds =
            |pattern: &str| vec![AlertMatcher::new(MatchOp::Regex, "kind", pattern).expect("a pattern")];
        [InhibitRule { source: kinds("source|both"), target: kinds("target|both"), equal: Vec::new() }]
    }

    fn alert(kind: &str, number: usize, received_at: i64, ends_at: i64) -> PostedAlert {
        PostedAlert {
            labels: LabelSet::from_pairs([("kind", kind), ("number", number.to_string().as_str())]),
            annotations: AlertAnnotations::default(),
            starts_at: TimestampMs(received_at),
            ends_at: TimestampMs(ends_at),
            has_default_end: false,
            generator_url: "".into(),
            received_at: TimestampMs(received_at),
            updated_at: TimestampMs(received_at),
            end_known_at: None,
        }
    }

    /// The naive model: tests each alert.
    fn expected(alerts: &[PostedAlert], labels: &LabelSet, at: TimestampMs) -> Option<AlertFingerprint> {
        let hides = |alert: &&PostedAlert| {
            let kinds = (alert.labels.get("kind"), labels.get("kind"));
            matches!(kinds, ("source", "target" | "both") | ("both", "target"))
                && alert.received_at <= at
                && at < alert.known_end()
        };
        alerts.iter().filter(hides).map(|alert| AlertFingerprint::from_labels(&alert.labels)).min()
    }

    proptest! {
        #[test]
        fn the_smallest_fingerprint_that_fires_hides(
            drawn in prop::collection::vec((0..3_usize, 0..6_i64, 0..6_i64), 0..10),
        ) {
            let kinds = ["source", "target", "both"];
            let alerts: Vec<PostedAlert> = drawn
                .into_iter()
                .enumerate()
                .map(|(number, (kind, start, end))| alert(kinds[kind], number, start, end))
                .collect();
            let rules = rules();
            let listed: Vec<&PostedAlert> = alerts.iter().collect();
            let index = InhibitionIndex::new(&rules, &listed, None);
            for alert in &alerts {
                for at in (-1..7).map(TimestampMs) {
                    prop_assert_eq!(index.inhibited_by(&alert.labels, at), expected(&alerts, &alert.labels, at));
                }
            }
        }
    }

    /// Alerts belong to the tenant that their number names; 0 is the platform.
    #[derive(Debug)]
    struct OwnedByNumber;

    impl AlertOwners for OwnedByNumber {
        fn owner<'a>(&'a self, labels: &'a LabelSet) -> Option<&'a str> {
            Some(labels.get("number")).filter(|number| *number != "0")
        }
    }

    #[test]
    fn a_tenant_hides_only_its_own_alerts_and_the_platform_hides_all() {
        let rules = rules();
        for (owner, expected) in [(0, [true, true, true]), (1, [false, true, false])] {
            let source = alert("source", owner, 0, 9);
            let index = InhibitionIndex::new(&rules, &[&source], Some(&OwnedByNumber));
            let targets = [0, 1, 2].map(|owner| alert("target", owner, 0, 9));
            let hidden = targets.map(|target| index.inhibited_by(&target.labels, TimestampMs(1)).is_some());
            assert_eq!(hidden, expected, "a source of {owner}");
        }
    }

    #[test]
    fn many_sources_hide_many_targets() {
        let sources: Vec<PostedAlert> = (0..10_000).map(|number| alert("source", number, 10, 20)).collect();
        let rules = rules();
        let listed: Vec<&PostedAlert> = sources.iter().collect();
        let index = InhibitionIndex::new(&rules, &listed, None);
        let target = alert("target", 0, 0, 30).labels;
        for at in [9, 10, 20].map(TimestampMs) {
            let smallest = expected(&sources, &target, at);
            assert!((0..10_000).all(|_| index.inhibited_by(&target, at) == smallest));
        }
    }
}
