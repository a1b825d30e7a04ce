//! A ruler's copy of the alerts of all groups. In a storm it is large, so all who need it share one.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use alerts::AlertingState;
use session::{ClusterSession, KnownAlerts};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long a reader waits for the next part of the first copy.
const PART_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits for all parts. Its rules are not evaluated meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The alert state. Only a ruler that sends to external Alertmanagers follows it all the time.
#[derive(Default)]
pub(crate) struct AlertStateCopy {
    known: watch::Sender<KnownAlerts>,
    is_followed: AtomicBool,
}

impl AlertStateCopy {
    /// Keeps the copy current until the ruler stops.
    pub(crate) async fn follow(&self, session: &ClusterSession) -> Infallible {
        self.is_followed.store(true, Ordering::Relaxed);
        loop {
            session.follow_rule_alerts(&self.known).await;
        }
    }

    /// Returns what was last received, which may be nothing.
    pub(crate) fn latest(&self) -> AlertingState {
        self.known.borrow().states.rules.clone()
    }

    /// Returns the copy if it is followed, and has arrived in time.
    pub(crate) async fn read_if_followed(&self) -> Option<AlertingState> {
        if self.is_followed.load(Ordering::Relaxed) { wait_for_first(&self.known).await } else { None }
    }

    /// Returns the copy, or fetches one if it is not followed; `None` if none arrives in time.
    pub(crate) async fn read(&self, session: &ClusterSession) -> Option<AlertingState> {
        if self.is_followed.load(Ordering::Relaxed) {
            return wait_for_first(&self.known).await;
        }
        let known = watch::Sender::default();
        tokio::select! {
            () = session.follow_rule_alerts(&known) => None,
            state = wait_for_first(&known) => state,
        }
    }
}

/// Waits while the first copy is arriving: a reader that went on without it would fetch the same alerts, and hold them twice.
async fn wait_for_first(known: &watch::Sender<KnownAlerts>) -> Option<AlertingState> {
    let deadline = Instant::now() + READ_TIMEOUT;
    let mut copies = known.subscribe();
    while copies.borrow_and_update().index == 0 {
        timeout_at(deadline.min(Instant::now() + PART_TIMEOUT), copies.changed()).await.ok()?.ok()?;
    }
    Some(copies.borrow().states.rules.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a reader gets a copy whose parts arrive at an interval.
    async fn is_awaited(parts: u32, interval_seconds: u64) -> bool {
        let known = watch::Sender::<KnownAlerts>::default();
        let arrival = async {
            for part in 1..=parts {
                tokio::time::sleep(Duration::from_secs(interval_seconds)).await;
                known.send_modify(|copy| copy.index = u64::from(part == parts));
            }
        };
        tokio::join!(wait_for_first(&known), arrival).0.is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_waits_while_parts_arrive_but_not_for_ever() {
        assert!(is_awaited(6, 4).await);
        assert!(!is_awaited(1, 6).await);
        assert!(!is_awaited(9, 4).await);
    }
}
