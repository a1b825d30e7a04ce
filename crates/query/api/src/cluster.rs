//! `/api/v1/status/cluster` and `/api/v1/status/blocks` (specific to Norn): members, shards with their
//! replicas, jobs; and the catalogue of blocks.
//!
//! `cluster` takes no parameters and returns `name`, `externalLabels`, `version` (of the control state), `level` (what
//! members may write), `nextLevel` (why it is not higher, where a higher one is to come), `members`, `control`
//! (replicas of the control group), `shards` and `jobs`. `release` and `level` of a member are there once the control
//! group's leader knows them. A replica that did not answer has only `node`, `name`, `live` and `leaving`, and a
//! warning names it. `blocks` takes `limit` (1 to 10,000, default 1,000) and `offset`; it returns `total` and `blocks`,
//! latest end first. Times are ms since the epoch. `cluster` has `lacksRedundancy` if the loss of one ingester would stop it.
//!
//! `/api/v1/status/limits` takes `limit` (1 to 1,000, default 100). It returns `label`, `series` and `limit` of all
//! series, `totalReached` (in any shard), `fullIngesters`, and `values` of the label, those with the most series first:
//! `value`, `series`, `limit`, `refuses` (new ones, by any limit), `grown` in `grownSeconds`, `metrics` (estimated) and
//! `labels` (of the first metric, those with the most values first). A limit of 0 means no limit.

use std::sync::Arc;

use crate::ApiError;
use crate::endpoint::ApiResponse;
use crate::json_writer::{JsonWriter, Members};
use crate::params::Params;
use crate::query_api::QueryApi;
use crate::sources::{BlockStatus, ClusterStatus, ReplicaStatus, SeriesLimits};

/// Default number of blocks per response.
const BLOCKS_DEFAULT: usize = 1000;
/// Maximum number of blocks per response.
const BLOCKS_MAX: usize = 10_000;
/// Default number of values of the limited label per response.
const VALUES_DEFAULT: usize = 100;
/// Maximum number of values per response.
const VALUES_MAX: usize = 1000;
/// Among how many of the largest values those of a tenant are looked for.
const OWN_VALUES_SEARCHED_MAX: usize = 10_000;
/// About how many JSON elements a member, a replica or a block has.
const ELEMENTS_PER_ENTRY: usize = 12;

/// Returns the members, shards and jobs for `/api/v1/status/cluster`.
pub(crate) async fn cluster(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let mut status = api.cluster.cluster().await?;
    let warnings = std::mem::take(&mut status.warnings);
    let replicas: usize = status.shards.iter().map(|shard| 1 + shard.replicas.len()).sum();
    let weight = (status.members.len() + replicas + status.jobs.len()) * ELEMENTS_PER_ENTRY;
    let write = move |json: &mut JsonWriter| write_cluster(json, &status);
    Ok(ApiResponse::new(weight, write).with_notices(warnings, Vec::new()))
}

/// Returns how much of each series limit is used.
pub(crate) async fn limits(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let values_max = number(&params, "limit", 1, VALUES_MAX, VALUES_DEFAULT)?;
    let mut limits = match params.caller.own().limited() {
        None => api.cluster.limits(values_max).await?,
        Some(own) => {
            let mut limits = api.cluster.limits(OWN_VALUES_SEARCHED_MAX).await?;
            limits.values.retain(|one| limits.label == own.label() && own.values().contains(&one.value));
            limits.series = limits.values.iter().map(|one| one.series).sum();
            limits.values.truncate(values_max);
            limits
        }
    };
    let warnings = std::mem::take(&mut limits.warnings);
    let weight = limits.values.len() * ELEMENTS_PER_ENTRY;
    let write = move |json: &mut JsonWriter| write_limits(json, &limits);
    Ok(ApiResponse::new(weight, write).with_notices(warnings, Vec::new()))
}

/// Returns a page of the catalogue for `/api/v1/status/blocks`.
pub(crate) async fn blocks(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let limit = number(&params, "limit", 1, BLOCKS_MAX, BLOCKS_DEFAULT)?;
    let offset = number(&params, "offset", 0, usize::MAX, 0)?;
    // Sorting is part of the writing, which runs off the async threads for large responses.
    Ok(ApiResponse::new(BLOCKS_MAX * ELEMENTS_PER_ENTRY, move |json| {
        let page = api.cluster.blocks(offset, limit);
        json.object(|json| {
            json.count("total", page.total);
            json.count("offset", offset);
            json.member("blocks")
                .array(&page.blocks, |json, block| json.object(|json| write_block(json, block)));
        });
    }))
}

/// `/api/v1/status/tsdb/blocks`: the newest blocks that queries read, in Prometheus's format.
pub(crate) async fn tsdb_blocks(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    Ok(ApiResponse::new(BLOCKS_MAX * ELEMENTS_PER_ENTRY, move |json| {
        let mut page = api.cluster.blocks(0, BLOCKS_MAX);
        page.blocks.retain(|block| block.tombstoned.is_none());
        json.object(|json| json.member("blocks").array(&page.blocks, write_tsdb_block));
    }))
}

fn write_tsdb_block(json: &mut JsonWriter, block: &BlockStatus) {
    let meta = &block.meta;
    json.object(|json| {
        json.text("ulid", &meta.id.to_string());
        json.member("minTime").integer(meta.range.start.0);
        json.member("maxTime").integer(meta.range.end.0);
        json.member("stats").object(|json| {
            json.count("numSamples", meta.samples);
            json.count("numSeries", meta.series);
            json.count("numTombstones", block.deletes);
        });
        json.member("compaction").object(|json| {
            // Prometheus counts from 1.
            json.count("level", meta.level + 1);
        });
        json.count("version", 1);
    });
}

