//! The data directory: locked by one process, and marked with the identity of its disk.
//!
//! `identity.json` says whose disk this is; it is replaced by rename after fsync. A node whose identity is gone is a new disk:
//! it must not vote under the old node id (a quorum could intersect in a disk that forgot), so it gets another one.
//!
//! Once the cluster's level is above the first, the file says so in a format that the first release refuses: it would skip what it
//! does not know in the log. `docs/formats/data-directory.md` specifies the file.

pub(crate) mod admission;
pub(crate) mod disk_reserve;

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cluster::ClusterLevel;
use model::NodeId;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::IngesterError;

/// The version of the directory's layout while the cluster is at the first level.
const FORMAT: u32 = 2;
/// The same layout, with a level that the reader must know.
const FORMAT_WITH_LEVEL: u32 = 3;
const IDENTITY_FILE: &str = "identity.json";
const LOCK_FILE: &str = "lock";
/// Holds its own inode number, which a copy of it does not have.
const INODE_FILE: &str = "inode";
const CHUNKS_DIR: &str = "chunks";
const RAFT_DIR: &str = "raft";

#[derive(Clone, Debug, Serialize, Deserialize)]
struct StoredIdentity {
    format: u32,
    /// The cluster's level, as last seen from this disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    level: Option<DiskLevel>,
    /// Whether the cluster refuses calls without its key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    requires_key: bool,
    disk_id: String,
    /// `None` before the first start.
    #[serde(rename = "seat")]
    disk_identity: Option<DiskIdentity>,
}

/// The highest level of the entries that the logs on a disk may contain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct DiskLevel {
    level: ClusterLevel,
    /// The first release that reads it.
    release: String,
}

/// The node that a disk was assigned to, and in which bootstrap of the cluster. A cluster that was bootstrapped again after a total
/// loss must reject an old disk that turns up later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// Node to which the disk was given.
    pub node: NodeId,
    /// Derived from the disk ids of all first voters.
    #[serde(rename = "founding")]
    pub bootstrap_id: u64,
}

/// How a node became a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeOrigin {
    /// The node is one of the first ingesters, and there was no cluster yet.
    Bootstrap,
    /// An existing cluster admitted the node.
    Joined,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DiskIdentity {
    cluster: String,
    name: String,
    #[serde(flatten)]
    identity: NodeIdentity,
    /// Whether the cluster was seen to be bootstrapped.
    #[serde(rename = "founded")]
    bootstrapped: bool,
    /// Whether the cluster said that the node left for good.
    dismissed: bool,
}

/// An open data directory. The lock is held until it is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: StoredIdentity,
    disk_id: [u8; 16],
    cluster_seen: CancellationToken,
    _lock: File,
}

impl DataDir {
    /// Opens a directory, creating it when it is not there, and takes its lock.
    ///
    /// # Errors
    /// [`IngesterError::DataDir`] when it cannot be created, written or locked, or the identity is damaged.
    pub fn open(path: &Path) -> Result<Self, IngesterError> {
        let fail = |what: &str, source: Option<io::Error>| {
            let what = match &source {
                Some(error) => format!("{what}: {error}"),
                None => what.to_owned(),
            };
            IngesterError::DataDir { path: path.to_owned(), what, source }
        };
        fs::create_dir_all(path)
            .map_err(|e| fail("cannot be created; choose another with --data.dir", Some(e)))?;
        let lock = File::options().create(true).truncate(false).write(true).open(path.join(LOCK_FILE));
        let lock = lock.map_err(|e| fail("cannot be written; choose another with --data.dir", Some(e)))?;
        lock.try_lock().map_err(|_| fail("is locked by another running norn", None))?;
        let identity = match read_identity(path) {
            Ok(Some(identity)) => {
                let DiskLevel { level, release } = identity.level.clone().unwrap_or_default();
                let readable = ClusterLevel::NEWEST.check_reads(level, &release, "its content");
                readable.map_err(|error| fail(&error.to_string(), None))?;
                identity
            }
            Ok(None) => new_identity(path).map_err(|e| fail("cannot be written", Some(e)))?,
            Err(error) => return Err(fail("identity.json is damaged", Some(error))),
        };
        let disk_id =
            unhex(&identity.disk_id).ok_or_else(|| fail("identity.json has no valid disk_id", None))?;
        let cluster_seen = CancellationToken::new();
        let data = Self { path: path.to_owned(), identity, disk_id, cluster_seen, _lock: lock };
        data.announce_cluster();
        Ok(data)
    }

