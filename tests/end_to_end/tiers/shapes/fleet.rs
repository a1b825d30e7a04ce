//! Two regional hubs and a top over the leaves, and the changes that happen to them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use super::leaves::{ASIA, LEAVES, Leaves};
use super::proxy::Proxy;
use crate::harness::relay::{LinkQuality, NetworkRelay};
use crate::harness::{RandomNumbers, WebhookInbox, free_ports};
use crate::tiers::{Hub, alerting, entry, labelled_entry};

/// The names of the hubs. `east` has no Alertmanager.
pub(super) const HUBS: [&str; 3] = ["west", "east", "top"];
pub(super) const TOP: usize = 2;
const OPEN: LinkQuality = LinkQuality::Open(Duration::ZERO);

/// How two regional hubs relate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// Each leaf belongs to one of them.
    Tiers,
    /// Some leaves belong to both.
    Diamond,
    /// They also read each other.
    Mesh,
    /// Both have all leaves, and they share one entry at the top.
    Replicas,
    /// That entry has one address, which leads to either.
    ProxiedReplicas,
}

impl Shape {
    pub(super) fn has_replicas(self) -> bool {
        matches!(self, Self::Replicas | Self::ProxiedReplicas)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    CutLink,
    /// A link gets a delay, and another one stands still.
    SlowLink,
    /// Happens to all fleets together.
    KillLeaf,
    /// A regional hub is killed, or the top's link to it breaks.
    LoseRegion,
    RestartWithEmptyList,
    /// A leaf leaves all lists, and may come back.
    EditList,
    /// The name of `asia` is pointed at a rebuilt cluster, while the old one runs.
    MoveName,
}

/// A hub that runs an earlier release.
#[derive(Clone, Copy)]
pub(super) struct EarlierHub<'a> {
    pub(super) position: usize,
    pub(super) binary: &'a Path,
}

/// The way from a regional hub to a leaf.
pub(super) struct Link {
    pub(super) region: usize,
    pub(super) leaf: usize,
    pub(super) is_open: bool,
    relay: NetworkRelay,
}

/// Why the top cannot count on a regional hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    Dead,
    /// Only its neighbour in a mesh reaches it.
    Unheard,
    /// It has started with an empty file.
    UnknownList,
}

/// Which data a complete answer has.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Contents {
    pub(super) unlisted: Option<usize>,
    pub(super) is_rebuilt: bool,
}

pub(super) struct Fleet {
    pub(super) shape: Shape,
    pub(super) links: Vec<Link>,
    /// Those of [`HUBS`].
    pub(super) hubs: Vec<Hub>,
    pub(super) inboxes: Vec<WebhookInbox>,
    /// Whether the entries of leaves have `external_labels`.
    pub(super) has_labels: bool,
    /// At most one region has any.
    pub(super) trouble: Option<(usize, Trouble)>,
    pub(super) contents: Contents,
    /// What hubs may still show until the fleet has settled.
    pub(super) former_contents: Contents,
    /// The leaves and regions that have been away at some time.
    pub(super) ever_lost: BTreeSet<&'static str>,
    /// What has happened, for the message of a failure.
    pub(super) history: Vec<String>,
    uplinks: [NetworkRelay; 2],
    name_of_asia: Proxy,
    dir: PathBuf,
    random: RandomNumbers,
}

async fn link_leaves(shape: Shape, addresses: [String; 3], random: &mut RandomNumbers) -> Vec<Link> {
    let mut links = Vec::new();
    let offset = random.below(2);
    for (leaf, address) in addresses.iter().enumerate() {
        let first = if leaf == ASIA { random.below(2) } else { (leaf + offset) % 2 };
        let is_shared = shape.has_replicas() || (shape != Shape::Tiers && random.percent(65));
        for region in std::iter::once(first).chain(is_shared.then_some(1 - first)) {
            links.push(Link { region, leaf, is_open: true, relay: NetworkRelay::start(address).await });
        }
    }
    links
}

