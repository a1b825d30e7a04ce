//! Builds the block of a frozen window, uploads it, and adds it to the catalogue.

use std::sync::Arc;

use block::{BlockError, BlockSeries, BlockSpec, MergedBlock};
use cluster::ControlCommand;
use head::{Head, HeadSeries};
use model::{BlockId, BlockMeta};
use tokio::time::Instant;
use tracing::info;

use super::{StepError, WindowCutter};
use crate::shard::machine::SealedWindow;

impl WindowCutter {
    /// Builds the block of a head's frozen window, uploads it, and proposes the command that adds it to the catalogue.
    pub(in crate::shard) async fn publish(
        &self,
        head: Arc<Head>,
        id: BlockId,
        window: SealedWindow,
        command: impl FnOnce(Box<BlockMeta>) -> ControlCommand,
    ) -> Result<(), StepError> {
        self.builds.last_test_write.check()?;
        let began = Instant::now();
        let block = self.build(Arc::clone(&head), id, window).await?;
        let meta = match block::upload_merged(self.objects.as_ref(), &block).await {
            Ok(()) => block.meta,
            // An earlier attempt has uploaded the same samples, and may yet publish them. Its bytes must not change.
            Err(BlockError::Conflict { object, .. }) if object == block.meta.series_object.key => {
                info!(block = %id, "the block was uploaded before; publishing that copy");
                let _permit = self.builds.admit(&head.stats()).await;
                block::adopt(Arc::clone(&self.objects), block.meta, self.spool_dir.clone()).await?
            }
            Err(error) => return Err(error.into()),
        };
        self.session.propose(&command(Box::new(meta.clone()))).await?;
        self.metrics.published.inc();
        info!(
            shard = %meta.shard, block = %meta.id, series = meta.series, samples = meta.samples,
            bytes = meta.series_object.size_bytes + meta.chunks_object.size_bytes, took = ?began.elapsed(), "block published"
        );
        Ok(())
    }

    async fn build(
        &self,
        head: Arc<Head>,
        id: BlockId,
        window: SealedWindow,
    ) -> Result<MergedBlock, StepError> {
        let mut metadata = head.metadata(None);
        batch::owners::unmark_metadata(&mut metadata);
        let spec = BlockSpec {
            id,
            shard: self.replica.shard,
            range: window.range,
            level: 0,
            cut_index: window.cut_index,
            parents: Vec::new(),
            resolution_ms: 0,
            sort_range: model::SortRange::ALL,
            external_labels: self.settings.bootstrap_labels().clone(),
            metadata,
        };
        let spool_dir = self.spool_dir.clone();
        let permit = self.builds.admit(&head.stats()).await;
        // The wait may have been long. A needless build would delay the shards that this node still leads.
        if !self.replica.group.is_leader() {
            return Err(StepError::LeadershipLost);
        }
        let build = move || {
            // A build goes on when its caller is cancelled.
            let _permit = permit;
            let series = head.window(window.range);
            let series = series.map(|HeadSeries { labels, chunks }| BlockSeries { labels, chunks });
            block::build_in_files(&spec, series, &spool_dir)
        };
        let block =
            service::blocking(build).await.expect("building a block does not panic and is not cancelled")?;
        Ok(block)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;
    use std::time::Duration;

    use ::tests::control::{LONG_LEASE, MemControl};
    use ::tests::harness::until;
    use cluster::MemberRole;
    use consensus::{GroupId, HostConfig, RaftHost, WalConfig};
    use head::{HeadConfig, HeadStats};
    use model::{BlockRange, NodeId, ShardId, TimestampMs};
    use object_store::memory::InMemory;
    use peers::{GrpcTransport, PeerAddresses};
    use proto::connect::Connector;
    use selection::ExternalLabels;
    use session::KnownSession;
    use storage::MemoryAccount;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::limits::room::HeadsRoom;
    use crate::metrics::CutterMetrics;
    use crate::shard::HostedShards;
    use crate::shard::builds::BlockBuilds;
    use crate::shard::machine::ShardMachine;
    use crate::shard::replica::ShardReplica;

    /// Starts the only replica of a shard, and waits until it leads.
    async fn start_leader(dir: &Path) -> (RaftHost, Arc<ShardReplica>) {
        let wal = WalConfig { segment_bytes: 1 << 20, queue_bytes_max: 512 << 10, ..WalConfig::default() };
        let config = HostConfig { wal, ..HostConfig::new(NodeId(1), dir) };
        let transport = GrpcTransport::new(0, Connector::default(), Arc::new(PeerAddresses::new([])));
        let host = RaftHost::open(config, Arc::new(transport)).await.unwrap();
        let external = ExternalLabels::default();
        let (machine, shared) = ShardMachine::new(HeadConfig::LATE, 1000, dir.to_owned(), external);
        let voters = BTreeSet::from([NodeId(1)]);
        let group = host.start_group(GroupId(1), Box::new(machine), &voters).await.unwrap();
        until("a leader", async || group.is_leader().then_some(()).ok_or_else(String::new)).await;
        let (replica, _queues) = ShardReplica::new(ShardId(1), group, shared, CancellationToken::new());
        (host, replica)
    }

    fn create_cutter(replica: Arc<ShardReplica>, session: KnownSession, dir: &Path) -> WindowCutter {
        WindowCutter {
            replica,
            session,
            objects: Arc::new(InMemory::new()),
            settings: Arc::default(),
            spool_dir: dir.to_owned(),
            builds: BlockBuilds::new(256 << 20, MemoryAccount::new(512 << 20, || 0)),
            room: HeadsRoom::new(256 << 20, 512 << 20, Arc::new(HostedShards::new(0))),
            publish_grace: Duration::ZERO,
            metrics: CutterMetrics::default(),
        }
    }

    #[tokio::test]
    async fn a_waiting_build_is_skipped_once_its_node_no_longer_leads() {
        let dir = tempfile::tempdir().unwrap();
        let (host, replica) = start_leader(dir.path()).await;
        let control = MemControl::new(&Connector::default(), LONG_LEASE).bootstrapped();
        let session = control.session(MemberRole::Ingester, "ingester").await;
        let cutter = create_cutter(Arc::clone(&replica), session, dir.path());
        let large_head = HeadStats { series: 500_000, ..replica.head().stats() };
        let other_build = cutter.builds.admit(&large_head).await;
        let window =
            SealedWindow { range: BlockRange::from_ms(0, 1000), cut_index: 1, cut_at_ms: TimestampMs(0) };
        let mut build = Box::pin(cutter.build(replica.head(), BlockId(1), window));
        assert!(futures::poll!(&mut build).is_pending());

        // An only voter loses its leadership in no other way.
        host.stop().await;
        drop(other_build);
        assert!(matches!(build.await, Err(StepError::LeadershipLost)));
    }
}
