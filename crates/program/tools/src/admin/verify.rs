//! `norn admin verify`: has all replicas of a shard digest their heads at one entry of the log, and compares.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use cluster::{ControlState, GroupPlacement};
use futures::future::join_all;
use model::{ErrorKind, NodeId, ShardId};
use proto::connect::Connector;
use proto::control::digests_client::DigestsClient;
use proto::control::{GetDigestRequest, GetDigestResponse, TakeDigestRequest};
use proto::error::kind_of_status;
use server::fatal::FatalError;

use super::AdminClient;
use super::tables::AdminTable;
use crate::cli::VerifyReplicasFlags;
use crate::tools::EarlyStop;

/// How long one replica may take: it reads all that its head holds.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a shard may be without a leader, as during an election or a transfer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
const LEADER_RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn run(
    admin: &AdminClient<'_>,
    flags: &VerifyReplicasFlags,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let state = admin.contact.state_at_any_level().await?;
    let wanted = |shard: &ShardId| flags.shards.is_empty() || flags.shards.contains(&shard.0);
    let known: Vec<ShardId> = state.shard_ids().filter(wanted).collect();
    if let Some(missing) = flags.shards.iter().find(|shard| !known.contains(&ShardId(**shard))) {
        return Err(FatalError::usage(format!("there is no shard {missing}: see norn admin shards")).into());
    }
    let mut rows = Vec::new();
    let mut different = Vec::new();
    let mut silent = BTreeSet::new();
    for shard in known {
        let placement = &state.shard_map.shards[&shard];
        let (index, responses) = digests(&state, &admin.contact.connector, shard, placement).await?;
        let hashes: BTreeSet<&[u8]> =
            responses.iter().filter_map(|(_, reported)| Some(&reported.as_ref().ok()?.hash[..])).collect();
        if hashes.len() > 1 {
            different.push(shard.to_string());
        }
        for (node, reported) in &responses {
            silent.extend(reported.is_err().then(|| name(&state, *node)));
            rows.push(row(&state, shard, index, *node, reported));
        }
    }
    AdminTable { heading: &["SHARD", "ENTRY", "NODE", "SERIES", "SAMPLES", "DIGEST"], rows }
        .print(out, admin.cluster.output)?;
    if !different.is_empty() {
        return Err(FatalError::failed(format!("replicas differ: shard {}", different.join(", "))).into());
    }
    if !silent.is_empty() {
        let names = Vec::from_iter(silent).join(", ");
        let text = format!(
            "{names} did not answer; the other replicas are equal: verify again when all ingesters run"
        );
        return Err(FatalError::failed(text).into());
    }
    Ok(())
}

type DigestResponse = anyhow::Result<GetDigestResponse>;

/// Returns the entry at which the replicas of a shard were compared, and the result of each.
async fn digests(
    state: &ControlState,
    connector: &Connector,
    shard: ShardId,
    placement: &GroupPlacement,
) -> Result<(u64, Vec<(NodeId, DigestResponse)>), FatalError> {
    let mut last = "no replica is known".to_owned();
    let deadline = Instant::now() + LEADER_TIMEOUT;
    while Instant::now() < deadline {
        for node in &placement.replicas {
            match take(state, connector, shard, *node).await {
                Ok(index) => {
                    let ask = async |node: &NodeId| (*node, get(state, connector, shard, *node, index).await);
                    return Ok((index, join_all(placement.replicas.iter().map(ask)).await));
                }
                Err(error) => last = service::chain(&*error),
            }
        }
        tokio::time::sleep(LEADER_RETRY_INTERVAL).await;
    }
    Err(FatalError::failed(format!("shard {shard} has no leader to compare its replicas: {last}")))
}

fn client(
    state: &ControlState,
    connector: &Connector,
    node: NodeId,
) -> anyhow::Result<DigestsClient<proto::connect::Channel>> {
    let address =
        state.grpc_address(node).with_context(|| format!("the address of node {node} is not known"))?;
    Ok(DigestsClient::new(connector.channel(address)?))
}

/// Has a shard's leader write the entry; another replica refuses.
async fn take(
    state: &ControlState,
    connector: &Connector,
    shard: ShardId,
    node: NodeId,
) -> anyhow::Result<u64> {
    let taken = client(state, connector, node)?.take(TakeDigestRequest { shard: shard.0 }).await;
    taken.map(|taken| taken.get_ref().index).map_err(|status| match kind_of_status(&status) {
        ErrorKind::NotLeader => anyhow!("node {node} does not lead"),
        _ => anyhow!("{}", status.message()),
    })
}

async fn get(
    state: &ControlState,
    connector: &Connector,
    shard: ShardId,
    node: NodeId,
    index: u64,
) -> DigestResponse {
    let mut client = client(state, connector, node)?;
    let response = client.get(GetDigestRequest { shard: shard.0, index });
    let response = tokio::time::timeout(DIGEST_TIMEOUT, response).await;
    let response = response.map_err(|_| anyhow!("no answer within {DIGEST_TIMEOUT:?}"))?;
    response.map(tonic::Response::into_inner).map_err(|status| anyhow!("{}", status.message()))
}

fn name(state: &ControlState, node: NodeId) -> String {
    state.members.get(&node).map_or_else(|| node.to_string(), |member| member.name.clone())
}

fn row(
    state: &ControlState,
    shard: ShardId,
    index: u64,
    node: NodeId,
    reported: &DigestResponse,
) -> Vec<String> {
    let mut row = vec![shard.to_string(), index.to_string(), name(state, node)];
    match reported {
        Ok(digest) => {
            let hash: String = digest.hash.iter().map(|byte| format!("{byte:02x}")).collect();
            row.extend([digest.series.to_string(), digest.samples.to_string(), hash]);
        }
        Err(error) => row.extend([String::new(), String::new(), service::chain(&**error)]),
    }
    row
}
