//! Checks the right to the bucket at the start and from then on, sends the owner's heartbeat, and reports a lost right in
//! readiness, an alarm and a metric. Missing heartbeats raise an alarm of their own, and leave the process ready.

use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use cluster::ControlCommand;
use parking_lot::Mutex;
use service::ReadyGate;
use session::ClusterSession;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};

use super::heartbeat::HeartbeatWriter;
use super::owner::HEARTBEATS_MISSED;
use super::{ClusterBucket, FenceError};
use crate::shard::HostedShards;

/// How long readiness waits for the first response of the bucket.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause while the control group has no leader.
const ELECTION_PAUSE: Duration = Duration::from_millis(100);
/// Followers check once in this many heartbeats: they only report.
const HEARTBEATS_PER_FOLLOWER_CHECK: u32 = 6;
/// The alarm waits for this many more heartbeats than a takeover does, which covers a short outage of the bucket.
const HEARTBEATS_BEFORE_ALARM: u32 = 2;

/// The outcome of the latest heartbeats.
struct HeartbeatStatus {
    /// When the last one arrived, or when this node did not have to send any.
    silent_since: Instant,
    /// Why the last one failed; `None` if it arrived.
    error: Option<String>,
}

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
            let status = Mutex::new(HeartbeatStatus { silent_since: Instant::now(), error: None });
            tokio::join!(self.check_rounds(&status), self.report(), self.watch_heartbeats(&status));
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

    async fn check_rounds(&self, status: &Mutex<HeartbeatStatus>) {
        let interval = self.bucket.config.heartbeat_interval();
        let mut leadership = self.bucket.control.leadership();
        let mut writer = HeartbeatWriter::default();
        let mut states = self.bucket.feed.subscribe();
        loop {
            let has_bucket = self.bucket.feed.state().has_bucket;
            let pause = match self.round(&mut writer, interval).await {
                Ok(()) if !self.bucket.control.is_leader() => interval * HEARTBEATS_PER_FOLLOWER_CHECK,
                Ok(()) => {
                    *status.lock() = HeartbeatStatus { silent_since: Instant::now(), error: None };
                    interval
                }
                Err(error) => {
                    self.report_failure(service::chain(&error), status);
                    interval
                }
            };
            // Once the leader has claimed the bucket, the others look for its record.
            let claim_advanced =
                async { states.wait_for(|state| state.has_bucket != has_bucket).await.is_ok() };
            tokio::select! {
                true = claim_advanced => {}
                () = tokio::time::sleep(pause) => {}
                Ok(()) = leadership.changed() => tokio::time::sleep(ELECTION_PAUSE).await,
            }
        }
    }

    async fn round(&self, writer: &mut HeartbeatWriter, interval: Duration) -> Result<(), FenceError> {
        let ClusterBucket { objects, fence, control, metrics, .. } = &self.bucket;
        let statuses = fence.status();
        let status = statuses.borrow().clone();
        let is_still_owner = match status.owner.as_ref().filter(|_| status.problem().is_none()) {
            Some(owner) => !owner.is_replaced(&**objects).await?,
            None => false,
        };
        if !is_still_owner {
            fence.check().await?;
        }
        let owner = statuses.borrow().owner.clone();
        let Some(owner) = owner.filter(|_| control.is_leader()) else { return Ok(()) };
        if !owner.is_intact(&**objects).await? {
            metrics.report_damage(&owner.path(), "it is missing or unreadable");
            owner.write_to(&**objects, &owner.path()).await?;
        }
        self.note_bucket().await;
        Ok(writer.send(&**objects, &owner, interval).await?)
    }

    async fn note_bucket(&self) {
        if !self.bucket.feed.state().has_bucket
            && let Err(error) = self.session.propose(&ControlCommand::NoteBucket).await
        {
            debug!(%error, "cannot note the claim of the bucket; retrying");
        }
    }

    fn must_send_heartbeats(&self) -> bool {
        self.bucket.control.is_leader() && self.bucket.fence.status().borrow().problem().is_none()
    }

    fn report_failure(&self, error: String, status: &Mutex<HeartbeatStatus>) {
        if !self.must_send_heartbeats() {
            debug!(error, "bucket check failed");
            return;
        }
        self.bucket.metrics.heartbeat_failures.inc();
        if status.lock().error.replace(error.clone()).is_none() {
            warn!(error, "cannot send the heartbeat to the bucket; retrying");
        }
    }

    /// Raises the alarm by the time since the last heartbeat, because a request to the bucket may hang for minutes.
    async fn watch_heartbeats(&self, status: &Mutex<HeartbeatStatus>) {
        let interval = self.bucket.config.heartbeat_interval();
        let mut alarm =
            self.session.alarm_check(Alarm::BucketHeartbeatFailing, interval * HEARTBEATS_BEFORE_ALARM);
        loop {
            tokio::time::sleep(interval).await;
            let must_send = self.must_send_heartbeats();
            let mut status = status.lock();
            if !must_send {
                status.silent_since = Instant::now();
            }
            let is_overdue = status.silent_since.elapsed() >= interval * HEARTBEATS_MISSED;
            let cause = status.error.as_deref().unwrap_or("the bucket does not answer");
            alarm.report(is_overdue.then(|| format!("the heartbeat does not reach the bucket: {cause}")));
        }
    }

    async fn report(&self) {
        let mut statuses = self.bucket.fence.status();
        let answered = statuses.wait_for(|status| status.has_passed || status.problem().is_some());
        drop(tokio::time::timeout(FIRST_CHECK_TIMEOUT, answered).await);
        let mut alarm = self.session.alarm_check(Alarm::NoBlockPublished, Duration::ZERO);
        let mut reported = None;
        loop {
            let status = statuses.borrow_and_update().clone();
            if let Some(reason) = &status.old_disks {
                // Answers would lack samples, and the remedy would discard what is written now.
                self.shards.refuse(reason);
            }
            let problem = status.problem().cloned();
            match &problem {
                Some(reason) => self.gate.close(reason.clone()),
                None => self.gate.open(),
            }
            if let Some(reason) = problem.as_ref().filter(|_| reported.is_none()) {
                error!(error = reason, "this cluster must not change the bucket");
            }
            self.bucket.metrics.bucket_fenced.set(i64::from(problem.is_some()));
            alarm.report(problem.clone());
            reported = problem;
            statuses.changed().await.expect("the fence holds the sender");
        }
    }
}
