//! Polls `/-/ready`, and reads the last log line of a process that exited early.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use http_client::HttpClientSettings;

use crate::client::ServerAddress;
use crate::launcher::plan::{ClusterPlan, PlannedProcess};

/// The pause between two rounds of polling.
pub(crate) const PAUSE: Duration = Duration::from_millis(50);
/// How long one response may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the first scrapes of small clusters may take.
const SAMPLES_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a log's end is read.
const TEXT_BYTES_MAX: u64 = 4096;

/// Returns the nodes that are not ready, with their reasons, one in a line.
pub(crate) async fn not_ready<'a>(
    plan: &'a ClusterPlan,
    client: &Arc<HttpClientSettings>,
) -> Vec<(&'a str, String)> {
    let mut waiting = Vec::new();
    for node in &plan.nodes {
        let call = tokio::time::timeout(RESPONSE_TIMEOUT, check_ready(plan, node, client)).await;
        if let Err(error) = call.unwrap_or_else(|_| Err(anyhow!("no answer in time"))) {
            waiting.push((node.name.as_str(), service::chain(&*error)));
        }
    }
    waiting
}

/// Returns each distinct reason why nodes are not ready, with the first node that gives it.
///
/// Most parts only wait for another one, and the one that knows the cause may be at any node.
pub(crate) fn list_reasons(waiting: &[(&str, String)]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut lines = Vec::new();
    for (name, reasons) in waiting {
        for reason in reasons.lines().filter(|reason| !reason.ends_with(": starting")) {
            // The reasons of several nodes often differ only in a port or a duration.
            if seen.insert(reason.replace(|c: char| c.is_ascii_digit(), "")) {
                lines.push(format!("{name}: {reason}"));
            }
        }
    }
    lines
}

/// Waits until the querier over several small clusters has samples of each, so that a first query is not empty.
pub(crate) async fn first_samples(plan: &ClusterPlan, client: &Arc<HttpClientSettings>) {
    let clusters = plan.nodes.iter().filter(|node| node.role.is_none()).count();
    if clusters == 0 {
        return;
    }
    let count = async || {
        let server = ServerAddress::with_client(&plan.url, Arc::clone(client)).ok()?;
        let body = server.get("/api/v1/query", &[("query", "count by (cluster) (up)")]).await.ok()?;
        let response: serde_json::Value = serde_json::from_slice(&body).ok()?;
        Some(response["data"]["result"].as_array()?.len())
    };
    let scraped = async {
        while count().await != Some(clusters) {
            tokio::time::sleep(5 * PAUSE).await;
        }
    };
    if tokio::time::timeout(SAMPLES_TIMEOUT, scraped).await.is_err() {
        println!("not every cluster has samples after {SAMPLES_TIMEOUT:?}: see {}/targets", plan.url);
    }
}

async fn check_ready(
    plan: &ClusterPlan,
    node: &PlannedProcess,
    client: &Arc<HttpClientSettings>,
) -> anyhow::Result<()> {
    let (scheme, _) = plan.url.split_once("://").unwrap_or(("http", ""));
    let address = crate::listen::reachable(&node.http_address);
    let server = ServerAddress::with_client(
        &format!("{scheme}://{address}{}", node.route_prefix),
        Arc::clone(client),
    )?;
    match server.get("/-/ready", &[]).await {
        Ok(_) => Ok(()),
        // The first line says that it is not ready, the next ones why.
        Err(refusal) if refusal.status.is_some() => {
            bail!("{}", refusal.text.split_once('\n').map_or("no reason given", |(_, reasons)| reasons))
        }
        Err(refusal) => bail!(refusal.text),
    }
}

/// Returns the last line of a log, or why there is none.
pub(crate) fn last_line(log: &Path) -> String {
    let read = || -> io::Result<String> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TEXT_BYTES_MAX)))?;
        let mut end = Vec::new();
        file.read_to_end(&mut end)?;
        let end = String::from_utf8_lossy(&end);
        Ok(end.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("its log is empty").to_owned())
    };
    read().unwrap_or_else(|error| format!("its log cannot be read: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_listed_once_wherever_it_stands() {
        let waiting = [
            ("ingester-0", "membership: starting".to_owned()),
            ("ingester-1", "membership: starting\nbucket: NoSuchBucket in 2ms".to_owned()),
            ("ingester-2", "bucket: NoSuchBucket in 13ms\ndisk: full".to_owned()),
        ];
        assert_eq!(
            list_reasons(&waiting),
            ["ingester-1: bucket: NoSuchBucket in 2ms", "ingester-2: disk: full"]
        );
    }
}
