//! Finds a path to a peer that works: the direct link, or a relay through another ingester.
//!
//! 1. A caller whose call fails, or stays unanswered for a moment, asks for a check of that peer.
//! 2. The check probes the direct link, and after a head start up to three relays. The first response decides.
//! 3. While a relay is in use the check is repeated, so that calls return to the direct link, or leave a relay that fails.
//!
//! A probe waits for no disk and no majority, so a slow peer keeps its direct link. If nothing answers, the peer itself is
//! away, and callers find another one.
//!
//! The response also says who has answered. A connection that reaches another process, which has got the peer's former IP, is
//! dropped: it would never break by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use cluster::{ControlState, MemberRole, rendezvous};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::{ErrorKind, NodeId};
use parking_lot::Mutex;
use proto::connect::{AddressError, Channel, Connector};
use proto::control::StatusRequest;
use proto::control::control_client::ControlClient;
use proto::error::{is_unreachable, kind_of_status, leader_address};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};
use tracing::{info, warn};

use crate::ClusterSession;

/// How long a call may stay unanswered before its peer is checked.
const SILENCE: Duration = Duration::from_millis(500);
/// How much earlier a path is probed than the next one: enough to connect over a slow link.
const HEAD_START: Duration = Duration::from_millis(1500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a check, before the same peer is checked again.
const CHECK_PAUSE: Duration = Duration::from_secs(1);
/// How many relays one check probes.
const RELAYS_MAX: usize = 3;

/// The paths from this process to other members.
pub struct PeerPaths {
    connector: Connector,
    /// The relay of each peer that has one, by address.
    relays: watch::Sender<BTreeMap<String, String>>,
    /// The peers that wait for a check.
    suspects: Mutex<BTreeSet<String>>,
    has_suspects: Notify,
}

/// One way to reach a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerPath {
    peer: String,
    relay: Option<String>,
    /// How often the connection was dropped. Each drop makes the path compare as changed, so that no stream stays on
    /// the old connection.
    drops: u64,
}

/// Who has answered a probe.
#[derive(Clone, Copy, Debug)]
enum Responder {
    /// One that is starting says 0, which is no member.
    Ingester(NodeId),
    OtherRole,
}

impl Responder {
    /// Says who has answered, if the state shows that it is not the member at this address.
    fn describe_if_wrong(self, address: &str, state: &ControlState) -> Option<String> {
        let owners: Vec<_> = state.members.values().filter(|member| member.grpc_address == address).collect();
        let owner = &owners.first()?.name;
        match self {
            Self::Ingester(node) => {
                let other = state.members.get(&node).filter(|member| member.grpc_address != address)?;
                Some(format!("this is {}, not {owner}", other.name))
            }
            Self::OtherRole => {
                let is_of_ingester = owners.iter().all(|member| member.role == MemberRole::Ingester);
                is_of_ingester.then(|| format!("this is no ingester, so it is not {owner}"))
            }
        }
    }
}

impl PeerPath {
    /// Returns whether calls pass no relay.
    pub fn is_direct(&self) -> bool {
        self.relay.is_none()
    }
}

impl PeerPaths {
    pub(crate) fn new(connector: Connector) -> Self {
        Self {
            connector,
            relays: watch::Sender::default(),
            suspects: Mutex::default(),
            has_suspects: Notify::new(),
        }
    }

    /// Returns the present path to the peer at `host:port`.
    pub fn to(&self, peer: &str) -> PeerPath {
        let relay = self.relays.borrow().get(peer).cloned();
        self.through(peer, relay)
    }

    fn through(&self, peer: &str, relay: Option<String>) -> PeerPath {
        let drops = self.connector.count_drops(relay.as_deref().unwrap_or(peer));
        PeerPath { peer: peer.to_owned(), relay, drops }
    }

    /// Returns the channel of a path.
    ///
    /// # Errors
    /// When an address is not `host:port`.
    pub fn channel(&self, path: &PeerPath) -> Result<Channel, AddressError> {
        match &path.relay {
            None => self.connector.channel(&path.peer),
            Some(relay) => Ok(proto::relay::relayed(self.connector.channel(relay)?, &path.peer)),
        }
    }

    /// Asks for a check of the path to a peer that did not answer. Returns at once.
    pub fn suspect(&self, peer: &str) {
        if self.suspects.lock().insert(peer.to_owned()) {
            self.has_suspects.notify_one();
        }
    }

    /// Asks for a check if a refusal may come from another process than the peer: it lacks the method, or does not lead and
    /// names no other leader.
    pub fn note_refusal(&self, peer: &str, refusal: &Status) {
        let is_dead_end = kind_of_status(refusal) == ErrorKind::NotLeader
            && leader_address(refusal).is_none_or(|leader| leader == peer);
        if is_dead_end || refusal.code() == Code::Unimplemented {
            self.suspect(peer);
        }
    }

    /// Returns once a relay has replaced a path that failed. Run it beside a call, and then make that call again. Cancel-safe.
    pub async fn replaced(&self, path: &PeerPath) {
        sleep(SILENCE).await;
        let mut relays = self.relays.subscribe();
        let is_replaced = |relays: &BTreeMap<String, String>| {
            relays.get(&path.peer).is_some_and(|relay| Some(relay) != path.relay.as_ref())
        };
        loop {
            self.suspect(&path.peer);
            if timeout(CHECK_PAUSE, relays.wait_for(is_replaced)).await.is_ok() {
                return;
            }
        }
    }

