//! The addresses of the nodes.

use std::collections::{BTreeMap, BTreeSet};

use arc_swap::ArcSwap;
use model::NodeId;
use parking_lot::Mutex;

/// Addresses of the nodes, from the configuration and from the control state.
///
/// The addresses in the control state are usually newer. But a replica that just replayed its log may have older ones
/// than its configuration, and learns newer ones only after it reaches another node. So if a node is unreachable at one
/// address, the other one is tried.
pub struct PeerAddresses {
    configured: BTreeMap<NodeId, String>,
    learned: ArcSwap<BTreeMap<NodeId, String>>,
    /// Nodes to be tried at the configured address.
    doubted: Mutex<BTreeSet<NodeId>>,
}

impl PeerAddresses {
    /// Starts with the configured addresses, each `host:port`.
    pub fn new(configured: impl IntoIterator<Item = (NodeId, String)>) -> Self {
        let configured = configured.into_iter().collect();
        Self { configured, learned: ArcSwap::default(), doubted: Mutex::default() }
    }

    /// Updates the addresses from the control state; skips empty ones.
    pub fn update(&self, news: impl IntoIterator<Item = (NodeId, String)>) {
        let news: BTreeMap<NodeId, String> =
            news.into_iter().filter(|(_, address)| !address.is_empty()).collect();
        let known = self.learned.load();
        self.doubted.lock().retain(|node| known.get(node) == news.get(node));
        if news != **known {
            self.learned.store(news.into());
        }
    }

    /// Returns the address to try next for a node, if any is known.
    pub fn get(&self, node: NodeId) -> Option<String> {
        let learned = self.learned.load().get(&node).cloned();
        let configured = self.configured.get(&node).cloned();
        if self.doubted.lock().contains(&node) { configured.or(learned) } else { learned.or(configured) }
    }

    /// Notes that a node could not be reached at the address that [`PeerAddresses::get`] gave: the other is next.
    pub fn failed(&self, node: NodeId) {
        let mut doubted = self.doubted.lock();
        if !doubted.remove(&node) {
            doubted.insert(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_moved_is_found_at_either_address() {
        let node = NodeId(1);
        let addresses = PeerAddresses::new([(node, "new:1".to_owned())]);
        assert_eq!(addresses.get(node).as_deref(), Some("new:1"));
        addresses.update([(node, "old:1".to_owned()), (NodeId(2), String::new())]);
        assert_eq!(addresses.get(node).as_deref(), Some("old:1"));
        addresses.failed(node);
        assert_eq!(addresses.get(node).as_deref(), Some("new:1"));
        addresses.update([(node, "old:1".to_owned())]);
        assert_eq!(addresses.get(node).as_deref(), Some("new:1"), "the same news again changes nothing");
        addresses.failed(node);
        assert_eq!(addresses.get(node).as_deref(), Some("old:1"));
        addresses.failed(node);
        addresses.update([(node, "newer:1".to_owned())]);
        assert_eq!(addresses.get(node).as_deref(), Some("newer:1"), "news clear the doubt");
        assert_eq!(addresses.get(NodeId(2)), None);
    }
}
