//! Takes refused series and samples out of a batch before it reaches the log, and counts them in its outcome afterwards.
//!
//! So a leader can refuse by what only it knows, such as its memory, and apply stays deterministic.

use std::collections::HashSet;

use bytes::Bytes;
use model::LabelSet;

use crate::{AppendBatch, BatchBuilder, BatchOutcome, RefusalKind, SeriesSlot, WideSample};

/// What was taken out of a batch.
#[derive(Debug, Default)]
pub struct ScreenedBatch {
    /// For each series that the original declares, its index in the remaining batch.
    indexes: Vec<Option<u32>>,
    /// The original position of each remaining sample; in a reservation, of each remaining series.
    positions: Vec<u32>,
    /// The original positions of the others.
    refusals: Vec<(u32, RefusalKind)>,
    /// The exemplars of refused series.
    dropped_exemplars: u64,
    /// How many samples were left out as duplicates.
    duplicates: u64,
}

impl ScreenedBatch {
    /// Returns the batch without the declared series that have a refusal, with neither their samples nor their exemplars, and
    /// without the samples for which `refuse_wide` returns one.
    ///
    /// # Panics
    /// If `series_refusals` is shorter than the declared series.
    pub fn new(
        batch: &AppendBatch,
        series_refusals: &[Option<RefusalKind>],
        refuse_wide: impl Fn(&WideSample) -> Option<RefusalKind>,
    ) -> (Bytes, Self) {
        Self::take_out(batch, series_refusals, refuse_wide, &[])
    }

    /// Returns the batch without the samples at some ascending positions, which count as duplicates.
    pub fn without_duplicates(batch: &AppendBatch, positions: &[u32]) -> (Bytes, Self) {
        Self::take_out(batch, &vec![None; batch.declared().len()], |_| None, positions)
    }

    fn take_out(
        batch: &AppendBatch,
        series_refusals: &[Option<RefusalKind>],
        refuse_wide: impl Fn(&WideSample) -> Option<RefusalKind>,
        duplicates: &[u32],
    ) -> (Bytes, Self) {
        let mut builder = BatchBuilder::with_capacity(batch.samples().len() - duplicates.len());
        let mut screened = Self { duplicates: duplicates.len() as u64, ..Self::default() };
        let mut duplicates = duplicates.iter().peekable();
        let mut refused_series = HashSet::<&LabelSet>::new();
        for (index, labels) in batch.declared().iter().enumerate() {
            let refusal = series_refusals[index];
            screened.indexes.push(refusal.is_none().then(|| builder.declare(labels)));
            refused_series.extend(refusal.map(|_| labels));
            if batch.is_reservation() {
                screened.note(index as u32, refusal);
            }
        }
        let mut wide = batch.wide().iter().peekable();
        for (position, sample) in (0..).zip(batch.samples()) {
            let wide = wide.next_if(|wide| wide.position == position);
            if duplicates.next_if_eq(&&position).is_some() {
                continue;
            }
            let refusal = match sample.series {
                SeriesSlot::Declared(index) => series_refusals[index as usize],
                SeriesSlot::Ref(_) => None,
            };
            let refusal = refusal.or_else(|| refuse_wide(wide?));
            screened.note(position, refusal);
            if refusal.is_some() {
                continue;
            }
            match sample.series {
                SeriesSlot::Ref(series) => builder.push_ref(series, sample.time_ms, sample.value),
                SeriesSlot::Declared(index) => {
                    let index = screened.indexes[index as usize].expect("its series was not refused");
                    builder.push_declared(index, sample.time_ms, sample.value);
                }
            }
            if let Some(wide) = wide {
                builder.widen_last_like(wide);
            }
        }
        for of in batch.exemplars() {
            if refused_series.contains(&of.series) {
                screened.dropped_exemplars += 1;
            } else {
                builder.push_exemplar(&of.series, &of.exemplar);
            }
        }
        batch.metadata().iter().for_each(|entry| builder.push_metadata(entry));
        (if batch.is_reservation() { builder.finish_reservation() } else { builder.finish() }, screened)
    }

    fn note(&mut self, position: u32, refusal: Option<RefusalKind>) {
        match refusal {
            Some(kind) => self.refusals.push((position, kind)),
            None => self.positions.push(position),
        }
    }