impl Fleet {
    pub(super) async fn start(
        dir: &Path,
        shape: Shape,
        earlier: Option<EarlierHub<'_>>,
        leaves: &Leaves,
        seed: u64,
    ) -> Self {
        fs::create_dir_all(dir).expect("a directory");
        let mut random = RandomNumbers::new(seed);
        let ports = HUBS.map(|_| free_ports(2));
        let addresses = ports.map(|port| format!("127.0.0.1:{}", port + 1));
        let name_of_asia = Proxy::start(vec![leaves.address(ASIA)]).await;
        let targets = [leaves.address(0), leaves.address(1), name_of_asia.address.clone()];
        let links = link_leaves(shape, targets, &mut random).await;
        let ways: Vec<_> = links.iter().map(|link| (HUBS[link.region], LEAVES[link.leaf])).collect();
        // Without labels, nobody can know that a cluster which has never answered is one that another route reaches.
        let has_labels = matches!(shape, Shape::Diamond | Shape::Mesh) || random.percent(50);
        let old = earlier.map(|earlier| HUBS[earlier.position]);
        let mut fleet = Self {
            shape,
            links,
            hubs: Vec::new(),
            inboxes: Vec::new(),
            has_labels,
            trouble: None,
            contents: Contents::default(),
            former_contents: Contents::default(),
            ever_lost: BTreeSet::new(),
            history: vec![format!("{shape:?} of {ways:?}, labels: {has_labels}, earlier: {old:?}")],
            uplinks: [NetworkRelay::start(&addresses[0]).await, NetworkRelay::start(&addresses[1]).await],
            name_of_asia,
            dir: dir.to_owned(),
            random,
        };
        fleet.write_lists();
        for (position, name) in HUBS.into_iter().enumerate() {
            let mut file = json!({"norn": {"global": fleet.configure(position, &addresses).await}});
            let inbox = WebhookInbox::start().await;
            if name != "east" {
                file["alerting"] = alerting(&inbox.address);
            }
            let binary = earlier.filter(|earlier| earlier.position == position).map(|earlier| earlier.binary);
            fleet.hubs.push(Hub::start_with_file(binary, dir, name, ports[position], file, &[]).await);
            fleet.inboxes.push(inbox);
        }
        fleet.settle(leaves).await;
        fleet
    }

    /// Returns the section `norn.global` of a hub.
    async fn configure(&self, position: usize, addresses: &[String; 3]) -> Value {
        if position != TOP {
            let other = 1 - position;
            let neighbour = (self.shape == Shape::Mesh).then(|| entry(HUBS[other], &addresses[other]));
            return json!({"clusters": Vec::from_iter(neighbour), "cluster_files": [format!("{}.list", HUBS[position])]});
        }
        let uplinks: Vec<String> = self.uplinks.iter().map(|relay| relay.address.clone()).collect();
        match self.shape {
            Shape::Replicas => json!({"clusters": [{"name": "region", "addresses": uplinks}]}),
            Shape::ProxiedReplicas => {
                let proxy = Proxy::start(uplinks).await;
                json!({"clusters": [entry("region", &proxy.address)]})
            }
            _ => json!({"clusters": [entry(HUBS[0], &uplinks[0]), entry(HUBS[1], &uplinks[1])]}),
        }
    }

    /// Returns the links that a region has in its list.
    pub(super) fn list(&self, region: usize) -> impl Iterator<Item = &Link> {
        self.links
            .iter()
            .filter(move |link| link.region == region && Some(link.leaf) != self.contents.unlisted)
    }

    fn write_lists(&self) {
        let describe = if self.has_labels { labelled_entry } else { entry };
        for (region, name) in HUBS[..TOP].iter().enumerate() {
            let list: Vec<_> =
                self.list(region).map(|link| describe(LEAVES[link.leaf], &link.relay.address)).collect();
            fs::write(self.dir.join("next"), json!(list).to_string()).expect("a file");
            fs::rename(self.dir.join("next"), self.dir.join(format!("{name}.list"))).expect("a file");
        }
    }

    fn set_link(&mut self, number: usize, quality: LinkQuality) {
        let link = &mut self.links[number];
        link.is_open = matches!(quality, LinkQuality::Open(_));
        link.relay.set(quality);
        self.history.push(format!("{} to {}: {quality:?}", HUBS[link.region], LEAVES[link.leaf]));
        self.ever_lost.extend((!link.is_open).then_some(LEAVES[link.leaf]));
    }

    fn set_any_link(&mut self, quality: LinkQuality) {
        let number = self.random.below(self.links.len());
        self.set_link(number, quality);
    }

    /// Opens each broken link with this chance.
    fn mend_links(&mut self, percent: usize) {
        for number in 0..self.links.len() {
            if !self.links[number].is_open && self.random.percent(percent) {
                self.set_link(number, OPEN);
            }
        }
    }

