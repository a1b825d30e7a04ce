//! `norn bucket ls`: lists the blocks.

use std::io::Write;

use model::{BlockMeta, TimestampMs};
use serde::Serialize;

use super::source::{BlockStore, FoundBlock};
use super::table::{TextTable, bytes_per_sample, resolution, time};
use super::{EarlyStop, print_json};
use crate::cli::{LsFlags, OutputFormat};

/// One block in JSON output; numbers are absent if the block's metadata cannot be read.
#[derive(Serialize)]
struct ListedBlock {
    block: String,
    state: String,
    #[serde(flatten)]
    metadata: Option<BlockMetadata>,
}

#[derive(Serialize)]
struct BlockMetadata {
    shard: u32,
    level: u8,
    resolution_ms: i64,
    start_ms: TimestampMs,
    end_ms: TimestampMs,
    series: u64,
    samples: u64,
    bytes: u64,
    bytes_per_sample: Option<f64>,
}

impl ListedBlock {
    fn new(found: &FoundBlock) -> Self {
        let metadata = found.meta.as_ref().map(|meta| BlockMetadata {
            shard: meta.shard.0,
            level: meta.level,
            resolution_ms: meta.resolution_ms,
            start_ms: meta.range.start,
            end_ms: meta.range.end,
            series: meta.series,
            samples: meta.samples,
            bytes: bytes(meta),
            bytes_per_sample: (meta.samples > 0).then(|| bytes(meta) as f64 / meta.samples as f64),
        });
        Self { block: found.id.to_string(), state: found.state.clone(), metadata }
    }
}

fn bytes(meta: &BlockMeta) -> u64 {
    meta.series_object.size_bytes + meta.chunks_object.size_bytes
}

pub(super) async fn run(flags: &LsFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let mut blocks = BlockStore::open(&flags.source).await?.blocks().await?;
    let order = |found: &FoundBlock| found.meta.as_ref().map(|meta| (meta.range, meta.shard, meta.level));
    blocks.sort_by_key(|found| (order(found), found.id));
    if flags.output == OutputFormat::Json {
        return print_json(out, &blocks.iter().map(ListedBlock::new).collect::<Vec<_>>());
    }
    let mut table = TextTable::new(&[
        "BLOCK", "SHARD", "LEVEL", "RES", "FROM", "UNTIL", "SERIES", "SAMPLES", "BYTES", "B/SAMPLE", "STATE",
    ]);
    let mut total = (0, 0, 0);
    for FoundBlock { id, meta, state } in &blocks {
        let Some(meta) = meta else {
            let unknown = std::iter::repeat_n(String::new(), 9);
            table.row([id.to_string()].into_iter().chain(unknown).chain([state.clone()]));
            continue;
        };
        total = (total.0 + meta.series, total.1 + meta.samples, total.2 + bytes(meta));
        table.row([
            id.to_string(),
            meta.shard.to_string(),
            meta.level.to_string(),
            resolution(meta.resolution_ms),
            time(meta.range.start),
            time(meta.range.end),
            meta.series.to_string(),
            meta.samples.to_string(),
            bytes(meta).to_string(),
            bytes_per_sample(bytes(meta), meta.samples),
            state.clone(),
        ]);
    }
    table.print(out)?;
    let (series, samples, bytes) = total;
    let mean = bytes_per_sample(bytes, samples);
    let mean = if mean.is_empty() { mean } else { format!(", {mean} B/sample") };
    writeln!(out, "{} blocks, {series} series, {samples} samples, {bytes} bytes{mean}", blocks.len())?;
    Ok(())
}
