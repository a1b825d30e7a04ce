//! Runs the state machine of a group on its own thread and adapts it to openraft.
//!
//! Requests reach the thread through one bounded channel, so a snapshot holds exactly what was applied before it was
//! requested. The thread only freezes the state; other tasks write it while the thread continues. openraft learns only
//! of durable snapshots: a failed write does no harm, whereas an error returned to openraft would stop the group.
//!
//! 1. On start the newest complete snapshot is restored, then openraft applies the log up to the committed index.
//! 2. [`MachineHandle::write_snapshot`] writes a snapshot; openraft then asks for it, and the group purges the log.
//! 3. Dropping the adapter closes the channel and ends the thread.
//!
//! A panic in the state machine stops this replica as unreadable data does. Ending the process would stop its healthy groups too,
//! again at each restart, since the entry is committed.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use wal::ExecutionMode;
use wal::disk::Disk;

use crate::api::{ApplyError, FrozenState, StateMachine};
use crate::snapshot::{SnapshotDraft, SnapshotFile, SnapshotStore};
use crate::types::{
    LogId, MachineResponse, RaftEntry, RaftSnapshot, SnapshotMeta, StoredMembership, TypeConfig,
};

/// Maximum number of requests that wait for the thread.
const ORDERS_MAX: usize = 64;
/// Maximum bytes of their commands. A replica that catches up reads its log much faster than it applies it.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// Minimum bytes of commands applied between two snapshots, for each byte of the newest snapshot's stream.
const LOG_BYTES_PER_SNAPSHOT_BYTE: u64 = 1;
/// Fewer bytes of commands than this are applied again in a few milliseconds.
const SHORT_REPLAY_BYTES_MAX: u64 = 1 << 20;
/// Applying commands again costs as much as writing a snapshot that is about this many times as large.
const SNAPSHOT_BYTES_PER_REPLAYED_BYTE: u64 = 8;
/// Number of steps in which a frozen state is written before the thread yields.
const STEPS_AT_ONCE: usize = 64;

enum MachineRequest {
    Apply(RaftEntry, Option<ApplyResponder<TypeConfig>>),
    Flush(oneshot::Sender<io::Result<()>>),
    Freeze(Box<dyn Write + Send>, oneshot::Sender<io::Result<FreezeOutcome>>),
    Restore(SnapshotFile, oneshot::Sender<io::Result<()>>),
}

/// Result of freezing the state.
enum FreezeOutcome {
    /// The newest snapshot already covers everything applied.
    Unneeded(Option<LogId>),
    Frozen(SnapshotMeta, Box<dyn FrozenState>),
}

/// Shared by the thread, the adapter and the group.
pub(crate) struct MachineShared {
    pub(crate) snapshots: SnapshotStore,
    execution: ExecutionMode,
    newest: Mutex<Option<SnapshotFile>>,
    /// Bytes of commands applied since the newest snapshot.
    bytes_since_snapshot: AtomicU64,
    /// Minimum number of such bytes before the next snapshot; see [`MachineShared::due_after`].
    snapshot_after_bytes: u64,
    newest_bytes: AtomicU64,
    /// Notified when `bytes_since_snapshot` reaches the limit.
    pub(crate) snapshot_is_due: Notify,
    /// Set when this binary cannot read an entry or snapshot, or panics at one; nothing is applied after that.
    pub(crate) unreadable: watch::Sender<Option<ApplyError>>,
}

/// Sends requests to the thread from outside openraft.
#[derive(Clone)]
pub(crate) struct MachineHandle {
    // Weak, so that the thread ends with the adapter.
    orders: mpsc::WeakSender<MachineRequest>,
    pub(crate) shared: Arc<MachineShared>,
}

/// State machine adapter owned by openraft.
pub(crate) struct MachineAdapter {
    orders: mpsc::Sender<MachineRequest>,
    shared: Arc<MachineShared>,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// Last entry of the newest snapshot given to openraft.
    reported: Option<LogId>,
}

/// Gives openraft the newest snapshot, or writes one first.
pub(crate) struct MachineSnapshotBuilder {
    shared: Arc<MachineShared>,
    /// `None` if there is a snapshot that openraft has not seen. openraft's types need the lock; it is never contended.
    frozen: Mutex<Option<io::Result<(SnapshotDraft, FreezeOutcome)>>>,
}

