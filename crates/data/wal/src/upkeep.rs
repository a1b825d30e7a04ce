//! Upkeep of the writer: spare segments are refilled, the oldest segment is emptied and freed.
//!
//! A segment is freed when no index points into it and every command accepted up to that observation is
//! durable: a purge that is only in memory frees nothing. Segments are freed oldest first, and the mark says so
//! before the file loses its name, so that a missing segment is always noticed.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::Instant;

use crate::error::WalError;
use crate::format::{RecordHeader, RecordKind, record_bytes};
use crate::mark::MARK_NAME;
use crate::queue::AppendAdmission;
use crate::segment::LogSegment;
use crate::types::LogId;
use crate::wal::WalHealth;
use crate::writer::{IDLE_SYNC, LogWriter, WrittenEntry};

/// Returns whether an error says that a disk has no space.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl LogWriter {
    /// Runs the upkeep that is due before the next cycle.
    pub(crate) fn keep_up(&mut self) -> Result<(), WalError> {
        self.rewrite_oldest()?;
        self.free_oldest()?;
        self.refill_spares()?;
        self.stats.segments.store(self.segments.len() as u64, Ordering::Relaxed);
        self.stats.spares.store(self.spares.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    fn refill_spares(&mut self) -> Result<(), WalError> {
        match self.spares.finish_creation() {
            Ok(()) => {}
            Err(error) if is_full(&error) => self.full_since = Some(Instant::now()),
            Err(error) => return Err(WalError::io("create", "a spare segment")(error)),
        }
        let segment_bytes = self.config.segment_bytes.cast_signed();
        let room = self.room_bytes.load(Ordering::Relaxed);
        if room < 0 {
            // No samples come to use them up, so they could keep the disk full for ever.
            self.spares.remove_surplus().map_err(WalError::io("remove", "a spare segment"))?;
        }
        let lacks_spare = !self.spares.enough() && !self.spares.is_creating();
        let is_short = room < if lacks_spare { segment_bytes } else { 0 };
        // What others need the room for ends with an entry in the log, so the log's last spares come first.
        let may_create = !is_short || !self.spares.cover_queue();
        if self.spares.enough() {
            self.full_since = None;
        } else if lacks_spare
            && may_create
            && self.full_since.is_none_or(|found| found.elapsed() >= IDLE_SYNC)
        {
            let queue = Arc::clone(&self.queue);
            let begun = self.spares.begin_creation(self.config.execution, move || queue.nudge());
            begun.map_err(WalError::io("create", "a spare segment"))?;
            self.room_bytes.store(room.saturating_sub(segment_bytes), Ordering::Relaxed);
        }
        let is_full = is_short || self.full_since.is_some();
        match (WalHealth::from(self.queue.admission()), is_full) {
            (WalHealth::Ready, true) => {
                tracing::error!(
                    "WAL disk is full: samples are refused until blocks are published or the disk grows"
                );
            }
            (WalHealth::DiskFull, false) => tracing::info!("WAL disk has space again"),
            _ => {}
        }
        let admission = match (self.spares.cover_queue(), is_full) {
            (true, false) => AppendAdmission::Open,
            (true, true) => AppendAdmission::Reserve,
            (false, false) => AppendAdmission::Preparing,
            (false, true) => AppendAdmission::DiskFull,
        };
        if self.queue.admission() != admission {
            self.queue.set_admission(admission);
        }
        Ok(())
    }

    /// Frees the oldest segments that nothing needs.
    fn free_oldest(&mut self) -> Result<(), WalError> {
        while self.segments.len() > 1 {
            let is_held = Arc::strong_count(&self.segments[0]) > 1;
            if is_held {
                self.free_after = None;
                return Ok(());
            }
            let fence = *self.free_after.get_or_insert_with(|| self.queue.last_number());
            if self.durable_command < fence || self.durable_lsn < self.head_first_lsn {
                return Ok(());
            }
            self.free_after = None;
            self.mark.oldest_epoch = self.segments[1].epoch;
            self.mark.write().map_err(WalError::io("write", MARK_NAME))?;
            self.sync_mark()?;
            let oldest = self.segments.pop_front().expect("there are at least two");
            let name = oldest.name();
            self.spares.recycle(&name, oldest.capacity).map_err(WalError::io("recycle", &name))?;
        }
        Ok(())
    }

    /// Writes the live entries of the oldest segment again, when segments pile up and they are few.
    fn rewrite_oldest(&mut self) -> Result<(), WalError> {
        if self.segments.len() <= self.config.segments_before_rewrite || !self.spares.cover_queue() {
            return Ok(());
        }
        let oldest = Arc::clone(&self.segments[0]);
        let live = self.live_in(&oldest);
        let bytes: u64 = live.iter().map(|(_, entry)| record_bytes(entry.bytes as usize) as u64).sum();
        if live.is_empty() || bytes > oldest.capacity / 2 {
            return Ok(());
        }
        let mut written = Vec::new();
        for (id, entry) in live {
            let payload_bytes = u32::try_from(entry.bytes).expect("a slot holds it as u32");
            let payload = entry.location.read(payload_bytes, id.index)?;
            let record = RecordHeader { kind: RecordKind::Rewrite, flag: 0, group: entry.group.id.0, id };
            let location = self.put(&record, &payload)?;
            // Its payload stays in or out of the cache as it is.
            written.push(WrittenEntry { bytes: 0, location, ..entry });
        }
        self.flush_batch()?;
        self.sync()?;
        self.publish(written);
        Ok(())
    }

    /// Returns the entries that are stored in a segment.
    fn live_in(&self, segment: &Arc<LogSegment>) -> Vec<(LogId, WrittenEntry)> {
        let mut live = Vec::new();
        for group in self.groups.all() {
            let index = group.index.lock();
            for slot in index.in_segment(segment) {
                let Some(location) = slot.location.clone() else { continue };
                let position = slot.id.index;
                let bytes = u64::from(slot.payload_bytes);
                let group = Arc::clone(&group);
                live.push((
                    slot.id,
                    WrittenEntry { group, index: position, command: slot.command, bytes, location },
                ));
            }
        }
        live
    }
}
