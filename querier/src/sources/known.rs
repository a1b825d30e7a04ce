//! What a querier knows about each cluster without asking it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::ReadCluster;
use drops::{DropEntry, DropList};
use model::labels::{METRIC_NAME, quote};
use model::{LabelSet, Matcher, TimeRange, TimestampMs};
use proto::clusters as wire;
use proto::clusters::cluster::{Presence as WirePresence, Scraping};
use storage::SelectRequest;

use super::{Prospect, Selection};

/// The maximum number of values announced per external label that series also carry themselves. Beyond it, no list is announced.
pub(crate) const OWN_VALUES_MAX: usize = 100;

/// A cluster as its querier describes it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct KnownCluster {
    pub(crate) uuid: String,
    pub(crate) name: String,
    pub(crate) ready: bool,
    pub(crate) external: BTreeMap<String, String>,
    /// By external label: the values of series that have a label of that name themselves. `None` for any.
    pub(crate) own_values: BTreeMap<String, Option<BTreeSet<String>>>,
    /// Which metrics carry these values. Any metric may carry a value that is not listed.
    pub(crate) own_metrics: Arc<[OwnMetrics]>,
    /// Where its oldest block begins, ms; only late samples may be older. `None` while a shard has no block.
    pub(crate) start_ms: Option<TimestampMs>,
    /// The queriers that forward its responses, the nearest first.
    pub(crate) path: Vec<String>,
    /// The time from which its samples are used, ms, if another cluster with the same external labels has older ones.
    pub(crate) since_ms: Option<TimestampMs>,
    /// The time before which its samples are used, ms, if another such cluster has newer ones.
    pub(crate) until_ms: Option<TimestampMs>,
    /// The `since` of its entry at a querier of its path, ms. Unlike `since_ms`, it is also set where no older cluster is known,
    /// because a querier above may know one.
    pub(crate) takeover_ms: Option<TimestampMs>,
    /// Why the announcing querier cannot read all of it.
    pub(crate) outage: Option<String>,
    pub(crate) scraping: Scraping,
    /// When its scrapers last caught up.
    pub(crate) caught_up_ms: Option<TimestampMs>,
    pub(crate) presence: Presence,
    /// Whether a querier of its path tells an Alertmanager of its absence or outage.
    pub(crate) is_reported: bool,
    pub(crate) dropped_series: Arc<DropList>,
}

/// Whether a cluster answers, as the queriers on the way to it have found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    #[default]
    Live,
    /// It has answered before, and its description is from then.
    Away { reason: Arc<str> },
    /// It stands for an entry that has never answered. Its id is made up, and its labels are the configured ones, if any. Spokes and
    /// further clusters may be behind it, so nothing is known of its own values.
    Assumed { reason: Arc<str> },
}

/// The reason of an entry that has neither answered nor failed.
pub(super) const NOT_ANSWERED: &str = "it has not answered yet";

/// The metrics whose series have their own label with the name of an external label, and one of these values.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OwnMetrics {
    pub(crate) label: String,
    pub(crate) values: BTreeSet<String>,
    pub(crate) metrics: BTreeSet<String>,
}

impl KnownCluster {
    /// Returns what stands for the clusters of an entry that has announced nothing yet. `configured` are its labels, if any.
    pub(super) fn assume(
        uuid: String,
        entry: &str,
        configured: &BTreeMap<String, String>,
        reason: Arc<str>,
    ) -> Self {
        Self {
            uuid,
            name: entry.to_owned(),
            // Only clusters that are ready have labels that count for `since` and `mirror_of`.
            ready: !configured.is_empty(),
            external: configured.clone(),
            // This is only a guess. Without it, every query would need this cluster, and Thanos would never be asked.
            own_values: configured.keys().map(|name| (name.clone(), Some(BTreeSet::new()))).collect(),
            presence: Presence::Assumed { reason },
            ..Self::default()
        }
    }

    pub(crate) fn is_assumed(&self) -> bool {
        matches!(self.presence, Presence::Assumed { .. })
    }

    /// Returns whether it continues another cluster, and nobody knows which: its entry has `since`, no labels, and has never answered.
    pub(crate) fn is_unknown_successor(&self) -> bool {
        self.is_assumed() && self.external.is_empty() && self.takeover_ms.is_some()
    }

    /// Returns whether this description, from one route, is about the same cluster as that from another.
    pub(crate) fn describes(&self, other: &Self) -> bool {
        self.external == other.external
            && (self.uuid == other.uuid || (self.is_assumed() && !self.external.is_empty()))
    }

