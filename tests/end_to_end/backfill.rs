//! `norn backfill` stores what a ruler would have stored, once, however it is interrupted; and a replacement can be undone.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::harness::{
    ApiClient, LocalCluster, NO_SCRAPES, NornProcess, RemoteWriter, ResultLabels, ResultSample, free_ports,
    norn_command, now_ms, series, until,
};
use crate::histograms;

const MINUTE_MS: i64 = 60_000;
/// Enough for each shard to have some.
const PODS: i64 = 12;
const CONFIG: &str = "global: {external_labels: {site: a}}\nnorn: {cluster: {shards: 3}}\n";
const DELETES: &str = "/api/v1/admin/tsdb/deletes";
/// Two stages, of which the second needs a gateway to read the first.
const CHAIN: &str =
    "[{name: g, rules: [{record: double, expr: 2 * raw}, {record: total, expr: sum(double)}]}]";

type Matrix = BTreeMap<ResultLabels, Vec<ResultSample>>;

/// A running Norn with three shards, and a span of minutes that has just ended.
struct BackfillBench {
    dir: tempfile::TempDir,
    api: ApiClient,
    remote: RemoteWriter,
    /// The flags by which the command finds the cluster.
    target: Vec<String>,
    start_ms: i64,
    minutes: i64,
}

