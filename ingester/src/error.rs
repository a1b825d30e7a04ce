//! Why an ingester cannot be built.

use std::path::PathBuf;

/// A startup error. Later errors are returned to callers or end a supervised worker.
#[derive(Debug, thiserror::Error)]
pub enum IngesterError {
    /// The data directory cannot be used.
    #[error("data directory {}: {what}", path.display())]
    DataDir {
        /// Path of the data directory.
        path: PathBuf,
        /// What failed and what to do.
        what: String,
        /// The operating system's error.
        #[source]
        source: Option<std::io::Error>,
    },
    /// The data directory belongs to another node or cluster.
    #[error("data directory {}: belongs to {found}, but this is {expected}: use another --data.dir or restore the name", path.display())]
    WrongIdentity {
        /// Path of the data directory.
        path: PathBuf,
        /// Owner that the directory names.
        found: String,
        /// Identity that the process expects.
        expected: String,
    },
    /// The cluster refuses to admit this process.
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
    /// The bucket holds blocks that no manifest describes, and every disk here is empty.
    #[error(
        "the object store holds blocks but no manifest, and all ingesters' disks are empty: run norn recover bucket --from-blocks \
         to take them over; else choose another bucket or prefix"
    )]
    BlocksWithoutManifest,
    /// The bucket has an owner, but no manifest.
    #[error(
        "the object store belongs to cluster {cluster:?} and has no manifest: restore manifest/, run norn recover bucket --from-blocks, or choose another bucket or prefix"
    )]
    ManifestsLost {
        /// Name of the owner.
        cluster: String,
    },
    /// A read-only cluster has no manifest to start from.
    #[error(
        "the object store is read-only and holds no manifest: name the bucket of a cluster, or allow writes"
    )]
    NothingToRead,
    /// Shipped logs cannot be replayed now.
    #[error("recovery from the bucket")]
    Recovery(#[from] crate::shipping::ShippingError),
    /// The bucket could not be read, so it is unknown whether it is empty.
    #[error("cannot check whether the object store holds the blocks of a cluster")]
    Bucket(#[source] object_store::Error),
    /// The bucket refused a write before the cluster was bootstrapped.
    #[error("the object store refuses writes (norn doctor checks its rights)")]
    BucketNotWritable(#[source] object_store::Error),
    /// The first control state was not committed.
    #[error("cannot commit the first control state")]
    Bootstrap(#[from] control::ProposalError),
    /// The Raft host does not open.
    #[error("Raft cannot start")]
    Consensus(#[from] consensus::ConsensusError),
}
