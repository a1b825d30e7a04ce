//! Gives a receiver the metadata of metric families.
//!
//! In remote write 1.0 each leader sends that of its own head, in requests of their own. Version 2.0 attaches it to series, but a family's
//! metadata and its series are in different shards. So a sender collects that of all shards: from the replicas of this ingester
//! when it changes, and from the other shards at each `send_interval`.

use std::sync::Arc;
use std::time::Duration;

use config::RemoteWriteMessage;
use futures::future::join_all;
use model::MetricMetadata;
use remote_write_client::MetadataByFamily;
use tokio::time::{Instant, sleep};

use super::sender::ReceiverSender;

/// The metadata that requests of remote write 2.0 carry.
#[derive(Default)]
pub(super) struct KnownFamilies {
    all: Arc<MetadataByFamily>,
    /// Of the shards without a replica here.
    remote: Vec<MetricMetadata>,
    /// The memory of the metadata in this ingester's heads when `all` was made; `None` if it is out of date.
    hosted_bytes: Option<usize>,
}

impl ReceiverSender {
    /// Sends or collects metadata at each interval. New metadata is sent within a round. Runs until it is dropped.
    pub(super) async fn repeat_metadata(&self) {
        let config = self.client.config();
        let interval = Duration::from_millis(config.metadata_interval_ms);
        let mut due = Instant::now();
        let mut sent_bytes = 0;
        loop {
            if due <= Instant::now() {
                due = Instant::now() + interval;
                sent_bytes = 0;
                if self.attaches_metadata() {
                    self.collect_remote_metadata().await;
                }
            }
            let head = self.shard.replica.head();
            let bytes = head.metadata_bytes();
            if bytes != sent_bytes && !self.attaches_metadata() {
                let mut metadata = head.metadata(None);
                ::batch::owners::unmark_metadata(&mut metadata);
                if self.client.send_metadata(&metadata).await {
                    sent_bytes = bytes;
                }
            }
            drop(head);
            sleep(self.round_interval().min(interval)).await;
        }
    }

    fn attaches_metadata(&self) -> bool {
        self.client.config().sends_metadata && self.client.message() == RemoteWriteMessage::V2
    }

    /// A shard that does not answer is left out until the next time: no sample depends on metadata.
    async fn collect_remote_metadata(&self) {
        let shard = &self.shard;
        let session = Arc::clone(&shard.session).known().await;
        let state = session.state();
        let remote = state.shard_map.shards.keys().filter(|id| shard.shards.get(**id).is_none());
        let responses = join_all(remote.map(|id| session.shard_metadata(*id, &shard.memory))).await;
        let mut families = self.families.lock();
        families.remote = responses.into_iter().flatten().flatten().collect();
        families.hosted_bytes = None;
    }

    /// Returns the metadata to attach to series; none in remote write 1.0.
    pub(super) fn read_families(&self) -> Arc<MetadataByFamily> {
        if !self.attaches_metadata() {
            return Arc::default();
        }
        let heads: Vec<_> = self.shard.shards.list().iter().map(|replica| replica.head()).collect();
        let hosted_bytes = Some(heads.iter().map(|head| head.metadata_bytes()).sum());
        let mut families = self.families.lock();
        if families.hosted_bytes != hosted_bytes {
            let mut entries = families.remote.clone();
            entries.extend(heads.iter().flat_map(|head| head.metadata(None)));
            ::batch::owners::unmark_metadata(&mut entries);
            families.all = Arc::new(entries.into_iter().map(|entry| (entry.family.clone(), entry)).collect());
            families.hosted_bytes = hosted_bytes;
        }
        Arc::clone(&families.all)
    }
}
