//! Collects series from slices of time, oldest first, and keeps only what their function needs of each slice.
//!
//! A slice is appended whole or not at all, so one that lacks memory can be tried again in shorter parts.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::histogram::CounterResetHint;
use model::{LabelSet, SummaryKind, TimeRange};
use storage::{MemoryReservation, QuerySeries, Samples};

use super::blocks::{SERIES_BLOCK, in_blocks};
use super::meter::Meter;
use super::range::summary::summarize;
use super::vector::histogram_samples;
use super::{EvalWorkers, QueryBudget};
use crate::ast::NodeId;
use crate::error::QueryError;
use crate::plan::PieceBorders;

/// What a sample takes besides its histogram: its time, its value, and how many others it stands for.
const SAMPLE_BYTES: usize = 20;
/// What a series takes besides its labels and samples.
const SERIES_BYTES: usize = 256;

/// How samples are summarized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Folding {
    pub(crate) kind: SummaryKind,
    pub(crate) borders: PieceBorders,
}

/// The series of the slices so far. Each has a sample, and none has a staleness marker.
#[derive(Debug)]
pub(crate) struct FoldedSeries {
    /// The selector or expression that they come from.
    pub(crate) node: NodeId,
    /// `None` keeps all samples. It may change to borders that are among the earlier ones.
    pub(crate) folding: Option<Folding>,
    pub(crate) series: BTreeMap<LabelSet, Samples>,
    pub(crate) memory: MemoryReservation,
    /// How many samples they count as.
    pub(crate) samples: usize,
}

/// The new end of a series.
struct SeriesTail<'a> {
    labels: &'a LabelSet,
    /// How many of the earlier samples stay.
    kept: usize,
    samples: Samples,
}

impl FoldedSeries {
    pub(crate) fn new(node: NodeId, folding: Option<Folding>, budget: &QueryBudget) -> Self {
        Self { node, folding, series: BTreeMap::new(), memory: budget.memory.empty(), samples: 0 }
    }

    /// Appends the samples that selected series have in a range.
    pub(crate) fn append_selected(
        &mut self,
        series: &[QuerySeries],
        range: TimeRange,
        keeps_starts: bool,
        budget: &QueryBudget,
        workers: EvalWorkers,
    ) -> Result<(), QueryError> {
        let meter = Meter::new(self.node, budget, workers);
        let kind = self.folding.map(|folding| folding.kind);
        let finds_resets = kind.is_some_and(SummaryKind::finds_resets);
        let labels: Vec<&LabelSet> = series.iter().map(|one| &one.labels).collect();
        self.append(&labels, &meter, &|index, out| {
            let source = &series[index].samples;
            let more = source.sample_count_max().saturating_sub(out.timestamps.capacity());
            // There must be room for the decoded samples; the worker holds the buffer's bytes.
            meter.block_memory().grow((more * SAMPLE_BYTES) as u64)?;
            source.read(range, out)?;
            if kind.is_some_and(|kind| kind != SummaryKind::Counter) {
                out.remove_previous_totals();
            }
            if kind.is_some() && !finds_resets {
                out.start_timestamps.clear();
            } else if !(keeps_starts && finds_resets) {
                out.keep_only_delta_marks();
            }
            if finds_resets {
                forget_first_hint(out, 0);
            }
            meter.count_read(weigh(out, 0).samples)
        })
    }

    /// Appends the samples within a range of series that were collected without folding.
    pub(crate) fn append_collected(
        &mut self,
        series: &BTreeMap<LabelSet, Samples>,
        range: TimeRange,
        budget: &QueryBudget,
        workers: EvalWorkers,
    ) -> Result<(), QueryError> {
        let (labels, samples): (Vec<_>, Vec<_>) = series.iter().unzip();
        self.append(&labels, &Meter::new(self.node, budget, workers), &|index, out| {
            let times = &samples[index].timestamps;
            let first = times.partition_point(|time_ms| *time_ms < range.start);
            out.extend_from(
                samples[index],
                first..times.partition_point(|time_ms| *time_ms <= range.end).max(first),
            );
            Ok(())
        })
    }

    /// Returns about what so many series and samples take without folding, besides their labels.
    pub(crate) fn estimate_bytes(series: u64, samples: u64) -> u64 {
        series * SERIES_BYTES as u64 + samples * SAMPLE_BYTES as u64
    }

