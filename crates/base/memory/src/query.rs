//! Memory of queries, counted in bytes: a pool for the process, a budget for each query, and guards for reserved bytes.
//!
//! A query reserves memory before it allocates; a refused reservation fails that query and no other. A
//! [`MemoryReservation`] releases its bytes when it is dropped, however the query ends. Counted: everything
//! that grows with data (labels, encoded chunks, decoded samples, rows, histograms, states and results). Not
//! counted: the fixed cost of a query, and the few buffers of the transport.
//!
//! The last part of the pool (`SMALL_QUERY_SHARE`) is for queries that hold little, so that a few big ones cannot make
//! every small one fail. Rules may exceed the pool by `RULES_SHARE`, so that no dashboard can take their memory.

use std::mem::size_of;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use model::ErrorKind;
use work_pool::WorkPool;

use crate::account::{MemoryAccount, MemoryCache, MemoryPriority, MemoryShortage};

/// Queries that hold less than this may take the last part of the pool.
const SMALL_QUERY_BYTES: u64 = 16 << 20;
/// The last part of the pool, which is kept for small queries, is an eighth of it.
const SMALL_QUERY_SHARE: u64 = 8;
/// Rules, and only rules, may exceed the pool by a quarter of its size.
const RULES_SHARE: u64 = 4;
/// Grafana's alert rules may use half of that.
const GRAFANA_RULES_SHARE: u64 = 2 * RULES_SHARE;

/// Who waits for a query. Each class has its own permits in queriers and gateways. When memory is short, the classes
/// are refused in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReaderClass {
    /// A dashboard, or any other read that a person can repeat.
    Dashboard,
    /// An alert rule of Grafana. Any client can claim to be one, so it cannot take all that rules have.
    GrafanaRule,
    /// A rule of a ruler.
    Rule,
}

impl ReaderClass {
    /// Returns the pool for the reader's long work.
    pub fn work_pool(self) -> WorkPool {
        match self {
            Self::Dashboard | Self::GrafanaRule => WorkPool::People,
            Self::Rule => WorkPool::Rules,
        }
    }
}

/// Why bytes are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemoryError {
    /// The query alone needs too much.
    #[error(
        "the query needs more than the {bytes_max} bytes of memory that --query.max-memory-bytes allows for one query: \
         select less, take a shorter range or a longer step, or raise the limit"
    )]
    Query {
        /// The limit of one query.
        bytes_max: u64,
    },
    /// All queries of the process together need too much.
    #[error(
        "the queries of this process together need more than the {bytes_max} bytes of memory that \
         --query.max-total-memory-bytes allows: try again when fewer are running, or raise the limit"
    )]
    Process {
        /// The limit of all queries together.
        bytes_max: u64,
        /// Whether there would be room without the other queries.
        fits_alone: bool,
    },
    /// The process as a whole is near its limit.
    #[error(transparent)]
    Shortage(#[from] MemoryShortage),
    /// Another process refused its part of the query, since it is short of memory.
    #[error("another process is short of memory")]
    Remote {
        /// Whether that process said that it would have room without its other work.
        fits_alone: bool,
    },
    /// The queries of one tenant together need too much.
    #[error(
        "the queries of tenant {tenant:?} together need more than the {bytes_max} bytes that its limit query_memory in \
         norn.access_file allows: select less, run fewer at once, or raise the limit"
    )]
    Tenant {
        /// The tenant's name.
        tenant: Arc<str>,
        /// Its limit.
        bytes_max: u64,
    },
}

impl MemoryError {
    /// Returns the kind of the error, which says what the caller can do about it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Query { .. } | Self::Tenant { .. } => ErrorKind::LimitExceeded,
            Self::Process { .. } | Self::Shortage(_) | Self::Remote { .. } => ErrorKind::Unavailable,
        }
    }

    /// Returns whether the bytes were refused only because other work holds memory, so that waiting may help.
    pub fn is_due_to_others(&self) -> bool {
        match self {
            Self::Query { .. } | Self::Tenant { .. } => false,
            Self::Process { fits_alone, .. } | Self::Remote { fits_alone } => *fits_alone,
            Self::Shortage(shortage) => shortage.fits_alone,
        }
    }

    /// Returns the memory limit that caused an error, if one did.
    pub fn find_in(error: &impl std::error::Error) -> Option<&Self> {
        error.source()?.downcast_ref()
    }

    /// Returns whether an error was caused by a memory limit.
    pub fn caused(error: &impl std::error::Error) -> bool {
        Self::find_in(error).is_some()
    }
}

