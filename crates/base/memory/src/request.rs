//! Memory of incoming requests: their bodies, and what is decoded from them. Queries have [their own](crate::MemoryPool).
//!
//! - A request may hold at most as much of the pool as it leaves free. So large requests are refused before small ones.
//! - One request at a time may go on outside the pool, bounded by the limits of its protocol and by the process's account. So a
//!   valid request that the process can hold succeeds however small the pool is, and one of many large ones always finishes.
//! - Nobody waits for memory: requests that hold some and wait for more would wait for one another.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::account::{MemoryAccount, MemoryPriority, MemoryShortage};

/// Why a request gets no more memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestMemoryError {
    /// Other requests hold the memory that it needs.
    #[error(
        "concurrent requests leave too little of the {bytes_max} bytes that --web.max-request-memory-bytes allows: \
         try again, send smaller requests, or raise the limit"
    )]
    Pool {
        /// The size of the pool.
        bytes_max: usize,
    },
    /// The process as a whole is near its limit.
    #[error(transparent)]
    Shortage(#[from] MemoryShortage),
}

/// The memory of all requests of a process.
#[derive(Debug)]
pub struct RequestPool {
    bytes_max: usize,
    usage: Mutex<RequestPoolUsage>,
    account: Option<Arc<MemoryAccount>>,
}

/// The state of a [`RequestPool`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestPoolUsage {
    /// What the requests in the pool hold.
    pub pooled_bytes: usize,
    /// What the request outside the pool holds, if there is one.
    pub outside_bytes: Option<usize>,
    /// How many reservations were refused so far.
    pub refusals: u64,
}

impl RequestPool {
    /// Creates a pool of this many bytes, which knows of no other memory.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, usage: Mutex::default(), account: None })
    }

    /// Creates a pool of up to this many bytes, as far as an account has room for them.
    pub fn within(bytes_max: usize, account: &Arc<MemoryAccount>) -> Arc<Self> {
        Arc::new(Self { bytes_max, usage: Mutex::default(), account: Some(Arc::clone(account)) })
    }

    /// Returns the size of the pool.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns what is reserved now.
    pub fn usage(&self) -> RequestPoolUsage {
        *self.usage.lock()
    }

    /// Begins a request that holds nothing yet.
    pub fn request(self: &Arc<Self>) -> RequestMemory {
        RequestMemory(Arc::new(RequestShare { pool: Arc::clone(self), held: Mutex::default() }))
    }

    /// Adds bytes to what a request holds, within the pool or outside it.
    fn take(&self, held: &mut HeldBytes, bytes: usize) -> Result<(), RequestMemoryError> {
        let mut usage = self.usage.lock();
        let total_bytes = held.bytes + bytes;
        let free_after = (self.bytes_max - usage.pooled_bytes).saturating_sub(bytes);
        if held.is_outside {
            usage.outside_bytes = Some(total_bytes);
        } else if total_bytes <= free_after {
            usage.pooled_bytes += bytes;
        } else if usage.outside_bytes.is_none() {
            // The request leaves the pool with all that it holds, which makes room for the others.
            usage.pooled_bytes -= held.bytes;
            usage.outside_bytes = Some(total_bytes);
            held.is_outside = true;
        } else {
            usage.refusals += 1;
            return Err(RequestMemoryError::Pool { bytes_max: self.bytes_max });
        }
        held.bytes = total_bytes;
        Ok(())
    }

    fn release_from_account(&self, bytes: usize) {
        if let Some(account) = &self.account {
            account.release(bytes as u64);
        }
    }
}

/// The memory of one request. It only grows, and is released when the last clone is dropped.
///
/// The default belongs to no shared pool, and refuses nothing.
#[derive(Clone, Debug)]
pub struct RequestMemory(Arc<RequestShare>);

#[derive(Debug)]
struct RequestShare {
    pool: Arc<RequestPool>,
    /// Locked before the pool's usage.
    held: Mutex<HeldBytes>,
}

/// What one request holds.
#[derive(Debug, Default)]
struct HeldBytes {
    bytes: usize,
    is_outside: bool,
}

impl Default for RequestMemory {
    fn default() -> Self {
        RequestPool::new(usize::MAX).request()
    }
}

impl RequestMemory {
    /// Reserves more bytes.
    ///
    /// # Errors
    /// When the pool has no room for them and another request is outside it, or when the process is short of memory. What was
    /// held stays held.
    pub fn reserve(&self, bytes: usize) -> Result<(), RequestMemoryError> {
        if bytes == 0 {
            return Ok(());
        }
        let pool = &self.0.pool;
        let mut held = self.0.held.lock();
        if let Some(account) = &pool.account {
            account.reserve(bytes as u64, (held.bytes + bytes) as u64, MemoryPriority::High)?;
        }
        pool.take(&mut held, bytes).inspect_err(|_| pool.release_from_account(bytes))
    }

    /// Begins the reservation for something that grows in many small steps.
    pub fn growing(&self) -> GrowingReservation {
        GrowingReservation { memory: self.clone(), bytes: 0 }
    }
}

impl Drop for RequestShare {
    fn drop(&mut self) {
        let held = self.held.get_mut();
        self.pool.release_from_account(held.bytes);
        let mut usage = self.pool.usage.lock();
        if held.is_outside {
            usage.outside_bytes = None;
        } else {
            usage.pooled_bytes -= held.bytes;
        }
    }
}

/// A part of a request's memory. It reserves an eighth more than it needs, so that most steps take no lock.
#[derive(Debug, Default)]
pub struct GrowingReservation {
    memory: RequestMemory,
    bytes: usize,
}

impl GrowingReservation {
    /// Makes sure that this part has at least this many bytes.
    ///
    /// # Errors
    /// Fails like [`RequestMemory::reserve`].
    #[inline]
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), RequestMemoryError> {
        if bytes > self.bytes {
            let bytes = bytes + bytes / 8;
            self.memory.reserve(bytes - self.bytes)?;
            self.bytes = bytes;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_requests_leave_room_for_small_ones() {
        let pool = RequestPool::new(1000);
        let admit = |bytes| Some(pool.request()).filter(|request| request.reserve(bytes).is_ok());
        let large: Vec<_> = (0..20).filter_map(|_| admit(200)).collect();
        assert_eq!(
            pool.usage(),
            RequestPoolUsage { pooled_bytes: 800, outside_bytes: Some(200), refusals: 15 }
        );
        assert!(admit(100).is_some());
        assert!(admit(101).is_none());
        drop(large);
        assert_eq!(pool.usage(), RequestPoolUsage { pooled_bytes: 0, outside_bytes: None, refusals: 16 });
    }

    #[test]
    fn one_request_at_a_time_outgrows_the_pool() {
        let pool = RequestPool::new(1000);
        let first = pool.request();
        let second = pool.request();
        for bytes in [400, 400, 5000] {
            first.reserve(bytes).unwrap();
        }
        second.reserve(500).unwrap();
        assert_eq!(
            pool.usage(),
            RequestPoolUsage { pooled_bytes: 500, outside_bytes: Some(5800), refusals: 0 }
        );
        let decoder = first.clone();
        drop(first);
        assert!(second.reserve(1).is_err());
        drop(decoder);
        second.reserve(5000).unwrap();
    }

    #[test]
    fn a_growing_part_counts_once() {
        let pool = RequestPool::new(10_000);
        let mut part = pool.request().growing();
        for (bytes, reserved) in [(800, 900), (900, 900), (10, 900), (1600, 1800)] {
            part.grow_to(bytes).unwrap();
            assert_eq!(pool.usage().pooled_bytes, reserved);
        }
    }
}
