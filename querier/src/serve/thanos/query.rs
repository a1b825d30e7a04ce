//! Whole queries, forwarded by a Querier in distributed mode. This cluster evaluates its part, and sends results instead of
//! samples.

use std::time::Duration;

use access::Caller;
use api::{Completeness, ReadScope, Steps};
use model::{ErrorKind, LabelSet, TimestampMs};
use promql::{QueryOptions, QueryResult, QueryValue, SourceResolution};
use proto::convert::histogram_to_prometheus;
use proto::error::status;
use proto::prometheus::{Label, Sample, TimeSeries};
use proto::thanos::query_server::Query;
use proto::thanos::{
    QueryRangeRequest, QueryRangeResponse, QueryRequest, QueryResponse, QueryStats, TimeSeriesBatch,
    query_range_response, query_response,
};
use tonic::{Request, Response, Status};

use super::{MessageStream, ThanosServices, messages, refuse};

/// The maximum number of series per message, whatever the request says.
const BATCH_SERIES_MAX: usize = 1_000;

/// The parameters of a request besides its query and steps.
struct RequestOptions {
    timeout_seconds: i64,
    lookback_seconds: i64,
    resolution_seconds: i64,
    is_partial_enabled: bool,
}

impl RequestOptions {
    fn options(&self) -> QueryOptions {
        let positive = |seconds: i64| u64::try_from(seconds).ok().filter(|seconds| *seconds > 0);
        QueryOptions {
            timeout: positive(self.timeout_seconds).map(Duration::from_secs),
            lookback_ms: positive(self.lookback_seconds).map(|_| self.lookback_seconds.saturating_mul(1000)),
            resolution: match self.resolution_seconds {
                ..=0 => SourceResolution::Finest,
                seconds => SourceResolution::AtMost(seconds.saturating_mul(1000)),
            },
            ..QueryOptions::default()
        }
    }

    fn read_scope(&self, caller: &Caller) -> ReadScope {
        ReadScope::own(
            caller,
            if self.is_partial_enabled { Completeness::Partial } else { Completeness::Exact },
        )
    }
}

/// One message of the response to an instant or range query.
enum ResponsePart {
    Warning(String),
    Series(TimeSeries),
    Batch(TimeSeriesBatch),
    Stats(QueryStats),
}

#[tonic::async_trait]
impl Query for ThanosServices {
    type QueryStream = MessageStream<QueryResponse>;
    type QueryRangeStream = MessageStream<QueryRangeResponse>;

    async fn query(&self, request: Request<QueryRequest>) -> Result<Response<Self::QueryStream>, Status> {
        let caller = Caller::from_request(request.extensions());
        let request = request.into_inner();
        let time_ms = match request.time_seconds {
            0 => TimestampMs::now(),
            seconds => TimestampMs(seconds.saturating_mul(1000)),
        };
        let request_options = RequestOptions {
            timeout_seconds: request.timeout_seconds,
            lookback_seconds: request.lookback_delta_seconds,
            resolution_seconds: request.max_resolution_seconds,
            is_partial_enabled: request.enable_partial_response,
        };
        let query_request = api::QueryRequest { text: &request.query, steps: Steps::instant(time_ms) };
        let result = self
            .queries
            .run(query_request, request_options.read_scope(&caller), request_options.options())
            .await;
        let (result, _) = result.map_err(|error| refuse(&error))?;
        let wrap = |part| QueryResponse {
            result: Some(match part {
                ResponsePart::Warning(warning) => query_response::Result::Warnings(warning),
                ResponsePart::Series(series) => query_response::Result::Timeseries(series),
                ResponsePart::Batch(batch) => query_response::Result::TimeseriesBatch(batch),
                ResponsePart::Stats(stats) => query_response::Result::Stats(stats),
            }),
        };
        Ok(Response::new(messages(parts(result, request.response_batch_size)?.into_iter().map(wrap))))
    }

