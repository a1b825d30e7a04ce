//! `query_log_file`: a line of JSON for each query, with Prometheus's keys.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{ApiError, QueryObserver, QueryOrigin, QueryReport, RequestOrigin};
use jiff::Timestamp;
use model::TimestampMs;
use parking_lot::Mutex;
use serde_json::json;
use service::spans;
use tokio::fs::OpenOptions;
use tokio::io::AsyncWriteExt;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::metrics::QuerierMetrics;

/// How many lines wait for a slow disk; those of further queries are left out.
const LINES_MAX: usize = 10_000;

/// Writes the query log.
#[derive(Default)]
pub struct QueryLog {
    state: Mutex<LogState>,
    wake: Notify,
}

#[derive(Default)]
struct LogState {
    file: Option<PathBuf>,
    lines: Vec<String>,
    left_out: u64,
    /// Whether the last write failed, so that the failure is logged only once.
    is_broken: bool,
}

impl QueryLog {
    /// Sets the file for queries that end from now on; `None` disables the log.
    pub fn write_to(&self, file: Option<PathBuf>) {
        self.state.lock().file = file;
    }

    fn note(&self, report: &QueryReport) {
        let mut state = self.state.lock();
        if state.file.is_none() {
            return;
        }
        if state.lines.len() < LINES_MAX {
            state.lines.push(line(report, TimestampMs::now(), spans::current_ids()));
        } else {
            state.left_out += 1;
        }
        self.wake.notify_one();
    }

    /// Writes until shutdown, then flushes the queued lines.
    pub(crate) async fn run(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        loop {
            let is_over = tokio::select! {
                () = shutdown.cancelled() => true,
                () = self.wake.notified() => false,
            };
            self.write().await;
            if is_over {
                return Ok(());
            }
        }
    }

    async fn write(&self) {
        let (file, lines, left_out) = {
            let mut state = self.state.lock();
            let lines = std::mem::take(&mut state.lines).concat();
            (state.file.clone(), lines, std::mem::take(&mut state.left_out))
        };
        let Some(file) = file.filter(|_| !lines.is_empty()) else { return };
        if left_out > 0 {
            warn!(file = %file.display(), left_out, "the disk is too slow for the query log");
        }
        let written = append(&file, &lines).await;
        let was_broken = std::mem::replace(&mut self.state.lock().is_broken, written.is_err());
        if let (Err(error), false) = (written, was_broken) {
            warn!(file = %file.display(), %error, "cannot write the query log: correct query_log_file");
        }
    }
}

/// Opens the file each time, so that log rotation needs no signal.
async fn append(path: &Path, lines: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().append(true).create(true).open(path).await?;
    file.write_all(lines.as_bytes()).await?;
    file.flush().await
}

/// Formats the log line of a query; `ids` are its trace id and span id.
fn line(report: &QueryReport, now: TimestampMs, ids: Option<(String, String)>) -> String {
    let queued = report.queued.as_secs_f64();
    let evaluated = report.evaluated.as_secs_f64();
    // Prometheus writes these ids when nothing is traced.
    let (trace, span) = ids.unwrap_or_else(|| ("0".repeat(32), "0".repeat(16)));
    let mut line = json!({
        "time": date(now),
        "level": "INFO",
        "source": module_path!(),
        "msg": "promql query logged",
        "params": { "query": &*report.text },
        "stats": {
            "timings": {
                "evalTotalTime": evaluated,
                "execQueueTime": queued,
                "execTotalTime": queued + evaluated,
            },
            "samples": { "totalQueryableSamples": report.samples_read },
        },
        "spanID": span,
        "traceID": trace,
    });
    if report.reused_steps > 0 {
        line["stats"]["cachedSteps"] = report.reused_steps.into();
    }
    if let Some(steps) = report.steps {
        line["params"]["start"] = date(steps.start_ms).into();
        line["params"]["end"] = date(steps.end_ms).into();
        line["params"]["step"] = (steps.step_ms / 1_000).into();
    }
    if !report.succeeded {
        let reason = report.error.as_deref().unwrap_or("query was canceled in query execution");
        line["error"] = reason.into();
    }
    if let Some(caller) = &report.caller {
        line["caller"] = json!({ "name": caller, "tenant": report.tenant.as_deref() });
    }
    if *report.sender != QueryOrigin::default() {
        line["origin"] = json!(*report.sender);
    }
    if let Some((file, name)) = report.sender.rule_group.split_once(';') {
        line["ruleGroup"] = json!({ "file": file, "name": name });
    }
    if let Some(origin) = &report.origin {
        let RequestOrigin { client_ip, method, path, .. } = &**origin;
        let client_ip = client_ip.map(|ip| ip.to_string()).unwrap_or_default();
        line["httpRequest"] = json!({ "clientIP": client_ip, "method": method.as_str(), "path": path });
    }
    format!("{line}\n")
}

