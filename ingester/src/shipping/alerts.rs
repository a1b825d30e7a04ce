//! Ships the alert state and the notifiers' state, with silences and the notification log, and reads them back.
//!
//! They are small, so each round in which they changed overwrites one object with all of them. Its key rotates.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use control::AlertFeed;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};
use session::AlertStates;
use tokio_util::sync::CancellationToken;

use super::transfer::{blocking, download, upload};
use super::{LOGS, LogShipper, ShippingError, ShippingLoop, clean_up, encoding, folder, list, own_uuid};
use crate::bucket::ClusterBucket;
use crate::bucket::manifest::ManifestScope;
use crate::bucket::rotating_key::{self, RotatingKey};

/// The name of this log.
const ALERTS: &str = "alerts";
/// A new leader waits this long: if the disks are old, a shard finds that out before the object is overwritten.
const FIRST_PAUSE: Duration = Duration::from_secs(10);

struct AlertsShipper {
    bucket: ClusterBucket,
    alerts: Arc<AlertFeed>,
    key: RotatingKey,
    /// What the bucket has, and where, if that is known.
    shipped: Option<(Path, AlertStates)>,
    /// The key whose predecessors, and the objects of earlier clusters, are deleted.
    cleaned_for: Option<Path>,
}

/// Also knows `<uuid>.state`, the one key of a cluster at level 4.
fn is_shipped_by(object: &ObjectMeta, uuid: &str) -> bool {
    let rest = object.location.filename().and_then(|name| name.strip_prefix(uuid));
    rest.is_some_and(|rest| rest.starts_with(['.', '_']) && rest.ends_with(".state"))
}

/// Finds the object that a cluster shipped last.
pub(super) async fn find(objects: &dyn ObjectStore, uuid: &str) -> object_store::Result<Option<ObjectMeta>> {
    let mut listed = list(objects, ALERTS).await?;
    listed.retain(|object| is_shipped_by(object, uuid));
    Ok(rotating_key::written_last(listed))
}

fn missing() -> ShippingError {
    ShippingError::Damaged { object: folder(ALERTS), reason: "the alert states are missing".into() }
}

/// Runs until shutdown.
pub(crate) async fn run(
    bucket: ClusterBucket,
    alerts: Arc<AlertFeed>,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    let first_pause = bucket.config.shipping_interval.unwrap_or_default().min(FIRST_PAUSE);
    let rounds = ShippingLoop {
        bucket: &bucket,
        group: &bucket.control,
        log: ALERTS.to_owned(),
        shard: None,
        first_pause,
    };
    let mut shipper = AlertsShipper::new(&bucket, alerts);
    shutdown.run_until_cancelled(Box::pin(rounds.run(&mut shipper))).await;
    Ok(())
}

/// Ships the current states, as a new leader would.
pub(super) async fn ship_once(bucket: &ClusterBucket, alerts: Arc<AlertFeed>) -> Result<(), ShippingError> {
    AlertsShipper::new(bucket, alerts).ship().await
}

#[async_trait]
impl LogShipper for AlertsShipper {
    async fn ship(&mut self) -> Result<(), ShippingError> {
        self.bucket.fence.check_unless_passed().await?;
        // Also makes sure that this replica is up to date.
        self.bucket.manifests.flush(ManifestScope::WithPushed).await?;
        let uuid = own_uuid(&self.bucket)?;
        let states = self.alerts.known().states;
        let path = match &self.shipped {
            Some((path, shipped)) if *shipped == states => path.clone(),
            _ => self.upload(&uuid, states).await?,
        };
        if self.cleaned_for.as_ref() != Some(&path) {
            // A later key may be that of a new leader.
            let is_unneeded = |object: &ObjectMeta| !is_shipped_by(object, &uuid) || object.location < path;
            if clean_up(&self.bucket, ALERTS, &is_unneeded).await {
                self.cleaned_for = Some(path);
            }
        }
        Ok(())
    }

    fn reset(&mut self) {
        self.shipped = None;
        self.key.rotate();
    }

    fn needed(&self, mut listed: Vec<ObjectMeta>) -> Result<Vec<ObjectMeta>, ShippingError> {
        listed.retain(|object| self.shipped.as_ref().is_some_and(|(path, _)| object.location == *path));
        if listed.is_empty() { Err(missing()) } else { Ok(listed) }
    }

    fn note_damage(&mut self) {
        self.reset();
    }
}

impl AlertsShipper {
    fn new(bucket: &ClusterBucket, alerts: Arc<AlertFeed>) -> Self {
        Self { bucket: bucket.clone(), alerts, key: RotatingKey::default(), shipped: None, cleaned_for: None }
    }

    /// Writes the states, and returns their key.
    async fn upload(&mut self, uuid: &str, states: AlertStates) -> Result<Path, ShippingError> {
        let path = Path::from(format!("{LOGS}/{ALERTS}/{uuid}_{:020}.state", self.key.next_number()));
        let written = states.clone();
        let directory = self.bucket.spool_dir.clone();
        let file = blocking(move || encoding::write_alerts(written, &directory)).await?;
        upload(&self.bucket, &path, file).await?;
        self.shipped = Some((path.clone(), states));
        Ok(path)
    }
}

/// Reads the states that a cluster shipped.
pub(crate) async fn read(bucket: &ClusterBucket, uuid: &str) -> Result<AlertStates, ShippingError> {
    let object = find(&*bucket.objects, uuid).await?.ok_or_else(missing)?;
    download(&*bucket.objects, &object, &bucket.spool_dir, encoding::read_alerts).await
}
