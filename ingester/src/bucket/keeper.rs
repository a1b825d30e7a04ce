//! Checks the right to the bucket at the start and from then on, sends the owner's heartbeat, and reports a lost right in
//! readiness, an alarm and a metric. A bucket that does not answer is not reported here.

use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use service::ReadyGate;
use session::ClusterSession;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error};

use super::{ClusterBucket, FenceError};
use crate::shard::HostedShards;

/// How long readiness waits for the first answer of the bucket.
const FIRST_CHECK_PATIENCE: Duration = Duration::from_secs(2);
/// The pause while the control group has no leader.
const ELECTION_PAUSE: Duration = Duration::from_millis(100);
/// Followers check once in this many heartbeats: they only report.
const HEARTBEATS_PER_FOLLOWER_CHECK: u32 = 6;

/// Runs on every ingester; the control group's leader sends the heartbeat.
pub(crate) struct BucketKeeper {
    pub(crate) bucket: ClusterBucket,
    pub(crate) gate: ReadyGate,
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) shards: Arc<HostedShards>,
}

impl BucketKeeper {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let keep = async {
            self.wait_for_state().await;
            tokio::join!(self.check_rounds(), self.report());
        };
        shutdown.run_until_cancelled(Box::pin(keep)).await;
        Ok(())
    }

    async fn wait_for_state(&self) {
        let mut states = self.bucket.feed.subscribe();
        while !self.bucket.fence.current_state().await.is_ok_and(|state| state.settings.is_some()) {
            let _ = tokio::time::timeout(ELECTION_PAUSE, states.changed()).await;
        }
    }

    async fn check_rounds(&self) {
        let interval = self.bucket.config.heartbeat_interval();
        let mut leadership = self.bucket.control.leadership();
        loop {
            let pause = match self.round(interval).await {
                Ok(()) if !self.bucket.control.is_leader() => interval * HEARTBEATS_PER_FOLLOWER_CHECK,
                Ok(()) => interval,
                Err(error) => {
                    debug!(error = service::chain(&error), "bucket check failed");
                    interval
                }
            };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                Ok(()) = leadership.changed() => tokio::time::sleep(ELECTION_PAUSE).await,
            }
        }
    }

    async fn round(&self, interval: Duration) -> Result<(), FenceError> {
        let ClusterBucket { objects, fence, control, .. } = &self.bucket;
        let standings = fence.standing();
        let standing = standings.borrow().clone();
        let is_still_owner = match standing.owner.as_ref().filter(|_| standing.problem().is_none()) {
            Some(owner) => !owner.is_replaced(&**objects).await?,
            None => false,
        };
        if !is_still_owner {
            fence.check().await?;
        }
        let owner = standings.borrow().owner.clone();
        if let Some(owner) = owner.filter(|_| control.is_leader()) {
            owner.send_heartbeat(&**objects, interval).await?;
        }
        Ok(())
    }

    async fn report(&self) {
        let mut standings = self.bucket.fence.standing();
        let answered = standings.wait_for(|standing| standing.has_passed || standing.problem().is_some());
        drop(tokio::time::timeout(FIRST_CHECK_PATIENCE, answered).await);
        let mut alarm = self.session.alarm_check(Alarm::NoBlockPublished, Duration::ZERO);
        let mut reported = None;
        loop {
            let standing = standings.borrow_and_update().clone();
            if let Some(reason) = &standing.old_disks {
                // Answers would lack samples, and the remedy would discard what is written now.
                self.shards.refuse(reason);
            }
            let problem = standing.problem().cloned();
            match &problem {
                Some(reason) => self.gate.close(reason.clone()),
                None => self.gate.open(),
            }
            if let Some(reason) = problem.as_ref().filter(|_| reported.is_none()) {
                error!(reason, "this cluster must not change the bucket");
            }
            self.bucket.metrics.bucket_fenced.set(i64::from(problem.is_some()));
            alarm.report(problem.clone());
            reported = problem;
            standings.changed().await.expect("the fence holds the sender");
        }
    }
}
