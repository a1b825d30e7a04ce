//! The memory that a head takes for deltas is what it reports to the ingester, and it is bounded.
//!
//! The allocator counts for the whole process, so this file has one test.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicU64, Ordering};

use batch::{AppendBatch, BatchBuilder, DeltaOrigin};
use head::{Head, HeadConfig};
use model::{LabelSet, TimestampMs};

const SERIES: u64 = 2000;
/// So many that the head forgets half of the deltas.
const ROUNDS: i64 = 262;

static ALLOCATED_BYTES: AtomicU64 = AtomicU64::new(0);

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: every call is passed on to the system's allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED_BYTES.fetch_add(layout.size() as u64, Ordering::Relaxed);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED_BYTES.fetch_sub(layout.size() as u64, Ordering::Relaxed);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Adds a delta to each series. Every other series was idle before it, and gets a baseline.
fn add_round(head: &Head, end_ms: TimestampMs) {
    let mut builder = BatchBuilder::new();
    for number in 0..SERIES {
        let labels = LabelSet::from_pairs([("__name__", "orders_total"), ("shop", &number.to_string())]);
        let index = builder.declare(&labels);
        builder.push_declared(index, end_ms, 1.0);
        let start_ms = end_ms.saturating_sub(if number % 2 == 0 { 10_000 } else { 1000 });
        builder.widen_last_as_delta(
            start_ms,
            Some(DeltaOrigin { hash: 1, is_movable: true, repeats_total: false }),
            None,
        );
    }
    let outcome =
        head.apply(end_ms, &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"));
    assert_eq!(outcome.refused(), 0);
}

#[test]
fn a_head_reports_the_memory_of_its_deltas() {
    let before_bytes = ALLOCATED_BYTES.load(Ordering::Relaxed);
    let head = Head::new(HeadConfig {
        out_of_order_window_ms: 0,
        future_ms_max: 0,
        series_max: 10_000,
        exemplars_max: 0,
    });
    head.enable_strict_rules();
    for round in 1..=ROUNDS {
        add_round(&head, TimestampMs(round * 10_000));
        let allocated_bytes = ALLOCATED_BYTES.load(Ordering::Relaxed).saturating_sub(before_bytes);
        let held_bytes = head.held_bytes();
        // A head has some buffers of a fixed size, which it does not report.
        assert!(
            allocated_bytes <= held_bytes + (512 << 10),
            "{allocated_bytes} bytes, {held_bytes} reported in round {round}"
        );
    }
    let remembered_bytes = head.strict_state().expect("the rules are strict").size_bytes();
    assert!(remembered_bytes < 14_000_000, "{remembered_bytes} bytes");
}
