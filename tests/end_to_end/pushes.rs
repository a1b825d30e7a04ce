//! What others push, from the programs that push it, and what goes out again: a Prometheus 3 by remote write 2.0, what the
//! SDK of OpenTelemetry exports, batch jobs, an HA pair; federation, remote read and remote write to a Prometheus; samples that stay
//! elsewhere, and what a query leaves behind.

use std::fs;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::routing::post;
use otlp::wire::metric::Data;
use otlp::wire::metrics_service_client::MetricsServiceClient;
use otlp::wire::{Exemplar, ExportMetricsServiceRequest};
use prost::Message as _;
use proto::connect::Connector;
use reqwest::{Client, Method};
use tokio::net::TcpListener;

use crate::differential::prometheus_with;
use crate::harness::{
    ApiClient, LocalCluster, NornProcess, RemoteWriter, ScrapeTarget, free_ports, now_ms, series, until,
};
use crate::real_programs::{RunningProgram, same_samples};

/// What the Python SDK of OpenTelemetry 1.46 exported, with an instrument of each kind; made by `data/opentelemetry_sdk.py`.
const SDK: &[u8] = include_bytes!("data/opentelemetry_sdk.pb");

async fn prometheus_3(config: &str, features: &str, dir: &std::path::Path) -> (RunningProgram, ApiClient) {
    let (guard, address) = prometheus_with(config, features, dir).await;
    (guard, ApiClient::new(&address))
}

async fn none_counted(api: &ApiClient, metric: &str) {
    let counted = api.instant(metric, None).await.expect("it answers");
    assert!(counted.iter().all(|(_, count)| *count == 0.0), "{metric}: {counted:?}");
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn a_real_prometheus_3_writes_by_remote_write_2_0() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    let config = format!(
        "global: {{scrape_interval: 1s, external_labels: {{sender: real}}}}\n\
         remote_write:\n  - url: http://{}/api/v1/write\n    protobuf_message: io.prometheus.write.v2.Request\n    \
         send_exemplars: true\n    send_native_histograms: true\n    queue_config: {{batch_send_deadline: 1s}}\n\
         scrape_configs:\n  - job_name: prometheus\n    static_configs: [{{targets: [OWN_ADDRESS]}}]\n",
        norn.address
    );
    let features = ",native-histograms,metadata-wal-records,exemplar-storage";
    let (_guard, theirs) = prometheus_3(&config, features, dir.path()).await;
    let api = norn.api();
    same_samples(&api, &theirs, "prometheus_remote_storage_samples_total").await;
    until("a native histogram", async || {
        let count = "histogram_count(prometheus_http_request_duration_seconds{sender=\"real\"})";
        api.instant(count, None).await?.into_iter().next().ok_or_else(|| "none yet".to_owned())
    })
    .await;
    let metadata = until("metadata", async || {
        let family = [("metric", "prometheus_http_requests_total")];
        let reported = api.data("/api/v1/metadata", &family).await?;
        reported["prometheus_http_requests_total"].get(0).cloned().ok_or_else(|| "none yet".to_owned())
    })
    .await;
    assert_eq!(metadata["type"], "counter", "{metadata}");
    // A sender counts what the responses' headers do not confirm as failed.
    for kind in ["samples", "histograms"] {
        none_counted(&theirs, &format!("prometheus_remote_storage_{kind}_failed_total")).await;
        none_counted(&theirs, &format!("prometheus_remote_storage_{kind}_retried_total")).await;
    }
}

/// Returns what the SDK exported, as if it had done so now.
pub(crate) fn exported() -> ExportMetricsServiceRequest {
    let mut request = otlp::from_protobuf(SDK, &Default::default()).expect("it is such a message");
    let now_ns = now_ms() as u64 * 1_000_000;
    let metrics = request.resource_metrics.iter_mut().flat_map(|resource| &mut resource.scope_metrics);
    for metric in metrics.flat_map(|scope| &mut scope.metrics) {
        let exemplars = |exemplars: &mut [Exemplar]| {
            exemplars.iter_mut().for_each(|exemplar| exemplar.time_unix_nano = now_ns);
        };
        macro_rules! now {
            ($points:expr) => {
                for point in &mut $points {
                    (point.time_unix_nano, point.start_time_unix_nano) = (now_ns, now_ns - 1_000_000_000);
                    exemplars(&mut point.exemplars);
                }
            };
        }
        match metric.data.as_mut().expect("each has data") {
            Data::Gauge(gauge) => now!(gauge.data_points),
            Data::Sum(sum) => now!(sum.data_points),
            Data::Histogram(histogram) => now!(histogram.data_points),
            Data::ExponentialHistogram(histogram) => now!(histogram.data_points),
            Data::Summary(_) => panic!("the SDK has no summaries"),
        }
    }
    request
}

