//! The compactor: merges small blocks, downsamples old ones, and applies retention.
//!
//! Who owns what:
//!
//! ```text
//! Compactor                 spawns five workers, which share the bucket and the ClusterSession
//! ├─ MergeWorker            holds a JobClaim while it merges, downsamples or rewrites blocks
//! ├─ BlockAssessor          counts the samples that deletes and retention rules cover
//! ├─ RetentionWorker        takes the lease compactor/retention; retires blocks and deletes their objects
//! ├─ ScrubWorker            verifies blocks, while this process has that lease
//! └─ RepairWorker           verifies damaged blocks again, while this process has that lease
//! ```
//!
//! **Merging** is done by every compactor: each claims jobs in the catalogue ([`plan::merges`] lists the possible jobs,
//! `merge` runs one). A commit replaces the inputs with the outputs in one command, so each version of the catalogue
//! has either. **Downsampling** uses the same kind of job, but keeps the inputs, and replaces older intervals
//! ([`plan::downsamplings`]).
//!
//! **Deletes of series** are applied by every merge; [`plan::rewrites`] selects blocks to rewrite for them. All
//! compactors share the work of counting the deleted samples (`assess`).
//!
//! **Retention rules** are applied by rewrites of their own ([`plan::expiries`]), planned from counts that `assess` makes too.
//!
//! **Retention and garbage collection** are done by one compactor at a time: the holder of the lease
//! `compactor/retention`. The others stand by. A round is:
//! 1. confirm the lease, whose epoch every commit of the round names;
//! 2. plan from the local copy of the catalogue, with pure functions ([`plan`]);
//! 3. put the configured retention in force, and retire expired blocks; from that commit on new queries do not read them. Revive retired blocks that the retention
//!    keeps now, and tombstone the others for good after the undo window, which also makes deletes final;
//! 4. delete the objects of blocks that were tombstoned for good, longer ago than the deletion delay, and of reserved names that
//!    jobs did not use; then purge them.
//!
//! The same compactor verifies all blocks slowly (`scrub`), and damaged ones again (`repair`).
//!
//! Invariants: nothing is deleted before its tombstone is final and old enough; a final tombstone is never removed, so
//! deleting twice, late, or under a lost lease does no harm; a block whose objects cannot be deleted stays tombstoned
//! and is retried in the next round, without delaying others. An unreadable block is quarantined without delaying others;
//! once its objects are intact again, it is merged again.
//!
//! The catalogue knows every object that may exist, so the bucket is never listed: if an ingester dies after an upload,
//! its successor uploads the same block under the same name and publishes it; a compactor uploads only under names
//! reserved by its claim, which become orphans if the job ends without them.

mod assess;
mod config;
mod erase;
mod error;
mod merge;
mod metrics;
pub mod plan;
mod repair;
mod retention;
mod role;
mod scrub;
mod settings;

#[cfg(test)]
mod tests;

pub use config::{CompactorConfig, IsBlockSent, check_retention};
pub use error::CompactorError;
pub use role::Compactor;
