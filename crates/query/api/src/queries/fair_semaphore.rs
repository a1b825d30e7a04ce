//! Permits to run, with a queue for each tenant. A free permit goes to the waiting tenant that has the fewest, or else to the one
//! that was served longest ago. A tenant's oldest query goes first, also if it queues again. When the queues together are full, the longest loses its newest query.
//!
//! Invariant: while a permit is free, whoever waits is at its tenant's limit. A queue exists only while it has queries.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A tenant's name; `None` for the callers of all tenants, who share a queue.
pub(super) type QueueName = Option<Arc<str>>;

/// A queue with its limits.
#[derive(Clone, Debug)]
pub(super) struct QueueOptions {
    pub(super) name: QueueName,
    pub(super) running_max: usize,
    pub(super) waiting_max: usize,
    /// Numbers the queries in the order in which they arrived.
    pub(super) arrival: u64,
}

/// Why a query gets no permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoPermit {
    /// Its own queue is at its limit.
    QueueFull,
    /// All queues together are, and its own is the longest.
    AllFull,
}

pub(super) struct FairSemaphore {
    waiting_max: usize,
    state: Mutex<SemaphoreState>,
}

#[derive(Default)]
struct SemaphoreState {
    running: usize,
    running_max: usize,
    waiting: usize,
    /// Numbers the permits.
    clock: u64,
    queues: HashMap<QueueName, TenantQueue>,
}

#[derive(Default)]
struct TenantQueue {
    running: usize,
    running_max: usize,
    last_served: u64,
    /// Sorted by their arrival.
    waiters: VecDeque<(u64, oneshot::Sender<Permit>)>,
}

/// A permit to run; free again when dropped.
pub(super) struct Permit {
    semaphore: Arc<FairSemaphore>,
    queue: QueueName,
}

/// Leaves the queue when its query stops waiting.
struct Waiter<'a> {
    semaphore: &'a FairSemaphore,
    queue: &'a QueueName,
    id: u64,
}

impl FairSemaphore {
    pub(super) fn new(running_max: usize, waiting_max: usize) -> Arc<Self> {
        let state = SemaphoreState { running_max, ..SemaphoreState::default() };
        Arc::new(Self { waiting_max, state: Mutex::new(state) })
    }

    pub(super) fn running_max(&self) -> usize {
        self.state.lock().running_max
    }

    /// Changes the limit. Permits beyond a lower one stay valid.
    pub(super) fn set_running_max(self: &Arc<Self>, running_max: usize) {
        self.state.lock().running_max = running_max;
        self.hand_out();
    }

    pub(super) fn count_running(&self) -> usize {
        self.state.lock().running
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.state.lock().waiting > 0
    }

    /// Takes a permit if that needs no waiting.
    pub(super) fn try_take(self: &Arc<Self>, options: &QueueOptions) -> Option<Permit> {
        let mut state = self.state.lock();
        let has_room = state
            .queues
            .get(&options.name)
            .is_none_or(|own| own.waiters.is_empty() && own.running < options.running_max);
        (has_room && state.running < state.running_max).then(|| self.give(&mut state, options.name.clone()))
    }

    /// Waits for a permit. Cancel-safe.
    pub(super) async fn take(self: &Arc<Self>, options: &QueueOptions) -> Result<Permit, NoPermit> {
        if let Some(permit) = self.try_take(options) {
            return Ok(permit);
        }
        let (sender, receiver) = oneshot::channel();
        self.enqueue(options, sender)?;
        let _waiter = Waiter { semaphore: self, queue: &options.name, id: options.arrival };
        // A permit may have become free meanwhile, or the tenant's limit was raised.
        self.hand_out();
        receiver.await.map_err(|_| NoPermit::AllFull)
    }

    fn enqueue(&self, options: &QueueOptions, sender: oneshot::Sender<Permit>) -> Result<(), NoPermit> {
        let mut state = self.state.lock();
        let length = state.queues.get(&options.name).map_or(0, |own| own.waiters.len());
        if length >= options.waiting_max {
            return Err(NoPermit::QueueFull);
        }
        if state.waiting >= self.waiting_max {
            let longest = state.queues.values_mut().max_by_key(|queue| queue.waiters.len());
            longest
                .filter(|queue| queue.waiters.len() > length + 1)
                .ok_or(NoPermit::AllFull)?
                .waiters
                .pop_back();
            state.waiting -= 1;
        }
        state.waiting += 1;
        let own = state.queues.entry(options.name.clone()).or_default();
        own.running_max = options.running_max;
        let position = own.waiters.partition_point(|(arrival, _)| *arrival < options.arrival);
        own.waiters.insert(position, (options.arrival, sender));
        Ok(())
    }

    fn give(self: &Arc<Self>, state: &mut SemaphoreState, queue: QueueName) -> Permit {
        state.running += 1;
        state.clock += 1;
        let own = state.queues.entry(queue.clone()).or_default();
        own.running += 1;
        own.last_served = state.clock;
        Permit { semaphore: Arc::clone(self), queue }
    }

