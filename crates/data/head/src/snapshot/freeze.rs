//! Writes the state of a head at one moment to a stream while the head keeps changing.
//!
//! Nothing is copied up front. The snapshot's writer copies slot after slot, under the reader's lock, in short
//! steps; a change to a series that was not copied yet copies it first. Both go to the same stream, so memory
//! does not grow with the number of series that change during the snapshot. Sealed chunks are not copied: they
//! are stored in segments that do not change, and that a frozen head keeps.
//!
//! 1. [`Head::freeze`] notes how many slots there are, and copies bounds and the segment that is being filled;
//! 2. [`HeadFreeze::step`] copies slots, and at the end what was frozen by sharing it: metadata, deletes, exemplars;
//! 3. the stream then holds a snapshot of the moment of the freeze, and [`HeadFreeze::files`] are the files that it
//!    refers to.

use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::Head;
use crate::index::HeadIndex;
use crate::series::MemSeries;
use crate::series::spool::SealedFile;
use crate::snapshot::SnapshotWriter;
use crate::state::HeadState;
use crate::state::exemplars::ExemplarRing;
use crate::state::metadata::MetadataTable;
use crate::state::tombstones::HeadTombstones;

/// How many slots are copied in one step: some tens of microseconds.
const STEP_SLOTS: u32 = 128;
/// At this many gathered bytes, the snapshot's writer passes them on.
const WRITE_BYTES: usize = 1 << 20;
/// At this many gathered bytes, a change of the head writes them itself: the snapshot's writer is too slow.
const GATHERED_BYTES_MAX: usize = 4 << 20;

/// The state that a head keeps for a freeze until all slots are copied.
#[derive(Debug)]
pub(crate) struct FreezeState {
    stream: Arc<FreezeStream>,
    /// How many slots there were.
    slots: u32,
    /// One bit per slot: set if the slot was copied early.
    copied: Vec<u64>,
}

/// Where copies go. `out` is locked before `gathered`.
struct FreezeStream {
    gathered: Mutex<FreezeBuffer>,
    out: Mutex<FreezeOutput>,
}

struct FreezeBuffer {
    writer: SnapshotWriter,
    /// The next slot to copy.
    next: u32,
}

struct FreezeOutput {
    stream: Box<dyn Write + Send>,
    /// The first error of the stream, which [`HeadFreeze::step`] returns.
    failed: Option<io::Error>,
    /// Memory for the next bytes.
    spare: Vec<u8>,
}

impl std::fmt::Debug for FreezeStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream").finish_non_exhaustive()
    }
}

impl FreezeStream {
    /// Writes the gathered bytes, if there are at least `bytes_min`.
    fn write(&self, bytes_min: usize) {
        let mut out = self.out.lock();
        let spare = std::mem::take(&mut out.spare);
        let gathered = {
            let mut gathered = self.gathered.lock();
            if gathered.writer.len() < bytes_min { spare } else { gathered.writer.take(spare) }
        };
        out.write(gathered);
    }
}

impl FreezeOutput {
    fn write(&mut self, bytes: Vec<u8>) {
        if self.failed.is_none() {
            self.failed = self.stream.write_all(&bytes).err();
        }
        self.spare = bytes;
        self.spare.clear();
    }
}

impl FreezeState {
    /// Copies a slot that is about to change, unless it was copied before.
    pub(crate) fn keep(&mut self, slot: u32, generation: u32, series: Option<(&MemSeries, &HeadIndex)>) {
        let word = slot as usize / 64;
        let bit = 1 << (slot % 64);
        if slot >= self.slots || self.copied[word] & bit != 0 {
            return;
        }
        self.copied[word] |= bit;
        let mut gathered = self.stream.gathered.lock();
        if slot >= gathered.next {
            gathered.writer.slot(slot, generation, series);
            let is_behind = gathered.writer.len() >= GATHERED_BYTES_MAX;
            drop(gathered);
            if is_behind {
                self.stream.write(0);
            }
        }
    }

    /// Copies the next slots; returns whether there are more.
    fn step(&self, state: &HeadState) -> bool {
        let mut gathered = self.stream.gathered.lock();
        let end = self.slots.min(gathered.next.saturating_add(STEP_SLOTS));
        for slot in gathered.next..end {
            if self.copied[slot as usize / 64] >> (slot % 64) & 1 == 0 {
                let (generation, series) = state.slots.entry(slot).expect("slots do not go away");
                gathered.writer.slot(slot, generation, series.map(|series| (series, &state.index)));
            }
        }
        gathered.next = end;
        end < self.slots
    }
}

