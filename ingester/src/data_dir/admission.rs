//! Determines this process's node id: the one recorded on its disk, or else a new one.
//!
//! A fresh disk remembers no promise. It may found the cluster as one of the first ingesters, but only when each of the others
//! says that it has seen no cluster either; as soon as one has, the control group assigns a node id that was never used. So a
//! disk that was lost never votes under the id of the node that it belonged to.

use std::time::Duration;

use cluster::command::FirstIngester;
use futures::future::join_all;
use model::{ErrorKind, NodeId};
use proto::connect::Connector;
use proto::control::control_client::ControlClient as GeneratedControlClient;
use proto::control::control_server::{Control, ControlServer};
use proto::control::{
    HeartbeatRequest, HeartbeatResponse, HoldLevelRequest, HoldLevelResponse, JoinRequest, JoinResponse,
    ProposeRequest, ProposeResponse, StatusRequest, StatusResponse, WatchRequest,
};
use proto::error::status;
use session::{ControlClient, SessionConfig, SessionError};
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use tracing::{info, warn};

use crate::data_dir::{NodeIdentity, NodeOrigin};
use crate::{DataDir, IngesterError};

/// How long a peer may take to say whether it has seen the cluster.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before the peers are asked again.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// The number of rounds without progress after which the awaited peers are logged.
const ROUNDS_PER_LOG: u32 = 25;

/// Determines which node this process is, and records it in the data directory.
///
/// Waits as long as it takes: for the other first ingesters, or for the cluster to admit a fresh disk.
///
/// # Errors
/// [`IngesterError::WrongIdentity`], [`IngesterError::DataDir`]; [`IngesterError::Refused`] when waiting does not help.
pub async fn admit(
    data: &mut DataDir,
    own: &SessionConfig,
    first: &[FirstIngester],
    connector: &Connector,
) -> Result<NodeIdentity, IngesterError> {
    if let Some(identity) = data.identity_of(&own.cluster, &own.name)? {
        if !data.was_dismissed() {
            return Ok(identity);
        }
        warn!(node = %identity.node, "node was removed from the cluster; emptying its data directory and joining as a new node");
        data.renew()?;
    }
    let admission = AdmissionService { own, first, connector };
    let (identity, origin) = match admission.bootstrap_identity(data.disk_id()).await {
        Some(identity) => (identity, NodeOrigin::Bootstrap),
        None => (admission.join(data).await?, NodeOrigin::Joined),
    };
    data.give(&own.cluster, &own.name, identity, origin)?;
    Ok(identity)
}

struct AdmissionService<'a> {
    own: &'a SessionConfig,
    first: &'a [FirstIngester],
    connector: &'a Connector,
}

impl AdmissionService<'_> {
    fn peers(&self) -> impl Iterator<Item = &FirstIngester> {
        self.first.iter().filter(|first| first.name != self.own.name)
    }

    /// Returns the node that helps to bootstrap the cluster; `None` when there is one already.
    async fn bootstrap_identity(&self, disk_id: [u8; 16]) -> Option<NodeIdentity> {
        let own = self.first.iter().find(|first| first.name == self.own.name).map(|first| first.node);
        for round in 0u32.. {
            let responses = join_all(self.peers().map(|peer| self.ask(&peer.grpc_address))).await;
            if responses.iter().flatten().any(|response| response.established) {
                return None;
            }
            if let Some(node) = own.filter(|_| responses.iter().all(Option::is_some)) {
                let peers = responses.iter().flatten().map(|response| response.disk_id.to_vec());
                return Some(NodeIdentity {
                    node,
                    bootstrap_id: self.bootstrap_id(peers.chain([disk_id.to_vec()]).collect()),
                });
            }
            if round % ROUNDS_PER_LOG == 0 {
                let silent = self.peers().zip(&responses).filter(|(_, response)| response.is_none());
                let silent: Vec<&str> = silent.map(|(peer, _)| peer.name.as_str()).collect();
                let what =
                    if own.is_some() { "all initial ingesters" } else { "the cluster to be bootstrapped" };
                info!(?silent, "this disk is empty: waiting for {what}");
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
        None
    }

    /// Asks a peer whether it has seen the cluster; `None` when it does not answer.
    async fn ask(&self, address: &str) -> Option<StatusResponse> {
        let channel = self.connector.channel(address).ok()?;
        let mut client = GeneratedControlClient::new(channel);
        let response = tokio::time::timeout(PEER_TIMEOUT, client.status(StatusRequest {})).await;
        response.ok()?.ok().map(Response::into_inner)
    }

    /// Returns the id of a bootstrap: the same for all first voters, and different if any disk differs.
    fn bootstrap_id(&self, mut disks: Vec<Vec<u8>>) -> u64 {
        disks.sort();
        disks.push(self.own.cluster.clone().into_bytes());
        xxhash_rust::xxh3::xxh3_64(&disks.concat())
    }

    async fn join(&self, data: &DataDir) -> Result<NodeIdentity, IngesterError> {
        info!("the cluster exists: joining it with an empty disk");
        let seeds = self.first.iter().map(|peer| peer.grpc_address.clone()).collect();
        let client = ControlClient::new(self.connector.clone(), seeds);
        let request = JoinRequest { disk_id: data.disk_id().to_vec().into(), ..self.own.join_request() };
        loop {
            match client.join(request.clone()).await {
                Ok(response) => {
                    return Ok(NodeIdentity { node: NodeId(response.node), bootstrap_id: response.founding });
                }
                Err(error @ SessionError::Answered { kind: ErrorKind::Invalid, .. }) => {
                    return Err(IngesterError::Refused(error));
                }
                Err(error) => {
                    warn!(%error, "waiting for the cluster to admit this node");
                    tokio::time::sleep(ROUND_PAUSE).await;
                }
            }
        }
    }
}

/// Returns the routes that an ingester serves before it knows its node id. They report whether it has seen the cluster.
pub fn early_routes(data: &DataDir) -> Routes {
    Routes::new(ControlServer::new(EarlyResponse {
        has_seen_cluster: data.has_seen_cluster(),
        disk_id: data.disk_id(),
    }))
}

struct EarlyResponse {
    has_seen_cluster: bool,
    disk_id: [u8; 16],
}

fn starting() -> Status {
    status(ErrorKind::Unavailable, "this ingester is starting")
}

#[tonic::async_trait]
impl Control for EarlyResponse {
    type WatchStream = futures::stream::Empty<Result<proto::control::WatchEvent, Status>>;

    async fn join(&self, _request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        Err(starting())
    }

    async fn heartbeat(
        &self,
        _request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        Err(starting())
    }

    async fn watch(&self, _request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Err(starting())
    }

    async fn propose(&self, _request: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        Err(starting())
    }

    async fn hold_level(
        &self,
        _request: Request<HoldLevelRequest>,
    ) -> Result<Response<HoldLevelResponse>, Status> {
        Err(starting())
    }

    async fn status(&self, _request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let disk_id = self.disk_id.to_vec().into();
        Ok(Response::new(StatusResponse {
            established: self.has_seen_cluster,
            disk_id,
            ..Default::default()
        }))
    }
}
