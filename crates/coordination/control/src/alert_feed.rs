//! The alert state and the notifiers' state, as applied by this replica: changed by the state machine, read by services.
//!
//! These states are not part of the control state: that would send every alert to every member. Notifiers follow them here:
//! first both states, then each command as it is applied. A follower that lags too far starts over, so the queue of commands is
//! bounded.

use std::sync::Arc;

use alerts::GroupAlertState;
use bytes::Bytes;
use parking_lot::Mutex;
use session::{AlertStates, KnownAlerts};
use tokio::sync::broadcast;

/// How many commands wait for the slowest follower: 64 MiB at most.
const WAITING_MAX: usize = 256;

/// Update sent to followers of the feed.
#[derive(Clone, Debug)]
pub(crate) enum FeedUpdate {
    /// A command was applied at this log index.
    Applied(u64, Bytes),
    /// The states were replaced, so followers must start over.
    Replaced,
}

/// This replica's alert state, and its followers.
pub struct AlertFeed {
    known: Mutex<KnownAlerts>,
    news: broadcast::Sender<FeedUpdate>,
}

impl AlertFeed {
    pub(crate) fn new() -> Arc<Self> {
        let (news, _) = broadcast::channel(WAITING_MAX);
        Arc::new(Self { known: Mutex::default(), news })
    }

    /// Returns both states with their log index; 0 when that is not known since they came from a snapshot.
    pub fn known(&self) -> KnownAlerts {
        self.known.lock().clone()
    }

    /// Returns a rule group's part of the alert state.
    pub(crate) fn group(&self, name: &str) -> Option<Arc<GroupAlertState>> {
        self.known.lock().states.rules.group(name)
    }

    /// Returns both states, and everything that is applied to them from now on.
    pub(crate) fn follow(&self) -> (KnownAlerts, broadcast::Receiver<FeedUpdate>) {
        let known = self.known.lock();
        (known.clone(), self.news.subscribe())
    }

    /// Applies a command, and sends it to followers unless it is refused.
    pub(crate) fn change<T, E>(
        &self,
        index: u64,
        command: &[u8],
        change: impl FnOnce(&mut AlertStates) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut known = self.known.lock();
        known.index = index;
        let done = change(&mut known.states)?;
        // Sent under the lock, so that a new follower misses nothing and receives nothing twice.
        if self.news.receiver_count() > 0 {
            // The last follower may have left.
            let _ = self.news.send(FeedUpdate::Applied(index, Bytes::copy_from_slice(command)));
        }
        Ok(done)
    }

    /// Advances the log index past a command for another state.
    pub(crate) fn pass(&self, index: u64) {
        self.known.lock().index = index;
    }

    /// Replaces both states with those of a snapshot.
    pub(crate) fn replace(&self, states: AlertStates) {
        let mut known = self.known.lock();
        *known = KnownAlerts { index: 0, states };
        // There may be no followers.
        let _ = self.news.send(FeedUpdate::Replaced);
    }
}