    /// Returns the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory for files that last only as long as the process. Creates it if needed, and removes the files of a
    /// killed process.
    ///
    /// # Errors
    /// [`IngesterError::DataDir`] when it cannot be made.
    pub(crate) fn chunks_dir(&self) -> Result<PathBuf, IngesterError> {
        let path = self.path.join(CHUNKS_DIR);
        let cleared = fs::create_dir_all(&path)
            .and_then(|()| fs::read_dir(&path)?.try_for_each(|file| fs::remove_file(file?.path())));
        match cleared {
            Ok(()) => Ok(path),
            Err(error) => {
                let what = format!("cannot be created or cleared: {error}");
                Err(IngesterError::DataDir { path, what, source: Some(error) })
            }
        }
    }

    /// Returns whether the files were copied since the node last caught up. A snapshot of a whole volume is not detected.
    pub(crate) fn is_copy(&self) -> bool {
        let file = self.path.join(INODE_FILE);
        let noted = fs::read_to_string(&file).ok().and_then(|text| text.parse::<u64>().ok());
        noted.zip(fs::metadata(&file).ok()).is_some_and(|(noted, found)| noted != found.ino())
    }

    /// Notes that the logs have all that was acknowledged, so that only a later copy counts as one.
    pub(crate) fn note_caught_up(&self) {
        let note = |mut file: File| file.write_all(file.metadata()?.ino().to_string().as_bytes());
        if let Err(error) = File::create(self.path.join(INODE_FILE)).and_then(note) {
            tracing::warn!(%error, "cannot record the inode; a copy of this data directory will not be detected");
        }
    }

    /// Returns the id of this disk.
    pub fn disk_id(&self) -> [u8; 16] {
        self.disk_id
    }

    /// Returns the directory of the Raft log and its snapshots.
    pub(crate) fn raft_dir(&self) -> PathBuf {
        self.path.join(RAFT_DIR)
    }

    /// Returns the node that this disk was given to, whatever its name.
    pub fn node(&self) -> Option<NodeId> {
        self.identity.disk_identity.as_ref().map(|disk_identity| disk_identity.identity.node)
    }

    /// Returns the node that this disk was given to.
    ///
    /// # Errors
    /// [`IngesterError::WrongIdentity`] when that is not the ingester `name` of `cluster`.
    pub(crate) fn identity_of(
        &self,
        cluster: &str,
        name: &str,
    ) -> Result<Option<NodeIdentity>, IngesterError> {
        match &self.identity.disk_identity {
            None => Ok(None),
            Some(disk_identity) if disk_identity.cluster == cluster && disk_identity.name == name => {
                Ok(Some(disk_identity.identity))
            }
            Some(disk_identity) => Err(IngesterError::WrongIdentity {
                path: self.path.clone(),
                found: format!("ingester {:?} of cluster {:?}", disk_identity.name, disk_identity.cluster),
                expected: format!("ingester {name:?} of cluster {cluster:?}"),
            }),
        }
    }

    /// Returns whether a cluster was ever seen from this disk: it must not be bootstrapped a second time.
    pub(crate) fn has_seen_cluster(&self) -> bool {
        self.identity.disk_identity.as_ref().is_some_and(|disk_identity| disk_identity.bootstrapped)
    }

    /// Returns a token that is cancelled once a cluster was seen from this disk, also if the disk is emptied afterwards.
    pub(crate) fn cluster_seen(&self) -> CancellationToken {
        self.cluster_seen.child_token()
    }

    fn announce_cluster(&self) {
        if self.has_seen_cluster() {
            self.cluster_seen.cancel();
        }
    }

    /// Assigns a fresh disk to a node, which helps to bootstrap the cluster or joins an existing one.
    pub(crate) fn give(
        &mut self,
        cluster: &str,
        name: &str,
        identity: NodeIdentity,
        origin: NodeOrigin,
    ) -> Result<(), IngesterError> {
        let cluster = cluster.to_owned();
        let name = name.to_owned();
        let bootstrapped = origin == NodeOrigin::Joined;
        let disk_identity = DiskIdentity { cluster, name, identity, bootstrapped, dismissed: false };
        self.write(StoredIdentity { disk_identity: Some(disk_identity), ..self.identity.clone() })
    }

