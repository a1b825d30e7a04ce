//! Keeps the empty control state, with which a session begins, from leaving this crate.
//!
//! It reads like a cluster without labels, members or blocks, so no answer may rest on it. The state of a cluster that is too old for
//! this release counts as unknown too. A [`ClusterSession`] therefore gives out the state only in these ways:
//! - A worker waits for a [`KnownSession`] at its start, and passes it on to what it builds.
//! - Code that may run earlier asks for a [`KnownSession`] or one [`KnownState`], and handles [`UnknownState`].
//! - A part of a role that is set up earlier, but needs a [`KnownSession`], is kept in a [`WhenKnown`].

use std::convert::Infallible;
use std::ops::Deref;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use cluster::{ClusterLevel, ClusterSettings, ControlState, MemberRole, OldCluster};
use model::ErrorKind;
use parking_lot::Mutex;
use storage::StorageError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{ClusterSession, VersionPin};

/// A session that has received the control state of a bootstrapped cluster. From then on it always has one, which may be old.
#[derive(Clone)]
pub struct KnownSession(Arc<ClusterSession>);

/// The control state of a bootstrapped cluster. Only [`ClusterSession::known_state`] makes one.
pub struct KnownState(Arc<ControlState>);

/// Why a process has no control state to work with.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum UnknownState {
    /// It has not arrived.
    #[error(
        "this {0} does not know its cluster yet: it is starting, or cannot reach a majority of the ingesters"
    )]
    Missing(MemberRole),
    /// See [`OldCluster`].
    #[error("the cluster is too old for the release of this {0}: {step}", step = OldCluster::describe_step())]
    OldCluster(MemberRole),
}

/// A value that is built from a [`KnownSession`] at its first use.
pub struct WhenKnown<T> {
    session: Arc<ClusterSession>,
    build: Mutex<Option<BuildValue<T>>>,
    value: OnceLock<T>,
}

type BuildValue<T> = Box<dyn FnOnce(KnownSession) -> T + Send>;

impl ClusterSession {
    /// Returns the latest control state.
    ///
    /// # Errors
    /// Before it has arrived. Once known, it stays so.
    pub fn known_state(&self) -> Result<KnownState, UnknownState> {
        if self.is_known.load(Ordering::Acquire) {
            Ok(KnownState(self.copy()))
        } else if self.old_cluster.borrow().is_some() {
            Err(UnknownState::OldCluster(self.config().role))
        } else {
            Err(UnknownState::Missing(self.config().role))
        }
    }

    /// Returns this session with access to the control state.
    ///
    /// # Errors
    /// As [`ClusterSession::known_state`].
    pub fn try_known(self: &Arc<Self>) -> Result<KnownSession, UnknownState> {
        self.known_state().map(|_| KnownSession(Arc::clone(self)))
    }

    /// Waits until the control state is known, which may be never. Cancel-safe.
    pub async fn known(self: &Arc<Self>) -> KnownSession {
        let mut states = self.watch_copy();
        loop {
            if let Ok(session) = self.try_known() {
                return session;
            }
            states.changed().await.expect("the sender lives as long as the session");
        }
    }

    /// Calls `start` once the control state is known, unless `shutdown` comes first. It is meant to be spawned as a worker.
    ///
    /// # Errors
    /// Never.
    pub async fn start_when_known(
        self: Arc<Self>,
        shutdown: CancellationToken,
        start: impl FnOnce(KnownSession),
    ) -> Result<(), Infallible> {
        if let Some(session) = shutdown.run_until_cancelled(self.known()).await {
            start(session);
        }
        Ok(())
    }

    /// Returns the copy of the control state, which may still be the empty one: joining and following must work without it.
    pub(crate) fn copy(&self) -> Arc<ControlState> {
        self.state.borrow().clone()
    }

    /// Returns a receiver of each new [`ClusterSession::copy`].
    pub(crate) fn watch_copy(&self) -> watch::Receiver<Arc<ControlState>> {
        self.state.subscribe()
    }

