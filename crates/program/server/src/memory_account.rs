//! The memory account of this process: its limit, the allocator that it reads, and its metrics.
//!
//! Source: jemalloc(3), on `epoch`, `stats.*` and `arena.<i>.dirty_decay_ms`.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use service::ServiceContext;
use storage::MemoryAccount;
use tikv_jemalloc_ctl::{Access as _, Name, arenas, epoch, stats};

use crate::fatal::FatalError;

/// Freed pages go back to the system at once while the process holds more than this of its limit, in percent.
const PURGE_PERCENT: u64 = 75;
/// They do so only if they are more than one in this many bytes of the limit, since pages that are needed again must be faulted in.
const PURGE_SHARE: u64 = 32;
/// How fast memory is assumed to grow at most. It decides when the account is checked next.
const GROWTH_BYTES_PER_MS: u64 = 1 << 20;
/// The shortest and the longest pause between two checks.
const CHECK_PAUSE_MIN: Duration = Duration::from_millis(25);
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Creates the account, and registers its metrics.
///
/// # Errors
/// If the allocator has no statistics.
pub(crate) fn create(context: &ServiceContext) -> Result<Arc<MemoryAccount>, FatalError> {
    let bytes_max = crate::memory::limit_bytes();
    measure(bytes_max)
        .map_err(|error| FatalError::failed(format!("cannot read the allocator's statistics: {error}")))?;
    let account =
        MemoryAccount::new(bytes_max, move || measure(bytes_max).expect("they were read at the start"));
    let metrics = Box::new(AccountMetrics(Arc::clone(&account)));
    context.metrics().register(|registry| registry.register_collector(metrics));
    let watched = Arc::downgrade(&account);
    // A thread of its own goes on while the runtime is overloaded, which is when memory grows fastest.
    let thread = std::thread::Builder::new().name("memory".to_owned()).spawn(move || watch(&watched));
    thread.map_err(|error| FatalError::failed(format!("cannot start a thread: {error}")))?;
    Ok(account)
}

/// Returns freed pages and shrinks the caches also while nothing reserves memory, as in a replay or a merge. It checks more
/// often the closer the process is to its limit.
fn watch(account: &Weak<MemoryAccount>) {
    while let Some(usage) = account.upgrade().map(|account| account.shrink_caches()) {
        let room_bytes = (usage.bytes_max / 100 * PURGE_PERCENT).saturating_sub(usage.used_bytes);
        let pause = Duration::from_millis(room_bytes / GROWTH_BYTES_PER_MS);
        std::thread::sleep(pause.clamp(CHECK_PAUSE_MIN, CHECK_PAUSE_MAX));
    }
}

/// Returns the bytes of the pages that the allocator has in use. The kernel also counts the freed pages that the allocator keeps for
/// some seconds, so near the limit those are returned first.
fn measure(bytes_max: u64) -> tikv_jemalloc_ctl::Result<u64> {
    epoch::advance()?;
    let allocated_bytes = (stats::active::read()? + stats::metadata::read()?) as u64;
    let resident_bytes = stats::resident::read()? as u64;
    let freed_bytes = resident_bytes.saturating_sub(allocated_bytes);
    if resident_bytes > bytes_max / 100 * PURGE_PERCENT && freed_bytes > bytes_max / PURGE_SHARE {
        purge_freed_pages()?;
    }
    Ok(allocated_bytes)
}

/// Returns all freed pages to the system. An arena does that when its decay time is set to zero. Any other value only restarts the decay.
fn purge_freed_pages() -> tikv_jemalloc_ctl::Result<()> {
    for arena in 0..arenas::narenas::read()? {
        let key = format!("arena.{arena}.dirty_decay_ms\0");
        // SAFETY: jemalloc(3) gives this setting the type `ssize_t`, and any thread may read and write it.
        let decay = unsafe { Name::<isize>::new(key.as_bytes()) }?;
        // An arena that no thread has used yet has no settings.
        let Ok(decay_ms) = decay.read() else { continue };
        decay.write(0)?;
        decay.write(decay_ms)?;
    }
    Ok(())
}

#[derive(Debug)]
struct AccountMetrics(Arc<MemoryAccount>);

impl Collector for AccountMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let usage = self.0.usage();
        for (name, help, bytes) in [
            ("norn_memory_max_bytes", "Bytes that this process may use", usage.bytes_max),
            ("norn_memory_allocated_bytes", "Bytes that the allocator has in use", usage.allocated_bytes),
            (
                "norn_memory_reserved_bytes",
                "Bytes that queries and requests have reserved",
                usage.reserved_bytes,
            ),
            (
                "norn_memory_used_bytes",
                "Reserved bytes, and all other memory of this process",
                usage.used_bytes,
            ),
        ] {
            let gauge = ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        for (name, help, count) in [
            (
                "norn_memory_requested_bytes",
                "Bytes that queries and requests have asked to reserve",
                usage.requested_bytes,
            ),
            (
                "norn_memory_refusals",
                "Reservations that were refused because this process was near its memory limit",
                usage.refusals,
            ),
            (
                "norn_memory_evicted_bytes",
                "Bytes that caches gave up because this process was near its memory limit",
                usage.evicted_bytes,
            ),
        ] {
            let counter = ConstCounter::new(count);
            counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

    fn read_freed_bytes() -> usize {
        epoch::advance().unwrap();
        stats::resident::read().unwrap().saturating_sub(stats::active::read().unwrap())
    }

    #[test]
    fn freed_pages_go_back_to_the_system_near_the_limit() {
        let mut buffers: Vec<Vec<u8>> = (0..512).map(|_| vec![1; 512 << 10]).collect();
        // Neighbours would merge into large extents, which the allocator returns by itself.
        buffers.iter_mut().step_by(2).for_each(|buffer| *buffer = Vec::new());
        measure(256 << 20).unwrap();
        let freed_bytes = read_freed_bytes();
        assert!(freed_bytes < 96 << 20, "{freed_bytes}");
        drop(std::hint::black_box(buffers));
    }
}
