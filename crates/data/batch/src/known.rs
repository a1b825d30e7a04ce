//! Replaces labels with refs for the series that a shard already knows, so that the labels need not pass through the
//! shard's log.

use bytes::Bytes;
use model::SeriesRef;

use crate::{AppendBatch, BatchBuilder, BatchOutcome, SeriesSlot};

/// For each series that a batch declares, its ref if the shard has it already.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownRefs(pub Vec<Option<SeriesRef>>);

impl KnownRefs {
    /// Returns the batch that declares only the other series. Its samples keep their positions.
    ///
    /// # Panics
    /// If these refs are of a batch that declares fewer series.
    pub fn shorten(&self, batch: &AppendBatch) -> Bytes {
        let mut builder = BatchBuilder::with_capacity(batch.samples().len());
        let slot = |(known, labels): (&Option<SeriesRef>, _)| {
            known.map_or_else(|| SeriesSlot::Declared(builder.declare(labels)), SeriesSlot::Ref)
        };
        let slots: Vec<SeriesSlot> = self.0.iter().zip(batch.declared()).map(slot).collect();
        let mut wide = batch.wide().iter().peekable();
        for (position, sample) in (0..).zip(batch.samples()) {
            let series = match sample.series {
                SeriesSlot::Declared(index) => slots[index as usize],
                by_ref @ SeriesSlot::Ref(_) => by_ref,
            };
            match series {
                SeriesSlot::Ref(series) => builder.push_ref(series, sample.time_ms, sample.value),
                SeriesSlot::Declared(index) => builder.push_declared(index, sample.time_ms, sample.value),
            }
            if let Some(wide) = wide.next_if(|wide| wide.position == position) {
                builder.widen_last_like(wide);
            }
        }
        batch.exemplars().iter().for_each(|of| builder.push_exemplar(&of.series, &of.exemplar));
        batch.metadata().iter().for_each(|entry| builder.push_metadata(entry));
        builder.finish()
    }

    /// Turns the outcome of the shortened batch into that of the original.
    pub fn restore(self, outcome: &mut BatchOutcome) {
        let mut added = std::mem::take(&mut outcome.declared_refs).into_iter();
        outcome.declared_refs = self.0.into_iter().map(|known| known.or_else(|| added.next()?)).collect();
    }
}

#[cfg(test)]
mod tests {
    use model::{Exemplar, LabelSet, TimestampMs};

    use super::*;

    fn labels(name: &str) -> LabelSet {
        LabelSet::from_pairs([("__name__", name)])
    }

    /// Returns a batch with samples of `a`, `b`, ref 1 and `c`; the given series are named by their refs.
    fn batch(refs: [Option<u64>; 3]) -> Bytes {
        let mut builder = BatchBuilder::new();
        for (name, known) in ["a", "b", "c"].into_iter().zip(refs) {
            match known {
                Some(series) => builder.push_ref(SeriesRef(series), TimestampMs(5), 2.0),
                None => {
                    let index = builder.declare(&labels(name));
                    builder.push_declared(index, TimestampMs(5), 2.0);
                }
            }
            if name == "b" {
                builder.widen_last_as_delta(
                    TimestampMs(3),
                    Some(crate::DeltaOrigin { hash: 7, is_movable: true, repeats_total: false }),
                    None,
                );
                builder.push_ref(SeriesRef(1), TimestampMs(6), 7.0);
            }
        }
        let exemplar = Exemplar { labels: labels("trace"), value: 1.0, time_ms: TimestampMs(5) };
        builder.push_exemplar(&labels("b"), &exemplar);
        builder.finish()
    }

    #[test]
    fn known_series_go_by_ref_and_the_writer_learns_all_refs() {
        let refs = [None, Some(8), None];
        let known = KnownRefs(refs.map(|known| known.map(SeriesRef)).to_vec());
        assert_eq!(known.shorten(&AppendBatch::decode(&batch([None; 3])).unwrap()), batch(refs));
        let mut outcome =
            BatchOutcome { declared_refs: vec![None, Some(SeriesRef(9))], ..BatchOutcome::default() };
        known.restore(&mut outcome);
        assert_eq!(outcome.declared_refs, [None, Some(SeriesRef(8)), Some(SeriesRef(9))]);
    }
}
