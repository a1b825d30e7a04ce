//! Builds the block of a frozen window, uploads it, and adds it to the catalogue.

use std::sync::Arc;

use block::{BlockError, BlockSeries, BlockSpec, MergedBlock};
use cluster::ControlCommand;
use head::{Head, HeadSeries};
use model::{BlockId, BlockMeta};
use tokio::time::Instant;
use tracing::info;

use super::{StepError, WindowCutter};
use crate::shard::builds::choose_encoding;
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
        let encoding = choose_encoding(self.session.state().level);
        let build = move || {
            // A build goes on when its caller is cancelled.
            let _permit = permit;
            let series = head.window(window.range);
            let series = series.map(|HeadSeries { labels, chunks }| BlockSeries { labels, chunks });
            block::build_in_files(&spec, series, &spool_dir, encoding)
        };
        let block =
            service::blocking(build).await.expect("building a block does not panic and is not cancelled")?;
        Ok(block)
    }
}
