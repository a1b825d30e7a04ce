//! Reads a head while it changes. This file lists its labels as queries see them.
//!
//! - `look` divides a read into steps under the lock, and `quick` says which reads may run on an async thread.
//! - `selection` returns the series of a selector. Their labels are `selected_labels`: a `label_table`, perhaps from the `selection_cache`.
//! - `series_list`, `sample_times` and `cardinality` describe series without returning their samples.
//! - `window` reads the samples of a block, and `matched` those that a delete is about to mask.

pub(crate) mod activity;
pub(crate) mod cardinality;
pub(crate) mod label_table;
pub(crate) mod look;
pub(crate) mod matched;
mod quick;
pub(crate) mod sample_times;
mod selected_labels;
pub(crate) mod selection;
pub(crate) mod selection_cache;
pub(crate) mod series_list;
mod window;

use std::collections::BTreeSet;
use std::sync::Arc;

use memory::{MemoryError, MemoryReservation, QueryMemory};
use model::{LabelSet, Matcher, MetricMetadata, SeriesExemplars, SeriesRef, TimeRange, TimestampMs};
use roaring::RoaringBitmap;

use crate::index::matching;
use crate::read::look::{STEP_ITEMS, SteppedView, ViewInvalidated};
use crate::state::HeadState;
use crate::{Head, HeadError};

/// Maximum number of label names, values or label sets that one call returns.
pub const RESULTS_MAX: usize = 5_000_000;
/// The size of a label value in a collection, besides its text.
pub(crate) const VALUE_OVERHEAD_BYTES: usize = size_of::<String>() + 16;

impl Head {
    /// Returns the names of labels, sorted, at most `limit`: of series that satisfy a selector and may have a sample in
    /// `range`; without selectors of all series that are not deleted, when the head has samples in `range`.
    ///
    /// # Errors
    /// [`HeadError::LimitExceeded`] for more than [`RESULTS_MAX`].
    pub fn label_names(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: Option<usize>,
    ) -> Result<Vec<String>, HeadError> {
        let names = self.look(|look| {
            let found = find_labelled(look, selectors, range)?;
            if let MatchedSeries::Some(found) = &found
                && found.len() <= STEP_ITEMS as u64
            {
                let listed = keep_in_range(look, found.clone(), range)?;
                return Ok(names_of_series(look.state(), &listed));
            }
            let ids: Vec<u32> = look.state().index.names().map(|(id, _)| id).collect();
            let mut names = Vec::new();
            for id in ids {
                if any_of_name(look, &found, id, range)? {
                    names.push(look.state().index.name_text(id).to_owned());
                }
            }
            Ok(names)
        });
        bounded(names, limit)
    }

    /// Returns the values of one label, sorted, at most `limit`; of which series, see [`Head::label_names`]. No memory limit
    /// applies; [`crate::SelectionCache::label_values`] has one.
    ///
    /// # Errors
    /// [`HeadError::LimitExceeded`] for more than [`RESULTS_MAX`].
    pub fn label_values(
        &self,
        name: &str,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: Option<usize>,
    ) -> Result<Vec<String>, HeadError> {
        self.list_values(name, selectors, range, limit, &mut QueryMemory::unlimited().empty())
    }

    /// Returns what [`Head::label_values`] does, and adds the size of the values to `memory`.
    pub(crate) fn list_values(
        &self,
        name: &str,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: Option<usize>,
        memory: &mut MemoryReservation,
    ) -> Result<Vec<String>, HeadError> {
        let first = self.try_look(|look| {
            let mut first = FirstValues::new(limit, memory.beside(0)?);
            let Some(name) = look.state().index.name_id(name) else { return Ok(first) };
            let found = find_labelled(look, selectors, range)?;
            let pair_count = look.state().index.pairs_of_name(name).len();
            match found {
                MatchedSeries::Some(found) if found.len() < pair_count as u64 => {
                    for slots in
                        keep_in_range(look, found, range)?.iter().collect::<Vec<u32>>().chunks(STEP_ITEMS)
                    {
                        let HeadState { index, slots: series, .. } = look.state();
                        for slot in slots {
                            first.add(matching::value_of(index, series, *slot, name))?;
                        }
                        look.pause()?;
                    }
                }
                found => {
                    for position in 0..pair_count {
                        let pair = look.state().index.pairs_of_name(name)[position];
                        if first.has_room_for(look.state().index.value(pair))
                            && found.lists(look, pair, range)?
                        {
                            first.add(look.state().index.value(pair))?;
                        }
                        if position % STEP_ITEMS == STEP_ITEMS - 1 {
                            look.pause()?;
                        }
                    }
                }
            }
            Ok(first)
        })?;
        check_count(first.values.len())?;
        memory.absorb(first.memory);
        Ok(first.values.into_iter().collect())
    }

