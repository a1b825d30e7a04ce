//! Asks another ingester for the state of its replicas.

use std::time::Duration;

use proto::control::control_client::ControlClient;
use proto::control::{GroupStatus, StatusRequest, StatusResponse};
use session::ClusterSession;

/// How long it may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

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
