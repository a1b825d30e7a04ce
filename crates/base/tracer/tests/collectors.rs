//! Spans reach collectors of both protocols.

use std::path::Path;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, Uri};
use bytes::Bytes;
use service::ServiceContext;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;
use tracer::SpanExporter;
use tracing::info_span;

/// A request: its path, a header, and its body.
type Received = mpsc::UnboundedReceiver<(String, String, Bytes)>;

/// Starts a collector that accepts everything, and returns its address.
async fn start(protocol: &str) -> (String, Received) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let (requests, received) = mpsc::unbounded_channel();
    let respond = move |uri: Uri, headers: HeaderMap, body: Bytes| {
        let key = headers["x-key"].to_str().expect("text").to_owned();
        requests.send((uri.path().to_owned(), key, body)).expect("the test waits");
        // To gRPC this is an empty message after a status without an error.
        async { ([("content-type", "application/grpc"), ("grpc-status", "0")], Bytes::from_static(&[0; 5])) }
    };
    let router = Router::new().fallback(respond);
    if protocol == "http" {
        tokio::spawn(async move { axum::serve(listener, router).await.expect("it serves") });
    } else {
        let server = tonic::transport::Server::builder().add_routes(Routes::from(router));
        let serve = server.serve_with_incoming(TcpIncoming::from(listener));
        tokio::spawn(async move { serve.await.expect("it serves") });
    }
    (address, received)
}

#[tokio::test]
async fn spans_reach_collectors() {
    service::logs::init("error", "logfmt").expect("nobody else did");
    let context = ServiceContext::new("test");
    let tracer = SpanExporter::new(&context, "eu", "node-7");
    let scrape = || info_span!(target: "spans", "a scrape of the test", url = "é".repeat(50_000));
    let grpc_path = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
    for (protocol, expected) in [("http", "/v1/traces"), ("grpc", grpc_path)] {
        for compression in ["", "gzip"] {
            let (address, mut received) = start(protocol).await;
            let text = format!(
                "tracing: {{client_type: {protocol}, endpoint: '{address}', insecure: true, sampling_fraction: 1, \
                 compression: '{compression}', headers: {{x-key: k%41}}}}"
            );
            let sources = config::ValueSources { base_dir: Path::new("/"), variable: &|_| None };
            let config = config::parse(&text, sources).expect("a configuration");
            assert!(scrape().is_disabled());
            tracer.set(&context, config.tracing.as_ref());
            drop(scrape());
            // What waits is sent at the end.
            tracer.set(&context, None);
            let (path, key, body) = received.recv().await.expect("a request");
            assert_eq!((path.as_str(), key.as_str()), (expected, "k%41"));
            let has = |bytes: &[u8]| body.windows(bytes.len()).any(|part| part == bytes);
            match compression {
                "gzip" => assert!(has(b"\x1f\x8b\x08"), "{protocol}: {body:?}"),
                _ => assert!(has(b"a scrape of the test") && has(b"node-7"), "{protocol}: {body:?}"),
            }
            assert!(body.len() < 5000, "long texts are cut");
        }
    }
    assert_eq!(context.stop(Duration::from_secs(60)).await, Vec::<String>::new());
}