/// A query, labels of the series that it finds, and the value.
type Expected = (&'static str, &'static [(&'static str, &'static str)], f64);

#[tokio::test]
async fn the_opentelemetry_sdk_makes_the_series_that_it_makes_at_prometheus() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), "otlp: {promote_resource_attributes: [tags]}\n").expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await;
    let request = Client::new().post(format!("http://{}/api/v1/otlp/v1/metrics", norn.address));
    let request = request.header("Content-Type", "application/x-protobuf").body(exported().encode_to_vec());
    let response = request.send().await.expect("it answers");
    let status = response.status().as_u16();
    assert_eq!((status, response.text().await.expect("a body")), (200, String::new()));
    let api = norn.api();
    // Worked out from the source of Prometheus 3.
    let expected: [Expected; 10] = [
        ("cpu_utilization_ratio", &[("state", "idle"), ("key_odd__name", "x")], 0.75),
        ("disk_io_bytes_total", &[], 123_456_789_012.0),
        ("http_requests_total", &[("http_method", "GET"), ("http_status_code", "200")], 3.0),
        ("http_requests_total{http_method=\"POST\"}", &[("http_status_code", "500")], 2.5),
        ("http_server_duration_seconds_bucket{le=\"10\"}", &[("http_route", "/a")], 3.0),
        ("http_server_duration_seconds_count", &[("http_route", "/a")], 5.0),
        ("http_server_duration_seconds_sum", &[("http_route", "/a")], 12087.31),
        ("queue_length", &[], 3.0),
        ("target_info", &[("host_cores", "4"), ("k8s_pod_name", "shop-abc")], 1.0),
        ("histogram_count(payload_size_bytes)", &[], 7.0),
    ];
    for (query, labels, value) in expected {
        let found = api.instant(query, None).await.expect("it answers");
        let of_all = [("instance", "shop-1"), ("job", "demo/shop")];
        let is_it = |(has, is): &&(std::collections::BTreeMap<String, String>, f64)| {
            let all = labels
                .iter()
                .chain(&of_all)
                .all(|(name, value)| has.get(*name).is_some_and(|has| has == value));
            all && (is - value).abs() < 1e-6
        };
        assert!(found.iter().any(|found| is_it(&found)), "{query}: {found:?}");
    }
    let promoted = api.instant("queue_length{tags='[\"a\",\"b\"]'}", None).await.expect("it answers");
    assert_eq!(promoted.len(), 1);
}

/// Sends a batch job's metrics, or deletes them, and returns status and text.
async fn job(address: &str, method: Method, path: &str, body: &'static str) -> Result<(u16, String), String> {
    let response = Client::new().request(method, format!("http://{address}{path}")).body(body).send().await;
    let response = response.map_err(|error| format!("{error:?}"))?;
    Ok((response.status().as_u16(), response.text().await.map_err(|error| format!("{error:?}"))?))
}

