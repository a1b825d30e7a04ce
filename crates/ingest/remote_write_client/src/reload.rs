//! Decides which receivers of a new configuration continue the queues of the old one. Pure.
//!
//! The name alone cannot say it: without `name`, a receiver is named by its position in the list. And waiting samples are already
//! relabeled, so they must not reach a different destination whose own rules would have dropped them.

use std::cmp::Reverse;

use config::RemoteWrite;

/// Returns for each new receiver the index of the old one that it continues, if any. No index is returned twice.
pub(super) fn predecessors(old: &[RemoteWrite], new: &[RemoteWrite]) -> Vec<Option<usize>> {
    let mut pairs = Vec::new();
    for (new_index, after) in new.iter().enumerate() {
        for (old_index, before) in old.iter().enumerate() {
            // Headers and credentials may choose a tenant.
            let same_destination =
                before.url == after.url && before.headers == after.headers && before.http == after.http;
            let same_rules = before.relabel == after.relabel;
            let same_name = before.name == after.name;
            if same_destination || (same_rules && same_name) {
                pairs.push((Reverse([same_destination, same_rules, same_name]), new_index, old_index));
            }
        }
    }
    pairs.sort_unstable();
    let mut found = vec![None; new.len()];
    for (_, new_index, old_index) in pairs {
        if found[new_index].is_none() && !found.contains(&Some(old_index)) {
            found[new_index] = Some(old_index);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use config::{HttpClient, HttpUrl, RemoteWriteMessage, RemoteWriteQueue};

    use super::*;

    /// Returns receivers without names, one for each host. A host that ends in `!` gets a relabeling rule.
    fn receivers(hosts: &[&str]) -> Vec<RemoteWrite> {
        let mut all = Vec::new();
        for (index, host) in hosts.iter().enumerate() {
            all.push(RemoteWrite {
                name: index.to_string(),
                url: HttpUrl::parse(&format!("http://{}/", host.trim_end_matches('!'))).expect("a URL"),
                message: RemoteWriteMessage::V1,
                timeout_ms: 1,
                is_from_storage: false,
                headers: Default::default(),
                relabel: Vec::from_iter(host.ends_with('!').then(config::RelabelRule::default)),
                sends_exemplars: false,
                sends_histograms: false,
                sends_metadata: false,
                metadata_interval_ms: 1,
                http: HttpClient::default(),
                queue: RemoteWriteQueue::default(),
            });
        }
        all
    }

    #[test]
    fn a_queue_follows_its_receiver() {
        for (old, new, expected) in [
            (&["a"][..], &["a!"][..], &[Some(0)][..]),
            (&["typo"], &["a"], &[Some(0)]),
            (&["a"], &["b", "a"], &[None, Some(0)]),
            (&["a", "b"], &["b"], &[Some(1)]),
            (&["a", "a!"], &["a!", "a"], &[Some(1), Some(0)]),
            (&["a"], &["b!"], &[None]),
        ] {
            assert_eq!(predecessors(&receivers(old), &receivers(new)), expected, "{old:?} to {new:?}");
        }
    }
}
