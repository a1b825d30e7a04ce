//! Reports to the control group which jobs this scraper has discovered. It gets a share of a job only then.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ControlCommand, DiscoveredJobs};
use session::{KnownSession, LiveMembership};
use tokio::sync::watch;
use tracing::warn;

use crate::target_list::TargetList;

/// Pause after a report that failed. A membership can also become valid again without a message, so it is checked this often.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Reports after each change of the jobs, and under each new membership. Runs until it is dropped.
pub(crate) async fn report(session: KnownSession, mut targets: watch::Receiver<Arc<TargetList>>) {
    let mut states = session.watch();
    let mut joins = session.watch_joins();
    let mut jobs = discovered_jobs(&targets.borrow_and_update());
    let mut reported: Option<(LiveMembership, DiscoveredJobs)> = None;
    loop {
        if let Some(membership @ LiveMembership { node, epoch }) = session.membership()
            && reported.as_ref().is_none_or(|(under, known)| *under != membership || *known != jobs)
        {
            match session.propose(&ControlCommand::ReportJobs { node, epoch, jobs: jobs.clone() }).await {
                Ok(_) => reported = Some((membership, jobs.clone())),
                Err(error) => {
                    // It may have been committed all the same, so the report before it no longer counts.
                    reported = None;
                    warn!(%error, "cannot report the discovered jobs; retrying");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
        tokio::select! {
            Ok(()) = targets.changed() => jobs = discovered_jobs(&targets.borrow_and_update()),
            Ok(()) = states.changed() => {}
            Ok(()) = joins.changed() => {}
            () = tokio::time::sleep(RETRY_PAUSE) => {}
        }
    }
}

fn discovered_jobs(list: &TargetList) -> DiscoveredJobs {
    DiscoveredJobs::new(list.health.iter().map(|(name, health)| (name.as_str(), health.missing_sources)))
}