    /// Returns whether any series has this value of a label. Constant time.
    pub fn has_label(&self, name: &str, value: &str) -> bool {
        self.state.read().index.series_of(name, value) > 0
    }

    /// Returns whether a series satisfies all matchers and may have a sample in `range`.
    pub fn has_match(&self, matchers: &[Matcher], range: TimeRange) -> bool {
        self.look(|look| {
            let found = matching::select(look, matchers)?;
            any_listed(look, &found, range)
        })
    }

    /// Returns how many series a selector matches at any time. It reads only the index.
    pub fn count_matches(&self, matchers: &[Matcher]) -> u64 {
        self.look(|look| Ok(matching::select(look, matchers)?.len()))
    }

    /// Returns the exemplars within a range of series that satisfy all matchers of one of the selectors, sorted by
    /// labels. Works in small steps: exemplars that are added or removed at the same time may be missing.
    ///
    /// # Errors
    /// [`HeadError::Memory`] if `memory` cannot grow by the size of the result.
    pub fn exemplars(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        memory: &mut MemoryReservation,
    ) -> Result<Vec<SeriesExemplars>, HeadError> {
        let state = self.state.read();
        let _series_memory = memory.beside(state.exemplars.stats().series * size_of::<LabelSet>() as u64)?;
        let mut series: Vec<LabelSet> = state.exemplars.series().cloned().collect();
        drop(state);
        let meets =
            |labels: &LabelSet, matchers: &[Matcher]| matchers.iter().all(|m| m.matches(labels.get(&m.name)));
        series.retain(|labels| selectors.iter().any(|matchers| meets(labels, matchers)));
        series.sort_unstable();
        let mut found = Vec::new();
        for step in series.chunks(STEP_ITEMS) {
            let state = self.state.read();
            memory.make_room(&mut found, step.len())?;
            memory.grow(step.iter().map(|labels| state.exemplars.copy_bytes(labels, range)).sum())?;
            found.extend(step.iter().filter_map(|labels| state.exemplars.for_series(labels, range)));
        }
        Ok(found)
    }

    /// Returns the exemplars that were stored since an earlier call, from old to new, and the number to pass to the next call.
    /// The first call passes 0.
    pub fn exemplars_since(&self, appended: u64) -> (Vec<(LabelSet, model::Exemplar)>, u64) {
        let state = self.state.read();
        (state.exemplars.appended_since(appended), state.exemplars.stats().appended)
    }

    /// Returns the memory of the metadata, which shows cheaply that some was added.
    pub fn metadata_bytes(&self) -> usize {
        self.state.read().metadata.size_bytes()
    }

    /// Returns metadata of one family or of all, families in order.
    pub fn metadata(&self, family: Option<&str>) -> Vec<MetricMetadata> {
        self.state.read().metadata.get(family)
    }
}

/// Refuses a caller whose blocks end before the end of the dropped range. As long as they do not, a series that
/// is removed while a query runs had no sample for it.
pub(crate) fn check_fresh(state: &HeadState, from_ms: TimestampMs) -> Result<(), HeadError> {
    let dropped_until_ms = state.dropped_until_ms;
    if from_ms < dropped_until_ms { Err(HeadError::Stale { from_ms, dropped_until_ms }) } else { Ok(()) }
}

/// The first values of a label in their order, collected in any order. Memory follows the limit, not the number of values.
struct FirstValues {
    values: BTreeSet<String>,
    limit: usize,
    bytes: usize,
    memory: MemoryReservation,
}

