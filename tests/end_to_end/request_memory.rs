//! Many requests at once: those that need much memory are asked to come again, and small ones go on.

use std::fs;
use std::io::Write as _;

use otlp::wire::metrics_service_client::MetricsServiceClient;
use otlp::wire::{ExportMetricsServiceRequest, ResourceMetrics};
use prost::Message as _;
use proto::connect::Connector;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tonic::Code;
use tonic::codec::CompressionEncoding;

use crate::harness::{ApiClient, LocalCluster, NornProcess, RemoteWriter, free_ports, now_ms, series, until};

const POOL_BYTES: usize = 1_000_000;
const FLAG: &str = "--web.max-request-memory-bytes";

/// Begins a push, sends this much of it, and never ends it.
async fn stalled_push(address: &str, bytes: usize) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let head = "POST /api/v1/write HTTP/1.1\r\nHost: norn\r\nContent-Length: 33000000\r\n\r\n";
    stream.write_all(&[head.as_bytes(), &vec![0; bytes]].concat()).await.expect("it is read");
    stream
}

async fn metric(api: &ApiClient, name: &str) -> Result<usize, String> {
    let (_, text) = api.get("/metrics").await?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.ok_or_else(|| format!("no {name}"))
}

async fn until_held(api: &ApiClient, is_expected: impl Fn(usize) -> bool) {
    until("the expected memory of requests", async || {
        let bytes = metric(api, "norn_request_memory_bytes").await?;
        if is_expected(bytes) { Ok(()) } else { Err(format!("{bytes} bytes")) }
    })
    .await;
}

fn many_resources() -> ExportMetricsServiceRequest {
    ExportMetricsServiceRequest { resource_metrics: vec![ResourceMetrics::default(); 20_000] }
}

/// Valid requests whose bodies fit into the pool, but not what is made of them.
fn growing_requests(address: &str) -> Vec<reqwest::RequestBuilder> {
    let client = reqwest::Client::new();
    let post = |path: &str, media_type: &str| {
        client
            .post(format!("http://{address}{path}"))
            .header("Content-Type", format!("application/{media_type}"))
    };
    let snappy = |bytes: Vec<u8>| snap::raw::Encoder::new().compress_vec(&bytes).expect("small enough");
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    write!(gzip, "{{{}}}", " ".repeat(POOL_BYTES)).expect("memory takes it");
    let gzip = gzip.finish().expect("memory takes it");
    let metadata = [26, 3, 18, 1, b'a'];
    let symbol = [34, 0];
    let alerts = vec![r#"{"labels":{"a":"b"}}"#; 1000].join(",");
    let otlp = "/api/v1/otlp/v1/metrics";
    let form = "x-www-form-urlencoded";
    vec![
        post("/api/v1/write", "x-protobuf").body(snappy(metadata.repeat(10_000))),
        post("/api/v1/write", "x-protobuf;proto=io.prometheus.write.v2.Request")
            .body(snappy(symbol.repeat(50_000))),
        post(otlp, "x-protobuf").body(many_resources().encode_to_vec()),
        post(otlp, "json").body(format!(r#"{{"resourceMetrics":[{}{{}}]}}"#, "{},".repeat(10_000))),
        post(otlp, "json").header("Content-Encoding", "gzip").body(gzip),
        post("/metrics/job/backup", "text").body("# no sample\n".repeat(10_000)),
        post("/api/v2/alerts", "json").body(format!("[{alerts}]")),
        post("/api/v1/query", form).body(format!("query=1&unused={}", "a".repeat(300_000))),
        post("/api/v1/series", form).body(r"match[]={a=~`\pL{50}`}"),
    ]
}

/// Makes gRPC calls that outgrow the pool: one as it is decoded, one as it arrives, and one as it is decompressed.
async fn export(address: &str) -> [Code; 3] {
    let channel = Connector::default().channel(address).expect("an address");
    let mut plain = MetricsServiceClient::new(channel);
    let mut gzip = plain.clone().send_compressed(CompressionEncoding::Gzip);
    let long =
        ExportMetricsServiceRequest { resource_metrics: vec![ResourceMetrics::default(); POOL_BYTES / 2] };
    [plain.export(many_resources()).await, plain.export(long.clone()).await, gzip.export(long).await]
        .map(|response| response.map_or_else(|status| status.code(), |_| Code::Ok))
}

async fn write_and_read(api: &ApiClient) {
    let written = [series("small", &[], vec![(now_ms(), 7.0)])];
    RemoteWriter::new(api.address()).write(&written).await.expect("a small push is stored");
    let (status, text) = api.post("/api/v1/query", &[("query", "small")]).await.expect("an answer");
    assert!(status == 200 && text.contains(r#","7"]"#), "{text}");
}

#[tokio::test]
async fn large_requests_of_each_protocol_are_refused_until_there_is_memory() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = "route: {receiver: nobody}\nreceivers: [{name: nobody}]\n";
    fs::write(dir.path().join("alertmanager.yml"), file).expect("a file");
    let port = free_ports(2);
    let grpc = format!("127.0.0.1:{}", port + 1);
    let flags = [
        "--alertmanager.config-file=alertmanager.yml",
        &format!("{FLAG}={POOL_BYTES}"),
        &format!("--otlp.listen-address={grpc}"),
    ];
    let norn = NornProcess::standalone(dir.path(), port, &flags).await;
    let api = norn.api();
    until("the Alertmanager", async || match api.get("/api/v2/status").await? {
        (200, _) => Ok(()),
        (_, text) => Err(text),
    })
    .await;

    let outside = stalled_push(&norn.address, POOL_BYTES).await;
    until_held(&api, |bytes| bytes >= POOL_BYTES).await;
    for (case, request) in growing_requests(&norn.address).into_iter().enumerate() {
        let response = request.send().await.expect("an answer");
        assert_eq!(response.status(), 503, "case {case}");
        assert!(response.text().await.expect("a text").contains(FLAG), "case {case}");
        assert_eq!(metric(&api, "norn_request_memory_refusals_total").await, Ok(case + 1));
    }
    let postponed = r#"norn_push_requests_total{protocol="otlp",result="later"}"#;
    let by_http = metric(&api, postponed).await.expect("they are counted");
    assert_eq!(export(&grpc).await, [Code::Unavailable; 3]);
    assert_eq!(metric(&api, postponed).await, Ok(by_http + 3));
    write_and_read(&api).await;

    drop(outside);
    until_held(&api, |bytes| bytes == 0).await;
    for (case, request) in growing_requests(&norn.address).into_iter().enumerate() {
        let response = request.send().await.expect("an answer");
        assert!(response.status().is_success(), "case {case}: {:?}", response.text().await);
    }
    assert_eq!(export(&grpc).await, [Code::Ok; 3]);
    until_held(&api, |bytes| bytes == 0).await;
}

#[tokio::test]
async fn stalled_pushes_at_a_querier_keep_nobody_waiting() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = LocalCluster::start(dir.path(), &[format!("{FLAG}={POOL_BYTES}")]).await;
    let api = cluster.api();
    let _stalled = futures::future::join_all((0..20).map(|_| stalled_push(api.address(), 1))).await;
    until_held(&api, |bytes| bytes == 20).await;
    write_and_read(&api).await;
    assert_eq!(metric(&api, "norn_request_memory_bytes").await, Ok(20), "they are still there");
    let ingester = ApiClient::new(&cluster.node("ingester-0").http);
    assert_eq!(metric(&ingester, "norn_request_memory_max_bytes").await, Ok(POOL_BYTES));
}
