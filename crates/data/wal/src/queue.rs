//! The queue between the groups and the writer: ordered and bounded in bytes. It decides which appends are refused.
//!
//! Only appends count against the bound and need spare segments; votes, truncations and purges are small and
//! always accepted, since elections and the freeing of space must work on a full disk.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::error::WalError;
use crate::format::{BATCH_HEADER_BYTES, record_bytes};
use crate::group::GroupState;
use crate::types::{Done, LogEntry, LogId, SavedVote};

/// A change of a group's log.
pub(crate) enum LogOperation {
    Append(Vec<LogEntry>),
    Vote(SavedVote),
    Committed(Option<LogId>),
    Truncate(Option<u64>),
    Purge(LogId),
    Create,
    Destroy,
}

/// An accepted change; `number` counts from 1 over all groups.
pub(crate) struct QueuedCommand {
    pub(crate) number: u64,
    pub(crate) group: Arc<GroupState>,
    pub(crate) op: LogOperation,
    pub(crate) done: Option<Done>,
    pub(crate) bytes: u64,
}

/// Whether appends are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AppendAdmission {
    /// Appends are accepted.
    Open,
    /// Appends are accepted, but the disk is full: the room left is for appends that were already promised, so
    /// callers should promise no more.
    Reserve,
    /// Appends wait until the writer has made another spare segment.
    Preparing,
    /// Appends are refused until the disk has space.
    DiskFull,
    /// Everything is refused, for the given reason.
    Failed(String),
    /// Everything is refused, since the log is being closed; accepted changes are still written.
    Closed,
}

/// Returns how many bytes an append takes on disk at most.
fn append_bytes(entries: &[LogEntry]) -> u64 {
    let records: usize = entries.iter().map(|entry| record_bytes(entry.payload.len())).sum();
    (records + BATCH_HEADER_BYTES) as u64
}

struct QueueState {
    commands: VecDeque<QueuedCommand>,
    /// Bytes of the appends that are queued or being written.
    bytes: u64,
    last_number: u64,
    admission: AppendAdmission,
    /// Whether the writer was woken for something besides commands.
    nudged: bool,
}

impl QueueState {
    fn take(&mut self, bytes_max: u64) -> Vec<QueuedCommand> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while bytes < bytes_max
            && let Some(command) = self.commands.pop_front()
        {
            bytes += command.bytes;
            taken.push(command);
        }
        taken
    }
}

/// The commands that wait for the writer.
pub(crate) struct CommandQueue {
    inner: Mutex<QueueState>,
    /// Wakes the writer, of which there is one.
    filled: Notify,
    room: Notify,
    bytes_max: u64,
}

impl CommandQueue {
    pub(crate) fn new(bytes_max: u64) -> Self {
        let inner = QueueState {
            commands: VecDeque::new(),
            bytes: 0,
            last_number: 0,
            admission: AppendAdmission::Preparing,
            nudged: false,
        };
        Self { inner: Mutex::new(inner), filled: Notify::new(), room: Notify::new(), bytes_max }
    }

    /// Accepts a command and returns its number, or refuses it without a trace.
    pub(crate) fn push(
        &self,
        group: &Arc<GroupState>,
        op: LogOperation,
        done: Option<Done>,
    ) -> Result<u64, WalError> {
        let bytes = match &op {
            LogOperation::Append(entries) => append_bytes(entries),
            _ => 0,
        };
        let is_append = matches!(op, LogOperation::Append(_));
        let mut inner = self.inner.lock();
        match &inner.admission {
            AppendAdmission::Failed(reason) => return Err(WalError::Failed { reason: reason.clone() }),
            AppendAdmission::Closed => return Err(WalError::Closed),
            AppendAdmission::DiskFull if is_append => return Err(WalError::DiskFull),
            AppendAdmission::Preparing if is_append => return Err(WalError::QueueFull),
            AppendAdmission::Open | AppendAdmission::Reserve if is_append && bytes > self.bytes_max => {
                return Err(WalError::TooLarge { bytes, bytes_max: self.bytes_max });
            }
            AppendAdmission::Open | AppendAdmission::Reserve
                if is_append && inner.bytes + bytes > self.bytes_max =>
            {
                return Err(WalError::QueueFull);
            }
            _ => {}
        }
        inner.bytes += bytes;
        inner.last_number += 1;
        let number = inner.last_number;
        inner.commands.push_back(QueuedCommand { number, group: Arc::clone(group), op, done, bytes });
        drop(inner);
        self.filled.notify_one();
        Ok(number)
    }

    /// Takes commands up to about that many bytes, waiting for the first one; forever when no time is given.
    ///
    /// Returns no commands when the time is over or the writer was nudged, and `None` when the queue is closed and
    /// empty.
    pub(crate) async fn take(&self, bytes_max: u64, wait: Option<Duration>) -> Option<Vec<QueuedCommand>> {
        loop {
            {
                let mut inner = self.inner.lock();
                if !inner.commands.is_empty() {
                    return Some(inner.take(bytes_max));
                }
                if inner.admission == AppendAdmission::Closed {
                    return None;
                }
                if std::mem::take(&mut inner.nudged) {
                    return Some(Vec::new());
                }
            }
            let filled = self.filled.notified();
            match wait {
                None => filled.await,
                Some(wait) if timeout(wait, filled).await.is_err() => return Some(Vec::new()),
                Some(_) => {}
            }
        }
    }

    /// Wakes the writer, which then maintains its segments.
    pub(crate) fn nudge(&self) {
        self.inner.lock().nudged = true;
        self.filled.notify_one();
    }

    /// Releases the queue space of commands that were written.
    pub(crate) fn finished(&self, bytes: u64) {
        self.inner.lock().bytes -= bytes;
        self.room.notify_waiters();
    }

    /// Changes whether appends are accepted; failure and closing are final.
    pub(crate) fn set_admission(&self, admission: AppendAdmission) {
        let mut inner = self.inner.lock();
        let is_failure = matches!(admission, AppendAdmission::Failed(_));
        match inner.admission {
            AppendAdmission::Failed(_) => {}
            AppendAdmission::Closed if !is_failure => {}
            _ => inner.admission = admission,
        }
        drop(inner);
        self.room.notify_waiters();
        self.filled.notify_one();
    }

    /// Takes everything that is left, after a failure.
    pub(crate) fn take_all(&self) -> Vec<QueuedCommand> {
        self.inner.lock().commands.drain(..).collect()
    }

    pub(crate) fn admission(&self) -> AppendAdmission {
        self.inner.lock().admission.clone()
    }

    /// Returns the number of the last command accepted.
    pub(crate) fn last_number(&self) -> u64 {
        self.inner.lock().last_number
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.inner.lock().bytes
    }

    fn has_room(&self, bytes: u64) -> bool {
        let inner = self.inner.lock();
        match inner.admission {
            AppendAdmission::Preparing | AppendAdmission::DiskFull => false,
            AppendAdmission::Open | AppendAdmission::Reserve => {
                inner.bytes == 0 || inner.bytes + bytes <= self.bytes_max
            }
            AppendAdmission::Failed(_) | AppendAdmission::Closed => true,
        }
    }

    /// Returns once an append of that many bytes may be accepted, or no append ever will.
    pub(crate) async fn room(&self, bytes: u64) {
        loop {
            let mut changed = pin!(self.room.notified());
            // From here on no change is missed.
            changed.as_mut().enable();
            if self.has_room(bytes) {
                return;
            }
            changed.await;
        }
    }
}
