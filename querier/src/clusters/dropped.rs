//! Finds the entries of `norn.dropped_series` that concern a selector, in the own cluster and in those that announce theirs.

use std::sync::Arc;

use api::FoundDrop;
use drops::{DropEntry, DropList, Overlap};
use model::Matcher;

use super::ClusterSet;
use crate::sources::KnownCluster;

impl ClusterSet {
    /// Returns the lists that other clusters have announced, unless they are empty.
    pub(crate) fn list_remote_drops(&self) -> Vec<Arc<DropList>> {
        let mut lists = Vec::new();
        for entry in self.entries().iter() {
            let clusters = entry.status().borrow().clusters.clone().unwrap_or_default();
            lists.extend(clusters.iter().map(|known| Arc::clone(&known.dropped_series)));
        }
        lists.retain(|list| !list.entries().is_empty());
        lists
    }

    /// Returns the entries of the clusters that `list_names` names, or of all if it names none. It is called only if there is an entry.
    pub(super) fn find_drops_in(
        &self,
        selector: &[Matcher],
        least: Overlap,
        list_names: impl FnOnce() -> Vec<String>,
    ) -> Vec<FoundDrop> {
        let mut found = Vec::new();
        // Most queries concern no entry, and must not pay for a description of the own cluster.
        let own = self
            .own
            .as_ref()
            .filter(|own| !own.dropped_series.read().find_overlaps(selector, least).is_empty());
        if let Some(known) = own.and_then(|own| own.known()) {
            found.push((
                list_drops(&known, selector, least, None),
                known.names().map(str::to_owned).collect::<Vec<_>>(),
            ));
        }
        for entry in self.entries().iter() {
            let clusters = entry.status().borrow().clusters.clone().unwrap_or_default();
            for known in clusters.iter() {
                let drops = list_drops(known, selector, least, Some(known.title()));
                if !drops.is_empty() {
                    found.push((
                        drops,
                        known.names().chain([entry.config.name.as_str()]).map(str::to_owned).collect(),
                    ));
                }
            }
        }
        let chosen = if found.is_empty() { Vec::new() } else { list_names() };
        found.retain(|(_, names)| chosen.is_empty() || names.iter().any(|name| chosen.contains(name)));
        found.into_iter().flat_map(|(drops, _)| drops).collect()
    }
}

fn list_drops(
    known: &KnownCluster,
    selector: &[Matcher],
    least: Overlap,
    title: Option<&str>,
) -> Vec<FoundDrop> {
    let may_have = |matchers: &[Matcher]| matchers.iter().all(|matcher| known.may_match(matcher, selector));
    let mut overlaps = known.dropped_series.find_overlaps(selector, least);
    overlaps.retain(|(entry, _)| may_have(selector) && may_have(&entry.matchers));
    let describe = |(entry, overlap): (&DropEntry, _)| FoundDrop {
        cluster: title.map(str::to_owned),
        entry: entry.clone(),
        overlap,
    };
    overlaps.into_iter().map(describe).collect()
}
