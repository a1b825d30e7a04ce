//! Finds files by patterns and detects their changes.
//!
//! Files are checked about once per second: that costs one system call each, and also works for swapped symlinks, as in
//! Kubernetes volumes, and for network file systems.

mod followed;
mod glob;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(crate) use followed::REJECTED_FILES;
pub use followed::{FollowedFiles, FollowedValue};
pub use glob::{expand, has_wildcard};

/// The maximum size of a file that is read as a whole, such as a configuration file.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Reads a file that may be of any size, or have no end.
///
/// # Errors
/// When it cannot be read, or is too large.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let reason = format!("is larger than {FILE_BYTES_MAX} bytes");
        return Err(io::Error::new(ErrorKind::FileTooLarge, reason));
    }
    Ok(bytes)
}

/// Why a pattern could not be expanded.
#[derive(Debug, thiserror::Error)]
pub enum GlobError {
    /// The pattern is malformed.
    #[error("{}: {reason}", pattern.display())]
    Pattern {
        /// The malformed pattern.
        pattern: PathBuf,
        /// Description of the problem.
        reason: &'static str,
    },
    /// A folder cannot be read.
    #[error("{}: {source}", path.display())]
    Read {
        /// Path of the folder.
        path: PathBuf,
        /// Error of the file system.
        source: std::io::Error,
    },
}

/// Identity and version of a file; differs after it was written or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileFingerprint {
    device: u64,
    inode: u64,
    size: u64,
    modified: (i64, i64),
}

/// Returns the fingerprint of a file, following links; `None` if it is missing or inaccessible.
pub fn fingerprint(path: &Path) -> Option<FileFingerprint> {
    let found = fs::metadata(path).ok()?;
    Some(FileFingerprint {
        device: found.dev(),
        inode: found.ino(),
        size: found.size(),
        modified: (found.mtime(), found.mtime_nsec()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_was_replaced_looks_different() {
        let dir = tempfile::tempdir().unwrap();
        let one = dir.path().join("one");
        let other = dir.path().join("other");
        let link = dir.path().join("link");
        fs::write(&one, "a").unwrap();
        fs::write(&other, "b").unwrap();
        std::os::unix::fs::symlink(&one, &link).unwrap();
        let before = fingerprint(&link);
        assert!(before.is_some() && before == fingerprint(&one));
        fs::remove_file(&link).unwrap();
        std::os::unix::fs::symlink(&other, &link).unwrap();
        assert_ne!(fingerprint(&link), before);
        assert_eq!(fingerprint(&dir.path().join("none")), None);
    }
}
