//! A store of any kind, and what that store cannot do.
//!
//! Stores differ where Norn relies on them. [`ObjectBucket`] gives all of them the same behaviour:
//!
//! - an S3 store that refuses `If-None-Match` is first asked whether the object is there, and then written without a
//!   condition. Other kinds get no write until they have passed a [`FirstWriteCheck`];
//! - status 409 does not say that the object exists. A conditional write is tried again if it does not, since another writer
//!   may have been writing at the same moment. Any other write has failed;
//! - objects are deleted one by one, and a missing one counts as deleted. GCS and Azure answer 404, also to the retry of a
//!   deletion whose response was lost;
//! - the offset of a listing is applied here, since Azure's emulator ignores it;
//! - listings of a remote store leave out empty objects. Norn writes none, and some programs keep one for each folder, under a
//!   name that the library changes so that it cannot be read.
//!
//! [`ObjectBucket::probe`] tests the required operations when a process starts. Callers must not ask for a range from the end
//! of an object, which Azure lacks, or rely on the order of a listing.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use backon::{BackoffBuilder as _, ExponentialBuilder};
use futures::future::ready;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use model::ErrorReason;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, RenameOptions, Result,
};
use tokio::sync::Notify;

use crate::cause_first::describe;
use crate::first_write::FirstWriteCheck;

/// The retries of a write that conflicts with another writer.
const CONFLICT_RETRIES: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(Duration::from_millis(50)).with_max_times(4);
/// The prefix under which processes write a temporary object to probe the store.
const PROBES: &str = "probe";

/// An object store that holds blocks, with what is known of its abilities.
pub struct ObjectBucket {
    store: Arc<dyn ObjectStore>,
    /// `None` for a store that may lack conditional writes.
    first_write: Option<FirstWriteCheck>,
    /// Whether the store writes an object only if there is none, when it is asked to.
    has_conditions: AtomicBool,
    /// Smaller objects are not listed. In a directory an empty file is damage, which must show.
    listed_bytes_min: u64,
    write_failed: Notify,
    last_test_write: LastTestWrite,
}

/// Whether the last test write of [`ObjectBucket::probe`] has failed, and no write has passed since. Clones share that.
/// The default has never failed.
#[derive(Clone, Debug, Default)]
pub struct LastTestWrite(Arc<Mutex<Option<String>>>);

/// Work was not started because the last test write to the bucket failed.
#[derive(Debug, thiserror::Error)]
#[error("the last test write to the bucket failed: {0}")]
pub struct FailedTestWrite(String);

impl LastTestWrite {
    /// Checks that a large object is worth building.
    ///
    /// # Errors
    /// With the cause, if the last test write has failed.
    pub fn check(&self) -> std::result::Result<(), FailedTestWrite> {
        self.lock().clone().map_or(Ok(()), |error| Err(FailedTestWrite(error)))
    }

    fn lock(&self) -> MutexGuard<'_, Option<String>> {
        self.0.lock().expect("no code panics under this lock")
    }
}

/// A capability that a store lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingCapability {
    /// It ignores or refuses `If-None-Match: *`.
    ConditionalPut,
    /// It returned other bytes than were written.
    Integrity,
    /// It does not delete.
    Delete,
}

impl fmt::Display for MissingCapability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ConditionalPut => {
                "it does not support If-None-Match in PUT: two clusters that use this bucket by mistake overwrite one another unnoticed"
            }
            Self::Integrity => "it returns other bytes than were written: blocks will be refused as damaged",
            Self::Delete => "it refuses DELETE: merged and expired blocks keep using space",
        })
    }
}

