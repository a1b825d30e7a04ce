//! Keeps a sender on one ingester, as far as the load allows. An ingester remembers where the series of its senders are, and could not
//! remember those of all.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::extract::ConnectInfo;
use http::{Extensions, HeaderMap};
use model::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// An ingester is passed over while its recent bytes are above this percentage of the mean. A tighter bound sends most series of a
/// large cluster to many ingesters.
const LOAD_PERCENT_MAX: u64 = 150;
/// Up to this many recent bytes, an ingester is never passed over. That is about half a megabyte a second.
const LIGHT_LOAD_BYTES: u64 = 8 << 20;
/// Recent bytes are halved at this interval.
const HALF_LIFE: Duration = Duration::from_secs(10);

/// Returns the address of a request's sender. A client that forges the header chooses only which ingester receives its samples.
pub(super) fn sender_address(headers: &HeaderMap, extensions: &Extensions) -> Option<Vec<u8>> {
    if let Some(list) = headers.get("x-forwarded-for") {
        return list.as_bytes().split(|byte| *byte == b',').next().map(<[u8]>::to_vec);
    }
    let peer = extensions.get::<ConnectInfo<SocketAddr>>()?;
    Some(peer.0.ip().to_string().into_bytes())
}

/// The bytes that were recently sent to each ingester.
#[derive(Default)]
pub(super) struct RecentLoad(Mutex<RecentBytes>);

#[derive(Default)]
struct RecentBytes {
    by_ingester: BTreeMap<NodeId, u64>,
    halved_at: Option<Instant>,
}

impl RecentBytes {
    fn decay(&mut self, now: Instant) {
        let halved_at = self.halved_at.get_or_insert(now);
        let halvings = ((now - *halved_at).as_secs() / HALF_LIFE.as_secs()) as u32;
        if halvings > 0 {
            *halved_at += HALF_LIFE * halvings;
            self.by_ingester.values_mut().for_each(|bytes| *bytes = bytes.checked_shr(halvings).unwrap_or(0));
            self.by_ingester.retain(|_, bytes| *bytes > 0);
        }
    }

    fn get(&self, node: NodeId) -> u64 {
        self.by_ingester.get(&node).copied().unwrap_or(0)
    }
}

impl RecentLoad {
    /// Returns the position of the first of `preferred` that has room for a request, and counts it there.
    pub(super) fn choose(&self, preferred: &[NodeId], bytes: usize) -> usize {
        let mut recent = self.0.lock();
        recent.decay(Instant::now());
        let total: u64 = preferred.iter().map(|node| recent.get(*node)).sum();
        let mean = total / preferred.len().max(1) as u64;
        let bytes_max = (mean * LOAD_PERCENT_MAX / 100).max(LIGHT_LOAD_BYTES);
        let chosen = preferred.iter().position(|node| recent.get(*node) <= bytes_max).unwrap_or(0);
        if let Some(node) = preferred.get(chosen) {
            *recent.by_ingester.entry(*node).or_default() += bytes as u64;
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cluster::rendezvous;

    use super::*;

    /// Returns the senders that each of six ingesters got of the last 6,000 requests, and the most requests that one got.
    async fn spread(senders: u32, pause_ms: u64) -> (usize, usize) {
        let load = RecentLoad::default();
        let mut pairs = BTreeSet::new();
        let mut requests = [0; 6];
        for request in 0..24_000 {
            tokio::time::advance(Duration::from_millis(pause_ms)).await;
            let sender = request % senders;
            let preferred = rendezvous::preference(&sender.to_le_bytes(), (0..6).map(NodeId));
            let node = preferred[load.choose(&preferred, 50_000)];
            if request >= 18_000 {
                pairs.insert((sender, node));
                requests[node.0 as usize] += 1;
            }
        }
        (pairs.len(), requests.into_iter().max().expect("there are six"))
    }

    #[tokio::test(start_paused = true)]
    async fn senders_stay_with_one_ingester_unless_they_are_large() {
        let (pairs, most) = spread(120, 2).await;
        assert!(pairs <= 150 && most <= 1550, "{pairs} pairs, {most} requests");
        assert_eq!(spread(1, 200).await, (1, 6000));
        let (pairs, most) = spread(1, 2).await;
        assert!(pairs >= 4 && most <= 1550, "{pairs} pairs, {most} requests");
    }
}