fn number(
    params: &Params,
    name: &'static str,
    min: usize,
    max: usize,
    default: usize,
) -> Result<usize, ApiError> {
    let text = params.get(name);
    if text.is_empty() {
        return Ok(default);
    }
    let number = text.parse::<usize>().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| ApiError::parameter(name, format!("{text:?} is not a number of {min} to {max}")))
}

fn write_cluster(json: &mut JsonWriter, status: &ClusterStatus) {
    json.object(|json| {
        json.text("name", &status.name);
        let labels = status.external_labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        json.member("externalLabels").text_map(labels);
        json.count("version", status.version);
        json.count("level", status.level);
        if !status.next_level.is_empty() {
            json.text("nextLevel", &status.next_level);
        }
        if status.lacks_redundancy {
            json.member("lacksRedundancy").boolean(true);
        }
        json.member("members").array(&status.members, |json, member| {
            json.object(|json| {
                json.count("node", member.node);
                json.text("name", &member.name);
                json.text("role", &member.role);
                json.text("zone", &member.zone);
                json.member("live").boolean(member.live);
                json.member("draining").boolean(member.draining);
                json.text("grpcAddress", &member.grpc_address);
                json.text("httpAddress", &member.http_address);
                if let Some((release, level)) = &member.software {
                    json.text("release", release);
                    json.count("level", *level);
                }
                if let Some(health) = &member.health {
                    write_health(json.member("health"), health);
                }
            });
        });
        json.member("control").array(&status.control, write_replica);
        json.member("shards").array(&status.shards, |json, shard| {
            json.object(|json| {
                json.count("shard", shard.shard);
                json.count("slots", shard.slots);
                if let Some(until_ms) = shard.published_until_ms {
                    json.count("publishedUntil", until_ms.0);
                }
                json.count("blocks", shard.blocks);
                json.count("blockBytes", shard.block_bytes);
                json.member("settled").boolean(shard.settled);
                json.member("replicas").array(&shard.replicas, write_replica);
            });
        });
        json.member("jobs").array(&status.jobs, |json, job| {
            json.object(|json| {
                json.text("id", &job.id);
                json.text("holder", &job.holder);
                json.text("kind", if job.downsamples { "downsample" } else { "merge" });
                json.count("inputs", job.inputs);
                json.count("level", job.level);
            });
        });
    });
}

fn write_limits(json: &mut JsonWriter, limits: &SeriesLimits) {
    json.object(|json| {
        json.text("label", &limits.label);
        json.count("series", limits.series);
        json.count("limit", limits.limit);
        json.member("totalReached").boolean(limits.is_total_reached);
        json.member("fullIngesters").texts(&limits.full_ingesters);
        json.member("values").array(&limits.values, |json, value| {
            json.object(|json| {
                json.text("value", &value.value);
                json.count("series", value.series);
                json.count("limit", value.limit);
                json.member("refuses").boolean(value.refuses);
                json.member("grown").integer(value.grown);
                json.count("grownSeconds", value.grown_seconds);
                json.member("metrics").array(&value.metrics, |json, (name, series)| {
                    json.object(|json| {
                        json.text("name", name);
                        json.count("value", *series);
                    });
                });
                json.member("labels").texts(&value.labels);
            });
        });
    });
}

fn write_health(json: &mut JsonWriter, health: &crate::IngesterHealth) {
    json.object(|json| {
        json.seconds("fsyncSeconds", health.fsync);
        json.member("peers").array(&health.round_trips, |json, (name, round_trip)| {
            json.object(|json| {
                json.text("name", name);
                if let Some(round_trip) = round_trip {
                    json.seconds("roundTripSeconds", *round_trip);
                }
            });
        });
        json.member("problems").texts(&health.problems);
    });
}

fn write_replica(json: &mut JsonWriter, replica: &ReplicaStatus) {
    json.object(|json| {
        json.count("node", replica.node);
        json.text("name", &replica.name);
        json.member("live").boolean(replica.live);
        json.member("leaving").boolean(replica.leaving);
        let Some(raft) = &replica.raft else { return };
        json.text("state", &raft.state);
        json.count("term", raft.term);
        json.count("leader", raft.leader);
        json.count("lastLogIndex", raft.last_log_index);
        json.count("appliedIndex", raft.applied_index);
        json.count("series", raft.series);
        json.count("samples", raft.samples);
        if !raft.reason.is_empty() {
            json.text("reason", &raft.reason);
        }
    });
}

fn write_block(json: &mut Members<'_>, block: &BlockStatus) {
    let meta = &block.meta;
    json.text("id", &meta.id.to_string());
    json.count("shard", meta.shard.0);
    json.count("level", meta.level);
    json.member("resolution").integer(meta.resolution_ms);
    json.member("minTime").integer(meta.range.start.0);
    json.member("maxTime").integer(meta.range.end.0);
    json.count("series", meta.series);
    json.count("samples", meta.samples);
    json.count("seriesBytes", meta.series_object.size_bytes);
    json.count("chunksBytes", meta.chunks_object.size_bytes);
    json.text("key", &meta.chunks_object.key);
    json.member("parents").array(&meta.parents, |json, parent| json.text(&parent.to_string()));
    json.count("deletes", block.deletes);
    for (name, reason) in [("tombstoned", &block.tombstoned), ("setAside", &block.quarantined)] {
        if let Some(reason) = reason {
            json.text(name, reason);
        }
    }
}
