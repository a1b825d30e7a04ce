//! Asks other ingesters for the state of their replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use model::NodeId;
use proto::control::control_client::ControlClient;
use proto::control::{GroupStatus, StatusRequest, StatusResponse};
use session::{ClusterSession, ReplicaSurvey};

/// How long it may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks these nodes at once. The survey lacks those that do not answer.
pub(crate) async fn survey_replicas(
    session: &ClusterSession,
    addresses: BTreeMap<NodeId, String>,
) -> ReplicaSurvey {
    let requests = addresses
        .into_iter()
        .map(|(node, address)| async move { Some((node, fetch_status(session, &address).await?)) });
    let mut survey = ReplicaSurvey::default();
    for (node, response) in join_all(requests).await.into_iter().flatten() {
        survey.add(node, &response);
    }
    survey
}

/// Returns `None` when the ingester is silent, or takes no calls because it is stopping.
pub(crate) async fn replicas_at(session: &ClusterSession, address: &str) -> Option<Vec<GroupStatus>> {
    Some(fetch_status(session, address).await?.groups)
}

/// Like [`replicas_at`], with all that the ingester reports.
pub(crate) async fn fetch_status(session: &ClusterSession, address: &str) -> Option<StatusResponse> {
    let mut client = ControlClient::new(session.connector().channel(address).ok()?);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.status(StatusRequest {})).await;
    Some(response.ok()?.ok()?.into_inner())
}
