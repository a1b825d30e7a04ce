//! Finds unreachable pods, and has Kubernetes stop sending clients to them.
//!
//! Every voter of the control group probes, so that the next leader already knows; only the leader reports. A probe checks
//! whether the pod's machine answers at all: a hung process is left to the kubelet's probes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMember, ControlState, MemberRole};
use consensus::RaftGroup;
use control::ControlFeed;
use discovery::kubernetes::OwnSet;
use futures::future::join_all;
use model::{Epoch, NodeId};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// The pause between two probes.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// How long a machine may take to answer: one lost packet is sent again after a second.
const TIMEOUT: Duration = Duration::from_millis(1250);
/// How long the name of a pod may take to be resolved.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an address that answers is used. DNS may have given a pod's earlier one, which another pod has by now.
const RESOLVED_FOR: Duration = Duration::from_secs(30);
/// The pause before a pod is reported to Kubernetes again. If only this node cannot reach it, its kubelet marks it ready again.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Probes the pods behind Services: queriers and ingesters.
pub(crate) struct PodWatch {
    pub(crate) node: NodeId,
    pub(crate) group: RaftGroup,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) set: Arc<OwnSet>,
}

/// The resolved address of each membership.
type PodAddresses = BTreeMap<(NodeId, Epoch), PodAddress>;

struct PodAddress {
    address: SocketAddr,
    /// When the name is resolved again.
    expires_at: Instant,
}

impl PodWatch {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let mut addresses = PodAddresses::new();
        let mut reported = BTreeMap::<String, Instant>::new();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep(ROUND_PAUSE) => {}
            }
            if !self.group.members().voters.contains(&self.node) {
                continue;
            }
            let state = self.feed.state();
            resolve_addresses(&state, self.node, &mut addresses).await;
            let looks = addresses
                .iter_mut()
                .map(|((node, _), address)| async move { (*node, address.probe().await) });
            let silent = silent_pods(&state, &join_all(looks).await);
            reported.retain(|_, at| at.elapsed() < REPORT_INTERVAL);
            let news: Vec<&String> = silent.iter().filter(|pod| !reported.contains_key(*pod)).collect();
            // A leader that is cut off cannot judge which pods are reachable.
            if news.is_empty() || !self.group.is_leader() || self.group.read_barrier().await.is_err() {
                continue;
            }
            for pod in news {
                let probed = addresses.iter().find(|((node, _), _)| state.members[node].name == *pod);
                if let Some((_, address)) = probed
                    && report(&self.set, pod, address.address).await
                {
                    reported.insert(pod.clone(), Instant::now());
                }
            }
        }
    }
}

impl PodAddress {
    async fn probe(&mut self) -> bool {
        let is_there = responds(self.address).await;
        if !is_there {
            self.expires_at = Instant::now();
        }
        is_there
    }
}

/// Marks a pod as not ready. Returns `false` instead if the silent address is no longer the pod's.
async fn report(set: &OwnSet, pod: &str, silent: SocketAddr) -> bool {
    let marked = match set.has_moved(pod, silent.ip()).await {
        Ok(true) => return false,
        Ok(false) => set.mark_unreachable(pod).await,
        Err(error) => Err(error),
    };
    match marked {
        Ok(()) => warn!(pod, "pod unreachable; marked not ready"),
        Err(error) => warn!(pod, %error, "pod unreachable; cannot mark it not ready"),
    }
    true
}

/// Resolves the addresses that are missing or expired, and forgets members that left.
async fn resolve_addresses(state: &ControlState, own: NodeId, addresses: &mut PodAddresses) {
    let behind_services =
        [MemberRole::Querier, MemberRole::Ingester].into_iter().flat_map(|role| state.live(role));
    let members: BTreeMap<(NodeId, Epoch), &ClusterMember> = behind_services
        .filter(|member| member.node != own)
        .map(|member| ((member.node, member.epoch), member))
        .collect();
    addresses.retain(|key, _| members.contains_key(key));
    let now = Instant::now();
    let due = members
        .into_iter()
        .filter(|(key, _)| addresses.get(key).is_none_or(|address| address.expires_at <= now));
    let lookups =
        join_all(due.map(|(key, member)| async move { Some((key, resolve(&member.http_address).await?)) }));
    // After a failed lookup the old address stays: DNS may have gone down with the pod's node.
    addresses.extend(lookups.await.into_iter().flatten());
}

async fn resolve(name: &str) -> Option<PodAddress> {
    let address = tokio::time::timeout(LOOKUP_TIMEOUT, lookup_host(name)).await.ok()?.ok()?.next()?;
    Some(PodAddress { address, expires_at: Instant::now() + RESOLVED_FOR })
}

/// Returns whether a machine answers, even with a refusal.
async fn responds(address: SocketAddr) -> bool {
    match tokio::time::timeout(TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => !matches!(
            error.kind(),
            ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut
        ),
        Err(_) => false,
    }
}

