//! Limits the connections of a listener, so that idle clients cannot lock out new ones, such as a liveness probe.
//!
//! When all slots are taken, the connection that has been without a request for longest is evicted. A new connection waits only
//! while all others have a request in flight. Not here: closing a connection, which each protocol does in its own way.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// How long a new connection is left alone before its first request. Clients repeat a request that failed on a reused
/// connection, but not on a new one.
pub(crate) const FIRST_REQUEST_WAIT: Duration = Duration::from_secs(1);
/// How long an evicted connection may take to close before another one is evicted.
const CLOSE_WAIT: Duration = Duration::from_millis(100);

/// The slots of one listener.
pub struct ConnectionLimit {
    /// Names the listener and its limit in the log.
    description: String,
    slots: Arc<Semaphore>,
    /// The connections that have not been evicted.
    open: Mutex<HashMap<u64, Arc<ConnectionActivity>>>,
    next_id: AtomicU64,
    evictions: Counter,
}

/// The slot of one connection, which is free again when this is dropped.
pub struct ConnectionSlot {
    limit: Arc<ConnectionLimit>,
    id: u64,
    activity: Arc<ConnectionActivity>,
    _permit: OwnedSemaphorePermit,
}

/// Whether a connection is in use, and whether it must close.
#[derive(Debug)]
pub struct ConnectionActivity {
    requests: Mutex<RequestCount>,
    evicted: CancellationToken,
}

#[derive(Debug)]
struct RequestCount {
    in_flight: usize,
    /// In the future for a new connection.
    idle_from: Instant,
}

/// Keeps a connection from being evicted until it is dropped.
pub struct RequestInFlight(Arc<ConnectionActivity>);

impl ConnectionLimit {
    /// Creates `connections_max` slots. The log names them by `description`.
    pub fn new(description: String, connections_max: usize, evictions: Counter) -> Arc<Self> {
        let slots = Arc::new(Semaphore::new(connections_max));
        Arc::new(Self { description, slots, open: Mutex::default(), next_id: AtomicU64::new(0), evictions })
    }

    /// Returns a slot for a connection that was accepted. Cancel-safe.
    pub async fn admit(self: &Arc<Self>) -> ConnectionSlot {
        let mut permit = pin!(Arc::clone(&self.slots).acquire_owned());
        let mut is_full = self.slots.available_permits() == 0;
        let permit = loop {
            if is_full {
                self.evict_longest_idle();
            }
            match tokio::time::timeout(CLOSE_WAIT, &mut permit).await {
                Ok(permit) => break permit.expect("the semaphore is never closed"),
                Err(_) => is_full = true,
            }
        };
        let requests = RequestCount { in_flight: 0, idle_from: Instant::now() + FIRST_REQUEST_WAIT };
        let activity = Arc::new(ConnectionActivity {
            requests: Mutex::new(requests),
            evicted: CancellationToken::new(),
        });
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.open.lock().insert(id, Arc::clone(&activity));
        ConnectionSlot { limit: Arc::clone(self), id, activity, _permit: permit }
    }

    fn evict_longest_idle(&self) {
        let now = Instant::now();
        let mut open = self.open.lock();
        let idle = open.iter().filter_map(|(id, activity)| {
            let requests = activity.requests.lock();
            (requests.in_flight == 0 && requests.idle_from <= now).then_some((requests.idle_from, *id))
        });
        let Some(activity) = idle.min().and_then(|(_, id)| open.remove(&id)) else { return };
        drop(open);
        activity.evicted.cancel();
        let closed = self.evictions.inc() + 1;
        // A listener may stay full for good, so the lines get rarer.
        if closed.is_power_of_two() {
            tracing::warn!(
                limit = self.description,
                closed,
                "connection limit reached; closing idle connections"
            );
        }
    }
}

impl ConnectionSlot {
    /// Returns the handle by which the server reports requests and learns of an eviction.
    pub fn activity(&self) -> Arc<ConnectionActivity> {
        Arc::clone(&self.activity)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.limit.open.lock().remove(&self.id);
    }
}

impl ConnectionActivity {
    /// Counts a request until the result is dropped.
    pub fn begin_request(self: &Arc<Self>) -> RequestInFlight {
        self.requests.lock().in_flight += 1;
        RequestInFlight(Arc::clone(self))
    }

    /// Completes when the connection must close.
    pub fn evicted(&self) -> WaitForCancellationFutureOwned {
        self.evicted.clone().cancelled_owned()
    }
}

impl Drop for RequestInFlight {
    fn drop(&mut self) {
        let mut requests = self.0.requests.lock();
        requests.in_flight -= 1;
        requests.idle_from = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_longest_idle_connection_is_evicted_and_a_busy_or_new_one_is_not() {
        let limit = ConnectionLimit::new(String::new(), 4, Counter::default());
        let mut slots = futures::future::join_all((0..4).map(|_| limit.admit())).await;
        let _busy = slots[0].activity.begin_request();
        drop(slots[3].activity.begin_request());
        tokio::time::advance(CLOSE_WAIT).await;
        drop(slots[2].activity.begin_request());
        let mut next = pin!(limit.admit());
        for expected in [[false, false, false, true], [false, false, true, true], [false, false, true, true]]
        {
            assert!(futures::poll!(&mut next).is_pending());
            let evicted: Vec<bool> = slots.iter().map(|slot| slot.activity.evicted.is_cancelled()).collect();
            assert_eq!(evicted, expected);
            tokio::time::advance(2 * CLOSE_WAIT).await;
        }
        slots.pop();
        next.await;
        assert_eq!(limit.evictions.get(), 2);
    }
}
