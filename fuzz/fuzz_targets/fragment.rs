//! Any bytes that another process sends as a part of a query get an answer or a refusal.

#![no_main]

use std::sync::Arc;

use fuzz::{EmptyData, RUNTIME};
use libfuzzer_sys::fuzz_target;
use promql::{Engine, EngineConfig};

fuzz_target!(|input: (bool, &[u8])| {
    let (is_for_clusters, rest) = input;
    let fragment = [&[4 + u8::from(is_for_clusters)], rest].concat();
    let engine = Engine::new(EngineConfig::default());
    let _ = RUNTIME.block_on(engine.evaluate_fragment(Arc::new(EmptyData::default()), &fragment));
});
