//! Keeps a sender on one ingester, as far as the load allows. An ingester remembers where the series of its senders are, and could not
//! remember those of all.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use axum::extract::ConnectInfo;
use http::request::Parts;
use model::NodeId;
use parking_lot::Mutex;

/// An ingester is passed over while its recent bytes are above this percentage of the mean.
const LOAD_PERCENT_MAX: u64 = 110;
/// Recent bytes are halved after this many requests for each ingester.
const HALF_LIFE_REQUESTS: usize = 512;

/// Returns what tells a sender from others: its address, not its connection, since Prometheus sends any series on any connection.
/// A client that forges the header chooses no more than its ingester.
pub(super) fn sender_of(request: &Parts) -> Vec<u8> {
    let forwarded = request
        .headers
        .get("x-forwarded-for")
        .and_then(|list| list.as_bytes().split(|byte| *byte == b',').next());
    let peer = || {
        request.extensions.get::<ConnectInfo<SocketAddr>>().map(|peer| peer.0.ip().to_string().into_bytes())
    };
    forwarded.map(<[u8]>::to_vec).or_else(peer).unwrap_or_default()
}

/// The bytes that were recently sent to each ingester.
#[derive(Default)]
pub(super) struct RecentLoad(Mutex<(usize, BTreeMap<NodeId, u64>)>);

impl RecentLoad {
    /// Returns the position of the first of `preferred` that has room for a request, and counts it there.
    pub(super) fn choose(&self, preferred: &[NodeId], bytes: usize) -> usize {
        let (requests, loads) = &mut *self.0.lock();
        *requests += 1;
        if *requests >= HALF_LIFE_REQUESTS * preferred.len() {
            *requests = 0;
            loads.values_mut().for_each(|load| *load /= 2);
            loads.retain(|_, load| *load > 0);
        }
        let load_of = |node: &NodeId| loads.get(node).copied().unwrap_or(0);
        let total: u64 = preferred.iter().map(load_of).sum();
        let has_room = |node| load_of(node) * 100 * preferred.len() as u64 <= total * LOAD_PERCENT_MAX;
        let chosen = preferred.iter().position(has_room).unwrap_or(0);
        if let Some(node) = preferred.get(chosen) {
            *loads.entry(*node).or_default() += bytes.max(1) as u64;
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cluster::rendezvous;

    use super::*;

    /// Returns the senders that each of six ingesters got after a while, and the most requests that one got.
    fn spread(senders: u32) -> (usize, usize) {
        let load = RecentLoad::default();
        let mut pairs = BTreeSet::new();
        let mut requests = [0; 6];
        for request in 0..24_000 {
            let sender = request % senders;
            let preferred = rendezvous::preference(&sender.to_le_bytes(), (0..6).map(NodeId));
            let node = preferred[load.choose(&preferred, 1000)];
            if request >= 18_000 {
                pairs.insert((sender, node));
                requests[node.0 as usize] += 1;
            }
        }
        (pairs.len(), requests.into_iter().max().expect("there are six"))
    }

    #[test]
    fn many_senders_stay_with_few_ingesters_and_one_large_sender_is_spread() {
        let (pairs, most) = spread(120);
        assert!(pairs <= 2 * 120 && most <= 1150, "{pairs} pairs, {most} requests");
        let (pairs, most) = spread(1);
        assert!(pairs == 6 && most <= 1150, "{pairs} pairs, {most} requests");
    }
}
