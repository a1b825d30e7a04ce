//! One trace follows a write or a query through the processes of a cluster, and from one cluster to another.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use http::HeaderMap;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::net::TcpListener;

use crate::clusters::start_global;
use crate::harness::{ApiClient, LocalCluster, NO_SCRAPES, RemoteWriter, free_ports, now_ms, series, until};

const WRITE_TRACE: u128 = 0xa;
const QUERY_TRACE: u128 = 0xb;

/// Keeps all spans, each with the role of its process.
#[derive(Clone, Default)]
struct TraceCollector(Arc<Mutex<Vec<(String, Span)>>>);

impl TraceCollector {
    /// Starts to listen, and returns the section `tracing`. Only traces of callers are sampled.
    async fn serve(self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let router = Router::new().fallback(move |body: Bytes| async move { self.keep(body) });
        tokio::spawn(async move { axum::serve(listener, router).await });
        format!("tracing: {{client_type: http, endpoint: '{address}', insecure: true}}\n")
    }

    fn keep(&self, body: Bytes) {
        for process in ExportTraceServiceRequest::decode(body).expect("OTLP").resource_spans {
            let attributes = process.resource.expect("a resource").attributes;
            let role = attributes.into_iter().find(|pair| pair.key == "norn.role");
            let Some(Value::StringValue(role)) = role.and_then(|pair| pair.value?.value) else {
                panic!("no role")
            };
            let spans = process.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.lock().extend(spans.map(|span| (role.clone(), span)));
        }
    }

    /// Checks that a span of a trace has these among its ancestors and itself, in this order.
    fn has_path(&self, trace: u128, wanted: &[&str]) -> Result<(), String> {
        let all = self.0.lock();
        let spans = all.iter().filter(|(_, span)| span.trace_id == trace.to_be_bytes());
        let by_id: HashMap<_, _> = spans.map(|entry| (&entry.1.span_id, entry)).collect();
        let mut seen = BTreeSet::new();
        for last in by_id.values() {
            let ancestors = std::iter::successors(Some(last), |(_, child)| by_id.get(&child.parent_span_id));
            let path: Vec<String> = ancestors.map(|(role, span)| format!("{role}: {}", span.name)).collect();
            let mut from_root = path.iter().rev();
            if wanted.iter().all(|start| from_root.any(|step| step.starts_with(start))) {
                return Ok(());
            }
            seen.insert(path.join(" < "));
        }
        Err(format!("{wanted:?} is not among {seen:#?}"))
    }
}

fn client_in(trace: u128) -> reqwest::Client {
    let mut headers = HeaderMap::new();
    headers.insert("traceparent", format!("00-{trace:032x}-{:016x}-01", 1).parse().expect("ASCII"));
    reqwest::Client::builder().default_headers(headers).build().expect("a client")
}

fn extend(file: &Path, more: &str) {
    fs::write(file, fs::read_to_string(file).expect("a file") + more).expect("it is writable");
}

#[tokio::test]
async fn one_trace_crosses_processes_and_clusters() {
    let dir = tempfile::tempdir().expect("a directory");
    let collector = TraceCollector::default();
    let tracing = collector.clone().serve().await;
    let config = format!("global: {{external_labels: {{cluster: eu}}}}\n{NO_SCRAPES}{tracing}");
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    let flags = ["--config.file=prometheus.yml", "--storage.block-duration=20s"].map(str::to_owned);
    let mut cluster = LocalCluster::start(dir.path(), &flags).await;
    let served = format!("127.0.0.1:{}", free_ports(1));
    extend(&cluster.configuration("querier"), &format!("  global: {{listen_address: '{served}'}}\n"));
    cluster.kill("querier").await;
    cluster.start_again("querier").await;
    let global = start_global(dir.path(), "global", &[("eu", &served)], "").await;
    extend(&dir.path().join("global.yml"), &tracing);
    global.signal("HUP");

    // The first sample is old enough to go to a block.
    let end_ms = now_ms();
    let written = [series("traced", &[], vec![(end_ms - 60_000, 1.0), (end_ms, 2.0)])];
    let writer = RemoteWriter::over(cluster.api().url(), client_in(WRITE_TRACE));
    writer.write(&written).await.expect("acknowledged");
    let path = [
        "querier: POST /api/v1/write",
        "ingester: POST /api/v1/write",
        "ingester: append",
        "ingester: shard append",
        "ingester: commit",
    ];
    until("the trace of the write", async || collector.has_path(WRITE_TRACE, &path)).await;

    let api = ApiClient::over(global.api().url(), client_in(QUERY_TRACE));
    let between = "querier: norn.clusters.v1.Clusters/";
    for last in ["ingester: norn.store.v1.Store/", "gateway: read block"] {
        let path = ["querier: GET /api/v1/query", between, between, "querier: norn.store.v1.Store/", last];
        until("the trace of the query", async || {
            api.raw("traced[1h]", now_ms()).await?;
            collector.has_path(QUERY_TRACE, &path)
        })
        .await;
    }
    let sampled = [WRITE_TRACE, QUERY_TRACE].map(|trace| trace.to_be_bytes().to_vec());
    assert!(collector.0.lock().iter().all(|(_, span)| sampled.contains(&span.trace_id)));
}
