//! Counts the head's series by label name and value, to show which series use the memory.

use memory::MemoryReservation;
use model::cardinality::{DistinctValues, LabelCount, NameCount, sort_counts};
use model::labels::METRIC_NAME;
use model::{SeriesCardinality, TimeRange};
use xxhash_rust::xxh3::xxh3_64;

use crate::index::HeadIndex;
use crate::read::look::{ReadStopped, STEP_ITEMS, SteppedView, ViewInvalidated};
use crate::series::MemSeries;
use crate::state::HeadState;
use crate::{Head, HeadError};

/// How many series are looked at before waiting writers are let in.
const SLICE_SERIES: u32 = 4096;
/// How many hashes of values one response holds; labels with few values come first.
const RESPONSE_HASHES_MAX: usize = 1 << 18;
/// Maximum number of label names of one response.
const LABELS_MAX: usize = 10_000;

impl Head {
    /// Counts series, at most `entries_max` metrics and pairs. Linear in series and label pairs; CPU-bound.
    ///
    /// # Errors
    /// [`HeadError::Memory`] if `memory` cannot grow by the size of the result.
    pub fn cardinality(
        &self,
        entries_max: usize,
        memory: &mut MemoryReservation,
    ) -> Result<SeriesCardinality, HeadError> {
        let _counting_memory = memory.beside(self.cardinality_bytes())?;
        let chunks = self.sum_over_series(MemSeries::chunks);
        let mut cardinality = self.try_look(|look| count(look, entries_max, memory))?;
        cardinality.chunks = chunks;
        cardinality.labels.sort_unstable_by_key(|label| (label.values.count(), label.name.clone()));
        let mut hashes = 0;
        for label in &mut cardinality.labels {
            hashes += label.values.hashes().len();
            if hashes > RESPONSE_HASHES_MAX {
                label.values.forget_hashes();
            }
        }
        cardinality.labels.reverse();
        cardinality.labels.truncate(LABELS_MAX);
        Ok(cardinality)
    }

    /// Returns about how much memory [`Head::cardinality`] needs while it counts.
    fn cardinality_bytes(&self) -> u64 {
        (self.state.read().index.pair_ids_len() * (size_of::<PairCount>() + size_of::<u64>())) as u64
    }

    /// Counts the series of each hash slot. Linear in series; CPU-bound.
    pub fn series_by_slot(&self) -> Vec<u64> {
        let mut counts = vec![0; usize::from(model::ids::SLOT_COUNT)];
        self.sum_over_series(|series| {
            counts[model::HashSlot::from_hash(series.hash).index()] += 1;
            0
        });
        counts
    }

    fn sum_over_series(&self, mut value: impl FnMut(&MemSeries) -> u64) -> u64 {
        let mut sum = 0;
        let mut next = 0;
        loop {
            let state = self.state.read();
            if next >= state.slots.len() {
                return sum;
            }
            let slots = next..state.slots.len().min(next + SLICE_SERIES);
            next = slots.end;
            sum += slots.filter_map(|slot| state.slots.get(slot)).map(&mut value).sum::<u64>();
        }
    }
}

/// A pair's number of series, and its id.
pub(crate) type PairCount = (u64, u32);

/// Counts all but chunks; labels come in no order.
pub(crate) fn count(
    view: &mut impl SteppedView,
    entries_max: usize,
    memory: &mut MemoryReservation,
) -> Result<SeriesCardinality, ReadStopped> {
    let HeadState { index, samples, oldest_ms, newest_ms, .. } = view.state();
    let mut out = SeriesCardinality {
        series: index.all().len(),
        range: (*samples > 0).then(|| TimeRange::new(*oldest_ms, *newest_ms)),
        ..SeriesCardinality::default()
    };
    let names: Vec<u32> = index.names().map(|(id, _)| id).collect();
    let mut all: Vec<PairCount> = Vec::new();
    for id in names {
        let (label, mut pairs) = count_name(view, id)?;
        keep_largest(&mut pairs, entries_max);
        if label.name == METRIC_NAME {
            memory.grow(measure_names(&view.state().index, &pairs))?;
            out.metrics = named(view, &pairs, |index, pair| index.value(pair).to_owned())?;
        }
        all.append(&mut pairs);
        memory
            .grow((size_of::<LabelCount>() + label.name.len() + size_of_val(label.values.hashes())) as u64)?;
        out.labels.push(label);
    }
    keep_largest(&mut all, entries_max);
    let text = |index: &HeadIndex, pair| {
        format!("{}={}", index.name_text(index.name_of_pair(pair)), index.value(pair))
    };
    memory.grow(measure_names(&view.state().index, &all))?;
    out.pairs = named(view, &all, text)?;
    Ok(out)
}

/// Counts one label name; returns its pairs, too.
pub(crate) fn count_name(
    view: &mut impl SteppedView,
    id: u32,
) -> Result<(LabelCount, Vec<PairCount>), ViewInvalidated> {
    let index = &view.state().index;
    let name = index.name_text(id).to_owned();
    let count = index.pairs_of_name(id).len();
    let mut pairs = Vec::with_capacity(count);
    let mut hashes = Vec::with_capacity(count);
    let mut value_bytes = 0;
    for from in (0..count).step_by(STEP_ITEMS) {
        let index = &view.state().index;
        for pair in &index.pairs_of_name(id)[from..count.min(from + STEP_ITEMS)] {
            let value = index.value(*pair).as_bytes();
            let series = index.postings(*pair).len();
            value_bytes += value.len() as u64 * series;
            hashes.push(xxh3_64(value));
            pairs.push((series, *pair));
        }
        view.pause()?;
    }
    Ok((LabelCount { name, values: DistinctValues::new(count as u64, hashes), value_bytes }, pairs))
}

/// Leaves the pairs with the most series, in no order.
pub(crate) fn keep_largest(pairs: &mut Vec<PairCount>, entries_max: usize) {
    if pairs.len() > entries_max {
        pairs.select_nth_unstable_by_key(entries_max, |(series, _)| std::cmp::Reverse(*series));
        pairs.truncate(entries_max);
    }
}

/// Returns the memory that [`named`] needs for some pairs.
fn measure_names(index: &HeadIndex, pairs: &[PairCount]) -> u64 {
    pairs.iter().map(|(_, pair)| (size_of::<NameCount>() + index.pair_bytes(*pair).len()) as u64).sum()
}

/// Names pairs; those with the most series come first.
pub(crate) fn named(
    view: &mut impl SteppedView,
    pairs: &[PairCount],
    text: impl Fn(&HeadIndex, u32) -> String,
) -> Result<Vec<NameCount>, ViewInvalidated> {
    let mut counts = Vec::with_capacity(pairs.len());
    for step in pairs.chunks(STEP_ITEMS) {
        let index = &view.state().index;
        let count = |(series, pair): &PairCount| NameCount { name: text(index, *pair), series: *series };
        counts.extend(step.iter().map(count));
        view.pause()?;
    }
    sort_counts(&mut counts);
    Ok(counts)
}
