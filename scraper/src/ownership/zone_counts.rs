//! Reports the numbers of targets by zone to the control group, if this is the scraper that does so.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ControlCommand, TargetCounts};
use session::KnownSession;
use tokio::sync::watch;
use tracing::warn;

use crate::ownership::TargetOwnership;
use crate::target_list::TargetList;

/// How often the counts are compared with the reported ones. It also lets the discovery of a scraper that has just started finish.
const INTERVAL: Duration = Duration::from_secs(10);

/// Runs for ever.
pub(crate) async fn report(session: KnownSession, targets: watch::Receiver<Arc<TargetList>>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let state = session.state();
        if !TargetOwnership::new(session.membership(), &state).reports_counts() {
            continue;
        }
        let list = targets.borrow().clone();
        let counts = TargetCounts::from_zones(list.targets.iter().map(|target| &*target.zone));
        if counts.differ_much(&state.target_counts)
            && let Err(error) = session.propose(&ControlCommand::ReportTargets { counts }).await
        {
            warn!(%error, "cannot report the numbers of targets by zone; retrying");
        }
    }
}