impl ObjectBucket {
    /// Wraps the client of a store.
    pub fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self {
            store,
            first_write: None,
            has_conditions: AtomicBool::new(true),
            listed_bytes_min: 0,
            write_failed: Notify::new(),
            last_test_write: LastTestWrite::default(),
        }
    }

    /// Wraps the client of S3, GCS or Azure.
    pub(crate) fn for_remote(store: Arc<dyn ObjectStore>, first_write: Option<FirstWriteCheck>) -> Self {
        Self { first_write, listed_bytes_min: 1, ..Self::new(store) }
    }

    /// Returns a handle that always shows the outcome of the latest test write.
    pub fn last_test_write(&self) -> LastTestWrite {
        self.last_test_write.clone()
    }

    /// Waits until a write fails, or returns at once if one has failed since the last call. Only one task may call
    /// this.
    pub async fn write_failed(&self) {
        self.write_failed.notified().await;
    }

    async fn check_first_write(&self) -> Result<()> {
        match &self.first_write {
            Some(check) => check.pass(&*self.store).await,
            None => Ok(()),
        }
    }

    async fn put_checked(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.check_first_write().await?;
        match options.mode {
            PutMode::Create => self.put_new(path, payload, options).await,
            PutMode::Update(_) => self.store.put_opts(path, payload, options).await,
            PutMode::Overwrite => match self.store.put_opts(path, payload, options).await {
                // That is how Azure refuses to replace a blob that is immutable or leased.
                Err(error @ (Error::AlreadyExists { .. } | Error::Precondition { .. })) => {
                    Err(conflict(error))
                }
                written => written,
            },
        }
    }

    fn note_failure(&self, error: &Error) {
        if !matches!(error, Error::AlreadyExists { .. } | Error::Precondition { .. }) {
            self.write_failed.notify_one();
        }
    }

    /// Lists, and uploads in parts as for a large block: both need other rights than [`ObjectBucket::probe`].
    ///
    /// # Errors
    /// When the store does not answer, or refuses.
    pub async fn probe_list_and_multipart(&self, owner: &str) -> Result<()> {
        self.store.list_with_delimiter(Some(&Path::from(PROBES))).await?;
        let path = Path::from(format!("{PROBES}/{owner}"));
        let mut upload = self.store.put_multipart(&path).await?;
        if let Err(error) = upload.put_part(PutPayload::from_static(b"one part")).await {
            // The first error says more.
            drop(upload.abort().await);
            return Err(error);
        }
        upload.complete().await?;
        // `probe` reports a store that does not delete.
        drop(delete_if_there(&*self.store, &path).await);
        Ok(())
    }

    /// Writes, reads and deletes a small object, and returns what the store cannot do. `owner` names this process among those
    /// that use the bucket.
    ///
    /// # Errors
    /// When the object cannot be written or read: the store does not answer, or refuses.
    pub async fn probe(&self, owner: &str) -> Result<Vec<MissingCapability>> {
        let path = Path::from(format!("{PROBES}/{owner}"));
        let mut missing = Vec::new();
        // An earlier process may have been killed here and left its object.
        delete_if_there(&*self.store, &path).await.unwrap_or_default();
        let written = PutPayload::from_static(b"norn probes this store");
        let outcome = self.put_checked(&path, written.clone(), PutOptions::default()).await;
        *self.last_test_write.lock() = outcome.as_ref().err().map(ToString::to_string);
        outcome?;
        match self.create(&path, PutPayload::from_static(b"twice")).await {
            Err(Error::AlreadyExists { .. }) => {}
            Err(error) if refuses_conditions(&error) => missing.push(MissingCapability::ConditionalPut),
            Err(error) => return Err(error),
            Ok(_) => {
                missing.push(MissingCapability::ConditionalPut);
                self.store.put(&path, written.clone()).await?;
            }
        }
        self.has_conditions.store(missing.is_empty() || self.first_write.is_some(), Ordering::Relaxed);
        let read = self.store.get(&path).await?.bytes().await?;
        if read != bytes::Bytes::from(written) {
            missing.push(MissingCapability::Integrity);
        }
        if let Err(error) = delete_if_there(&*self.store, &path).await {
            tracing::debug!(%error, "object store refuses deletes");
            missing.push(MissingCapability::Delete);
        }
        Ok(missing)
    }

    async fn create(&self, path: &Path, payload: PutPayload) -> Result<PutResult> {
        self.store.put_opts(path, payload, PutOptions::from(PutMode::Create)).await
    }

    /// Writes an object unless it exists, as far as the store can check that.
    async fn put_new(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let mut pauses = CONFLICT_RETRIES.build();
        loop {
            if !self.has_conditions.load(Ordering::Relaxed) {
                return self.put_after_look(path, payload, options).await;
            }
            match self.store.put_opts(path, payload.clone(), options.clone()).await {
                Err(error) if self.first_write.is_none() && refuses_conditions(&error) => {
                    if self.has_conditions.swap(false, Ordering::Relaxed) {
                        tracing::warn!(%error, "object store lacks a feature: {}", MissingCapability::ConditionalPut);
                    }
                }
                Err(exists @ Error::AlreadyExists { .. }) => match self.store.head(path).await {
                    Err(Error::NotFound { .. }) => match pauses.next() {
                        Some(pause) => tokio::time::sleep(pause).await,
                        None => return Err(conflict(exists)),
                    },
                    Ok(_) => return Err(exists),
                    // A caller takes an object that exists for a written one, and it may not.
                    Err(error) => return Err(unconfirmed_conflict(exists, &error)),
                },
                done => return done,
            }
        }
    }

    async fn put_after_look(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        match self.store.head(path).await {
            Err(Error::NotFound { .. }) => {
                let options = PutOptions { mode: PutMode::Overwrite, ..options };
                self.store.put_opts(path, payload, options).await
            }
            Ok(_) => {
                Err(Error::AlreadyExists { path: path.to_string(), source: "it was there before".into() })
            }
            Err(error) => Err(error),
        }
    }
}

