//! Gets the finest data that a store of Thanos has. A store sends nothing coarser than it is asked for, even where that is all it has.

use proto::thanos::SeriesRequest;
use storage::{DownsampledSpan, StorageError};

use super::select::ReceivedSeries;

/// Asks for the resolution of a request, and then for each coarser one up to `coarsest_ms` before the earliest sample so far.
pub(super) async fn receive<Fut>(
    mut request: SeriesRequest,
    coarsest_ms: i64,
    ask: impl Fn(SeriesRequest) -> Fut,
) -> Result<ReceivedSeries, StorageError>
where
    Fut: Future<Output = Result<ReceivedSeries, StorageError>>,
{
    let mut all = ask(request.clone()).await?;
    for resolution_ms in [DownsampledSpan::FINE_MS, DownsampledSpan::COARSE_MS] {
        let first_ms = all.chunks().map(|chunk| chunk.min_time).min().unwrap_or(i64::MAX);
        let has_room = request.min_time.saturating_add(resolution_ms) <= first_ms;
        if !has_room || resolution_ms <= request.max_resolution_window || resolution_ms > coarsest_ms {
            continue;
        }
        request.max_resolution_window = resolution_ms;
        request.max_time = request.max_time.min(first_ms - 1);
        let coarser = ask(request.clone()).await?;
        all.memory.absorb(coarser.memory);
        all.warnings.extend(coarser.warnings);
        for (labels, mut chunks) in coarser.series {
            chunks.retain(|chunk| chunk.raw.is_none() && chunk.max_time < first_ms);
            all.series.extend((!chunks.is_empty()).then_some((labels, chunks)));
        }
    }
    all.warnings.dedup();
    Ok(all)
}

#[cfg(test)]
mod tests {
    use model::LabelSet;
    use proto::thanos::{AggrChunk, Chunk};
    use storage::QueryMemory;

    use super::*;

    const DAY_MS: i64 = 86_400_000;
    const HOUR_MS: i64 = DownsampledSpan::COARSE_MS;
    const FIVE_MINUTES_MS: i64 = DownsampledSpan::FINE_MS;

    /// Answers like a store that has hours of three days, five minutes of the last two, and raw samples of the last.
    async fn store(request: SeriesRequest, memory: &QueryMemory) -> Result<ReceivedSeries, StorageError> {
        let mut chunks = Vec::new();
        for (day, finest_ms) in [(0, HOUR_MS), (1, FIVE_MINUTES_MS), (2, 0)] {
            let min_time = day * DAY_MS;
            let max_time = min_time + DAY_MS - 1;
            let is_asked = min_time <= request.max_time && request.min_time <= max_time;
            if is_asked && finest_ms <= request.max_resolution_window {
                let raw = (request.max_resolution_window == 0).then(Chunk::default);
                chunks.push(AggrChunk { min_time, max_time, raw, ..AggrChunk::default() });
            }
        }
        let memory = memory.empty();
        Ok(ReceivedSeries { series: vec![(LabelSet::default(), chunks)], warnings: Vec::new(), memory })
    }

    #[tokio::test]
    async fn each_time_comes_once_and_raw_where_it_can() {
        for (first_day, preferred_ms, coarsest_ms, expected) in [
            (0, 0, i64::MAX, &[(2, true), (1, false), (0, false)][..]),
            (2, 0, i64::MAX, &[(2, true)]),
            (0, 0, 0, &[(2, true)]),
            (0, FIVE_MINUTES_MS, FIVE_MINUTES_MS, &[(1, false), (2, false)]),
            (0, FIVE_MINUTES_MS, i64::MAX, &[(1, false), (2, false), (0, false)]),
        ] {
            let request = SeriesRequest {
                min_time: first_day * DAY_MS,
                max_time: 3 * DAY_MS,
                max_resolution_window: preferred_ms,
                ..SeriesRequest::default()
            };
            let memory = QueryMemory::unlimited();
            let received =
                receive(request, coarsest_ms, |request| store(request, &memory)).await.expect("it answers");
            let days = received.chunks().map(|chunk| (chunk.min_time / DAY_MS, chunk.raw.is_some()));
            assert_eq!(days.collect::<Vec<_>>(), expected, "{first_day} {preferred_ms} {coarsest_ms}");
        }
    }
}