    /// Appends a slice of some series. `read` fills an empty buffer with the samples of one, which are newer than all so far.
    pub(super) fn append(
        &mut self,
        labels: &[&LabelSet],
        meter: &Meter<'_>,
        read: &(dyn Fn(usize, &mut Samples) -> Result<(), QueryError> + Sync),
    ) -> Result<(), QueryError> {
        let blocks = in_blocks(labels.len(), SERIES_BLOCK, meter, |block| {
            let mut tails = Vec::with_capacity(block.len());
            let mut reserved = meter.block_memory();
            let mut passing = meter.block_memory();
            let mut buffer = Samples::default();
            for index in block {
                buffer.clear();
                read(index, &mut buffer)?;
                passing.resize(buffer.size_bytes() as u64)?;
                buffer.remove_markers();
                if !buffer.is_empty() {
                    let tail = self.fold_tail(labels[index], &buffer);
                    reserved.grow((series_bytes(tail.labels) + weigh(&tail.samples, 0).bytes) as u64)?;
                    tails.push(tail);
                }
            }
            Ok((tails, reserved))
        })?;
        for (tails, reserved) in blocks {
            self.memory.absorb(reserved);
            let freed_bytes: usize = tails.into_iter().map(|tail| self.replace_tail(tail)).sum();
            self.memory.shrink(freed_bytes as u64);
        }
        Ok(())
    }

    /// Summarizes the new samples of a series, together with the earlier ones of the piece in which they begin.
    fn fold_tail<'a>(&self, labels: &'a LabelSet, new: &Samples) -> SeriesTail<'a> {
        let none = Samples::default();
        let known = self.series.get(labels).unwrap_or(&none);
        let Some(folding) = self.folding else {
            return SeriesTail { labels, kept: known.len(), samples: new.clone() };
        };
        let kept =
            known.timestamps.partition_point(|time| folding.borders.piece_end(*time) < new.timestamps[0]);
        let mut joined = Samples::default();
        joined.extend_from(known, kept..known.len());
        let summary = folding.summarize(new);
        if joined.is_empty() {
            return SeriesTail { labels, kept, samples: summary };
        }
        joined.extend_from(&summary, 0..summary.len());
        SeriesTail { labels, kept, samples: folding.summarize(&joined) }
    }

    /// Returns how many of the bytes that are reserved for the series and for its tail are no longer needed.
    fn replace_tail(&mut self, SeriesTail { labels, kept, samples }: SeriesTail<'_>) -> usize {
        // A series outlives the table of its slice.
        let known = self.series.entry(labels.clone().unpack()).or_default();
        let replaced = weigh(known, kept);
        let freed_bytes = if known.is_empty() { 0 } else { series_bytes(labels) + replaced.bytes };
        known.truncate(kept);
        known.timestamps.reserve_exact(samples.len());
        known.floats.reserve_exact(samples.len());
        known.extend_from(&samples, 0..samples.len());
        self.samples = self.samples + weigh(&samples, 0).samples - replaced.samples;
        freed_bytes
    }
}

impl Folding {
    fn summarize(&self, samples: &Samples) -> Samples {
        let mut summary = Samples::default();
        let mut first = 0;
        while first < samples.len() {
            let last_ms = self.borders.piece_end(samples.timestamps[first]);
            let end =
                first + samples.timestamps[first..].partition_point(|time_ms| *time_ms <= last_ms).max(1);
            summarize(self.kind, samples, first..end, &mut summary);
            first = end;
        }
        summary
    }
}

/// Makes the first histogram from a position on be compared with its predecessor. Its hint is about the one before it in its chunk,
/// and a late sample between the two may have come with another select.
pub(crate) fn forget_first_hint(samples: &mut Samples, from: usize) {
    let first = samples.histograms.iter_mut().find(|(at, _)| *at as usize >= from);
    if let Some((_, histogram)) = first.filter(|(_, first)| first.reset_hint == CounterResetHint::NotReset) {
        Arc::make_mut(histogram).reset_hint = CounterResetHint::Unknown;
    }
}

/// What some samples count as in the limits of a query.
struct SamplesWeight {
    samples: usize,
    bytes: usize,
}

/// Weighs the samples from a position on.
fn weigh(samples: &Samples, from: usize) -> SamplesWeight {
    let count = samples.len() - from;
    let mut weight = SamplesWeight { samples: count, bytes: count * SAMPLE_BYTES };
    for (_, histogram) in samples.histograms.iter().rev().take_while(|(at, _)| *at as usize >= from) {
        weight.samples += histogram_samples(histogram);
        weight.bytes += histogram.size_bytes();
    }
    weight
}

fn series_bytes(labels: &LabelSet) -> usize {
    SERIES_BYTES + labels.as_bytes().len()
}