impl BackfillBench {
    async fn on_cluster(minutes: i64) -> (Self, LocalCluster) {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("prometheus.yml"), format!("{CONFIG}{NO_SCRAPES}")).expect("a file");
        let flags = ["--config.file=prometheus.yml", "--web.enable-admin-api"].map(str::to_owned);
        let cluster = LocalCluster::start(dir.path(), &flags).await;
        // The command runs in the cluster's directory, and finds it there.
        assert_eq!(cluster.configuration("ingester-0"), dir.path().join("data/cluster/ingester-0/norn.yml"));
        let target = Vec::new();
        (Self::new(dir, cluster.api(), cluster.remote("ingester-0"), target, minutes).await, cluster)
    }

    /// Its ruler reads `live/rules.yml`, once that exists.
    async fn on_standalone(minutes: i64, more: &[&str]) -> (Self, NornProcess) {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("norn.yml"), format!("{CONFIG}rule_files: [live/*.yml]\n"))
            .expect("a file");
        let port = free_ports(2);
        let grpc = format!("127.0.0.1:{}", port + 1);
        let flags = ["--config.file=norn.yml", &format!("--grpc.listen-address={grpc}")];
        let norn = NornProcess::standalone(dir.path(), port, &[&flags, more].concat()).await;
        let target = vec![format!("--cluster.address={grpc}"), "--data.dir=data".to_owned()];
        (Self::new(dir, norn.api(), RemoteWriter::new(&norn.address), target, minutes).await, norn)
    }

    async fn new(
        dir: tempfile::TempDir,
        api: ApiClient,
        remote: RemoteWriter,
        target: Vec<String>,
        minutes: i64,
    ) -> Self {
        let start_ms = (now_ms() / MINUTE_MS - minutes) * MINUTE_MS;
        Self { dir, api, remote, target, start_ms, minutes }
    }

    fn at(&self, minute: i64) -> i64 {
        self.start_ms + minute * MINUTE_MS
    }

    /// Writes a metric with a value, or none, for each pod and minute.
    async fn write(&self, metric: &str, value: impl Fn(i64, i64) -> Option<f64>) {
        let mut all = Vec::new();
        for pod in 0..PODS {
            let samples = (0..self.minutes).filter_map(|minute| Some((self.at(minute), value(pod, minute)?)));
            all.push(series(metric, &[("pod", &pod.to_string())], samples.collect()));
        }
        all.retain(|series| !series.samples.is_empty());
        until("an acknowledgement", async || self.remote.write(&all).await).await;
    }

    /// Writes the rule file, and returns the command for the whole span unless `more` has another.
    fn prepare(&self, groups: &str, more: &[&str]) -> Vec<String> {
        fs::write(self.dir.path().join("rules.yml"), format!("groups: {groups}\n")).expect("a file");
        let mut arguments: Vec<String> =
            ["backfill", "rules.yml"].iter().chain(more).map(|text| (*text).to_owned()).collect();
        for (flag, minute) in [("--start=", 0), ("--end=", self.minutes)] {
            if !more.iter().any(|given| given.starts_with(flag)) {
                arguments.push(format!("{flag}{}", self.at(minute) / 1000));
            }
        }
        [arguments, self.target.clone()].concat()
    }

    /// Returns the output of a backfill, as an error if it failed.
    fn run(&self, groups: &str, more: &[&str]) -> Result<String, String> {
        run_norn(self.dir.path(), &self.prepare(groups, more))
    }

    /// Starts a backfill of [`CHAIN`], and returns it when it is stuck behind its first part.
    async fn begin_without_gateway(&self, cluster: &mut LocalCluster, more: &[&str]) -> NornProcess {
        cluster.kill("gateway").await;
        let mut running = NornProcess::start(self.dir.path(), "backfill", "", &self.prepare(CHAIN, more));
        until("the first part", async || {
            assert!(running.runs(), "{}", running.log_text());
            running.log_text().contains("samples added").then_some(()).ok_or_else(|| running.log_text())
        })
        .await;
        running
    }

    /// Returns all samples of the span.
    async fn read(&self, selector: &str) -> Matrix {
        let query = format!("{selector}[{}m]", self.minutes);
        until(&query, async || self.api.raw(&query, self.at(self.minutes) - 1).await)
            .await
            .into_iter()
            .collect()
    }

    /// Waits until a query has one value at the end of the span. A querier learns of an import a moment after its commit.
    async fn expect(&self, query: &str, expected: i64) {
        until(query, async || match self.api.instant(query, Some(self.at(self.minutes))).await?.as_slice() {
            [(_, value)] if *value == expected as f64 => Ok(()),
            other => Err(format!("{other:?} is not {expected}")),
        })
        .await;
    }

    /// Checks that a recorded metric has the series and values of an expression at each of a rule's times.
    async fn check_equal(&self, metric: &str, expr: &str) {
        let first_ms = self.read(metric).await.values().map(|samples| samples[0].0).min().expect("a result");
        let mut answers = Vec::new();
        for query in [metric, expr] {
            let answer = self
                .api
                .range(&format!("1 * ({query})"), first_ms, self.at(self.minutes) - 1, MINUTE_MS)
                .await;
            answers.push(answer.expect("an answer").into_iter().collect::<Matrix>());
        }
        assert_eq!(answers[0], answers[1], "{metric}");
    }

    /// Cancels the only pending delete, and returns its id.
    async fn cancel(&self) -> String {
        let deletes = self.api.data(DELETES, &[]).await.expect("a list");
        let [delete] = deletes.as_array().expect("a list").as_slice() else { panic!("{deletes}") };
        let id = delete["id"].as_str().expect("an id");
        let arguments = ["admin", "deletes", "cancel", id, "--url", self.api.url()].map(str::to_owned);
        run_norn(self.dir.path(), &arguments).expect("it can be cancelled");
        id.to_owned()
    }
}

