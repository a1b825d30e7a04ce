//! Requests, and the series that they become.

use proptest::prelude::*;

use super::*;
use crate::wire::any_value::Value;
use crate::wire::{
    AnyValue, Gauge, HistogramDataPoint, NumberDataPoint, Resource, metric, number_data_point,
};

fn translate(request: &ExportMetricsServiceRequest, rules: &OtlpConfig) -> TranslatedRequest {
    super::translate(request, rules, &RequestMemory::default()).unwrap()
}

fn attribute(key: &str, value: &str) -> KeyValue {
    let value = AnyValue { value: Some(Value::StringValue(value.to_owned())) };
    KeyValue { key: key.to_owned(), value: Some(value) }
}

fn request(attributes: Vec<KeyValue>, metrics: Vec<Metric>) -> ExportMetricsServiceRequest {
    let scope = ScopeMetrics { metrics, ..ScopeMetrics::default() };
    let resource = ResourceMetrics { resource: Some(Resource { attributes }), scope_metrics: vec![scope] };
    ExportMetricsServiceRequest { resource_metrics: vec![resource] }
}

fn gauge(name: &str, points: &[(u64, &str)]) -> Metric {
    let point = |(time_ms, state): &(u64, &str)| NumberDataPoint {
        time_unix_nano: time_ms * 1_000_000,
        value: Some(number_data_point::Value::AsDouble(1.5)),
        attributes: vec![attribute("state", state)],
        ..NumberDataPoint::default()
    };
    let data_points = points.iter().map(point).collect();
    Metric { name: name.into(), data: Some(metric::Data::Gauge(Gauge { data_points })), ..Metric::default() }
}

fn classic_histogram(bounds: &[f64], exemplars: &[f64]) -> Metric {
    let exemplar = |value: &f64| crate::wire::Exemplar {
        value: Some(crate::wire::exemplar::Value::AsDouble(*value)),
        ..crate::wire::Exemplar::default()
    };
    let point = HistogramDataPoint {
        bucket_counts: vec![0; bounds.len() + 1],
        explicit_bounds: bounds.to_vec(),
        exemplars: exemplars.iter().map(exemplar).collect(),
        ..HistogramDataPoint::default()
    };
    let histogram = crate::wire::Histogram { data_points: vec![point], aggregation_temporality: 2 };
    Metric { name: "h".into(), data: Some(metric::Data::Histogram(histogram)), ..Metric::default() }
}

/// Returns the values of the exemplars of each bucket's series.
fn exemplars_by_bucket(bounds: &[f64], exemplars: &[f64]) -> Vec<Vec<f64>> {
    let sent = request(Vec::new(), vec![classic_histogram(bounds, exemplars)]);
    let translation = translate(&sent, &OtlpConfig::default());
    // The first series is the count.
    let buckets = translation.request.series.iter().skip(1);
    buckets.map(|series| series.exemplars.iter().map(|exemplar| exemplar.value).collect()).collect()
}

fn displayed(translation: &TranslatedRequest) -> Vec<String> {
    let series = translation.request.series.iter();
    series.map(|series| format!("{} {:?}", series.labels.decode().unwrap(), series.samples)).collect()
}

#[test]
fn labels_that_outgrow_the_memory_refuse_the_whole_request() {
    let pool = storage::RequestPool::new(200_000);
    let outside = pool.request();
    outside.reserve(1 << 20).unwrap();
    for (metrics, expected) in [(5, Some(5)), (50, None)] {
        let metrics = (0..metrics).map(|at| gauge(&format!("m{at}"), &[(7, "")])).collect();
        let sent = request(vec![attribute("service.name", &"x".repeat(10_000))], metrics);
        let translated = super::translate(&sent, &OtlpConfig::default(), &pool.request());
        assert_eq!(translated.ok().map(|translated| translated.request.series.len()), expected);
    }
    assert_eq!(pool.usage().refusals, 1);
}

