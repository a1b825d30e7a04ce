//! Any frames with which another process answers a part of a query are refused, or merged into a result.

#![no_main]

use std::sync::Arc;

use async_trait::async_trait;
use fuzz::{EmptyData, RUNTIME};
use libfuzzer_sys::fuzz_target;
use model::{TimeRange, TimestampMs};
use promql::{Engine, EngineConfig, QueryOptions};
use storage::{FragmentEvaluator, FragmentResult, QueryMemory, SeriesPartition, StorageError};

const QUERIES: [&str; 8] = [
    "sum by (a) (x)",
    "avg(x)",
    "stddev(x)",
    "topk(1, x)",
    "scalar(x)",
    "absent(x)",
    "rate(x[1m]) * on (a) group_left () rate(y[1m])",
    "histogram_quantile(0.5, rate(x[1m]))",
];

/// Answers every fragment with the same frames.
struct FixedAnswer(FragmentResult);

#[async_trait]
impl FragmentEvaluator for FixedAnswer {
    fn name(&self) -> String {
        "a peer".to_owned()
    }

    async fn evaluate(
        &self,
        _: bytes::Bytes,
        _: TimeRange,
        _: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        Ok(Some(self.0.clone()))
    }
}

fuzz_target!(|input: (u8, &[u8])| {
    let (choice, mut rest) = input;
    let query = QUERIES[usize::from(choice) % QUERIES.len()];
    // Each frame follows its length. The last frame is always a valid end, so that rows reach the merge.
    let mut frames = Vec::new();
    while let Some((length, after)) = rest.split_first() {
        let frame;
        (frame, rest) = after.split_at(after.len().min(usize::from(*length)));
        frames.push(frame.to_vec().into());
    }
    let selects = 1 + u8::from(query.contains("(y["));
    frames.push([&[2, 0, 0, 0, selects][..], &vec![0; usize::from(selects) + 2]].concat().into());
    let peer: Arc<dyn FragmentEvaluator> =
        Arc::new(FixedAnswer(FragmentResult { frames, memory: None, origin: String::new() }));
    let division = move || SeriesPartition {
        seams: Vec::new(),
        spans: vec![Arc::clone(&peer)],
        raw: Arc::new(EmptyData::default()),
        cluster: None,
    };
    let data = EmptyData { divisions: Some(Box::new(move || vec![division(), division()])) };
    let engine = Engine::new(EngineConfig::default());
    let options = QueryOptions::default();
    let evaluated = engine.range(Arc::new(data), query, TimestampMs(0), TimestampMs(4), 1, &options);
    let _ = RUNTIME.block_on(evaluated);
});
