//! What writers were told and what readers saw, and whether the two agree.
//!
//! Each [`SampleStream`] is one series with one writer, which numbers its samples 0, 1, 2 ... and may send one again until it is
//! answered. A sample names itself: [`NumberScheme`] gives each number one time and one value, so whatever is read can be traced
//! to who sent it. The history does not know how samples travel, nor what a clock is: moments come from the caller, all from
//! one clock, real or simulated.
//!
//! 1. [`WriteHistory::send`] before a sample leaves the writer, [`WriteHistory::acknowledge`] or [`WriteHistory::refuse`] after its response;
//!    without either nobody knows what became of it, and it may be found or not.
//! 2. [`WriteHistory::judge`] once a response to a query is there: what it says of all streams, against all that was noted until
//!    then. The rules are the variants of [`BrokenPromise`].

mod judge;
mod scheme;
#[cfg(test)]
mod tests;
mod violation;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub use scheme::{NumberScheme, SampleStream};
pub use violation::BrokenPromise;

/// A moment on the clock of a history, in any unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryMoment(pub u64);

/// Somebody who reads again and again and must never see less than before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReaderSession(pub u32);

/// What became of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SampleOutcome {
    /// No response, or one that says nothing.
    Unknown,
    Acknowledged(HistoryMoment),
    Refused,
}

/// A sample that was sent at least once.
#[derive(Clone, Copy, Debug)]
struct SentSample {
    first: HistoryMoment,
    outcome: SampleOutcome,
}

/// The response to one query.
#[derive(Clone, Debug)]
pub struct QueryRead {
    /// Session that sent the query.
    pub session: ReaderSession,
    /// What was acknowledged before this moment must be in the response: when the query began, or earlier by as much as it may
    /// be stale.
    pub fresh_to: HistoryMoment,
    /// The numbers whose times the query covers.
    pub numbers: Range<u64>,
    /// All series of the response with their samples, times in milliseconds, in the order of the response.
    pub found: BTreeMap<SampleStream, Vec<(i64, f64)>>,
}

/// Everything that was sent, and what each session has seen.
#[derive(Clone, Debug)]
pub struct WriteHistory {
    scheme: NumberScheme,
    sent: BTreeMap<SampleStream, BTreeMap<u64, SentSample>>,
    seen: BTreeMap<(ReaderSession, SampleStream), BTreeSet<u64>>,
}

impl WriteHistory {
    /// Makes an empty history of samples as `scheme` has them.
    pub fn new(scheme: NumberScheme) -> Self {
        Self { scheme, sent: BTreeMap::new(), seen: BTreeMap::new() }
    }

    /// Returns the scheme.
    pub fn scheme(&self) -> NumberScheme {
        self.scheme
    }

    /// Notes that a sample is about to be sent, for the first time or again.
    pub fn send(&mut self, stream: SampleStream, number: u64, at: HistoryMoment) {
        let fresh = SentSample { first: at, outcome: SampleOutcome::Unknown };
        self.sent.entry(stream).or_default().entry(number).or_insert(fresh);
    }

    /// Notes that a sample was acknowledged.
    ///
    /// # Panics
    /// When it was never sent, or refused before: then the writer is wrong, not the system.
    pub fn acknowledge(&mut self, stream: SampleStream, number: u64, at: HistoryMoment) {
        let sent = self.sample(stream, number);
        assert_ne!(sent.outcome, SampleOutcome::Refused, "{stream} {number} was refused for good");
        if sent.outcome == SampleOutcome::Unknown {
            sent.outcome = SampleOutcome::Acknowledged(at);
        }
    }

    /// Notes that a sample was refused for good, and is nowhere.
    ///
    /// # Panics
    /// When it was never sent, or acknowledged before.
    pub fn refuse(&mut self, stream: SampleStream, number: u64) {
        let sent = self.sample(stream, number);
        assert!(
            !matches!(sent.outcome, SampleOutcome::Acknowledged(_)),
            "{stream} {number} was acknowledged"
        );
        sent.outcome = SampleOutcome::Refused;
    }

    /// Returns how many samples were acknowledged.
    pub fn acknowledged(&self) -> usize {
        let samples = self.sent.values().flat_map(BTreeMap::values);
        samples.filter(|sent| matches!(sent.outcome, SampleOutcome::Acknowledged(_))).count()
    }

    fn sample(&mut self, stream: SampleStream, number: u64) -> &mut SentSample {
        let sent = self.sent.get_mut(&stream).and_then(|samples| samples.get_mut(&number));
        sent.unwrap_or_else(|| panic!("{stream} {number} was answered and never sent"))
    }
}
