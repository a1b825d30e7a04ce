//! Keeps the heads of this node within their memory limit: an explosion of series ends in refused series.
//!
//! The control state says which nodes are full, and each shard with a replica there accepts no new series (see `limiter`), on
//! all of its replicas. Existing series still accept samples, except histograms that are suddenly much wider.
//!
//! Heads grow until the report reaches their logs, and afterwards by the samples of existing series, up to the ceilings of `room`.

use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use cluster::ControlCommand;
use consensus::NodeTicks;
use control::ControlFeed;
use session::ClusterSession;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::metrics::LimitMetrics;
use super::room::{HEAD_LABEL_BYTES_MAX, HeadsRoom};
use crate::shard::HostedShards;

/// How often the heads are measured: at a million new series per second they would grow by a gigabyte meanwhile.
const MEASURE_INTERVAL: Duration = Duration::from_millis(500);
/// The percentage of the memory limit below which new series are accepted again.
const REOPEN_PERCENT: u64 = 95;

/// Measures the heads of this node.
pub(crate) struct HeadsMemory {
    /// The memory limit of the heads.
    pub(crate) bytes_max: u64,
    pub(crate) room: Arc<HeadsRoom>,
    pub(crate) ticks: NodeTicks,
    pub(crate) shards: Arc<HostedShards>,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) metrics: LimitMetrics,
}

impl HeadsMemory {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        self.metrics.set_heads_max(self.bytes_max);
        let mut alarm = self.session.alarm_check(Alarm::SamplesDropped, Duration::ZERO);
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = self.ticks.next(MEASURE_INTERVAL) => {}
            }
            let bytes = self.shards.heads_bytes();
            alarm.report(self.room.recent_refusal());
            self.metrics.set_heads(bytes);
            self.report_fullness(bytes).await;
        }
    }

    /// Reports whether the heads are full, if the control state says otherwise.
    async fn report_fullness(&self, bytes: u64) {
        let state = self.feed.state();
        let Some(membership) = self.session.membership() else { return };
        let Some(member) = state.members.get(&membership.node) else { return };
        // Labels are limited for each head, since each becomes a block with its own index.
        let label_bytes = self.shards.list().iter().map(|replica| replica.label_bytes()).max().unwrap_or(0);
        let full = is_full(bytes, self.bytes_max, member.heads_full)
            || is_full(label_bytes, HEAD_LABEL_BYTES_MAX, member.heads_full);
        if full == member.heads_full {
            return;
        }
        let report = ControlCommand::ReportHeads { node: membership.node, epoch: membership.epoch, full };
        match self.session.propose(&report).await {
            Ok(_) if full => {
                warn!(
                    bytes,
                    max = self.bytes_max,
                    label_bytes,
                    "head memory limit reached; refusing new series"
                );
            }
            Ok(_) => {
                info!(bytes, max = self.bytes_max, "head memory below its limit; accepting new series again")
            }
            Err(error) => debug!(%error, "cannot report head memory state to the control group; retrying"),
        }
    }
}

/// Full heads must shrink some way below the limit, or each series that ends would open and close all shards again.
fn is_full(bytes: u64, bytes_max: u64, was_full: bool) -> bool {
    let threshold_bytes = if was_full { bytes_max / 100 * REOPEN_PERCENT } else { bytes_max };
    bytes >= threshold_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_that_were_full_need_some_room_first() {
        for (bytes, was_full, expected) in
            [(999, false, false), (1000, false, true), (950, true, true), (949, true, false)]
        {
            assert_eq!(is_full(bytes, 1000, was_full), expected, "{bytes} {was_full}");
        }
    }
}
