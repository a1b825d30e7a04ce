//! `histogram_quantile`, `histogram_quantiles` and `histogram_fraction`.
//!
//! A histogram is a native one, or a classic one: series that differ in `le` only. Where both have the same labels at a
//! step, it is unclear which is meant, and there is no result. Read [`native`] and [`classic`] for the mathematics.

mod classic;
pub(super) mod native;
mod notes;

use std::collections::HashSet;

use model::FloatHistogram;
use model::labels::NameFilter;

use self::classic::ClassicBucket;
pub(crate) use self::notes::RaisedSteps;
use self::notes::SampleNote;
use super::label_ids::LabelIds;
use super::meter::{BlockMemory, Meter};
use super::note::EvalNote;
use super::step_values::{StepValues, hull};
use super::vector::{SeriesMeta, VectorRow, VectorRows};
use crate::ast::PositionRange;
use crate::error::QueryError;
use crate::plan::StepGrid;

/// The label that holds a classic bucket's upper bound.
const BOUND_LABEL: &str = "le";

/// Where the samples of one histogram are.
struct HistogramRows {
    series: SeriesMeta,
    /// Bounds and rows of classic buckets, in order of the bound.
    classic: Vec<(f64, u32)>,
    /// The row of native histograms.
    native: Option<u32>,
}

/// A histogram at one step.
enum HistogramSample<'a> {
    /// In order of distinct bounds.
    Classic(&'a mut [ClassicBucket]),
    Native(&'a FloatHistogram),
}

impl HistogramSample<'_> {
    fn quantile(self, q: f64) -> (f64, Option<SampleNote>) {
        match self {
            Self::Classic(buckets) => {
                let mut raised = None;
                let value = classic::quantile(q, buckets, &mut raised);
                (value, raised.map(SampleNote::Raised))
            }
            Self::Native(histogram) => {
                let (value, note) = native::quantile(q, histogram);
                (value, note.map(SampleNote::Nan))
            }
        }
    }

    fn fraction(self, lower: f64, upper: f64) -> (f64, Option<SampleNote>) {
        match self {
            Self::Classic(buckets) => (classic::fraction(lower, upper, buckets), None),
            Self::Native(histogram) => {
                let (value, note) = native::fraction(lower, upper, histogram);
                (value, note.map(SampleNote::Nan))
            }
        }
    }
}

/// A vector whose histograms are read.
pub(super) struct HistogramInput<'a> {
    pub(super) vector: &'a VectorRows,
    pub(super) grid: StepGrid,
    /// The position of the vector in the query.
    pub(super) span: PositionRange,
    /// Whether annotations name metrics: their names are there when they are removed at the end of the query.
    pub(super) names_metrics: bool,
    pub(super) meter: &'a Meter<'a>,
}