/// The memory of one tenant's queries in a process.
#[derive(Clone, Debug)]
pub struct TenantMemory {
    /// The tenant's name.
    pub tenant: Arc<str>,
    /// How many bytes they may hold together.
    pub bytes_max: u64,
    /// How many they hold.
    pub used: Arc<AtomicU64>,
}

/// The memory of all queries of a process.
#[derive(Debug)]
pub struct MemoryPool {
    bytes_max: u64,
    used: AtomicU64,
    account: Option<Arc<MemoryAccount>>,
}

impl MemoryPool {
    /// Creates a pool of this many bytes, which knows of no other memory.
    pub fn new(bytes_max: u64) -> Arc<Self> {
        Arc::new(Self { bytes_max, used: AtomicU64::new(0), account: None })
    }

    /// Creates a pool of up to this many bytes, as far as an account has room for them.
    pub fn within(bytes_max: u64, account: &Arc<MemoryAccount>) -> Arc<Self> {
        Arc::new(Self { bytes_max, used: AtomicU64::new(0), account: Some(Arc::clone(account)) })
    }

    /// Has a cache give way before the pool's account refuses anything. Those that are added first give way first.
    pub fn add_cache(&self, cache: &Arc<impl MemoryCache + 'static>) {
        if let Some(account) = &self.account {
            account.add_cache(Arc::downgrade(cache) as _);
        }
    }

    /// Returns how many bytes are reserved.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Begins a query that may hold this many bytes.
    pub fn query(self: &Arc<Self>, bytes_max: u64) -> QueryMemory {
        self.query_for(ReaderClass::Dashboard, bytes_max, None)
    }

    /// Begins the query of a reader. Its bytes count for the tenant too, unless it is a rule's.
    pub fn query_for(
        self: &Arc<Self>,
        reader: ReaderClass,
        bytes_max: u64,
        tenant: Option<TenantMemory>,
    ) -> QueryMemory {
        let (priority, extra_bytes, tenant) = match reader {
            ReaderClass::Dashboard => (MemoryPriority::Low, 0, tenant),
            ReaderClass::GrafanaRule => {
                (MemoryPriority::Medium, self.bytes_max / GRAFANA_RULES_SHARE, tenant)
            }
            ReaderClass::Rule => (MemoryPriority::High, self.bytes_max / RULES_SHARE, None),
        };
        let pool_bytes_max = self.bytes_max.saturating_add(extra_bytes);
        let counts = QueryCounters {
            reader,
            bytes_max,
            priority,
            pool_bytes_max,
            tenant,
            used: AtomicU64::new(0),
            peak: AtomicU64::new(0),
        };
        QueryMemory(Arc::new((Arc::clone(self), counts)))
    }
}

#[derive(Debug)]
struct QueryCounters {
    reader: ReaderClass,
    bytes_max: u64,
    priority: MemoryPriority,
    /// How far this query may fill the pool.
    pool_bytes_max: u64,
    tenant: Option<TenantMemory>,
    used: AtomicU64,
    peak: AtomicU64,
}

/// The memory of one query. Clones count together.
#[derive(Clone, Debug)]
pub struct QueryMemory(Arc<(Arc<MemoryPool>, QueryCounters)>);

impl QueryMemory {
    /// Returns memory without limits, of a pool of its own.
    pub fn unlimited() -> Self {
        MemoryPool::new(u64::MAX).query(u64::MAX)
    }

    /// Returns the pool for the query's long work.
    pub fn work_pool(&self) -> WorkPool {
        self.0.1.reader.work_pool()
    }

    /// Returns how many bytes are reserved now.
    pub fn used(&self) -> u64 {
        self.0.1.used.load(Ordering::Relaxed)
    }

    /// Returns the peak number of bytes that were reserved at a time.
    pub fn peak(&self) -> u64 {
        self.0.1.peak.load(Ordering::Relaxed)
    }

    /// Returns a guard that holds nothing yet.
    pub fn empty(&self) -> MemoryReservation {
        MemoryReservation { memory: self.clone(), bytes: 0, peak: 0 }
    }

    /// Reserves bytes.
    ///
    /// # Errors
    /// [`MemoryError`] when the query or the process has no more; nothing is reserved then.
    pub fn reserve(&self, bytes: u64) -> Result<MemoryReservation, MemoryError> {
        self.take(bytes)?;
        Ok(MemoryReservation { memory: self.clone(), bytes, peak: bytes })
    }

