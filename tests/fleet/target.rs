//! The scrape target of one cluster, by which the test switches alerts on.
//!
//! Samples carry timestamps, so that a slow scrape writes no staleness marker, which would rightly resolve an alert.
//! They are those of the scraping replica's clock, so a counter goes down where samples of the two are mixed.

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use parking_lot::Mutex;

use crate::fault::{PROMETHEUS_PAIR, Site};
use crate::harness::{now_ms, serve};

/// The `id`s of the counters whose alerts fire all along.
pub(crate) const STEADY_IDS: [&str; 3] = ["a", "b", "c"];
/// Alerts, each a group, that go to the chat receiver during its fault.
const CROWD_SIZE: usize = 300;
/// How far the second replica's clock is behind: more than a scrape interval, and less than Norn allows for.
const CLOCK_LAG_MS: i64 = 5_000;

pub(crate) struct Target {
    pub(crate) address: String,
    switches: Arc<Mutex<Switches>>,
}

/// An alert that the test switched on.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    pub(crate) id: String,
    pub(crate) on_ms: i64,
}

#[derive(Default)]
struct Switches {
    probes: Vec<Probe>,
    /// Distinguishes this crowd from earlier ones, which were notified already.
    crowd: Option<u64>,
    last_id: u64,
}

impl Target {
    pub(crate) async fn start(site: Site) -> Self {
        let switches = Arc::<Mutex<Switches>>::default();
        let displayed = Arc::clone(&switches);
        let metrics = move |uri: Uri| std::future::ready(exposition(site, uri.path(), &displayed.lock()));
        Self { address: serve(Router::new().fallback(metrics)).await, switches }
    }

    pub(crate) fn add_probe(&self) {
        let mut switches = self.switches.lock();
        switches.last_id += 1;
        let id = switches.last_id.to_string();
        switches.probes.push(Probe { id, on_ms: now_ms() });
    }

    pub(crate) fn probes(&self) -> Vec<Probe> {
        self.switches.lock().probes.clone()
    }

    pub(crate) fn clear_probes(&self) {
        self.switches.lock().probes.clear();
    }

    pub(crate) fn start_crowd(&self) {
        let mut switches = self.switches.lock();
        switches.last_id += 1;
        switches.crowd = Some(switches.last_id);
    }

    pub(crate) fn stop_crowd(&self) {
        self.switches.lock().crowd = None;
    }
}

fn exposition(site: Site, path: &str, switches: &Switches) -> String {
    let now_ms = now_ms();
    // Odd and even, so that the ledger never has two values for one time.
    let time_ms = if path.ends_with(PROMETHEUS_PAIR[1]) { (now_ms - CLOCK_LAG_MS) | 1 } else { now_ms & !1 };
    let line = |name: &str, id: &str, value: f64| format!("{name}{{id=\"{id}\"}} {value} {time_ms}\n");
    let errors = (now_ms / 1000) as f64 * site.weight();
    let mut lines = vec![line("fleet_weight", "a", site.weight())];
    lines.extend(STEADY_IDS.map(|id| line("fleet_errors_total", id, errors)));
    lines.extend(switches.probes.iter().map(|probe| line("fleet_probe", &probe.id, 1.0)));
    if let Some(crowd) = switches.crowd {
        lines.extend((0..CROWD_SIZE).map(|index| line("fleet_crowd", &format!("{crowd}-{index}"), 1.0)));
    }
    lines.concat()
}
