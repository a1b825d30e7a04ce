//! Compares a catalogue with the objects that a bucket has, by name and size. Costs a listing, and reads no object.

use std::collections::HashMap;

use cluster::Catalogue;
use futures::TryStreamExt;
use ingester::bucket_content::BLOCKS;
use model::{BlockMeta, ObjectMeta};
use object_store::ObjectStore;
use object_store::path::Path;
use server::fatal::FatalError;

/// The sizes of the blocks' objects in a bucket, by key.
pub(crate) struct BucketInventory(HashMap<String, u64>);

impl BucketInventory {
    /// Lists a bucket.
    ///
    /// # Errors
    /// One line when it cannot be listed.
    pub(crate) async fn from_store(objects: &dyn ObjectStore) -> Result<Self, FatalError> {
        let listed = objects
            .list(Some(&Path::from(BLOCKS)))
            .map_ok(|object| (object.location.to_string(), object.size));
        listed.try_collect().await.map(Self).map_err(|error| FatalError::from_error("listing blocks", &error))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns what is wrong with an object; `None` if it is there with its size.
    pub(crate) fn error(&self, object: &ObjectMeta) -> Option<String> {
        match self.0.get(&object.key) {
            None => Some("it is missing".to_owned()),
            Some(size) if *size == object.size_bytes => None,
            Some(size) => Some(format!("it has {size} bytes, expected {}", object.size_bytes)),
        }
    }
}

/// Returns the blocks that queries read, or may read again.
pub(crate) fn needed(catalogue: &Catalogue) -> impl Iterator<Item = &BlockMeta> {
    catalogue.iter().filter(|entry| entry.is_needed()).map(|entry| &entry.meta)
}

/// Returns the objects of a block, in the order in which they are written.
pub(crate) fn objects_of(meta: &BlockMeta) -> [&ObjectMeta; 2] {
    [&meta.chunks_object, &meta.series_object]
}