#[tokio::test]
async fn what_jobs_push_survives_the_node_and_ends_when_deleted() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), "global: {scrape_interval: 1s}\n").expect("a file");
    let mut cluster = LocalCluster::start(dir.path(), &["--config.file=norn.yml".to_owned()]).await;
    let path = "/metrics/job/backup/instance/db";
    let address = cluster.node("ingester-0").http.clone();
    let pushed =
        job(&address, Method::PUT, path, "# TYPE backup_bytes gauge\nbackup_bytes{disk=\"a\"} 5\n").await;
    assert_eq!(pushed, Ok((200, String::new())));
    let api = cluster.api().retrying_elections();
    let stored = async |at_least_ms: i64| {
        until("the job's metric", async || {
            let query = "timestamp(backup_bytes{job=\"backup\",instance=\"db\",disk=\"a\"})";
            let found = api.instant(query, None).await?;
            let last = found.first().map_or(0.0, |(_, seconds)| *seconds);
            if last * 1000.0 >= at_least_ms as f64 { Ok(()) } else { Err(format!("last stored at {last}")) }
        })
        .await;
    };
    stored(1).await;
    // Whoever led the control group stored it; another one goes on.
    let leader = cluster.control_leader("ingester-1").await;
    cluster.kill(&leader).await;
    stored(now_ms() + 2000).await;
    let other = if leader == "ingester-2" { "ingester-1" } else { "ingester-2" };
    let address = cluster.node(other).http.clone();
    let deleted = job(&address, Method::DELETE, path, "").await;
    assert_eq!(deleted, Ok((202, String::new())));
    until("the end of the series", async || {
        let found = api.instant("backup_bytes", None).await?;
        if found.is_empty() { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    // The exporters of OpenTelemetry by gRPC are taken by any ingester as well.
    let channel = Connector::default().channel(&cluster.node(other).grpc).expect("an address");
    let response = MetricsServiceClient::new(channel).export(exported()).await.expect("it answers");
    assert_eq!(response.into_inner().partial_success, None);
    let found = api.instant("http_requests_total{job=\"demo/shop\"}", None).await.expect("an answer");
    assert_eq!(found.len(), 2, "{found:?}");
}

#[tokio::test]
async fn one_of_an_ha_pair_is_stored_until_it_is_silent() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    let start_ms = now_ms();
    let write = async |address: &str, replica: &str, value: f64| {
        let labels = [("__replica__", replica), ("cluster", "x")];
        RemoteWriter::new(address)
            .write(&[series("paired", &labels, vec![(start_ms + value as i64, value)])])
            .await
    };
    for (replica, value) in [("a", 1.0), ("b", 2.0), ("a", 3.0)] {
        assert_eq!(
            write(&norn.address, replica, value).await,
            Ok(()),
            "the other one is not told of a failure"
        );
    }
    norn.kill();
    let port = norn.address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
    let norn = NornProcess::standalone(dir.path(), port, &[]).await;
    assert_eq!(write(&norn.address, "b", 4.0).await, Ok(()), "the election is remembered");
    let found = norn.api().raw("paired[1m]", now_ms() + 1000).await.expect("an answer");
    let [(labels, samples)] = &*found else { panic!("{found:?}") };
    assert_eq!(labels.keys().collect::<Vec<_>>(), ["__name__", "cluster"]);
    assert_eq!(samples.iter().map(|(_, value)| *value).collect::<Vec<_>>(), [1.0, 3.0]);
    until("the other replica's turn", async || {
        // With an old sample that would look like a counter reset.
        let samples = vec![(start_ms + 2, 0.0), (now_ms(), 5.0)];
        let written = [series("paired", &[("__replica__", "b"), ("cluster", "x")], samples)];
        RemoteWriter::new(&norn.address).write(&written).await?;
        let found = norn.api().raw("paired[2m]", now_ms() + 1000).await?;
        let last = found.first().and_then(|(_, samples)| samples.last().copied());
        if last.is_some_and(|(_, value)| value == 5.0) { Ok(()) } else { Err(format!("{last:?}")) }
    })
    .await;
    let resets = norn.api().instant("resets(paired[10m])", None).await.expect("an answer");
    assert_eq!(resets[0].1, 0.0);
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn a_real_prometheus_3_is_written_to_and_federates_and_reads() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = ScrapeTarget::start("# TYPE level gauge\nlevel{depth=\"1\"} 4\n").await;
    let port = free_ports(1);
    let config = format!(
        "global: {{scrape_interval: 1s}}\nscrape_configs:\n  - job_name: federated\n    honor_labels: true\n    \
         metrics_path: /federate\n    params: {{'match[]': ['{{job=\"t\"}}']}}\n    \
         static_configs: [{{targets: ['127.0.0.1:{port}']}}]\n    metric_relabel_configs:\n      \
         - {{target_label: way, replacement: federated}}\n\
         remote_read: [{{url: 'http://127.0.0.1:{port}/api/v1/read', read_recent: true}}]\n"
    );
    let (_guard, theirs) = prometheus_3(&config, "", dir.path()).await;
    let sent_by = |message: &str, way: &str| {
        format!(
            "  - url: http://{}/api/v1/write\n    protobuf_message: {message}\n    queue_config: {{batch_send_deadline: 1s}}\n    \
             write_relabel_configs: [{{target_label: way, replacement: {way}}}]\n",
            theirs.address()
        )
    };
    let config = format!(
        "global: {{scrape_interval: 1s, external_labels: {{site: here}}}}\nscrape_configs:\n  - job_name: t\n    \
         static_configs: [{{targets: ['{}']}}]\nremote_write:\n{}{}",
        target.address,
        sent_by("prometheus.WriteRequest", "first"),
        sent_by("io.prometheus.write.v2.Request", "second"),
    );
    fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let norn = NornProcess::standalone(dir.path(), port, &["--config.file=norn.yml"]).await;
    let instance = target.address.as_str();
    for way in ["first", "second", "federated", ""] {
        // Without a way it is what Norn answers by remote read.
        until(&format!("samples that came {way:?}"), async || {
            let query =
                format!("count_over_time(level{{way=\"{way}\",site=\"here\",instance=\"{instance}\"}}[1m])");
            let found = theirs.instant(&query, None).await?;
            let count = found.first().map_or(0.0, |(_, count)| *count);
            if count >= 3.0 { Ok(()) } else { Err(format!("{found:?}\n{}", norn.log_text())) }
        })
        .await;
    }
    let page = norn.api().get("/metrics").await.expect("it answers").1;
    let sent = page
        .lines()
        .find(|line| line.starts_with("prometheus_remote_storage_samples_total{remote_name=\"http://"));
    assert!(sent.is_some_and(|line| !line.ends_with(" 0")), "{page}");
}

#[tokio::test]
async fn receivers_follow_a_reload() {
    let dir = tempfile::tempdir().expect("a directory");
    let other = tempfile::tempdir().expect("a directory");
    let target = ScrapeTarget::start("# TYPE level gauge\nlevel 4\n").await;
    let receiver = NornProcess::standalone(other.path(), free_ports(1), &[]).await;
    let write_config = |more: &str| {
        let jobs = format!(
            "scrape_configs:\n  - job_name: t\n    static_configs: [{{targets: ['{}']}}]\n",
            target.address
        );
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [r.yml]\n{jobs}{more}"
        );
        fs::write(dir.path().join("norn.yml"), config).expect("a file");
    };
    write_config("");
    fs::write(dir.path().join("r.yml"), "groups: [{name: g, rules: [{record: recorded, expr: level * 2}]}]")
        .expect("a file");
    let flags = ["--config.file=norn.yml", "--web.enable-lifecycle"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    for way in ["first", "second"] {
        write_config(&format!(
            "remote_write:\n  - url: http://{}/api/v1/write\n    queue_config: {{batch_send_deadline: 1s}}\n    \
             write_relabel_configs: [{{target_label: way, replacement: {way}}}]\n",
            receiver.address
        ));
        let (status, text) = norn.api().post("/-/reload", &[]).await.expect("it answers");
        assert_eq!((status, text.as_str()), (200, ""));
        until("samples at the receiver", async || {
            // What is scraped, and what a rule makes of it.
            let query = format!("{{way=\"{way}\",__name__=~\"level|recorded\"}}");
            let count = receiver.api().instant(&query, None).await?.len();
            if count == 2 { Ok(()) } else { Err(format!("{count} of 2 series")) }
        })
        .await;
    }
}

/// Starts a collector that keeps the bodies of all requests, and returns its address.
async fn collector(bodies: Arc<Mutex<Vec<u8>>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let keep = move |body: Bytes| {
        bodies.lock().expect("no panic under it").extend_from_slice(&body);
        async {}
    };
    let router = Router::new().route("/v1/traces", post(keep));
    tokio::spawn(async move { axum::serve(listener, router).await.expect("it serves") });
    address
}

#[tokio::test]
async fn a_query_reads_elsewhere_and_is_traced_and_written_down() {
    let dir = tempfile::tempdir().expect("a directory");
    let other = tempfile::tempdir().expect("a directory");
    let source = NornProcess::standalone(other.path(), free_ports(1), &[]).await;
    let written = [series("old", &[("site", "there")], vec![(now_ms(), 7.0)])];
    assert_eq!(RemoteWriter::new(&source.address).write(&written).await, Ok(()));
    let spans = Arc::new(Mutex::new(Vec::new()));
    let config = format!(
        "global: {{query_log_file: queries.log}}\n\
         remote_read: [{{url: 'http://{}/api/v1/read', read_recent: true}}]\n\
         tracing: {{client_type: http, endpoint: '{}', insecure: true, sampling_fraction: 1}}\n",
        source.address,
        collector(Arc::clone(&spans)).await
    );
    fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await;
    let found = norn.api().instant("old * 2", None).await.expect("an answer");
    let [(labels, value)] = &*found else { panic!("{found:?}") };
    assert_eq!((labels["site"].as_str(), *value), ("there", 14.0));
    until("the line of the query", async || {
        let log = fs::read_to_string(dir.path().join("queries.log")).map_err(|error| error.to_string())?;
        let line = log.lines().find(|line| line.contains("old * 2")).ok_or_else(|| log.clone())?;
        if line.contains("\"clientIP\":\"127.0.0.1\"") { Ok(()) } else { Err(line.to_owned()) }
    })
    .await;
    for name in ["GET /api/v1/query", "Remote Read", "service.name"] {
        until(name, async || {
            let bodies = spans.lock().expect("no panic under it");
            let is_there = bodies.windows(name.len()).any(|part| part == name.as_bytes());
            if is_there { Ok(()) } else { Err(format!("{} bytes without it", bodies.len())) }
        })
        .await;
    }
}
