//! Asks the other rulers for their status.

use std::time::Duration;

use cluster::MemberRole;
use futures::future::join_all;
use proto::connect::MESSAGE_BYTES_MAX;
use proto::rules::rules_client::RulesClient;
use proto::rules::{GroupsRequest, GroupsResponse, RecordingOutcome};
use session::KnownSession;

/// How long another ruler may take to answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the responses of those that answer in time.
pub(crate) async fn ask_others(session: &KnownSession) -> Vec<GroupsResponse> {
    ask_all(session, GroupsRequest { without_alerts: true, ..GroupsRequest::default() }).await
}

/// Returns what those that answer in time know about failed recording rules.
pub(crate) async fn ask_for_recordings(session: &KnownSession) -> Vec<RecordingOutcome> {
    let request = GroupsRequest { without_alerts: true, alert_limit: None, only_recordings: true };
    ask_all(session, request).await.into_iter().flat_map(|response| response.recordings).collect()
}

async fn ask_all(session: &KnownSession, request: GroupsRequest) -> Vec<GroupsResponse> {
    let state = session.state();
    let others = state.live(MemberRole::Ruler).filter(|ruler| ruler.name != session.config().name);
    let calls = others.map(|ruler| async move {
        let channel = session.connector().channel(&ruler.grpc_address).ok()?;
        let mut client = RulesClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let response = tokio::time::timeout(PEER_TIMEOUT, client.groups(request)).await;
        Some(response.ok()?.ok()?.into_inner())
    });
    join_all(calls.collect::<Vec<_>>()).await.into_iter().flatten().collect()
}