    /// Turns the outcome of the remaining batch into that of the original.
    pub fn restore(&self, outcome: &mut BatchOutcome) {
        let refs = std::mem::take(&mut outcome.declared_refs);
        outcome.declared_refs = self.indexes.iter().map(|index| *refs.get((*index)? as usize)?).collect();
        outcome.duplicate += self.duplicates;
        outcome.dropped_exemplars += self.dropped_exemplars;
        let refusals = outcome.first_refusal.iter_mut().chain(&mut outcome.further_refusals);
        for position in outcome.unknown_samples.iter_mut().chain(refusals.map(|(position, _)| position)) {
            *position = self.positions[*position as usize];
        }
        let is_earlier =
            |(own, _): &(u32, RefusalKind)| outcome.first_refusal.is_some_and(|(first, _)| *own < first);
        if self.refusals.first().is_some_and(is_earlier) {
            outcome.further_refusals.extend(outcome.first_refusal.take());
            outcome.first_existing = None;
        }
        self.refusals.iter().for_each(|(position, kind)| outcome.refuse(*position, *kind));
    }
}

#[cfg(test)]
mod tests {
    use model::{Exemplar, FloatHistogram, SeriesRef, TimestampMs};

    use super::*;

    const TIME: TimestampMs = TimestampMs(5);

    fn labels(name: &str) -> LabelSet {
        LabelSet::from_pairs([("__name__", name)])
    }

    #[test]
    fn the_outcome_has_the_positions_and_series_of_the_original() {
        let mut builder = BatchBuilder::new();
        for name in ["refused", "kept"] {
            let index = builder.declare(&labels(name));
            builder.push_declared(index, TIME, 1.0);
            builder.push_exemplar(
                &labels(name),
                &Exemplar { labels: labels("trace"), value: 1.0, time_ms: TIME },
            );
        }
        builder.push_ref(SeriesRef(1), TIME, 0.0);
        builder.widen_last(TimestampMs::ZERO, Some(&FloatHistogram::stale()));
        builder.push_ref(SeriesRef(2), TIME, 2.0);
        builder.widen_last_as_delta(
            TimestampMs(3),
            Some(crate::DeltaOrigin { hash: 7, is_movable: true, repeats_total: false }),
            None,
        );
        let batch = AppendBatch::decode(&builder.finish()).unwrap();
        let (bytes, screened) = ScreenedBatch::new(&batch, &[Some(RefusalKind::OverLimit), None], |wide| {
            wide.histogram.as_ref().map(|_| RefusalKind::HeadsFull)
        });
        let rest = AppendBatch::decode(&bytes).unwrap();
        assert_eq!(rest.declared(), [labels("kept")]);
        assert_eq!(rest.exemplars(), &batch.exemplars()[1..]);
        assert_eq!(rest.wide(), [WideSample { position: 1, ..batch.wide()[1].clone() }]);
        let mut outcome = BatchOutcome {
            declared_refs: vec![Some(SeriesRef(9))],
            unknown_samples: vec![1],
            ..BatchOutcome::default()
        };
        outcome.refuse(0, RefusalKind::TooOld);
        screened.restore(&mut outcome);
        let expected = BatchOutcome {
            too_old: 1,
            over_limit: 2,
            declared_refs: vec![None, Some(SeriesRef(9))],
            unknown_samples: vec![3],
            first_refusal: Some((0, RefusalKind::OverLimit)),
            further_refusals: vec![(1, RefusalKind::TooOld), (2, RefusalKind::HeadsFull)],
            dropped_exemplars: 1,
            ..BatchOutcome::default()
        };
        assert_eq!(outcome, expected);
    }

    #[test]
    fn a_reservation_counts_its_refused_series() {
        let mut builder = BatchBuilder::new();
        builder.declare(&labels("kept"));
        builder.declare(&labels("refused"));
        let batch = AppendBatch::decode(&builder.finish_reservation()).unwrap();
        let (bytes, screened) = ScreenedBatch::new(&batch, &[None, Some(RefusalKind::OverLimit)], |_| None);
        assert!(AppendBatch::decode(&bytes).unwrap().is_reservation());
        let mut outcome = BatchOutcome { declared_refs: vec![Some(SeriesRef(9))], ..BatchOutcome::default() };
        screened.restore(&mut outcome);
        assert_eq!(outcome.declared_refs, [Some(SeriesRef(9)), None]);
        assert_eq!((outcome.over_limit, outcome.first_refusal), (1, Some((1, RefusalKind::OverLimit))));
    }
}
