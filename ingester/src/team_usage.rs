//! Exports how many series each team has, and how many samples it adds a second.
//!
//! It looks at the heads, so writes pay nothing, and scraped, pushed and recorded series count alike. Only the leader of a shard
//! exports its figures, so that a sum over all ingesters has each series once.

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use access::FollowedTenants;
use control::ControlFeed;
use head::ValueActivity;
use model::{ShardId, TimestampMs};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use service::ServiceContext;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::IngesterConfig;
use crate::shard::HostedShards;

/// How soon the figures follow a change of leaders.
const ROUND: Duration = Duration::from_secs(1);
/// A head is counted again after this many times as long as the count took, within the two limits below.
const PAUSE_FACTOR: u32 = 1000;
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How many teams of a shard have figures of their own, those with the most series.
const TEAMS_MAX: usize = 1000;
/// Stands for all further teams. No namespace has such a name.
const OTHER_TEAMS: &str = "(others)";

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TeamLabels {
    team_label: String,
    team: String,
    shard: u32,
}

service::metrics! {
    /// The figures of the shards that this node leads.
    struct TeamMetrics in "norn_usage" {
        /// Series of a team that had a sample in the last five minutes and have not ended, in a shard that this node leads
        series: Family<TeamLabels, Gauge> = "series",
        /// Samples that those series get a second, by their recent intervals
        samples_per_second: Family<TeamLabels, Gauge<f64, AtomicU64>> = "samples_per_second",
    }
}

/// Counts the heads that this node leads.
pub(crate) struct TeamUsage {
    shards: Arc<HostedShards>,
    feed: Arc<ControlFeed>,
    tenants: FollowedTenants,
    metrics: TeamMetrics,
    exported: BTreeMap<ShardId, ExportedShard>,
}

struct ExportedShard {
    teams: Vec<TeamLabels>,
    due: Instant,
}

impl TeamUsage {
    pub(crate) fn new(
        shards: Arc<HostedShards>,
        feed: Arc<ControlFeed>,
        config: &IngesterConfig,
        context: &ServiceContext,
    ) -> Self {
        let metrics = TeamMetrics::default();
        context.metrics().register(|registry| metrics.register(registry));
        Self { shards, feed, tenants: config.pushes.tenants.clone(), metrics, exported: BTreeMap::new() }
    }

    /// Runs until shutdown.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) -> Result<(), Infallible> {
        while shutdown.run_until_cancelled(tokio::time::sleep(ROUND)).await.is_some() {
            self.count_due_heads().await;
        }
        Ok(())
    }

    async fn count_due_heads(&mut self) {
        let mut led = self.shards.list();
        led.retain(|replica| replica.group.is_leader());
        for (_, lost) in
            self.exported.extract_if(.., |shard, _| led.iter().all(|replica| replica.shard != *shard))
        {
            lost.teams.iter().for_each(|team| self.metrics.remove(team));
        }
        for replica in led {
            let shard = replica.shard;
            let began = Instant::now();
            if self.exported.get(&shard).is_some_and(|exported| exported.due > began) {
                continue;
            }
            let label = access::choose_team_label(&replica.limits().limits.label, &self.tenants);
            let head = replica.head();
            let state = self.feed.state();
            let thread_label = label.clone();
            let count = move || {
                let now_ms = TimestampMs::now();
                let router = state.shard_map.router();
                // After a split, both heads have recent samples of the series that have moved.
                head.count_active(&thread_label, now_ms, |hash| router.shard_of(hash, now_ms) == Some(shard))
            };
            // A panic has been logged; the other shards continue.
            let activity = service::blocking(count).await.unwrap_or_default();
            let due = began + (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            self.export(shard, &label, keep_largest(activity), due);
        }
    }

    fn export(&mut self, shard: ShardId, label: &str, activity: Vec<ValueActivity>, due: Instant) {
        let mut teams = Vec::new();
        for ValueActivity { value, series, samples_per_second } in activity {
            let team = TeamLabels { team_label: label.to_owned(), team: value, shard: shard.0 };
            self.metrics.series.get_or_create(&team).set(series as i64);
            self.metrics.samples_per_second.get_or_create(&team).set(samples_per_second);
            teams.push(team);
        }
        let before = self.exported.remove(&shard).map(|before| before.teams).unwrap_or_default();
        let current: HashSet<&TeamLabels> = teams.iter().collect();
        before.iter().filter(|team| !current.contains(team)).for_each(|team| self.metrics.remove(team));
        self.exported.insert(shard, ExportedShard { teams, due });
    }
}

impl TeamMetrics {
    fn remove(&self, team: &TeamLabels) {
        self.series.remove(team);
        self.samples_per_second.remove(team);
    }
}

/// Adds up the teams beyond [`TEAMS_MAX`], so that the total stays right.
fn keep_largest(mut activity: Vec<ValueActivity>) -> Vec<ValueActivity> {
    if activity.len() > TEAMS_MAX {
        activity.sort_by(|a, b| b.series.cmp(&a.series).then_with(|| a.value.cmp(&b.value)));
        let others = activity.split_off(TEAMS_MAX);
        activity.push(ValueActivity {
            value: OTHER_TEAMS.to_owned(),
            series: others.iter().map(|team| team.series).sum(),
            samples_per_second: others.iter().map(|team| team.samples_per_second).sum(),
        });
    }
    activity
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_teams_are_added_up() {
        let team = |series: u64| ValueActivity { value: series.to_string(), series, samples_per_second: 0.5 };
        let kept = keep_largest((1..=TEAMS_MAX as u64 + 2).map(team).collect());
        assert_eq!(
            kept[TEAMS_MAX..],
            [ValueActivity { value: OTHER_TEAMS.to_owned(), series: 3, samples_per_second: 1.0 }]
        );
    }
}
