//! Finds the HA pair and the replica that sent a series, by its labels.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;

use config::norn::{HaPairLabels, PAIR_LABELS_MAX};
use memchr::memmem::Finder;
use model::LabelSet;
use storage::SeriesLabels;

use crate::remote_write::labels::visit_labels;

/// What the replicas of one HA pair have in common. It displays as the pair's name in the control state.
#[derive(Clone, Copy, Debug)]
pub struct HaPair<'a> {
    /// Empty for a sender of all tenants. Two tenants may use the same names.
    tenant: &'a str,
    names: &'a [String],
    /// One for each name; empty for an absent label.
    values: [&'a str; PAIR_LABELS_MAX],
    /// Empty for the first shard, and without sharding.
    shard: &'a str,
}

impl<'a> HaPair<'a> {
    /// Returns the value of the first label that names a pair, `cluster` by default.
    pub fn cluster(&self) -> &'a str {
        self.values[0]
    }

    /// Returns how the names of all pairs of its tenant begin; empty without a tenant.
    pub fn prefix(&self) -> String {
        if self.tenant.is_empty() { String::new() } else { format!("tenant={}, ", self.tenant) }
    }
}

// All pairs of a request have the same tenant and names.
impl PartialEq for HaPair<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.values == other.values && self.shard == other.shard
    }
}

impl Eq for HaPair<'_> {}

impl Hash for HaPair<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.values, self.shard).hash(state);
    }
}

impl fmt::Display for HaPair<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.prefix(), self.cluster())?;
        let others = self.names.iter().map(String::as_str).zip(self.values).skip(1);
        for (name, value) in others.chain([("shard", self.shard)]) {
            if !value.is_empty() {
                write!(f, ", {name}={value}")?;
            }
        }
        Ok(())
    }
}

/// One replica of an HA pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HaSender<'a> {
    /// The pair that it belongs to.
    pub pair: HaPair<'a>,
    /// Never empty.
    pub replica: &'a str,
}

/// Returns the hash by which shards tell senders apart. It is never 0, which stands for none.
pub(super) fn hash_sender(labels: &LabelSet) -> u32 {
    (labels.stable_hash() as u32).max(1)
}

pub(super) struct SenderResolver<'a> {
    names: &'a HaPairLabels,
    tenant: &'a str,
    /// Most series come from no pair, and a search is much faster than reading their labels.
    replica: Finder<'a>,
}

impl<'a> SenderResolver<'a> {
    pub(super) fn new(names: &'a HaPairLabels, tenant: &'a str) -> Self {
        Self { names, tenant, replica: Finder::new(names.replica.as_bytes()) }
    }

    /// Returns the replica that sent a series, and the position of its label if the labels are not decoded; `None` when it names none.
    pub(super) fn find(&self, labels: &'a SeriesLabels) -> Option<(HaSender<'a>, Range<usize>)> {
        let names: &'a HaPairLabels = self.names;
        let mut values = [""; PAIR_LABELS_MAX];
        let mut found = None;
        match labels {
            SeriesLabels::Set(set) => {
                self.replica.find(set.as_bytes())?;
                values.iter_mut().zip(&names.pair).for_each(|(value, name)| *value = set.get(name));
                found = Some((set.get(&names.replica), 0..0));
            }
            SeriesLabels::Sent(sent) => {
                self.replica.find(&sent.bytes)?;
                visit_labels(&sent.bytes, |(name, value), field| {
                    if name == names.replica.as_bytes() {
                        // A series with the label twice is refused when it is decoded.
                        return found
                            .replace((std::str::from_utf8(value).ok()?, field))
                            .is_none()
                            .then_some(());
                    }
                    if let Some(at) = names.pair.iter().position(|wanted| wanted.as_bytes() == name) {
                        values[at] = std::str::from_utf8(value).ok()?;
                    }
                    Some(())
                })?;
            }
        }
        let (replica, field) = found.filter(|(replica, _)| !replica.is_empty() && !values[0].is_empty())?;
        let pair = HaPair {
            tenant: self.tenant,
            names: &names.pair,
            values,
            shard: shard_of(replica).unwrap_or_default(),
        };
        Some((HaSender { pair, replica }, field))
    }
}

/// Returns the shard in a name that ends in `-shard-<number>-<replica>`, as those of the Prometheus operator's pods do.
fn shard_of(replica: &str) -> Option<&str> {
    let (rest, _) = replica.rsplit_once('-')?;
    let (rest, shard) = rest.rsplit_once('-')?;
    (rest.ends_with("-shard") && shard.bytes().all(|byte| byte.is_ascii_digit())).then_some(shard)
}

#[cfg(test)]
mod tests {
    use model::LabelSet;

    use super::*;
    use crate::remote_write::labels::tests::series;

    fn check(names: &HaPairLabels, pairs: &[(&str, &str)], expected: Option<(&str, &str)>) {
        for labels in [series(pairs), LabelSet::from_pairs(pairs.iter().copied()).into()] {
            let found = SenderResolver::new(names, "")
                .find(&labels)
                .map(|(sender, _)| (sender.pair.to_string(), sender.replica));
            assert_eq!(found, expected.map(|(pair, replica)| (pair.to_owned(), replica)), "{pairs:?}");
        }
    }

    #[test]
    fn a_pair_is_named_by_cluster_resource_and_shard() {
        for (cluster, prometheus, replica, expected) in [
            ("eu", "", "a", Some("eu")),
            ("eu", "", "prom-1-0", Some("eu")),
            ("eu", "", "prom-shard-a-0", Some("eu")),
            ("eu", "", "prom-shard-1", Some("eu")),
            ("eu", "", "prom-shard-12-b", Some("eu, shard=12")),
            ("eu", "m/k8s", "prometheus-k8s-1", Some("eu, prometheus=m/k8s")),
            ("eu", "m/k8s", "prometheus-k8s-shard-1-0", Some("eu, prometheus=m/k8s, shard=1")),
            ("", "m/k8s", "a", None),
            ("eu", "__replica__", "", None),
        ] {
            let pairs = [
                ("__name__", "up"),
                ("cluster", cluster),
                ("prometheus", prometheus),
                ("__replica__", replica),
            ];
            check(&HaPairLabels::default(), &pairs, expected.map(|name| (name, replica)));
        }
    }

    #[test]
    fn other_labels_can_name_pair_and_replica() {
        let names = HaPairLabels { pair: vec!["site".into(), "team".into()], replica: "pod".into() };
        check(
            &names,
            &[("cluster", "pg-main"), ("pod", "a"), ("site", "eu"), ("team", "db")],
            Some(("eu, team=db", "a")),
        );
        check(&names, &[("__replica__", "a"), ("cluster", "eu"), ("site", "eu")], None);
    }
}
