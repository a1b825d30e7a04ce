//! Bootstraps the cluster if this node leads a control group without one, and the bucket allows it.

use std::sync::Arc;
use std::time::Duration;

use cluster::command::FirstIngester;
use cluster::{ClusterSettings, ControlCommand, ControlState};
use control::ControlPlane;
use model::TimestampMs;
use service::ReadyGate;
use session::AlertStates;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use crate::IngesterError;
use crate::bucket::bootstrap::{self, BucketState};
use crate::bucket::content::{BLOCKS, has_objects};
use crate::bucket::owner::BucketOwner;
use crate::bucket::{ClusterBucket, ha_spans};
use crate::shipping::{self, ShippingError};

/// The interval while there is no cluster, since all members wait for it.
const ROUND: Duration = Duration::from_millis(50);
/// The pause after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// How often a lasting failure is logged. Readiness always shows its latest cause.
const LOG_INTERVAL: Duration = Duration::from_secs(300);

/// Runs on every ingester, but acts only while it is the leader.
pub(crate) struct ClusterBootstrapper {
    pub(crate) plane: ControlPlane,
    pub(crate) bucket: ClusterBucket,
    pub(crate) settings: ClusterSettings,
    pub(crate) first_ingesters: Vec<FirstIngester>,
    /// Says why the cluster is not bootstrapped.
    pub(crate) gate: ReadyGate,
}

impl ClusterBootstrapper {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), IngesterError> {
        shutdown.run_until_cancelled(Box::pin(self.until_bootstrapped())).await;
        shutdown.cancelled().await;
        Ok(())
    }

    async fn until_bootstrapped(&self) {
        let ControlPlane { group, feed, .. } = &self.plane;
        let mut leadership = group.leadership();
        let mut logged: Option<(String, Instant)> = None;
        while feed.state().settings.is_none() {
            if !group.is_leader() {
                self.gate.open();
            } else if group.read_barrier().await.is_ok() && feed.state().settings.is_none() {
                let Err(error) = self.found().await else { break };
                let reason = service::chain(&error);
                // The causes differ at each attempt, by the id and the duration of a request.
                let failure = error.to_string();
                if logged.as_ref().is_none_or(|(last, at)| *last != failure || at.elapsed() >= LOG_INTERVAL) {
                    error!(error = reason, "cannot bootstrap the cluster; retrying");
                    logged = Some((failure, Instant::now()));
                }
                self.gate.close(reason);
                sleep(RETRY_PAUSE).await;
            }
            if matches!(timeout(ROUND, leadership.changed()).await, Ok(Err(_))) {
                return;
            }
        }
        self.gate.open();
    }

    /// Bootstraps the cluster: from scratch, or on the blocks of a lost cluster if an operator approved that.
    async fn found(&self) -> Result<(), IngesterError> {
        let ingesters = self.first_ingesters.clone();
        let objects = &*self.bucket.objects;
        let is_read_only = self.bucket.config.is_read_only;
        match bootstrap::look(objects).await.map_err(IngesterError::Bucket)? {
            BucketState::Nothing if is_read_only => return Err(IngesterError::NothingToRead),
            BucketState::Nothing => {
                if let Some(owner) = BucketOwner::read(objects).await.map_err(IngesterError::Bucket)? {
                    return Err(IngesterError::ManifestsLost { cluster: owner.name });
                }
                if has_objects(objects, BLOCKS).await.map_err(IngesterError::Bucket)? {
                    return Err(IngesterError::BlocksWithoutManifest);
                }
                bootstrap::check_writable(objects).await.map_err(IngesterError::BucketNotWritable)?;
                let settings = self.settings.clone();
                self.plane.propose(&ControlCommand::Establish { settings, ingesters }).await?;
            }
            BucketState::Lost { mut state, approved } if approved || is_read_only => {
                if !is_read_only {
                    bootstrap::check_writable(objects).await.map_err(IngesterError::BucketNotWritable)?;
                }
                if let Some(alerts) = Box::pin(self.add_shipped(&mut state)).await? {
                    self.plane.restore_alerts(alerts).await?;
                }
                state.adopt_settings(&self.settings);
                warn!(version = state.version, "bootstrapping the cluster from the blocks of the lost one");
                self.plane.restore(state, &self.settings.uuid, &ingesters).await?;
            }
            BucketState::Lost { state, .. } => {
                return Err(IngesterError::BucketTaken { version: state.version });
            }
        }
        Ok(())
    }

    /// Notes in a manifest where the shipped logs end, and returns the shipped alert states.
    async fn add_shipped(&self, manifest: &mut ControlState) -> Result<Option<AlertStates>, ShippingError> {
        let objects = &*self.bucket.objects;
        let shipped = shipping::survey(objects, manifest).await?;
        let mut ha_pairs = shipping::replay::ha_pairs(&self.bucket, manifest, &shipped).await?;
        ha_spans::end_elections(&mut ha_pairs, TimestampMs::now());
        manifest.ha_pairs = ha_pairs.into();
        let origin = shipped.origin;
        // In a drill the owner goes on: its logs may lack samples by now that only a later manifest has blocks for.
        let newest = bootstrap::list_manifests(objects).await?.pop().map(|object| object.location);
        if newest != Some(bootstrap::manifest_path(manifest.version)) {
            return Err(ShippingError::Changed);
        }
        let alerts = match &origin.alerts_of {
            Some(uuid) => Some(shipping::alerts::read(&self.bucket, uuid).await?),
            None => None,
        };
        // Without seeds, the logs of the shards begin at index 0 again.
        if origin.shards.is_empty() {
            Arc::make_mut(&mut manifest.catalogue).forget_log_indexes();
        }
        manifest.recovery = Some(Arc::new(origin));
        Ok(alerts)
    }
}
