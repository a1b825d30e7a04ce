//! The push protocols against an appender in memory: bytes of the wire in, samples and statuses out.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use axum::body::Body;
use config::norn::HaPairLabels;
use http::{Request, header};
use model::pushed::{GroupLabels, OtherFamilies, PushedFamily, PushedGroup};
use model::{ErrorKind, LabelSet, TimeRange, TimeRanges, TimestampMs};
use storage::{AppendOutcome, Appender, SampleRefusal, StorageError, WriteRequest};
use tower::ServiceExt;

use crate::{
    HaPairs, HaSender, HaVerdict, Intake, OtlpReceiver, Protocol, PushObserver, PushOutcome, PushRefusal,
    PushedGroups,
};

/// Stores the writes that it receives, and returns a configured response.
#[derive(Default)]
struct Kept {
    requests: Mutex<Vec<WriteRequest>>,
    outcome: AppendOutcome,
    error: Option<ErrorKind>,
}

/// Observer that ignores everything.
struct Silent;

impl PushObserver for Silent {
    fn count_push(&self, _: Protocol, _: &PushOutcome) {}

    fn count_loss(&self, _: Protocol, _: &PushRefusal) {}
}

/// Elects the replica `a` of every pair, and has no room for the cluster `surplus`.
struct OnlyA;

#[async_trait]
impl HaPairs for OnlyA {
    fn labels(&self) -> Arc<HaPairLabels> {
        Arc::default()
    }

    fn shards_decide(&self) -> bool {
        true
    }

    async fn hear(
        &self,
        _: &access::Caller,
        sender: HaSender<'_>,
        _: TimeRange,
    ) -> Result<HaVerdict, StorageError> {
        if sender.pair.cluster() == "surplus" {
            return Err(StorageError::new(ErrorKind::Invalid, "too many pairs"));
        }
        let mut stored = TimeRanges::default();
        if sender.replica == "a" {
            stored.insert(TimeRange::ALL);
        }
        Ok(HaVerdict { elected: "a".to_owned(), stored, failover_ms: None })
    }
}

/// Keeps one group.
#[derive(Default)]
struct OneGroup(Mutex<Option<PushedGroup>>);

#[async_trait]
impl PushedGroups for OneGroup {
    async fn groups(&self) -> Result<Vec<Arc<PushedGroup>>, StorageError> {
        Ok(self.0.lock().expect("no panic").iter().cloned().map(Arc::new).collect())
    }

    async fn push(
        &self,
        labels: GroupLabels,
        families: BTreeMap<String, PushedFamily>,
        _: OtherFamilies,
    ) -> Result<(), StorageError> {
        *self.0.lock().expect("no panic") =
            Some(PushedGroup { labels, families, pushed_ms: TimestampMs(1), failed_ms: TimestampMs(0) });
        Ok(())
    }

    async fn note_failure(&self, labels: GroupLabels) -> Result<(), StorageError> {
        *self.0.lock().expect("no panic") =
            Some(PushedGroup { labels, failed_ms: TimestampMs(2), ..PushedGroup::default() });
        Ok(())
    }

    async fn delete(&self, labels: GroupLabels) -> Result<(), StorageError> {
        self.0.lock().expect("no panic").take_if(|group| group.labels == labels);
        Ok(())
    }
}

/// Returns all routes over an appender.
fn routes(kept: &Arc<Kept>, groups: &Arc<OneGroup>) -> axum::Router {
    let intake = Intake::new(Arc::clone(kept) as Arc<dyn Appender>, Arc::new(OnlyA), Arc::new(Silent), None);
    let otlp = OtlpReceiver::new(Arc::clone(&intake), config::OtlpConfig::default());
    crate::push_routes(&intake, &otlp, Arc::clone(groups) as Arc<dyn PushedGroups>).into_router()
}