    /// Changes the copy of the control state. Whoever sees the first known one also finds the membership.
    pub(crate) fn change_state(&self, change: impl FnOnce(&mut Arc<ControlState>)) {
        self.state.send_modify(|state| {
            change(state);
            if state.settings.is_some() && state.level >= ClusterLevel::LAST_RELEASE {
                self.is_known.store(true, Ordering::Release);
            }
        });
    }

    /// Gives out the present copy, and wakes those that wait for it.
    pub(crate) fn mark_known(&self) {
        self.state.send_modify(|_| self.is_known.store(true, Ordering::Release));
    }
}

impl KnownSession {
    /// Returns the latest control state.
    pub fn state(&self) -> Arc<ControlState> {
        self.copy()
    }

    /// Returns a receiver that is notified of each new control state.
    pub fn watch(&self) -> watch::Receiver<Arc<ControlState>> {
        self.watch_copy()
    }

    /// Returns the latest control state for a query: until the pin is dropped, the cluster deletes no block of
    /// this version, as long as this process is a member.
    pub fn pin(&self) -> (Arc<ControlState>, VersionPin) {
        self.pins.pin(|| {
            let state = self.state();
            (state.version, state)
        })
    }
}

impl Deref for KnownSession {
    type Target = Arc<ClusterSession>;

    fn deref(&self) -> &Arc<ClusterSession> {
        &self.0
    }
}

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

impl From<UnknownState> for StorageError {
    fn from(error: UnknownState) -> Self {
        Self::new(ErrorKind::Unavailable, error.to_string())
    }
}

impl<T> WhenKnown<T> {
    /// Keeps `build` for the first use after `session` has received the control state. It is called at most once.
    pub fn new(session: Arc<ClusterSession>, build: impl FnOnce(KnownSession) -> T + Send + 'static) -> Self {
        Self { session, build: Mutex::new(Some(Box::new(build))), value: OnceLock::new() }
    }

    /// Returns the value.
    ///
    /// # Errors
    /// As [`ClusterSession::known_state`].
    pub fn try_get(&self) -> Result<&T, UnknownState> {
        match self.value.get() {
            Some(value) => Ok(value),
            None => Ok(self.get_or_build(self.session.try_known()?)),
        }
    }

    /// Waits until the control state is known, and returns the value. Cancel-safe.
    pub async fn get(&self) -> &T {
        self.get_or_build(self.session.known().await)
    }

    fn get_or_build(&self, session: KnownSession) -> &T {
        self.value.get_or_init(|| {
            let build = self.build.lock().take().expect("the value is built once");
            build(session)
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::membership::tests::{bootstrap, create_session};

    #[tokio::test]
    async fn nothing_gets_the_state_before_it_has_settings_and_its_level() {
        let session = create_session();
        let version = WhenKnown::new(Arc::clone(&session), |session| session.state().version);
        let mut waiting = Box::pin(version.get());
        // A control group may have entries before its cluster is bootstrapped.
        session.change_state(|state| Arc::make_mut(state).version = 7);
        assert!(session.try_known().is_err());
        // A new cluster is bootstrapped before its level is raised.
        bootstrap(&session, ClusterLevel::FIRST);
        assert!(session.try_known().is_err() && session.known_state().is_err());
        assert!(version.try_get().is_err());
        assert_eq!(waiting.as_mut().now_or_never(), None);

        bootstrap(&session, ClusterLevel::NEWEST);
        assert_eq!(*waiting.await, 7);
        session.change_state(|state| Arc::make_mut(state).version = 8);
        assert_eq!(version.try_get().ok(), Some(&7), "it is built once");
        assert_eq!(session.known().await.state().version, 8);
    }

    #[tokio::test]
    async fn a_worker_starts_with_the_state_unless_the_shutdown_comes_first() {
        for stops_first in [false, true] {
            let session = create_session();
            let shutdown = CancellationToken::new();
            let mut has_started = false;
            let mut waiting =
                Box::pin(Arc::clone(&session).start_when_known(shutdown.clone(), |_| has_started = true));
            assert!(waiting.as_mut().now_or_never().is_none());
            if stops_first {
                shutdown.cancel();
            } else {
                bootstrap(&session, ClusterLevel::NEWEST);
            }
            let Ok(()) = waiting.await;
            assert_eq!(has_started, !stops_first);
        }
    }
}
