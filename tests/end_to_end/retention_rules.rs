//! Retention by selector on a cluster of three shards whose compactor is killed: a mistyped rule shows in the preview and is
//! undone, and the corrected rules remove exactly their series.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::{Value, json};

use crate::harness::{LocalCluster, NO_SCRAPES, norn_command, now_ms, series, until};
use crate::undo::metric;

/// The length of a block.
const HOUR_MS: i64 = 3_600_000;
const STEP_MS: i64 = 300_000;
/// Enough for each shard to have series of each kind.
const PODS: usize = 16;
const KINDS: [&str; 3] = ["slo", "debug", "other"];
/// The last hour stays in the heads, so no block is merged. The blocks of the others are two, one and zero hours old.
const HOURS: i64 = 4;
/// The samples of a series in each hour, at its end.
const STEPS: i64 = 4;
/// The samples of one kind in one hour.
const SAMPLES: i64 = PODS as i64 * STEPS;

/// Samples as kinds, pods and times.
type KindSamples = BTreeSet<(String, usize, i64)>;

struct RulesBench {
    cluster: LocalCluster,
    /// The compactor's file without rules.
    configuration: String,
    start_ms: i64,
}

impl RulesBench {
    async fn start(dir: &std::path::Path) -> Self {
        let file = dir.join("prometheus.yml");
        fs::write(&file, format!("global: {{external_labels: {{site: a}}}}\n{NO_SCRAPES}")).expect("a file");
        let flags = [format!("--config.file={}", file.display()), "--storage.block-duration=1h".to_owned()];
        let cluster = LocalCluster::start(dir, &flags).await;
        let configuration = fs::read_to_string(cluster.configuration("compactor")).expect("its file");
        let span_ms = HOURS * HOUR_MS;
        Self { cluster, configuration, start_ms: (now_ms() / span_ms - 1) * span_ms }
    }

    fn times(&self, hour: i64) -> impl Iterator<Item = i64> + use<> {
        let end_ms = self.start_ms + (hour + 1) * HOUR_MS;
        (end_ms - STEPS * STEP_MS..end_ms).step_by(STEP_MS as usize)
    }

    /// Writes all hours, and waits until all but the last are in blocks.
    async fn write(&self) {
        let remote = self.cluster.remote("ingester-0");
        for hour in 0..HOURS {
            let samples: Vec<(i64, f64)> = self.times(hour).map(|ms| (ms, 1.0)).collect();
            let of =
                |kind, pod: usize| series("m", &[("kind", kind), ("pod", &pod.to_string())], samples.clone());
            let request: Vec<_> =
                KINDS.into_iter().flat_map(|kind| (0..PODS).map(move |pod| of(kind, pod))).collect();
            until("an acknowledgement", async || remote.write(&request).await).await;
        }
        let api = self.cluster.api();
        until("published windows", async || {
            let status = api.data("/api/v1/status/cluster", &[]).await?;
            let mut shards = status["shards"].as_array().ok_or("no shards")?.iter();
            let is_done =
                shards.all(|shard| shard["publishedUntil"] == self.start_ms + (HOURS - 1) * HOUR_MS);
            is_done.then_some(()).ok_or_else(|| status["shards"].to_string())
        })
        .await;
    }

    /// Kills the compactor, and starts it with rules of which the first keeps a kind.
    async fn restart_keeping(&mut self, kind: &str) {
        let rules = json!([
            {"match": format!("m{{kind=\"{kind}\"}}"), "keep": "1d"},
            {"match": "{site=\"a\", kind=~\"debug|trace\"}", "keep": "1h"},
            {"match": "{}", "keep": "2h"},
        ]);
        let text = self
            .configuration
            .replace("  storage:\n", &format!("  storage:\n    retention_rules: {rules}\n"));
        self.cluster.kill("compactor").await;
        fs::write(self.cluster.configuration("compactor"), text).expect("a file");
        self.cluster.start_again("compactor").await;
    }

