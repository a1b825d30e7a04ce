//! Lets an alerting rule go on without the clusters that are away.
//!
//! That is correct only if one label separates the series of the absent clusters from those of the others, and each
//! series of the result depends on a single value of that label. Every series that a cluster gives may begin an alert, but
//! the ruler resolves only those whose value no absent cluster is known to have. Without such a label, the rule fails. With
//! `warn`, it gets a partial result instead, which counts as complete only for the local cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{Completeness, QueryContext, ViewSource};
use model::Matcher;
use model::labels::quote;
use promql::{EngineConfig, Expr};
use proto::query::ReadClusters;
use storage::Queryable;

use super::RuleViews;
use crate::sources::KnownCluster;

/// The external label by which an entry that has never answered, and has no `external_labels`, is taken to differ from the others.
const USUAL_LABEL: &str = "cluster";

/// The clusters that a rule goes on without, and the views of the others.
pub(crate) struct AbsentClusters<'a> {
    rule: &'a RuleViews<'a>,
    uuids: Vec<String>,
    /// Each cluster's name, with the reason why it is away.
    reasons: Vec<String>,
    read: ReadClusters,
}

impl<'a> AbsentClusters<'a> {
    /// Returns the clusters that are known to be away, if the rule can go on without them. The rule sets the labels in `overwritten`.
    pub(crate) fn find(rule: &'a RuleViews<'a>, overwritten: &[String]) -> Option<Self> {
        let names = rule.list_clusters();
        let (own, remotes) = rule.clusters.parties();
        let mut read: Vec<&KnownCluster> = own.iter().collect();
        let mut absent = Vec::new();
        let mut reasons = Vec::new();
        for remote in &remotes {
            for known in
                remote.clusters.iter().filter(|known| names.is_empty() || names.contains(&known.uuid))
            {
                let Some(reason) = known.problem() else {
                    read.push(known);
                    continue;
                };
                let name = quote(known.title());
                reasons.push(format!("cluster {name} is away, so its alerts stay as they are: {reason}"));
                absent.push(known);
            }
        }
        let config = rule.clusters.engine.config();
        let expr = promql::parse_with(rule.query, config.parser).ok()?;
        let labels = absent.iter().flat_map(|known| known.external.keys().map(String::as_str));
        let labels = labels.chain(absent.first().map(|_| USUAL_LABEL));
        let mut labels = labels.filter(|label| overwritten.iter().all(|other| other != label));
        let read = labels.find_map(|label| divide(&expr, config, label, &absent, &read))?;
        Some(Self { rule, uuids: absent.iter().map(|known| known.uuid.clone()).collect(), reasons, read })
    }

    /// Returns what the result covers, and a warning for each absent cluster.
    pub(crate) fn describe(self) -> (ReadClusters, Vec<String>) {
        (self.read, self.reasons)
    }
}

impl ViewSource for AbsentClusters<'_> {
    fn view(&self, context: &QueryContext) -> Arc<dyn Queryable> {
        self.rule.view_without(context, &self.uuids, Completeness::Exact)
    }

    fn reads_other_systems(&self) -> bool {
        self.rule.reads_other_systems()
    }
}

/// Returns what the partial result of a rule covers if it is not known which clusters it lacks: only the own one.
///
/// `None` if no label tells the results of the clusters apart. The rule sets the labels in `overwritten`.
pub(crate) fn describe_own_cluster(rule: &RuleViews<'_>, overwritten: &[String]) -> Option<ReadClusters> {
    let (own, remotes) = rule.clusters.parties();
    let config = rule.clusters.engine.config();
    let expr = promql::parse_with(rule.query, config.parser).ok()?;
    let others = remotes.iter().flat_map(|remote| remote.clusters.iter());
    let mut labels = own.iter().chain(others).flat_map(|known| known.external.keys());
    let label =
        labels.find(|label| !overwritten.contains(label) && promql::is_separable_by(&expr, label, config))?;
    let own_value = own.as_ref().and_then(|own| own.external.get(label));
    Some(ReadClusters { label: label.clone(), values: own_value.cloned().into_iter().collect() })
}

