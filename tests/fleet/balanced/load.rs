//! Clients that ask strict queries over both clusters, each once, and check every answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::task::JoinSet;

use crate::fault::Site;
use crate::harness::ApiClient;
use crate::history::History;

const CLIENTS: usize = 4;
/// One in this many queries reads the bucket.
const BUCKET_EVERY: u64 = 10;
/// One in this many has the clusters send samples.
const SAMPLES_EVERY: u64 = 3;

/// Clients that run until [`QueryLoad::finish`].
pub(super) struct QueryLoad {
    clients: JoinSet<LoadReport>,
    /// How many queries there are to be; the maximum until it is known.
    wanted: Arc<AtomicU64>,
}

#[derive(Default)]
pub(super) struct LoadReport {
    pub(super) asked: u64,
    pub(super) failures: Vec<String>,
    pub(super) slowest: Duration,
}

impl QueryLoad {
    pub(super) fn start(hub: &ApiClient, history: History) -> Self {
        let wanted = Arc::new(AtomicU64::new(u64::MAX));
        let next = Arc::new(AtomicU64::new(0));
        let clients =
            (0..CLIENTS).map(|_| run_client(hub.clone(), history, Arc::clone(&next), Arc::clone(&wanted)));
        Self { clients: clients.collect(), wanted }
    }

    /// Stops once there were at least this many queries.
    pub(super) async fn finish(self, queries_min: u64) -> LoadReport {
        self.wanted.store(queries_min, Ordering::Relaxed);
        let mut all = LoadReport::default();
        for report in self.clients.join_all().await {
            all.asked += report.asked;
            all.failures.extend(report.failures);
            all.slowest = all.slowest.max(report.slowest);
        }
        all
    }
}

async fn run_client(
    hub: ApiClient,
    history: History,
    next: Arc<AtomicU64>,
    wanted: Arc<AtomicU64>,
) -> LoadReport {
    let mut report = LoadReport::default();
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if number >= wanted.load(Ordering::Relaxed) {
            return report;
        }
        let began = Instant::now();
        report.failures.extend(ask(&hub, history, number).await.err());
        report.asked += 1;
        report.slowest = report.slowest.max(began.elapsed());
    }
}

/// Asks the query with this number, and returns what is wrong with its answer.
pub(super) async fn ask(hub: &ApiClient, history: History, number: u64) -> Result<(), String> {
    let (time_ms, sum) = if number.is_multiple_of(BUCKET_EVERY) {
        // Two blocks in turn, since even the smallest cache keeps one page.
        history.published_sum((number / BUCKET_EVERY % 2) as i64, &Site::BOTH)
    } else {
        history.last_sum(&Site::BOTH)
    };
    let time = (time_ms / 1000).to_string();
    let pushdown = (!number.is_multiple_of(SAMPLES_EVERY)).to_string();
    let parameters = [("query", "sum(fleet_history)"), ("time", &time), ("pushdown", &pushdown)];
    let (_, text) = hub.ask("/api/v1/query", &parameters).await?;
    let answer: Value = serde_json::from_str(&text).map_err(|_| text.clone())?;
    let is_right = answer["data"]["result"][0]["value"][1].as_str() == Some(&sum.to_string())
        && answer["warnings"].is_null();
    if is_right { Ok(()) } else { Err(format!("expected {sum}: {text}")) }
}
