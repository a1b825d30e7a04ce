//! Metrics of the compactor.

use std::time::Duration;

use model::BlockMeta;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

service::metrics! {
    /// Metrics of retention.
    pub(crate) struct CompactorMetrics in "norn_compactor" {
        /// 1 while this compactor is the one that works
        pub(crate) lease_held: Gauge = "lease_held",
        /// Settings of this compactor's retention that are not in force
        pub(crate) settings_waiting: Gauge = "retention_settings_waiting",
        /// Rounds begun under the lease
        pub(crate) rounds: Counter = "rounds",
        /// Rounds that ended early
        pub(crate) round_failures: Counter = "round_failures",
        /// When the last whole round ended
        pub(crate) last_success: Gauge<i64> = "last_success_timestamp_seconds",
        /// Blocks tombstoned by this compactor
        pub(crate) tombstoned: Counter = "blocks_tombstoned_by_retention",
        /// Blocks that retention had removed and this compactor brought back
        pub(crate) revived: Counter = "blocks_revived",
        /// Blocks that retention removed and that a longer retention would bring back
        pub(crate) blocks_retired: Gauge = "catalogue_blocks_retired",
        /// Share of a resolution's bytes that a recent change of the retention removed and that can still be brought back
        pub(crate) dropped_share: Gauge<f64, std::sync::atomic::AtomicU64> = "retention_change_dropped_ratio",
        /// Blocks in which the series of the retention rules are not counted yet
        pub(crate) rules_uncounted: Gauge = "retention_rules_blocks_uncounted",
        /// Blocks with series that are past their retention rule
        pub(crate) rules_due: Gauge = "retention_rules_blocks_due",
        /// Damaged blocks to which the retention rules cannot be applied
        pub(crate) rules_damaged: Gauge = "retention_rules_blocks_damaged",
        /// Blocks that were rewritten for the retention rules, and that a change of the rules would bring back
        pub(crate) rules_undoable: Gauge = "retention_rules_blocks_undoable",
        /// Blocks whose objects were deleted
        pub(crate) deleted: Counter = "blocks_deleted",
        /// Bytes of deleted objects
        pub(crate) deleted_bytes: Counter = "block_bytes_deleted",
        /// Blocks whose objects could not be deleted; each is tried again
        pub(crate) delete_failures: Counter = "block_delete_failures",
        /// Blocks that queries read
        pub(crate) blocks_active: Gauge = "catalogue_blocks_active",
        /// Blocks whose objects are yet to be deleted
        pub(crate) blocks_tombstoned: Gauge = "catalogue_blocks_tombstoned",
        /// Blocks past their retention that are kept until a coarser resolution holds their range
        pub(crate) blocks_awaiting: Gauge = "blocks_awaiting_downsampling",
        /// Tombstoned blocks past the deletion delay that a running query may still read
        pub(crate) blocks_read: Gauge = "blocks_awaiting_queries",
    }
}

service::metrics! {
    /// Metrics of the merge worker.
    pub(crate) struct MergeMetrics in "norn_compactor_merge" {
        /// 1 while this compactor merges blocks
        pub(crate) running: Gauge = "running",
        /// Merges running in the cluster
        pub(crate) jobs_open: Gauge = "jobs_open",
        /// Merges that could begin, as last planned here
        pub(crate) jobs_planned: Gauge = "jobs_planned",
        /// Merges that failed; each is tried again
        pub(crate) failures: Counter = "failures",
        /// Blocks set aside here since they cannot be read
        pub(crate) bad_inputs: Counter = "bad_inputs",
        /// Blocks of the catalogue that are not merged since they are damaged
        pub(crate) quarantined: Gauge = "blocks_set_aside",
        /// Blocks that were set aside and found whole again
        pub(crate) taken_back: Counter = "blocks_taken_back",
        /// Deletes of series that are not folded into a block yet, over all active blocks
        pub(crate) delete_notes: Gauge = "delete_notes",
        /// Samples that this compactor removed from blocks for retention rules
        pub(crate) samples_expired: Counter = "samples_expired",
        /// Merges committed by this compactor
        jobs: Counter = "jobs_done",
        /// Blocks that merges replaced
        inputs: Counter = "inputs",
        /// Samples of merged blocks
        samples: Counter = "samples",
        /// Bytes of merged blocks
        bytes: Counter = "bytes",
        /// Time that merges took
        seconds: Counter<f64, std::sync::atomic::AtomicU64> = "seconds",
    }
}

service::metrics! {
    /// Metrics of the scrub.
    pub(crate) struct ScrubMetrics in "norn_compactor_scrub" {
        /// Blocks that the scrub read whole
        pub(crate) blocks: Counter = "blocks",
        /// Bytes that the scrub read
        pub(crate) bytes: Counter = "bytes",
        /// Blocks in which the scrub found damage
        pub(crate) damaged: Counter = "damaged_blocks",
        /// Attempts that failed for another reason than damage; each is tried again
        pub(crate) failures: Counter = "failures",
        /// Blocks that are due and could not be read
        pub(crate) overdue: Gauge = "blocks_overdue",
    }
}

impl MergeMetrics {
    /// Counts a committed merge.
    pub(crate) fn merged(&self, inputs: usize, outputs: &[BlockMeta], took: Duration) {
        self.jobs.inc();
        self.inputs.inc_by(inputs as u64);
        for meta in outputs {
            self.samples.inc_by(meta.samples);
            self.bytes.inc_by(meta.series_object.size_bytes + meta.chunks_object.size_bytes);
        }
        self.seconds.inc_by(took.as_secs_f64());
    }
}
