//! Groups of targets, as Prometheus's files and HTTP servers list them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use config::StaticConfig;
use model::LabelSet;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};

/// The label with a target's address.
pub(crate) const ADDRESS: &str = "__address__";
/// The label with a target's availability zone.
pub const ZONE_LABEL: &str = "__zone__";

/// The maximum number of targets per list, and half the maximum number of objects: each takes a thousand bytes or more once it
/// is a target of the scraper.
const TARGETS_MAX: usize = 250_000;
/// The maximum number of items and lines per list.
const ITEMS_MAX: usize = 4_000_000;
/// The maximum number of labels per group.
const LABELS_MAX: usize = 1024;
/// The maximum size of the labels of all targets of a list. A group's labels count for each of its targets, since the scraper
/// copies them.
const LABEL_BYTES_MAX: usize = 256 << 20;

/// Targets with labels that all of them have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetGroup {
    /// Each target's own labels; these win over the group's.
    pub targets: Vec<LabelSet>,
    /// The labels of all targets.
    pub labels: LabelSet,
}

/// The size of a list of targets.
#[derive(Debug, Default)]
pub(crate) struct TargetTotals {
    targets: usize,
    label_bytes: usize,
}

impl TargetTotals {
    /// Counts more targets; `shared_bytes` is the size of their group's labels.
    ///
    /// # Errors
    /// A message when the list now exceeds the scraper's limits.
    pub(crate) fn add(&mut self, targets: &[LabelSet], shared_bytes: usize) -> anyhow::Result<()> {
        self.targets += targets.len();
        self.label_bytes += targets.iter().map(|own| shared_bytes + own.as_bytes().len()).sum::<usize>();
        self.check()
    }

    /// Counts one more target and builds it from maps, of which later ones win. For lists that multiply the parts of an
    /// answer, and so must stop before they are complete. Empty labels count too, since they are copied.
    ///
    /// # Errors
    /// A message when the list would exceed the scraper's limits.
    pub(crate) fn build(&mut self, parts: &[&LabelMap]) -> anyhow::Result<LabelSet> {
        let labels = parts.iter().flat_map(|part| &part.0);
        self.targets += 1;
        self.label_bytes += labels.map(|(name, value)| name.len() + value.len()).sum::<usize>();
        self.check()?;
        let mut all = LabelMap::default();
        for part in parts {
            all.merge(part);
        }
        Ok(all.build())
    }

    /// Returns totals that have room for this many more targets.
    #[cfg(test)]
    pub(crate) fn with_room_for(targets: usize) -> Self {
        Self { targets: TARGETS_MAX - targets, label_bytes: 0 }
    }

    fn check(&self) -> anyhow::Result<()> {
        let Self { targets, label_bytes } = *self;
        if targets > TARGETS_MAX {
            bail!("{targets} targets, more than the {TARGETS_MAX} allowed");
        }
        if label_bytes > LABEL_BYTES_MAX {
            bail!(
                "the labels of all targets take more than the {LABEL_BYTES_MAX} bytes allowed: shorten them, or list fewer targets"
            );
        }
        Ok(())
    }
}

/// Collects labels by name, the last value wins.
#[derive(Clone, Debug, Default)]
pub(crate) struct LabelMap(BTreeMap<String, String>);

impl LabelMap {
    pub(crate) fn set(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.0.insert(name.into(), value.into());
    }

