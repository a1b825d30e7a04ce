//! Any bytes are refused as a batch and as an outcome, or decoded; an outcome encodes to what decodes to the same.

#![no_main]

use batch::{AppendBatch, BatchOutcome, BatchSample, SeriesSlot};
use head::{Head, HeadConfig};
use libfuzzer_sys::fuzz_target;
use model::TimestampMs;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(batch) = AppendBatch::decode(bytes) {
        for sample in batch.samples() {
            if let SeriesSlot::Declared(index) = sample.series {
                assert!((index as usize) < batch.declared().len());
            }
        }
        for wide in batch.wide() {
            assert!((wide.position as usize) < batch.samples().len());
            assert!(wide.histogram.as_ref().is_none_or(|histogram| histogram.is_storable()));
        }
    }
    drop(batch::unpack(bytes));
    assert_eq!(batch::unpack(&batch::pack(bytes)).as_deref(), Ok(bytes));
    let head = Head::new(HeadConfig {
        out_of_order_window_ms: 9,
        future_ms_max: 9,
        series_max: 9,
        exemplars_max: 9,
    });
    drop(batch::unpack_entry(bytes, 16, &head));
    if let Ok(batch) = AppendBatch::decode(bytes) {
        // The samples that it declares become bases of those that it names by their refs.
        head.apply(TimestampMs::MAX, &batch);
        let entry = batch::pack_entry(&[bytes.to_vec().into()], &head);
        let unpacked = batch::unpack_entry(&entry, 1, &head).expect("it was just packed");
        let bits = |sample: &BatchSample| (sample.series, sample.time_ms, sample.value.to_bits());
        assert!(unpacked[0].samples().iter().map(bits).eq(batch.samples().iter().map(bits)));
    }
    if let Ok(outcome) = BatchOutcome::decode(bytes) {
        assert_eq!(BatchOutcome::decode(&outcome.encode()), Ok(outcome));
    }
});