    /// Returns why the cluster does not answer; `None` if it is live.
    pub(crate) fn absence(&self) -> Option<&str> {
        match &self.presence {
            Presence::Live => None,
            Presence::Away { reason } | Presence::Assumed { reason } => Some(reason),
        }
    }

    /// Returns why the cluster cannot be read in full; `None` if it can.
    pub(crate) fn problem(&self) -> Option<&str> {
        self.absence().or(self.outage.as_deref())
    }

    /// Returns why the cluster's newest samples are incomplete; `None` if they are not.
    pub(crate) fn scrape_problem(&self) -> Option<&str> {
        match self.scraping {
            Scraping::Complete => None,
            Scraping::Behind => Some("its scrapers are still storing the samples of an outage"),
            Scraping::NoScraper => Some("all its scrapers have left it"),
        }
    }

    /// Returns why the cluster is away for rules; `None` if it is not.
    pub(crate) fn rule_problem(&self) -> Option<&str> {
        self.problem().or(self.scrape_problem())
    }

    /// Returns what messages call the cluster when it is behind another querier.
    pub(crate) fn title(&self) -> &str {
        self.external.get("cluster").unwrap_or(&self.name)
    }

    /// Returns the title in quotes. The cluster that it continues has the same title, so the time of the takeover is added.
    pub(crate) fn quote_title(&self) -> String {
        let title = quote(self.title());
        match self.since_ms.and_then(|since_ms| jiff::Timestamp::from_millisecond(since_ms.0).ok()) {
            Some(since) => format!("{title} (since {since})"),
            None => title,
        }
    }

    /// Returns whether the cluster has series for a selector.
    pub(crate) fn prospect(&self, wanted: &Selection) -> Prospect {
        if self.times().intersect(&wanted.range).is_empty() {
            Prospect::Excluded
        } else if !self.ready && self.external.is_empty() {
            Prospect::Unknown
        } else if self.may_have(&wanted.matchers, wanted.range) {
            Prospect::Likely
        } else {
            Prospect::Unlikely
        }
    }

    /// Returns whether the cluster may have samples in `range` that match the selector, by its announcement.
    pub(crate) fn may_have(&self, matchers: &[Matcher], range: TimeRange) -> bool {
        self.start_ms.is_none_or(|start_ms| start_ms <= range.end)
            && !self.times().intersect(&range).is_empty()
            && matchers.iter().all(|matcher| self.may_match(matcher, matchers))
    }

    /// Returns whether the querier that announced the cluster belongs to it.
    pub(crate) fn is_announced_by_member(&self) -> bool {
        self.path.first() == Some(&self.uuid)
    }

    /// Returns the value of an external label, if a selector may take series that have the cluster's external labels.
    pub(crate) fn selected_value(&self, name: &str, wanted: &Selection) -> Option<&String> {
        let is_match = wanted
            .matchers
            .iter()
            .all(|matcher| self.external.get(&*matcher.name).is_none_or(|value| matcher.matches(value)));
        self.external.get(name).filter(|_| is_match && self.may_have(&wanted.matchers, wanted.range))
    }

    /// Returns the values that series themselves carry under an external label's name, as far as a selector may take those series.
    pub(crate) fn selected_own_values(&self, name: &str, wanted: &Selection) -> Vec<String> {
        let Selection { matchers, range } = wanted;
        let is_selected = |value: &&String| {
            self.may_have(matchers, *range)
                && self.may_carry(name, value, matchers)
                && matchers.iter().all(|matcher| *matcher.name != *name || matcher.matches(value))
        };
        self.own_values.get(name).into_iter().flatten().flatten().filter(is_selected).cloned().collect()
    }

    /// Returns the time range in which its samples are used.
    pub(crate) fn times(&self) -> TimeRange {
        let end_ms = self.until_ms.map_or(TimestampMs::MAX, |until_ms| until_ms.saturating_sub(1));
        TimeRange::new(self.since_ms.unwrap_or(TimestampMs::MIN), end_ms)
    }