/// Returns the values of a label that only the `read` clusters have; `None` if the absent clusters may matter to the results of another.
fn divide(
    expr: &Expr,
    config: &EngineConfig,
    label: &str,
    absent: &[&KnownCluster],
    read: &[&KnownCluster],
) -> Option<ReadClusters> {
    if !promql::is_separable_by(expr, label, config) {
        return None;
    }
    let mut absent_values = BTreeSet::new();
    for known in absent {
        if known.is_assumed() && known.external.is_empty() {
            // Its value is not among those that are read, so its alerts stay. But a successor has the value of another cluster.
            let is_usual =
                label == USUAL_LABEL && read.iter().any(|other| other.external.contains_key(label));
            if !is_usual || known.is_unknown_successor() {
                return None;
            }
            // Others may have its value on series about it, such as a probe. They must not answer for its alerts.
            if read.iter().all(|other| other.external.get(label) != Some(&known.name)) {
                absent_values.insert(known.name.clone());
            }
            continue;
        }
        absent_values.insert(known.external.get(label)?.clone());
        absent_values.extend(list_own_values(known, label, expr)?);
    }
    let mut read_values = BTreeSet::new();
    for known in read {
        let external = known.external.get(label).cloned().unwrap_or_default();
        if absent_values.contains(&external) {
            return None;
        }
        read_values.insert(external);
        let own_values = list_own_values(known, label, expr).unwrap_or_default();
        read_values.extend(own_values.into_iter().filter(|value| !absent_values.contains(value)));
    }
    Some(ReadClusters { label: label.to_owned(), values: read_values.into_iter().collect() })
}

/// Returns the values that the query's metrics carry themselves in a cluster, as those of its spokes do; `None` if they are not known.
fn list_own_values(known: &KnownCluster, label: &str, expr: &Expr) -> Option<Vec<String>> {
    let is_selected = |value: &&String| {
        let matcher = Matcher::equal(label, value.as_str());
        expr.selectors().any(|selector| known.may_match(&matcher, selector))
    };
    Some(known.own_values.get(label)?.as_ref()?.iter().filter(is_selected).cloned().collect())
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;
    use crate::sources::known::Presence;

    fn cluster(name: &str, spokes: Option<&[&str]>) -> KnownCluster {
        let spokes = spokes.map(|spokes| spokes.iter().map(|spoke| (*spoke).to_owned()).collect());
        KnownCluster {
            external: [("cluster".to_owned(), name.to_owned())].into(),
            own_values: [("cluster".to_owned(), spokes)].into(),
            ..KnownCluster::default()
        }
    }

    #[test]
    fn a_rule_goes_on_only_if_the_absent_cluster_cannot_matter_to_another() {
        let read = cluster("eu", Some(&["edge", "shared"]));
        let presence = Presence::Assumed { reason: "gone".into() };
        let silent = KnownCluster { presence: presence.clone(), ..KnownCluster::default() };
        for (query, absent, expected) in [
            ("load > 1", cluster("us", Some(&[])), Some("edge eu shared")),
            ("sum by (cluster) (load) > 1", cluster("us", Some(&["shared"])), Some("edge eu")),
            ("sum(load) > 1", cluster("us", Some(&[])), None),
            ("absent(load)", cluster("us", Some(&[])), None),
            ("load > 1", cluster("us", Some(&["eu"])), None),
            ("load > 1", cluster("eu", Some(&[])), None),
            ("load > 1", cluster("us", None), None),
            ("load > 1", KnownCluster::default(), None),
            ("load > 1", KnownCluster { presence, ..cluster("us", Some(&[])) }, Some("edge eu shared")),
            ("load > 1", silent.clone(), Some("edge eu shared")),
            ("load > 1", KnownCluster { name: "shared".into(), ..silent.clone() }, Some("edge eu")),
            ("load > 1", KnownCluster { name: "eu".into(), ..silent.clone() }, Some("edge eu shared")),
            ("load > 1", KnownCluster { takeover_ms: Some(TimestampMs(1)), ..silent }, None),
        ] {
            let expr = promql::parse(query).expect("a valid query");
            let division = divide(&expr, &EngineConfig::default(), "cluster", &[&absent], &[&read]);
            let values = division.map(|read| read.values.join(" "));
            assert_eq!(values.as_deref(), expected, "{query} without {absent:?}");
        }
    }
}
