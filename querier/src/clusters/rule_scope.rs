//! Chooses the clusters that a rule reads.
//!
//! A rule reads only its own cluster, so that another cluster's outage stops no alert here, and its series fire none.
//! If no scope is set, there are two exceptions. A rule also reads the clusters that its matchers name. And if a
//! cluster was bootstrapped when all rules were global, its rules stay global.

use std::sync::Arc;

use api::{Completeness, FoundDrop, QueryContext, ReadScope, ViewSource};
use cluster::ClusterLevel;
use drops::Overlap;
use model::{LabelSet, MatchOp, Matcher, TimestampMs};
use proto::query::RuleScope;
use storage::Queryable;

use super::ClusterSet;
use super::scrapes::find_scraping;
use crate::sources::{KnownCluster, RemoteQuerier};

/// The views for the query of one rule.
#[derive(Clone)]
pub(crate) struct RuleViews<'a> {
    pub(crate) clusters: &'a ClusterSet,
    pub(crate) scope: RuleScope,
    /// Whether another cluster may be missing. The own one never may: its alerts would resolve.
    pub(crate) is_partial: bool,
    pub(crate) query: &'a str,
    pub(crate) part: RulePart,
}

/// Which of its clusters a query of a rule reads.
#[derive(Clone)]
pub(crate) enum RulePart {
    /// All, whatever their scrapers do now.
    Stored,
    /// All, and one that lacks scrapes counts as missing. So does one that still lacked them at this time, when the rule was due.
    Current(Option<TimestampMs>),
    /// All but those with these ids.
    Without(Vec<String>),
    /// The cluster with this id, or the source of Thanos with this name.
    Only(String),
}

impl RuleViews<'_> {
    /// Returns the names of the clusters that the rule reads; none for all.
    pub(crate) fn list_clusters(&self) -> Vec<String> {
        if self.clusters.reads_others() { self.clusters.clusters_of(self) } else { Vec::new() }
    }

    /// As [`Self::list_clusters`]; `None` if it reads only its own.
    pub(crate) fn list_several(&self) -> Option<Vec<String>> {
        self.clusters.reads_others().then(|| self.list_clusters()).filter(|names| names.len() != 1)
    }

    /// Marks the clusters that have caught up only since the rule was due.
    pub(super) fn mark_behind(&self, clusters: &mut [KnownCluster]) {
        let RulePart::Current(eval_ms) = self.part else { return };
        clusters
            .iter_mut()
            .for_each(|known| known.scraping = find_scraping(known.scraping, known.caught_up_ms, eval_ms));
    }

    /// Returns whether lists of labels cover all that the rule reads. The protocol of `remote_read` has none.
    pub(crate) fn lists_all_series(&self) -> bool {
        self.clusters.remote_reads.is_empty()
    }
}

impl ViewSource for RuleViews<'_> {
    fn view(&self, context: &QueryContext) -> Arc<dyn Queryable> {
        let all = self.clusters;
        let Some(own) = all.own.as_ref().filter(|_| all.reads_others()) else { return all.view(context) };
        let completeness = if self.is_partial { Completeness::Partial } else { Completeness::Exact };
        let clusters = match &self.part {
            RulePart::Only(name) => vec![name.clone()],
            RulePart::Stored | RulePart::Current(_) | RulePart::Without(_) => all.clusters_of(self),
        };
        let scope = ReadScope { completeness, clusters, ..context.read_scope().clone() };
        let mut chosen = all.named(all.options(completeness, context.admission()), &scope.clusters);
        if let Some(source) = &mut chosen.own
            && let Ok(views) = own.views.try_get()
        {
            source.view = views.pin_view(Completeness::Exact, context.admission());
        }
        if let RulePart::Without(uuids) = &self.part {
            chosen
                .remotes
                .iter_mut()
                .for_each(|remote| remote.clusters.retain(|known| !uuids.contains(&known.uuid)));
            chosen.remotes.retain(|remote| !remote.clusters.is_empty());
        }
        for remote in &mut chosen.remotes {
            self.mark_behind(&mut remote.clusters);
            // A cluster without a majority would wait for a leader, and with it every later rule of the group. For a partial
            // result it does not wait.
            if completeness == Completeness::Exact {
                remote.give_up_for(KnownCluster::problem);
            }
            if matches!(self.part, RulePart::Current(_)) {
                remote.give_up_for(KnownCluster::scrape_problem);
            }
        }
        all.with_other_systems(chosen, &scope, context.admission())
    }

    /// Returns the external labels if the rule reads only the own cluster, else none. Such a rule was written for Prometheus, where
    /// no series has them.
    fn implied_labels(&self, _: &ReadScope) -> LabelSet {
        let all = self.clusters;
        match &all.own {
            Some(own) if !all.reads_others() || all.clusters_of(self) == all.read_by_own_rule(None) => {
                // Without the state, the rule gets no view either.
                own.state()
                    .map(|state| session::external_labels(&state).label_set().clone())
                    .unwrap_or_default()
            }
            _ => LabelSet::default(),
        }
    }

    fn find_drops(&self, _: &ReadScope, selector: &[Matcher], least: Overlap) -> Vec<FoundDrop> {
        self.clusters.find_drops_in(selector, least, || self.list_clusters())
    }

    fn reads_other_systems(&self) -> bool {
        self.clusters.reads_other_systems()
    }
}

impl ClusterSet {
    /// The warning for rules that are global only because they always were.
    pub(crate) const INHERITED_SCOPE: &'static str = "rules without a scope read all clusters, as they did before 0.3.0, so they fail \
        while another cluster is away: set norn.rules.scope to own, or to all to keep this";