    /// Returns whether the node left the cluster for good: nothing on this disk is of use any more.
    pub(crate) fn was_dismissed(&self) -> bool {
        self.identity.disk_identity.as_ref().is_some_and(|disk_identity| disk_identity.dismissed)
    }

    /// Notes that the cluster is bootstrapped.
    pub(crate) fn note_bootstrapped(&mut self) -> Result<(), IngesterError> {
        self.note(|disk_identity| !std::mem::replace(&mut disk_identity.bootstrapped, true))
    }

    /// Notes the cluster's level, so that no release starts on this disk that cannot read its logs.
    pub(crate) fn note_level(&mut self, level: ClusterLevel) -> Result<(), IngesterError> {
        let known = self.identity.level.as_ref().map_or(ClusterLevel::FIRST, |known| known.level);
        if level <= known {
            return Ok(());
        }
        let release = level.first_release().unwrap_or_default().to_owned();
        let level = Some(DiskLevel { level, release });
        self.write(StoredIdentity { format: FORMAT_WITH_LEVEL, level, ..self.identity.clone() })
    }

    /// Returns whether the cluster refuses calls without its key, as last seen from this disk.
    pub fn requires_key(&self) -> bool {
        self.identity.requires_key
    }

    /// Notes that the cluster refuses calls without its key: after a restart none is answered before the log is read.
    pub(crate) fn note_required_key(&mut self) -> Result<(), IngesterError> {
        if self.identity.requires_key {
            return Ok(());
        }
        self.write(StoredIdentity { requires_key: true, ..self.identity.clone() })
    }

    /// Notes that the node left the cluster for good: at the next start this disk is a fresh one.
    pub(crate) fn note_dismissed(&mut self) -> Result<(), IngesterError> {
        self.note(|disk_identity| !std::mem::replace(&mut disk_identity.dismissed, true))
    }

    fn note(&mut self, change: impl FnOnce(&mut DiskIdentity) -> bool) -> Result<(), IngesterError> {
        let mut identity = self.identity.clone();
        match identity.disk_identity.as_mut().map(change) {
            Some(true) => self.write(identity),
            _ => Ok(()),
        }
    }

    /// Resets a disk whose node left the cluster for good and so held no replica any more.
    pub(crate) fn renew(&mut self) -> Result<(), IngesterError> {
        let fail = |source: io::Error| self.error("cannot be emptied", source);
        for directory in [RAFT_DIR, CHUNKS_DIR] {
            match fs::remove_dir_all(self.path.join(directory)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(fail(error)),
                _ => {}
            }
        }
        let identity = new_identity(&self.path).map_err(fail)?;
        self.disk_id = unhex(&identity.disk_id).expect("it was made just now");
        self.identity = identity;
        Ok(())
    }

    fn write(&mut self, identity: StoredIdentity) -> Result<(), IngesterError> {
        write_identity(&self.path, &identity)
            .map_err(|error| self.error("identity.json cannot be written", error))?;
        self.identity = identity;
        self.announce_cluster();
        Ok(())
    }

    fn error(&self, what: &str, source: io::Error) -> IngesterError {
        IngesterError::DataDir {
            path: self.path.clone(),
            what: format!("{what}: {source}"),
            source: Some(source),
        }
    }
}

fn new_identity(dir: &Path) -> io::Result<StoredIdentity> {
    let identity = StoredIdentity {
        format: FORMAT,
        level: None,
        requires_key: false,
        disk_id: hex(&random_id()),
        disk_identity: None,
    };
    write_identity(dir, &identity)?;
    Ok(identity)
}

