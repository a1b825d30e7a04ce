//! Runs equal concurrent work only once.
//!
//! The work has no owner: its waiters poll it, so it continues while there is at least one, and stops with the last.

use std::collections::HashMap;
use std::future::Future;
use std::hash::Hash;
use std::sync::Arc;

use block::BlockError;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;

type SharedOutcome<T> = Result<T, Arc<BlockError>>;
type SharedFuture<T> = Shared<BoxFuture<'static, SharedOutcome<T>>>;

/// Work in progress, by key.
pub(crate) struct SingleFlight<K, T> {
    flights: Mutex<HashMap<K, WeakShared<BoxFuture<'static, SharedOutcome<T>>>>>,
}

/// Removes the work from the map once it is done or its last waiter has left.
struct FlightWaiter<'a, K: Clone + Eq + Hash, T: Clone> {
    joined: &'a SingleFlight<K, T>,
    key: K,
    flight: Option<SharedFuture<T>>,
}

impl<K: Clone + Eq + Hash, T: Clone> Drop for FlightWaiter<'_, K, T> {
    fn drop(&mut self) {
        let mut flights = self.joined.flights.lock();
        self.flight = None;
        let over = |flight: &WeakShared<_>| {
            flight.upgrade().is_none_or(|flight: SharedFuture<T>| flight.peek().is_some())
        };
        if flights.get(&self.key).is_some_and(over) {
            flights.remove(&self.key);
        }
    }
}

impl<K: Clone + Eq + Hash, T: Clone> SingleFlight<K, T> {
    pub(crate) fn new() -> Self {
        Self { flights: Mutex::default() }
    }

    /// Runs the work, or waits for equal work in progress. Cancel-safe.
    ///
    /// # Errors
    /// The error of the work; all waiters get the same one.
    pub(crate) async fn run<F>(&self, key: K, work: impl FnOnce() -> F) -> Result<T, BlockError>
    where
        F: Future<Output = Result<T, BlockError>> + Send + 'static,
    {
        let flight = {
            let mut flights = self.flights.lock();
            let in_progress = flights.get(&key).and_then(WeakShared::upgrade);
            // Work that is already done may be older than the caller's request.
            in_progress.filter(|flight| flight.peek().is_none()).unwrap_or_else(|| {
                let flight = work().map(|outcome| outcome.map_err(Arc::new)).boxed().shared();
                flights.extend(flight.downgrade().map(|weak| (key.clone(), weak)));
                flight
            })
        };
        let waiting = FlightWaiter { joined: self, key, flight: Some(flight.clone()) };
        let outcome = flight.await;
        drop(waiting);
        outcome.map_err(BlockError::Shared)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn equal_work_is_done_once_and_again_afterwards() {
        let joined = Arc::new(SingleFlight::<&str, usize>::new());
        let runs = Arc::new(AtomicUsize::new(0));
        let (go, wait) = oneshot::channel::<()>();
        let count = Arc::clone(&runs);
        let first = joined.run("key", || async move {
            wait.await.expect("sent below");
            Ok(count.fetch_add(1, Ordering::Relaxed) + 1)
        });
        let second = joined.run("key", || async { panic!("must join the first") });
        let other = joined.run("other", || async { Ok(100) });
        let release = async { go.send(()).expect("the first waits") };
        let (first, second, other, ()) = futures::join!(first, second, other, release);
        assert_eq!([first, second, other].map(|r| r.expect("no error")), [1, 1, 100]);
        assert_eq!(joined.run("key", || async { Ok(2) }).await.expect("no error"), 2);
        assert!(joined.flights.lock().is_empty());
    }

    #[tokio::test]
    async fn work_that_nobody_waits_for_is_forgotten() {
        let joined = SingleFlight::<&str, usize>::new();
        let abandoned = joined.run("key", std::future::pending);
        assert!(abandoned.now_or_never().is_none());
        assert!(joined.flights.lock().is_empty());
        assert_eq!(joined.run("key", || async { Ok(1) }).await.expect("no error"), 1);
    }

    #[tokio::test]
    async fn all_who_waited_get_the_error() {
        let joined = SingleFlight::<&str, usize>::new();
        let work = || async {
            tokio::task::yield_now().await;
            Err(BlockError::NotFound { object: "x".into() })
        };
        let (first, second) = futures::join!(joined.run("key", work), joined.run("key", work));
        for result in [first, second] {
            assert_eq!(result.expect_err("fails").to_string(), "object x does not exist");
        }
    }
}
