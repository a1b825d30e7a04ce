//! Any message of remote write is refused, or gives series that a head can store.

#![no_main]

use libfuzzer_sys::fuzz_target;
use model::LabelSet;

fuzz_target!(|input: (bool, &[u8])| {
    let (is_v2, message) = input;
    let Some(request) = intake::decoded_for_fuzzing(is_v2, message) else { return };
    for series in request.series {
        if let Ok(labels) = series.labels.decode() {
            assert_eq!(LabelSet::from_bytes(labels.as_bytes()).as_ref(), Ok(&labels));
        }
        assert!(series.histograms.iter().all(|(_, histogram)| histogram.is_storable()));
    }
});