    /// Returns the names by which a query may choose the cluster.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        [&self.name, &self.uuid].into_iter().chain(self.external.get("cluster")).map(String::as_str)
    }

    /// Returns whether a query may choose the cluster by this name.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.names().any(|own| own == name)
    }

    /// Returns whether a matcher may take a series of the metrics that `selector` names.
    pub(crate) fn may_match(&self, matcher: &Matcher, selector: &[Matcher]) -> bool {
        let Some(external) = self.external.get(&*matcher.name) else { return true };
        matcher.matches(external)
            || match self.own_values.get(&*matcher.name) {
                Some(Some(values)) => values
                    .iter()
                    .any(|value| matcher.matches(value) && self.may_carry(&matcher.name, value, selector)),
                _ => true,
            }
    }

    /// Returns whether a metric that a selector names may carry an own value.
    fn may_carry(&self, label: &str, value: &str, selector: &[Matcher]) -> bool {
        let is_named = |metric: &String| {
            selector.iter().all(|matcher| *matcher.name != *METRIC_NAME || matcher.matches(metric))
        };
        let own = self.own_metrics.iter().find(|own| own.label == label && own.values.contains(value));
        own.is_none_or(|own| own.metrics.iter().any(is_named))
    }

    /// Returns why the cluster has nothing that a query selects; `None` if it may have something.
    pub(crate) fn left_out(&self, selects: &[SelectRequest]) -> Option<String> {
        if selects.iter().any(|select| self.may_have(&select.matchers, select.range)) {
            return None;
        }
        let refused = selects.iter().find_map(|SelectRequest { matchers, .. }| {
            matchers.iter().find(|matcher| !self.may_match(matcher, matchers))
        });
        Some(match refused.and_then(|matcher| self.external.get_key_value(&*matcher.name)) {
            Some((name, value)) => format!("the query excludes {name}={}", quote(value)),
            None => "it has no samples that old".to_owned(),
        })
    }
}

impl From<&KnownCluster> for ReadCluster {
    fn from(known: &KnownCluster) -> Self {
        Self { name: known.name.clone(), labels: known.external.clone(), start_ms: known.start_ms }
    }
}

impl From<&KnownCluster> for wire::Cluster {
    fn from(known: &KnownCluster) -> Self {
        let own = |(name, values): (&String, &Option<BTreeSet<String>>)| wire::OwnValues {
            name: name.clone(),
            values: values.iter().flatten().cloned().collect(),
            many: values.is_none(),
        };
        let metrics = |own: &OwnMetrics| wire::OwnMetrics {
            label: own.label.clone(),
            values: own.values.iter().cloned().collect(),
            metrics: own.metrics.iter().cloned().collect(),
        };
        let presence = match known.presence {
            Presence::Live => WirePresence::Live,
            Presence::Away { .. } => WirePresence::Away,
            Presence::Assumed { .. } => WirePresence::Assumed,
        };
        Self {
            uuid: known.uuid.clone(),
            name: known.name.clone(),
            ready: known.ready,
            external_labels: known.external.clone().into_iter().collect(),
            own_values: known.own_values.iter().map(own).collect(),
            own_metrics: known.own_metrics.iter().map(metrics).collect(),
            start_ms: known.start_ms.map(|time| time.0),
            path: known.path.clone(),
            since_ms: known.since_ms.map(|time| time.0),
            until_ms: known.until_ms.map(|time| time.0),
            takeover_ms: known.takeover_ms.map(|time| time.0),
            reports_takeover: true,
            reports_changes: !known.is_assumed(),
            outage: known.outage.clone().unwrap_or_default(),
            scraping: known.scraping.into(),
            caught_up_ms: known.caught_up_ms.map(|time| time.0),
            presence: presence.into(),
            absence: known.absence().unwrap_or_default().to_owned(),
            is_reported: known.is_reported,
            dropped_series: known.dropped_series.entries().iter().map(drop_entry_to_wire).collect(),
        }
    }
}

fn drop_entry_to_wire(entry: &DropEntry) -> wire::DroppedSeries {
    wire::DroppedSeries {
        selector: entry.text.clone(),
        reason: entry.reason.clone(),
        is_preview: entry.is_preview,
    }
}