fn worker_stopped<E>(_: E) -> io::Error {
    io::Error::other("the state machine worker has stopped")
}

/// Starts the worker of a state machine.
pub(crate) fn start(
    machine: Box<dyn StateMachine>,
    name: &str,
    directory: Arc<dyn Disk>,
    snapshot_after_bytes: u64,
    execution: ExecutionMode,
) -> io::Result<(MachineAdapter, MachineHandle)> {
    let (snapshots, newest) = SnapshotStore::open(directory)?;
    let shared = Arc::new(MachineShared {
        snapshots,
        execution,
        newest_bytes: AtomicU64::new(newest.as_ref().map_or(0, SnapshotFile::stream_bytes)),
        newest: Mutex::new(newest),
        bytes_since_snapshot: AtomicU64::new(0),
        snapshot_after_bytes,
        snapshot_is_due: Notify::new(),
        unreadable: watch::Sender::new(None),
    });
    let (orders, received) = mpsc::channel(ORDERS_MAX);
    let worker = MachineWorker {
        machine,
        shared: Arc::clone(&shared),
        applied: None,
        membership: StoredMembership::default(),
        has_panicked: false,
    };
    execution.spawn(name, worker.run(received))?;
    let handle = MachineHandle { orders: orders.downgrade(), shared: Arc::clone(&shared) };
    let membership = StoredMembership::default();
    Ok((MachineAdapter { orders, shared, applied: None, membership, reported: None }, handle))
}

struct MachineWorker {
    machine: Box<dyn StateMachine>,
    shared: Arc<MachineShared>,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The state may be half changed then.
    has_panicked: bool,
}

impl MachineWorker {
    async fn run(mut self, mut orders: mpsc::Receiver<MachineRequest>) {
        while let Some(order) = orders.recv().await {
            // A closed receiver means that the caller stopped waiting; the request is done all the same.
            match order {
                MachineRequest::Apply(entry, responder) => self.apply(entry, responder),
                MachineRequest::Flush(done) => drop(done.send(self.shared.check_readable())),
                MachineRequest::Freeze(out, done) => drop(done.send(self.freeze(out))),
                MachineRequest::Restore(file, done) => drop(done.send(self.restore(file))),
            }
        }
    }

    fn apply(&mut self, entry: RaftEntry, responder: Option<ApplyResponder<TypeConfig>>) {
        if self.shared.unreadable.borrow().is_some() {
            return;
        }
        let response = match &entry.payload {
            EntryPayload::Blank => Bytes::new(),
            EntryPayload::Normal(command) => {
                let command = command.as_bytes();
                match self.catch_panic(|machine| machine.apply(entry.log_id.index, command)).flatten() {
                    Ok(response) => {
                        self.shared.count(self.machine.uncompressed_bytes(command) as u64);
                        response
                    }
                    Err(ApplyError(reason)) => {
                        let reason = format!("entry {} of the log: {reason}", entry.log_id.index);
                        self.shared.unreadable.send_replace(Some(ApplyError(reason)));
                        return;
                    }
                }
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                Bytes::new()
            }
        };
        self.applied = Some(entry.log_id);
        if let Some(responder) = responder {
            responder.send(MachineResponse(response));
        }
    }

    /// Calls the state machine, and turns its panic into a reason to stop.
    fn catch_panic<T>(&mut self, call: impl FnOnce(&mut dyn StateMachine) -> T) -> Result<T, ApplyError> {
        catch_unwind(AssertUnwindSafe(|| call(&mut *self.machine))).map_err(|panic| {
            self.has_panicked = true;
            let text = panic.downcast_ref::<&str>().copied();
            let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
            let line = text.and_then(|text| text.lines().next()).unwrap_or("no message");
            ApplyError(format!("applying it panicked ({line}): report this bug, and keep the disk"))
        })
    }

    /// Freezes the applied state, unless the newest snapshot already covers it.
    fn freeze(&mut self, out: Box<dyn Write + Send>) -> io::Result<FreezeOutcome> {
        if self.has_panicked {
            // The snapshot would hold a part of an entry, which a restart would apply a second time.
            self.shared.check_readable()?;
        }
        let newest = self.shared.newest.lock().as_ref().map(|file| file.meta.last_log_id);
        if newest.is_some_and(|newest| newest >= self.applied) {
            return Ok(FreezeOutcome::Unneeded(self.applied));
        }
        self.shared.bytes_since_snapshot.store(0, Ordering::Relaxed);
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        Ok(FreezeOutcome::Frozen(meta, self.machine.freeze(out)?))
    }