#[test]
fn a_resource_tells_what_else_is_known_of_it() {
    let attributes = [attribute("service.name", "shop"), attribute("host.name", "h")];
    let metrics = vec![gauge("level", &[(400_000, "a"), (7, "a"), (9, "b")])];
    let translation = translate(&request(attributes.to_vec(), metrics), &OtlpConfig::default());
    let expected = [
        "level{job=\"shop\", state=\"a\"} [(7, 1.5), (400000, 1.5)]",
        "level{job=\"shop\", state=\"b\"} [(9, 1.5)]",
        "target_info{host_name=\"h\", job=\"shop\"} [(7, 1.0), (150007, 1.0), (300007, 1.0), (400000, 1.0)]",
    ];
    assert_eq!(displayed(&translation), expected);
    assert_eq!((translation.rejected, translation.reason), (0, None));
    // The service's name alone is in `job` already.
    let translation =
        translate(&request(attributes[..1].to_vec(), vec![gauge("x", &[(7, "")])]), &OtlpConfig::default());
    assert_eq!(displayed(&translation), ["x{job=\"shop\"} [(7, 1.5)]"]);
}

#[test]
fn a_long_attribute_is_not_multiplied_without_end() {
    let rules = OtlpConfig {
        promoted: config::otlp::PromotedAttributes::AllBut(Default::default()),
        ..OtlpConfig::default()
    };
    let long = vec![attribute("long", &"x".repeat(1 << 20))];
    let bounds: Vec<f64> = (0..999).map(f64::from).collect();
    let metrics = vec![classic_histogram(&bounds, &[]), gauge("x", &[(7, "a"), (8, "b")])];
    let translation = translate(&request(long, metrics), &rules);
    assert_eq!(translation.rejected, 3);
    assert!(translation.request.series.len() < 70);
}

#[test]
fn equal_bounds_share_a_series() {
    assert_eq!(exemplars_by_bucket(&[1.0; 1000], &[0.5, 2.0]), [[0.5], [2.0]]);
}

#[test]
fn an_exemplar_goes_to_the_first_bound_that_is_not_below_it() {
    let bounds = [f64::NAN, f64::NEG_INFINITY, 5.0, 1.0, f64::NAN, 7.0];
    let exemplars = [f64::NAN, f64::NEG_INFINITY, 0.5, 5.0, 6.0, 8.0, f64::INFINITY];
    let expected =
        [vec![], vec![f64::NEG_INFINITY], vec![0.5, 5.0], vec![], vec![6.0], vec![8.0, f64::INFINITY]];
    assert_eq!(exemplars_by_bucket(&bounds, &exemplars), expected);
}

#[test]
fn many_exemplars_find_their_bucket_among_many_bounds() {
    let bounds: Vec<f64> = (0..20_000).map(f64::from).collect();
    let found = exemplars_by_bucket(&bounds, &vec![1e9; 20_000]);
    assert_eq!(found[20_000].len(), 20_000);
}

#[test]
fn labels_count_each_time_they_are_built() {
    let rules = OtlpConfig::default();
    for (metric, rejected) in [(gauge("x", &[(7, ""); 20]), 11), (classic_histogram(&[1.0; 20], &[]), 2)] {
        let long = vec![attribute("service.name", &"x".repeat(1000))];
        let sent = request(long, vec![metric, gauge("late", &[(7, "")])]);
        let mut out = SeriesCollector::new(&rules, 0, &RequestMemory::default());
        out.built_bytes = out.built_bytes_max - 10_000;
        out.resource(&sent.resource_metrics[0]);
        assert_eq!(out.translation.rejected, rejected);
        assert!(out.room().is_err_and(|reason| reason.to_string().contains("all points and buckets")));
    }
}

#[test]
fn the_labels_that_are_built_are_in_proportion_to_the_request() {
    let rules = OtlpConfig { promotes_scope: true, ..OtlpConfig::default() };
    // An empty label is read for each point, but is in no set to hash.
    let attributes = vec![attribute(&"x".repeat(100_000), "")];
    let mut sent = request(Vec::new(), vec![gauge("x", &[(7, ""); 2000])]);
    let scope = sent.resource_metrics[0].scope_metrics[0].scope.get_or_insert_default();
    scope.name = "scope".to_owned();
    scope.attributes = attributes;
    let translation = translate(&sent, &rules);
    assert!((1000..1300).contains(&translation.rejected), "{}", translation.rejected);
    assert!(translation.reason.is_some_and(|reason| reason.contains("all points and buckets")));
}

