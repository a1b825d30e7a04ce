//! Why an ingester cannot be built.

use std::path::PathBuf;

/// An error of starting up. What goes wrong later is answered to callers or ends a supervised worker.
#[derive(Debug, thiserror::Error)]
pub enum IngesterError {
    /// The data directory cannot be used.
    #[error("data directory {}: {what}", path.display())]
    DataDir {
        /// Path of the data directory.
        path: PathBuf,
        /// What failed and what to do.
        what: String,
        /// The operating system's word.
        #[source]
        source: Option<std::io::Error>,
    },
    /// The identity in the data directory is another one's.
    #[error("data directory {}: belongs to {found}, but this is {expected}: use another --data.dir or restore the name", path.display())]
    WrongIdentity {
        /// Path of the data directory.
        path: PathBuf,
        /// Owner that the directory names.
        found: String,
        /// Identity that the process expects.
        expected: String,
    },
    /// The cluster does not take this process in.
    #[error("the cluster refuses this node")]
    Refused(#[source] session::SessionError),
    /// The bucket holds the blocks of a cluster, and every disk here is empty.
    #[error(
        "the object store holds the blocks of a cluster (control state version {version}) and all ingesters' disks are empty: if that \
         cluster is lost, run norn recover bucket to take its blocks over; else choose another bucket or prefix"
    )]
    BucketTaken {
        /// The version of its last manifest.
        version: u64,
    },
    /// Nobody knows whether the bucket is empty.
    #[error("the object store does not say whether it holds the blocks of a cluster")]
    Bucket(#[source] object_store::Error),
    /// The Raft host does not open.
    #[error("Raft cannot start")]
    Consensus(#[from] consensus::ConsensusError),
}
