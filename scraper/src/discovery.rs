//! Updates the list of targets when jobs or discovered targets change. Jobs come from the configuration and from the
//! operator's resources.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use discovery::{DiscoverySet, ScrapeConfig};
use operator::OperatorJobs;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::target_list::{ListMaker, TargetList};

/// Time during which further changes are collected; Prometheus waits up to five seconds.
const GATHER_PAUSE: Duration = Duration::from_secs(1);

/// Creates a new list after each change of jobs or discovered targets, until shutdown.
pub(crate) async fn run(
    mut discoveries: DiscoverySet,
    mut jobs: watch::Receiver<OperatorJobs>,
    mut operator: watch::Receiver<OperatorJobs>,
    targets: watch::Sender<Arc<TargetList>>,
    shutdown: CancellationToken,
) -> Result<(), std::convert::Infallible> {
    let mut maker = ListMaker::default();
    loop {
        let mut now: Vec<Arc<ScrapeConfig>> = jobs.borrow_and_update().to_vec();
        let own: HashSet<String> = now.iter().map(|job| job.job_name.clone()).collect();
        let others = operator.borrow_and_update().clone();
        now.extend(others.iter().filter(|job| !own.contains(&job.job_name)).cloned());
        let wanted: HashSet<&discovery::DiscoveryConfig> =
            now.iter().flat_map(|job| &job.discoveries).collect();
        discoveries.follow(wanted);
        targets.send_replace(Arc::new(maker.make(&now, |discovery| discoveries.found(discovery))));
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            () = discoveries.changed() => {}
            // Targets may still change after the sender of the jobs is gone.
            Ok(()) = jobs.changed() => continue,
            Ok(()) = operator.changed() => continue,
        }
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            () = tokio::time::sleep(GATHER_PAUSE) => {}
        }
    }
}
