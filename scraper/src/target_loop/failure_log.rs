//! Writes failed scrapes to `scrape_failure_log_file`, one JSON line each, with Prometheus's keys.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::json;
use tokio::fs::OpenOptions;
use tokio::io::AsyncWriteExt;
use tracing::warn;

use crate::target::ScrapeTarget;

/// The log files of all jobs.
#[derive(Debug, Default)]
pub(crate) struct FailureLogs {
    /// Files that could not be written the last time, so that this is logged once.
    broken: Mutex<BTreeSet<PathBuf>>,
}

impl FailureLogs {
    /// Appends a line to the file of the target's job, if it has one.
    pub(crate) async fn note(&self, target: &ScrapeTarget, error: &str) {
        let Some(path) = &target.job.failure_log else { return };
        let line = json!({
            "time": Timestamp::from(model::TimestampMs::now()).to_string(),
            "level": "ERROR",
            "source": module_path!(),
            "msg": error,
            "job_name": target.job.job_name,
            "target": target.url.to_string(),
        });
        match append(path, &format!("{line}\n")).await {
            Ok(()) => drop(self.broken.lock().remove(path)),
            Err(error) => {
                if self.broken.lock().insert(path.clone()) {
                    warn!(file = %path.display(), %error, "cannot write failed scrapes; check scrape_failure_log_file");
                }
            }
        }
    }
}

/// Opens the file for each line, so that log rotation needs no signal.
async fn append(path: &Path, line: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().append(true).create(true).open(path).await?;
    file.write_all(line.as_bytes()).await?;
    file.flush().await
}
