//! Updates the list of targets when jobs or discovered targets change. Jobs come from the configuration and from the
//! operator's resources.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use discovery::{DiscoverySet, FoundTargets, ScrapeConfig};
use operator::OperatorJobs;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::target_list::{ListMaker, TargetList};

/// Time during which further changes are collected; Prometheus waits up to five seconds.
const GATHER_PAUSE: Duration = Duration::from_secs(1);

/// How the discovery of a job goes.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobHealth {
    /// How many of its sources have never answered in full.
    pub(crate) missing_sources: u32,
    /// Why the last search failed, for the first source that has a failure.
    pub(crate) failure: Option<Arc<str>>,
    /// The longest time between two searches of a source.
    pub(crate) refresh_interval: Duration,
}

/// Creates a new list after each change of jobs or discovered targets, until shutdown.
pub(crate) async fn run(
    mut discoveries: DiscoverySet,
    mut jobs: watch::Receiver<OperatorJobs>,
    mut operator: watch::Receiver<OperatorJobs>,
    targets: watch::Sender<Arc<TargetList>>,
    shutdown: CancellationToken,
) -> Result<(), std::convert::Infallible> {
    let mut maker = ListMaker::default();
    // The channel is closed if no resources are followed.
    let mut has_all_jobs = operator.has_changed().is_err();
    loop {
        let mut now: Vec<Arc<ScrapeConfig>> = jobs.borrow_and_update().to_vec();
        let own: HashSet<String> = now.iter().map(|job| job.job_name.clone()).collect();
        let others = {
            let latest = operator.borrow_and_update();
            has_all_jobs |= latest.has_changed();
            latest.clone()
        };
        now.extend(others.iter().filter(|job| !own.contains(&job.job_name)).cloned());
        let wanted: HashSet<&discovery::DiscoveryConfig> =
            now.iter().flat_map(|job| &job.discoveries).collect();
        discoveries.follow(wanted);
        // Read before the targets, so that a job never counts as discovered without them.
        let health = health_of_jobs(&now, &discoveries, &targets.borrow().health);
        let list = maker.make(&now, |discovery| discoveries.found(discovery));
        targets.send_replace(Arc::new(TargetList { health, has_all_jobs, ..list }));
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            () = discoveries.changed() => {}
            // Targets may still change after the sender of the jobs is gone.
            Ok(()) = jobs.changed() => continue,
            Ok(()) = operator.changed() => {
                has_all_jobs = true;
                continue;
            }
        }
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            () = tokio::time::sleep(GATHER_PAUSE) => {}
        }
    }
}

/// A job whose discovery was edited keeps its targets until the new sources have answered, and so it keeps its health from `before`.
fn health_of_jobs(
    jobs: &[Arc<ScrapeConfig>],
    discoveries: &DiscoverySet,
    before: &BTreeMap<String, JobHealth>,
) -> BTreeMap<String, JobHealth> {
    let mut all = BTreeMap::new();
    for job in jobs {
        let mut health = JobHealth::default();
        let mut is_waiting = false;
        for source in &job.discoveries {
            let of_source = discoveries.health(source);
            health.missing_sources += u32::from(!of_source.has_succeeded);
            health.failure = health.failure.or(of_source.failure);
            health.refresh_interval = health.refresh_interval.max(of_source.refresh_interval);
            is_waiting |= matches!(discoveries.found(source), FoundTargets::Waiting);
        }
        let kept = before.get(&job.job_name).filter(|_| is_waiting);
        all.insert(job.job_name.clone(), kept.cloned().unwrap_or(health));
    }
    all
}