/// The state of a head at one moment, being written to a stream. Dropping it abandons the snapshot.
#[derive(Debug)]
pub struct HeadFreeze {
    head: Arc<Head>,
    stream: Arc<FreezeStream>,
    slots: u32,
    files: Vec<SealedFile>,
    metadata: Arc<MetadataTable>,
    tombstones: Arc<HeadTombstones>,
    exemplars: ExemplarRing,
}

impl Head {
    /// Freezes the current state, to be written to `out` by [`HeadFreeze::step`]. Only the thread that changes
    /// the head may call this.
    ///
    /// Takes well under a millisecond: it copies the segment that is being filled, at most 1 MiB, and nothing
    /// that grows with the number of series, except one bit per series and 4 bytes per label pair.
    pub fn freeze(self: &Arc<Self>, out: Box<dyn Write + Send>) -> HeadFreeze {
        let mut state = self.state.write();
        let full = state.store.spool.full();
        let writer = SnapshotWriter::start(&state, &full);
        let stream = Arc::new(FreezeStream {
            gathered: Mutex::new(FreezeBuffer { writer, next: 0 }),
            out: Mutex::new(FreezeOutput { stream: out, failed: None, spare: Vec::new() }),
        });
        let slots = state.slots.len();
        let copied = vec![0; slots.div_ceil(64) as usize];
        state.freezes.push(FreezeState { stream: Arc::clone(&stream), slots, copied });
        HeadFreeze {
            head: Arc::clone(self),
            stream,
            slots,
            files: full.into_iter().map(|(_, full)| full).collect(),
            metadata: Arc::clone(&state.metadata),
            tombstones: Arc::clone(&state.tombstones),
            exemplars: state.exemplars.ring().clone(),
        }
    }

    /// Copies what is left of all freezes: for an entry that changes most series at once. The writers of the snapshots
    /// may continue at the same time.
    pub(crate) fn finish_freezes(&self) {
        loop {
            let state = self.state.read();
            let left = state.freezes.iter().find(|freeze| freeze.step(&state));
            let Some(stream) = left.map(|freeze| Arc::clone(&freeze.stream)) else { return };
            drop(state);
            stream.write(WRITE_BYTES);
        }
    }
}

impl HeadFreeze {
    /// Returns the files that the snapshot refers to.
    pub fn files(&self) -> &[SealedFile] {
        &self.files
    }

    /// Writes a little more; returns whether there is more to write. Locks the head for a part of that, briefly.
    ///
    /// # Errors
    /// Returns the stream's errors. The bytes written until then are not a complete snapshot.
    pub fn step(&mut self) -> io::Result<bool> {
        let goes_on = {
            let state = self.head.state.read();
            let mine = state.freezes.iter().find(|freeze| Arc::ptr_eq(&freeze.stream, &self.stream));
            mine.is_some_and(|freeze| freeze.step(&state))
        };
        if goes_on {
            self.stream.write(WRITE_BYTES);
        } else {
            self.finish();
        }
        self.stream.out.lock().failed.take().map_or(Ok(goes_on), Err)
    }

    /// Writes what comes after the slots.
    fn finish(&self) {
        self.forget();
        let mut out = self.stream.out.lock();
        let mut gathered = self.stream.gathered.lock();
        let mut pass = |writer: &mut SnapshotWriter, bytes_min| {
            if writer.len() >= bytes_min {
                let spare = std::mem::take(&mut out.spare);
                out.write(writer.take(spare));
            }
        };
        let writer = &mut gathered.writer;
        self.metadata.iter().for_each(|metadata| writer.metadata(metadata));
        for (series, all, at_cut) in self.tombstones.iter() {
            writer.tombstones(series, all, at_cut);
            pass(writer, WRITE_BYTES);
        }
        for (series, exemplar) in self.exemplars.iter() {
            writer.exemplar(series, exemplar);
            pass(writer, WRITE_BYTES);
        }
        writer.end(self.slots);
        pass(writer, 0);
        if out.failed.is_none() {
            out.failed = out.stream.flush().err();
        }
    }

    /// Unregisters the freeze from the head.
    fn forget(&self) {
        self.head.state.write().freezes.retain(|freeze| !Arc::ptr_eq(&freeze.stream, &self.stream));
    }
}

impl Drop for HeadFreeze {
    fn drop(&mut self) {
        self.forget();
    }
}
