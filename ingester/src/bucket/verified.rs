//! Remembers which objects were read and found intact, so that a frequent verification costs little more than a listing.

use std::collections::BTreeMap;
use std::time::Duration;

use object_store::ObjectMeta;
use object_store::path::Path;
use tokio::time::Instant;

/// After this time an object is read again although its listing has not changed.
pub(super) const VERIFIED_AGE_MAX: Duration = Duration::from_secs(3600);

/// The intact objects, as they were listed, and when they were read.
#[derive(Default)]
pub(crate) struct VerifiedObjects(BTreeMap<Path, (ObjectMeta, Instant)>);

impl VerifiedObjects {
    /// Forgets what was read too long ago, which also bounds the memory.
    pub(crate) fn expire(&mut self) {
        self.0.retain(|_, (_, read_at)| read_at.elapsed() < VERIFIED_AGE_MAX);
    }

    /// Returns whether an object was intact, and has not been written since.
    pub(crate) fn contains(&self, object: &ObjectMeta) -> bool {
        self.0.get(&object.location).is_some_and(|(known, _)| known == object)
    }

    /// Records that an object is intact.
    pub(crate) fn insert(&mut self, object: ObjectMeta) {
        self.0.insert(object.location.clone(), (object, Instant::now()));
    }
}