    fn take(&self, bytes: u64) -> Result<(), MemoryError> {
        let (pool, counts) = &*self.0;
        let used = take(&counts.used, bytes, counts.bytes_max);
        let used = used.ok_or(MemoryError::Query { bytes_max: counts.bytes_max })?;
        let kept_for_small = if used <= SMALL_QUERY_BYTES { 0 } else { pool.bytes_max / SMALL_QUERY_SHARE };
        let room_bytes = counts.pool_bytes_max - kept_for_small;
        if take(&pool.used, bytes, room_bytes).is_none() {
            counts.used.fetch_sub(bytes, Ordering::Relaxed);
            return Err(MemoryError::Process { bytes_max: pool.bytes_max, fits_alone: used <= room_bytes });
        }
        if let Some(TenantMemory { tenant, bytes_max, used }) = &counts.tenant
            && take(used, bytes, *bytes_max).is_none()
        {
            counts.used.fetch_sub(bytes, Ordering::Relaxed);
            pool.used.fetch_sub(bytes, Ordering::Relaxed);
            return Err(MemoryError::Tenant { tenant: Arc::clone(tenant), bytes_max: *bytes_max });
        }
        if let Some(account) = &pool.account
            && let Err(shortage) = account.reserve(bytes, used, counts.priority)
        {
            self.give_back_to_pool(bytes);
            return Err(shortage.into());
        }
        counts.peak.fetch_max(used, Ordering::Relaxed);
        Ok(())
    }

    fn give_back(&self, bytes: u64) {
        self.give_back_to_pool(bytes);
        if let Some(account) = &self.0.0.account {
            account.release(bytes);
        }
    }