impl From<wire::Cluster> for KnownCluster {
    fn from(wire: wire::Cluster) -> Self {
        let own = |own: wire::OwnValues| (own.name, (!own.many).then(|| own.values.into_iter().collect()));
        let metrics = |own: wire::OwnMetrics| OwnMetrics {
            label: own.label,
            values: own.values.into_iter().collect(),
            metrics: own.metrics.into_iter().collect(),
        };
        let reason = wire.absence.as_str().into();
        let presence = match wire.presence() {
            WirePresence::Live => Presence::Live,
            WirePresence::Away => Presence::Away { reason },
            WirePresence::Assumed => Presence::Assumed { reason },
        };
        // An entry that only a newer release can parse must not cost the whole cluster.
        let parse = |entry: &wire::DroppedSeries| {
            api::parse_drop_entry(&entry.selector, &entry.reason, entry.is_preview).ok()
        };
        let dropped = wire.dropped_series.iter().filter_map(parse).collect();
        Self {
            dropped_series: Arc::new(DropList::new(dropped, BTreeMap::new())),
            presence,
            scraping: wire.scraping(),
            caught_up_ms: wire.caught_up_ms.map(TimestampMs),
            is_reported: wire.is_reported,
            takeover_ms: wire.takeover_ms.map(TimestampMs),
            uuid: wire.uuid,
            name: wire.name,
            ready: wire.ready,
            external: wire.external_labels.into_iter().collect(),
            own_values: wire.own_values.into_iter().map(own).collect(),
            own_metrics: wire.own_metrics.into_iter().map(metrics).collect(),
            start_ms: wire.start_ms.map(TimestampMs),
            path: wire.path,
            since_ms: wire.since_ms.map(TimestampMs),
            until_ms: wire.until_ms.map(TimestampMs),
            outage: Some(wire.outage).filter(|outage| !outage.is_empty()),
        }
    }
}

/// The external labels of a cluster that Norn holds, and what other systems may add to it.
#[derive(Clone, Debug)]
pub(crate) struct HeldCluster {
    pub(crate) external: BTreeMap<String, String>,
    /// Norn's samples are used from this time, and those of Thanos before it, ms; `None` to never use those of Thanos.
    pub(crate) since_ms: Option<TimestampMs>,
    /// For a cluster that is read and has no `since`: Norn may have nothing before this time, ms.
    pub(crate) hidden_before_ms: Option<TimestampMs>,
}

impl HeldCluster {
    /// Returns whether a series carries the cluster's external labels.
    pub(crate) fn has(&self, labels: &LabelSet) -> bool {
        !self.external.is_empty() && self.external.iter().all(|(name, value)| labels.get(name) == value)
    }
}

#[cfg(test)]
mod tests {
    use model::{IntervalAggregate, MatchOp};
    use storage::{ResolutionRange, WantedSamples};

    use super::*;

    fn known(uuid: &str, path: &[&str]) -> KnownCluster {
        KnownCluster {
            uuid: uuid.to_owned(),
            path: path.iter().map(|part| (*part).to_owned()).collect(),
            ..KnownCluster::default()
        }
    }

    #[test]
    fn a_cluster_is_left_out_when_nothing_can_match() {
        let own = |values: &[&str]| Some(values.iter().map(|value| (*value).to_owned()).collect());
        let mut eu = known("1", &[]);
        eu.external = [("cluster".to_owned(), "eu".to_owned())].into();
        eu.start_ms = Some(TimestampMs(1000));
        eu.own_values = [("cluster".to_owned(), own(&["us"]))].into();
        for (op, value, expected) in [
            (MatchOp::Equal, "eu", true),
            (MatchOp::Equal, "us", true),
            (MatchOp::Equal, "asia", false),
            (MatchOp::Equal, "", false),
            (MatchOp::NotEqual, "eu", true),
            (MatchOp::Regex, "a.*", false),
            (MatchOp::NotRegex, "eu|us", false),
        ] {
            let matchers = [Matcher::equal("a", "b"), Matcher::new(op, "cluster", value).expect("compiles")];
            assert_eq!(eu.may_have(&matchers, TimeRange::from_ms(0, 1000)), expected, "{op:?} {value}");
            assert!(!eu.may_have(&matchers, TimeRange::from_ms(0, 999)));
        }
        eu.own_values = [("cluster".to_owned(), None)].into();
        let matchers = vec![Matcher::equal("cluster", "asia")];
        assert!(eu.may_have(&matchers, TimeRange::ALL), "it may have any value");
        eu.own_values = [("cluster".to_owned(), own(&[]))].into();
        let prospect = |known: &KnownCluster| {
            known.prospect(&Selection { matchers: matchers.clone(), range: TimeRange::ALL })
        };
        assert_eq!(prospect(&eu), Prospect::Unlikely);
        let assumed = |labels: &BTreeMap<String, String>| {
            KnownCluster::assume(String::new(), "eu", labels, NOT_ANSWERED.into())
        };
        assert_eq!(prospect(&assumed(&eu.external)), Prospect::Unlikely);
        assert_eq!(prospect(&assumed(&BTreeMap::new())), Prospect::Unknown);
    }

    fn alerts_about_us() -> Arc<[OwnMetrics]> {
        let values = ["us".to_owned()].into();
        [OwnMetrics { label: "cluster".to_owned(), values, metrics: ["ALERTS".to_owned()].into() }].into()
    }

