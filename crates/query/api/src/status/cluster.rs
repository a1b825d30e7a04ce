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

use model::{BlockId, TimestampMs};
use serde::Serialize;

use crate::ApiError;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::sources::BlockStatus;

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
    Ok(ApiResponse::from_data(weight, status).with_notices(warnings, Vec::new()))
}

/// Returns how much of each series limit is used.
pub(crate) async fn limits(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let values_max = parse_number(&params, "limit", 1, VALUES_MAX, VALUES_DEFAULT)?;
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
    Ok(ApiResponse::from_data(weight, limits)
        .with_notices(warnings, Vec::new())
        .with_warning(api.cluster.describe_outdated_state()))
}

/// Returns a page of the catalogue for `/api/v1/status/blocks`.
pub(crate) async fn blocks(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let limit = parse_number(&params, "limit", 1, BLOCKS_MAX, BLOCKS_DEFAULT)?;
    let offset = parse_number(&params, "offset", 0, usize::MAX, 0)?;
    let list_blocks = api.cluster.blocks(offset, limit)?;
    // Sorting is part of the writing, which runs off the async threads for large responses.
    Ok(ApiResponse::new(BLOCKS_MAX * ELEMENTS_PER_ENTRY, move |json| {
        let page = list_blocks();
        let blocks = page.blocks.iter().map(BlockJson::new).collect();
        json.serialize(&BlocksPageJson { total: page.total, offset, blocks });
    })
    .with_warning(api.cluster.describe_outdated_state()))
}

/// `/api/v1/status/tsdb/blocks`: the newest blocks that queries read, in Prometheus's format.
pub(crate) async fn tsdb_blocks(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let list_blocks = api.cluster.blocks(0, BLOCKS_MAX)?;
    Ok(ApiResponse::new(BLOCKS_MAX * ELEMENTS_PER_ENTRY, move |json| {
        let mut page = list_blocks();
        page.blocks.retain(|block| block.tombstoned.is_none());
        json.serialize(&TsdbBlocksJson { blocks: page.blocks.iter().map(TsdbBlockJson::new).collect() });
    })
    .with_warning(api.cluster.describe_outdated_state()))
}

fn parse_number(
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

#[derive(Serialize)]
struct BlocksPageJson<'a> {
    total: usize,
    offset: usize,
    blocks: Vec<BlockJson<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BlockJson<'a> {
    id: BlockId,
    shard: u32,
    level: u8,
    resolution: i64,
    min_time: TimestampMs,
    max_time: TimestampMs,
    series: u64,
    samples: u64,
    series_bytes: u64,
    chunks_bytes: u64,
    key: &'a str,
    parents: &'a [BlockId],
    deletes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    tombstoned: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    set_aside: Option<&'a str>,
}

impl<'a> BlockJson<'a> {
    fn new(block: &'a BlockStatus) -> Self {
        let meta = &block.meta;
        Self {
            id: meta.id,
            shard: meta.shard.0,
            level: meta.level,
            resolution: meta.resolution_ms,
            min_time: meta.range.start,
            max_time: meta.range.end,
            series: meta.series,
            samples: meta.samples,
            series_bytes: meta.series_object.size_bytes,
            chunks_bytes: meta.chunks_object.size_bytes,
            key: &meta.chunks_object.key,
            parents: &meta.parents,
            deletes: block.deletes,
            tombstoned: block.tombstoned.as_deref(),
            set_aside: block.quarantined.as_deref(),
        }
    }
}

#[derive(Serialize)]
struct TsdbBlocksJson {
    blocks: Vec<TsdbBlockJson>,
}

/// A block as Prometheus describes it in `meta.json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TsdbBlockJson {
    ulid: BlockId,
    min_time: TimestampMs,
    max_time: TimestampMs,
    stats: TsdbBlockStats,
    compaction: TsdbCompaction,
    version: u8,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TsdbBlockStats {
    num_samples: u64,
    num_series: u64,
    num_tombstones: usize,
}

#[derive(Serialize)]
struct TsdbCompaction {
    level: u8,
}

impl TsdbBlockJson {
    fn new(block: &BlockStatus) -> Self {
        let meta = &block.meta;
        Self {
            ulid: meta.id,
            min_time: meta.range.start,
            max_time: meta.range.end,
            stats: TsdbBlockStats {
                num_samples: meta.samples,
                num_series: meta.series,
                num_tombstones: block.deletes,
            },
            // Prometheus counts from 1.
            compaction: TsdbCompaction { level: meta.level + 1 },
            version: 1,
        }
    }
}