impl HistogramInput<'_> {
    /// Returns the quantile of each histogram, given one for each step.
    pub(super) fn quantile(&self, quantiles: &[f64]) -> Result<VectorRows, QueryError> {
        self.per_histogram(|step, sample| sample.quantile(quantiles[step]))
    }

    /// Returns several quantiles of each histogram: each makes a series with a label that names it.
    pub(super) fn quantiles(&self, label: &[u8], quantiles: &[Vec<f64>]) -> Result<VectorRows, QueryError> {
        let label = std::str::from_utf8(label).map_err(|_| {
            QueryError::Execution("histogram_quantiles() needs a label name in UTF-8".to_owned())
        })?;
        let mut vector = VectorRows::new(self.vector.steps);
        let mut kept = BlockMemory::new(self.meter);
        for quantiles in quantiles {
            let part = self.quantile(quantiles)?;
            self.push_labelled(&mut vector, &part, label, quantiles, &mut kept)?;
        }
        kept.keep();
        vector.join_equal(self.meter)?;
        Ok(vector)
    }

    /// Returns the share of each histogram's observations between two values, given both for each step.
    pub(super) fn fraction(&self, lower: &[f64], upper: &[f64]) -> Result<VectorRows, QueryError> {
        self.per_histogram(|step, sample| sample.fraction(lower[step], upper[step]))
    }

    /// Appends rows, each once for every value that the quantile has, under a label that says it, after their bytes are
    /// reserved in `kept`.
    fn push_labelled(
        &self,
        vector: &mut VectorRows,
        part: &VectorRows,
        label: &str,
        quantiles: &[f64],
        kept: &mut BlockMemory<'_>,
    ) -> Result<(), QueryError> {
        let mut known = HashSet::new();
        for q in quantiles.iter().filter(|q| known.insert(q.to_bits())) {
            let text = model::float::format_open_metrics(*q);
            for (series, row) in part.series.iter().zip(&part.rows) {
                self.meter.check()?;
                kept.grow(series.labels.as_bytes().len() + label.len() + text.len())?;
                let mut labels = series.labels.to_builder();
                labels.set(label, &text);
                let series = SeriesMeta { labels: labels.build(), drop_name: series.drop_name };
                vector.push_reserved(
                    series,
                    row.only(|step| quantiles[step].to_bits() == q.to_bits()),
                    kept,
                )?;
            }
        }
        Ok(())
    }

    /// Computes one row for each histogram, with its name.
    fn per_histogram(
        &self,
        compute: impl Fn(usize, HistogramSample<'_>) -> (f64, Option<SampleNote>),
    ) -> Result<VectorRows, QueryError> {
        let mut vector = VectorRows::new(self.vector.steps);
        let mut notes = notes::HistogramNotes::default();
        for histogram in self.histograms() {
            self.meter.check()?;
            let name = self.metric_name(&histogram.series);
            let mut is_mixed = false;
            let mut floats = StepValues::new(histogram.steps(self.vector));
            histogram.each_step(self.vector, |step, sample| {
                let Some(sample) = sample else {
                    is_mixed = true;
                    return;
                };
                let (value, said) = compute(step, sample);
                *floats.entry(step) = value;
                if let Some(said) = said {
                    notes.add(name, said, self.grid.time(step));
                }
            });
            if is_mixed {
                self.meter.note(self.span, EvalNote::ClassicAndNative, name);
            }
            vector.push(histogram.series, VectorRow::from_floats(floats));
        }
        notes.report(self.span, self.meter);
        Ok(vector)
    }

    /// Returns the name of a metric for annotations; empty when it was removed.
    fn metric_name<'a>(&self, series: &'a SeriesMeta) -> &'a str {
        if self.names_metrics { series.labels.metric_name() } else { "" }
    }

    /// Finds the histograms; floats without a readable bound are left out, with a warning.
    fn histograms(&self) -> Vec<HistogramRows> {
        let mut ids = LabelIds::default();
        let without_bound = NameFilter::without([BOUND_LABEL]);
        let mut found: Vec<HistogramRows> = Vec::new();
        for (row, series) in self.vector.series.iter().enumerate() {
            if !self.vector.rows[row].floats.is_empty() {
                let bound = series.labels.get(BOUND_LABEL);
                match model::float::parse(bound).filter(|value| !value.is_nan()) {
                    Some(value) => {
                        let id = ids.project(&series.labels, &without_bound);
                        entry(&mut found, id, series).classic.push((value, row as u32));
                    }
                    None => self.meter.warn(self.span, notes::bad_bound(bound, self.metric_name(series))),
                }
            }
            if self.vector.rows[row].cells.is_some() {
                let id = ids.id(&series.labels);
                entry(&mut found, id, series).native = Some(row as u32);
            }
        }
        for (histogram, labels) in found.iter_mut().zip(ids.into_sets()) {
            histogram.series.labels = labels;
            histogram.classic.sort_by(|a, b| a.0.total_cmp(&b.0));
        }
        found
    }
}

/// Returns the histogram of an id, whose labels are set later.
fn entry<'a>(found: &'a mut Vec<HistogramRows>, id: u32, series: &SeriesMeta) -> &'a mut HistogramRows {
    let index = id as usize;
    if index == found.len() {
        let series = SeriesMeta::new(model::LabelSet::empty());
        found.push(HistogramRows { series, classic: Vec::new(), native: None });
    }
    found[index].series.drop_name |= series.drop_name;
    &mut found[index]
}

impl HistogramRows {
    /// Returns the steps outside of which the histogram has no sample.
    fn steps(&self, input: &VectorRows) -> std::ops::Range<usize> {
        let rows = self.classic.iter().map(|(_, row)| *row).chain(self.native);
        rows.map(|row| input.rows[row as usize].steps()).fold(0..0, hull)
    }

    /// Calls `visit` for each step that has a sample; `None` where it has both a classic and a native one.
    fn each_step(&self, input: &VectorRows, mut visit: impl FnMut(usize, Option<HistogramSample<'_>>)) {
        let native = self.native.map(|row| &input.rows[row as usize]);
        let mut buckets: Vec<ClassicBucket> = Vec::with_capacity(self.classic.len());
        for step in self.steps(input) {
            buckets.clear();
            for (upper_bound, row) in &self.classic {
                let Some(&count) = input.rows[*row as usize].floats.get(step) else { continue };
                match buckets.last_mut() {
                    Some(last) if last.upper_bound == *upper_bound => last.count += count,
                    _ => buckets.push(ClassicBucket { upper_bound: *upper_bound, count }),
                }
            }
            match (native.and_then(|row| row.histogram(step)), buckets.is_empty()) {
                (Some(_), false) => visit(step, None),
                (Some(histogram), true) => visit(step, Some(HistogramSample::Native(histogram))),
                (None, false) => visit(step, Some(HistogramSample::Classic(&mut buckets))),
                (None, true) => {}
            }
        }
    }
}
