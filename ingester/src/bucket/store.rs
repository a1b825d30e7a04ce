//! An object store that asks the fence before each write and deletion, so that no caller can forget to.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster::ControlState;
use futures::stream::{BoxStream, StreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::sync::watch;

use super::fence::{BucketFence, FenceError};

/// Passes reads on, and changes only while the cluster has the right to them.
#[derive(Clone)]
pub struct GuardedStore {
    objects: Arc<dyn ObjectStore>,
    /// `None` refuses all changes.
    fence: Option<Arc<BucketFence>>,
}

impl GuardedStore {
    /// Returns a store that refuses all changes.
    pub fn read_only(objects: Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore> {
        Arc::new(Self { objects, fence: None })
    }

    /// Returns the store of a member that follows `states`: it changes the bucket only while its cluster owns it, and deletes no
    /// block that the newest manifest needs.
    pub fn for_member(
        objects: Arc<dyn ObjectStore>,
        states: watch::Receiver<Arc<ControlState>>,
    ) -> Arc<dyn ObjectStore> {
        Self::fenced(objects.clone(), Arc::new(BucketFence::for_member(objects, states)))
    }

    pub(crate) fn fenced(objects: Arc<dyn ObjectStore>, fence: Arc<BucketFence>) -> Arc<dyn ObjectStore> {
        Arc::new(Self { objects, fence: Some(fence) })
    }

    fn fence(&self) -> Result<&BucketFence> {
        self.fence.as_deref().ok_or_else(|| refusal(FenceError::ReadOnly))
    }

    async fn check(&self) -> Result<()> {
        self.fence()?.check().await.map(drop).map_err(refusal)
    }

    async fn delete_one(self, path: Result<Path>) -> Result<Path> {
        let path = path?;
        self.fence()?.check_deletion(&path).await.map_err(refusal)?;
        self.objects.delete(&path).await?;
        Ok(path)
    }
}

/// Never `NotFound`, which a deletion would take for success.
fn refusal(error: FenceError) -> object_store::Error {
    object_store::Error::Generic { store: "bucket", source: Box::new(error) }
}

impl fmt::Debug for GuardedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.objects, f)
    }
}

impl fmt::Display for GuardedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.objects, f)
    }
}

#[async_trait]
impl ObjectStore for GuardedStore {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.check().await?;
        self.objects.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.check().await?;
        self.objects.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.objects.get_opts(path, options).await
    }

    async fn get_ranges(&self, path: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.objects.get_ranges(path, ranges).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        paths.then(move |path| store.clone().delete_one(path)).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.check().await?;
        self.objects.copy_opts(from, to, options).await
    }
}

#[cfg(test)]
mod tests;
