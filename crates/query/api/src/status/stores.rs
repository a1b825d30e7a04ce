//! `/api/v1/stores`, which lists data sources as Thanos's querier does: each ingester under `receive`, the
//! blocks in object storage as one entry under `store`, each other cluster under `query`.
//!
//! Source: Thanos `pkg/api/query/v1.go` and `pkg/query/endpointset.go`, `EndpointStatus`.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TimestampMs;
use serde::Serialize;

use crate::ApiError;
use crate::encoding::as_json;
use crate::query_api::QueryApi;
use crate::request::endpoint::{ApiResponse, INLINE_WEIGHT_MAX};
use crate::request::params::Params;
use crate::sources::{BlockStatus, ClusterStatus, OtherCluster, ReadCluster};

#[derive(Serialize)]
struct StoresByKind<'a> {
    receive: Vec<Store<'a>>,
    store: Vec<Store<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    query: Vec<Store<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Store<'a> {
    name: &'a str,
    #[serde(serialize_with = "as_json::rfc3339")]
    last_check: TimestampMs,
    /// Why the store is unhealthy, if it is.
    last_error: Option<&'a str>,
    label_sets: Vec<&'a BTreeMap<String, String>>,
    min_time: TimestampMs,
    max_time: TimestampMs,
    #[serde(flatten)]
    details: Option<ClusterDetails<'a>>,
}

/// The fields of another cluster that Thanos lacks.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClusterDetails<'a> {
    #[serde(serialize_with = "as_json::rfc3339", skip_serializing_if = "Option::is_none")]
    last_seen: Option<TimestampMs>,
    #[serde(skip_serializing_if = "Option::is_none")]
    round_trip_seconds: Option<f64>,
    #[serde(skip_serializing_if = "as_json::is_default")]
    release: &'a str,
    clusters: &'a [ReadCluster],
}

pub(crate) async fn stores(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let status = api.cluster.cluster().await?;
    let now_ms = api.queries.now_ms();
    let list_blocks = api.cluster.blocks(0, usize::MAX)?;
    let warning = api.cluster.describe_outdated_state();
    // Sorts all blocks, which is not for async threads.
    Ok(ApiResponse::new(INLINE_WEIGHT_MAX + 1, move |json| {
        let mut blocks = list_blocks().blocks;
        blocks.retain(|block| block.tombstoned.is_none());
        let others = api.cluster.others();
        json.serialize(&StoresByKind {
            receive: describe_ingesters(&status, now_ms).collect(),
            store: describe_bucket(&status, &blocks, now_ms).into_iter().collect(),
            query: others.iter().map(|cluster| describe_cluster(cluster, now_ms)).collect(),
        });
    })
    .with_warning(warning))
}

fn describe_ingesters(status: &ClusterStatus, now_ms: TimestampMs) -> impl Iterator<Item = Store<'_>> {
    // Heads begin where blocks end.
    let starts = status.shards.iter().map(|shard| shard.published_until_ms.unwrap_or(TimestampMs::ZERO));
    let min_time = starts.min().unwrap_or(TimestampMs::ZERO);
    let members = status.members.iter().filter(|member| member.role == "ingester");
    members.map(move |member| Store {
        name: &member.grpc_address,
        last_check: now_ms,
        last_error: (!member.live).then_some("its lease ran out"),
        label_sets: vec![&status.external_labels],
        min_time,
        max_time: TimestampMs::MAX,
        details: None,
    })
}

/// Returns `None` if there are no blocks.
fn describe_bucket<'a>(
    status: &'a ClusterStatus,
    blocks: &[BlockStatus],
    now_ms: TimestampMs,
) -> Option<Store<'a>> {
    Some(Store {
        name: "object storage",
        last_check: now_ms,
        last_error: None,
        label_sets: vec![&status.external_labels],
        min_time: blocks.iter().map(|block| block.meta.range.start).min()?,
        max_time: blocks.iter().map(|block| block.meta.range.end).max()?,
        details: None,
    })
}

fn describe_cluster(cluster: &OtherCluster, now_ms: TimestampMs) -> Store<'_> {
    // One unknown start makes the earliest one unknown.
    let start_ms = cluster.clusters.iter().map(|read| read.start_ms).min().flatten();
    Store {
        name: &cluster.name,
        last_check: now_ms,
        last_error: Some(cluster.error.as_str()).filter(|error| !error.is_empty()),
        label_sets: cluster.clusters.iter().map(|read| &read.labels).collect(),
        min_time: start_ms.unwrap_or(TimestampMs::ZERO),
        max_time: TimestampMs::MAX,
        details: Some(ClusterDetails {
            last_seen: cluster.silent_for.map(|time| now_ms.saturating_sub(time.as_millis() as i64)),
            round_trip_seconds: cluster.round_trip.map(|time| time.as_secs_f64()),
            release: &cluster.release,
            clusters: &cluster.clusters,
        }),
    }
}
