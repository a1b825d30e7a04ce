//! Finds what the bucket has beyond a manifest.

use std::collections::BTreeMap;

use cluster::{ClusterLevel, ControlState, RecoveryOrigin, ShardSeed, ShippedLogEnd};
use model::{ShardId, TimestampMs};
use object_store::{ObjectMeta, ObjectStore};

use super::chain::LogChain;
use super::{alerts, list};

/// What a recovery from a manifest replays.
#[derive(Clone, Debug, Default)]
pub struct ShippedLogs {
    /// For the control state of the recovered cluster.
    pub origin: RecoveryOrigin,
    /// When the shards that have a log were last shipped, by the store's clock.
    pub shards_at_ms: BTreeMap<ShardId, TimestampMs>,
    /// The shards whose heads have dropped samples that the manifest has no block for: it is not the last one that was written.
    pub ahead: Vec<ShardId>,
    /// When the alert states were last shipped, if ever.
    pub alerts_at_ms: Option<TimestampMs>,
    /// The last object of entries of each shard that has one.
    pub(super) last_entries: Vec<ObjectMeta>,
}

/// Lists the logs that belong to a manifest.
///
/// A cluster that was lost during its own recovery may not have shipped yet; then the logs that it began with are still there.
///
/// # Errors
/// Any error from the object store.
pub async fn survey(objects: &dyn ObjectStore, manifest: &ControlState) -> object_store::Result<ShippedLogs> {
    let mut found = ShippedLogs::default();
    found.origin.version = manifest.version;
    let settings = manifest.settings.as_ref().filter(|_| manifest.level >= ClusterLevel::OWNED_BUCKET);
    let Some(settings) = settings else { return Ok(found) };
    let earlier = manifest.recovery.as_deref();
    for shard in manifest.shard_map.shards.keys().copied() {
        let listed = list(objects, &shard.to_string()).await?;
        let seed = earlier.and_then(|earlier| earlier.shards.get(&shard)?.log.as_ref());
        let mut shippers = std::iter::once(&settings.uuid).chain(seed.map(|log| &log.uuid));
        let chain = shippers.find_map(|uuid| Some((uuid.clone(), LogChain::find(&listed, uuid, u64::MAX)?)));
        found.shards_at_ms.extend(chain.as_ref().map(|(_, chain)| (shard, chain.shipped_at_ms())));
        found.last_entries.extend(chain.as_ref().and_then(|(_, chain)| chain.entries.last().cloned()));
        let published_until_ms = manifest.catalogue.published_until_ms(shard);
        if chain.as_ref().is_some_and(|(_, chain)| chain.end.dropped_until_ms > published_until_ms) {
            found.ahead.push(shard);
        }
        let log = chain.map(|(uuid, chain)| ShippedLogEnd { uuid, index: chain.end.last_index });
        found.origin.shards.insert(shard, ShardSeed { published_until_ms, log });
    }
    for uuid in std::iter::once(&settings.uuid).chain(earlier.and_then(|earlier| earlier.alerts_of.as_ref()))
    {
        if let Some(object) = alerts::find(objects, uuid).await? {
            found.origin.alerts_of = Some(uuid.clone());
            found.alerts_at_ms = Some(TimestampMs(object.last_modified.timestamp_millis()));
            break;
        }
    }
    Ok(found)
}
