//! The memory account of a process, from which the pools of queries and of requests reserve.
//!
//! The account has two parts. Queries, requests, block builds and snapshot installs reserve their bytes before they allocate them.
//! Everything else, such as heads, caches and replay, counts by the allocator's own figure, so that nothing can be forgotten.
//!
//! As the sum nears the limit of the process, caches give way first. Then work is refused in the order of its [`MemoryPriority`]. Work that
//! must not be refused, such as publishing, takes a [`PriorityReservation`], for which the others have to make room.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Work that holds at most one in this many bytes of the limit is small: 16 MiB of 4 GiB.
const SMALL_SHARE: u64 = 256;
/// How far small work may fill the process, in percent. It goes on almost to the end, since refusing it frees little.
const SMALL_PERCENT: u64 = 95;
/// The allocator is read again once one in this many bytes of the limit has been reserved. Reading it takes its locks.
const MEASURE_SHARE: u64 = 256;
/// A shortage is over when the process uses less than this, in percent. It lies below all ceilings, so that the log stays quiet.
const RECOVERED_PERCENT: u64 = 65;
/// Caches free one in this many bytes of the limit more than is needed, so that the next reservations need not ask them again.
const EVICTION_MARGIN_SHARE: u64 = 64;

/// A cache that gives way when its process is short of memory. It must not reserve memory while it holds its own lock.
pub trait MemoryCache: Send + Sync {
    /// Returns how many bytes it holds.
    fn size_bytes(&self) -> u64;

    /// Evicts at least this many bytes, or everything.
    fn evict(&self, bytes: u64);
}

/// Which work gives way first when memory is short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemoryPriority {
    /// Dashboards and other reads that a person can repeat.
    Low,
    /// Grafana's alert rules.
    Medium,
    /// Rules and incoming requests: refusing them delays an alert or a sample.
    High,
}

impl MemoryPriority {
    /// Returns how far large work of this priority may fill the process, in percent.
    const fn ceiling_percent(self) -> u64 {
        match self {
            Self::Low => 75,
            Self::Medium => 82,
            Self::High => 85,
        }
    }
}

/// A reservation would take the process too close to its memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "memory is short: this process uses {used_bytes} of its {bytes_max} bytes, and keeps the rest for more urgent work: \
     {}ask for or send less at once, or give the process more memory",
    if *fits_alone { "try again, " } else { "" }
)]
pub struct MemoryShortage {
    used_bytes: u64,
    bytes_max: u64,
    /// Whether there would be room without the reservations of other work.
    pub(crate) fits_alone: bool,
}

/// The state of a [`MemoryAccount`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUsage {
    /// What the process may use.
    pub bytes_max: u64,
    /// What the allocator has handed out.
    pub allocated_bytes: u64,
    /// What queries and requests have reserved.
    pub reserved_bytes: u64,
    /// What they have reserved, and all other memory.
    pub used_bytes: u64,
    /// The sum of what queries and requests have asked for so far.
    pub requested_bytes: u64,
    /// How many reservations were refused so far.
    pub refusals: u64,
    /// How many bytes caches have given up so far.
    pub evicted_bytes: u64,
}

/// Memory for work that is never refused. Dropping it releases the memory.
#[derive(Debug)]
pub struct PriorityReservation {
    account: Arc<MemoryAccount>,
    bytes: u64,
}

impl PriorityReservation {
    /// Returns whether its memory is free by now, so that the work can begin. Other work may still hold some of it.
    pub fn is_available(&self) -> bool {
        self.account.shrink_caches().used_bytes <= self.account.share_bytes(SMALL_PERCENT)
    }
}

impl Drop for PriorityReservation {
    fn drop(&mut self) {
        self.account.release(self.bytes);
    }
}

/// Returns how many bytes the allocator has handed out.
type ReadAllocator = Box<dyn Fn() -> u64 + Send>;

/// The memory of a process; see the module.
pub struct MemoryAccount {
    bytes_max: u64,
    /// Locked while the account is corrected by it.
    allocator: Mutex<ReadAllocator>,
    reserved_bytes: AtomicU64,
    /// All memory that no reservation covers, as of the last measurement.
    other_bytes: AtomicU64,
    /// The sum of the reservations since that measurement, released ones included.
    unmeasured_bytes: AtomicU64,
    /// The same sum for the time before that measurement.
    requested_bytes: AtomicU64,
    refusals: AtomicU64,
    /// In the order in which they give way. Locked while they do.
    caches: Mutex<Vec<Weak<dyn MemoryCache>>>,
    evicted_bytes: AtomicU64,
    /// Whether the current shortage has been logged.
    is_short: AtomicBool,
}

