//! Tells scrapers and rulers when series had their last samples, so that they can end those that a predecessor left open.

use std::sync::Arc;

use head::{Head, SampleTimes, TimesFilter};
use model::TimeRange;
use proto::selectors::selectors_from_wire;
use proto::store::recent_samples_server::RecentSamples;
use proto::store::{Consistency, SeriesTimes, ShardScope, TimesRequest, TimesResponse};
use storage::{MemoryReservation, ReaderClass};
use tonic::{Request, Response, Status};

use crate::store_service::StoreService;

/// The most times of one series in a response.
const TIMES_MAX: u32 = 64;

/// The gRPC service. It admits reads as the service of queriers does.
pub(crate) struct SampleTimesService(pub(crate) Arc<StoreService>);

#[tonic::async_trait]
impl RecentSamples for SampleTimesService {
    async fn times(&self, request: Request<TimesRequest>) -> Result<Response<TimesResponse>, Status> {
        let request = request.into_inner();
        let selectors = selectors_from_wire(&request.selectors).await?;
        let scope = ShardScope {
            shard: request.shard,
            consistency: Consistency::Replica.into(),
            // A replica that lags would report series as idle that are not. None has seen this index, so none answers unconfirmed.
            seen_index: u64::MAX,
            ..ShardScope::default()
        };
        let read = self.0.reads.admit(scope, 0).await?;
        let filter = TimesFilter {
            range: TimeRange::from_ms(request.start_ms, request.end_ms),
            only_idle: request.only_idle,
            times_max: request.times_max.min(TIMES_MAX) as usize,
        };
        let list =
            move |head: &Head, memory: &mut MemoryReservation| head.sample_times(&selectors, filter, memory);
        // Staleness markers depend on this response, so it gives way as late as a rule.
        let (mut parts, _parts_memory) = self.0.read_main_heads(&[read], ReaderClass::Rule, list).await?;
        let found = parts.pop().expect("one head was read");
        let sizes = found.iter().map(|series| series.labels.as_bytes().len() + series.times_ms.len());
        let _reservation = self.0.reserve_response(ReaderClass::Rule, sizes)?;
        Ok(Response::new(TimesResponse { series: found.into_iter().map(times_to_wire).collect() }))
    }
}

fn times_to_wire(series: SampleTimes) -> SeriesTimes {
    let times_ms = series.times_ms.iter().map(|time_ms| time_ms.0).collect();
    SeriesTimes { labels: series.labels.as_bytes().to_vec().into(), times_ms }
}
