//! Pauses a group's work during a short lapse of the ruler's membership.
//!
//! A membership lapses when the response to a heartbeat is late, and that response usually renews it. Taking a group over again costs
//! several round trips to the control leader. On a slow link the next lapse would come before they end, and no rule would ever run.
//!
//! Paused work is not polled. That is as safe as a pause of the whole process, and a renewal shows that nobody else has had the group.

use std::time::Duration;

use session::{ClusterSession, LiveMembership};

/// The longest pause: the time between two heartbeats. After it, the group counts as lost.
const PAUSE_MAX: Duration = proto::timers::HEARTBEAT_INTERVAL;

/// Runs `work` whenever the membership is valid; returns `None` if it stays invalid. `on_lapse` learns how long ago each lapse began.
pub(crate) async fn run_while_member<T, F: Future<Output = ()>>(
    session: &ClusterSession,
    membership: LiveMembership,
    work: impl Future<Output = T>,
    on_lapse: impl Fn(Duration) -> F,
) -> Option<T> {
    let mut work = std::pin::pin!(work);
    loop {
        let lapsed_for = tokio::select! {
            biased;
            lapsed_for = session.wait_lapsed(membership) => lapsed_for?,
            outcome = &mut work => return Some(outcome),
        };
        on_lapse(lapsed_for).await;
        tokio::time::timeout(PAUSE_MAX, session.wait_renewed(membership)).await.ok()?;
    }
}