#[async_trait]
impl Appender for Kept {
    async fn append(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        self.requests.lock().expect("no test panics under this lock").push(request);
        self.error.map_or_else(
            || Ok(self.outcome.clone()),
            |kind| Err(StorageError::new(kind, "shard 2 has no leader")),
        )
    }
}

/// `up{job="a"} 1.5 @ 7` as a snappy-compressed request.
fn body() -> Vec<u8> {
    let mut message =
        b"\x0a\x28\x0a\x0e\x0a\x08__name__\x12\x02up\x0a\x08\x0a\x03job\x12\x01a\x12\x0b\x09".to_vec();
    message.extend_from_slice(&1.5f64.to_le_bytes());
    message.extend_from_slice(b"\x10\x07");
    message[1] = (message.len() - 2) as u8;
    snap::raw::Encoder::new().compress_vec(&message).expect("the message is small")
}

async fn post(kept: &Arc<Kept>, headers: &[(&str, &str)], body: Vec<u8>) -> (u16, http::HeaderMap, String) {
    ask(routes(kept, &Arc::default()), "POST", "/api/v1/write", headers, body).await
}

async fn ask(
    router: axum::Router,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> (u16, http::HeaderMap, String) {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let response = router
        .oneshot(request.body(Body::from(body)).expect("a sound request"))
        .await
        .expect("routers do not fail");
    let (parts, body) = response.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.expect("the body is in memory");
    (parts.status.as_u16(), parts.headers, String::from_utf8(body.to_vec()).expect("answers are text"))
}

#[tokio::test]
async fn samples_arrive_and_nothing_is_said() {
    for headers in [
        &[][..],
        &[("content-type", "application/x-protobuf"), ("content-encoding", "snappy")],
        &[("content-type", "application/x-protobuf;proto=prometheus.WriteRequest")],
    ] {
        let kept = Arc::<Kept>::default();
        let (status, _, text) = post(&kept, headers, body()).await;
        assert_eq!((status, text.as_str()), (204, ""));
        let requests = kept.requests.lock().expect("no panic");
        let labels = requests[0].series[0].labels.decode().unwrap();
        assert_eq!(labels, LabelSet::from_pairs([("__name__", "up"), ("job", "a")]));
        assert_eq!(requests[0].series[0].samples, [(TimestampMs(7), 1.5)]);
    }
}

#[tokio::test]
async fn other_formats_are_refused_by_name() {
    for (name, value, reason) in [
        (
            "content-type",
            "application/json",
            "expected application/x-protobuf as the first (media) part, got application/json content-type\n",
        ),
        (
            "content-type",
            "application/x-protobuf;proto=x",
            "unknown remote write protobuf message x, supported: prometheus.WriteRequest, io.prometheus.write.v2.Request\n",
        ),
        (
            "content-encoding",
            "gzip",
            "gzip encoding (compression) is not accepted by this server; only snappy is acceptable\n",
        ),
    ] {
        let (status, _, text) = post(&Arc::default(), &[(name, value)], body()).await;
        assert_eq!((status, text.as_str()), (415, reason));
    }
    let (status, _, text) = post(&Arc::default(), &[], b"{\"not\": \"snappy\"}".to_vec()).await;
    assert_eq!(status, 400);
    assert!(text.starts_with("snappy: corrupt input: "), "{text}");
}

#[tokio::test]
async fn refused_samples_are_told_and_unsent_ones_asked_again() {
    let outcome = AppendOutcome {
        accepted: 1,
        duplicate: 3,
        out_of_order: 2,
        examples: vec![(SampleRefusal::OutOfOrder, "out of order sample: series up, timestamp 7".into())],
        ..AppendOutcome::default()
    };
    let (status, _, text) = post(&Arc::new(Kept { outcome, ..Kept::default() }), &[], body()).await;
    assert_eq!(status, 400);
    assert_eq!(text, "out of order sample: series up, timestamp 7; samples refused: 2 out of order\n");
    let outcome = AppendOutcome { duplicate: 1, ..AppendOutcome::default() };
    assert_eq!(post(&Arc::new(Kept { outcome, ..Kept::default() }), &[], body()).await.0, 204);
    for (kind, status) in [
        (ErrorKind::Unavailable, 503),
        (ErrorKind::Timeout, 503),
        (ErrorKind::LimitExceeded, 503),
        (ErrorKind::Internal, 500),
    ] {
        let kept = Kept { error: Some(kind), ..Kept::default() };
        let (actual, headers, text) = post(&Arc::new(kept), &[], body()).await;
        assert_eq!((actual, text.as_str()), (status, "shard 2 has no leader\n"));
        assert_eq!(headers.contains_key(header::RETRY_AFTER), status == 503);
    }
}

const V2: &[(&str, &str)] = &[
    ("content-type", "application/x-protobuf;proto=io.prometheus.write.v2.Request"),
    ("content-encoding", "snappy"),
    ("x-prometheus-remote-write-version", "2.0.0"),
];

/// A 2.0 request: `up 1.5 @ 7` and a native histogram `up{a="b"}` without observations at the same time.
fn body_of_v2() -> Vec<u8> {
    let mut message = Vec::new();
    for symbol in ["", "__name__", "up", "a", "b"] {
        message.extend([0x22, symbol.len() as u8]);
        message.extend(symbol.as_bytes());
    }
    message.extend(b"\x2a\x11\x0a\x02\x01\x02\x12\x0b\x09");
    message.extend(1.5f64.to_le_bytes());
    message.extend(b"\x10\x07");
    message.extend(b"\x2a\x0c\x0a\x04\x01\x02\x03\x04\x1a\x04\x08\x00\x78\x07");
    snap::raw::Encoder::new().compress_vec(&message).expect("the message is small")
}

fn written(headers: &http::HeaderMap) -> [Option<&str>; 3] {
    ["samples", "histograms", "exemplars"].map(|kind| {
        let value = headers.get(format!("x-prometheus-remote-write-{kind}-written"));
        value.map(|value| value.to_str().expect("a number"))
    })
}

#[tokio::test]
async fn answers_to_2_0_say_how_much_was_written() {
    let outcome = AppendOutcome { accepted: 1, ..AppendOutcome::default() };
    let kept = Arc::new(Kept { outcome, ..Kept::default() });
    let (status, headers, text) = post(&kept, V2, body_of_v2()).await;
    assert_eq!((status, text.as_str()), (204, ""));
    assert_eq!(written(&headers), [Some("1"), Some("1"), Some("0")]);
    let labels: Vec<LabelSet> = kept
        .requests
        .lock()
        .unwrap()
        .iter()
        .map(|request| request.series[0].labels.decode().unwrap())
        .collect();
    assert_eq!(
        labels,
        [LabelSet::from_pairs([("__name__", "up")]), LabelSet::from_pairs([("__name__", "up"), ("a", "b")])]
    );
    let (status, headers, _) = post(&kept, V2, b"no snappy".to_vec()).await;
    assert_eq!((status, written(&headers)), (400, [Some("0"); 3]));
    let error = Kept { error: Some(ErrorKind::Unavailable), ..Kept::default() };
    let (status, headers, _) = post(&Arc::new(error), V2, body_of_v2()).await;
    assert_eq!((status, written(&headers)), (503, [Some("0"); 3]));
    assert!(headers.contains_key(header::RETRY_AFTER));
}

#[tokio::test]
async fn metadata_is_stored_once() {
    // `TYPE up gauge`, in a request of version 1.0 without series.
    let body =
        snap::raw::Encoder::new().compress_vec(b"\x1a\x06\x08\x02\x12\x02up").expect("the message is small");
    let kept = Arc::<Kept>::default();
    let router = routes(&kept, &Arc::default());
    for _ in 0..3 {
        let (status, _, _) = ask(router.clone(), "POST", "/api/v1/write", &[], body.clone()).await;
        assert_eq!(status, 204);
    }
    let requests = kept.requests.lock().expect("no panic");
    assert_eq!(requests.len(), 1);
    assert_eq!(requests[0].metadata[0].family, "up");
}

/// `up{__replica__=..., cluster="x"} 1.5 @ 7` of version 2.0.
fn body_of_replica(replica: &str) -> Vec<u8> {
    let mut message = Vec::new();
    for symbol in ["", "__name__", "up", "__replica__", replica, "cluster", "x"] {
        message.extend([0x22, symbol.len() as u8]);
        message.extend(symbol.as_bytes());
    }
    message.extend(b"\x2a\x15\x0a\x06\x01\x02\x03\x04\x05\x06\x12\x0b\x09");
    message.extend(1.5f64.to_le_bytes());
    message.extend(b"\x10\x07");
    snap::raw::Encoder::new().compress_vec(&message).expect("the message is small")
}

#[tokio::test]
async fn one_replica_of_a_pair_is_listened_to() {
    let outcome = AppendOutcome { accepted: 1, ..AppendOutcome::default() };
    let kept = Arc::new(Kept { outcome, ..Kept::default() });
    let (status, headers, text) = post(&kept, V2, body_of_replica("b")).await;
    assert_eq!((status, written(&headers)), (202, [Some("1"), Some("0"), Some("0")]));
    assert_eq!(text, "replicas did not match, rejecting sample: replica=b, elected=a\n");
    let of_standby = kept.requests.lock().expect("no panic").remove(0).series.remove(0);
    assert!(of_standby.replica.is_some_and(|replica| replica.elected.is_empty()));
    let (status, headers, _) = post(&kept, V2, body_of_replica("a")).await;
    assert_eq!((status, written(&headers)), (204, [Some("1"), Some("0"), Some("0")]));
    let requests = kept.requests.lock().expect("no panic");
    let labels = requests[0].series[0].labels.decode().unwrap();
    assert_eq!(labels, LabelSet::from_pairs([("__name__", "up"), ("cluster", "x")]));
    assert_eq!(requests[0].series[0].replica, None);
}

#[tokio::test]
async fn a_pair_without_room_loses_only_its_own_series() {
    let field = |bytes: &[u8]| [&[0x0a, bytes.len() as u8], bytes].concat();
    let label = |name: &str, value: &str| {
        field(&[field(name.as_bytes()), vec![0x12, value.len() as u8], value.into()].concat())
    };
    let series = |cluster: &str| {
        let labels = [label("__name__", "up"), label("__replica__", "a"), label("cluster", cluster)];
        field(&[labels.concat(), b"\x12\x02\x10\x07".to_vec()].concat())
    };
    let body = snap::raw::Encoder::new().compress_vec(&[series("surplus"), series("x")].concat()).unwrap();
    let kept = Arc::<Kept>::default();
    let (status, _, text) = post(&kept, &[], body).await;
    assert_eq!((status, text.as_str()), (400, "HA pair \"surplus\" is refused: too many pairs\n"));
    let stored = kept.requests.lock().expect("no panic").remove(0).series;
    let stored: Vec<String> = stored.iter().map(|one| one.labels.decode().unwrap().to_string()).collect();
    assert_eq!(stored, ["up{cluster=\"x\"}"]);
}

#[tokio::test]
async fn metrics_of_opentelemetry_come_as_json_too() {
    let body = |temporality: u8| {
        format!(
            r#"{{"resourceMetrics":[{{"resource":{{"attributes":[{{"key":"service.name","value":{{"stringValue":"shop"}}}}]}},
            "scopeMetrics":[{{"metrics":[{{"name":"orders","unit":"1","sum":{{"aggregationTemporality":{temporality},
            "isMonotonic":true,"dataPoints":[{{"asInt":"3","timeUnixNano":"7000000","startTimeUnixNano":"2000000",
            "attributes":[{{"key":"pay.by","value":{{"stringValue":"card"}}}}]}}]}}}}]}}]}}]}}"#
        )
    };
    let path = "/api/v1/otlp/v1/metrics";
    let json = &[("content-type", "application/json; charset=utf-8")];
    let kept = Arc::<Kept>::default();
    let router = routes(&kept, &Arc::default());
    let (status, headers, text) = ask(router.clone(), "POST", path, json, body(2).into()).await;
    assert_eq!((status, text.as_str()), (200, "{}"));
    assert_eq!(headers["content-type"], "application/json");
    let series = kept.requests.lock().expect("no panic").remove(0).series.remove(0);
    let expected = LabelSet::from_pairs([("__name__", "orders_total"), ("job", "shop"), ("pay_by", "card")]);
    assert_eq!(
        (series.labels.decode().unwrap(), &*series.samples, &*series.starts),
        (expected, &[(TimestampMs(7), 3.0)][..], &[(TimestampMs(7), TimestampMs(2))][..])
    );
    let (status, _, text) = ask(router.clone(), "POST", path, json, body(1).into()).await;
    assert_eq!((status, text.as_str()), (200, "{}"));
    assert!(kept.requests.lock().expect("no panic").remove(0).series[0].is_delta);
    let (status, _, text) = ask(router.clone(), "POST", path, &[], Vec::new()).await;
    assert_eq!(status, 415);
    assert_eq!(text, "unsupported content type: , supported: [application/json, application/x-protobuf]\n");
    let (status, _, text) = ask(router, "POST", path, json, b"{".to_vec()).await;
    assert_eq!(status, 400);
    assert!(
        text.starts_with(r#"{"code":3,"message":"not a JSON of ExportMetricsServiceRequest: "#),
        "{text}"
    );
}

