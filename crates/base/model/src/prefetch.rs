//! Asks the processor to load memory that is about to be read: the crate's only unsafe code.
//!
//! Series lie scattered in memory, and a loop over them waits for one cache miss after the other. A prefetch does not wait, so a
//! short loop of them beforehand lets the misses overlap.

/// The size of a cache line on the processors that Norn runs on; where it is larger, some hints repeat.
const LINE_BYTES: usize = 64;
/// Of a longer value only this much is asked for: the processor notices by itself that the rest is read in order.
pub(crate) const BYTES_MAX: usize = 4 * LINE_BYTES;

/// Starts loading some items into the cache, without what they point to.
#[inline]
pub fn prefetch<T>(items: &[T]) {
    let bytes = size_of_val(items).min(BYTES_MAX);
    let Some(last) = bytes.checked_sub(1) else { return };
    let start = items.as_ptr().cast::<u8>();
    for offset in (0..last).step_by(LINE_BYTES).chain([last]) {
        prefetch_line(start.wrapping_add(offset));
    }
}

#[inline]
fn prefetch_line(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: every x86-64 processor has the instruction, and it accepts any address.
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(address.cast());
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: every arm64 processor has the instruction, and it accepts any address.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
    }
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let _ = address;
}
