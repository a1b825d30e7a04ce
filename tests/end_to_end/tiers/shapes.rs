//! Generated fleets of two tiers, in which links are cut and mended and hubs restart.
//!
//! At any time, a success without a warning must be true. Once the fleet has settled, the top must read every cluster that a
//! regional hub reaches, and its warnings and status must name the others. `NORN_TEST_SEED` tries another seed.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Hub, PARTIAL, entry, labelled_entry, start_leaf, start_with_spoke};
use crate::harness::relay::{LinkQuality, NetworkRelay};
use crate::harness::{RandomNumbers, choose_seed, free_ports, until};
use crate::sources::{ask, value};

const STEPS: usize = 6;
const LEAVES: [&str; 3] = ["eu", "us", "asia"];
/// Each query, with the share that each leaf has in its result. `eu` receives the spoke `edge`.
const QUERIES: [(&str, [u32; 3]); 5] = [
    ("sum(load)", [65, 2, 4]),
    ("sum(load{cluster='us'})", [0, 2, 0]),
    ("sum(load{cluster=~'edge|us'})", [64, 2, 0]),
    ("sum(load{cluster=~'us|asia'})", [0, 2, 4]),
    ("sum(load{cluster!='eu'})", [64, 2, 4]),
];

/// How two regional hubs relate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// Each has an entry at the top.
    Diamond,
    /// They also read each other.
    Mesh,
    /// They read each other, and share one entry at the top.
    Replicas,
}

/// The way from a regional hub to a leaf.
struct Link {
    leaf: usize,
    relay: NetworkRelay,
    is_cut: bool,
}

struct Fleet {
    links: Vec<Link>,
    /// The regional hubs, and last the top.
    hubs: Vec<Hub>,
    /// What has happened, for the message of a failure.
    history: Vec<String>,
}

impl Fleet {
    async fn start(dir: &Path, shape: Shape, leaves: [&str; 3], random: &mut RandomNumbers) -> Self {
        let ports = [free_ports(2), free_ports(2)];
        let addresses = ports.map(|port| format!("127.0.0.1:{}", port + 1));
        let mut lists: [Vec<Value>; 2] = Default::default();
        let mut links = Vec::new();
        for (leaf, address) in leaves.into_iter().enumerate() {
            let first = usize::from(random.percent(50));
            let second = (shape == Shape::Replicas || random.percent(50)).then_some(1 - first);
            for hub in std::iter::once(first).chain(second) {
                let relay = NetworkRelay::start(address).await;
                lists[hub].push(labelled_entry(LEAVES[leaf], &relay.address));
                links.push(Link { leaf, relay, is_cut: false });
            }
        }
        let history = vec![format!("{shape:?} of {}", json!(lists))];
        let mut hubs = Vec::new();
        for (hub, mut list) in lists.into_iter().enumerate() {
            list.extend((shape != Shape::Diamond).then(|| entry("neighbour", &addresses[1 - hub])));
            hubs.push(
                Hub::start_at(dir, &format!("{shape:?}-{hub}"), ports[hub], json!({"clusters": list}), &[])
                    .await,
            );
        }
        let regions = match shape {
            Shape::Replicas => json!([{"name": "region", "addresses": addresses}]),
            Shape::Diamond | Shape::Mesh => {
                json!([entry("west", &addresses[0]), entry("east", &addresses[1])])
            }
        };
        hubs.push(Hub::start(dir, &format!("{shape:?}-top"), json!({"clusters": regions})).await);
        Self { links, hubs, history }
    }

    async fn change(&mut self, random: &mut RandomNumbers) {
        if random.percent(35) {
            let hub = random.below(self.hubs.len());
            self.history.push(format!("restart hub {hub}"));
            self.hubs[hub].restart().await;
            return;
        }
        let number = random.below(self.links.len());
        let link = &mut self.links[number];
        link.is_cut = !link.is_cut;
        link.relay.set(if link.is_cut { LinkQuality::Cut } else { LinkQuality::Open(Duration::ZERO) });
        self.history.push(format!("{} {}", if link.is_cut { "cut" } else { "mend" }, link.relay.address));
    }

    fn is_reachable(&self, leaf: usize) -> bool {
        self.links.iter().any(|link| link.leaf == leaf && !link.is_cut)
    }

    /// Fails the test for a wrong answer, and returns an error while the fleet has not settled.
    async fn check(&self) -> Result<(), String> {
        let top = self.hubs.last().expect("the top");
        let mut unsettled = Vec::new();
        for (query, shares) in QUERIES {
            let strict = ask(&top.norn, query, &[]).await;
            let partial = ask(&top.norn, query, &PARTIAL).await;
            let whole = shares.iter().sum::<u32>().to_string();
            for response in [&strict, &partial] {
                let is_unqualified = response["status"] == "success" && response["warnings"].is_null();
                assert!(
                    !is_unqualified || value(response) == Some(&whole),
                    "{query}: {response} after {:?}",
                    self.history
                );
            }
            let reachable: u32 =
                (0..LEAVES.len()).filter(|leaf| self.is_reachable(*leaf)).map(|leaf| shares[leaf]).sum();
            let warnings = partial["warnings"].to_string();
            let is_named = |leaf: usize| warnings.contains(&format!(r#"cluster \"{}\""#, LEAVES[leaf]));
            let are_named = (0..LEAVES.len()).all(|leaf| {
                if self.is_reachable(leaf) { !is_named(leaf) } else { shares[leaf] == 0 || is_named(leaf) }
            });
            if value(&partial).unwrap_or("0") != reachable.to_string() || !are_named {
                unsettled.push(format!("{query}: {partial}"));
            }
        }
        let errors = top.errors().await;
        let is_shown = |leaf: usize| errors.contains(&format!("cluster \"{}\"", LEAVES[leaf]));
        if (0..LEAVES.len()).any(|leaf| is_shown(leaf) == self.is_reachable(leaf)) {
            unsettled.push(format!("the status: {errors}"));
        }
        if unsettled.is_empty() { Ok(()) } else { Err(format!("{unsettled:?} after {:?}", self.history)) }
    }
}

#[tokio::test]
async fn the_top_reads_what_can_be_reached_and_names_the_rest() {
    let mut random = RandomNumbers::new(choose_seed(1));
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    for shape in [Shape::Diamond, Shape::Mesh, Shape::Replicas] {
        // Each shape has new leaves, since their samples count for only five minutes.
        let dir = &dir.join(format!("{shape:?}"));
        let ((_eu, eu), us, asia) =
            tokio::join!(start_with_spoke(dir), start_leaf(dir, "us", 2.0), start_leaf(dir, "asia", 4.0));
        let mut fleet = Fleet::start(dir, shape, [&eu, &us.address, &asia.address], &mut random).await;
        until("a whole fleet", async || fleet.check().await).await;
        for _ in 0..STEPS {
            fleet.change(&mut random).await;
            until("a fleet that has settled", async || fleet.check().await).await;
        }
    }
}