    /// Returns the views of a rule over what is stored, in which no cluster may be missing.
    pub(crate) fn for_rule<'a>(&'a self, scope: RuleScope, query: &'a str) -> RuleViews<'a> {
        RuleViews { clusters: self, scope, is_partial: false, query, part: RulePart::Stored }
    }

    /// Returns whether rules without a scope read all clusters.
    pub(crate) fn inherits_global_rules(&self) -> bool {
        let Some(own) = self.own.as_ref().filter(|_| self.reads_others()) else { return false };
        own.state().is_ok_and(|state| state.settings().bootstrap_level < ClusterLevel::OWN_RULE_SCOPE)
    }

    /// Returns the names of the clusters that a rule reads; none for all.
    fn clusters_of(&self, rule: &RuleViews<'_>) -> Vec<String> {
        match rule.scope {
            RuleScope::All => Vec::new(),
            RuleScope::Unset if self.inherits_global_rules() => Vec::new(),
            RuleScope::Own => self.read_by_own_rule(None),
            RuleScope::Unset => self.read_by_own_rule(Some(rule.query)),
        }
    }

    fn read_by_own_rule(&self, query: Option<&str>) -> Vec<String> {
        let (own, remotes) = self.parties();
        self.read_by_rule(&own.unwrap_or_default(), &remotes, query)
    }

    /// Returns the names of a rule's own cluster, of those that hold its past, and of those that the matchers of `query` name.
    pub(super) fn read_by_rule(
        &self,
        own: &KnownCluster,
        remotes: &[RemoteQuerier],
        query: Option<&str>,
    ) -> Vec<String> {
        // The evaluation reports a query that does not parse.
        let expr = query.and_then(|query| promql::parse_with(query, self.engine.config().parser).ok());
        let matchers: Vec<&Matcher> = expr.iter().flat_map(|expr| expr.selectors().flatten()).collect();
        let is_named = |entry: &str, labels: Option<&LabelSet>| {
            matchers.iter().any(|matcher| match labels {
                Some(labels) => names_cluster(matcher, own, labels),
                None => may_name_silent_entry(matcher, own, entry),
            })
        };
        let mut names = vec![own.uuid.clone()];
        for remote in remotes {
            for known in remote.clusters.iter().filter(|known| known.uuid != own.uuid) {
                let is_own_past = known.external == own.external && known.until_ms.is_some();
                let has_labels = !known.is_assumed() || !known.external.is_empty();
                let labels = has_labels.then(|| LabelSet::from_pairs(&known.external));
                // An assumed cluster has the name of its entry, at whichever querier that is.
                if is_own_past || is_named(&known.name, labels.as_ref()) {
                    names.push(known.uuid.clone());
                }
            }
        }
        let stores =
            self.thanos.labels().into_iter().filter(|(source, labels)| is_named(source, labels.as_ref()));
        names.extend(stores.map(|(source, _)| source.to_owned()));
        names
    }
}

/// Returns whether a matcher asks for the cluster with these external labels: it takes that cluster's value and not the own
/// one, or it lists both. `cluster!=""` and `cluster=~".+"`, which mixins write, name nothing.
fn names_cluster(matcher: &Matcher, own: &KnownCluster, labels: &LabelSet) -> bool {
    let theirs = labels.get(&matcher.name);
    let ours = own.external.get(&*matcher.name).map_or("", String::as_str);
    !theirs.is_empty()
        && theirs != ours
        && matcher.matches(theirs)
        && (!matcher.matches(ours) || lists(matcher, theirs))
}

/// Returns whether a matcher may ask for a cluster of an entry that has never answered. Such a rule fails, which is better than
/// an empty result that resolves its alerts.
fn may_name_silent_entry(matcher: &Matcher, own: &KnownCluster, entry: &str) -> bool {
    let is_about_clusters = &*matcher.name == "cluster" || own.external.contains_key(&*matcher.name);
    is_about_clusters && (lists(matcher, entry) || !own.may_match(matcher, &[]))
}

/// Returns whether a matcher spells out a value.
fn lists(matcher: &Matcher, value: &str) -> bool {
    match matcher.op {
        MatchOp::Equal => *matcher.value == *value,
        MatchOp::Regex => matcher.value.replace('\\', "").split(['|', '(', ')']).any(|part| part == value),
        MatchOp::NotEqual | MatchOp::NotRegex => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_matchers_that_single_out_a_cluster_name_it() {
        let own = KnownCluster {
            external: [("cluster".to_owned(), "eu".to_owned())].into(),
            own_values: [("cluster".to_owned(), Some(["cache".to_owned()].into()))].into(),
            ..KnownCluster::default()
        };
        let us = LabelSet::from_pairs([("cluster", "us")]);
        for (selector, when_known, when_silent) in [
            (r#"cluster="us""#, true, true),
            (r#"cluster=~"(eu|us)""#, true, true),
            (r#"cluster=~"u.""#, true, true),
            (r#"cluster="asia""#, false, true),
            (r#"cluster="eu""#, false, false),
            (r#"cluster="cache""#, false, false),
            (r#"cluster=~".+""#, false, false),
            (r#"cluster!="""#, false, false),
            (r#"job="us""#, false, false),
        ] {
            let expr = promql::parse(&format!("{{{selector}}}")).expect("a selector");
            let matcher = expr.selectors().flatten().next().expect("one matcher");
            let named = (names_cluster(matcher, &own, &us), may_name_silent_entry(matcher, &own, "us"));
            assert_eq!(named, (when_known, when_silent), "{selector}");
        }
    }
}
