//! Snapshots on a disk in memory: damage is noticed, and a loss of power leaves one whole.

use bytes::Bytes;
use wal::disk::LockedDirectory;
use wal::memory::MemoryDisk;
use xxhash_rust::xxh3::xxh3_128;

use super::*;
use crate::types::{StoredMembership, from_wal_id};

fn meta(index: u64) -> SnapshotMeta {
    let last_log_id = Some(from_wal_id(wal::LogId { term: 2, node: 1, index }));
    SnapshotMeta { last_log_id, last_membership: StoredMembership::default() }
}

fn shared(text: &str) -> SharedFile {
    let bytes = Bytes::from(text.to_owned());
    SharedFile { hash: xxh3_128(&bytes), bytes, path: None }
}

/// Writes a snapshot with this stream and one file for each text.
fn write(snapshots: &SnapshotStore, index: u64, stream: &str, files: &[&str]) -> io::Result<SnapshotFile> {
    let draft = snapshots.draft()?;
    draft.stream().write_all(stream.as_bytes())?;
    let files: Vec<SharedFile> = files.iter().map(|text| shared(text)).collect();
    let snapshot = snapshots.finish(&draft, meta(index), &files)?;
    snapshots.files.sweep()?;
    Ok(snapshot)
}

/// Returns the newest snapshot's index and stream, after checking its files.
fn newest(directory: &Arc<dyn Disk>) -> Option<(u64, String)> {
    let newest = SnapshotStore::open(Arc::clone(directory)).unwrap().1?;
    let mut stream = String::new();
    newest.stream().read_to_string(&mut stream).unwrap();
    assert_eq!(newest.files.first_missing(), None);
    for name in newest.files.names() {
        let file = directory.directory(FILES_DIRECTORY).unwrap().open(&name.text()).unwrap();
        let mut bytes = vec![0; name.bytes as usize];
        file.read_at(&mut bytes, 0).unwrap();
        assert_eq!(xxh3_128(&bytes), name.hash);
    }
    Some((newest.meta.last_log_id.unwrap().index, stream))
}

#[test]
fn a_snapshot_is_read_back_and_replaces_the_one_before() {
    let dir = tempfile::tempdir().unwrap();
    let directory = LockedDirectory::open(dir.path()).unwrap().directory("snapshots").unwrap();
    let (snapshots, none) = SnapshotStore::open(Arc::clone(&directory)).unwrap();
    assert!(none.is_none());
    for index in [7, 12] {
        write(&snapshots, index, &format!("state at {index}"), &["kept", &index.to_string()]).unwrap();
    }
    assert_eq!(newest(&directory), Some((12, "state at 12".to_owned())));
    assert_eq!(directory.list().unwrap().len(), 1);
    assert_eq!(directory.directory(FILES_DIRECTORY).unwrap().list().unwrap().len(), 2);
}

#[test]
fn a_failed_write_leaves_the_one_before() {
    let disk = MemoryDisk::default();
    let directory: Arc<dyn Disk> = Arc::new(disk.clone());
    let (snapshots, _) = SnapshotStore::open(Arc::clone(&directory)).unwrap();
    write(&snapshots, 7, "good", &[]).unwrap();
    disk.set_full(true);
    let failed = write(&snapshots, 12, "too much", &["a file"]);
    assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
    disk.set_full(false);
    assert_eq!(newest(&directory), Some((7, "good".to_owned())));
    assert_eq!(directory.list().unwrap().len(), 1, "no file remains");
}

#[test]
fn no_damage_goes_unnoticed() {
    let disk = MemoryDisk::default();
    let directory: Arc<dyn Disk> = Arc::new(disk.clone());
    let (snapshots, _) = SnapshotStore::open(Arc::clone(&directory)).unwrap();
    write(&snapshots, 7, "the state", &["a file"]).unwrap();
    let [name] = directory.list().unwrap().try_into().unwrap();
    let good = disk.bytes(&name).unwrap();
    let is_refused = |bytes: &[u8]| {
        disk.insert(&name, bytes.to_vec());
        snapshots.check(&name).is_err()
    };
    for bit in 0..good.len() * 8 {
        let mut damaged = good.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(is_refused(&damaged), "bit {bit}");
    }
    assert!((0..good.len()).all(|length| is_refused(&good[..length])));
    assert!(!is_refused(&good));
    assert_eq!(newest(&directory), Some((7, "the state".to_owned())));
}

/// A disk on which the power fails before a given operation.
#[derive(Clone)]
struct FailingDisk {
    disk: Arc<dyn Disk>,
    root: MemoryDisk,
    left: Arc<AtomicU64>,
    /// State of the disk after the power failure.
    found: Arc<Mutex<Option<MemoryDisk>>>,
}

struct FailingFile(FailingDisk, Arc<dyn DiskFile>);

impl FailingDisk {
    fn operate(&self) -> io::Result<()> {
        let left = self.left.load(Ordering::Relaxed);
        if left == 0 {
            let mut kept = 0;
            let mut keep = || {
                kept += 1;
                kept % 2 == 0
            };
            self.found.lock().get_or_insert_with(|| self.root.after_power_failure(&mut keep));
            return Err(io::Error::other("the power has failed"));
        }
        self.left.store(left - 1, Ordering::Relaxed);
        Ok(())
    }
}

impl Disk for FailingDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn create(&self, name: &str, length: u64) -> io::Result<Arc<dyn DiskFile>> {
        self.operate()?;
        Ok(Arc::new(FailingFile(self.clone(), self.disk.create(name, length)?)))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(FailingFile(self.clone(), self.disk.open(name)?)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.operate()?;
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.operate()?;
        self.disk.remove(name)
    }

    fn directory(&self, name: &str) -> io::Result<Arc<dyn Disk>> {
        Ok(Arc::new(Self { disk: self.disk.directory(name)?, ..self.clone() }))
    }
}

impl DiskFile for FailingFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.1.read_at(buffer, offset)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.0.operate()?;
        self.1.write_at(data, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.operate()?;
        self.1.sync()
    }

    fn length(&self) -> io::Result<u64> {
        self.1.length()
    }
}

#[test]
fn a_loss_of_power_at_any_moment_leaves_one_snapshot_whole() {
    let mut seen = [0, 0];
    for operations in 0.. {
        let disk = MemoryDisk::default();
        let (snapshots, _) = SnapshotStore::open(Arc::new(disk.clone())).unwrap();
        write(&snapshots, 7, "old", &["both", "old"]).unwrap();
        drop(snapshots);
        let left = Arc::new(AtomicU64::new(operations));
        let found = Arc::default();
        let failing = FailingDisk { disk: Arc::new(disk.clone()), root: disk, left, found };
        let outcome = SnapshotStore::open(Arc::new(failing.clone()))
            .and_then(|(snapshots, _)| write(&snapshots, 12, "new", &["both", "new", "newer"]));
        let Some(found) = failing.found.lock().clone() else {
            assert!(outcome.is_ok());
            break;
        };
        let directory: Arc<dyn Disk> = Arc::new(found);
        let newest = newest(&directory).expect("there is always one");
        assert!([(7, "old".to_owned()), (12, "new".to_owned())].contains(&newest), "{newest:?}");
        seen[usize::from(newest.0 == 12)] += 1;
        let files = directory.directory(FILES_DIRECTORY).unwrap().list().unwrap();
        let expected = if newest.0 == 12 { 3 } else { 2 };
        assert_eq!((files.len(), directory.list().unwrap().len()), (expected, 1), "no other file remains");
    }
    assert!(seen[0] > 5 && seen[1] > 1, "{seen:?}");
}