/// Returns the names of pods in which no process answers. Empty if most are silent, because then this node is the isolated one.
fn silent_pods(state: &ControlState, responses: &[(NodeId, bool)]) -> BTreeSet<String> {
    let pods = |answered: bool| -> BTreeSet<String> {
        let meant = responses.iter().filter(|(_, is_there)| *is_there == answered);
        meant.filter_map(|(node, _)| Some(state.members.get(node)?.name.clone())).collect()
    };
    let there = pods(true);
    let silent = pods(false);
    let silent: BTreeSet<String> = silent.difference(&there).cloned().collect();
    if silent.len() > there.len() { BTreeSet::new() } else { silent }
}

#[cfg(test)]
mod tests {
    use ::tests::kube_api::KubeApi;
    use cluster::{ClusterSettings, ControlCommand};
    use config::discovery::KubernetesServer;
    use config::{HttpClient, HttpUrl};
    use serde_json::json;
    use tokio::net::TcpListener;

    use super::*;

    /// Pods `a`, `b` and `c`, each with an ingester and a querier.
    fn state() -> ControlState {
        let mut state = ControlState::newest();
        let settings = ClusterSettings::default();
        state.apply(ControlCommand::Establish { settings, ingesters: Vec::new() });
        for name in ["a", "b", "c"] {
            for role in [MemberRole::Ingester, MemberRole::Querier] {
                state.apply(ControlCommand::Join {
                    name: name.to_owned(),
                    role,
                    zone: String::new(),
                    grpc_address: String::new(),
                    http_address: "127.0.0.1:1".to_owned(),
                    disk_id: String::new(),
                    claimed: None,
                });
            }
        }
        state
    }

    #[test]
    fn a_pod_is_silent_when_none_of_its_processes_answers() {
        let state = state();
        let check = |silent_nodes: &[u64], expected: &[&str], why: &str| {
            let responses: Vec<(NodeId, bool)> =
                state.members.keys().map(|node| (*node, !silent_nodes.contains(&node.0))).collect();
            let found = silent_pods(&state, &responses);
            assert_eq!(found.iter().map(String::as_str).collect::<Vec<_>>(), expected, "{why}");
        };
        let nodes: Vec<u64> = state.members.keys().map(|node| node.0).collect();
        check(&[], &[], "all answer");
        check(&nodes[..1], &[], "the querier of the pod answers");
        check(&nodes[..2], &["a"], "nothing of the pod answers");
        check(&nodes[..4], &[], "most are silent: this node is cut off");
    }

    #[tokio::test]
    async fn a_refusal_is_an_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        assert!(responds(address).await);
        drop(listener);
        assert!(responds(address).await, "the machine says that nobody listens");
    }

    #[tokio::test]
    async fn members_that_left_are_forgotten() {
        let mut state = state();
        let mut addresses = PodAddresses::new();
        let own = *state.members.keys().next().expect("members");
        resolve_addresses(&state, own, &mut addresses).await;
        assert_eq!(addresses.len(), 5, "all but this node");
        let (node, epoch) = *addresses.keys().next().expect("five");
        state.apply(ControlCommand::Expire { node, epoch });
        resolve_addresses(&state, own, &mut addresses).await;
        assert_eq!(addresses.len(), 4);
    }

    #[tokio::test]
    async fn an_expired_address_is_resolved_again() {
        let state = state();
        let member = state.members.values().next().expect("members");
        let key = (member.node, member.epoch);
        let stale = PodAddress { address: ([127, 0, 0, 2], 1).into(), expires_at: Instant::now() };
        let mut addresses = PodAddresses::from([(key, stale)]);
        resolve_addresses(&state, NodeId(0), &mut addresses).await;
        assert_eq!(addresses[&key].address.to_string(), member.http_address);
    }

    #[tokio::test]
    async fn a_pod_stays_ready_when_only_its_earlier_address_is_silent() {
        let api = KubeApi::start().await.expect("a port");
        let status = json!({"podIP": "127.0.0.3", "conditions": [{"type": "Ready", "status": "True"}]});
        api.put("pods", json!({"metadata": {"name": "db-1", "namespace": "default"}, "status": status}));
        let url = HttpUrl::parse(&api.url()).expect("a URL");
        let server = KubernetesServer::Url { url, http: HttpClient::default() };
        let set = OwnSet::connect(&server, "db", "db-0").await.expect("a client");
        for (silent, ready) in [(2, "True"), (3, "False")] {
            report(&set, "db-1", ([127, 0, 0, silent], 1).into()).await;
            let pod = api.object("pods", "default", "db-1").expect("it is there");
            assert_eq!(pod["status"]["conditions"][0]["status"], ready);
        }
    }
}