impl MemoryAccount {
    /// Creates the account of a process that may use this many bytes. `allocator` returns how many the allocator has handed out.
    pub fn new(bytes_max: u64, allocator: impl Fn() -> u64 + Send + 'static) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            other_bytes: AtomicU64::new(allocator()),
            allocator: Mutex::new(Box::new(allocator)),
            reserved_bytes: AtomicU64::new(0),
            unmeasured_bytes: AtomicU64::new(0),
            requested_bytes: AtomicU64::new(0),
            refusals: AtomicU64::new(0),
            caches: Mutex::default(),
            evicted_bytes: AtomicU64::new(0),
            is_short: AtomicBool::new(false),
        })
    }

    /// Reads the allocator, and returns the state of the account.
    pub fn usage(&self) -> MemoryUsage {
        let allocated_bytes = self.measure();
        MemoryUsage {
            bytes_max: self.bytes_max,
            allocated_bytes,
            reserved_bytes: self.reserved_bytes.load(Ordering::Relaxed),
            used_bytes: self.used_bytes(),
            requested_bytes: self.requested_bytes.load(Ordering::Relaxed),
            refusals: self.refusals.load(Ordering::Relaxed),
            evicted_bytes: self.evicted_bytes.load(Ordering::Relaxed),
        }
    }

    /// Reserves bytes however full the process is. Caches give way at once, and other work is refused until there is room.
    pub fn reserve_with_priority(self: &Arc<Self>, bytes: u64) -> PriorityReservation {
        self.reserved_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.shrink_caches();
        PriorityReservation { account: Arc::clone(self), bytes }
    }

    /// Evicts from the caches what the process uses beyond the ceiling of large rules, and returns the state afterwards.
    /// Memory also grows while nobody reserves any, as in a follower, so the process calls this regularly.
    pub fn shrink_caches(&self) -> MemoryUsage {
        let usage = self.usage();
        let ceiling_bytes = self.share_bytes(MemoryPriority::High.ceiling_percent());
        if usage.used_bytes <= ceiling_bytes {
            return usage;
        }
        let known = self.caches.lock();
        let caches: Vec<Arc<dyn MemoryCache>> = known.iter().filter_map(Weak::upgrade).collect();
        self.evict(&caches, usage.used_bytes - ceiling_bytes);
        self.usage()
    }

    /// Adds a cache that gives way before any work is refused.
    pub(crate) fn add_cache(&self, cache: Weak<dyn MemoryCache>) {
        self.caches.lock().push(cache);
    }

    /// Reserves bytes for a query or a request that then holds `held_bytes`.
    pub(crate) fn reserve(
        &self,
        bytes: u64,
        held_bytes: u64,
        priority: MemoryPriority,
    ) -> Result<(), MemoryShortage> {
        let is_small = held_bytes <= self.bytes_max / SMALL_SHARE;
        let ceiling_bytes =
            self.share_bytes(if is_small { SMALL_PERCENT } else { priority.ceiling_percent() });
        let unmeasured_bytes =
            self.unmeasured_bytes.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        let is_measurement_recent = unmeasured_bytes < self.bytes_max / MEASURE_SHARE;
        if is_measurement_recent && self.reserve_below(bytes, ceiling_bytes) {
            return Ok(());
        }
        // Nothing is refused by an old figure: a head may have been freed since.
        self.measure();
        if self.reserve_below(bytes, ceiling_bytes) {
            return Ok(());
        }
        self.evict_for(bytes, ceiling_bytes);
        if self.reserve_below(bytes, ceiling_bytes) {
            return Ok(());
        }
        Err(self.refuse(bytes, self.lasting_bytes().saturating_add(held_bytes) <= ceiling_bytes))
    }

    /// Returns the memory that neither the end of other work nor an eviction would free.
    fn lasting_bytes(&self) -> u64 {
        let known = self.caches.lock();
        let cached_bytes = known.iter().filter_map(Weak::upgrade).map(|cache| cache.size_bytes()).sum();
        self.other_bytes.load(Ordering::Relaxed).saturating_sub(cached_bytes)
    }

    /// Has the caches make room for a reservation below a ceiling.
    fn evict_for(&self, bytes: u64, ceiling_bytes: u64) {
        let known = self.caches.lock();
        let caches: Vec<Arc<dyn MemoryCache>> = known.iter().filter_map(Weak::upgrade).collect();
        let missing_bytes = self.used_bytes().saturating_add(bytes).saturating_sub(ceiling_bytes);
        // Another thread may have made room meanwhile. And a reservation that fails either way must not empty the caches.
        if missing_bytes == 0 || missing_bytes > caches.iter().map(|cache| cache.size_bytes()).sum() {
            return;
        }
        self.evict(&caches, missing_bytes);
    }

    fn evict(&self, caches: &[Arc<dyn MemoryCache>], missing_bytes: u64) {
        let wanted_bytes = missing_bytes + self.bytes_max / EVICTION_MARGIN_SHARE;
        let mut freed_bytes = 0;
        for cache in caches {
            if freed_bytes < wanted_bytes {
                let before_bytes = cache.size_bytes();
                cache.evict(wanted_bytes - freed_bytes);
                freed_bytes += before_bytes.saturating_sub(cache.size_bytes());
            }
        }
        self.evicted_bytes.fetch_add(freed_bytes, Ordering::Relaxed);
        // The measurement raises the figure again where queries still hold evicted entries.
        let other_bytes = self.other_bytes.load(Ordering::Relaxed);
        self.other_bytes.store(other_bytes.saturating_sub(freed_bytes), Ordering::Relaxed);
        self.measure();
    }

    /// Releases reserved bytes.
    pub(crate) fn release(&self, bytes: u64) {
        self.reserved_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Reserves bytes unless the process would then use more than a ceiling; returns whether it did.
    fn reserve_below(&self, bytes: u64, ceiling_bytes: u64) -> bool {
        let room_bytes = ceiling_bytes.saturating_sub(self.other_bytes.load(Ordering::Relaxed));
        let update = self.reserved_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, |reserved| {
            reserved.checked_add(bytes).filter(|sum| *sum <= room_bytes)
        });
        update.is_ok()
    }

    /// Corrects the account by the allocator's figure, which it returns.
    fn measure(&self) -> u64 {
        let allocator = self.allocator.lock();
        let allocated_bytes = allocator();
        let reserved_bytes = self.reserved_bytes.load(Ordering::Relaxed);
        // Anything from none to all of the reserved bytes may be allocated by now. So the estimate of the other memory moves only as
        // far as the figure proves: otherwise a reservation that is not allocated yet would hide as much of the heads.
        let other_bytes = self.other_bytes.load(Ordering::Relaxed);
        let other_bytes = other_bytes.clamp(allocated_bytes.saturating_sub(reserved_bytes), allocated_bytes);
        self.other_bytes.store(other_bytes, Ordering::Relaxed);
        self.requested_bytes.fetch_add(self.unmeasured_bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        drop(allocator);
        if self.used_bytes() < self.share_bytes(RECOVERED_PERCENT)
            && self.is_short.swap(false, Ordering::Relaxed)
        {
            tracing::info!(allocated_bytes, "memory is no longer short");
        }
        allocated_bytes
    }

    /// Counts a refusal, and logs the first one of a shortage.
    fn refuse(&self, requested_bytes: u64, fits_alone: bool) -> MemoryShortage {
        let shortage =
            MemoryShortage { used_bytes: self.used_bytes(), bytes_max: self.bytes_max, fits_alone };
        self.refusals.fetch_add(1, Ordering::Relaxed);
        if !self.is_short.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                requested_bytes,
                used_bytes = shortage.used_bytes,
                bytes_max = self.bytes_max,
                "memory is short; refusing large queries first, then large rules and requests"
            );
        }
        shortage
    }

    fn used_bytes(&self) -> u64 {
        self.other_bytes.load(Ordering::Relaxed) + self.reserved_bytes.load(Ordering::Relaxed)
    }

    fn share_bytes(&self, percent: u64) -> u64 {
        self.bytes_max / 100 * percent
    }
}

