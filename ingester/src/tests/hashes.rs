//! Hashes of a state, one for each of its parts, so that a failure says which part differs.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The hashes of the parts that are not empty, by name.
#[derive(Debug, Default)]
pub(super) struct PartHashes(BTreeMap<&'static str, u64>);

impl PartHashes {
    /// Adds bytes to a part. Their order matters.
    pub(super) fn add(&mut self, part: &'static str, bytes: impl AsRef<[u8]>) {
        let hash = self.0.entry(part).or_default();
        *hash = xxh3_64_with_seed(bytes.as_ref(), *hash);
    }

    /// Adds all parts of another state to one part.
    pub(super) fn add_all(&mut self, part: &'static str, other: &Self) {
        self.add(part, other.to_line());
    }

    /// Returns `part=hash` for each part, with spaces between.
    pub(super) fn to_line(&self) -> String {
        let parts = self.0.iter().map(|(part, hash)| format!("{part}={:08x}", *hash as u32));
        parts.collect::<Vec<_>>().join(" ")
    }
}