    async fn query_range(
        &self,
        request: Request<QueryRangeRequest>,
    ) -> Result<Response<Self::QueryRangeStream>, Status> {
        let caller = Caller::from_request(request.extensions());
        let request = request.into_inner();
        let ms = |seconds: i64| seconds.saturating_mul(1000);
        let start_ms = TimestampMs(ms(request.start_time_seconds));
        let end_ms = TimestampMs(ms(request.end_time_seconds));
        let step_ms = ms(request.interval_seconds);
        if step_ms <= 0 {
            return Err(status(
                ErrorKind::Invalid,
                "zero or negative query resolution step widths are not accepted",
            ));
        }
        let request_options = RequestOptions {
            timeout_seconds: request.timeout_seconds,
            lookback_seconds: request.lookback_delta_seconds,
            resolution_seconds: request.max_resolution_seconds,
            is_partial_enabled: request.enable_partial_response,
        };
        let query_request =
            api::QueryRequest { text: &request.query, steps: Steps { start_ms, end_ms, step_ms } };
        let result = self
            .queries
            .run(query_request, request_options.read_scope(&caller), request_options.options())
            .await;
        let (result, _) = result.map_err(|error| refuse(&error))?;
        let wrap = |part| QueryRangeResponse {
            result: Some(match part {
                ResponsePart::Warning(warning) => query_range_response::Result::Warnings(warning),
                ResponsePart::Series(series) => query_range_response::Result::Timeseries(series),
                ResponsePart::Batch(batch) => query_range_response::Result::TimeseriesBatch(batch),
                ResponsePart::Stats(stats) => query_range_response::Result::Stats(stats),
            }),
        };
        Ok(Response::new(messages(parts(result, request.response_batch_size)?.into_iter().map(wrap))))
    }
}

/// Cuts a result into messages: warnings, series, and the statistics at the end.
#[allow(clippy::result_large_err, reason = "tonic's own error type")]
fn parts(result: QueryResult, batch_size: i64) -> Result<Vec<ResponsePart>, Status> {
    let stats = QueryStats {
        samples_total: i64::try_from(result.stats.samples_read).unwrap_or(i64::MAX),
        peak_samples: i64::try_from(result.stats.samples_peak).unwrap_or(i64::MAX),
    };
    let mut parts: Vec<ResponsePart> = result.warnings.into_iter().map(ResponsePart::Warning).collect();
    let series = series_of(result.value)?;
    match usize::try_from(batch_size).unwrap_or(0).min(BATCH_SERIES_MAX) {
        0 | 1 => parts.extend(series.into_iter().map(ResponsePart::Series)),
        size => {
            let mut series = series.into_iter().peekable();
            while series.peek().is_some() {
                parts.push(ResponsePart::Batch(TimeSeriesBatch {
                    series: series.by_ref().take(size).collect(),
                }));
            }
        }
    }
    parts.push(ResponsePart::Stats(stats));
    Ok(parts)
}

#[allow(clippy::result_large_err, reason = "tonic's own error type")]
fn series_of(value: QueryValue) -> Result<Vec<TimeSeries>, Status> {
    let labels = |labels: &LabelSet| {
        labels.iter().map(|(name, value)| Label { name: name.to_owned(), value: value.to_owned() }).collect()
    };
    Ok(match value {
        QueryValue::Scalar { time_ms, value } => {
            vec![TimeSeries {
                samples: vec![Sample { value, timestamp: time_ms.0 }],
                ..TimeSeries::default()
            }]
        }
        QueryValue::String { .. } => return Err(status(ErrorKind::Invalid, "a string result has no series")),
        QueryValue::Vector(found) => found
            .iter()
            .map(|sample| {
                let mut series = TimeSeries { labels: labels(&sample.labels), ..TimeSeries::default() };
                match &sample.histogram {
                    Some(histogram) => {
                        series.histograms.push(histogram_to_prometheus(sample.time_ms.0, histogram));
                    }
                    None => series.samples.push(Sample { value: sample.value, timestamp: sample.time_ms.0 }),
                }
                series
            })
            .collect(),
        QueryValue::Matrix(found) => found
            .iter()
            .map(|series| TimeSeries {
                labels: labels(&series.labels),
                samples: series
                    .points
                    .iter()
                    .map(|(timestamp, value)| Sample { value: *value, timestamp: timestamp.0 })
                    .collect(),
                histograms: series
                    .histograms
                    .iter()
                    .map(|(time_ms, histogram)| histogram_to_prometheus(time_ms.0, histogram))
                    .collect(),
                ..TimeSeries::default()
            })
            .collect(),
    })
}
