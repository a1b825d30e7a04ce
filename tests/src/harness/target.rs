//! A scrape target of the test's own, which knows how often it was asked.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::http::header;
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// A target; gone when dropped.
pub struct ScrapeTarget {
    /// Where it listens, as `host:port`.
    pub address: String,
    requests: Arc<AtomicU64>,
    server: JoinHandle<()>,
}

impl ScrapeTarget {
    /// Serves `/metrics`: `text` and the counter `asked_total`, which says how often it was asked.
    pub async fn start(text: &str) -> Self {
        let text = text.to_owned();
        let body = move |requests: u64| format!("{text}# TYPE asked_total counter\nasked_total {requests}\n");
        Self::serve("text/plain; version=0.0.4; charset=utf-8", body).await
    }

    /// Serves the same OpenMetrics text each time.
    pub async fn start_open_metrics(text: &str) -> Self {
        let text = text.to_owned();
        Self::serve("application/openmetrics-text; version=1.0.0; charset=utf-8", move |_| text.clone()).await
    }

    /// Serves a web page where metrics are expected.
    pub async fn html() -> Self {
        Self::serve("text/html", |_| "<!doctype html><title>Sign in</title>".to_owned()).await
    }

    async fn serve(
        content_type: &'static str,
        body: impl Fn(u64) -> String + Clone + Send + Sync + 'static,
    ) -> Self {
        let requests = Arc::new(AtomicU64::new(0));
        let count = requests.clone();
        let respond = move || {
            let text = body(count.fetch_add(1, Ordering::Relaxed) + 1);
            async move { ([(header::CONTENT_TYPE, content_type)], text) }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let router = Router::new().route("/metrics", get(respond));
        let server = tokio::spawn(async move { axum::serve(listener, router).await.expect("it serves") });
        Self { address, requests, server }
    }

    /// Returns how often it was asked.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }
}

impl Drop for ScrapeTarget {
    fn drop(&mut self) {
        self.server.abort();
    }
}
