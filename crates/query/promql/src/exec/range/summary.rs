//! Summaries of long windows: the few samples of a time range from which a function gives the same result as from all of them.
//!
//! A summary is a list of samples, each of which says how many others it stands for. So it is read like any other series, and the
//! summary of several summaries is that of all their samples. It only holds for windows that cover its whole range.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use model::{TimeRange, TimestampMs};
use storage::{SampleSource, Samples};

use super::split;
use crate::ast::NodeId;
use crate::error::QueryError;
use crate::exec::blocks::{SERIES_BLOCK, in_blocks};
use crate::exec::kahan::KahanSum;
use crate::exec::meter::Meter;
use crate::exec::{EvalWorkers, QueryBudget};
use crate::function::FunctionKind as K;

/// Larger floats are not added up in advance: whether their sum overflows would depend on the order.
const SUMMAND_MAX: f64 = 1e290;

/// Which samples a function needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SummaryKind {
    /// The first and the last.
    Ends,
    /// The first, the last, and those on both sides of each reset.
    Counter,
    /// Their sum and its rounding error.
    Sum,
    Min,
    Max,
}

/// A float, and how many others it stands for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SummaryPoint {
    pub(crate) time_ms: TimestampMs,
    pub(crate) value: f64,
    pub(crate) hidden: u32,
}

/// The summary of one series, in the order of time.
pub(crate) type SummaryPoints = Arc<[SummaryPoint]>;

impl SummaryKind {
    /// Returns `None` for a function that needs all samples.
    pub(crate) fn for_function(kind: K) -> Option<Self> {
        Some(match kind {
            K::Rate | K::Increase => Self::Counter,
            K::SumOverTime | K::AvgOverTime => Self::Sum,
            K::MinOverTime => Self::Min,
            K::MaxOverTime => Self::Max,
            K::Delta | K::CountOverTime | K::PresentOverTime | K::AbsentOverTime => Self::Ends,
            K::FirstOverTime | K::LastOverTime | K::TsOfFirstOverTime | K::TsOfLastOverTime => Self::Ends,
            _ => return None,
        })
    }

    /// Appends the summary of some points, of which there is at least one.
    fn summarize(self, points: &[SummaryPoint], out: &mut Vec<SummaryPoint>) {
        let last = points.len() - 1;
        // Next to a NaN, a fall is no reset, and it must not become one.
        let falls =
            |at: usize| points[at].value.partial_cmp(&points[at - 1].value).is_none_or(|order| order.is_lt());
        match self {
            Self::Ends => keep(points, |at| at == 0 || at == last, out),
            Self::Counter => keep(points, |at| at == 0 || at == last || falls(at) || falls(at + 1), out),
            Self::Sum => add_up(points, out),
            Self::Min => out.push(extreme(points, |value, least| value < least)),
            Self::Max => out.push(extreme(points, |value, most| value > most)),
        }
    }
}

/// Appends the chosen points, among them the last; each also stands for those that were left out before it.
fn keep(points: &[SummaryPoint], choose: impl Fn(usize) -> bool, out: &mut Vec<SummaryPoint>) {
    let mut hidden = 0;
    for (at, point) in points.iter().enumerate() {
        hidden += point.hidden;
        if choose(at) {
            out.push(SummaryPoint { hidden: std::mem::take(&mut hidden), ..*point });
        } else {
            hidden += 1;
        }
    }
}

fn add_up(points: &[SummaryPoint], out: &mut Vec<SummaryPoint>) {
    let is_huge = |point: &SummaryPoint| point.value.is_finite() && point.value.abs() > SUMMAND_MAX;
    if points.len() <= 2 || points.iter().any(is_huge) {
        return out.extend(points);
    }
    let mut sum = KahanSum::new(points[0].value);
    points[1..].iter().for_each(|point| sum.add(point.value));
    let [total, error] = sum.parts();
    let hidden = points.iter().map(|point| 1 + point.hidden).sum::<u32>() - 2;
    out.push(SummaryPoint { time_ms: points[0].time_ms, value: total, hidden });
    out.push(SummaryPoint { time_ms: points[1].time_ms, value: error, hidden: 0 });
}

/// Returns the first point that no other one beats; a NaN only when all are.
fn extreme(points: &[SummaryPoint], beats: impl Fn(f64, f64) -> bool) -> SummaryPoint {
    let better = |best: SummaryPoint, point: &SummaryPoint| {
        if beats(point.value, best.value) || best.value.is_nan() { *point } else { best }
    };
    points[1..].iter().fold(points[0], better)
}

/// The time range of a summary, and how it is divided. All times are in ms.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SummaryLayout {
    pub(crate) kind: SummaryKind,
    pub(crate) start_ms: TimestampMs,
    /// All samples before this time are kept, so a window may begin anywhere up to it.
    pub(crate) complete_until_ms: TimestampMs,
    /// From there on, the samples between two multiples of this length are summarized together, so the summary can be cut there.
    pub(crate) piece_ms: i64,
    /// The end, which does not belong to it.
    pub(crate) end_ms: TimestampMs,
}

