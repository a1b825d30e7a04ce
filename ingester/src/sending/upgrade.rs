//! Finds the samples that nobody has sent during an upgrade from 0.9.0.
//!
//! There scrapers and rulers sent their samples themselves, and a shard had no position for such a receiver. Upgraded ones no longer do.
//! So what they write before an upgraded ingester leads the shard would never be sent, unless its position begins in the past.

use std::time::Duration;

use cluster::{ClusterMember, ControlState, MemberRole};
use futures::future::join_all;
use model::TimestampMs;
use proto::rules::GroupsRequest;
use proto::rules::rules_client::RulesClient;
use proto::scrape::ProgressRequest;
use proto::scrape::scrape_progress_client::ScrapeProgressClient;
use session::ClusterSession;

/// How long a member may take to answer. The shard's first append waits for that.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How far back a position begins at most. A cluster can stay at the last release's level for weeks, and get a new receiver then.
const LOOKBACK_MS_MAX: i64 = 2 * 3_600_000;

/// Returns when the first of the running scrapers and rulers of this release started; `None` if there is none.
pub(super) async fn find_unsent_since(session: &ClusterSession, state: &ControlState) -> Option<TimestampMs> {
    let live = state.members.values().filter(|member| member.live);
    let requests = live.map(|member| tokio::time::timeout(RESPONSE_TIMEOUT, ask_start(session, member)));
    let first_ms = join_all(requests).await.into_iter().flatten().flatten().min()?;
    Some(TimestampMs(first_ms).max(TimestampMs::now() - LOOKBACK_MS_MAX))
}

async fn ask_start(session: &ClusterSession, member: &ClusterMember) -> Option<i64> {
    let connect = || session.connector().channel(&member.grpc_address).ok();
    match member.role {
        MemberRole::Scraper => {
            ScrapeProgressClient::new(connect()?).get(ProgressRequest {}).await.ok()?.into_inner().started_ms
        }
        MemberRole::Ruler => {
            let request = GroupsRequest { only_recordings: true, ..GroupsRequest::default() };
            RulesClient::new(connect()?).groups(request).await.ok()?.into_inner().started_ms
        }
        _ => None,
    }
}