fn date(time_ms: TimestampMs) -> String {
    // Times outside the calendar's range are clamped to it.
    let time = Timestamp::from(time_ms);
    time.strftime("%Y-%m-%dT%H:%M:%S%.3fZ").to_string()
}

/// Counts queries and logs them.
pub(crate) struct NotedQueries {
    pub(crate) metrics: QuerierMetrics,
    pub(crate) log: Arc<QueryLog>,
    pub(crate) warnings: session::LossLog,
}

/// Refused queries are logged at most this often: dashboards keep sending them.
const REFUSAL_LOG_INTERVAL: std::time::Duration = std::time::Duration::from_secs(60);

impl QueryObserver for NotedQueries {
    fn started(&self) {
        self.metrics.started();
    }

    fn finished(&self, report: &QueryReport) {
        self.metrics.finished(report);
        self.log.note(report);
        if report.is_blocked && self.warnings.try_log("query", "blocked", REFUSAL_LOG_INTERVAL) {
            tracing::warn!(
                query = &*report.text,
                caller = report.caller,
                error = report.error,
                "query refused; this is logged once a minute"
            );
        }
    }

    fn refused(&self, reason: &ApiError) {
        self.metrics.refused(reason);
        if self.warnings.try_log("query", "connections", REFUSAL_LOG_INTERVAL) {
            tracing::warn!(error = %reason, "query refused; this is logged once a minute");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use api::Steps;
    use serde_json::Value;

    use super::*;

    #[tokio::test]
    async fn each_query_is_a_line() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = QueryLog::default();
        let file = dir.path().join("queries.log");
        let steps = Steps { start_ms: TimestampMs(1_500), end_ms: TimestampMs(61_500), step_ms: 15_000 };
        let range = QueryReport {
            text: "sum(up)".into(),
            steps: Some(steps),
            queued: Duration::from_millis(500),
            evaluated: Duration::from_secs(1),
            samples_read: 7,
            reused_steps: 3,
            succeeded: true,
            ..QueryReport::default()
        };
        log.note(&range);
        log.write_to(Some(file.clone()));
        log.note(&range);
        let origin = RequestOrigin {
            client_ip: Some([10, 0, 0, 7].into()),
            method: http::Method::POST,
            path: "/api/v1/query".to_owned(),
            dashboard: None,
        };
        log.note(&QueryReport {
            text: "1 +".into(),
            error: Some("unexpected end".to_owned()),
            origin: Some(Arc::new(origin)),
            ..QueryReport::default()
        });
        log.note(&QueryReport { text: "left".into(), ..QueryReport::default() });
        log.write().await;
        let written = std::fs::read_to_string(&file).expect("a file");
        let lines: Vec<Value> =
            written.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let [first, second, third] = lines.as_slice() else { panic!("{written}") };
        let params = json!({
            "query": "sum(up)",
            "start": "1970-01-01T00:00:01.500Z",
            "end": "1970-01-01T00:01:01.500Z",
            "step": 15,
        });
        assert_eq!((&first["params"], first.get("error")), (&params, None));
        assert_eq!(first["stats"]["timings"]["execTotalTime"], 1.5);
        assert_eq!((&first["stats"]["cachedSteps"], second["stats"].get("cachedSteps")), (&json!(3), None));
        assert_eq!(
            (&second["params"], &second["error"]),
            (&json!({ "query": "1 +" }), &json!("unexpected end"))
        );
        let request = json!({ "clientIP": "10.0.0.7", "method": "POST", "path": "/api/v1/query" });
        assert_eq!((&second["httpRequest"], first.get("httpRequest")), (&request, None));
        assert_eq!(third["error"], "query was canceled in query execution");
    }
}
