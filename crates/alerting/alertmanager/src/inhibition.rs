//! Which alerts are hidden by others.
//!
//! For each rule the alerts that can hide others are found once, by the labels that both must share, and ordered in time; each of the
//! others is then one look-up and one binary search.

use std::collections::{BTreeSet, HashMap};

use model::{LabelSet, TimestampMs};

use crate::alert::{AlertFingerprint, PostedAlert};
use crate::file::{AlertMatcher, InhibitRule};

/// The alerts that hide others, rule by rule.
#[derive(Debug)]
pub struct InhibitionIndex<'a> {
    rules: Vec<(&'a InhibitRule, ByEqual<'a>)>,
}

/// The alerts that can hide others, by the values of the labels that both must share.
type ByEqual<'a> = HashMap<Vec<&'a str>, InhibitingAlerts>;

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
    /// Finds the alerts that hide others.
    pub fn new(rules: &'a [InhibitRule], alerts: &[&'a PostedAlert]) -> Self {
        let of_rule = |rule: &'a InhibitRule| {
            let mut sources: HashMap<Vec<&'a str>, Vec<&'a PostedAlert>> = HashMap::new();
            for &alert in alerts.iter().filter(|alert| AlertMatcher::all_match(&rule.source, &alert.labels)) {
                sources.entry(shared(rule, &alert.labels)).or_default().push(alert);
            }
            let by_equal: ByEqual<'a> = sources
                .into_iter()
                .map(|(key, sources)| (key, InhibitingAlerts::new(rule, sources)))
                .collect();
            (rule, by_equal)
        };
        Self { rules: rules.iter().map(of_rule).collect() }
    }

    /// Returns an alert that hides one with these labels at a time: that of the first rule, the one with the smallest fingerprint.
    pub fn inhibited_by(&self, labels: &LabelSet, at: TimestampMs) -> Option<AlertFingerprint> {
        self.rules.iter().find_map(|(rule, by_equal)| {
            let inhibitors = by_equal.get(&shared(rule, labels))?;
            if !AlertMatcher::all_match(&rule.target, labels) {
                return None;
            }
            let is_source = AlertMatcher::all_match(&rule.source, labels);
            let timeline = if is_source { &inhibitors.not_targets } else { &inhibitors.all };
            timeline.smallest_at(at)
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
        for (place, alert) in alerts.iter().enumerate() {
            if alert.received_at < alert.known_end() {
                // The place tells alerts with equal fingerprints apart.
                let key = (AlertFingerprint::of(&alert.labels), place);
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
    use model::MatchOp;
    use proptest::prelude::*;

    use super::*;
    use crate::alert::AlertAnnotations;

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
            generator_url: String::new(),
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
        alerts.iter().filter(hides).map(|alert| AlertFingerprint::of(&alert.labels)).min()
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
            let index = InhibitionIndex::new(&rules, &listed);
            for alert in &alerts {
                for at in (-1..7).map(TimestampMs) {
                    prop_assert_eq!(index.inhibited_by(&alert.labels, at), expected(&alerts, &alert.labels, at));
                }
            }
        }
    }

    #[test]
    fn many_sources_hide_many_targets() {
        let sources: Vec<PostedAlert> = (0..10_000).map(|number| alert("source", number, 10, 20)).collect();
        let rules = rules();
        let listed: Vec<&PostedAlert> = sources.iter().collect();
        let index = InhibitionIndex::new(&rules, &listed);
        let target = alert("target", 0, 0, 30).labels;
        for at in [9, 10, 20].map(TimestampMs) {
            let smallest = expected(&sources, &target, at);
            assert!((0..10_000).all(|_| index.inhibited_by(&target, at) == smallest));
        }
    }
}