    async fn start_trouble(&mut self, trouble: Trouble) {
        self.end_trouble().await;
        let region = self.random.below(TOP);
        self.history.push(format!("{}: {trouble:?}", HUBS[region]));
        self.trouble = Some((region, trouble));
        self.ever_lost.insert(HUBS[region]);
        match trouble {
            Trouble::Dead => self.hubs[region].norn.kill(),
            Trouble::Unheard if self.random.percent(50) => self.uplinks[region].set(LinkQuality::Stalled),
            Trouble::Unheard => self.uplinks[region].set(LinkQuality::Cut),
            Trouble::UnknownList => {
                fs::write(self.dir.join(format!("{}.list", HUBS[region])), "").expect("a file");
                self.hubs[region].restart().await;
            }
        }
    }

    async fn end_trouble(&mut self) {
        let Some((region, trouble)) = self.trouble.take() else { return };
        self.history.push(format!("{} is back", HUBS[region]));
        match trouble {
            Trouble::Dead => self.hubs[region].restart().await,
            Trouble::Unheard => self.uplinks[region].set(OPEN),
            Trouble::UnknownList => self.write_lists(),
        }
    }

    /// Changes which data the fleet has, once no hub is left with an old list or name for lack of a connection.
    async fn change_contents(&mut self, contents: Contents, leaves: &Leaves) {
        if contents.is_rebuilt != self.contents.is_rebuilt {
            self.mend_links(100);
        }
        self.end_trouble().await;
        self.settle(leaves).await;
        self.history.push(format!("{contents:?}"));
        self.contents = contents;
        self.write_lists();
        if contents.is_rebuilt {
            self.name_of_asia.point_at(&leaves.rebuilt_address());
        }
    }

    async fn change(&mut self, change: Change, leaves: &Leaves) {
        match change {
            Change::CutLink => self.set_any_link(LinkQuality::Cut),
            Change::SlowLink => {
                self.set_any_link(LinkQuality::Open(Duration::from_millis(100)));
                self.set_any_link(LinkQuality::Stalled);
            }
            Change::KillLeaf => {}
            Change::LoseRegion => {
                let trouble = if self.random.percent(50) { Trouble::Dead } else { Trouble::Unheard };
                self.start_trouble(trouble).await;
            }
            Change::RestartWithEmptyList => self.start_trouble(Trouble::UnknownList).await,
            Change::EditList => {
                let unlisted = Some(self.random.below(LEAVES.len()));
                self.change_contents(Contents { unlisted, ..self.contents }, leaves).await;
            }
            Change::MoveName => {
                self.change_contents(Contents { is_rebuilt: true, ..self.contents }, leaves).await
            }
        }
    }

    /// Repairs some of what is broken, makes a change, and perhaps restarts a hub, which then forgets what it knew.
    pub(super) async fn change_and_settle(&mut self, change: Change, leaves: &Leaves) {
        let dead: Vec<_> =
            (0..LEAVES.len()).filter(|leaf| !leaves.is_up(*leaf)).map(|leaf| LEAVES[leaf]).collect();
        self.history.push(format!("{change:?}, dead leaves: {dead:?}"));
        self.ever_lost.extend(dead);
        if self.contents.unlisted.is_some() && self.random.percent(70) {
            self.change_contents(Contents { unlisted: None, ..self.contents }, leaves).await;
            self.settle(leaves).await;
        }
        self.mend_links(35);
        if self.random.percent(60) {
            self.end_trouble().await;
        }
        self.change(change, leaves).await;
        self.settle(leaves).await;
        let hub = self.random.below(HUBS.len());
        if self.random.percent(50) && self.trouble != Some((hub, Trouble::Dead)) {
            self.history.push(format!("restart {}", HUBS[hub]));
            self.hubs[hub].restart().await;
            self.settle(leaves).await;
        }
    }

    /// Cuts `west` and then `east` off from a leaf, and returns the names of those.
    pub(super) async fn lose_one_leaf_in_each_region(&mut self, leaves: &Leaves) -> [&'static str; 2] {
        let mut lost = [""; 2];
        for (region, name) in lost.iter_mut().enumerate() {
            let number = self.links.iter().position(|link| link.region == region).expect("each has a leaf");
            self.set_link(number, LinkQuality::Cut);
            self.settle(leaves).await;
            *name = LEAVES[self.links[number].leaf];
        }
        lost
    }
}
