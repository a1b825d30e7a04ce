//! Values by step, stored only from the first step that has one to the last.
//!
//! Over a long range, most series of pods that come and go cover a small part of it. With a value for every step, memory and time
//! would grow with all series of the range times all steps.

use std::ops::Range;

use smallvec::SmallVec;

/// The value of a step without a float.
pub(super) const ABSENT: f64 = f64::from_bits(model::STALE_NAN_BITS);

/// Returns whether a value stands for no float.
pub(super) fn is_absent(value: f64) -> bool {
    value.to_bits() == model::STALE_NAN_BITS
}

/// A type with one value that stands for nothing.
pub(super) trait StepValue: Clone {
    const NOTHING: Self;

    fn is_something(&self) -> bool;
}

impl StepValue for f64 {
    const NOTHING: Self = ABSENT;

    fn is_something(&self) -> bool {
        !is_absent(*self)
    }
}

impl StepValue for bool {
    const NOTHING: Self = false;

    fn is_something(&self) -> bool {
        *self
    }
}

impl<T: Clone> StepValue for Option<T> {
    const NOTHING: Self = None;

    fn is_something(&self) -> bool {
        self.is_some()
    }
}

/// The values of a range of steps. All other steps have nothing, and so may steps within the range.
#[derive(Clone, Debug)]
pub(super) struct StepValues<T> {
    first: usize,
    /// A value or a sum's state of an instant query needs no allocation.
    values: SmallVec<T, 2>,
}

impl<T> Default for StepValues<T> {
    fn default() -> Self {
        Self { first: 0, values: SmallVec::new() }
    }
}

impl StepValues<f64> {
    /// Like [`Self::from_values`], but copies all at once.
    pub(super) fn from_slice(first: usize, values: &[f64]) -> Self {
        let mut all = Self { first, values: SmallVec::from(values) };
        all.trim();
        all
    }
}

impl<T: StepValue> StepValues<T> {
    /// Makes room for some steps.
    pub(super) fn new(steps: Range<usize>) -> Self {
        Self::filled(steps, T::NOTHING)
    }

    /// Gives some steps the same value.
    pub(super) fn filled(steps: Range<usize>, value: T) -> Self {
        Self { first: steps.start, values: std::iter::repeat_n(value, steps.len()).collect() }
    }

    /// Takes the values of the steps from `first` on.
    pub(super) fn from_values(first: usize, values: impl IntoIterator<Item = T>) -> Self {
        let values = values.into_iter();
        let mut all = Self { first, values: SmallVec::with_capacity(values.size_hint().0) };
        all.values.extend(values);
        all.trim();
        all
    }

    /// Returns the steps that are stored.
    pub(super) fn steps(&self) -> Range<usize> {
        self.first..self.first + self.values.len()
    }

    /// Returns whether no step is stored. After [`Self::trim`], that is whether there is nothing.
    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the value of a step that has one.
    #[inline]
    pub(super) fn get(&self, step: usize) -> Option<&T> {
        self.values.get(step.wrapping_sub(self.first)).filter(|value| value.is_something())
    }

    #[inline]
    pub(super) fn has(&self, step: usize) -> bool {
        self.get(step).is_some()
    }

    /// Returns the value of a step for a change, and makes room for it first.
    #[inline]
    pub(super) fn entry(&mut self, step: usize) -> &mut T {
        if !self.steps().contains(&step) {
            self.widen(step..step + 1);
        }
        &mut self.values[step - self.first]
    }

    /// Returns what is stored for [`Self::steps`].
    pub(super) fn as_slice(&self) -> &[T] {
        &self.values
    }

    pub(super) fn as_mut_slice(&mut self) -> &mut [T] {
        &mut self.values
    }

    /// Returns the values of some steps, which must be stored unless there are none.
    pub(super) fn slice(&self, steps: Range<usize>) -> &[T] {
        if steps.is_empty() { &[] } else { &self.values[steps.start - self.first..steps.end - self.first] }
    }