    /// Adds the labels of a set.
    pub(crate) fn add(&mut self, labels: &LabelSet) {
        self.0.extend(labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    /// Adds the labels of another map.
    pub(crate) fn merge(&mut self, others: &Self) {
        self.0.extend(others.0.iter().map(|(name, value)| (name.clone(), value.clone())));
    }

    /// Returns the set, without empty values.
    pub(crate) fn build(&self) -> LabelSet {
        let labels = self.0.iter().filter(|(name, value)| !name.is_empty() && !value.is_empty());
        let labels = labels.map(|(name, value)| (name.as_str(), value.as_str()));
        LabelSet::from_sorted(labels).expect("a map is sorted, and what is empty was left out")
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for LabelMap {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Self {
        Self(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// Turns any text into a valid part of a label name (Prometheus `util/strutil`, `SanitizeLabelName`).
pub fn sanitized(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}

/// Joins host and port as Go does: a host with a colon is an IPv6 address and gets brackets.
pub(crate) fn join_host_port(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Returns whether two addresses are of one family.
pub(crate) fn is_ipv6(address: &str) -> bool {
    address.parse::<IpAddr>().is_ok_and(|address| address.is_ipv6())
}

impl From<&StaticConfig> for TargetGroup {
    fn from(list: &StaticConfig) -> Self {
        let target = |address: &String| LabelMap::from_iter([(ADDRESS, address)]).build();
        Self {
            targets: list.targets.iter().map(target).collect(),
            labels: LabelMap::from_iter(&list.labels).build(),
        }
    }
}

/// Creates a group from a list of addresses, with one more label.
pub(crate) fn listed(mut list: StaticConfig, name: &str, value: &str) -> Arc<TargetGroup> {
    list.labels.insert(name.to_owned(), value.to_owned());
    Arc::new(TargetGroup::from(&list))
}

/// Checks that a list is not too large, before parsing it uses memory.
///
/// # Errors
/// A message when it is too large.
pub(crate) fn check_text(text: &str) -> anyhow::Result<()> {
    let count = |wanted: u8| text.bytes().filter(|byte| *byte == wanted).count();
    if count(b'{') > 2 * TARGETS_MAX || count(b',').max(count(b'\n')) > ITEMS_MAX {
        bail!("more than the {TARGETS_MAX} targets allowed, or the {ITEMS_MAX} labels");
    }
    Ok(())
}

/// Checks that groups are within the scraper's limits.
///
/// # Errors
/// A message when they are not.
pub(crate) fn check_groups(groups: Vec<StaticConfig>) -> anyhow::Result<Vec<StaticConfig>> {
    let mut totals = TargetTotals::default();
    for group in &groups {
        let shared_bytes: usize = group.labels.iter().map(|(name, value)| name.len() + value.len()).sum();
        totals.targets += group.targets.len();
        totals.label_bytes += group.targets.iter().map(|address| shared_bytes + address.len()).sum::<usize>();
    }
    totals.check()?;
    match groups.iter().map(|group| group.labels.len()).find(|labels| *labels > LABELS_MAX) {
        Some(labels) => Err(anyhow!("a group with {labels} labels, more than the {LABELS_MAX} allowed")),
        None => Ok(groups),
    }
}

/// Reads groups as JSON. Keys may be written in any case, as Go reads them.
///
/// # Errors
/// With what is wrong and where.
pub(crate) fn from_json(text: Vec<u8>) -> anyhow::Result<Vec<StaticConfig>> {
    let text = config::decode(text)?;
    check_text(&text)?;
    let groups: Vec<Option<JsonGroup>> = serde_json::from_str(&text)?;
    let group = |group: Option<JsonGroup>| group.map(|group| group.0).context("a blank group of targets");
    check_groups(groups.into_iter().map(group).collect::<Result<_, _>>()?)
}

struct JsonGroup(StaticConfig);

impl<'de> Deserialize<'de> for JsonGroup {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(JsonGroupVisitor)
    }
}

struct JsonGroupVisitor;

impl<'de> Visitor<'de> for JsonGroupVisitor {
    type Value = JsonGroup;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object with targets and labels")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<JsonGroup, A::Error> {
        let mut group = StaticConfig::default();
        while let Some(key) = entries.next_key::<String>()? {
            if key.eq_ignore_ascii_case("targets") {
                let targets: Option<Vec<Option<String>>> = entries.next_value()?;
                // A blank item names no target.
                let given = targets.into_iter().flatten().flatten().filter(|target| !target.is_empty());
                group.targets = given.collect();
            } else if key.eq_ignore_ascii_case("labels") {
                let labels: Option<BTreeMap<String, Option<String>>> = entries.next_value()?;
                let text = |(name, value): (String, Option<String>)| (name, value.unwrap_or_default());
                group.labels = labels.into_iter().flatten().map(text).collect();
            } else {
                return Err(A::Error::unknown_field(&key, &["targets", "labels"]));
            }
        }
        Ok(JsonGroup(group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_groups() {
        let read = |text: &str| from_json(text.as_bytes().to_vec());
        let expected = StaticConfig {
            targets: vec!["a:1".to_owned(), "b".to_owned()],
            labels: BTreeMap::from([("x".to_owned(), "y".to_owned())]),
        };
        for text in [
            r#"[{"targets": ["a:1", "b"], "labels": {"x": "y"}}, {"targets": null}]"#,
            r#"[{"Targets": ["a:1", null, "b"], "LABELS": {"x": "y"}}, {}]"#,
            "\u{feff}[{\"targets\": [\"a:1\", \"b\"], \"labels\": {\"x\": \"y\"}}, {\"labels\": null}]",
        ] {
            assert_eq!(read(text).expect(text), [expected.clone(), StaticConfig::default()], "{text}");
        }
        for text in ["", "{}", "[null]", r#"[{"target": []}]"#, r#"[{"targets": [1]}]"#, "[{}"] {
            assert!(read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn addresses_and_names() {
        assert_eq!(join_host_port("::1", 80), "[::1]:80");
        assert_eq!(join_host_port("a", 80), "a:80");
        assert_eq!(sanitized("app.kubernetes.io/näme-1"), "app_kubernetes_io_n_me_1");
    }

    #[test]
    fn lists_that_are_too_much_are_refused() {
        let labels: Vec<String> = (0..=LABELS_MAX).map(|at| format!("\"l{at}\": \"\"")).collect();
        for (text, expected) in [
            (format!("[{}{{}}]", "{},".repeat(600_000)), "250000 targets allowed"),
            (format!("[{{\"targets\": [{}\"a\"]}}]", "\"a\",".repeat(4_100_000)), "4000000 labels"),
            (format!("[{{\"targets\": [{}\"a\"]}}]", "\"a\",".repeat(TARGETS_MAX)), "250001 targets, more"),
            (format!("[{{\"labels\": {{{}}}}}]", labels.join(",")), "1025 labels, more"),
            ("[".repeat(10_000_000), "expected an object"),
        ] {
            let refusal = from_json(text.into_bytes()).expect_err("too many").to_string();
            assert!(refusal.contains(expected), "{refusal}, expected {expected}");
        }
    }

    #[test]
    fn labels_of_a_group_count_for_each_target() {
        let group = |targets: usize| StaticConfig {
            targets: vec!["a".to_owned(); targets],
            labels: BTreeMap::from([("x".to_owned(), "y".repeat(100_000))]),
        };
        assert!(check_groups(vec![group(2000)]).is_ok());
        let refusal = check_groups(vec![group(2000), group(2000)]).expect_err("too many").to_string();
        assert!(refusal.contains("268435456 bytes allowed"), "{refusal}");
    }

    #[test]
    fn a_target_is_counted_before_it_is_built() {
        let first = LabelMap::from_iter([("a", "1"), ("b", "1"), ("empty", "")]);
        let second = LabelMap::from_iter([("b", "2")]);
        let mut totals = TargetTotals { targets: 0, label_bytes: LABEL_BYTES_MAX - 20 };
        assert_eq!(
            totals.build(&[&first, &second]).expect("within the limits"),
            LabelSet::from_pairs([("a", "1"), ("b", "2")])
        );
        assert!(
            totals.build(&[&first, &second]).is_err_and(|error| error.to_string().contains("bytes allowed"))
        );
    }
}
