//! Turns samples into a batch, in which a series that its shard knows is only a reference.

use batch::BatchBuilder;
use model::{MetricMetadata, ShardId, TimestampMs};

use crate::handle::{HandleExemplar, HandleSample, SeriesHandle};
use crate::start_zeros::StartZeros;

/// Encodes a batch; also returns the handles whose labels it declares, in order.
pub(crate) fn encode(
    shard: ShardId,
    begun_ms: TimestampMs,
    zeros: Option<&StartZeros>,
    samples: &[&HandleSample],
    exemplars: &[&HandleExemplar],
    metadata: &[&MetricMetadata],
) -> (bytes::Bytes, Vec<SeriesHandle>) {
    let mut builder = BatchBuilder::with_capacity(samples.len());
    let mut declared: Vec<SeriesHandle> = Vec::new();
    for sample in samples {
        match sample.series.reference_in(shard) {
            Some(reference) => builder.push_ref(reference, sample.time_ms, sample.value),
            None => {
                // Samples of one series are adjacent, so checking the last declaration is enough.
                let index = match declared.last() {
                    Some(last) if last.is_same(&sample.series) => declared.len() as u32 - 1,
                    _ => {
                        declared.push(sample.series.clone());
                        builder.declare(&sample.series.labels())
                    }
                };
                builder.push_declared(index, sample.time_ms, sample.value);
            }
        }
        let Some(wide) = &sample.wide else { continue };
        builder.with_sender(wide.sender);
        if wide.is_delta {
            // The shard may add a sample just after the start, and must hold none from before its split.
            builder.widen_last_as_delta(
                wide.start_ms.max(begun_ms.saturating_sub(1)),
                wide.origin,
                wide.histogram.as_deref(),
            );
        } else if zeros.is_some_and(|zeros| zeros.applies_to(sample)) {
            builder.widen_last_from_zero(wide.start_ms, wide.histogram.as_deref());
        } else {
            builder.widen_last(wide.start_ms, wide.histogram.as_deref());
        }
    }
    exemplars.iter().for_each(|of| builder.push_exemplar(&of.series.labels(), &of.exemplar));
    metadata.iter().for_each(|entry| builder.push_metadata(entry));
    (builder.finish(), declared)
}