impl FirstValues {
    fn new(limit: Option<usize>, memory: MemoryReservation) -> Self {
        Self { values: BTreeSet::new(), limit: limit.unwrap_or(usize::MAX), bytes: 0, memory }
    }

    /// Returns whether a value is not empty, and fewer than `limit` others come before it.
    fn has_room_for(&self, value: &str) -> bool {
        let is_before_last = || self.values.last().is_some_and(|last| value < last.as_str());
        !value.is_empty() && (self.values.len() < self.limit || is_before_last())
    }

    /// Adds a value if there is room for it.
    fn add(&mut self, value: &str) -> Result<(), MemoryError> {
        if !self.has_room_for(value) {
            return Ok(());
        }
        let is_full = self.values.len() >= self.limit;
        let bytes = self.bytes + value.len() + VALUE_OVERHEAD_BYTES;
        self.memory.grow_to(bytes as u64)?;
        if self.values.insert(value.to_owned()) {
            let displaced = if is_full { self.values.pop_last() } else { None };
            self.bytes = bytes - displaced.map_or(0, |last| last.len() + VALUE_OVERHEAD_BYTES);
        }
        Ok(())
    }
}

/// The series that a label request is about.
enum MatchedSeries {
    /// All series, whatever their times.
    All,
    /// These series, whatever their times: all but the deleted ones.
    Undeleted(RoaringBitmap),
    /// Those of these series that [`is_listed`]. A wide selector has many series for each value, and one of them is enough, so their
    /// times are tested only as far as needed.
    Some(RoaringBitmap),
}

impl MatchedSeries {
    /// Returns whether any of a pair's series is among them; every pair has series.
    fn lists(
        &self,
        view: &mut impl SteppedView,
        pair: u32,
        range: TimeRange,
    ) -> Result<bool, ViewInvalidated> {
        let postings = view.state().index.postings(pair);
        match self {
            Self::All => Ok(true),
            Self::Undeleted(found) => Ok(postings.first_shared_with(found).is_some()),
            Self::Some(found) => match postings.first_shared_with(found) {
                None => Ok(false),
                Some(slot) if is_slot_listed(view.state(), slot, range) => Ok(true),
                Some(_) => {
                    let shared = postings.shared_with(found);
                    any_listed(view, &shared, range)
                }
            },
        }
    }
}

fn is_slot_listed(state: &HeadState, slot: u32, range: TimeRange) -> bool {
    state.slots.series_ref(slot).is_some_and(|series| is_listed(state, series, range))
}

/// Returns whether the series in any of some slots may have a sample in a range.
fn any_listed(
    view: &mut impl SteppedView,
    slots: &RoaringBitmap,
    range: TimeRange,
) -> Result<bool, ViewInvalidated> {
    for (position, slot) in slots.iter().enumerate() {
        if is_slot_listed(view.state(), slot, range) {
            return Ok(true);
        }
        if position % STEP_ITEMS == STEP_ITEMS - 1 {
            view.pause()?;
        }
    }
    Ok(false)
}

/// Returns the label names of a few series, without going through the values of other names.
fn names_of_series(state: &HeadState, slots: &RoaringBitmap) -> Vec<String> {
    let series = slots.iter().map(|slot| state.slots.get(slot).expect("postings hold slots of series"));
    let pairs = series.flat_map(|series| &series.pairs);
    let names: RoaringBitmap = pairs.map(|pair| state.index.name_of_pair(*pair)).collect();
    names.iter().map(|name| state.index.name_text(name).to_owned()).collect()
}

/// Returns whether any matched series has a label name.
fn any_of_name(
    view: &mut impl SteppedView,
    found: &MatchedSeries,
    name: u32,
    range: TimeRange,
) -> Result<bool, ViewInvalidated> {
    for position in 0..view.state().index.pairs_of_name(name).len() {
        let pair = view.state().index.pairs_of_name(name)[position];
        if found.lists(view, pair, range)? {
            return Ok(true);
        }
        if position % STEP_ITEMS == STEP_ITEMS - 1 {
            view.pause()?;
        }
    }
    Ok(false)
}

