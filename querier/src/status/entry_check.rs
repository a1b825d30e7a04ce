//! Reports which other clusters and Thanos stores answer: in a gauge for each entry, and by an alarm for each lost cluster.
//!
//! A cluster that a hub below has lost raises no alarm here if that hub tells an Alertmanager itself.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use session::{AlarmCheck, ClusterSession};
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
    // Each cluster has a check of its own, so that restarts of one after another do not add up to an alarm.
    let mut checks: BTreeMap<String, AlarmCheck> = BTreeMap::new();
    let mut gauges: BTreeMap<String, bool> = BTreeMap::new();
    while shutdown.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
        let earlier_gauges = std::mem::take(&mut gauges);
        let mut causes = BTreeMap::new();
        for entry in clusters.check_entries() {
            let name = entry.displayed.name;
            for problem in entry.problems.iter().filter(|problem| !problem.is_reported) {
                causes.entry(problem.subject.clone()).or_insert_with(|| problem.describe(&name));
            }
            // A cluster from a file may have the name of a source of Thanos. Then the one that fails counts.
            *gauges.entry(name).or_insert(true) &= entry.problems.is_empty();
        }
        for (name, is_up) in &gauges {
            clusters.metrics.up(name).set(i64::from(*is_up));
        }
        for removed in earlier_gauges.keys().filter(|name| !gauges.contains_key(*name)) {
            clusters.metrics.remove_up(removed);
        }
        // Dropping a check withdraws its cause.
        checks.retain(|subject, _| causes.contains_key(subject));
        for (subject, cause) in causes {
            let check = checks.entry(subject).or_insert_with_key(|subject| {
                session.alarm_check(Alarm::ClusterUnreachable, ALARM_DELAY).for_entry(subject)
            });
            check.report(Some(cause));
        }
    }
    Ok(())
}
