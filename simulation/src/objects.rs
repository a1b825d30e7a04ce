//! The object store: shared, in memory, with failures before and after an operation is carried out.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::random::SplitMix;
use crate::trace::EventTrace;

/// Latency of a request, ms: minimum (inclusive) and maximum (exclusive).
const LATENCY_MS: (u64, u64) = (5, 60);

/// A store shared by all machines; clones share it.
#[derive(Clone)]
pub(crate) struct SimulatedStore {
    inside: Arc<InMemory>,
    faults: Arc<Mutex<StoreFaults>>,
    trace: EventTrace,
}

struct StoreFaults {
    random: SplitMix,
    /// Number of failing requests per thousand; half of them fail after they were carried out.
    per_mille: u64,
}

enum RequestOutcome {
    Good,
    FailsBefore,
    FailsAfter,
}

impl SimulatedStore {
    pub(crate) fn new(seed: u64, trace: EventTrace) -> Self {
        let faults = StoreFaults { random: SplitMix::new(seed, "objects"), per_mille: 0 };
        Self { inside: Arc::default(), faults: Arc::new(Mutex::new(faults)), trace }
    }

    /// Sets the number of failing requests per thousand.
    pub(crate) fn set_failing(&self, per_mille: u64) {
        self.faults.lock().per_mille = per_mille;
    }

    /// Returns the underlying store, without failures or latency.
    pub(crate) fn inside(&self) -> Arc<dyn ObjectStore> {
        self.inside.clone()
    }

    async fn begin(&self, what: &str, location: &Path) -> Result<RequestOutcome> {
        let (latency, outcome) = {
            let mut faults = self.faults.lock();
            let latency = faults.random.millis(LATENCY_MS.0, LATENCY_MS.1);
            let per_mille = faults.per_mille;
            let outcome = match faults.random.chance(per_mille) {
                false => RequestOutcome::Good,
                true if faults.random.chance(500) => RequestOutcome::FailsBefore,
                true => RequestOutcome::FailsAfter,
            };
            (latency, outcome)
        };
        sleep(latency).await;
        self.trace.note(what, &[], location.as_ref().as_bytes());
        if matches!(outcome, RequestOutcome::FailsBefore) { Err(unavailable()) } else { Ok(outcome) }
    }
}

impl RequestOutcome {
    fn end<T>(self, done: Result<T>) -> Result<T> {
        if matches!(self, Self::FailsAfter) { Err(unavailable()) } else { done }
    }
}

fn unavailable() -> object_store::Error {
    object_store::Error::Generic { store: "simulated", source: "503 slow down".into() }
}

impl fmt::Debug for SimulatedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("simulated objects")
    }
}

impl fmt::Display for SimulatedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[async_trait]
impl ObjectStore for SimulatedStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        let outcome = self.begin("put", location).await?;
        outcome.end(self.inside.put_opts(location, payload, opts).await)
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let outcome = self.begin("put in parts", location).await?;
        outcome.end(self.inside.put_multipart_opts(location, opts).await)
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let outcome = self.begin("get", location).await?;
        outcome.end(self.inside.get_opts(location, options).await)
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        let outcome = self.begin("get ranges", location).await?;
        outcome.end(self.inside.get_ranges(location, ranges).await)
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.inside.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inside.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inside.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inside.copy_opts(from, to, options).await
    }
}
