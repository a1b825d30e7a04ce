//! Digests of a shard's head at entries of its log, by which replicas are compared.
//!
//! 1. Apply freezes the head at a [`super::command::ShardCommand::Digest`] and continues.
//! 2. [`HeadDigests::run`] writes the frozen head to a file without a name, as a snapshot is written, and reads it back.
//! 3. The result is kept with the entry's index.
//!
//! Nothing is compared here: the proposer of the entry asks each replica for the digest of its index.

use std::collections::VecDeque;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use head::{Head, HeadDigest, HeadError};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::frozen::HeadImage;

/// How many digests are kept, the latest.
const KEPT_MAX: usize = 8;
/// How many may wait for the one that is computed. Each costs apply a copy of what changes meanwhile.
const WAITING_MAX: usize = 1;

/// Why there is no digest at an entry. Every caller that asks for it gets a clone.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum DigestError {
    #[error("this replica still computes an earlier one")]
    Busy,
    #[error(transparent)]
    Head(Arc<HeadError>),
    #[error(transparent)]
    Aborted(Arc<tokio::task::JoinError>),
}

/// The digest at an entry, or why there is none.
struct IndexDigest {
    index: u64,
    digest: Result<HeadDigest, DigestError>,
}

/// The latest digests of one head, by log index.
pub(crate) struct HeadDigests {
    directory: PathBuf,
    jobs: mpsc::Sender<DigestJob>,
    /// Taken by the task that computes the digests.
    waiting: Mutex<Option<mpsc::Receiver<DigestJob>>>,
    known: watch::Sender<VecDeque<IndexDigest>>,
}

/// The frozen heads whose digest is wanted: the main one, then the late ones.
struct DigestJob {
    index: u64,
    images: Vec<HeadImage>,
}

impl HeadDigests {
    pub(crate) fn new(directory: &Path) -> Self {
        let (jobs, waiting) = mpsc::channel(WAITING_MAX);
        let waiting = Mutex::new(Some(waiting));
        Self { directory: directory.to_owned(), jobs, waiting, known: watch::Sender::default() }
    }

    /// Requests the digest of the current state of a shard's heads, at an entry.
    pub(crate) fn take(&self, index: u64, heads: &[Arc<Head>]) {
        let Ok(permit) = self.jobs.try_reserve() else {
            return self.keep(index, Err(DigestError::Busy));
        };
        let images = heads.iter().map(|head| HeadImage::new(head, &self.directory)).collect();
        permit.send(DigestJob { index, images });
    }

    fn keep(&self, index: u64, digest: Result<HeadDigest, DigestError>) {
        self.known.send_modify(|known| {
            known.push_back(IndexDigest { index, digest });
            let surplus = known.len().saturating_sub(KEPT_MAX);
            known.drain(..surplus);
        });
    }

    /// Returns the digest at an entry once it is known, or why there is none. `None` when later ones have replaced it.
    pub(crate) async fn at(&self, index: u64) -> Option<Result<HeadDigest, DigestError>> {
        let mut known = self.known.subscribe();
        let reached = known.wait_for(|known| known.iter().any(|known| known.index >= index)).await;
        let reached = reached.expect("its sender is here");
        reached.iter().find(|known| known.index == index).map(|known| known.digest.clone())
    }

    /// Computes digests until shutdown. Only one caller does.
    pub(crate) async fn run(&self, shutdown: CancellationToken) {
        let Some(mut waiting) = self.waiting.lock().take() else { return };
        while let Some(Some(job)) = shutdown.run_until_cancelled(waiting.recv()).await {
            let index = job.index;
            let digest = match service::blocking(move || job.run()).await {
                Ok(digest) => digest.map_err(|error| DigestError::Head(Arc::new(error))),
                Err(panic) => Err(DigestError::Aborted(Arc::new(panic))),
            };
            self.keep(index, digest);
        }
    }
}

impl DigestJob {
    fn run(self) -> Result<HeadDigest, HeadError> {
        let mut total = HeadDigest::default();
        for image in self.images {
            let HeadDigest { hash, series, samples } = digest_of(image)?;
            // Rotated, so that it matters which head has a sample.
            total.hash = total.hash.rotate_left(1).wrapping_add(hash);
            total.series += series;
            total.samples += samples;
        }
        Ok(total)
    }
}

fn digest_of(mut image: HeadImage) -> Result<HeadDigest, HeadError> {
    let file = loop {
        if let Some(file) = image.step().map_err(|source| HeadError::ReadSnapshot { offset: 0, source })? {
            break file;
        }
    };
    let files = image.files();
    let find = |hash| {
        let found = files.iter().find(|file| file.hash == hash).ok_or(io::ErrorKind::NotFound)?;
        // Reading it again detects corruption on the disk.
        Ok(found.read_again())
    };
    HeadDigest::from_snapshot(&mut BufReader::with_capacity(1 << 20, file), &find)
}

#[cfg(test)]
mod tests {
    use batch::{AppendBatch, BatchBuilder};
    use head::HeadConfig;
    use model::{LabelSet, TimestampMs};

    use super::*;

    fn append(head: &Head, time_ms: i64) {
        let mut builder = BatchBuilder::new();
        let series = builder.declare(&LabelSet::from_pairs([("__name__", "up")]));
        builder.push_declared(series, TimestampMs(time_ms), 1.0);
        head.apply(
            TimestampMs(time_ms),
            &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"),
        );
    }

    impl HeadDigests {
        /// Returns the first digest that was computed.
        async fn first(&self) -> HeadDigest {
            let mut known = self.known.subscribe();
            let computed = known.wait_for(|known| known.iter().any(|known| known.digest.is_ok())).await;
            let computed = computed.expect("its sender is here");
            computed.iter().find_map(|known| known.digest.clone().ok()).expect("there is one")
        }
    }

    #[tokio::test]
    async fn replicas_have_equal_digests_at_equal_entries() {
        let directory = tempfile::tempdir().expect("a directory");
        let config =
            HeadConfig { out_of_order_window_ms: 0, future_ms_max: 0, series_max: 9, exemplars_max: 0 };
        let mut found = Vec::new();
        for replica in 0..2 {
            let head = Arc::new(Head::new(config));
            let digests = HeadDigests::new(directory.path());
            append(&head, 1);
            digests.take(7, std::slice::from_ref(&head));
            // One replica is further when its digest is computed.
            (0..replica).for_each(|_| append(&head, 2));
            digests.take(8, std::slice::from_ref(&head));
            assert!(digests.at(8).await.is_some_and(|digest| digest.is_err()), "one at a time");
            tokio::select! {
                () = digests.run(CancellationToken::new()) => unreachable!("nobody shuts it down"),
                first = digests.first() => found.push(first),
            }
        }
        assert_eq!((found[0].series, found[0].samples), (1, 1));
        assert_eq!(found[0], found[1]);
    }
}