    fn admin(&self, flag: &str) -> Result<String, String> {
        let file = format!("--config.file={}", self.cluster.configuration("ingester-0").display());
        let output = norn_command().args(["admin", "retention", flag, &file]).output();
        let output = output.expect("the binary starts");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    async fn preview(&self, what: &str, is_accepted: impl Fn(&Value) -> bool) {
        until(what, async || {
            let preview: Value = serde_json::from_str(&self.admin("--output=json")?).expect("it is JSON");
            is_accepted(&preview).then_some(()).ok_or_else(|| preview.to_string())
        })
        .await;
    }

    /// Waits until all blocks are counted, and each rule has that many times [`SAMPLES`] to remove, and removed.
    async fn wait_counts(&self, to_remove: [i64; 3], undoable: [i64; 3]) {
        self.preview("the counts of the rules", |preview| {
            let has = |key: &str, counts: [i64; 3]| {
                (0..3).all(|rule| preview["rules"][rule][key] == counts[rule] * SAMPLES)
            };
            preview["blocks"]["uncounted"] == 0 && has("to_remove", to_remove) && has("undoable", undoable)
        })
        .await;
    }

    /// Waits until raw samples, and a range query that is cached, lack exactly these kinds in these hours.
    async fn check_without(&self, removed: &[(&str, i64)]) {
        let mut expected = KindSamples::new();
        for (kind, hour) in KINDS.into_iter().flat_map(|kind| (0..HOURS).map(move |hour| (kind, hour))) {
            let times = self.times(hour).filter(|_| !removed.contains(&(kind, hour)));
            expected.extend(times.flat_map(|ms| (0..PODS).map(move |pod| (kind.to_owned(), pod, ms))));
        }
        let api = self.cluster.api();
        let end_ms = self.start_ms + HOURS * HOUR_MS;
        until("the expected samples", async || {
            let mut found = KindSamples::new();
            for (labels, points) in api.raw("m[4h]", end_ms).await? {
                let pod = labels["pod"].parse().expect("a number");
                found.extend(points.iter().map(|(ms, _)| (labels["kind"].clone(), pod, *ms)));
            }
            (found == expected).then_some(()).ok_or_else(|| format!("{:?} differ", &found ^ &expected))
        })
        .await;
        let mut counts: BTreeMap<i64, f64> = BTreeMap::new();
        expected.iter().for_each(|(_, _, ms)| *counts.entry(*ms).or_default() += 1.0);
        let found = api.range("sum(count_over_time(m[1s]))", self.start_ms, end_ms, STEP_MS).await;
        let found: BTreeMap<i64, f64> =
            found.expect("it answers").into_iter().flat_map(|(_, points)| points).collect();
        assert_eq!(found, counts, "without {removed:?}");
    }
}

#[tokio::test]
async fn a_mistyped_rule_is_shown_and_undone_and_the_corrected_one_removes_exactly_its_series() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut bench = RulesBench::start(dir.path()).await;
    bench.write().await;
    let refusal = bench.admin("--start-now").expect_err("there are no rules");
    assert!(refusal.contains("no retention rules are in force"), "{refusal}");

    bench.restart_keeping("sol").await;
    bench.wait_counts([0, 2, 2], [0; 3]).await;
    until("a warning of the mistyped rule", async || {
        let text = bench.admin("--output=table")?;
        assert!(text.contains("Nothing is removed before"), "{text}");
        let is_warned =
            text.contains(r#"no series in blocks belongs to {"#) && text.contains(r#"kind="sol""#);
        is_warned.then_some(()).ok_or(text)
    })
    .await;
    bench.check_without(&[]).await;

    bench.admin("--start-now").expect("there are rules");
    bench.preview("a first rewrite", |preview| preview["blocks"]["undoable"] != 0).await;
    bench.restart_keeping("sol").await;
    bench.wait_counts([0; 3], [0, 2, 2]).await;
    bench.check_without(&[("slo", 0), ("other", 0), ("debug", 0), ("debug", 1)]).await;
    let compactor = bench.cluster.again("compactor").api();
    metric(&compactor, "norn_compactor_retention_change_dropped_ratio", |share| share > 0.0).await;

    bench.restart_keeping("slo").await;
    bench.check_without(&[]).await;
    bench.wait_counts([0, 2, 1], [0; 3]).await;
    bench.check_without(&[]).await;

    bench.admin("--start-now").expect("there are rules");
    bench.restart_keeping("slo").await;
    bench.wait_counts([0; 3], [0, 2, 1]).await;
    bench.check_without(&[("other", 0), ("debug", 0), ("debug", 1)]).await;
}
