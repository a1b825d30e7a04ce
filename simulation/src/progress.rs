//! Records when each kind of work last succeeded, so that a run can check that all of it goes on during a fault.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// The last success of each kind of work, in the time of the simulation. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ProgressLog(Arc<Mutex<BTreeMap<String, Duration>>>);

impl ProgressLog {
    /// Notes a success; `work` completes "no … for ten seconds".
    pub(crate) fn note(&self, work: String) {
        self.0.lock().insert(work, crate::ambient::true_elapsed());
    }

    /// Returns how many kinds of work have succeeded.
    pub(crate) fn kinds(&self) -> usize {
        self.0.lock().len()
    }

    /// Returns the work that has not succeeded for the longest time, and when it last did.
    pub(crate) fn oldest(&self) -> Option<(String, Duration)> {
        self.0.lock().iter().min_by_key(|(_, at)| **at).map(|(work, at)| (work.clone(), *at))
    }
}
