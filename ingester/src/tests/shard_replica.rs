//! The real state machine of a shard, and the hashes of its state.
//!
//! Heads are hashed as readers see them, so the layout of their chunks and snapshots may change.

use std::io;
use std::path::Path;
use std::sync::Arc;

use cluster::ClusterSettings;
use head::{Head, HeadConfig};
use memory::QueryMemory;
use model::{Samples, TimeRange, TimestampMs};
use selection::ExternalLabels;

use super::hashes::PartHashes;
use crate::IngesterConfig;
use crate::shard::machine::{ShardMachine, SharedState};

/// Returns the empty state machine of a shard of this cluster.
pub(super) fn new_machine(settings: &ClusterSettings, chunks_dir: &Path) -> (ShardMachine, Arc<SharedState>) {
    let config = HeadConfig {
        out_of_order_window_ms: settings.out_of_order_window_ms,
        future_ms_max: IngesterConfig::FUTURE_MS_MAX,
        series_max: IngesterConfig::SERIES_MAX,
        exemplars_max: settings.exemplars_max.div_ceil(settings.shards),
    };
    let external = ExternalLabels::new(settings.bootstrap_labels());
    let chunks_dir = chunks_dir.to_owned();
    ShardMachine::new(config, settings.block_duration_ms, chunks_dir, external)
}

/// Adds the state of a shard to the hashes.
pub(super) fn hash_shard(shared: &SharedState, hashes: &mut PartHashes) {
    let head = shared.head.load();
    hash_series(&head, "series", "samples", hashes);
    hash_exemplars(&head, hashes);
    for metadata in head.metadata(None) {
        for text in [&metadata.family, metadata.metric_type.as_str(), &metadata.help, &metadata.unit] {
            hashes.add("metadata", text);
        }
    }
    if let Some(recent_deltas) = head.strict_state() {
        hashes.add("deltas", written(|out| recent_deltas.write(out)));
    }
    if head.has_senders() {
        hashes.add("senders", written(|out| head.write_senders(out)));
    }
    if let Some(sealed) = *shared.sealed.borrow() {
        let window = (sealed.range.start.0, sealed.range.end.0, sealed.cut_index, sealed.cut_at_ms.0);
        hashes.add("sealed", format!("{window:?}"));
    }
    hashes.add("limits", shared.limits.load().encode());
    hashes.add("handovers", written(|out| shared.handed_over.load().write(out)));

    let late = shared.late.borrow();
    hashes.add("late", written(|out| late.write(out)));
    for head in late.heads() {
        hash_series(head, "late", "late", hashes);
    }

    let positions = shared.positions.borrow();
    if !positions.0.is_empty() {
        hashes.add("positions", written(|out| positions.write(out)));
        hashes.add("positions", written(|out| positions.write_orders(out)));
        hashes.add("positions", written(|out| positions.write_skipped(out)));
        hashes.add("positions", written(|out| positions.write_urls(out)));
    }
}

/// Hashes a head's bounds and series, with the references by which later entries name them, and the samples that are not deleted.
fn hash_series(head: &Head, series_part: &'static str, samples_part: &'static str, hashes: &mut PartHashes) {
    let from_ms = head.dropped_until_ms();
    let bounds = (from_ms.0, head.published_until_ms().0, head.sealed_until_ms().0);
    hashes.add(series_part, format!("{bounds:?} {} {}", head.stats().series, head.counted_series()));
    for series in head.select(&[], TimeRange::ALL, from_ms, usize::MAX).expect("the head is readable") {
        let reference = head.refs_of(std::slice::from_ref(&series.labels))[0].expect("it was selected");
        hashes.add(series_part, series.labels.as_bytes());
        hashes.add(series_part, reference.0.to_le_bytes());
        let mut samples = Samples::default();
        chunk::read_merged(&series.chunks, from_ms, TimestampMs::MAX, &mut samples).expect("whole chunks");
        hashes.add(samples_part, encode_samples(&samples));
    }
}

fn encode_samples(samples: &Samples) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (at, (time_ms, value)) in samples.timestamps.iter().zip(&samples.floats).enumerate() {
        let start_ms = samples.start_timestamps.get(at).unwrap_or(&TimestampMs::ZERO);
        bytes.extend([time_ms.0.to_le_bytes(), value.to_le_bytes(), start_ms.0.to_le_bytes()].as_flattened());
    }
    for (at, _) in &samples.histograms {
        // The encoding is a function of the histogram.
        let at = *at as usize;
        bytes.extend_from_slice(&chunk::encode_run(samples, at..at + 1).data);
    }
    bytes
}

fn hash_exemplars(head: &Head, hashes: &mut PartHashes) {
    let found = head.exemplars(&[Vec::new()], TimeRange::ALL, &mut QueryMemory::unlimited().empty());
    for series in found.expect("there is no limit") {
        hashes.add("exemplars", series.labels.as_bytes());
        for exemplar in series.exemplars {
            hashes.add("exemplars", exemplar.labels.as_bytes());
            hashes.add("exemplars", exemplar.time_ms.0.to_le_bytes());
            hashes.add("exemplars", exemplar.value.to_le_bytes());
        }
    }
}

fn written(write: impl FnOnce(&mut Vec<u8>) -> io::Result<()>) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes).expect("memory takes everything");
    bytes
}
