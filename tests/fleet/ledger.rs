//! The load balancer in front of a cluster's ingesters. It records every sample, and whether it was acknowledged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::http::StatusCode;
use parking_lot::Mutex;
use prost::Message as _;
use proto::prometheus::WriteRequest;
use tokio::sync::RwLock;

use crate::fault::Site;
use crate::harness::{RemoteWriter, ResultLabels, now_ms, serve, writer_to};

/// How long an ingester may be silent before the next one is used.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Samples by series, with labels as queries return them, and by time.
pub(crate) type SentSamples = BTreeMap<ResultLabels, BTreeMap<i64, SentSample>>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct SentSample {
    pub(crate) value: f64,
    /// When it was first acknowledged. Without that it may or may not be stored.
    pub(crate) acknowledged_ms: Option<i64>,
    /// Whether it was answered as that of a standby.
    pub(crate) is_from_standby: bool,
}

pub(crate) struct WriteLedger {
    pub(crate) address: String,
    balancer: Arc<Balancer>,
}

struct Balancer {
    site: Site,
    ingesters: Vec<RemoteWriter>,
    /// Selects the ingester, so each failure moves on to the next.
    failures: AtomicUsize,
    /// Held for reading during each write.
    is_closed: RwLock<bool>,
    sent: Mutex<SentSamples>,
}

impl WriteLedger {
    pub(crate) async fn start(site: Site, ingesters: &[&str]) -> Self {
        let balancer = Arc::new(Balancer {
            site,
            ingesters: ingesters.iter().copied().map(writer_to).collect(),
            failures: AtomicUsize::new(0),
            is_closed: RwLock::new(false),
            sent: Mutex::default(),
        });
        let shared = Arc::clone(&balancer);
        // In a task of its own, so that a write is recorded even if its sender is killed meanwhile.
        let write = move |body: Bytes| async move {
            tokio::spawn(async move { shared.forward(&body).await }).await.expect("a write does not panic")
        };
        Self { address: serve(Router::new().fallback(write)).await, balancer }
    }

    /// Refuses all further writes, waits for those in flight, and returns what was sent.
    pub(crate) async fn close(&self) -> SentSamples {
        *self.balancer.is_closed.write().await = true;
        self.sent()
    }

    pub(crate) fn sent(&self) -> SentSamples {
        self.balancer.sent.lock().clone()
    }

    /// Takes back the acknowledgements since then, whose samples may rightly be lost.
    pub(crate) fn allow_loss_since(&self, since_ms: i64) {
        for sample in self.balancer.sent.lock().values_mut().flat_map(BTreeMap::values_mut) {
            sample.acknowledged_ms.take_if(|at_ms| *at_ms >= since_ms);
        }
    }
}

impl Balancer {
    async fn forward(&self, body: &[u8]) -> (StatusCode, String) {
        let is_closed = self.is_closed.read().await;
        if *is_closed {
            return (StatusCode::SERVICE_UNAVAILABLE, "the test is over".to_owned());
        }
        let ingester = &self.ingesters[self.failures.load(Ordering::Relaxed) % self.ingesters.len()];
        let (status, text) = match tokio::time::timeout(WRITE_TIMEOUT, ingester.post(body.to_vec())).await {
            Ok(Ok((status, text))) => (StatusCode::from_u16(status).expect("a status"), text),
            Ok(Err(error)) => (StatusCode::BAD_GATEWAY, error),
            Err(elapsed) => (StatusCode::GATEWAY_TIMEOUT, elapsed.to_string()),
        };
        if status.is_server_error() {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        self.record(body, status);
        (status, text)
    }

    fn record(&self, body: &[u8], status: StatusCode) {
        let bytes = snap::raw::Decoder::new().decompress_vec(body).expect("snappy");
        let request = WriteRequest::decode(bytes.as_slice()).expect("remote write 1.0");
        // 202 means that samples are from the standby replica, and are stored only where a series lacks others.
        let acknowledged_ms = (status.is_success() && status != StatusCode::ACCEPTED).then(now_ms);
        let mut sent = self.sent.lock();
        for series in request.timeseries {
            let mut labels: ResultLabels =
                series.labels.into_iter().map(|label| (label.name, label.value)).collect();
            labels.remove("__replica__");
            labels.insert("cluster".to_owned(), self.site.to_string());
            let samples = sent.entry(labels).or_default();
            for sample in series.samples {
                let unacknowledged =
                    SentSample { value: sample.value, acknowledged_ms: None, is_from_standby: false };
                let entry = samples.entry(sample.timestamp).or_insert(unacknowledged);
                entry.acknowledged_ms = entry.acknowledged_ms.or(acknowledged_ms);
                entry.is_from_standby |= status == StatusCode::ACCEPTED;
            }
        }
    }
}
