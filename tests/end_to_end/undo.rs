//! Mistakes can be undone: a delete is cancelled wherever its samples are by then, and a lost retention setting shortens nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::harness::{ApiClient, NornProcess, RemoteWriter, free_ports, norn_command, now_ms, series, until};

const WINDOW_MS: i64 = 20_000;
const STEP_MS: i64 = 2000;
/// Enough for each shard to have some.
const PODS: usize = 24;
const DELETES: &str = "/api/v1/admin/tsdb/deletes";

/// Samples as pods and times.
pub(crate) type PodSamples = BTreeSet<(usize, i64)>;

/// A standalone process with three shards and short windows, and what was written to it.
pub(crate) struct HistoryBench {
    dir: tempfile::TempDir,
    port: u16,
    pub(crate) norn: NornProcess,
    start_ms: i64,
    windows: i64,
    pub(crate) written: PodSamples,
}

impl HistoryBench {
    pub(crate) async fn new(more: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(
            dir.path().join("norn.yml"),
            "norn: {cluster: {shards: 3}}\nglobal: {external_labels: {site: a}}\n",
        )
        .expect("a file");
        let port = free_ports(2);
        let mut norn = Self::spawn(dir.path(), port, more);
        norn.ready().await;
        let start_ms = (now_ms() - 40 * WINDOW_MS) / (4 * WINDOW_MS) * 4 * WINDOW_MS;
        Self { dir, port, norn, start_ms, windows: 0, written: PodSamples::new() }
    }

    fn spawn(dir: &Path, port: u16, more: &[&str]) -> NornProcess {
        let address = format!("127.0.0.1:{port}");
        let web = format!("--web.listen-address={address}");
        let grpc = format!("--grpc.listen-address=127.0.0.1:{}", port + 1);
        let flags = [
            "standalone",
            "--config.file=norn.yml",
            "--data.dir=data",
            "--storage.block-duration=20s",
            "--web.enable-admin-api",
            &web,
            &grpc,
        ];
        let arguments: Vec<String> = flags.iter().chain(more).map(|flag| (*flag).to_owned()).collect();
        NornProcess::start(dir, "norn", &address, &arguments)
    }

    /// Kills the process and starts it again, without waiting for it.
    pub(crate) fn respawn(&mut self, more: &[&str]) {
        self.norn.kill();
        self.norn = Self::spawn(self.dir.path(), self.port, more);
    }

