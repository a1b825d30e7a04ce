//! Ships the alert book and the notifiers' state, with silences and the notification log, and reads them back.
//!
//! They are small, so each round in which they changed overwrites one object with all of them.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use control::AlertFeed;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use session::AlertStates;
use tokio_util::sync::CancellationToken;

use super::transfer::{blocking, download, upload};
use super::{LOGS, LogShipper, ShippingError, ShippingLoop, clean_up, encoding, own_uuid};
use crate::bucket::ClusterBucket;
use crate::bucket::manifest::ManifestScope;

/// The name of this log.
pub(super) const ALERTS: &str = "alerts";
/// A new leader waits this long: if the disks are old, a shard finds that out before the object is overwritten.
const FIRST_PAUSE: Duration = Duration::from_secs(10);

struct AlertsShipper {
    bucket: ClusterBucket,
    alerts: Arc<AlertFeed>,
    /// What the bucket has, if that is known.
    shipped: Option<AlertStates>,
    /// Whether the objects of earlier clusters are deleted.
    is_clean: bool,
}

pub(super) fn path_of(uuid: &str) -> Path {
    Path::from(format!("{LOGS}/{ALERTS}/{uuid}.state"))
}

/// Runs until shutdown.
pub(crate) async fn run(
    bucket: ClusterBucket,
    alerts: Arc<AlertFeed>,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    let first_pause = bucket.config.shipping_interval.unwrap_or_default().min(FIRST_PAUSE);
    let rounds =
        ShippingLoop { bucket: &bucket, group: &bucket.control, log: ALERTS.to_owned(), first_pause };
    let mut shipper = AlertsShipper { bucket: bucket.clone(), alerts, shipped: None, is_clean: false };
    shutdown.run_until_cancelled(Box::pin(rounds.run(&mut shipper))).await;
    Ok(())
}

#[async_trait]
impl LogShipper for AlertsShipper {
    async fn ship(&mut self) -> Result<(), ShippingError> {
        self.bucket.fence.check_unless_passed().await?;
        // Also makes sure that this replica is up to date.
        self.bucket.manifests.flush(ManifestScope::WithPushed).await?;
        let path = path_of(&own_uuid(&self.bucket)?);
        let states = self.alerts.known().states;
        if self.shipped.as_ref() != Some(&states) {
            let written = states.clone();
            let directory = self.bucket.spool_dir.clone();
            let file = blocking(move || encoding::write_alerts(written, &directory)).await?;
            upload(&self.bucket, &path, file).await?;
            self.shipped = Some(states);
        }
        if !self.is_clean {
            self.is_clean =
                clean_up(&self.bucket, ALERTS, &|object: &ObjectMeta| object.location != path).await;
        }
        Ok(())
    }

    fn reset(&mut self) {
        self.shipped = None;
    }
}

/// Reads the states that a cluster shipped.
pub(crate) async fn read(bucket: &ClusterBucket, uuid: &str) -> Result<AlertStates, ShippingError> {
    let object = bucket.objects.head(&path_of(uuid)).await?;
    download(&*bucket.objects, &object, &bucket.spool_dir, encoding::read_alerts).await
}