    fn hand_out(self: &Arc<Self>) {
        // Sent without holding the lock: if the waiter has left, the permit is dropped, and dropping it takes the lock.
        while let Some((sender, permit)) = self.next_waiter() {
            drop(sender.send(permit));
        }
    }

    fn next_waiter(self: &Arc<Self>) -> Option<(oneshot::Sender<Permit>, Permit)> {
        let mut state = self.state.lock();
        if state.waiting == 0 || state.running >= state.running_max {
            return None;
        }
        let ready = state
            .queues
            .iter_mut()
            .filter(|(_, queue)| !queue.waiters.is_empty() && queue.running < queue.running_max);
        let (name, queue) =
            ready.min_by_key(|(_, queue)| (queue.running, queue.last_served, queue.waiters[0].0))?;
        let (_, sender) = queue.waiters.pop_front()?;
        let name = name.clone();
        state.waiting -= 1;
        Some((sender, self.give(&mut state, name)))
    }
}

impl SemaphoreState {
    fn forget_if_idle(&mut self, name: &QueueName) {
        if self.queues.get(name).is_some_and(|queue| queue.running == 0 && queue.waiters.is_empty()) {
            self.queues.remove(name);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.semaphore.state.lock();
        state.running -= 1;
        state.queues.get_mut(&self.queue).expect("a queue lasts while it has a place").running -= 1;
        state.forget_if_idle(&self.queue);
        drop(state);
        self.semaphore.hand_out();
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut state = self.semaphore.state.lock();
        let Some(queue) = state.queues.get_mut(self.queue) else { return };
        if let Ok(at) = queue.waiters.binary_search_by_key(&self.id, |(id, _)| *id) {
            queue.waiters.remove(at);
            state.waiting -= 1;
            state.forget_if_idle(self.queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::FutureExt as _;
    use futures::future::BoxFuture;

    use super::*;

    type Asking = BoxFuture<'static, Result<Permit, NoPermit>>;

    /// Returns a request that has been polled once, and its outcome if that was enough.
    fn ask(
        semaphore: &Arc<FairSemaphore>,
        tenant: &str,
        running_max: usize,
    ) -> Result<Result<Permit, NoPermit>, Asking> {
        static ARRIVALS: AtomicU64 = AtomicU64::new(0);
        let arrival = ARRIVALS.fetch_add(1, Ordering::Relaxed);
        let options =
            QueueOptions { name: Some(tenant.into()), running_max, waiting_max: usize::MAX, arrival };
        let semaphore = Arc::clone(semaphore);
        let mut asking = async move { semaphore.take(&options).await }.boxed();
        (&mut asking).now_or_never().ok_or(asking)
    }

    #[test]
    fn a_flood_of_one_tenant_leaves_the_next_permit_to_another() {
        let semaphore = FairSemaphore::new(4, 100);
        let (mut running, mut waiting, mut refused) = (Vec::new(), Vec::new(), 0);
        for _ in 0..1000 {
            match ask(&semaphore, "a", 4) {
                Ok(Ok(permit)) => running.push(permit),
                Ok(Err(_)) => refused += 1,
                Err(asking) => waiting.push(asking),
            }
        }
        assert_eq!((running.len(), waiting.len(), refused), (4, 100, 896));
        let Err(mut other) = ask(&semaphore, "b", 4) else { panic!("b waits") };
        assert!(
            matches!((&mut waiting[99]).now_or_never(), Some(Err(NoPermit::AllFull))),
            "a's newest made room"
        );
        running.pop();
        let of_other = (&mut other).now_or_never().expect("b is next").expect("a place");
        assert!((&mut waiting[0]).now_or_never().is_none());
        drop(of_other);
        assert!((&mut waiting[0]).now_or_never().is_some_and(|permit| permit.is_ok()));
        drop((running, waiting));
        let state = semaphore.state.lock();
        assert_eq!((state.running, state.waiting, state.queues.len()), (0, 0, 0));
    }

    #[test]
    fn a_tenant_at_its_limit_leaves_permits_free() {
        let semaphore = FairSemaphore::new(4, 100);
        let held = [
            ask(&semaphore, "a", 2),
            ask(&semaphore, "a", 2),
            ask(&semaphore, "a", 2),
            ask(&semaphore, "b", 2),
        ];
        assert_eq!(held.each_ref().map(Result::is_ok), [true, true, false, true]);
    }

    #[test]
    fn equal_tenants_alternate() {
        let semaphore = FairSemaphore::new(1, 100);
        let mut held = ask(&semaphore, "first", 1).ok();
        let mut waiting: Vec<_> =
            ["a", "a", "a", "b", "b", "c"].map(|tenant| (tenant, ask(&semaphore, tenant, 1).err())).into();
        let mut order = String::new();
        while held.take().is_some() {
            for (tenant, asking) in &mut waiting {
                if let Some(permit) = asking.as_mut().and_then(|asking| asking.now_or_never()) {
                    order += tenant;
                    *asking = None;
                    held = Some(permit);
                }
            }
        }
        assert_eq!(order, "abcaba");
    }
}
