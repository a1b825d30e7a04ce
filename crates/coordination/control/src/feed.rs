//! The applied control state, and the recent commands that led to it, for watchers.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use cluster::ControlState;
use parking_lot::Mutex;
use tokio::sync::watch;

/// How many commands are kept for watchers that lag; a watcher that lags further gets a snapshot.
const RECENT_MAX: usize = 1024;

/// Written by the control group's apply, read by services and workers.
pub struct ControlFeed {
    recent: Mutex<VecDeque<(u64, Bytes)>>,
    state: watch::Sender<Arc<ControlState>>,
}

impl ControlFeed {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            recent: Mutex::default(),
            state: watch::Sender::new(Arc::new(ControlState::default())),
        })
    }

    /// Returns the state as applied by this replica.
    pub fn state(&self) -> Arc<ControlState> {
        self.state.borrow().clone()
    }

    /// Returns a receiver that wakes at each new state.
    pub fn subscribe(&self) -> watch::Receiver<Arc<ControlState>> {
        self.state.subscribe()
    }

    /// Publishes the state after one command.
    pub(crate) fn advance(&self, state: Arc<ControlState>, command: Bytes) {
        let mut recent = self.recent.lock();
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back((state.version, command));
        self.state.send_replace(state);
    }

    /// Publishes a state that does not follow from the last one by a command.
    pub(crate) fn reset(&self, state: Arc<ControlState>) {
        self.recent.lock().clear();
        self.state.send_replace(state);
    }

    /// Returns the next commands for a watcher at `version`: none if it is up to date, `None` if it needs a snapshot.
    pub(crate) fn commands_after(&self, version: u64) -> Option<Vec<(u64, Bytes)>> {
        let recent = self.recent.lock();
        if version >= self.state.borrow().version {
            return Some(Vec::new());
        }
        recent.front().filter(|(first, _)| version > 0 && *first <= version + 1)?;
        Some(recent.iter().filter(|(at, _)| *at > version).cloned().collect())
    }
}
