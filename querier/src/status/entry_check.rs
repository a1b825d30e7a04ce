//! Reports which other clusters and Thanos stores answer: in a gauge for each entry, and by an alarm.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use session::ClusterSession;
use tokio_util::sync::CancellationToken;

use crate::clusters::ClusterSet;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long another cluster may be unreachable before an alarm is raised: longer than a restart of its querier takes.
const ALARM_DELAY: Duration = Duration::from_secs(90);

/// Checks the entries until shutdown.
pub(crate) async fn run(
    clusters: Arc<ClusterSet>,
    session: Arc<ClusterSession>,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    // Each entry has a check of its own, so that restarts of one cluster after another do not add up to an alarm.
    let mut checks = BTreeMap::new();
    while shutdown.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
        let mut earlier = std::mem::take(&mut checks);
        let mut entries = clusters.others();
        // A cluster from a file may have the name of a source of Thanos. Then the one that fails counts.
        entries.sort_by_key(|entry| (entry.name.clone(), entry.error.is_empty()));
        entries.dedup_by(|later, first| later.name == first.name);
        for entry in entries {
            let is_up = entry.error.is_empty();
            clusters.metrics.up(&entry.name).set(i64::from(is_up));
            let mut check = earlier.remove(&entry.name).unwrap_or_else(|| {
                session.alarm_check(Alarm::ClusterUnreachable, ALARM_DELAY).for_entry(&entry.name)
            });
            check.report((!is_up).then(|| format!("cluster {:?}: {}", entry.name, entry.error)));
            checks.insert(entry.name, check);
        }
        for removed in earlier.keys() {
            clusters.metrics.remove_up(removed);
        }
    }
    Ok(())
}
