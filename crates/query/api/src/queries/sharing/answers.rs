//! The answers that equal queries take, and the cache of those to instant queries with `max_age`.

use std::sync::Arc;

use model::lru::LruMap;
use parking_lot::Mutex;
use promql::{Engine, QueryControl, QueryResult, QueryValue};
use storage::{MemoryCache, WorkPool};
use tokio::time::Instant;

use super::SharedCall;
use super::key::SharingKey;
use crate::{ApiError, ViewSource};

/// The cache has a quarter of the result cache's size.
const RESULT_CACHE_DIVISOR: u64 = 4;
/// One answer takes at most a quarter of the cache.
const ANSWER_DIVISOR: u64 = 4;
/// About what an entry takes without its texts and its value.
const ENTRY_BYTES: u64 = 1024;
/// Larger values are copied off the async threads.
const INLINE_BYTES_MAX: u64 = 1 << 20;

/// The answer of one query, for others.
#[derive(Debug)]
pub(super) struct SharedAnswer {
    value: QueryValue,
    value_bytes: u64,
    warnings: Vec<String>,
    infos: Vec<String>,
    /// The warnings and infos that say what it lacks.
    passing_notices: Vec<String>,
    answered_at: Instant,
}

/// The answers to instant queries with `max_age`, one for each query and rounded time. Evicts the least recently used first.
#[derive(Debug)]
pub(super) struct RecentAnswers {
    bytes_max: u64,
    kept: Mutex<LruMap<Arc<SharingKey>, Arc<SharedAnswer>>>,
}

async fn run_copy<T: Send + 'static>(
    bytes: u64,
    copy: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    if bytes <= INLINE_BYTES_MAX {
        return Ok(copy());
    }
    let copied = WorkPool::People.run(copy).await;
    copied.map_err(|error| ApiError::Internal(format!("the result could not be copied: {error}")))
}

/// Returns whether all these notices are about clusters that are still known to be away.
pub(super) fn are_still_true<'a>(notices: impl Iterator<Item = &'a String>, views: &dyn ViewSource) -> bool {
    let mut notices = notices.peekable();
    // Most answers have none, and need no look at the clusters.
    if notices.peek().is_none() {
        return true;
    }
    let absence_warnings = views.absence_warnings();
    notices.all(|notice| absence_warnings.contains(notice))
}

impl SharedAnswer {
    /// Returns whether every cluster that this answer lacks is still away, so that a new query may reuse the answer.
    pub(super) fn is_valid(&self, views: &dyn ViewSource) -> bool {
        are_still_true(self.passing_notices.iter(), views)
    }

    /// Returns a result and its copy. The caller has reserved `value_bytes` for the copy.
    pub(super) async fn copy_from(
        result: QueryResult,
        value_bytes: u64,
    ) -> Result<(QueryResult, Arc<Self>), ApiError> {
        let (value, result) = run_copy(value_bytes, move || (result.value.clone(), result)).await?;
        let warnings = result.warnings.clone();
        let infos = result.infos.clone();
        let passing_notices = result.passing_notices().cloned().collect();
        let answer =
            Self { value, value_bytes, warnings, infos, passing_notices, answered_at: Instant::now() };
        Ok((result, Arc::new(answer)))
    }

    /// Returns the answer as the result of another query; `None` if that has no memory for it.
    pub(super) async fn copy_for(self: Arc<Self>, control: &QueryControl) -> Option<Box<QueryResult>> {
        let memory = control.reserve(self.value_bytes).ok()?;
        let copy = run_copy(self.value_bytes, move || {
            let mut result = Box::new(QueryResult::from_value(self.value.clone(), memory));
            result.warnings.clone_from(&self.warnings);
            result.infos.clone_from(&self.infos);
            result
        });
        copy.await.ok()
    }
}

impl RecentAnswers {
    /// Creates a cache that gives way when the engine's process is short of memory.
    pub(super) fn new(engine: &Engine) -> Arc<Self> {
        let bytes_max = engine.config().result_cache_bytes_max / RESULT_CACHE_DIVISOR;
        let cache = Arc::new(Self { bytes_max, kept: Mutex::new(LruMap::new(bytes_max)) });
        engine.memory().add_cache(&cache);
        cache
    }

    pub(super) fn get(&self, call: &SharedCall) -> Option<Arc<SharedAnswer>> {
        self.kept.lock().get(&call.key).filter(|answer| answer.answered_at.elapsed() <= call.age_max).cloned()
    }

    pub(super) fn keep(&self, key: &Arc<SharingKey>, answer: &Arc<SharedAnswer>) {
        let notices: usize =
            answer.warnings.iter().chain(&answer.infos).chain(&answer.passing_notices).map(String::len).sum();
        let bytes = ENTRY_BYTES + key.size_bytes() + answer.value_bytes + notices as u64;
        if bytes <= self.bytes_max / ANSWER_DIVISOR {
            let evicted = self.kept.lock().insert(Arc::clone(key), Arc::clone(answer), bytes);
            drop(evicted);
        }
    }
}

impl MemoryCache for RecentAnswers {
    fn size_bytes(&self) -> u64 {
        self.kept.lock().weight()
    }

    fn evict(&self, bytes: u64) {
        let evicted = self.kept.lock().evict(bytes);
        drop(evicted);
    }
}
