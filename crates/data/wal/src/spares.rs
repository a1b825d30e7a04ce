//! Empty segment files for later use: created ahead as zeros, or recycled from old segments.
//!
//! The log takes a spare whenever it rolls; it never creates a file while a batch waits, so a full disk shows
//! here, before it accepts appends that need the space.

use std::io;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::ExecutionMode;
use crate::disk::{Disk, DiskFile};

const SPARE_PREFIX: &str = "spare-";

/// How many spares beyond the minimum are kept ready, so that a full disk shows before an append is refused.
const RESERVE: usize = 1;

/// How many spares beyond those are kept for reuse; further ones are removed to give back the space.
///
/// A snapshot frees several segments at once, and none is freed until the next: with fewer spares, zeros would be written for files
/// that were just removed.
const SPARES_KEPT: usize = 4;

/// The spare files of a log.
pub(crate) struct SpareSegments {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    names: Vec<String>,
    next_number: u64,
    wanted: usize,
    /// Receives the name of the file that is being created.
    creation: Option<oneshot::Receiver<io::Result<String>>>,
}

impl SpareSegments {
    /// Finds the spares among the files; those of another size are removed.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        names: &[String],
        segment_bytes: u64,
        wanted: usize,
    ) -> io::Result<Self> {
        let mut spares =
            Self { disk, segment_bytes, names: Vec::new(), next_number: 0, wanted, creation: None };
        for name in names {
            let Some(number) = name.strip_prefix(SPARE_PREFIX).and_then(|digits| digits.parse::<u64>().ok())
            else {
                continue;
            };
            spares.next_number = spares.next_number.max(number + 1);
            // A file that a crash left half created is shorter; its name alone promises nothing.
            if spares.disk.open(name)?.length()? == segment_bytes
                && spares.names.len() < wanted + RESERVE + SPARES_KEPT
            {
                spares.names.push(name.clone());
            } else {
                spares.disk.remove(name)?;
            }
        }
        Ok(spares)
    }

    /// Returns the number of spares.
    pub(crate) fn len(&self) -> usize {
        self.names.len()
    }

    /// Returns whether the target number of spares is ready.
    pub(crate) fn enough(&self) -> bool {
        self.names.len() >= self.wanted + RESERVE
    }

    /// Returns whether there are enough spares for everything the queue may accept.
    pub(crate) fn cover_queue(&self) -> bool {
        self.names.len() >= self.wanted
    }

    /// Returns whether a file is being created.
    pub(crate) fn is_creating(&self) -> bool {
        self.creation.is_some()
    }

    fn fresh_name(&mut self) -> String {
        self.next_number += 1;
        format!("{SPARE_PREFIX}{}", self.next_number - 1)
    }

    /// Creates one more file at once.
    pub(crate) fn create(&mut self) -> io::Result<()> {
        let name = self.fresh_name();
        self.disk.allocate(&name, self.segment_bytes)?;
        self.names.push(name);
        Ok(())
    }

    /// Creates the first segment of a new log and all its spares at once, so that it accepts appends from the
    /// beginning.
    ///
    /// Spares that are created later are handed out first, so of these files usually only the first is ever written to.
    pub(crate) fn equip_new_log(&mut self) -> io::Result<()> {
        while self.names.len() < self.wanted + RESERVE + 1 {
            self.create()?;
        }
        Ok(())
    }

    /// Begins to create one more file in the background, while none is being created; `done` is called at the end.
    ///
    /// Writing zeros for a whole segment takes so long that followers would miss their leader's heartbeats.
    pub(crate) fn begin_creation(
        &mut self,
        execution: ExecutionMode,
        done: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        let name = self.fresh_name();
        let length = self.segment_bytes;
        let disk = Arc::clone(&self.disk);
        let (sender, created) = oneshot::channel();
        self.creation = Some(created);
        let create = async move {
            let outcome = disk.create(&name, length).map(|_| name);
            // The waiting task may open the directory again at once.
            drop(disk);
            // A log that has failed does not wait.
            let _ = sender.send(outcome);
            done();
        };
        execution.spawn("wal-spare", create).map(drop)
    }

    /// Adds the file that was being created, if it is ready.
    pub(crate) fn finish_creation(&mut self) -> io::Result<()> {
        let Some(created) = &mut self.creation else { return Ok(()) };
        let outcome = match created.try_recv() {
            Err(TryRecvError::Empty) => return Ok(()),
            Err(TryRecvError::Closed) => Err(io::Error::other("panic while creating a segment")),
            Ok(outcome) => outcome,
        };
        self.creation = None;
        self.names.push(outcome?);
        Ok(())
    }

    /// Returns once nothing is being created any more.
    pub(crate) async fn settle(&mut self) {
        if let Some(created) = self.creation.take() {
            // The next start finds the file, complete or not.
            let _ = created.await;
        }
    }

    /// Hands out a spare with its name, if there is one.
    pub(crate) fn take(&mut self) -> io::Result<Option<(String, Arc<dyn DiskFile>)>> {
        let Some(name) = self.names.pop() else {
            return Ok(None);
        };
        let file = self.disk.open(&name)?;
        Ok(Some((name, file)))
    }

    /// Removes the spares that are only kept for reuse.
    pub(crate) fn remove_surplus(&mut self) -> io::Result<()> {
        let surplus = self.names.split_off(self.names.len().min(self.wanted + RESERVE));
        surplus.iter().try_for_each(|name| self.disk.remove(name))
    }

    /// Turns the file of an unused segment into a spare. The file is renamed before this returns.
    pub(crate) fn recycle(&mut self, segment_name: &str, capacity: u64) -> io::Result<()> {
        let name = self.fresh_name();
        self.disk.rename(segment_name, &name)?;
        if capacity == self.segment_bytes && self.names.len() < self.wanted + RESERVE + SPARES_KEPT {
            self.names.push(name);
            return Ok(());
        }
        self.disk.remove(&name)
    }
}
