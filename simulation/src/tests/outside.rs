//! The servers around a scripted cluster: a scrape target, another Alertmanager, and a webhook of the built-in one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::extract::State;
use axum::{Json, Router};
use model::TimestampMs;
use parking_lot::Mutex;
use serde_json::Value;
use tonic::service::Routes;

use crate::ingester::ProcessExit;
use crate::network::{MachineNumber, SimulatedNetwork};

/// What the servers have received.
#[derive(Default)]
pub(super) struct OutsideServers {
    scrapes: AtomicU64,
    sent: Mutex<Vec<(i64, Value)>>,
    notified: Mutex<Vec<Value>>,
}

impl OutsideServers {
    /// Serves the addresses that the files in `testdata` name.
    pub(super) async fn run(
        self: Arc<Self>,
        network: SimulatedNetwork,
        machine: MachineNumber,
    ) -> ProcessExit {
        for (address, router) in [
            ("target:1", Router::new().fallback(serve_metrics)),
            ("alertmanager:1", Router::new().fallback(receive_alerts)),
            ("webhook:1", Router::new().fallback(receive_notification)),
        ] {
            let router: Router = router.with_state(Arc::clone(&self));
            network.listen(machine, address, Routes::from(router));
        }
        std::future::pending().await
    }

    /// Returns what the other Alertmanager got about an alert, with the time of arrival.
    pub(super) fn sent(&self, name: &str) -> Vec<(i64, Value)> {
        self.sent.lock().iter().filter(|(_, alert)| alert["labels"]["alertname"] == name).cloned().collect()
    }

    /// Returns the alert in each of the webhook's messages about it.
    pub(super) fn notified(&self, name: &str, status: &str) -> Vec<Value> {
        let mut alerts = self.notified.lock().clone();
        alerts.retain(|alert| alert["labels"]["alertname"] == name && alert["status"] == status);
        alerts
    }
}

async fn serve_metrics(State(servers): State<Arc<OutsideServers>>) -> String {
    format!("asked_total {}\n", servers.scrapes.fetch_add(1, Ordering::Relaxed))
}

async fn receive_alerts(State(servers): State<Arc<OutsideServers>>, Json(alerts): Json<Vec<Value>>) {
    servers.sent.lock().extend(alerts.into_iter().map(|alert| (TimestampMs::now().0, alert)));
}

async fn receive_notification(State(servers): State<Arc<OutsideServers>>, Json(message): Json<Value>) {
    servers.notified.lock().push(message["alerts"][0].clone());
}

/// Reads a time in a JSON message.
pub(super) fn time_ms(time: &Value) -> i64 {
    let time: jiff::Timestamp = time.as_str().expect("a time is text").parse().expect("it follows RFC 3339");
    time.as_millisecond()
}
