//! The memory that a translation holds on the way, which its result does not show.
//!
//! The allocator counts for the whole process, so this file has one test.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

use config::OtlpConfig;
use otlp::wire::{
    AnyValue, ExportMetricsServiceRequest, Histogram, HistogramDataPoint, KeyValue, Metric, ResourceMetrics,
    ScopeMetrics, any_value, metric,
};

static HELD_BYTES: AtomicUsize = AtomicUsize::new(0);
static PEAK_BYTES: AtomicUsize = AtomicUsize::new(0);

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: every call is passed on to the system's allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let held = HELD_BYTES.fetch_add(layout.size(), Ordering::Relaxed) + layout.size();
        PEAK_BYTES.fetch_max(held, Ordering::Relaxed);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HELD_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[test]
fn equal_bounds_do_not_each_keep_a_copy_of_the_labels() {
    let long = AnyValue { value: Some(any_value::Value::StringValue("x".repeat(10_000))) };
    let point = HistogramDataPoint {
        attributes: vec![KeyValue { key: "long".to_owned(), value: Some(long) }],
        bucket_counts: vec![0; 501],
        explicit_bounds: vec![1.0; 500],
        ..HistogramDataPoint::default()
    };
    let histogram = Histogram { data_points: vec![point], aggregation_temporality: 2 };
    let data = Some(metric::Data::Histogram(histogram));
    let metrics = vec![Metric { name: "h".to_owned(), data, ..Metric::default() }];
    let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
    let resource_metrics = vec![ResourceMetrics { resource: None, scope_metrics }];
    let request = ExportMetricsServiceRequest { resource_metrics };

    let before_bytes = HELD_BYTES.load(Ordering::Relaxed);
    PEAK_BYTES.store(before_bytes, Ordering::Relaxed);
    let translation = otlp::translate(&request, &OtlpConfig::default(), &Default::default()).unwrap();
    let grown_bytes = PEAK_BYTES.load(Ordering::Relaxed).saturating_sub(before_bytes);

    assert_eq!((translation.request.series.len(), translation.rejected), (3, 0));
    // A copy for each bound would be 5 MB.
    assert!(grown_bytes < 1 << 20, "{grown_bytes} bytes");
}