#[tokio::test]
async fn no_more_points_are_rejected_than_were_sent() {
    let body = r#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"name":"wait",
        "histogram":{"aggregationTemporality":2,"dataPoints":[{"sum":0}]}}]}]}]}"#;
    let outcome = AppendOutcome { too_old: 3, ..AppendOutcome::default() };
    let router = routes(&Arc::new(Kept { outcome, ..Kept::default() }), &Arc::default());
    let headers = [("content-type", "application/json")];
    let (status, _, text) = ask(router, "POST", "/v1/metrics", &headers, body.into()).await;
    assert!(status == 200 && text.contains(r#""rejectedDataPoints":"1""#), "{status} {text}");
}

#[tokio::test]
async fn the_paths_of_other_systems_are_served_and_otlp_may_be_deflated() {
    let kept = Arc::<Kept>::default();
    let router = routes(&kept, &Arc::default());
    for path in ["/api/v1/push", "/api/v1/receive"] {
        assert_eq!(ask(router.clone(), "POST", path, &[], body()).await.0, 204, "{path}");
    }
    let json = br#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"name":"up","gauge":{"dataPoints":[{"asDouble":1.5}]}}]}]}]}"#;
    let mut deflated = Vec::new();
    let mut encoder = flate2::read::ZlibEncoder::new(&json[..], flate2::Compression::fast());
    std::io::copy(&mut encoder, &mut deflated).expect("memory takes it");
    let headers = [("content-type", "application/json"), ("content-encoding", "deflate")];
    for path in ["/v1/metrics", "/otlp/v1/metrics"] {
        assert_eq!(ask(router.clone(), "POST", path, &headers, deflated.clone()).await.0, 200, "{path}");
    }
    let requests = kept.requests.lock().expect("no panic");
    assert_eq!(requests.iter().map(|request| request.series[0].samples[0].1).collect::<Vec<_>>(), [1.5; 4]);
}

#[tokio::test(start_paused = true)]
async fn bodies_that_trickle_keep_nobody_waiting() {
    let kept = Arc::<Kept>::default();
    let router = routes(&kept, &Arc::default());
    for (path, content_type) in
        [("/api/v1/write", "application/x-protobuf"), ("/api/v1/otlp/v1/metrics", "application/json")]
    {
        // More than are decoded at a time.
        let slow = (0..200).map(|_| {
            let drops = futures::stream::unfold((), async |()| {
                tokio::time::sleep(std::time::Duration::from_secs(5)).await;
                Some((Ok::<_, std::io::Error>(" "), ()))
            });
            let request = Request::post(path).header("content-type", content_type);
            router.clone().oneshot(request.body(Body::from_stream(drops)).expect("a sound request"))
        });
        let slow = futures::future::join_all(slow);
        let began = tokio::time::Instant::now();
        let good =
            async { (ask(router.clone(), "POST", "/api/v1/write", &[], body()).await.0, began.elapsed()) };
        let (slow, good) = futures::join!(slow, good);
        assert_eq!(good, (204, std::time::Duration::ZERO), "{path}");
        for response in slow {
            assert_eq!(response.expect("routers do not fail").status().as_u16(), 503, "{path}");
        }
    }
}

#[tokio::test]
async fn exporters_send_again_only_what_may_be_stored_later() {
    let path = "/api/v1/otlp/v1/metrics";
    let protobuf = &[("content-type", "application/x-protobuf")];
    // The gauge `a` with the point 1.5 at 7 ms.
    let point = b"\x19\xc0\xcf\x6a\0\0\0\0\0\x21\0\0\0\0\0\0\xf8\x3f";
    let wrap = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8], bytes].concat();
    let metric = [wrap(1, b"a"), wrap(5, &wrap(1, point))].concat();
    let body = wrap(1, &wrap(2, &wrap(2, &metric)));
    for (kind, status, is_retried, code) in [
        (ErrorKind::Unavailable, 503, true, 14),
        (ErrorKind::Timeout, 503, true, 14),
        (ErrorKind::LimitExceeded, 503, true, 14),
        // The process stops.
        (ErrorKind::Cancelled, 503, true, 14),
        (ErrorKind::Internal, 500, false, 13),
        (ErrorKind::Corrupt, 500, false, 13),
    ] {
        let kept = Arc::new(Kept { error: Some(kind), ..Kept::default() });
        let response = ask(routes(&kept, &Arc::default()), "POST", path, protobuf, body.clone()).await;
        assert_eq!(
            (response.0, response.1.contains_key(header::RETRY_AFTER)),
            (status, is_retried),
            "{kind:?}"
        );
        assert!(response.2.as_bytes().starts_with(&[0x08, code, 0x12]), "{kind:?}: {:?}", response.2);
    }
}