    fn restore(&mut self, file: SnapshotFile) -> io::Result<()> {
        let file = self.shared.snapshots.keep(file)?;
        let restored = self.catch_panic(|machine| machine.restore(&mut file.stream(), &*file.files));
        let restored = restored.map_err(|ApplyError(reason)| {
            let index = file.meta.last_log_id.map_or(0, |id| id.index);
            io::Error::other(ApplyError(format!("the snapshot up to entry {index}: {reason}")))
        });
        restored.flatten().inspect_err(|error| {
            if let Some(unreadable) = unreadable_of(error) {
                self.shared.unreadable.send_replace(Some(unreadable.clone()));
            }
        })?;
        self.applied = file.meta.last_log_id;
        self.membership = file.meta.last_membership.clone();
        self.shared.bytes_since_snapshot.store(0, Ordering::Relaxed);
        self.shared.set_newest(file)
    }
}

/// Returns the reason if an error says that a newer binary wrote the data.
fn unreadable_of(error: &io::Error) -> Option<&ApplyError> {
    error.get_ref().and_then(|source| source.downcast_ref())
}

impl MachineShared {
    /// Fails if a committed entry or snapshot could not be read.
    fn check_readable(&self) -> io::Result<()> {
        self.unreadable.borrow().clone().map_or(Ok(()), |unreadable| Err(io::Error::other(unreadable)))
    }

    fn newest(&self) -> Option<LogId> {
        self.newest.lock().as_ref().and_then(|file| file.meta.last_log_id)
    }

    /// Returns the newest snapshot if it covers an entry.
    pub(crate) fn newest_covering(&self, entry: Option<LogId>) -> Option<SnapshotFile> {
        self.newest.lock().clone().filter(|newest| newest.meta.last_log_id >= entry)
    }

    fn set_newest(&self, file: SnapshotFile) -> io::Result<()> {
        self.newest_bytes.store(file.stream_bytes(), Ordering::Relaxed);
        *self.newest.lock() = Some(file);
        self.snapshots.files.sweep()
    }

    /// Freezes the state when the thread reaches this request.
    async fn freeze(
        self: &Arc<Self>,
        orders: &mpsc::Sender<MachineRequest>,
    ) -> io::Result<(SnapshotDraft, FreezeOutcome)> {
        let shared = Arc::clone(self);
        let draft = self.execution.blocking(move || shared.snapshots.draft()).await.flatten()?;
        let (done, frozen) = oneshot::channel();
        orders.send(MachineRequest::Freeze(draft.stream(), done)).await.map_err(worker_stopped)?;
        Ok((draft, frozen.await.map_err(worker_stopped)??))
    }

    /// Writes a frozen state while commands are applied; returns the last entry covered by the newest snapshot.
    async fn write(
        self: &Arc<Self>,
        draft: SnapshotDraft,
        frozen: FreezeOutcome,
    ) -> io::Result<Option<LogId>> {
        let (meta, mut state) = match frozen {
            FreezeOutcome::Unneeded(covered) => {
                self.execution.blocking(move || drop(draft)).await?;
                return Ok(covered);
            }
            FreezeOutcome::Frozen(meta, state) => (meta, state),
        };
        let covered = meta.last_log_id;
        let draft = Arc::new(draft);
        let mut goes_on = true;
        while goes_on {
            let shared_draft = Arc::clone(&draft);
            let steps = self.steps_at_once();
            let step = move || {
                let mut goes_on = true;
                for _ in 0..steps {
                    goes_on = goes_on && state.step()?;
                }
                shared_draft.sync_when_due()?;
                Ok::<_, io::Error>((state, goes_on))
            };
            (state, goes_on) = self.execution.blocking(step).await.flatten()?;
            tokio::task::yield_now().await;
        }
        let shared = Arc::clone(self);
        let finish = move || {
            let file = shared.snapshots.finish(&draft, meta, &state.files())?;
            shared.set_newest(file)
        };
        self.execution.blocking(finish).await.flatten()?;
        Ok(covered)
    }

    /// When running in place, other tasks may run after each step, so that simulations explore every order.
    fn steps_at_once(&self) -> usize {
        if self.execution == ExecutionMode::Threads { STEPS_AT_ONCE } else { 1 }
    }