    #[test]
    fn an_own_value_counts_only_for_the_metrics_that_carry_it() {
        let mut eu = known("1", &[]);
        eu.external = [("cluster".to_owned(), "eu".to_owned())].into();
        eu.own_values = [("cluster".to_owned(), Some(["us".to_owned(), "pg".to_owned()].into()))].into();
        eu.own_metrics = alerts_about_us();
        for (selector, expected) in [
            (r#"up{cluster="us"}"#, false),
            (r#"{__name__=~"node_.*", cluster="us"}"#, false),
            (r#"ALERTS{cluster="us"}"#, true),
            (r#"{__name__=~"up|ALERTS", cluster="us"}"#, true),
            (r#"{cluster="us"}"#, true),
            (r#"up{cluster=~"us|pg"}"#, true),
            (r#"up{cluster="eu"}"#, true),
        ] {
            let expr = promql::parse(selector).expect("a selector");
            let matchers: Vec<Matcher> = expr.selectors().flatten().cloned().collect();
            assert_eq!(eu.may_have(&matchers, TimeRange::ALL), expected, "{selector}");
        }
    }

    #[test]
    fn who_is_left_out_has_a_reason() {
        let mut us = known("1", &[]);
        us.external = [("cluster".to_owned(), "us".to_owned())].into();
        us.start_ms = Some(TimestampMs(1000));
        us.own_values = [("cluster".to_owned(), Some(BTreeSet::new()))].into();
        let select = |cluster: &str, end_ms| {
            let matchers = vec![Matcher::equal("a", "b"), Matcher::equal("cluster", cluster)];
            SelectRequest {
                matchers,
                range: TimeRange::from_ms(0, end_ms),
                wanted: WantedSamples::All,
                steps: 1,
                aggregate: IntervalAggregate::Last,
                resolution: ResolutionRange::default(),
                series_limit: None,
                summaries: None,
            }
        };
        let reason = |selects: &[SelectRequest]| us.left_out(selects);
        assert_eq!(reason(&[select("eu", 2000)]).as_deref(), Some("the query excludes cluster=\"us\""));
        assert_eq!(reason(&[select("us", 999)]).as_deref(), Some("it has no samples that old"));
        assert_eq!(reason(&[select("eu", 2000), select("us", 1000)]), None);
    }

    #[test]
    fn what_is_announced_comes_back() {
        let mut sent = known("7", &["a", "b"]);
        sent.external = [("cluster".to_owned(), "eu".to_owned())].into();
        sent.own_values =
            [("cluster".to_owned(), None), ("x".to_owned(), Some(["y".to_owned()].into()))].into();
        sent.own_metrics = alerts_about_us();
        sent.outage = Some("no leader".to_owned());
        (sent.since_ms, sent.until_ms) = (Some(TimestampMs(3)), Some(TimestampMs(4)));
        sent.takeover_ms = Some(TimestampMs(2));
        sent.is_reported = true;
        let entry = api::parse_drop_entry("queue_depth{team='shop'}", "unread", true).expect("a valid entry");
        sent.dropped_series = Arc::new(DropList::new(vec![entry], BTreeMap::new()));
        sent.scraping = Scraping::Behind;
        let reason = || Arc::from("gone");
        for presence in
            [Presence::Live, Presence::Away { reason: reason() }, Presence::Assumed { reason: reason() }]
        {
            sent.presence = presence;
            assert_eq!(KnownCluster::from(wire::Cluster::from(&sent)), sent);
        }
    }

    #[test]
    fn the_last_release_gets_the_fields_that_it_needs() {
        let assumed = KnownCluster::assume("hub/eu".to_owned(), "eu", &BTreeMap::new(), NOT_ANSWERED.into());
        for (sent, reports_changes) in [(known("1", &["hub", "1"]), true), (assumed, false)] {
            let wire = wire::Cluster::from(&sent);
            assert_eq!((wire.reports_changes, wire.reports_takeover), (reports_changes, true), "{sent:?}");
        }
    }

    #[test]
    fn messages_tell_a_successor_from_the_cluster_that_it_continues() {
        let old = KnownCluster { name: "us".to_owned(), ..KnownCluster::default() };
        let new = KnownCluster { since_ms: Some(TimestampMs(1000)), ..old.clone() };
        assert_eq!([old.quote_title(), new.quote_title()], ["\"us\"", "\"us\" (since 1970-01-01T00:00:01Z)"]);
    }
}