#[test]
fn resources_with_the_same_labels_share_their_target_info() {
    let resource = |at: u64| {
        let attributes = vec![attribute("service.name", "shop"), attribute("host.name", "h")];
        let first_ms = at % 600;
        let metric = gauge("x", &[(first_ms, ""), (first_ms + 15_000_000, "")]);
        request(attributes, vec![metric]).resource_metrics
    };
    let sent = ExportMetricsServiceRequest { resource_metrics: (0..700).flat_map(resource).collect() };
    let translation = translate(&sent, &OtlpConfig::default());
    let times = translation.request.series[1].samples.iter().map(|(time_ms, _)| time_ms.0);
    let expected = (0..=100_i64).flat_map(|step| (0..600).map(move |at| step * TARGET_INFO_STEP_MS + at));
    assert!(times.eq(expected));
}

#[test]
fn target_info_comes_last_and_is_no_point_of_the_sender() {
    let resource = |host: &str, metric| {
        let attributes = vec![attribute("service.name", "shop"), attribute("host.name", host)];
        request(attributes, vec![metric]).resource_metrics.remove(0)
    };
    let resource_metrics =
        vec![resource("a", gauge("x", &[(7, ""), (8, "")])), resource("b", classic_histogram(&[], &[]))];
    let translation = translate(&ExportMetricsServiceRequest { resource_metrics }, &OtlpConfig::default());
    let series = translation.request.series.iter();
    let names: Vec<String> =
        series.map(|one| one.labels.decode().unwrap().metric_name().to_owned()).collect();
    assert_eq!(names, ["x", "h_count", "h_bucket", "target_info", "target_info"]);
    assert_eq!(translation.points, 3);
}

#[test]
fn a_stale_point_in_every_request_adds_no_old_target_info() {
    let times = |now_ms| {
        let attributes = vec![attribute("service.name", "shop"), attribute("host.name", "h")];
        let sent = request(attributes, vec![gauge("x", &[(7, ""), (now_ms, "")])]);
        let mut samples = translate(&sent, &OtlpConfig::default()).request.series.remove(1).samples;
        assert_eq!(samples.pop(), Some((TimestampMs(now_ms as i64), 1.0)));
        samples
    };
    assert_eq!(times(30_010_000), times(30_020_000));
}

#[test]
fn a_rejection_names_the_metric_and_sender_of_its_first_point() {
    let resource = |service: &str, metric| {
        let attributes = vec![attribute("service.name", service), attribute("service.instance.id", "a")];
        request(attributes, vec![metric]).resource_metrics.remove(0)
    };
    let mut blank = gauge("blank", &[(7, "")]);
    if let Some(metric::Data::Gauge(gauge)) = &mut blank.data {
        gauge.data_points[0].attributes.push(attribute("", "x"));
    }
    let resource_metrics = vec![
        resource("shop", gauge("x", &[(7, "")])),
        resource("checkout", blank.clone()),
        resource("cart", blank),
    ];
    let translation = translate(&ExportMetricsServiceRequest { resource_metrics }, &OtlpConfig::default());
    let expected = r#"label name is empty: metric "blank", job "checkout", instance "a""#;
    assert_eq!((translation.rejected, translation.reason.as_deref()), (2, Some(expected)));
}

#[test]
fn target_info_counts_towards_the_limits() {
    let rules = OtlpConfig::default();
    let resource = |host: &str| {
        let attributes = vec![attribute("service.name", "shop"), attribute("host.name", host)];
        request(attributes, vec![gauge("x", &[(0, ""), (15_000_000, "")])]).resource_metrics.remove(0)
    };
    let mut many_samples = SeriesCollector::new(&rules, 0, &RequestMemory::default());
    many_samples.target_info_samples = TARGET_INFO_SAMPLES_MAX - 100;
    many_samples.resource(&resource("a"));
    many_samples.resource(&resource("b"));
    let mut long_labels = SeriesCollector::new(&rules, 0, &RequestMemory::default());
    long_labels.label_bytes = LABEL_BYTES_MAX;
    let mut one_point = resource("a");
    one_point.scope_metrics[0].metrics = vec![gauge("x", &[(0, "")])];
    long_labels.resource(&one_point);
    for (out, series, expected) in
        [(many_samples, 2, "samples of target_info"), (long_labels, 1, "labels of all series")]
    {
        assert_eq!((out.translation.request.series.len(), out.translation.rejected), (series, 1));
        assert!(out.translation.reason.is_some_and(|reason| reason.contains(expected)), "{expected}");
    }
}

