//! The states of aggregations that keep one state per group and step.

use crate::exec::kahan::{KahanSum, RunningMean};
use crate::exec::step_values::{StepValues, is_absent, overlap};

/// The states of one group, by step.
pub(in super::super) type GroupStates<S> = StepValues<Option<S>>;

/// Adds the floats of a row to the states of the steps from `first` on; other steps are left out.
pub(super) fn add_row<S: AggregateState>(states: &mut [Option<S>], first: usize, floats: &StepValues<f64>) {
    let steps = overlap(first..first + states.len(), floats.steps());
    let states = states.get_mut(steps.start - first..).unwrap_or_default();
    for (state, value) in states.iter_mut().zip(floats.slice(steps)) {
        if !is_absent(*value) {
            match state {
                Some(state) => state.add(*value),
                None => *state = Some(S::first(*value)),
            }
        }
    }
}

/// The state of one group at one step.
pub(in super::super) trait AggregateState: Copy + Send {
    /// The number of floats in its serialised form.
    const CELLS: usize;

    fn first(value: f64) -> Self;
    fn add(&mut self, value: f64);
    fn finish(self) -> f64;

    /// Fills [`AggregateState::CELLS`] floats, the first of which is never [`super::super::step_values::ABSENT`].
    fn ship(self, cells: &mut [f64]) {
        cells[0] = self.finish();
    }
    /// Reads a serialised state.
    fn unship(cells: &[f64]) -> Self {
        Self::first(cells[0])
    }
    /// Merges the state of another part of the group.
    fn merge(&mut self, other: Self) {
        self.add(other.finish());
    }
}

impl AggregateState for KahanSum {
    const CELLS: usize = 2;

    fn first(value: f64) -> Self {
        Self::new(value)
    }
    fn add(&mut self, value: f64) {
        Self::add(self, value);
    }
    fn finish(self) -> f64 {
        self.value()
    }
    fn ship(self, cells: &mut [f64]) {
        cells.copy_from_slice(&self.parts());
    }
    fn unship(cells: &[f64]) -> Self {
        Self::from_parts([cells[0], cells[1]])
    }
    fn merge(&mut self, other: Self) {
        Self::merge(self, other);
    }
}

impl AggregateState for RunningMean {
    const CELLS: usize = 4;

    fn first(value: f64) -> Self {
        let mut mean = Self::default();
        mean.add(value);
        mean
    }
    fn add(&mut self, value: f64) {
        Self::add(self, value);
    }
    fn finish(self) -> f64 {
        self.value()
    }
    fn ship(self, cells: &mut [f64]) {
        cells.copy_from_slice(&self.parts());
    }
    fn unship(cells: &[f64]) -> Self {
        Self::from_parts([cells[0], cells[1], cells[2], cells[3]])
    }
    fn merge(&mut self, other: Self) {
        Self::merge(self, other);
    }
}

#[derive(Clone, Copy)]
pub(in super::super) struct MinState(f64);

impl AggregateState for MinState {
    const CELLS: usize = 1;

    fn first(value: f64) -> Self {
        Self(value)
    }
    fn add(&mut self, value: f64) {
        if value < self.0 || self.0.is_nan() {
            self.0 = value;
        }
    }
    fn finish(self) -> f64 {
        self.0
    }
}

#[derive(Clone, Copy)]
pub(in super::super) struct MaxState(f64);

impl AggregateState for MaxState {
    const CELLS: usize = 1;

    fn first(value: f64) -> Self {
        Self(value)
    }
    fn add(&mut self, value: f64) {
        if value > self.0 || self.0.is_nan() {
            self.0 = value;
        }
    }
    fn finish(self) -> f64 {
        self.0
    }
}

#[derive(Clone, Copy)]
pub(in super::super) struct CountState(u64);

impl AggregateState for CountState {
    const CELLS: usize = 1;

    fn first(_: f64) -> Self {
        Self(1)
    }
    fn add(&mut self, _: f64) {
        self.0 += 1;
    }
    fn finish(self) -> f64 {
        self.0 as f64
    }
    fn unship(cells: &[f64]) -> Self {
        Self(cells[0] as u64)
    }
    fn merge(&mut self, other: Self) {
        self.0 = self.0.saturating_add(other.0);
    }
}

#[derive(Clone, Copy)]
pub(in super::super) struct GroupState;

impl AggregateState for GroupState {
    const CELLS: usize = 1;

    fn first(_: f64) -> Self {
        Self
    }
    fn add(&mut self, _: f64) {}
    fn finish(self) -> f64 {
        1.0
    }
}

/// Population variance, by Welford's algorithm.
#[derive(Clone, Copy)]
pub(in super::super) struct VarianceState {
    count: f64,
    mean: f64,
    squares: f64,
}

impl AggregateState for VarianceState {
    const CELLS: usize = 3;

    fn first(value: f64) -> Self {
        Self { count: 1.0, mean: value, squares: if value.is_finite() { 0.0 } else { f64::NAN } }
    }
    fn add(&mut self, value: f64) {
        self.count += 1.0;
        let delta = value - self.mean;
        self.mean += delta / self.count;
        self.squares += delta * (value - self.mean);
    }
    fn finish(self) -> f64 {
        self.squares / self.count
    }
    fn ship(self, cells: &mut [f64]) {
        cells.copy_from_slice(&[self.count, self.mean, self.squares]);
    }
    fn unship(cells: &[f64]) -> Self {
        Self { count: cells[0], mean: cells[1], squares: cells[2] }
    }
    // Chan, Golub and LeVeque, "Updating Formulae and a Pairwise Algorithm for Computing Sample Variances".
    fn merge(&mut self, other: Self) {
        let count = self.count + other.count;
        let delta = other.mean - self.mean;
        self.squares += other.squares + delta * delta * (self.count * other.count / count);
        self.mean += delta * (other.count / count);
        self.count = count;
    }
}

#[derive(Clone, Copy)]
pub(in super::super) struct DeviationState(VarianceState);

impl AggregateState for DeviationState {
    const CELLS: usize = VarianceState::CELLS;

    fn first(value: f64) -> Self {
        Self(VarianceState::first(value))
    }
    fn add(&mut self, value: f64) {
        self.0.add(value);
    }
    fn finish(self) -> f64 {
        self.0.finish().sqrt()
    }
    fn ship(self, cells: &mut [f64]) {
        self.0.ship(cells);
    }
    fn unship(cells: &[f64]) -> Self {
        Self(VarianceState::unship(cells))
    }
    fn merge(&mut self, other: Self) {
        self.0.merge(other.0);
    }
}