impl fmt::Debug for MemoryAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryAccount").field("bytes_max", &self.bytes_max).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemoryError, MemoryPool, ReaderClass, RequestMemoryError, RequestPool};

    /// Returns an account of 100,000 bytes, and its allocator's figure.
    fn account(allocated_bytes: u64) -> (Arc<MemoryAccount>, Arc<AtomicU64>) {
        let allocated = Arc::new(AtomicU64::new(allocated_bytes));
        let figure = Arc::clone(&allocated);
        (MemoryAccount::new(100_000, move || figure.load(Ordering::Relaxed)), allocated)
    }

    #[test]
    fn dashboards_give_way_first_then_rules_and_writes_and_small_work_last() {
        let (account, _) = account(60_000);
        let queries = MemoryPool::within(40_000, &account);
        let requests = RequestPool::within(5000, &account);
        let dashboard = queries.query(u64::MAX).reserve(15_000).unwrap();
        assert!(matches!(queries.query(u64::MAX).reserve(1000), Err(MemoryError::Shortage(_))));
        assert_eq!(queries.used(), 15_000, "a refusal takes nothing");
        let rule = queries.query_for(ReaderClass::Rule, u64::MAX, None).reserve(4000).unwrap();
        let push = requests.request();
        push.reserve(6000).unwrap();
        assert!(matches!(push.reserve(1), Err(RequestMemoryError::Shortage(_))), "outside its pool too");
        assert!(queries.query_for(ReaderClass::Rule, u64::MAX, None).reserve(1000).is_err());
        requests.request().reserve(300).unwrap();
        queries.query(u64::MAX).reserve(300).unwrap();
        drop((dashboard, rule, push));
        let usage = account.usage();
        assert_eq!((usage.reserved_bytes, usage.used_bytes, usage.refusals), (0, 60_000, 3));
    }

    #[test]
    fn grafanas_rules_give_way_after_dashboards_and_before_rules() {
        let (account, _) = account(75_000);
        let queries = MemoryPool::within(40_000, &account);
        let reserve = |reader, bytes| queries.query_for(reader, u64::MAX, None).reserve(bytes);
        assert!(reserve(ReaderClass::Dashboard, 1000).is_err());
        let _grafana = reserve(ReaderClass::GrafanaRule, 7000).unwrap();
        assert!(reserve(ReaderClass::GrafanaRule, 1000).is_err());
        reserve(ReaderClass::Rule, 3000).unwrap();
    }

    /// A cache that is all of its process's allocated memory.
    struct WholeCache(Arc<AtomicU64>);

    impl MemoryCache for WholeCache {
        fn size_bytes(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }

        fn evict(&self, bytes: u64) {
            self.0.store(self.size_bytes().saturating_sub(bytes), Ordering::Relaxed);
        }
    }

    #[test]
    fn a_cache_gives_way_before_a_query_is_refused_but_not_in_vain() {
        let (account, allocated) = account(70_000);
        let cache = Arc::new(WholeCache(allocated));
        let queries = MemoryPool::within(200_000, &account);
        queries.add_cache(&cache);
        assert!(queries.query(u64::MAX).reserve(76_000).is_err());
        assert_eq!(cache.size_bytes(), 70_000);
        let _reservation = queries.query(u64::MAX).reserve(20_000).unwrap();
        assert!((50_000..55_000).contains(&cache.size_bytes()), "{}", cache.size_bytes());
        assert_eq!(account.usage().evicted_bytes, 70_000 - cache.size_bytes());
    }

    #[test]
    fn memory_that_nobody_reserved_counts_by_the_allocator() {
        let (account, allocated) = account(0);
        let query = MemoryPool::within(40_000, &account).query(u64::MAX);
        allocated.store(70_000, Ordering::Relaxed);
        assert!(query.reserve(10_000).is_err());
        allocated.store(96_000, Ordering::Relaxed);
        account.usage();
        assert!(query.reserve(1).is_err());
        allocated.store(10_000, Ordering::Relaxed);
        query.reserve(1).unwrap();
    }

    #[test]
    fn a_reservation_counts_once_before_and_after_it_is_allocated() {
        let (account, allocated) = account(50_000);
        let _reservation = MemoryPool::within(40_000, &account).query(u64::MAX).reserve(20_000).unwrap();
        assert_eq!(account.usage().used_bytes, 70_000);
        allocated.store(70_000, Ordering::Relaxed);
        assert_eq!(account.usage().used_bytes, 70_000);
    }

    #[test]
    fn a_request_that_its_pool_refuses_leaves_nothing_in_the_account() {
        let (account, _) = account(0);
        let requests = RequestPool::within(1000, &account);
        let outside = requests.request();
        outside.reserve(2000).unwrap();
        assert!(matches!(requests.request().reserve(2000), Err(RequestMemoryError::Pool { .. })));
        assert_eq!(account.usage().reserved_bytes, 2000);
    }

    #[test]
    fn a_build_waits_for_running_queries_and_keeps_new_ones_out() {
        let (account, _) = account(60_000);
        let queries = MemoryPool::within(40_000, &account);
        let rule = queries.query_for(ReaderClass::Rule, u64::MAX, None).reserve(20_000).unwrap();
        let build = account.reserve_with_priority(20_000);
        assert!(!build.is_available());
        drop(rule);
        assert!(queries.query_for(ReaderClass::Rule, u64::MAX, None).reserve(20_000).is_err());
        assert!(build.is_available());
        drop(build);
        queries.query_for(ReaderClass::Rule, u64::MAX, None).reserve(20_000).unwrap();
    }

    #[test]
    fn caches_give_way_to_memory_that_nobody_reserved() {
        let (account, allocated) = account(90_000);
        let cache = Arc::new(WholeCache(allocated));
        MemoryPool::within(40_000, &account).add_cache(&cache);
        assert!((80_000..85_000).contains(&account.shrink_caches().used_bytes));
    }
}
