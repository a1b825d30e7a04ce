//! Simulated clocks and random numbers for code that asks the operating system for them.
//!
//! The program defines the C library's `clock_gettime` and `getrandom`, and the linker prefers these definitions. So
//! `std::time::Instant`, `SystemTime`, the seeds of hash maps and every random number generator, in our code and in
//! dependencies, follow virtual time and the seed, without knowing it. Threads without a simulation, and code before
//! [`begin`], use the system's.
//!
//! Monotonic time is that of the current tokio runtime, otherwise that of the simulation. The wall clock adds what the
//! current machine's monotonic clock has missed, and its error ([`set_clocks`]).

use std::cell::Cell;
use std::ffi::{c_int, c_uint, c_void};
use std::time::{Duration, Instant};

use crate::random::SplitMix;

/// Monotonic clock at the start of a simulation, ns. Not near 0, since programs subtract from it.
const MONOTONIC_START_NS: i64 = 1_000_000_000_000_000;
/// Correct wall clock at the start of a simulation, ms since the epoch: a multiple of all block durations used.
pub(crate) const WALL_START_MS: i64 = 1_800_000_000_000;

/// How the clocks of a machine differ from the true time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MachineClocks {
    /// The error of the wall clock.
    pub(crate) wall_error_ms: i64,
    /// For how long the monotonic clock has stood still, in suspends.
    pub(crate) missed: Duration,
}

impl MachineClocks {
    pub(crate) const RIGHT: Self = Self { wall_error_ms: 0, missed: Duration::ZERO };
}

thread_local! {
    static SIMULATES: Cell<bool> = const { Cell::new(false) };
    /// Set while the clock is read, since reading tokio's clock may read this one.
    static IS_READING: Cell<bool> = const { Cell::new(false) };
    static ORIGIN: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Virtual time between the machines' turns.
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static CLOCKS: Cell<MachineClocks> = const { Cell::new(MachineClocks::RIGHT) };
    static RANDOM: Cell<u64> = const { Cell::new(0) };
}

/// Gives this thread virtual clocks and random numbers from a seed, permanently.
pub(crate) fn begin(seed: u64) {
    RANDOM.set(SplitMix::new(seed, "ambient").next());
    SIMULATES.set(true);
    ORIGIN.set(Some(Instant::now()));
}

/// Sets the elapsed virtual time, for code that runs outside of a machine.
pub(crate) fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(elapsed);
}

/// Sets the clocks of the machine that runs next.
pub(crate) fn set_clocks(clocks: MachineClocks) {
    CLOCKS.set(clocks);
}

/// Returns the true time since the start, which all machines share.
pub(crate) fn true_elapsed() -> Duration {
    elapsed() + CLOCKS.get().missed
}

/// Returns the true time, for what passes between machines.
pub(crate) fn true_now() -> tokio::time::Instant {
    tokio::time::Instant::now() + CLOCKS.get().missed
}

/// Sleeps until a true time.
pub(crate) async fn sleep_until(time: tokio::time::Instant) {
    tokio::time::sleep_until(time - CLOCKS.get().missed).await;
}

/// Returns the time since the start on the current machine's monotonic clock.
pub(crate) fn elapsed() -> Duration {
    if IS_READING.replace(true) {
        return ELAPSED.get();
    }
    // Outside of a runtime, tokio asks this clock again and gets the value above.
    let now = || tokio::time::Instant::now().into_std();
    let elapsed = ORIGIN.get().map_or(ELAPSED.get(), |origin| now().saturating_duration_since(origin));
    IS_READING.set(false);
    elapsed
}

/// Returns the real monotonic clock, even during a simulation.
pub(crate) fn real_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes one `timespec` to the given address.
    unsafe { libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_MONOTONIC, &raw mut time) };
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Replaces the C library's function.
///
/// # Safety
/// `out` must point to a `timespec` that may be written.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, out: *mut libc::timespec) -> c_int {
    if !SIMULATES.try_with(Cell::get).unwrap_or(false) {
        // SAFETY: the arguments are passed on unchanged.
        let response = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, out) };
        return c_int::try_from(response).unwrap_or(-1);
    }
    let (start_ns, elapsed) = match clock {
        libc::CLOCK_REALTIME => ((WALL_START_MS + CLOCKS.get().wall_error_ms) * 1_000_000, true_elapsed()),
        _ => (MONOTONIC_START_NS, elapsed()),
    };
    let now_ns = start_ns + i64::try_from(elapsed.as_nanos()).unwrap_or(i64::MAX);
    let time = libc::timespec { tv_sec: now_ns / 1_000_000_000, tv_nsec: now_ns % 1_000_000_000 };
    // SAFETY: the caller guarantees that `out` is writable.
    unsafe { out.write(time) };
    0
}

/// Replaces the C library's function.
///
/// # Safety
/// `buffer` must point to `length` bytes that may be written.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> libc::ssize_t {
    if !SIMULATES.try_with(Cell::get).unwrap_or(false) {
        // SAFETY: the arguments are passed on unchanged.
        let response = unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
        return libc::ssize_t::try_from(response).unwrap_or(-1);
    }
    if length > 0 {
        let mut random = SplitMix::new(RANDOM.get(), "bytes");
        // SAFETY: the caller guarantees that this many bytes are writable.
        let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
        bytes.iter_mut().for_each(|byte| *byte = random.next().to_le_bytes()[0]);
        RANDOM.set(random.next());
    }
    libc::ssize_t::try_from(length).unwrap_or(-1)
}

#[cfg(test)]
mod tests {
    use std::collections::hash_map::RandomState;
    use std::hash::BuildHasher;

    use model::TimestampMs;

    use super::*;

    /// Returns what a fresh thread sees of clocks and random numbers.
    fn look(seed: u64) -> (i64, Duration, u64) {
        let look = move || {
            begin(seed);
            let began = Instant::now();
            let runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = { runtime }.enable_time().start_paused(true).build().expect("a runtime");
            let slept = runtime.block_on(async {
                tokio::time::sleep(Duration::from_secs(5)).await;
                began.elapsed()
            });
            set_clocks(MachineClocks { wall_error_ms: -3_600_000, ..MachineClocks::RIGHT });
            (TimestampMs::now().0, slept, RandomState::new().hash_one(1))
        };
        std::thread::spawn(look).join().expect("it does not panic")
    }

    #[test]
    fn clocks_and_random_numbers_of_std_are_those_of_the_simulation() {
        let (wall, slept, number) = look(7);
        assert_eq!((wall, slept), (WALL_START_MS - 3_600_000, Duration::from_secs(5)));
        assert_eq!(look(7).2, number);
        assert_ne!(look(8).2, number);
        assert!(
            TimestampMs::now().0 > 1_700_000_000_000 && TimestampMs::now().0 != WALL_START_MS,
            "others keep theirs"
        );
    }
}