async fn delete_if_there(store: &dyn ObjectStore, path: &Path) -> Result<()> {
    match store.delete(path).await {
        Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn delete_one(store: Arc<dyn ObjectStore>, path: Result<Path>) -> Result<Path> {
    let path = path?;
    delete_if_there(&*store, &path).await?;
    Ok(path)
}

/// Returns the error for a write that was refused, which no caller may take for an object that is already there.
fn conflict(error: Error) -> Error {
    Error::Generic { store: "bucket", source: Box::new(error) }
}

/// Returns the error for a write that was refused as if its object existed, although `head_error` did not confirm that.
/// GCS refuses some identities with the same status. Only the response to the write has the reason: one to `HEAD` has no body.
pub(crate) fn unconfirmed_conflict(write_error: Error, head_error: &Error) -> Error {
    let reason = match &write_error {
        Error::AlreadyExists { source, .. } => describe(&**source).unwrap_or_else(|| source.to_string()),
        other => other.to_string(),
    };
    let text = format!("the write was refused: {reason}; and its object cannot be read: {head_error}");
    Error::Generic { store: "bucket", source: Box::new(ErrorReason::new(text, write_error)) }
}

/// Returns whether a store says that it has no conditional writes: 501, or 400 with a text that names them.
fn refuses_conditions(error: &Error) -> bool {
    if matches!(error, Error::NotImplemented { .. } | Error::NotSupported { .. }) {
        return true;
    }
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    let text = causes.map(|error| error.to_string().to_lowercase()).collect::<Vec<_>>().join(": ");
    ["notimplemented", "501 not implemented"].iter().any(|word| text.contains(word))
        || text.contains("400 bad request") && text.contains("if-none-match")
}

/// The library's clients for GCS and Azure would show their keys.
impl fmt::Debug for ObjectBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.store, f)
    }
}

impl fmt::Display for ObjectBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.store, f)
    }
}

#[async_trait]
impl ObjectStore for ObjectBucket {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let written = self.put_checked(path, payload, options).await;
        if written.is_ok() {
            *self.last_test_write.lock() = None;
        }
        written.inspect_err(|error| self.note_failure(error))
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.check_first_write().await.inspect_err(|error| self.note_failure(error))?;
        self.store.put_multipart_opts(path, options).await.inspect_err(|error| self.note_failure(error))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.store.get_opts(path, options).await
    }

    async fn get_ranges(&self, path: &Path, ranges: &[std::ops::Range<u64>]) -> Result<Vec<bytes::Bytes>> {
        self.store.get_ranges(path, ranges).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = Arc::clone(&self.store);
        paths.then(move |path| delete_one(Arc::clone(&store), path)).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let bytes_min = self.listed_bytes_min;
        self.store.list(prefix).try_filter(move |object| ready(object.size >= bytes_min)).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let mut listed = self.store.list_with_delimiter(prefix).await?;
        listed.objects.retain(|object| object.size >= self.listed_bytes_min);
        Ok(listed)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.check_first_write().await?;
        self.store.copy_opts(from, to, options).await
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        self.check_first_write().await?;
        self.store.rename_opts(from, to, options).await
    }
}