/// Translates the JSON of a metric `m`; returns its series, and why points were left out.
fn from_json(data: &str) -> (Vec<SeriesWrite>, u64, String) {
    let json =
        format!(r#"{{"resourceMetrics":[{{"scopeMetrics":[{{"metrics":[{{"name":"m",{data}}}]}}]}}]}}"#);
    let request = crate::from_json(json.as_bytes(), &RequestMemory::default()).unwrap();
    let translation = translate(&request, &OtlpConfig::default());
    (translation.request.series, translation.rejected, translation.reason.unwrap_or_default())
}

#[test]
fn what_is_no_number_is_never_stored_as_zero() {
    for data in [
        r#""gauge":{"dataPoints":[{"asDouble":null}]}"#,
        r#""gauge":{"dataPoints":[{"asDouble":"NaN"}]}"#,
        r#""summary":{"dataPoints":[{"sum":null}]}"#,
        r#""histogram":{"aggregationTemporality":2,"dataPoints":[{"sum":null}]}"#,
    ] {
        assert!(from_json(data).0[0].samples[0].1.is_nan(), "{data}");
    }
    let delta =
        |point| format!(r#""sum":{{"aggregationTemporality":1,"isMonotonic":true,"dataPoints":[{point}]}}"#);
    for (data, expected) in [
        (r#""gauge":{"dataPoints":[{"asInt":null}]}"#.to_owned(), "has no value"),
        (r#""gauge":{"dataPoints":[{}]}"#.to_owned(), "has no value"),
        (r#""gauge":{"dataPoints":[{"timeUnixNano":"soon"}]}"#.to_owned(), "malformed points"),
        (delta(r#"{"asDouble":null}"#), "the delta NaN"),
        (delta(r#"{"asInt":-1}"#), "the delta -1"),
    ] {
        let (series, rejected, reason) = from_json(&data);
        assert!(series.is_empty() && rejected == 1 && reason.contains(expected), "{data}: {reason}");
    }
}

#[test]
fn deltas_are_marked_and_always_have_a_start() {
    let point = r#"{"timeUnixNano":"100000000000","count":"1","zeroCount":"1","sum":0,"asInt":"1"}"#;
    for (kind, count) in [("sum", 1), ("histogram", 3), ("exponentialHistogram", 1)] {
        let (series, ..) =
            from_json(&format!(r#""{kind}":{{"aggregationTemporality":1,"dataPoints":[{point}]}}"#));
        assert_eq!(series.len(), count, "{kind}");
        for one in series {
            assert!(one.is_delta && one.starts == [(TimestampMs(100_000), TimestampMs(40_000))], "{one:?}");
            assert!(one.histograms.iter().all(|(_, histogram)| histogram.schema == 8));
        }
    }
}

#[test]
fn the_origin_of_a_delta_has_all_that_its_sender_gave() {
    let origin = |attributes: [&str; 2], scope: &str, state: &str, times_ns: [u64; 2]| {
        let point = NumberDataPoint {
            start_time_unix_nano: times_ns[0],
            time_unix_nano: times_ns[1],
            value: Some(number_data_point::Value::AsInt(1)),
            attributes: vec![attribute("job", state)],
            ..NumberDataPoint::default()
        };
        let sum =
            crate::wire::Sum { data_points: vec![point], aggregation_temporality: 1, is_monotonic: true };
        let metric = Metric { name: "m".into(), data: Some(metric::Data::Sum(sum)), ..Metric::default() };
        let mut sent = request(attributes.map(|key| attribute(key, "shop")).to_vec(), vec![metric]);
        sent.resource_metrics[0].scope_metrics[0].scope.get_or_insert_default().name = scope.to_owned();
        let series = translate(&sent, &OtlpConfig::default()).request.series.remove(0);
        assert_eq!(series.labels.decode().expect("valid").to_string(), r#"m_total{job="shop"}"#);
        assert_eq!(series.origins.len(), 1);
        series.origins[0].1
    };
    let first = origin(["service.name", "pod"], "a", "x", [1, 2]);
    assert_eq!(first, 0xac3c_e0b6_7515_10c5, "a retry after an upgrade must have the same origin");
    assert_eq!(origin(["pod", "service.name"], "a", "x", [1, 2]), first);
    for other in [
        origin(["service.name", "host"], "a", "x", [1, 2]),
        origin(["service.name", "pod"], "b", "x", [1, 2]),
        origin(["service.name", "pod"], "a", "y", [1, 2]),
        origin(["service.name", "pod"], "a", "x", [0, 2]),
        origin(["service.name", "pod"], "a", "x", [1, 3]),
    ] {
        assert_ne!(other, first);
    }
}

/// Returns the origin of a delta with some fields of JSON, which all its series must share.
fn find_origin(kind: &str, fields: &str) -> u64 {
    let (series, _, reason) =
        from_json(&format!(r#""{kind}":{{"aggregationTemporality":1,"dataPoints":[{{{fields}}}]}}"#));
    assert_eq!(reason, "", "{fields}");
    assert!(series.iter().all(|one| one.origins == series[0].origins), "{fields}");
    series[0].origins[0].1
}

#[test]
fn deltas_that_differ_in_any_part_of_their_content_have_different_origins() {
    let exemplars = r#""exemplars":[{"timeUnixNano":7,"traceId":"0a","spanId":"0b"}]"#;
    let exemplar_changes = [(":7", ":8"), ("0a", "0c"), ("0b", "0c")];
    let check = |kind: &str, value: &str, expected: u64, changes: &[(&str, &str)]| {
        let fields = format!("{value},{exemplars}");
        assert_eq!(
            find_origin(kind, &fields),
            expected,
            "a retry after an upgrade must have the same origin"
        );
        for &(old, new) in changes.iter().chain(&exemplar_changes) {
            assert_ne!(find_origin(kind, &fields.replace(old, new)), expected, "{kind}: {old} to {new}");
        }
    };
    check("sum", r#""asInt":1"#, 0x7c26_9b36_a5e6_68b9, &[]);

    let totals = r#""count":2,"sum":4,"min":1,"max":3"#;
    let total_changes = [(r#"sum":4"#, r#"sum":5"#), (r#"min":1"#, r#"min":2"#), (r#"max":3"#, r#"max":2"#)];
    let explicit = format!(r#"{totals},"explicitBounds":[5],"bucketCounts":[2,0]"#);
    let changes = [(":2", ":3"), ("[5]", "[6]"), ("[2,0]", "[1,1]")];
    check("histogram", &explicit, 0xbf70_9a4d_4582_2181, &[total_changes, changes].concat());

    let positive = r#""positive":{"offset":3,"bucketCounts":[1,0]}"#;
    let negative = r#""negative":{"offset":-4,"bucketCounts":[0,1]}"#;
    let exponential = format!(r#"{totals},"scale":1,"zeroThreshold":0.5,{positive},{negative}"#);
    let changes = [
        (r#"scale":1"#, r#"scale":2"#),
        ("0.5", "0.25"),
        ("-4", "-5"),
        ("[1,0]", "[0,1]"),
        ("[0,1]", "[1,0]"),
        ("[1,0]}", r#"[0,0]},"zeroCount":1"#),
    ];
    check(
        "exponentialHistogram",
        &exponential,
        0x8e21_c53e_599d_825a,
        &[&total_changes[..], &changes[..]].concat(),
    );
}

proptest! {
    #[test]
    fn no_bytes_are_too_strange(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        // Field by field, so that more than noise comes through.
        for bytes in [bytes.clone(), [&[0x0a, bytes.len() as u8 & 0x7f][..], &bytes].concat()] {
            if let Ok(request) = crate::from_protobuf(&bytes, &RequestMemory::default()) {
                translate(&request, &OtlpConfig::default());
            }
        }
        drop(crate::from_json(&bytes, &RequestMemory::default()));
    }
}