    pub(crate) async fn restart(&mut self, more: &[&str]) {
        self.respawn(more);
        self.norn.ready().await;
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs a command line, in which `CLUSTER` and `URL` stand for their flags; returns what it printed, as an error if it failed.
    pub(crate) fn run(&self, line: &str) -> Result<String, String> {
        let line = line.replace("CLUSTER", &format!("--cluster.address=127.0.0.1:{}", self.port + 1));
        let line = line.replace("URL", &format!("--url=http://{}", self.norn.address));
        let output = norn_command().args(line.split(' ')).current_dir(self.dir.path()).output();
        let output = output.expect("the binary starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Writes the next windows of all pods.
    pub(crate) async fn write(&mut self, windows: i64) {
        for _ in 0..windows {
            let first = self.start_ms + self.windows * WINDOW_MS;
            let times = || (first..first + WINDOW_MS).step_by(STEP_MS as usize);
            let of =
                |pod: usize| series("m", &[("pod", &pod.to_string())], times().map(|ms| (ms, 1.0)).collect());
            let request: Vec<_> = (0..PODS).map(of).collect();
            let remote = RemoteWriter::new(&self.norn.address);
            until("an acknowledgement", async || remote.write(&request).await).await;
            self.written.extend((0..PODS).flat_map(|pod| times().map(move |ms| (pod, ms))));
            self.windows += 1;
        }
    }

    /// Waits until all windows but the last are in blocks.
    pub(crate) async fn published(&self) {
        self.published_until(self.start_ms + (self.windows - 1) * WINDOW_MS).await;
    }

    /// Waits until the last window is in blocks too, which is cut once nothing was written for a window.
    pub(crate) async fn all_published(&self) {
        self.published_until(self.start_ms + self.windows * WINDOW_MS - STEP_MS + 1).await;
    }

    async fn published_until(&self, until_ms: i64) {
        let api = self.norn.api();
        until("published windows", async || {
            let status = api.data("/api/v1/status/cluster", &[]).await?;
            let mut shards = status["shards"].as_array().ok_or("no shards")?.iter();
            let is_done = shards.all(|shard| shard["publishedUntil"].as_i64() >= Some(until_ms));
            is_done.then_some(()).ok_or_else(|| status["shards"].to_string())
        })
        .await;
    }

    pub(crate) async fn read(&self) -> Result<PodSamples, String> {
        let found = self.norn.api().raw("m[1h]", self.start_ms + 20 * WINDOW_MS).await?;
        let mut samples = PodSamples::new();
        for (labels, points) in found {
            samples.extend(points.iter().map(|(ms, _)| (labels["pod"].parse().expect("a number"), *ms)));
        }
        Ok(samples)
    }

    /// Compares the raw samples, and a range query that is evaluated at the shards and cached.
    pub(crate) async fn check(&self, expected: &PodSamples, what: &str) {
        assert_eq!(&self.read().await.expect("it answers"), expected, "{what}");
        let mut counts: BTreeMap<i64, f64> = BTreeMap::new();
        expected.iter().for_each(|(_, ms)| *counts.entry(*ms).or_default() += 1.0);
        let end_ms = self.start_ms + 20 * WINDOW_MS;
        let found =
            self.norn.api().range("sum(count_over_time(m[2s]))", self.start_ms, end_ms, STEP_MS).await;
        let found: BTreeMap<i64, f64> =
            found.expect("it answers").into_iter().flat_map(|(_, points)| points).collect();
        assert_eq!(found, counts, "{what}, counted");
    }

    /// Deletes, and returns the id.
    async fn delete(&self, selector: &str) -> String {
        let api = self.norn.api();
        let response = api.post("/api/v1/admin/tsdb/delete_series", &[("match[]", selector)]).await;
        assert_eq!(response, Ok((204, String::new())));
        let listed = api.data(DELETES, &[]).await.expect("it answers");
        let newest = listed.as_array().and_then(|deletes| deletes.last()).expect("it is listed");
        assert_eq!(newest["state"], "undoable");
        newest["id"].as_str().expect("an id").to_owned()
    }

    fn cancel(&self, id: &str) -> Result<String, String> {
        self.run(&format!("admin deletes cancel {id} URL"))
    }
}

/// Waits until a metric has a value that is accepted.
pub(crate) async fn metric(api: &ApiClient, name: &str, accepts: impl Fn(f64) -> bool) {
    until(name, async || {
        let (_, metrics) = api.get("/metrics").await?;
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.filter(|value| accepts(*value)).map(drop).ok_or_else(|| format!("{value:?}"))
    })
    .await;
}

#[tokio::test]
async fn a_cancelled_delete_brings_back_exactly_its_samples() {
    let mut bench = HistoryBench::new(&[]).await;
    bench.write(5).await;
    bench.published().await;
    let preview = bench.run("admin deletes preview m{site=\"a\",pod=~\"[12]\"} URL").expect("it answers");
    assert!(preview.contains("2 series of 1 metrics match"), "{preview}");
    let at_once = bench.delete("m{site=\"a\"}").await;
    bench.check(&PodSamples::new(), "after a delete").await;
    bench.cancel(&at_once).expect("it can be cancelled");
    bench.check(&bench.written, "after a cancel while heads have the samples").await;

    let meant = bench.delete("m{pod=\"1\"}").await;
    let of_meant: PodSamples = bench.written.iter().copied().filter(|(pod, _)| *pod == 1).collect();
    bench.write(1).await;
    let wrong = bench.delete("m").await;
    let of_wrong = bench.written.clone();
    assert!(bench.norn.log_text().contains("__name__="), "the selector is logged");
    bench.restart(&[]).await;
    bench.write(7).await;
    bench.published().await;
    metric(&bench.norn.api(), "norn_compactor_merge_jobs_done_total", |jobs| jobs >= 3.0).await;
    bench.check(&(&bench.written - &of_wrong), "after cuts and merges").await;
    let listed = bench.run("admin deletes ls URL").expect("it answers");
    assert!(
        listed.contains(&meant) && listed.contains("pod=\"1\"") && !listed.contains(&at_once),
        "{listed}"
    );
    bench.cancel(&wrong).expect("it can be cancelled");
    bench.cancel(&wrong).expect("that can be repeated");
    let left = &bench.written - &of_meant;
    bench.check(&left, "after the later delete was cancelled").await;

    let api = bench.norn.api();
    assert_eq!(api.post("/api/v1/admin/tsdb/clean_tombstones", &[]).await, Ok((204, String::new())));
    let refused = bench.cancel(&meant).expect_err("it is final");
    assert!(refused.contains("is final"), "{refused}");
    metric(&api, "norn_compactor_merge_delete_notes", |notes| notes == 0.0).await;
    bench.check(&left, "after blocks were rewritten").await;
}

async fn in_force(api: &ApiClient, expected: &str) {
    until("the retention in force", async || {
        let summary = api.data("/api/v1/status/runtimeinfo", &[]).await?["storageRetention"].take();
        let flag = api.data("/api/v1/status/flags", &[]).await?["storage.tsdb.retention.time"].take();
        let is_displayed = summary == expected && flag == expected;
        is_displayed.then_some(()).ok_or_else(|| format!("{summary}, {flag}"))
    })
    .await;
    metric(api, "norn_compactor_last_success_timestamp_seconds", |seconds| seconds > 0.0).await;
}

#[tokio::test]
async fn a_typo_in_the_retention_shows_and_a_lost_setting_changes_nothing() {
    const DROPPED: &str = "norn_compactor_retention_change_dropped_ratio";
    let mut bench = HistoryBench::new(&["--storage.tsdb.retention.time=1y"]).await;
    in_force(&bench.norn.api(), "1y").await;
    bench.write(5).await;
    bench.published().await;
    bench.restart(&[]).await;
    in_force(&bench.norn.api(), "1y").await;
    bench.write(4).await;
    bench.published().await;
    bench.restart(&["--storage.tsdb.retention.time=1s"]).await;
    metric(&bench.norn.api(), DROPPED, |share| share > 0.1).await;
    assert!(bench.read().await.expect("it answers").len() < bench.written.len());
    bench.restart(&["--storage.tsdb.retention.time=2y"]).await;
    in_force(&bench.norn.api(), "2y").await;
    metric(&bench.norn.api(), DROPPED, |share| share == 0.0).await;
    bench.check(&bench.written, "after the correction").await;
}
