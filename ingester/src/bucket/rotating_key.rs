//! Numbers the keys of an object that is overwritten all the time.
//!
//! A versioned bucket keeps each write as a version of its key. Stores slow down, or refuse writes, at some thousand versions of
//! one key. So the writer moves on to a new key from time to time, and readers take the one that was written last.

use model::TimestampMs;
use object_store::ObjectMeta;

/// How often one key is written: an hour of heartbeats.
pub(super) const WRITES_PER_KEY_MAX: u32 = 360;

/// The current key of one writer.
#[derive(Default)]
pub(crate) struct RotatingKey {
    /// The time of its first write, ms, so that a new leader needs no listing to find an unused number.
    number: i64,
    writes_left: u32,
}

impl RotatingKey {
    /// Counts a write, and returns the number of its key.
    pub(crate) fn next_number(&mut self) -> i64 {
        if self.writes_left == 0 {
            self.number = TimestampMs::now().0.max(self.number + 1);
            self.writes_left = WRITES_PER_KEY_MAX;
        }
        self.writes_left -= 1;
        self.number
    }

    /// Gives the next write a new key. Call it after a failure: the store may allow fewer versions.
    pub(crate) fn rotate(&mut self) {
        self.writes_left = 0;
    }
}

/// Returns the object that was written last. The store's clock decides, since those of two leaders may differ.
pub(crate) fn written_last(objects: Vec<ObjectMeta>) -> Option<ObjectMeta> {
    objects.into_iter().max_by_key(|object| (object.last_modified, object.location.clone()))
}
