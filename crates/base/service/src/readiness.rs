//! The reasons why a process is not ready: closed gates, and permanent failures.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// Maximum number of failures kept by name; later ones are only logged.
const FAILURES_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct ProcessReadiness {
    state: Mutex<ReadinessState>,
}

#[derive(Default)]
struct ReadinessState {
    next_gate: u64,
    /// Closed gates with their names and reasons.
    closed: BTreeMap<u64, (Cow<'static, str>, String)>,
    /// Workers that failed, each with its reason.
    failures: Vec<String>,
    is_stopping: bool,
}

impl ProcessReadiness {
    pub(crate) fn check(&self) -> Result<(), Vec<String>> {
        let state = self.state.lock();
        let gates = state.closed.values().map(|(what, reason)| format!("{what}: {reason}"));
        let stopping = state.is_stopping.then(|| "shutting down".to_owned());
        let reasons: Vec<String> = gates.chain(state.failures.iter().cloned()).chain(stopping).collect();
        if reasons.is_empty() { Ok(()) } else { Err(reasons) }
    }

    /// Returns whether the process is healthy; otherwise the failures that need a restart.
    pub(crate) fn check_health(&self) -> Result<(), Vec<String>> {
        let state = self.state.lock();
        if state.failures.is_empty() { Ok(()) } else { Err(state.failures.clone()) }
    }

    pub(crate) fn stop(&self) {
        self.state.lock().is_stopping = true;
    }

    pub(crate) fn fail(&self, reason: String) {
        let mut state = self.state.lock();
        if state.failures.len() < FAILURES_MAX {
            state.failures.push(reason);
        }
    }
}

/// A condition for readiness; closed at first, and permanently if dropped while closed.
pub struct ReadyGate {
    readiness: Arc<ProcessReadiness>,
    what: Cow<'static, str>,
    id: u64,
}

impl ReadyGate {
    pub(crate) fn new(readiness: Arc<ProcessReadiness>, what: Cow<'static, str>) -> Self {
        let id = {
            let mut state = readiness.state.lock();
            state.next_gate += 1;
            let id = state.next_gate;
            state.closed.insert(id, (what.clone(), "starting".to_owned()));
            id
        };
        Self { readiness, what, id }
    }

    /// Marks the condition as met.
    pub fn open(&self) {
        self.readiness.state.lock().closed.remove(&self.id);
    }

    /// Marks the condition as not met, with a reason.
    pub fn close(&self, reason: impl Into<String>) {
        self.readiness.state.lock().closed.insert(self.id, (self.what.clone(), reason.into()));
    }
}
