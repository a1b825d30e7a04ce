//! Ships the logs that a node leads once more when it stops, so that a recovery from the bucket finds all that was acknowledged.
//!
//! A failure loses nothing, since the disks still have the logs. It never holds up the stop for longer than [`TIMEOUT`].

use std::sync::Arc;
use std::time::Duration;

use control::AlertFeed;
use futures::future::join_all;
use tracing::{info, warn};

use super::{ShippingError, alerts, shard};
use crate::bucket::ClusterBucket;
use crate::shard::replica::ShardReplica;

/// How long a stop waits for the bucket. With the other steps of a stop it stays below the 30 seconds that Kubernetes gives by
/// default.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Ends the regular rounds, and ships the logs of these shards, and the alert states if they are given.
pub(crate) async fn ship(
    bucket: &ClusterBucket,
    shards: &[Arc<ShardReplica>],
    alerts: Option<Arc<AlertFeed>>,
) {
    let is_shipping = !bucket.config.is_read_only && bucket.shipping_interval().is_some();
    if !is_shipping || (shards.is_empty() && alerts.is_none()) {
        return;
    }
    bucket.end_of_rounds.cancel();
    let error = match tokio::time::timeout(TIMEOUT, Box::pin(ship_all(bucket, shards, alerts))).await {
        Ok(Ok(())) => return info!(shards = shards.len(), "logs shipped before the stop"),
        Ok(Err(error)) => service::chain(&error),
        Err(_) => format!("not done within {} s", TIMEOUT.as_secs()),
    };
    bucket.metrics.shipping_failures.inc();
    warn!(
        error,
        "cannot ship the logs before the stop: keep this disk, the bucket may lack the last samples"
    );
}

async fn ship_all(
    bucket: &ClusterBucket,
    shards: &[Arc<ShardReplica>],
    alerts: Option<Arc<AlertFeed>>,
) -> Result<(), ShippingError> {
    let outcomes = join_all(shards.iter().map(|replica| shard::ship_once(bucket, replica))).await;
    // The shards go first: if the disks are old, they find that out before newer alert states are replaced.
    let alerts_outcome = match alerts {
        Some(alerts) => alerts::ship_once(bucket, alerts).await,
        None => Ok(()),
    };
    outcomes.into_iter().chain([alerts_outcome]).collect()
}
