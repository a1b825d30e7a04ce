//! Streams the control state to a watcher: a snapshot, in parts if it is large, and then each command; or only its summaries.
//!
//! A replica that is cut off from its leader, or whose disk hangs, still has a state to send. It says that this is stale, and
//! leaves the choice to the watcher: without a majority no other replica is better.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::ControlState;
use consensus::RaftGroup;
use proto::control::watch_event::Event;
use proto::control::{WatchEvent, WatchRequest};
use proto::timers::CONTROL_KEEPALIVE;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tracing::warn;

use crate::ControlFeed;
use crate::entry::PART_BYTES;

/// How many events may wait for a slow watcher before its stream waits.
const QUEUE_MAX: usize = 8;
/// How many encoded snapshots are in memory at once. After a recovery, all members ask for one.
const SNAPSHOTS_MAX: usize = 2;
/// How long a watcher may leave a part unread, while others may wait for their snapshot.
const PART_TIMEOUT: Duration = Duration::from_secs(10);
/// How often an idle stream checks whether its replica is stale.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The age from which a replica calls itself stale: longer than an election, or a commit on slow disks.
const STALENESS_MAX: Duration = Duration::from_secs(5);
/// The pause after a summary, in which further changes gather.
const SUMMARY_PAUSE: Duration = Duration::from_millis(50);

pub(super) type WatchStream = ReceiverStream<Result<WatchEvent, Status>>;

/// What the streams of one replica share.
pub(super) struct Watchers {
    feed: Arc<ControlFeed>,
    group: RaftGroup,
    snapshots: Semaphore,
    shutdown: CancellationToken,
}

/// One stream. Its methods return `None` when it has ended.
struct Watcher {
    shared: Arc<Watchers>,
    events: mpsc::Sender<Result<WatchEvent, Status>>,
}

impl Watchers {
    pub(super) fn new(feed: Arc<ControlFeed>, group: RaftGroup, shutdown: CancellationToken) -> Arc<Self> {
        Arc::new(Self { feed, group, snapshots: Semaphore::new(SNAPSHOTS_MAX), shutdown })
    }

    /// Starts a task that ends with the stream, or with the process.
    pub(super) fn add(self: &Arc<Self>, request: WatchRequest) -> WatchStream {
        let (events, stream) = mpsc::channel(QUEUE_MAX);
        let watcher = Watcher { shared: self.clone(), events };
        tokio::spawn(async move {
            let shutdown = &watcher.shared.shutdown;
            if request.wants_summaries {
                shutdown.run_until_cancelled(watcher.summarize()).await
            } else {
                shutdown.run_until_cancelled(watcher.follow(request.from_version)).await
            }
        });
        ReceiverStream::new(stream)
    }
}

impl Watcher {
    async fn follow(&self, mut version: u64) -> Option<()> {
        let mut states = self.shared.feed.subscribe();
        loop {
            states.mark_unchanged();
            let Some(commands) = self.shared.feed.commands_after(version) else {
                version = self.send_snapshot().await?;
                continue;
            };
            for (next, command) in commands {
                version = next;
                self.send(version, Event::Command(command)).await?;
            }
            self.idle_until_changed(&mut states, version).await?;
        }
    }

    async fn summarize(&self) -> Option<()> {
        let mut states = self.shared.feed.subscribe();
        let mut sent: Option<ControlState> = None;
        loop {
            let summary = states.borrow_and_update().summary();
            let version = summary.version;
            let is_same = sent.is_some_and(|mut sent| {
                sent.version = version;
                sent == summary
            });
            let bytes = if is_same { Bytes::new() } else { summary.encode().into() };
            self.send(version, Event::Summary(bytes)).await?;
            sent = Some(summary);
            if !is_same {
                sleep(SUMMARY_PAUSE).await;
            }
            self.idle_until_changed(&mut states, version).await?;
        }
    }

    /// Sends keepalives until the state changes.
    async fn idle_until_changed(
        &self,
        states: &mut watch::Receiver<Arc<ControlState>>,
        version: u64,
    ) -> Option<()> {
        let mut sent_at = Instant::now();
        loop {
            tokio::select! {
                changed = states.changed() => return changed.ok(),
                () = self.shared.group.ticks().next(CHECK_INTERVAL) => {}
                () = self.events.closed() => return None,
            }
            let is_stale = self.is_stale();
            if is_stale || sent_at.elapsed() >= CONTROL_KEEPALIVE {
                self.events.send(Ok(WatchEvent { version, event: None, is_stale })).await.ok()?;
                sent_at = Instant::now();
            }
        }
    }

    /// Returns the version of the snapshot.
    async fn send_snapshot(&self) -> Option<u64> {
        let _permit = self.keep_alive(self.shared.snapshots.acquire()).await?;
        let state = self.shared.feed.state();
        let version = state.version;
        let bytes = self.keep_alive(service::blocking(move || state.encode())).await?.ok()?;
        let mut parts = bytes.chunks(PART_BYTES);
        while let Some(part) = parts.next() {
            // The part is copied, since a queued slice would keep the whole snapshot in memory.
            let part = Bytes::copy_from_slice(part);
            let event = if parts.len() == 0 { Event::Snapshot(part) } else { Event::SnapshotPart(part) };
            let sent = timeout(PART_TIMEOUT, self.send(version, event)).await;
            sent.inspect_err(|_| warn!("a member stopped reading the control state; closing its stream"))
                .ok()??;
        }
        Some(version)
    }

    /// Tells the watcher that a snapshot is coming, until `work` is done.
    async fn keep_alive<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            if let Ok(done) = timeout(CONTROL_KEEPALIVE, &mut work).await {
                return (!self.events.is_closed()).then_some(done);
            }
            let event = Some(Event::SnapshotPart(Bytes::new()));
            // A watcher with a full queue has something to read.
            drop(self.events.try_send(Ok(WatchEvent { version: 0, event, is_stale: false })));
        }
    }

    async fn send(&self, version: u64, event: Event) -> Option<()> {
        // A command-line tool reads the snapshot alone, and does not wait for a keepalive.
        let is_stale = matches!(event, Event::Snapshot(_)) && self.is_stale();
        self.events.send(Ok(WatchEvent { version, event: Some(event), is_stale })).await.ok()
    }

    fn is_stale(&self) -> bool {
        self.shared.group.staleness().is_none_or(|age| age > STALENESS_MAX)
    }
}
