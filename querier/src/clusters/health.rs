//! What is wrong with each entry and with the clusters behind it.

use api::OtherCluster;
use model::labels::quote;
use proto::clusters::cluster::Scraping;

use super::ClusterSet;
use crate::sources::same_labels::{AlikeClusters, group_alike};

/// An entry or a source of Thanos, with all that keeps it from being read in full.
pub(crate) struct CheckedEntry {
    pub(crate) displayed: OtherCluster,
    pub(crate) problems: Vec<EntryProblem>,
}

/// One reason why an entry cannot be read in full.
pub(crate) struct EntryProblem {
    /// The name of the entry, or of the cluster behind it that is affected.
    pub(crate) subject: String,
    pub(crate) reason: String,
    /// Whether another alarm tells of it: that of a hub below, or that for configurations.
    pub(crate) is_reported: bool,
}

impl EntryProblem {
    fn new(entry: &str, reason: String) -> Self {
        Self { subject: entry.to_owned(), reason, is_reported: false }
    }

    /// Returns the text of its alarm.
    pub(crate) fn describe(&self, entry: &str) -> String {
        format!("cluster {}: {}", quote(entry), self.reason)
    }
}

impl ClusterSet {
    /// Returns the entries, and then the sources of Thanos.
    pub(crate) fn check_entries(&self) -> Vec<CheckedEntry> {
        let (own, remotes) = self.parties();
        let others =
            remotes.iter().flat_map(|remote| remote.clusters.iter().map(|known| (remote.name(), known)));
        let alike = group_alike(own.iter().map(|own| (own.name.as_str(), own)).chain(others));
        let mut entries = Vec::new();
        for remote in &remotes {
            let name = remote.name();
            let same_labels =
                alike.iter().filter(|group| group.entries.contains(&name)).map(AlikeClusters::describe);
            let reasons = remote.problem().into_iter().chain(same_labels);
            let mut problems: Vec<_> = reasons
                .map(|reason| EntryProblem {
                    is_reported: remote.is_unknown_list(),
                    ..EntryProblem::new(name, reason)
                })
                .collect();
            problems.extend(remote.problems_behind().map(|(known, reason)| EntryProblem {
                subject: known.title().to_owned(),
                reason,
                is_reported: known.is_reported,
            }));
            // Its alerts are held here meanwhile, and it may have no Alertmanager of its own.
            for known in remote
                .clusters
                .iter()
                .filter(|known| known.scraping == Scraping::NoScraper && known.problem().is_none())
            {
                let reason = format!("cluster {} has scrape jobs, but no scraper", known.quote_title());
                problems.push(EntryProblem {
                    subject: known.title().to_owned(),
                    reason,
                    is_reported: known.is_reported,
                });
            }
            let reasons: Vec<&str> = problems.iter().map(|problem| problem.reason.as_str()).collect();
            entries.push(CheckedEntry { displayed: remote.displayed(reasons.join("; ")), problems });
        }
        for displayed in self.thanos.displayed() {
            let problem = (!displayed.error.is_empty())
                .then(|| EntryProblem::new(&displayed.name, displayed.error.clone()));
            entries.push(CheckedEntry { displayed, problems: problem.into_iter().collect() });
        }
        entries
    }

    /// Returns the remote clusters and the sources of Thanos, for display.
    pub(crate) fn others(&self) -> Vec<OtherCluster> {
        self.check_entries().into_iter().map(|entry| entry.displayed).collect()
    }
}
