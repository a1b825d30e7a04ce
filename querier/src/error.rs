//! Errors from building a querier.

use std::io;
use std::path::PathBuf;

use config::ConfigError;
use proto::credentials::CredentialsError;
use service::files::GlobError;

/// Why a querier could not be built.
#[derive(Debug, thiserror::Error)]
pub enum QuerierError {
    /// A limit is zero, so no query could run.
    #[error("--{name} is 0, so no query could run: expected at least 1")]
    ZeroLimit {
        /// The flag that sets it.
        name: &'static str,
    },
    /// The other clusters cannot be read from the configuration.
    #[error(transparent)]
    Clusters(ClusterConfigError),
}

/// Why the entries of `norn.global` cannot be used. Each message is complete, with its place and its cause.
#[derive(Debug, thiserror::Error)]
pub enum ClusterConfigError {
    /// A pattern of `cluster_files` cannot be expanded.
    #[error("norn.global.cluster_files: {0}")]
    Pattern(GlobError),
    /// A file of clusters cannot be read.
    #[error("{0}: {1}")]
    UnreadableFile(PathBuf, io::Error),
    /// A file of clusters has no content, as after a failed generator, or does not exist.
    #[error("{0}: is empty or absent: write [] to list no clusters")]
    EmptyFile(PathBuf),
    /// A file of clusters has invalid content.
    #[error("{0}: {1}")]
    InvalidFile(PathBuf, ConfigError),
    /// A file uses a name that another entry has.
    #[error("{0}: a cluster named {1:?} already exists")]
    DuplicateName(PathBuf, String),
    /// The first cluster mirrors the second, which is a mirror too.
    #[error(
        "norn.global.clusters: {0}: mirror_of: {1:?} is a mirror itself: name the cluster that both hold"
    )]
    MirrorOfMirror(String, String),
    /// The first cluster mirrors the second, which is not configured.
    #[error(
        "norn.global.clusters: {0}: mirror_of: {1:?} is not among the clusters: name the cluster that both hold"
    )]
    MirrorOfUnknown(String, String),
    /// The certificates of the entry at this place of the configuration cannot be loaded.
    #[error("{0}: tls: {1}")]
    Tls(String, CredentialsError),
}
