//! `/api/v1/status/self_metrics`: the metrics of this process, for clients that cannot wait for a scrape.
//!
//! The response has the shape that protobuf's JSON gives the families of Prometheus's exposition.
//!
//! Source: Prometheus `web/api/v1/api.go`, `client_model/io/prometheus/client/metrics.proto`.

use std::sync::Arc;

use model::samples::SampleValue;
use model::{LabelSet, MatchOp, Matcher, MetricType};
use scrape::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm, ParseError};
use serde::{Serialize, Serializer};

use crate::ApiError;
use crate::encoding::as_json::NamedValue;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::{Params, parsing};

const METRIC_NAME: &str = "__name__";
/// The label of a histogram's buckets.
const BOUND: &str = "le";

/// A family with its series in their order.
#[derive(Default)]
struct OwnFamily {
    name: String,
    help: String,
    metric_type: MetricType,
    metrics: Vec<OwnSeries>,
}

/// A series, or all series of one histogram.
#[derive(Default)]
struct OwnSeries {
    /// Without the name, and without the bound.
    labels: LabelSet,
    /// The value; for a histogram, its sum.
    value: f64,
    count: f64,
    /// Upper bounds with their cumulative counts.
    buckets: Vec<(f64, f64)>,
}

/// Optional `metric_name_pattern`, which must match the whole name.
pub(crate) async fn self_metrics(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let pattern = match params.get("metric_name_pattern") {
        "" => None,
        pattern => {
            let pattern = pattern.to_owned();
            let compile = move || Matcher::new(MatchOp::Regex, METRIC_NAME, pattern);
            let matcher = parsing::off_thread(compile).await?;
            Some(matcher.map_err(|error| ApiError::parameter("metric_name_pattern", error.to_string()))?)
        }
    };
    // Collectors read files, so they run off the async threads.
    let read = tokio::task::spawn_blocking(move || families((api.metrics)().as_bytes())).await;
    let mut families = read
        .map_err(|error| ApiError::Internal(error.to_string()))?
        .map_err(|error| ApiError::Internal(format!("cannot read this process's metrics: {error}")))?;
    families.retain(|family| pattern.as_ref().is_none_or(|pattern| pattern.matches(&family.name)));
    Ok(ApiResponse::new(families.len() * 10, move |json| {
        json.serialize(&families.iter().map(FamilyJson::new).collect::<Vec<_>>());
    }))
}

/// Reads an OpenMetrics text.
fn families(text: &[u8]) -> Result<Vec<OwnFamily>, ParseError> {
    let mut families: Vec<OwnFamily> = Vec::new();
    let mut parser = ExpositionParser::new(ExpositionFormat::OpenMetrics, HistogramForm::Classic, text);
    while let Some(entry) = parser.next_entry()? {
        match entry {
            ExpositionEntry::Type { family, metric_type } => {
                family_named(&mut families, family).metric_type = metric_type
            }
            ExpositionEntry::Help { family, help } => {
                family_named(&mut families, family).help = help.into_owned()
            }
            ExpositionEntry::Sample(sample) => {
                let Some(family) = families.last_mut() else {
                    continue;
                };
                let SampleValue::Float(value) = sample.value else {
                    continue;
                };
                family.add(&parser.labels()?.build(), value);
            }
            ExpositionEntry::Unit { .. } | ExpositionEntry::Comment => {}
        }
    }
    families.iter_mut().for_each(OwnFamily::rename);
    Ok(families)
}

/// Returns the last family if it has this name, else a new one.
fn family_named<'a>(families: &'a mut Vec<OwnFamily>, name: &str) -> &'a mut OwnFamily {
    if families.last().is_none_or(|last| last.name != name) {
        families.push(OwnFamily { name: name.to_owned(), ..OwnFamily::default() });
    }
    families.last_mut().expect("one was just added")
}

impl OwnFamily {
    fn add(&mut self, labels: &LabelSet, value: f64) {
        let own = labels.without(&[METRIC_NAME, BOUND]);
        if self.metrics.last().is_none_or(|last| last.labels != own) {
            self.metrics.push(OwnSeries { labels: own, ..OwnSeries::default() });
        }
        let metric = self.metrics.last_mut().expect("one was just added");
        let name = labels.metric_name();
        match (self.metric_type, name.strip_prefix(&self.name)) {
            (MetricType::Histogram, Some("_bucket")) => {
                metric.buckets.push((labels.get(BOUND).parse().unwrap_or(f64::INFINITY), value));
            }
            (MetricType::Histogram, Some("_count")) => metric.count = value,
            _ => metric.value = value,
        }
    }

    /// Gives the family the name of its series, as in Prometheus.
    fn rename(&mut self) {
        match self.metric_type {
            MetricType::Counter => self.name.push_str("_total"),
            MetricType::Info => self.name.push_str("_info"),
            _ => {}
        }
    }
}

#[derive(Serialize)]
struct FamilyJson<'a> {
    name: &'a str,
    help: &'a str,
    #[serde(rename = "type")]
    kind: &'static str,
    metric: Vec<SeriesJson<'a>>,
}

#[derive(Serialize)]
struct SeriesJson<'a> {
    label: Vec<NamedValue<'a, &'a str>>,
    #[serde(flatten)]
    value: ValueJson,
}

/// Counts are texts, as all integers of 64 bits are in protobuf's JSON.
#[derive(Serialize)]
#[serde(rename_all = "lowercase", rename_all_fields = "camelCase")]
enum ValueJson {
    Counter { value: ProtobufFloat },
    Gauge { value: ProtobufFloat },
    Untyped { value: ProtobufFloat },
    Histogram { sample_count: String, sample_sum: ProtobufFloat, bucket: Vec<BucketJson> },
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BucketJson {
    cumulative_count: String,
    upper_bound: ProtobufFloat,
}

/// A float that is written as a text if JSON has no number for it.
struct ProtobufFloat(f64);

impl<'a> FamilyJson<'a> {
    fn new(family: &'a OwnFamily) -> Self {
        let (kind, to_value): (_, fn(&OwnSeries) -> ValueJson) = match family.metric_type {
            MetricType::Counter => {
                ("COUNTER", |series| ValueJson::Counter { value: ProtobufFloat(series.value) })
            }
            MetricType::Histogram => ("HISTOGRAM", ValueJson::from_histogram),
            MetricType::Gauge | MetricType::Info | MetricType::StateSet => {
                ("GAUGE", |series| ValueJson::Gauge { value: ProtobufFloat(series.value) })
            }
            _ => ("UNTYPED", |series| ValueJson::Untyped { value: ProtobufFloat(series.value) }),
        };
        let series = family.metrics.iter().map(|series| SeriesJson {
            label: series.labels.iter().map(|(name, value)| NamedValue { name, value }).collect(),
            value: to_value(series),
        });
        Self { name: &family.name, help: &family.help, kind, metric: series.collect() }
    }
}

impl ValueJson {
    fn from_histogram(series: &OwnSeries) -> Self {
        let buckets = series.buckets.iter().map(|(bound, count)| BucketJson {
            cumulative_count: count.to_string(),
            upper_bound: ProtobufFloat(*bound),
        });
        Self::Histogram {
            sample_count: series.count.to_string(),
            sample_sum: ProtobufFloat(series.value),
            bucket: buckets.collect(),
        }
    }
}

impl Serialize for ProtobufFloat {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            value if value.is_finite() => serializer.serialize_f64(value),
            value if value.is_nan() => serializer.serialize_str("NaN"),
            value if value > 0.0 => serializer.serialize_str("Infinity"),
            _ => serializer.serialize_str("-Infinity"),
        }
    }
}
