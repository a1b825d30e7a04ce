//! A target behind a Unix socket, which answers in the newest format and compression.

use axum::Router;
use axum::http::HeaderMap;
use axum::routing::get;
use scraper::ScraperConfig;
use tokio::net::UnixListener;
use tokio_util::task::AbortOnDropHandle;
use writer::WriterConfig;

use crate::support::{ScraperCluster, jobs};

const PAGE: &str = "# TYPE h histogram\nh {count:3,sum:2.5,schema:0,zero_threshold:0,zero_count:0,positive_spans:[0:1],positive_buckets:[3]} \
                    st@5\n# EOF\n";

async fn page(headers: HeaderMap) -> ([(&'static str, &'static str); 2], Vec<u8>) {
    assert_eq!(headers["accept-encoding"], "zstd,gzip");
    assert_eq!(headers["host"], "localhost");
    let accept = headers["accept"].to_str().expect("text");
    assert!(
        accept.starts_with("application/openmetrics-text;version=2.0.0;escaping=allow-utf-8;q=0.7,"),
        "{accept}"
    );
    let content_type = "application/openmetrics-text; version=2.0.0; charset=utf-8";
    let body = zstd::encode_all(PAGE.as_bytes(), 3).expect("memory");
    ([("content-type", content_type), ("content-encoding", "zstd")], body)
}

#[tokio::test(flavor = "multi_thread")]
async fn openmetrics_2_by_zstandard_through_a_unix_socket() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join("target.sock");
    let listener = UnixListener::bind(&socket).expect("a free path");
    let router = Router::new().route("/metrics", get(page));
    let _server = AbortOnDropHandle::new(tokio::spawn(async move {
        axum::serve(listener, router).await.expect("serves until it is dropped");
    }));
    let config = format!(
        "scrape_configs: [{{job_name: j, scrape_interval: 1s, scrape_native_histograms: true, \
         scrape_protocols: [OpenMetricsText2.0.0], \
         static_configs: [{{targets: [localhost], labels: {{__unix_socket__: '{}'}}}}]}}]",
        socket.display()
    );
    let cluster = ScraperCluster::start();
    let config = ScraperConfig { asks_for_zstd: true, ..ScraperConfig::new(jobs(&config)) };
    let _running = cluster.scraper_with("scraper-0", config, WriterConfig::default()).await;
    let found = cluster.find(|record| record.series.starts_with('h')).await;
    assert_eq!(found.series, r#"h{instance="localhost", job="j"}"#);
    assert_eq!(found.histogram.as_deref(), Some("{count:3, sum:2.5, (0.5,1]:3}"));
}