    /// Like [`Self::slice`], for a change.
    pub(super) fn slice_mut(&mut self, steps: Range<usize>) -> &mut [T] {
        if steps.is_empty() {
            return &mut [];
        }
        &mut self.values[steps.start - self.first..steps.end - self.first]
    }

    /// Iterates over the steps that have a value.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &T)> + Clone {
        self.steps().zip(self.as_slice()).filter(|(_, value)| value.is_something())
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (usize, &mut T)> {
        self.steps().zip(self.as_mut_slice()).filter(|(_, value)| value.is_something())
    }

    pub(super) fn into_steps(self) -> impl Iterator<Item = (usize, T)> {
        self.steps().zip(self.values).filter(|(_, value)| value.is_something())
    }

    /// Removes the values of the steps that are not kept.
    pub(super) fn retain(&mut self, keep: impl Fn(usize) -> bool) {
        for (step, value) in self.iter_mut() {
            if !keep(step) {
                *value = T::NOTHING;
            }
        }
    }

    /// Makes room for some more steps, and for those in between.
    pub(super) fn widen(&mut self, steps: Range<usize>) {
        if steps.is_empty() {
            return;
        }
        if self.is_empty() {
            *self = Self::new(steps);
            return;
        }
        if steps.start < self.first {
            self.values.splice(..0, std::iter::repeat_n(T::NOTHING, self.first - steps.start));
            self.first = steps.start;
        }
        if steps.end > self.steps().end {
            self.values.resize(steps.end - self.first, T::NOTHING);
        }
    }

    /// Returns how many bytes [`Self::widen`] adds.
    pub(super) fn widening_bytes(&self, steps: Range<usize>) -> usize {
        (hull(self.steps(), steps).len() - self.values.len()).saturating_mul(size_of::<T>())
    }

    /// Stops storing the steps before the first value and after the last.
    pub(super) fn trim(&mut self) {
        let end = self.values.iter().rposition(T::is_something).map_or(0, |last| last + 1);
        self.values.truncate(end);
        let start = self.values.iter().position(T::is_something).unwrap_or(0);
        if start > 0 {
            self.values.drain(..start);
            self.first += start;
        }
        if self.values.spilled() && self.values.len() < self.values.capacity() / 2 {
            self.values.shrink_to_fit();
        }
    }

    /// Moves all values to later steps.
    pub(super) fn shift(&mut self, steps: usize) {
        self.first += steps;
    }

    /// Returns the size of its allocation.
    pub(super) fn heap_bytes(&self) -> usize {
        if self.values.spilled() { self.values.capacity() * size_of::<T>() } else { 0 }
    }
}

/// Returns the steps that two ranges have in common.
pub(super) fn overlap(a: Range<usize>, b: Range<usize>) -> Range<usize> {
    let start = a.start.max(b.start);
    start..a.end.min(b.end).max(start)
}

/// Returns the shortest range that has the steps of two ranges.
pub(super) fn hull(a: Range<usize>, b: Range<usize>) -> Range<usize> {
    match (a.is_empty(), b.is_empty()) {
        (true, _) => b,
        (_, true) => a,
        _ => a.start.min(b.start)..a.end.max(b.end),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn they_hold_what_a_value_for_every_step_would(
            changes in prop::collection::vec((0..40usize, prop::option::of(0..9u8)), 0..30),
            kept_from in 0..40usize,
        ) {
            let mut all = [None; 40];
            let mut stored = StepValues::default();
            for (step, value) in changes {
                all[step] = value.filter(|_| step >= kept_from);
                *stored.entry(step) = value;
            }
            stored.retain(|step| step >= kept_from);
            stored.trim();
            let expected: Vec<_> = all.iter().enumerate().filter(|(_, value)| value.is_some()).collect();
            prop_assert_eq!(stored.iter().collect::<Vec<_>>(), expected.clone());
            let steps = expected.iter().map(|(step, _)| *step..step + 1).fold(0..0, hull);
            prop_assert_eq!(stored.as_slice(), &all[steps]);
            prop_assert!((0..40).all(|step| stored.has(step) == all[step].is_some()));
        }
    }
}