fn read_identity(dir: &Path) -> io::Result<Option<StoredIdentity>> {
    match fs::read(dir.join(IDENTITY_FILE)) {
        Ok(bytes) => match serde_json::from_slice(&bytes).map_err(io::Error::other)? {
            StoredIdentity { format, .. } if ![FORMAT, FORMAT_WITH_LEVEL].contains(&format) => {
                let known = format!("{FORMAT} and {FORMAT_WITH_LEVEL}");
                Err(io::Error::other(format!("it has format {format}, and this release reads {known}")))
            }
            identity => Ok(Some(identity)),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn write_identity(dir: &Path, identity: &StoredIdentity) -> io::Result<()> {
    let temporary = dir.join("identity.json.tmp");
    let target = dir.join(IDENTITY_FILE);
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec_pretty(identity).map_err(io::Error::other)?)?;
    file.sync_all()?;
    fs::rename(&temporary, &target)?;
    File::open(dir)?.sync_all()
}

/// Returns 16 bytes derived from the operating system's random generator.
fn random_id() -> [u8; 16] {
    let random = RandomState::new();
    let high = random.hash_one(0);
    let low = random.hash_one(1);
    (u128::from(high) << 64 | u128::from(low)).to_be_bytes()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Option<[u8; 16]> {
    let mut bytes = [0; 16];
    if text.len() != 32 || !text.is_ascii() {
        return None;
    }
    for (i, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * i..2 * i + 2], 16).ok()?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: NodeIdentity = NodeIdentity { node: NodeId(7), bootstrap_id: u64::MAX };

    #[test]
    fn identity_survives_and_belongs_to_one_node() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut data = DataDir::open(dir.path()).expect("fresh");
        let disk_id = data.disk_id();
        assert_eq!(data.identity_of("c", "i-0").expect("fresh"), None);
        assert!(DataDir::open(dir.path()).is_err(), "locked while open");
        data.give("c", "i-0", IDENTITY, NodeOrigin::Bootstrap).expect("fresh");
        drop(data);
        let mut data = DataDir::open(dir.path()).expect("unlocked by drop");
        assert_eq!((data.disk_id(), data.has_seen_cluster()), (disk_id, false));
        assert_eq!(data.identity_of("c", "i-0").expect("the same node"), Some(IDENTITY));
        assert!(matches!(data.identity_of("c", "i-1"), Err(IngesterError::WrongIdentity { .. })));
        assert!(matches!(data.identity_of("d", "i-0"), Err(IngesterError::WrongIdentity { .. })));
        data.note_bootstrapped().expect("writable");
        fs::create_dir_all(data.raft_dir().join("wal")).expect("writable");
        assert!(data.has_seen_cluster());
        data.renew().expect("writable");
        assert_ne!(data.disk_id(), disk_id);
        assert!(!data.raft_dir().exists() && !data.has_seen_cluster());
    }

    #[test]
    fn a_disk_is_refused_by_releases_that_cannot_read_its_logs() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let file = dir.path().join(IDENTITY_FILE);
        let text = || fs::read_to_string(&file).expect("it was written");
        let mut data = DataDir::open(dir.path()).expect("fresh");
        data.give("c", "i-0", IDENTITY, NodeOrigin::Bootstrap).expect("writable");
        data.note_level(ClusterLevel::FIRST).expect("writable");
        assert!(text().contains("\"format\": 2") && !text().contains("level"), "the first release reads it");
        data.note_level(ClusterLevel(1)).expect("writable");
        assert!(text().contains("\"format\": 3"), "the first release refuses it");
        drop(data);
        let data = DataDir::open(dir.path()).expect("this release reads it");
        assert_eq!(data.identity_of("c", "i-0").expect("the same node"), Some(IDENTITY));
        drop(data);
        let newer = text().replace("\"level\": 1", "\"level\": 99").replace("\"0.2.0\"", "\"9.1.0\"");
        fs::write(&file, newer).expect("writable");
        let error = DataDir::open(dir.path()).expect_err("too new").to_string();
        assert!(
            error.contains("cluster level 99") && error.ends_with("start norn 9.1.0 or newer"),
            "{error}"
        );
    }

    #[test]
    fn a_damaged_identity_is_an_error_and_not_a_new_disk() {
        let dir = tempfile::tempdir().expect("temporary directory");
        fs::write(dir.path().join(IDENTITY_FILE), "{").expect("write");
        let error = DataDir::open(dir.path()).expect_err("damaged");
        assert!(error.to_string().contains("identity.json is damaged"), "{error}");
    }
}