    /// Returns after how many bytes of commands a snapshot is due. This limits what a restart must apply again, and
    /// keeps the work of snapshots in proportion to that of commands, however large the state is.
    fn due_after(&self) -> u64 {
        self.snapshot_after_bytes.max(LOG_BYTES_PER_SNAPSHOT_BYTE * self.newest_bytes.load(Ordering::Relaxed))
    }

    /// Returns whether a snapshot would save the next start more work than it costs.
    pub(crate) fn has_long_replay(&self) -> bool {
        let worth_bytes = self.newest_bytes.load(Ordering::Relaxed) / SNAPSHOT_BYTES_PER_REPLAYED_BYTE;
        self.bytes_since_snapshot.load(Ordering::Relaxed) > worth_bytes.max(SHORT_REPLAY_BYTES_MAX)
    }

    fn count(&self, bytes: u64) {
        let before = self.bytes_since_snapshot.fetch_add(bytes, Ordering::Relaxed);
        let due_after = self.due_after();
        if before < due_after && before + bytes >= due_after {
            self.snapshot_is_due.notify_one();
        }
    }

    /// Retries a failed automatic snapshot after half of the limit.
    pub(crate) fn postpone_snapshot(&self) {
        self.bytes_since_snapshot.store(self.due_after() / 2, Ordering::Relaxed);
    }
}

impl MachineHandle {
    /// Writes a snapshot of the applied state; returns the last entry it covers, `None` if nothing was ever applied.
    pub(crate) async fn write_snapshot(&self) -> io::Result<Option<LogId>> {
        let orders = self.orders.upgrade().ok_or(()).map_err(worker_stopped)?;
        let (draft, frozen) = self.shared.freeze(&orders).await?;
        drop(orders);
        self.shared.write(draft, frozen).await
    }
}

impl MachineAdapter {
    /// Waits until the thread has applied all that was sent to it.
    async fn flush(&self) -> io::Result<()> {
        let (done, flushed) = oneshot::channel();
        self.orders.send(MachineRequest::Flush(done)).await.map_err(worker_stopped)?;
        flushed.await.map_err(worker_stopped)?
    }
}

impl RaftStateMachine<TypeConfig> for MachineAdapter {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = MachineSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut queued_bytes = 0;
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            assert!(Some(entry.log_id) > self.applied, "no entry is applied twice");
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            }
            if let EntryPayload::Normal(command) = &entry.payload {
                queued_bytes += command.as_bytes().len();
            }
            self.orders.send(MachineRequest::Apply(entry, responder)).await.map_err(worker_stopped)?;
            if queued_bytes >= QUEUED_BYTES_MAX {
                self.flush().await?;
                queued_bytes = 0;
            }
        }
        self.flush().await
    }

    async fn get_snapshot_builder(&mut self) -> MachineSnapshotBuilder {
        let shared = Arc::clone(&self.shared);
        let newest = shared.newest();
        if newest > self.reported {
            self.reported = newest;
            return MachineSnapshotBuilder { shared, frozen: Mutex::default() };
        }
        // Frozen now, so that the snapshot holds exactly what is applied now, even if the builder runs later.
        let frozen = Mutex::new(Some(shared.freeze(&self.orders).await));
        self.reported = self.applied;
        MachineSnapshotBuilder { shared, frozen }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, file: SnapshotFile) -> Result<(), io::Error> {
        let (done, restored) = oneshot::channel();
        self.orders.send(MachineRequest::Restore(file, done)).await.map_err(worker_stopped)?;
        restored.await.map_err(worker_stopped)??;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.reported = meta.last_log_id;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        Ok(self.shared.newest.lock().clone().map(to_raft))
    }
}

fn to_raft(file: SnapshotFile) -> RaftSnapshot {
    Snapshot { meta: file.meta.clone(), snapshot: file }
}

impl RaftSnapshotBuilder<TypeConfig> for MachineSnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let frozen = self.frozen.get_mut().take();
        if let Some(frozen) = frozen {
            let (draft, frozen) = frozen?;
            self.shared.write(draft, frozen).await?;
        }
        let newest = self.shared.newest.lock().clone();
        newest.map(to_raft).ok_or_else(|| io::Error::other("nothing applied yet, so there is no snapshot"))
    }
}
