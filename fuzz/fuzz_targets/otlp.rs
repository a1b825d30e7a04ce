//! Any request of OpenTelemetry, as protobuf or JSON, is refused or translated to series that a head can store.

#![no_main]

use config::otlp::{NameTranslation, OtlpConfig};
use libfuzzer_sys::fuzz_target;
use model::LabelSet;

fuzz_target!(|input: (u8, &[u8])| {
    let (choices, body) = input;
    let is_chosen = |bit: u8| choices >> bit & 1 == 1;
    let memory = storage::RequestMemory::default();
    let request =
        if is_chosen(0) { otlp::from_json(body, &memory) } else { otlp::from_protobuf(body, &memory) };
    let Ok(request) = request else { return };
    let rules = OtlpConfig {
        strategy: if is_chosen(1) { NameTranslation::NoTranslation } else { NameTranslation::default() },
        converts_histograms: is_chosen(2),
        promotes_scope: is_chosen(3),
        ..OtlpConfig::default()
    };
    for series in otlp::translate(&request, &rules, &memory).expect("it has no limit").request.series {
        let labels = series.labels.decode().expect("a translation makes valid labels");
        assert_eq!(LabelSet::from_bytes(labels.as_bytes()).as_ref(), Ok(&labels));
        assert!(series.histograms.iter().all(|(_, histogram)| histogram.is_storable()));
    }
});
