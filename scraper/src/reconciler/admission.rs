//! Decides which new targets a scraper has the memory for.
//!
//! The new targets of a job start together or not at all, and the job with the fewest comes first. So a job whose discovery explodes waits,
//! and leaves the memory to the others. Targets that are scraped already always go on.

use std::collections::BTreeMap;
use std::sync::Arc;

use storage::{MemoryPool, ReaderClass};
use tracing::warn;

use crate::status::TargetStatus;
use crate::target::ScrapeTarget;

/// The memory of a target without its series, as measured: its loop, its connection and their buffers.
const TARGET_BYTES: u64 = 27_000;

/// Returns a status for each new target, which holds its memory or says that it has to wait.
pub(crate) fn admit(targets: Vec<Arc<ScrapeTarget>>, memory: &Arc<MemoryPool>) -> Vec<TargetStatus> {
    let mut jobs: BTreeMap<&str, Vec<&Arc<ScrapeTarget>>> = BTreeMap::new();
    for target in &targets {
        jobs.entry(&target.job.job_name).or_default().push(target);
    }
    let mut jobs = Vec::from_iter(jobs);
    jobs.sort_by_key(|(_, targets)| targets.len());
    let memory = memory.query_for(ReaderClass::Rule, u64::MAX, None);
    let mut statuses = Vec::new();
    for (job, targets) in jobs {
        let count = targets.len();
        let targets = targets.into_iter().cloned();
        match memory.reserve(count as u64 * TARGET_BYTES).map(Arc::new) {
            Ok(reservation) => statuses
                .extend(targets.map(|target| TargetStatus::admitted(target, Arc::clone(&reservation)))),
            Err(error) => {
                warn!(job, targets = count, %error, "new targets wait for memory, and are not scraped");
                statuses.extend(targets.map(TargetStatus::waiting));
            }
        }
    }
    statuses
}