    fn give_back_to_pool(&self, bytes: u64) {
        let (pool, counts) = &*self.0;
        counts.used.fetch_sub(bytes, Ordering::Relaxed);
        pool.used.fetch_sub(bytes, Ordering::Relaxed);
        if let Some(tenant) = &counts.tenant {
            tenant.used.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

/// Adds to a counter unless that exceeds a limit; returns the sum.
fn take(used: &AtomicU64, bytes: u64, max: u64) -> Option<u64> {
    let sum = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= max);
    used.try_update(Ordering::Relaxed, Ordering::Relaxed, sum).ok().map(|before| before + bytes)
}

/// Bytes that a query holds; released when dropped.
#[derive(Debug)]
pub struct MemoryReservation {
    memory: QueryMemory,
    bytes: u64,
    peak: u64,
}

impl MemoryReservation {
    /// Returns the pool for the long work of the query that holds it.
    pub fn work_pool(&self) -> WorkPool {
        self.memory.work_pool()
    }

    /// Returns how many bytes are held.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the peak number of bytes that were held at a time.
    pub fn peak(&self) -> u64 {
        self.peak
    }

    /// Reserves bytes for the same query, held by a guard of their own.
    ///
    /// # Errors
    /// Fails like [`QueryMemory::reserve`].
    pub fn beside(&self, bytes: u64) -> Result<Self, MemoryError> {
        self.memory.reserve(bytes)
    }

    /// Reserves more.
    ///
    /// # Errors
    /// Fails like [`QueryMemory::reserve`]; what was held stays held.
    pub fn grow(&mut self, bytes: u64) -> Result<(), MemoryError> {
        // Workers ask for each series, and the counters are shared between them.
        if bytes == 0 {
            return Ok(());
        }
        self.memory.take(bytes)?;
        self.bytes += bytes;
        self.peak = self.peak.max(self.bytes);
        Ok(())
    }

    /// Holds at least this many bytes, for something that grows in many small steps. It reserves an eighth more than it needs,
    /// so that most steps touch no shared counter.
    ///
    /// # Errors
    /// Fails like [`QueryMemory::reserve`]; what was held stays held.
    #[inline]
    pub fn grow_to(&mut self, bytes: u64) -> Result<(), MemoryError> {
        if bytes <= self.bytes { Ok(()) } else { self.grow(bytes + bytes / 8 - self.bytes) }
    }

    /// Releases this many bytes, or all when fewer are held.
    pub fn shrink(&mut self, bytes: u64) {
        let bytes = bytes.min(self.bytes);
        self.memory.give_back(bytes);
        self.bytes -= bytes;
    }

    /// Holds exactly this many bytes from now on.
    ///
    /// # Errors
    /// Fails like [`QueryMemory::reserve`]; what was held stays held.
    pub fn resize(&mut self, bytes: u64) -> Result<(), MemoryError> {
        match bytes.checked_sub(self.bytes) {
            Some(more) => self.grow(more),
            None => {
                self.shrink(self.bytes - bytes);
                Ok(())
            }
        }
    }

    /// Takes over what another guard of the same query holds.
    pub fn absorb(&mut self, mut other: Self) {
        debug_assert!(Arc::ptr_eq(&self.memory.0, &other.memory.0), "both guards are of one query");
        self.bytes += std::mem::take(&mut other.bytes);
        self.peak = self.peak.max(self.bytes);
    }

    /// Makes room for more elements in a vector: reserved first, then allocated, in amounts that double.
    ///
    /// # Errors
    /// Fails like [`QueryMemory::reserve`]; the vector is as it was.
    pub fn make_room<T>(&mut self, vector: &mut Vec<T>, additional: usize) -> Result<(), MemoryError> {
        let len = vector.len();
        let capacity = vector.capacity();
        if additional <= capacity - len {
            return Ok(());
        }
        let target = (len + additional).max(capacity * 2);
        self.grow(((target - capacity) * size_of::<T>()) as u64)?;
        vector.reserve_exact(target - len);
        Ok(())
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.memory.give_back(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_has_memory_when_other_queries_hold_the_whole_pool() {
        let pool = MemoryPool::new(1000);
        let _dashboard = pool.query(1000).reserve(1000).expect("the pool is empty");
        assert!(pool.query(1000).reserve(1).is_err());
        let _rule =
            pool.query_for(ReaderClass::Rule, 1000, None).reserve(250).expect("a quarter more is for rules");
        assert!(pool.query_for(ReaderClass::Rule, 1000, None).reserve(1).is_err());
    }

    #[test]
    fn guards_give_back_what_they_hold() {
        let pool = MemoryPool::new(1000);
        let query = pool.query(100);
        let mut first = query.reserve(60).unwrap();
        assert_eq!(query.reserve(41).unwrap_err(), MemoryError::Query { bytes_max: 100 });
        first.grow(40).unwrap();
        first.shrink(70);
        let second = query.reserve(20).unwrap();
        first.absorb(second);
        assert_eq!((first.bytes(), query.used(), pool.used()), (50, 50, 50));
        first.resize(10).unwrap();
        first.resize(90).unwrap();
        first.resize(101).unwrap_err();
        assert_eq!(first.bytes(), 90);
        drop(first);
        assert_eq!((query.used(), query.peak(), pool.used()), (0, 100, 0));
    }

    #[test]
    fn vectors_grow_after_their_bytes_are_reserved() {
        let query = MemoryPool::new(1000).query(100);
        let mut room = query.empty();
        let mut vector: Vec<u64> = Vec::new();
        for value in 0..8 {
            room.make_room(&mut vector, 1).unwrap();
            vector.push(value);
            assert_eq!(room.bytes(), vector.capacity() as u64 * 8);
        }
        let capacity = vector.capacity();
        assert_eq!(room.make_room(&mut vector, 9).unwrap_err(), MemoryError::Query { bytes_max: 100 });
        assert_eq!((vector.capacity(), room.bytes()), (capacity, capacity as u64 * 8));
    }

    #[test]
    fn big_queries_leave_the_last_part_to_small_ones() {
        let max = 10 * SMALL_QUERY_BYTES;
        let pool = MemoryPool::new(max);
        let big = pool.query(u64::MAX);
        let error = big.reserve(max - 1).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert_eq!(error, MemoryError::Process { bytes_max: max, fits_alone: false });
        assert_eq!((big.used(), pool.used()), (0, 0), "a refusal takes nothing");
        let held = big.reserve(max - max / SMALL_QUERY_SHARE).unwrap();
        assert!(big.reserve(1).is_err());
        let small = pool.query(u64::MAX);
        let _held_too = small.reserve(SMALL_QUERY_BYTES).unwrap();
        assert!(small.reserve(1).is_err(), "it is not small any more");
        drop(held);
        small.reserve(1).unwrap();
    }

    #[test]
    fn a_refusal_says_whether_the_query_would_fit_alone() {
        // Heads take 25,000 bytes, and large queries may fill the process to 75,000.
        let account = MemoryAccount::new(100_000, || 25_000);
        for pool in [MemoryPool::new(50_000), MemoryPool::within(u64::MAX, &account)] {
            let _other = pool.query(u64::MAX).reserve(20_000).unwrap();
            let query = pool.query(60_000);
            let _held = query.reserve(20_000).unwrap();
            let is_due_to_others = |bytes| query.reserve(bytes).unwrap_err().is_due_to_others();
            assert_eq!([30_000, 30_001, 40_001].map(is_due_to_others), [true, false, false]);
        }
    }

    #[test]
    fn a_full_process_advises_another_try_only_if_that_can_help() {
        let account = MemoryAccount::new(100_000, || 25_000);
        let pool = MemoryPool::within(u64::MAX, &account);
        let _other = pool.query(u64::MAX).reserve(20_000).unwrap();
        let advises_retry =
            |bytes| pool.query(u64::MAX).reserve(bytes).unwrap_err().to_string().contains("try again");
        assert_eq!([45_000, 90_000].map(advises_retry), [true, false]);
    }
}
