//! Tells a control state that came from the cluster from the empty one with which a session begins.
//!
//! The empty state reads like a cluster at level 0 without labels, members or blocks, so no answer may rest on it.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster::{ClusterSettings, ControlState, MemberRole};

use crate::ClusterSession;

/// The control state of a bootstrapped cluster. Only [`ClusterSession::known_state`] makes one.
pub struct KnownState(Arc<ControlState>);

/// A process has not received the control state.
#[derive(Debug, thiserror::Error)]
#[error(
    "this {0} does not know its cluster yet: it is starting, or cannot reach a majority of the ingesters"
)]
pub struct UnknownState(MemberRole);

impl KnownState {
    /// Returns the cluster's settings.
    pub fn settings(&self) -> &ClusterSettings {
        self.0.settings.as_deref().expect("a known state has settings")
    }
}

impl Deref for KnownState {
    type Target = ControlState;

    fn deref(&self) -> &ControlState {
        &self.0
    }
}

impl ClusterSession {
    /// Returns the latest control state.
    ///
    /// # Errors
    /// Before it has arrived. Once known, it stays so.
    pub fn known_state(&self) -> Result<KnownState, UnknownState> {
        let state = self.state();
        if state.settings.is_some() { Ok(KnownState(state)) } else { Err(UnknownState(self.config().role)) }
    }

    /// Changes the copy of the control state. Whoever sees the first known one also finds the membership.
    pub(crate) fn change_state(&self, change: impl FnOnce(&mut Arc<ControlState>)) {
        self.state.send_modify(|state| {
            change(state);
            self.is_known.store(state.settings.is_some(), Ordering::Release);
        });
    }

    /// Waits until the control state is known. Cancel-safe.
    pub async fn wait_known(&self) {
        let mut states = self.watch();
        while self.known_state().is_err() {
            states.changed().await.expect("the sender lives as long as the session");
        }
    }
}