/// What the summary of one series is made from.
pub(crate) struct SummarySources {
    /// The samples before the range that is kept.
    pub(crate) before: Option<Arc<dyn SampleSource>>,
    /// An earlier summary.
    pub(crate) earlier: Option<SummaryPoints>,
    /// The samples after the range that is kept.
    pub(crate) after: Option<Arc<dyn SampleSource>>,
}

/// Why the series of a selector have no summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoSummary {
    /// A series has native histograms, or start timestamps that count.
    NotPlainFloats,
    TooLarge,
}

/// Makes the summaries of the series of one selector.
pub(crate) struct SummaryBuilder<'a> {
    pub(crate) layout: SummaryLayout,
    /// The whole pieces of earlier summaries that still hold.
    pub(crate) kept: std::ops::Range<TimestampMs>,
    pub(crate) use_start_timestamps: bool,
    /// How large all points together may be.
    pub(crate) bytes_max: u64,
    pub(crate) budget: &'a QueryBudget,
}

impl SummaryBuilder<'_> {
    /// Returns the summary of each series.
    pub(crate) fn build(
        &self,
        selector: NodeId,
        series: &[SummarySources],
    ) -> Result<Result<Vec<SummaryPoints>, NoSummary>, QueryError> {
        let meter = Meter::new(selector, self.budget, EvalWorkers::Pool);
        let bytes = AtomicU64::new(0);
        let refusal = std::sync::OnceLock::new();
        let blocks = in_blocks(series.len(), SERIES_BLOCK, &meter, |block| {
            let mut summaries = Vec::with_capacity(block.len());
            let mut buffer = Samples::default();
            let mut points = Vec::new();
            for sources in series[block].iter().take_while(|_| refusal.get().is_none()) {
                meter.check()?;
                points.clear();
                if !self.gather(sources, &mut buffer, &mut points, &meter)? {
                    refusal.get_or_init(|| NoSummary::NotPlainFloats);
                }
                let summary = self.layout.summarize(&points);
                let size = size_of_val(&*summary);
                meter.charge(size)?;
                if bytes.fetch_add(size as u64, Ordering::Relaxed) > self.bytes_max {
                    refusal.get_or_init(|| NoSummary::TooLarge);
                }
                summaries.push(summary);
            }
            Ok(summaries)
        })?;
        Ok(refusal.into_inner().map_or_else(|| Ok(blocks.concat()), Err))
    }

    /// Appends all points of a series in the order of time; returns whether they are plain floats.
    fn gather(
        &self,
        sources: &SummarySources,
        buffer: &mut Samples,
        points: &mut Vec<SummaryPoint>,
        meter: &Meter<'_>,
    ) -> Result<bool, QueryError> {
        let mut read =
            |source: &Option<Arc<dyn SampleSource>>, start_ms, end_ms: TimestampMs, points: &mut Vec<_>| {
                let Some(source) = source else { return Ok::<_, QueryError>(true) };
                let mut room = meter.block_memory();
                room.grow((source.sample_count_max() * 2 * size_of::<SummaryPoint>()) as u64)?;
                buffer.clear();
                source.read(TimeRange::new(start_ms, end_ms.saturating_sub(1)), buffer)?;
                meter.count_read(buffer.len())?;
                let has_starts = self.use_start_timestamps && !buffer.start_timestamps.is_empty();
                let is_plain = split(buffer).times.is_empty() && !has_starts;
                let samples = buffer.timestamps.iter().zip(&buffer.floats);
                points.extend(samples.map(|(&time_ms, &value)| SummaryPoint { time_ms, value, hidden: 0 }));
                Ok(is_plain)
            };
        let is_plain = read(&sources.before, self.layout.start_ms, self.kept.start, points)?;
        let earlier = sources.earlier.as_deref().unwrap_or_default();
        points.extend(earlier.iter().filter(|point| self.kept.contains(&point.time_ms)));
        Ok(is_plain && read(&sources.after, self.kept.end, self.layout.end_ms, points)?)
    }
}

impl SummaryLayout {
    fn summarize(&self, points: &[SummaryPoint]) -> SummaryPoints {
        let (complete, mut rest) =
            points.split_at(points.partition_point(|point| point.time_ms < self.complete_until_ms));
        let mut summary = complete.to_vec();
        while let Some(first) = rest.first() {
            let end_ms = first.time_ms.align_down(self.piece_ms).saturating_add(self.piece_ms);
            let piece;
            (piece, rest) = rest.split_at(rest.partition_point(|point| point.time_ms < end_ms).max(1));
            self.kind.summarize(piece, &mut summary);
        }
        summary.into()
    }
}