fn run_norn(dir: &Path, arguments: &[String]) -> Result<String, String> {
    let output = norn_command().args(arguments).current_dir(dir).output();
    let output = output.expect("the binary starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[track_caller]
fn assert_says(output: &str, expected: &str) {
    assert!(output.contains(expected), "{expected:?} is not in:\n{output}");
}

#[tokio::test]
async fn chained_rules_get_their_history_once() {
    let (bench, _cluster) = BackfillBench::on_cluster(300).await;
    // In every minute the series of some pod ends, and so also at the borders of parts.
    bench.write("raw", |pod, minute| Some(((pod + minute) % PODS) as f64)).await;
    let groups = "[{name: last, query_offset: 7s, rules: [{record: peak, expr: 'max_over_time(total[10m])'}, {alert: A, expr: raw}]}, \
                  {name: first, rules: [{record: high, expr: raw > 3}, {record: total, expr: 'sum by (site) (high) + time()'}]}]";
    assert_says(&bench.run(groups, &["--dry-run"]).expect("a plan"), "stage 3: rules.yml: group \"last\"");
    assert_eq!(bench.read("high").await, Matrix::new());
    bench.run(groups, &["--part-duration=2h"]).expect("a backfill");
    bench.expect("count_over_time(peak[290m])", 290).await;
    bench.expect("sum(count_over_time(high[1d]))", 300 * 8).await;
    bench.check_equal("high", "raw > 3").await;
    bench.check_equal("total", "sum by (site) (raw > 3) + time()").await;
    bench.check_equal("peak", "max_over_time(total[10m])").await;
    assert_eq!(bench.read("ALERTS").await, Matrix::new());

    assert_says(&bench.run(groups, &[]).expect("a backfill"), "added 0 samples");
    crate::recovery::delete(&bench.api, "peak").await;
    bench.run(groups, &["--group=last"]).expect("a backfill");
    bench.expect("count_over_time(peak[290m])", 290).await;
}

#[tokio::test]
async fn stored_values_stay_and_only_their_holes_are_filled() {
    let (bench, _norn) = BackfillBench::on_standalone(100, &[]).await;
    bench.write("raw", |_, _| Some(1.0)).await;
    // Another server recorded these, at other times than the rule's.
    let is_stored = |minute| (20..40).contains(&minute) || (60..80).contains(&minute);
    bench.write("copy", |_, minute| is_stored(minute).then_some(0.0)).await;
    let groups = "[{name: a, rules: [{record: copy, expr: raw}]}, {name: b, rules: [{record: copy, expr: 'raw{pod=\"1\"}'}]}]";
    bench.run(groups, &["--group=a", "--part-duration=20m"]).expect("a backfill");
    bench.expect("sum(sum_over_time(copy[1d]))", 60 * PODS).await;
    bench.expect("sum(count_over_time(copy[1d]))", 100 * PODS).await;

    bench.run(&groups.replace("copy", "shared"), &[]).expect("a backfill");
    // The groups have other times, of which the outermost may be apart.
    bench.expect("sum(count_over_time(shared[90m] offset 5m))", 90 * PODS).await;

    // A gap in the input has left markers at the very times of the rule.
    let ended = "[{name: a, rules: [{record: ended, expr: 'raw and gate > 0'}]}]";
    bench.write("gate", |_, minute| Some(f64::from(minute < 50))).await;
    bench.run(ended, &[]).expect("a backfill");
    bench.expect("sum(count_over_time(ended[1d]))", 50 * PODS).await;
    bench.run(&ended.replace("> 0", ""), &[]).expect("a backfill");
    bench.expect("sum(count_over_time(ended[1d]))", 100 * PODS).await;
}

#[tokio::test]
async fn the_history_has_the_times_of_the_running_ruler() {
    let (bench, norn) = BackfillBench::on_standalone(5, &[]).await;
    let groups = "[{name: g, interval: 1s, labels: {team: a}, rules: [{record: clock, expr: time()}]}]";
    fs::create_dir(bench.dir.path().join("live")).expect("a directory");
    fs::write(bench.dir.path().join("live/rules.yml"), format!("groups: {groups}\n")).expect("a file");
    norn.signal("HUP");
    let live_ms = until("a result of the ruler", async || {
        let stored = bench.api.raw("clock[1h]", now_ms() - 1).await?;
        stored.first().map(|(_, samples)| samples[0].0).ok_or_else(String::new)
    })
    .await;
    let output =
        bench.run(groups, &[&format!("--end={}", (live_ms + 1) as f64 / 1000.0)]).expect("a backfill");
    assert_says(&output, "left out 1 that");
    bench.expect("count_over_time(clock{team=\"a\"}[4m])", 240).await;
    let times = (bench.start_ms + live_ms % 1000..=live_ms).step_by(1000);
    let expected: Vec<ResultSample> = times.map(|time_ms| (time_ms, time_ms as f64 / 1000.0)).collect();
    assert_eq!(bench.api.raw("clock[1h]", live_ms).await.expect("an answer")[0].1, expected);
}

#[tokio::test]
async fn a_rule_fails_only_at_the_times_at_which_a_ruler_would() {
    let (bench, _norn) = BackfillBench::on_standalone(60, &["--query.max-samples=300"]).await;
    // One pod leads at a time, except for three minutes.
    bench
        .write("leads", |pod, minute| Some(f64::from(pod == minute / 5 || (30..33).contains(&minute))))
        .await;
    let groups = "[{name: a, limit: 1, rules: [{record: limited, expr: leads > 0}]}, {name: b, rules: [\
                  {record: merged, expr: leads > 0, labels: {pod: any}}, {record: joined, expr: 'vector(1) * on () (leads > 0)'}, \
                  {record: large, expr: leads}, {record: empty, expr: nothing}]}]";
    let output = bench.run(groups, &[]).expect_err("some evaluations fail");
    for expected in
        ["exceeded limit of 1", "same labelset", "9 evaluations failed", "\"empty\" had no result"]
    {
        assert_says(&output, expected);
    }
    for metric in ["limited", "merged", "joined"] {
        bench.expect(&format!("sum(count_over_time({metric}[2h]))"), 57).await;
        bench.expect(&format!("count({metric} offset 28m)"), 1).await;
        bench.expect(&format!("count({metric} offset 26m)"), 1).await;
    }
    bench.expect("count_over_time(large{pod=\"3\"}[2h])", 60).await;
}

#[tokio::test]
async fn the_end_of_a_query_is_the_time_of_each_evaluation() {
    let (bench, _norn) = BackfillBench::on_standalone(10, &[]).await;
    bench.write("raw", |_, minute| Some(minute as f64)).await;
    bench.run("[{name: g, rules: [{record: pinned, expr: raw @ end()}]}]", &[]).expect("a backfill");
    bench.expect("sum(count_over_time(pinned[1h]))", 10 * PODS).await;
    bench.check_equal("pinned", "raw").await;
}

#[tokio::test]
async fn histograms_are_recorded_like_floats() {
    let (bench, _norn) = BackfillBench::on_standalone(10, &[]).await;
    for number in 0..histograms::WINDOWS {
        bench.remote.write_request(&histograms::window(bench.start_ms, number)).await.expect("acknowledged");
    }
    let expr = r#"label_replace({__name__=~"h_.*"}, "from", "$1", "__name__", "(.*)")"#;
    let groups = format!("[{{name: g, interval: 5s, rules: [{{record: copy, expr: '{expr}'}}]}}]");
    bench.run(&groups, &[]).expect("a backfill");
    bench.expect("count(count_over_time(copy[1h]))", 7).await;
    let stamped =
        bench.api.instant("max(timestamp(copy))", Some(bench.start_ms + 4999)).await.expect("an answer");
    let start = stamped[0].1.to_string();
    let end = (bench.at(9) / 1000).to_string();
    let mut answers = Vec::new();
    for query in ["copy", expr] {
        let query = format!("sum without () ({query})");
        let parameters = [("query", &*query), ("start", &start), ("end", &end), ("step", "5")];
        answers.push(bench.api.data("/api/v1/query_range", &parameters).await.expect("an answer"));
    }
    assert_says(&answers[0].to_string(), "buckets");
    assert_eq!(answers[0], answers[1]);
}

#[tokio::test]
async fn a_killed_replacement_resumes_and_is_undone_as_a_whole() {
    let (bench, mut cluster) = BackfillBench::on_cluster(10).await;
    bench.write("raw", |_, _| Some(1.0)).await;
    bench.write("double", |_, _| Some(7.0)).await;
    let both = "{__name__=~\"double|total\"}";
    let former = bench.read(both).await;
    bench.begin_without_gateway(&mut cluster, &["--replace"]).await.kill();
    cluster.start_again("gateway").await;
    let output = bench.run(CHAIN, &["--replace"]).expect("a backfill");
    // How many parts are done depends on the date: each stage has two if a fortnight ends within the span.
    assert_says(&output, "resuming: ");
    bench.expect("sum_over_time(total[1h])", 10 * 2 * PODS).await;
    bench.expect("sum(sum_over_time(double[1h]))", 10 * 2 * PODS).await;
    let replaced = bench.read(both).await;

    assert_says(&output, &bench.cancel().await);
    assert_eq!(bench.read(both).await, former);
    bench.cancel().await;
    assert_eq!(bench.read(both).await, replaced, "the undo can be undone");
}

#[tokio::test]
async fn a_replacement_that_is_cancelled_midway_stores_nothing_more() {
    let (bench, mut cluster) = BackfillBench::on_cluster(10).await;
    bench.write("raw", |_, _| Some(1.0)).await;
    bench.write("double", |_, _| Some(7.0)).await;
    let former = bench.read("double").await;
    let mut running = bench.begin_without_gateway(&mut cluster, &["--replace"]).await;
    bench.cancel().await;
    cluster.start_again("gateway").await;
    assert!(!running.ended().await.success());
    assert_says(&running.log_text(), "was cancelled");
    assert_eq!(bench.read("{__name__=~\"double|total\"}").await, former);
}

#[tokio::test]
async fn a_replacement_changes_only_its_span_and_series_in_blocks() {
    let (bench, norn) = BackfillBench::on_standalone(400, &["--web.enable-admin-api"]).await;
    bench.write("raw", |_, _| Some(1.0)).await;
    let groups = "[{name: a, rules: [{record: slo, expr: raw, labels: {id: a}}]}, {name: b, rules: [{record: slo, expr: raw, labels: {id: b}}]}]";
    bench.run(groups, &["--part-duration=2h"]).expect("a backfill");
    bench.expect("sum(sum_over_time(slo[1d]))", 2 * 400 * PODS).await;
    until("a merge", async || {
        norn.log_text().contains("merged blocks").then_some(()).ok_or_else(String::new)
    })
    .await;
    let former = bench.read("slo").await;

    let start = format!("--start={}", bench.at(100) / 1000);
    let end = format!("--end={}", bench.at(350) / 1000);
    let corrected = groups.replace("raw", "'3 * raw{pod!=\"0\"}'");
    let replace = || bench.run(&corrected, &["--replace", "--group=a", &start, &end]).expect("a backfill");
    assert_says(&replace(), "1 series were deleted and got no new values");
    let new_sum = (400 + 150) * PODS + 3 * 250 * (PODS - 1);
    bench.expect("sum(sum_over_time(slo[1d]))", new_sum).await;
    bench.cancel().await;
    assert_eq!(bench.read("slo").await, former);

    for _ in 0..2 {
        assert_says(&replace(), &format!("added {} samples", 250 * (PODS - 1)));
    }
    bench.api.post("/api/v1/admin/tsdb/clean_tombstones", &[]).await.expect("an answer");
    until("blocks without the former values", async || {
        let blocks = bench.api.data("/api/v1/status/blocks", &[]).await?;
        let active =
            blocks["blocks"].as_array().into_iter().flatten().filter(|block| block["tombstoned"].is_null());
        let samples: i64 = active.filter_map(|block| block["samples"].as_i64()).sum();
        if samples <= 3 * 400 * PODS { Ok(()) } else { Err(blocks.to_string()) }
    })
    .await;
    bench.expect("sum(sum_over_time(slo[1d]))", new_sum).await;
}

#[tokio::test]
async fn what_cannot_be_backfilled_is_refused_before_anything_changes() {
    let (bench, _norn) = BackfillBench::on_standalone(10, &["--storage.tsdb.retention.time=10d"]).await;
    bench.write("raw", |_, _| Some(1.0)).await;
    let plain = "{record: a, expr: raw}";
    for (rules, flags, expected) in [
        ("{record: a, expr: b}, {record: b, expr: a or raw}", &[][..], "depends on its own results"),
        ("{record: a, expr: 'raw[5m]'}", &[], "only a scalar or an instant vector"),
        ("{record: a, expr: 'sum('}", &[], "rules.yml: line 1"),
        ("{record: a, expr: raw}, {record: b, expr: 'limitk(1, a)'}", &[], "experimental"),
        ("{alert: A, expr: raw}", &[], "there is no recording rule"),
        (plain, &["other.yml"], "other.yml: there is no such file"),
        (plain, &["--group=h"], "no group \"h\""),
        (plain, &["--end=1"], "--start is not before --end"),
        (plain, &["--end=9000000000"], "in the future"),
        (plain, &["--part-duration=1ms"], "raise --part-duration"),
        (plain, &["--evaluation-interval=0s"], "--evaluation-interval"),
        (plain, &["--replace"], "--web.enable-admin-api"),
    ] {
        assert_says(
            &bench.run(&format!("[{{name: g, rules: [{rules}]}}]"), flags).expect_err(expected),
            expected,
        );
    }
    let refusal =
        until("the compactor's retention", async || match bench.run(CHAIN, &["--start=1", "--dry-run"]) {
            Ok(plan) => Err(plan),
            Err(refusal) => Ok(refusal),
        });
    assert_says(&refusal.await, "keeps no raw samples before");
    assert_eq!(bench.read("a").await, Matrix::new());
}

#[tokio::test]
async fn the_plan_has_the_interval_and_the_warnings_of_the_ruler() {
    let (bench, norn) = BackfillBench::on_standalone(10, &[]).await;
    let config = CONFIG.replace("global: {", "global: {evaluation_interval: 15s, ");
    fs::write(bench.dir.path().join("norn.yml"), config).expect("a file");
    norn.signal("HUP");
    let groups = "[{name: g, rules: [{record: a, expr: raw}]}]\n---\ngroups: []";
    let plan = until("the interval of the ruler", async || {
        let plan = bench.run(groups, &["--dry-run", "--start=2h", "--end=1h"]).expect("a plan");
        if plan.contains("every 15s") { Ok(plan) } else { Err(plan) }
    })
    .await;
    assert_says(&plan, "several YAML documents");
    let date = jiff::Timestamp::from_millisecond(bench.start_ms).expect("a time").strftime("%F").to_string();
    let plan = bench.run(groups, &["--dry-run", &format!("--start={date}")]).expect("a plan");
    assert_says(&plan, &format!("from {date}T00:00:00Z"));
}

#[tokio::test]
async fn a_replacement_with_other_labels_counts_nothing_twice_at_its_borders() {
    let (bench, _norn) = BackfillBench::on_standalone(30, &["--web.enable-admin-api"]).await;
    bench.write("raw", |_, _| Some(1.0)).await;
    let groups = "[{name: g, rules: [{record: total, expr: sum(raw)}, {record: same, expr: raw}]}]";
    bench.run(groups, &[]).expect("a backfill");
    let start = format!("--start={}", bench.at(10) / 1000);
    let end = format!("--end={}", bench.at(20) / 1000);
    bench
        .run(&groups.replace("sum(raw)", "raw"), &["--replace", "--part-duration=4m", &start, &end])
        .expect("a backfill");
    bench.expect("sum(count_over_time(total[1h]))", 20 + 10 * PODS).await;
    bench.expect("max_over_time(sum(total)[25m:1s])", PODS).await;
    bench.expect("sum_over_time(sum(same)[25m:1s])", 25 * 60 * PODS).await;
    bench.cancel().await;
    bench.expect("sum_over_time(sum(total)[25m:1s])", 25 * 60 * PODS).await;
}
