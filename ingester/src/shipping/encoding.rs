//! The bytes of shipped objects. Each is one zstd frame with a checksum, and begins with its version. Everything here blocks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::path::Path;

use bytes::Bytes;
use consensus::{ExportedSnapshot, FoundFile, SnapshotFiles, StateMachine};
use session::AlertStates;
use tempfile::{NamedTempFile, TempPath};

use crate::bucket::ha_spans::HaPairs;

const VERSION: u8 = 1;
/// Appends and chunks are compressed already; the frame is there for labels and for its checksum.
const COMPRESSION_LEVEL: i32 = 1;

/// Writes an object to a file without a name.
fn write_object(
    directory: &Path,
    content: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<File> {
    let mut out = zstd::Encoder::new(tempfile::tempfile_in(directory)?, COMPRESSION_LEVEL)?;
    out.include_checksum(true)?;
    out.write_all(&[VERSION])?;
    content(&mut out)?;
    out.finish()
}

/// Returns the content of an object, after a pass over all of it: its checksum comes last.
fn read_object(mut file: File) -> io::Result<impl Read> {
    file.rewind()?;
    io::copy(&mut zstd::Decoder::new(&file)?, &mut io::sink())?;
    file.rewind()?;
    let mut input = BufReader::new(zstd::Decoder::new(file)?);
    match read_array(&mut input)? {
        [VERSION] => Ok(input),
        [version] => Err(io::Error::other(format!("version {version} needs the release that wrote it"))),
    }
}

/// Checks the checksum and the version of any object.
pub(super) fn verify(file: File) -> io::Result<()> {
    read_object(file).map(drop)
}

fn read_array<const N: usize>(input: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn write_sized(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    out.write_all(&u32::try_from(bytes.len()).map_err(io::Error::other)?.to_le_bytes())?;
    out.write_all(bytes)
}

fn copy_sized(input: &mut dyn Read, out: &mut dyn Write) -> io::Result<()> {
    let length = u64::from(u32::from_le_bytes(read_array(input)?));
    let copied = io::copy(&mut input.take(length), out)?;
    if copied == length { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

pub(super) fn write_entries(
    commands: &[(u64, Bytes)],
    pairs: &HaPairs,
    directory: &Path,
) -> io::Result<File> {
    write_object(directory, |out| {
        out.write_all(&(commands.len() as u64).to_le_bytes())?;
        for (index, command) in commands {
            out.write_all(&index.to_le_bytes())?;
            write_sized(out, command)?;
        }
        out.write_all(&serde_json::to_vec(pairs)?)
    })
}

/// Passes each command with its index to `visit`, in order. Returns the HA pairs that follow them; release 0.3.0 shipped none.
pub(super) fn read_entries(
    file: File,
    visit: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<Option<HaPairs>> {
    let mut input = read_object(file)?;
    let mut command = Vec::new();
    for _ in 0..u64::from_le_bytes(read_array(&mut input)?) {
        let index = u64::from_le_bytes(read_array(&mut input)?);
        command.clear();
        copy_sized(&mut input, &mut command)?;
        visit(index, &command)?;
    }
    let mut pairs = Vec::new();
    input.read_to_end(&mut pairs)?;
    if pairs.is_empty() { Ok(None) } else { Ok(Some(serde_json::from_slice(&pairs)?)) }
}

pub(super) fn write_snapshot(snapshot: &ExportedSnapshot, directory: &Path) -> io::Result<File> {
    write_object(directory, |out| {
        let files = snapshot.files();
        out.write_all(&(files.len() as u64).to_le_bytes())?;
        for file in files {
            let (hash, bytes) = file?;
            out.write_all(&hash.to_le_bytes())?;
            write_sized(out, &bytes)?;
        }
        io::copy(&mut snapshot.stream(), out).map(drop)
    })
}

/// The files of a snapshot, unpacked. A head maps them, so they may be unlinked once it is restored.
struct UnpackedFiles(BTreeMap<u128, TempPath>);

impl SnapshotFiles for UnpackedFiles {
    fn find(&self, hash: u128) -> io::Result<FoundFile> {
        let path = self.0.get(&hash).ok_or(io::ErrorKind::NotFound)?;
        Ok(FoundFile::Path(path.to_path_buf()))
    }
}

/// Replaces a machine's state with a snapshot.
pub(super) fn read_snapshot(file: File, machine: &mut dyn StateMachine, directory: &Path) -> io::Result<()> {
    let mut input = read_object(file)?;
    let mut files = UnpackedFiles(BTreeMap::new());
    for _ in 0..u64::from_le_bytes(read_array(&mut input)?) {
        let hash = u128::from_le_bytes(read_array(&mut input)?);
        let mut unpacked = NamedTempFile::new_in(directory)?;
        copy_sized(&mut input, &mut unpacked)?;
        files.0.insert(hash, unpacked.into_temp_path());
    }
    machine.restore(&mut input, &files)
}

pub(super) fn write_alerts(states: AlertStates, directory: &Path) -> io::Result<File> {
    write_object(directory, |out| states.commands().try_for_each(|command| write_sized(out, &command)))
}

pub(super) fn read_alerts(file: File) -> io::Result<AlertStates> {
    control::read_alerts(&mut read_object(file)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ha_pairs_follow_the_entries_except_in_objects_of_an_earlier_release() {
        let dir = tempfile::tempdir().expect("a directory");
        let pairs =
            HaPairs::from([("eu".to_owned(), cluster::ElectedReplica::new("a", model::TimestampMs(7)))]);
        let new = write_entries(&[(7, Bytes::from_static(b"first"))], &pairs, dir.path());
        let old = write_object(dir.path(), |out| out.write_all(&0_u64.to_le_bytes()));
        for (file, expected) in [(new, Some(pairs)), (old, None)] {
            assert_eq!(read_entries(file.expect("a file"), &mut |_, _| Ok(())).expect("intact"), expected);
        }
    }

    #[test]
    fn no_entry_of_a_damaged_object_is_replayed() {
        let dir = tempfile::tempdir().expect("a directory");
        let commands = [(7, Bytes::from_static(b"first")), (9, Bytes::new())];
        let mut file = write_entries(&commands, &HaPairs::new(), dir.path()).expect("a file");
        let mut written = Vec::new();
        file.rewind().and_then(|()| file.read_to_end(&mut written)).expect("a file");
        let read = |bytes: &[u8]| {
            let mut file = tempfile::tempfile_in(dir.path()).expect("a file");
            file.write_all(bytes).expect("a file");
            let mut seen = Vec::new();
            let outcome = read_entries(file, &mut |index, command| {
                seen.push((index, Bytes::copy_from_slice(command)));
                Ok(())
            });
            (outcome.is_ok(), seen)
        };
        assert_eq!(read(&written), (true, commands.to_vec()));
        for at in 0..written.len() {
            assert_eq!(read(&written[..at]), (false, Vec::new()), "cut at {at}");
            let mut flipped = written.clone();
            flipped[at] ^= 1;
            let (is_read, seen) = read(&flipped);
            assert!(if is_read { seen == commands } else { seen.is_empty() }, "flipped at {at}");
        }
    }
}