#[tokio::test]
async fn groups_are_pushed_shown_and_deleted() {
    let groups = Arc::<OneGroup>::default();
    let router = routes(&Arc::default(), &groups);
    let path = "/metrics/job/backup/instance/db";
    let send = async |method, body: &[u8]| {
        let (status, _, text) = ask(router.clone(), method, path, &[], body.to_vec()).await;
        (status, text)
    };
    assert_eq!(send("PUT", b"# TYPE done gauge\ndone 1\n").await, (200, String::new()));
    let (status, _, text) = ask(router.clone(), "GET", "/api/v1/metrics", &[], Vec::new()).await;
    let displayed: serde_json::Value = serde_json::from_str(&text).expect("it is JSON");
    assert_eq!((status, &displayed["data"][0]["done"]["metrics"][0]["value"]), (200, &"1".into()));
    let (status, text) = send("POST", b"done 1 7\n").await;
    let reason = "pushed metrics are invalid or inconsistent with existing metrics: pushed metrics must not have timestamps\n";
    assert_eq!((status, text.as_str()), (400, reason));
    assert_eq!(groups.groups().await.expect("they are here")[0].failed_ms, TimestampMs(2));
    assert_eq!(send("POST", b"done one\n").await.0, 400);
    assert_eq!(send("DELETE", b"").await, (202, String::new()));
    assert!(groups.groups().await.expect("they are here").is_empty());
    assert_eq!(ask(router, "PUT", "/metrics/other", &[], Vec::new()).await.0, 404);
}