    /// Checks the peers that callers suspect. Runs until it is dropped.
    pub(crate) async fn run(&self, session: &ClusterSession) -> Infallible {
        let mut checked = BTreeSet::new();
        let mut checks = FuturesUnordered::new();
        loop {
            let suspects = std::mem::take(&mut *self.suspects.lock());
            for peer in suspects {
                if checked.insert(peer.clone()) {
                    checks.push(self.check_until_direct(peer, session));
                }
            }
            tokio::select! {
                biased;
                Some(peer) = checks.next() => { checked.remove(&peer); }
                () = self.has_suspects.notified() => {}
            }
        }
    }

    /// Checks a peer for as long as it needs a relay, and returns its address.
    async fn check_until_direct(&self, peer: String, session: &ClusterSession) -> String {
        loop {
            let state = session.copy();
            let relays = self.candidates(&peer, &state, session);
            let relay = self.working_relay(&peer, relays, &state).await;
            let is_direct = relay.is_none();
            self.set_relay(&peer, relay, session);
            sleep(CHECK_PAUSE).await;
            if is_direct {
                return peer;
            }
        }
    }

    /// Returns the relays to probe: the present one first, then others in an order that differs between members.
    fn candidates(&self, peer: &str, state: &ControlState, session: &ClusterSession) -> Vec<String> {
        let own = session.config();
        let live = state.live(MemberRole::Ingester).map(|member| member.node);
        let preferred = rendezvous::preference(own.name.as_bytes(), live);
        let addresses = preferred.into_iter().filter_map(|node| state.grpc_address(node));
        let mut relays: Vec<&str> =
            addresses.filter(|relay| *relay != peer && *relay != own.grpc_address).collect();
        let present = self.to(peer).relay;
        relays.sort_by_key(|relay| Some(*relay) != present.as_deref());
        relays.into_iter().take(RELAYS_MAX).map(str::to_owned).collect()
    }

    /// Returns the relay that answers first; `None` if the direct link does, or nothing.
    async fn working_relay(&self, peer: &str, relays: Vec<String>, state: &ControlState) -> Option<String> {
        if relays.is_empty() {
            return None;
        }
        let mut probes = FuturesUnordered::new();
        for (position, relay) in (0..).zip(std::iter::once(None).chain(relays.into_iter().map(Some))) {
            probes.push(self.probe(self.through(peer, relay), HEAD_START * position, state));
        }
        while let Some(probed) = probes.next().await {
            if let Some(path) = probed {
                return path.relay;
            }
        }
        None
    }

    /// Returns the path if the peer answers on it.
    async fn probe(&self, path: PeerPath, delay: Duration, state: &ControlState) -> Option<PeerPath> {
        sleep(delay).await;
        let mut client = ControlClient::new(self.channel(&path).ok()?);
        let response = timeout(PROBE_TIMEOUT, client.status(StatusRequest {})).await.ok()?;
        let responder = match response {
            Ok(response) => Responder::Ingester(NodeId(response.into_inner().node)),
            Err(status) if is_unreachable(&status) => return None,
            // Only ingesters have this method. The refusal of another role still proves that the link works.
            Err(status) if status.code() == Code::Unimplemented => Responder::OtherRole,
            Err(_) => return Some(path),
        };
        let Some(stranger) = responder.describe_if_wrong(&path.peer, state) else { return Some(path) };
        if path.is_direct() {
            self.connector.drop_wrong_channel(&path.peer, &stranger);
        }
        None
    }

    fn set_relay(&self, peer: &str, relay: Option<String>, session: &ClusterSession) {
        let before = self.to(peer).relay;
        if before == relay {
            return;
        }
        let added = i64::from(relay.is_some()) - i64::from(before.is_some());
        session.metrics().relayed_peers.inc_by(added);
        match relay {
            Some(relay) => {
                warn!(peer, relay, "peer unreachable directly; calling it through another ingester");
                self.relays.send_modify(|relays| drop(relays.insert(peer.to_owned(), relay)));
            }
            None => {
                info!(peer, "calling a peer directly again");
                self.relays.send_modify(|relays| drop(relays.remove(peer)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterSettings, ControlCommand};

    use super::Responder::{Ingester, OtherRole};
    use super::*;

    #[test]
    fn a_responder_is_wrong_only_if_the_state_shows_it() {
        let mut state = ControlState::default();
        state
            .apply(ControlCommand::Establish { settings: ClusterSettings::default(), ingesters: Vec::new() });
        for (name, role) in
            [("a", MemberRole::Ingester), ("b", MemberRole::Ingester), ("g", MemberRole::Gateway)]
        {
            state.apply(ControlCommand::Join {
                name: name.to_owned(),
                role,
                zone: String::new(),
                grpc_address: format!("{name}:1"),
                http_address: String::new(),
                disk_id: name.to_owned(),
                claimed: None,
            });
        }
        for (address, responder, expected) in [
            ("a:1", Ingester(NodeId(1)), None),
            ("a:1", Ingester(NodeId(2)), Some("this is b, not a")),
            ("a:1", Ingester(NodeId(0)), None),
            ("a:1", OtherRole, Some("this is no ingester, so it is not a")),
            ("g:1", OtherRole, None),
            ("g:1", Ingester(NodeId(1)), Some("this is a, not g")),
            ("seed:1", Ingester(NodeId(2)), None),
        ] {
            let found = responder.describe_if_wrong(address, &state);
            assert_eq!(found.as_deref(), expected, "{responder:?} at {address}");
        }
    }
}