/// Finds the series that satisfy one of the selectors, or all series without selectors; none unless the head may have a sample in
/// the range.
fn find(
    view: &mut impl SteppedView,
    selectors: &[Vec<Matcher>],
    range: TimeRange,
) -> Result<MatchedSeries, ViewInvalidated> {
    if !has_samples_in(view.state(), range) {
        return Ok(MatchedSeries::Some(RoaringBitmap::new()));
    }
    if selectors.is_empty() {
        return Ok(MatchedSeries::All);
    }
    let mut found = RoaringBitmap::new();
    for matchers in selectors {
        found |= matching::select(view, matchers)?;
    }
    Ok(MatchedSeries::Some(found))
}

/// Finds the series that satisfy one of the selectors, or all without selectors, and may have a sample in the range.
pub(crate) fn find_listed(
    view: &mut impl SteppedView,
    selectors: &[Vec<Matcher>],
    range: TimeRange,
) -> Result<RoaringBitmap, ViewInvalidated> {
    let found = match find(view, selectors, range)? {
        MatchedSeries::Some(found) | MatchedSeries::Undeleted(found) => found,
        MatchedSeries::All => view.state().index.all().clone(),
    };
    keep_in_range(view, found, range)
}

/// Finds the series whose labels are listed: those of [`find`], less those whose samples in the range are deleted.
fn find_labelled(
    view: &mut impl SteppedView,
    selectors: &[Vec<Matcher>],
    range: TimeRange,
) -> Result<MatchedSeries, ViewInvalidated> {
    let found = find(view, selectors, range)?;
    if matches!(found, MatchedSeries::Some(_)) || view.state().tombstones.is_empty() {
        return Ok(found);
    }
    let tombstones = Arc::clone(&view.state().tombstones);
    let mut listed = view.state().index.all().clone();
    for (position, series) in tombstones.series().enumerate() {
        if !is_listed(view.state(), series, range) {
            listed.remove(series.0 as u32);
        }
        if position % STEP_ITEMS == STEP_ITEMS - 1 {
            view.pause()?;
        }
    }
    Ok(MatchedSeries::Undeleted(listed))
}

/// Returns whether the head may have a sample in a range.
pub(crate) fn has_samples_in(state: &HeadState, range: TimeRange) -> bool {
    state.samples > 0 && !state.held().intersect(&range).is_empty()
}

/// Returns whether a series may have a sample in a range, judging by its first and last sample and the deleted ranges.
pub(crate) fn is_listed(state: &HeadState, series: SeriesRef, range: TimeRange) -> bool {
    let held = state.slots.by_ref(series).and_then(|series| series.held(state.dropped_until_ms));
    let held = held.map(|held| held.intersect(&range)).filter(|held| !held.is_empty());
    held.is_some_and(|held| state.tombstones.for_series(series).is_none_or(|deleted| !deleted.covers(&held)))
}

/// Removes series that have no sample in the range.
fn keep_in_range(
    view: &mut impl SteppedView,
    found: RoaringBitmap,
    range: TimeRange,
) -> Result<RoaringBitmap, ViewInvalidated> {
    let mut kept = RoaringBitmap::new();
    for slots in found.iter().collect::<Vec<u32>>().chunks(STEP_ITEMS) {
        let state = view.state();
        kept.extend(slots.iter().copied().filter(|slot| is_slot_listed(state, *slot, range)));
        view.pause()?;
    }
    Ok(kept)
}

/// Sorts results, cuts them at the caller's limit, and refuses to return more than the crate's limit.
fn bounded(mut results: Vec<String>, limit: Option<usize>) -> Result<Vec<String>, HeadError> {
    results.sort_unstable();
    results.dedup();
    results.truncate(limit.unwrap_or(usize::MAX));
    check_count(results.len())?;
    Ok(results)
}

fn check_count(count: usize) -> Result<(), HeadError> {
    if count > RESULTS_MAX { Err(HeadError::LimitExceeded { limit: RESULTS_MAX }) } else { Ok(()) }
}
