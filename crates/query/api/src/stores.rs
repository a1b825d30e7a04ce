//! `/api/v1/stores`, which lists data sources as Thanos's querier does: each ingester under `receive`, the
//! blocks in object storage as one entry under `store`, each other cluster under `query`.
//!
//! Source: Thanos `pkg/api/query/v1.go` and `pkg/query/endpointset.go`, `EndpointStatus`.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TimestampMs;

use crate::ApiError;
use crate::endpoint::{ApiResponse, INLINE_WEIGHT_MAX};
use crate::json_writer::{JsonWriter, Members};
use crate::params::Params;
use crate::query_api::QueryApi;
use crate::sources::{ClusterStatus, OtherCluster};
use crate::targets::rfc3339;

struct Store<'a> {
    name: &'a str,
    /// Why the store is unhealthy, if it is.
    error: Option<&'a str>,
    labels: Vec<&'a BTreeMap<String, String>>,
    min_ms: TimestampMs,
    max_ms: TimestampMs,
    /// For other clusters: the fields that Thanos lacks, and the time, ms.
    other: Option<(&'a OtherCluster, TimestampMs)>,
}

pub(crate) async fn stores(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let status = api.cluster.cluster().await?;
    let now_ms = api.queries.now_ms();
    let checked = rfc3339(now_ms);
    // Sorts all blocks, which is not for async threads.
    Ok(ApiResponse::new(INLINE_WEIGHT_MAX + 1, move |json| {
        let mut blocks = api.cluster.blocks(0, usize::MAX).blocks;
        blocks.retain(|block| block.tombstoned.is_none());
        let own = || vec![&status.external_labels];
        let ranges = || blocks.iter().map(|block| &block.meta.range);
        let bounds = ranges().map(|range| range.start).min().zip(ranges().map(|range| range.end).max());
        let bucket = bounds.map(|(min_ms, max_ms)| Store {
            name: "object storage",
            error: None,
            labels: own(),
            min_ms,
            max_ms,
            other: None,
        });
        let ingesters: Vec<Store<'_>> = ingesters(&status).collect();
        let others = api.cluster.others();
        let others: Vec<Store<'_>> = others.iter().map(|cluster| other(cluster, now_ms)).collect();
        let write = |json: &mut JsonWriter, store: &Store<'_>| write(json, store, &checked);
        json.object(|json| {
            json.member("receive").array(&ingesters, write);
            json.member("store").array(bucket.as_slice(), write);
            if !others.is_empty() {
                json.member("query").array(&others, write);
            }
        });
    }))
}

fn ingesters(status: &ClusterStatus) -> impl Iterator<Item = Store<'_>> {
    // Heads begin where blocks end.
    let begins = status.shards.iter().map(|shard| shard.published_until_ms.unwrap_or(TimestampMs::ZERO));
    let min_ms = begins.min().unwrap_or(TimestampMs::ZERO);
    let members = status.members.iter().filter(|member| member.role == "ingester");
    members.map(move |member| Store {
        name: &member.grpc_address,
        error: (!member.live).then_some("its lease ran out"),
        labels: vec![&status.external_labels],
        min_ms,
        max_ms: TimestampMs::MAX,
        other: None,
    })
}

fn other(cluster: &OtherCluster, now_ms: TimestampMs) -> Store<'_> {
    Store {
        name: &cluster.name,
        error: Some(cluster.error.as_str()).filter(|error| !error.is_empty()),
        labels: cluster.clusters.iter().map(|read| &read.labels).collect(),
        min_ms: cluster
            .clusters
            .iter()
            .map(|read| read.start_ms)
            .min()
            .flatten()
            .unwrap_or(TimestampMs::ZERO),
        max_ms: TimestampMs::MAX,
        other: Some((cluster, now_ms)),
    }
}

fn write(json: &mut JsonWriter, store: &Store<'_>, checked: &str) {
    json.object(|json| {
        json.text("name", store.name);
        json.text("lastCheck", checked);
        match store.error {
            Some(error) => json.text("lastError", error),
            None => json.member("lastError").raw("null"),
        }
        json.member("labelSets").array(&store.labels, |json, labels| {
            json.text_map(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        });
        json.member("minTime").integer(store.min_ms.0);
        json.member("maxTime").integer(store.max_ms.0);
        if let Some((other, now_ms)) = store.other {
            write_other(json, other, now_ms);
        }
    });
}

/// Writes the fields that Thanos lacks.
fn write_other(json: &mut Members<'_>, other: &OtherCluster, now_ms: TimestampMs) {
    if let Some(silent_for) = other.silent_for {
        let seen_ms = now_ms.saturating_sub(silent_for.as_millis() as i64);
        json.text("lastSeen", &rfc3339(seen_ms));
    }
    if let Some(round_trip) = other.round_trip {
        json.seconds("roundTripSeconds", round_trip);
    }
    if !other.release.is_empty() {
        json.text("release", &other.release);
    }
    json.member("clusters").array(&other.clusters, |json, read| {
        json.object(|json| {
            json.text("name", &read.name);
            let labels = read.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            json.member("labels").text_map(labels);
            if let Some(start_ms) = read.start_ms {
                json.member("minTime").integer(start_ms.0);
            }
        });
    });
}
