//! A value that is built from files, and rebuilt when one of them changes.

use std::convert::Infallible;
use std::fmt::{self, Display};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tokio_util::sync::CancellationToken;

use super::{FileFingerprint, fingerprint};

/// Interval for checking the files: changes are applied within a second.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

type GaugeByKind = Family<[(&'static str, &'static str); 1], Gauge>;

/// How many values are older than their files. It belongs to the process, since clients far from any registry follow files.
pub(crate) static REJECTED_FILES: LazyLock<GaugeByKind> = LazyLock::new(Family::default);

/// An invalid change, which counts in [`REJECTED_FILES`] until it is dropped.
struct RejectedChange {
    reason: String,
    gauge: Gauge,
}

impl RejectedChange {
    fn new(what: &'static str, reason: String) -> Self {
        let gauge = REJECTED_FILES.get_or_create(&[("kind", what)]).clone();
        gauge.inc();
        Self { reason, gauge }
    }
}

impl Drop for RejectedChange {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

/// Reads files for a [`FollowedValue`] value, and records them.
#[derive(Debug, Default)]
pub struct FollowedFiles(Vec<(PathBuf, Option<FileFingerprint>)>);

impl FollowedFiles {
    /// Reads a file. The value is rebuilt when the file changes or appears.
    ///
    /// # Errors
    /// As [`read`](super::read).
    pub fn read(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        // Record the state first, so that the next check notices concurrent writes.
        let seen = fingerprint(path);
        let read = super::read(path);
        // A file may become readable without a change, as when the process was out of descriptors.
        let is_settled = read.as_ref().err().is_none_or(|error| error.kind() == io::ErrorKind::FileTooLarge);
        self.0.push((path.to_owned(), seen.filter(|_| is_settled)));
        read
    }

    /// Records a file that a library is about to read.
    pub fn watch(&mut self, path: &Path) {
        self.0.push((path.to_owned(), fingerprint(path)));
    }

    /// Returns whether a file has changed since it was recorded.
    pub fn have_changed(&self) -> bool {
        self.0.iter().any(|(path, seen)| fingerprint(path) != *seen)
    }
}

type MakeValue<T> = dyn Fn(&mut FollowedFiles) -> Result<T, String> + Send + Sync;

/// The current value. If a change is invalid, the old value stays, and this is logged once.
pub struct FollowedValue<T> {
    what: &'static str,
    make: Box<MakeValue<T>>,
    current: RwLock<Arc<T>>,
    files: Mutex<FollowedFiles>,
    last_error: Mutex<Option<RejectedChange>>,
}

impl<T> fmt::Debug for FollowedValue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FollowedValue").field(&self.what).finish()
    }
}

impl<T> FollowedValue<T> {
    /// Builds the first value; `what` names it in logs.
    ///
    /// # Errors
    /// The error of `make`.
    pub fn new<E: Display>(
        what: &'static str,
        make: impl Fn(&mut FollowedFiles) -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Self, E> {
        let mut files = FollowedFiles::default();
        let current = RwLock::new(Arc::new(make(&mut files)?));
        let make = move |files: &mut FollowedFiles| make(files).map_err(|error| error.to_string());
        Ok(Self {
            what,
            make: Box::new(make),
            current,
            files: Mutex::new(files),
            last_error: Mutex::default(),
        })
    }

    /// Returns the current value.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.current.read())
    }

    /// Checks the files, and rebuilds the value if one has changed.
    pub fn look(&self) {
        let mut files = self.files.lock();
        if !files.have_changed() {
            return;
        }
        let mut read = FollowedFiles::default();
        match (self.make)(&mut read) {
            Ok(made) => {
                *self.current.write() = Arc::new(made);
                *self.last_error.lock() = None;
                tracing::info!("{} reloaded", self.what);
            }
            Err(reason) => {
                let before = self.last_error.lock().replace(RejectedChange::new(self.what, reason.clone()));
                if before.is_none_or(|before| before.reason != reason) {
                    let paths: Vec<_> = read.0.iter().map(|(path, _)| path).collect();
                    tracing::error!(
                        error = reason,
                        ?paths,
                        "{} not reloaded; keeping the previous one",
                        self.what
                    );
                }
            }
        }
        *files = read;
    }
}

impl<T: Send + Sync + 'static> FollowedValue<T> {
    /// Checks the files now, and returns the current value. It is the same `Arc` until they change.
    pub async fn refresh(self: &Arc<Self>) -> Arc<T> {
        let has_no_files = self.files.try_lock().is_some_and(|files| files.0.is_empty());
        let followed = Arc::clone(self);
        if !has_no_files && let Err(error) = crate::blocking(move || followed.look()).await {
            tracing::error!(%error, "cannot watch {}", self.what);
        }
        self.get()
    }

    /// Checks the files twice per second until the token is cancelled.
    ///
    /// # Errors
    /// Never fails.
    pub async fn follow(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        while shutdown.run_until_cancelled(tokio::time::sleep(LOOK_INTERVAL)).await.is_some() {
            self.refresh().await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_change_that_makes_no_value_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("number");
        let path = file.clone();
        let make = move |files: &mut FollowedFiles| {
            let text = files.read(&path).map_err(|error| error.to_string())?;
            String::from_utf8_lossy(&text).parse::<u32>().map_err(|error| error.to_string())
        };
        assert!(FollowedValue::new("number", make.clone()).is_err());
        fs::write(&file, "1").unwrap();
        let followed = FollowedValue::new("number", make).unwrap();
        for (text, expected) in [(Some("22"), 22), (Some("none"), 22), (None, 22), (Some("4444"), 4444)] {
            match text {
                Some(text) => fs::write(&file, text).unwrap(),
                None => fs::remove_file(&file).unwrap(),
            }
            followed.look();
            assert_eq!(*followed.get(), expected, "{text:?}");
            let rejected = REJECTED_FILES.get_or_create(&[("kind", "number")]).get();
            assert_eq!(rejected, i64::from(matches!(text, None | Some("none"))), "{text:?}");
        }
    }
}
