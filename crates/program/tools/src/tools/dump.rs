//! `norn block dump`: prints the samples of one block.
//!
//! Only one metric at a time is in memory, however large the block is. For a downsampled block, the last sample of each interval is
//! printed.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use block::{BlockReader, BlockSeries, ObjectStoreConfig, ObjectStoreReader};
use model::float::format_plain;
use model::labels::METRIC_NAME;
use model::{BlockId, BlockMeta, Matcher, Samples, TimeRange, TimestampMs};
use sample_table::histogram_value;
use serde_json::{Value, json};
use server::fatal::FatalError;

use super::EarlyStop;
use super::source::BlockStore;
use crate::cli::{DumpFlags, OutputFormat};

const SERIES_FILE: &str = "series.parquet";
const CHUNKS_FILE: &str = "chunks.parquet";

pub(super) async fn run(flags: &DumpFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let matchers = match &flags.selector {
        Some(selector) => promql::parse_selector(selector)
            .map_err(|error| FatalError::usage(format!("--match {selector:?}: {error}")))?,
        None => Vec::new(),
    };
    let block = open(flags).await?;
    let mut left = if flags.limit == 0 { usize::MAX } else { flags.limit };
    let names = block.label_values(METRIC_NAME, std::slice::from_ref(&matchers), &TimeRange::ALL)?;
    // Series without a name come first.
    for metric in [""].into_iter().chain(names.iter()) {
        let named = Matcher::equal(METRIC_NAME, metric);
        let matchers: Vec<Matcher> = matchers.iter().cloned().chain([named]).collect();
        for series in block.select(&matchers, TimeRange::ALL, usize::MAX).await?.iter().take(left) {
            print_series(series, flags.output, out)?;
            left -= 1;
        }
        if left == 0 {
            break;
        }
    }
    Ok(())
}

/// Opens a block by its name or by its files.
async fn open(flags: &DumpFlags) -> Result<BlockReader, EarlyStop> {
    if let Ok(id) = flags.block.parse::<BlockId>() {
        let source = BlockStore::open(&flags.source).await?;
        return Ok(read(source.reader()?, source.block(id).await?).await?);
    }
    let given = Path::new(&flags.block);
    let dir = if given.is_dir() { given } else { given.parent().unwrap_or(given) };
    let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
    let size = std::fs::metadata(dir.join(SERIES_FILE)).map_err(|error| {
        let path = dir.join(SERIES_FILE);
        FatalError::usage(format!(
            "{}: {error}: give a block's id, one of its files, or their directory",
            path.display()
        ))
    })?;
    let dir = dir.canonicalize().map_err(|error| FatalError::usage(format!("{}: {error}", dir.display())))?;
    let store = block::open_store(&ObjectStoreConfig::Local { dir })?;
    let reader = Arc::new(ObjectStoreReader::new(store));
    let meta = block::describe(&*reader, SERIES_FILE, CHUNKS_FILE, size.len()).await?;
    Ok(read(reader, meta).await?)
}

/// Opens a block; metadata read from the block itself has no checksum of `series.parquet`.
async fn read(reader: Arc<ObjectStoreReader>, mut meta: BlockMeta) -> Result<BlockReader, block::BlockError> {
    if meta.series_object.crc32c == 0 {
        block::sum_up(&*reader, &mut meta).await?;
    }
    BlockReader::open(reader, meta).await
}

fn print_series(series: &BlockSeries, output: OutputFormat, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let mut samples = Samples::default();
    chunk::read_merged(&series.chunks, TimestampMs::MIN, TimestampMs::MAX, &mut samples)
        .map_err(|error| FatalError::failed(format!("{}: {error}", series.labels)))?;
    let values = (0..samples.len()).map(|at| (samples.timestamps[at], value(&samples, at)));
    match output {
        OutputFormat::Table => {
            writeln!(out, "{}", series.labels)?;
            for (time_ms, value) in values {
                match value {
                    Value::String(text) => writeln!(out, "  {time_ms} {text}")?,
                    histogram => writeln!(out, "  {time_ms} {histogram}")?,
                }
            }
        }
        OutputFormat::Json => {
            let labels: serde_json::Map<String, Value> =
                series.labels.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
            let samples: Vec<Value> = values.map(|(time_ms, value)| json!([time_ms, value])).collect();
            writeln!(out, "{}", json!({ "labels": labels, "samples": samples }))?;
        }
    }
    Ok(())
}

/// Returns a float as text, since JSON has no NaN, or a histogram as an object; `stale` for a staleness marker.
fn value(samples: &Samples, at: usize) -> Value {
    match samples.histogram(at) {
        Some(histogram) if histogram.is_stale() => "stale".into(),
        Some(histogram) => histogram_value(histogram),
        None if model::is_stale(samples.floats[at]) => "stale".into(),
        None => format_plain(samples.floats[at]).into(),
    }
}
